//! Kustomize's transformer configuration: the fields that each transformer edits and the fields that refer to other
//! resources by name.

mod decode;
mod defaults;

use std::sync::{Arc, LazyLock};

use super::{
    fieldspec::{FieldSpec, FieldSpecs},
    id::Gvk,
    sort,
};
use crate::error::Problem;

pub(super) use self::decode::{from_bytes, from_crds};

/// The transformer configuration of a kustomization, merged with that of its bases.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(super) struct Config {
    pub(super) name_prefix: FieldSpecs,
    pub(super) name_suffix: FieldSpecs,
    pub(super) namespace: FieldSpecs,
    pub(super) common_labels: FieldSpecs,
    pub(super) labels: FieldSpecs,
    pub(super) template_labels: FieldSpecs,
    pub(super) claim_template_labels: FieldSpecs,
    pub(super) common_annotations: FieldSpecs,
    pub(super) name_reference: Vec<NameReference>,
    pub(super) var_reference: FieldSpecs,
    pub(super) images: FieldSpecs,
    pub(super) replicas: FieldSpecs,
}

/// The fields that refer by name to resources of one kind.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(super) struct NameReference {
    pub(super) target: Gvk,
    pub(super) referrers: FieldSpecs,
}

static DEFAULTS: LazyLock<Arc<Config>> = LazyLock::new(|| {
    let mut config = defaults::config();
    config.sort();
    Arc::new(config)
});

impl Config {
    /// Returns the default transformer configuration, which all kustomizations share.
    pub(super) fn built_in() -> Arc<Self> {
        Arc::clone(&DEFAULTS)
    }

    /// Adds the field specs of `other` that this configuration does not cover yet.
    pub(super) fn merge(&mut self, other: &Self) -> Result<(), Problem> {
        let name = |field: &'static str| {
            move |problem: Problem| problem.with_context(format!("failed to merge {field} fieldSpec"))
        };
        self.name_prefix.merge(&other.name_prefix).map_err(name("NamePrefix"))?;
        self.name_suffix.merge(&other.name_suffix).map_err(name("NameSuffix"))?;
        self.namespace.merge(&other.namespace).map_err(name("NameSpace"))?;
        self.common_annotations.merge(&other.common_annotations).map_err(name("CommonAnnotations"))?;
        self.common_labels.merge(&other.common_labels).map_err(name("CommonLabels"))?;
        self.labels.merge(&other.labels).map_err(name("Labels"))?;
        self.template_labels.merge(&other.template_labels).map_err(name("TemplateLabels"))?;
        self.claim_template_labels.merge(&other.claim_template_labels).map_err(name("VolumeClaimTemplateLabels"))?;
        self.var_reference.merge(&other.var_reference).map_err(name("VarReference"))?;
        for reference in &other.name_reference {
            self.add_name_reference(reference).map_err(name("NameReference"))?;
        }
        self.images.merge(&other.images).map_err(name("Images"))?;
        self.replicas.merge(&other.replicas).map_err(name("Replicas"))?;
        self.sort();
        Ok(())
    }

    /// Sorts all field specs by kind. The order matters: a spec for one kind precedes a spec for all kinds, and
    /// supersedes it when the list is merged into an empty one.
    pub(super) fn sort(&mut self) {
        for specs in [
            &mut self.name_prefix,
            &mut self.name_suffix,
            &mut self.namespace,
            &mut self.common_labels,
            &mut self.labels,
            &mut self.template_labels,
            &mut self.claim_template_labels,
            &mut self.common_annotations,
            &mut self.var_reference,
            &mut self.images,
            &mut self.replicas,
        ] {
            Arc::make_mut(&mut specs.0).sort_by(|left, right| sort::by_kind(&left.gvk, &right.gvk));
        }
        self.name_reference.sort_by(|left, right| sort::by_kind(&left.target, &right.target));
    }

    pub(super) fn add_name_reference(&mut self, reference: &NameReference) -> Result<(), Problem> {
        match self.name_reference.iter_mut().find(|known| known.target == reference.target) {
            Some(known) => known.referrers.merge(&reference.referrers),
            None => {
                self.name_reference.push(reference.clone());
                Ok(())
            }
        }
    }
}

/// Merges `other` into `config`. No copy is made if only the default configuration is involved.
pub(super) fn merge_shared(config: &mut Option<Arc<Config>>, other: &Arc<Config>) -> Result<(), Problem> {
    match config {
        Some(known) if Arc::ptr_eq(known, other) => Ok(()),
        Some(known) => Arc::make_mut(known).merge(other),
        None if Arc::ptr_eq(other, &DEFAULTS) => {
            *config = Some(Arc::clone(other));
            Ok(())
        }
        None => {
            let mut merged = Config::default();
            merged.merge(other)?;
            *config = Some(Arc::new(merged));
            Ok(())
        }
    }
}

/// Returns a field spec that applies to `kind` in any API group and version.
fn of_kind(kind: &str, path: impl Into<String>, create: bool) -> FieldSpec {
    FieldSpec::new(Gvk { kind: kind.to_owned(), ..Gvk::default() }, path, create)
}
