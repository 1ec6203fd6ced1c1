//! Keeps an ApplicationSet within the current rights of the parent that wrote it.
//!
//! The parent may have lost its trust since, and earlier Windlass versions stored such an ApplicationSet without restrictions.
//! A denied ApplicationSet fails like one with a broken generator, so none of its Applications is changed or deleted.

use std::collections::BTreeSet;

use serde::Deserialize as _;
use serde_json::{Value, json};
use windlass_formats::json;
use windlass_generate::{ClusterView, GenerateCause, GenerateError, GeneratorRun};
use windlass_hub_core::{
    app_of_apps::bound_parent,
    state::{ObjectKey, State},
};
use windlass_model::resource::LabelSelector;

use super::{
    gate::WriteDenied,
    need::Permission,
    objects::Verb,
    rights::Rights,
    sets::{self, OWN_CLUSTERS, OWN_REPOSITORIES},
};
use crate::{projects::SourceRules, set_projects::generators};

/// The limits that the parent's project puts on the generators of an ApplicationSet.
#[derive(Clone, Debug, Default)]
pub struct SetLimits {
    /// Whether the parent's project is not trusted.
    is_restricted: bool,
    denial: Option<WriteDenied>,
    /// The likely reason for a failure: a Git generator names a repository whose credentials the project lacks.
    unreadable: Option<WriteDenied>,
}

impl SetLimits {
    /// Returns the limits of an ApplicationSet. `clusters` are all clusters of the hub.
    #[must_use]
    pub fn of(state: &State, key: &ObjectKey, set: &Value, clusters: &[ClusterView]) -> Self {
        let rights = bound_parent(state, set).map(|(parent, _)| Rights::of_parent(state, &parent));
        let Some(rights) = rights.filter(|rights| !rights.are_unlimited()) else { return Self::default() };
        let mut restricted = set.clone();
        rights.restrict_set(&mut restricted);
        let objects = rights.authorizer(state);
        let mut needed =
            vec![objects.on(Verb::Update, key, set), objects.on_generators(&key.name, &Value::Null, &restricted)];
        // Hiding these clusters instead would delete their Applications.
        if json::text(set, &OWN_CLUSTERS) != "true" && selects_foreign_cluster(state, &restricted, clusters) {
            needed.push(Permission::administrators().because(
                "a generator selects a cluster outside the project's destinations, which the annotation \
                 windlass.io/project-clusters-only: \"true\" would hide",
            ));
        }
        let unreadable = names_foreign_repository(state, set).then(|| {
            Permission::administrators().because("a generator reads a repository outside the project's sourceRepos")
        });
        Self {
            is_restricted: true,
            denial: rights.authorize(key, &Permission::All(needed)).err(),
            unreadable: unreadable.and_then(|permission| rights.authorize(key, &permission).err()),
        }
    }

    /// Limits a copy of the ApplicationSet to the repository credentials of its project, if its parent is limited to them.
    pub fn restrict(&self, set: &mut Value) {
        if self.is_restricted {
            json::set(set, &OWN_REPOSITORIES, json!("true"));
        }
    }

    /// Returns the error of an ApplicationSet whose generators must not run.
    #[must_use]
    pub fn denial(&self) -> Option<GenerateError> {
        self.denial.as_ref().map(|denied| not_permitted(denied.to_string()))
    }

    /// Runs the generators unless they are denied. If they fail, the error names the grant that would probably help.
    pub fn run(&self, generate: impl FnOnce() -> GeneratorRun) -> GeneratorRun {
        let mut run = self.denial().map_or_else(generate, |error| Err(error).into());
        if let (Err(error), None, Some(hint)) = (&mut run.result, &self.denial, &self.unreadable) {
            *error = not_permitted(format!("{error}; {hint}"));
        }
        run
    }
}

const fn not_permitted(message: String) -> GenerateError {
    GenerateError { generator: None, kind: "", cause: GenerateCause::NotPermitted(message) }
}

fn names_foreign_repository(state: &State, set: &Value) -> bool {
    let rules = || SourceRules::named(state, json::text(set, &["spec", "template", "spec", "project"]));
    let mut all = generators(set).into_iter();
    all.any(|(kind, generator)| kind == "git" && !rules().may_read(json::text(generator, &["repoURL"])))
}

/// Returns whether a cluster generator could select a cluster that the restrictions of `set` hide.
fn selects_foreign_cluster(state: &State, set: &Value, all: &[ClusterView]) -> bool {
    let Some(own) = sets::own_clusters(state, set, all).filter(|own| own.len() < all.len()) else { return false };
    let own: BTreeSet<_> = own.iter().map(|cluster| (&cluster.name, &cluster.server)).collect();
    let hidden: Vec<_> = all.iter().filter(|cluster| !own.contains(&(&cluster.name, &cluster.server))).collect();
    generators(set).into_iter().filter(|(kind, _)| *kind == "clusters").any(|(_, generator)| {
        // A templated selector can select any cluster.
        let selector = generator.get("selector").filter(|selector| !has_template(selector));
        let selector = selector.and_then(|selector| LabelSelector::deserialize(selector).ok()).unwrap_or_default();
        hidden.iter().any(|cluster| cluster.is_selected_by(&selector))
    })
}

fn has_template(value: &Value) -> bool {
    match value {
        Value::String(text) => sets::is_template(text),
        Value::Array(items) => items.iter().any(has_template),
        Value::Object(fields) => fields.iter().any(|(name, value)| sets::is_template(name) || has_template(value)),
        Value::Null | Value::Bool(_) | Value::Number(_) => false,
    }
}
