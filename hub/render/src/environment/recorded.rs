//! The renderer's only access to the build environment. It records which of the values that differ between
//! Applications were read, so that the Applications that agree on those values can share one result.
//!
//! Invariant: each field of [`BuildEnvironment`] is either in [`BuildEnvironment::common_digest`], or private here and
//! recorded in [`EnvironmentReads`].

use std::{cell::Cell, collections::BTreeMap, ops::BitOr};

use serde::{Deserialize, Serialize};
use windlass_model::{helm_release::HelmLifecycle, ids::Digest, jsonnet::Evaluator, resource::ApplicationSource};

use super::{BuildEnvironment, ClusterValues, expand_with};
use crate::{helm::Randomness, sops::SopsOptions};

/// The set of Application-specific values that a rendering has read.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct EnvironmentReads(u8);

impl EnvironmentReads {
    pub const NONE: Self = Self(0);
    /// The Application's name as the default Helm release name.
    pub const RELEASE_NAME: Self = Self(1);
    /// `ARGOCD_APP_NAME`, which an existing `.argocd-source-<app>.yaml` reads too.
    pub const INSTANCE_NAME: Self = Self(1 << 1);
    pub const NAMESPACE: Self = Self(1 << 2);
    pub const REVISION: Self = Self(1 << 3);
    pub const CAPABILITIES: Self = Self(1 << 4);
    pub const TIME_AND_SEED: Self = Self(1 << 5);
    pub const CERTIFICATE_TIME: Self = Self(1 << 6);

    /// Returns whether one of the values in `other` was read.
    #[must_use]
    pub const fn has_any(self, other: Self) -> bool {
        self.0 & other.0 != 0
    }
}

impl BitOr for EnvironmentReads {
    type Output = Self;

    fn bitor(self, other: Self) -> Self {
        Self(self.0 | other.0)
    }
}

impl BuildEnvironment {
    /// Returns a digest of the values that must be equal for two renderings to share a result, whatever they read.
    #[must_use]
    pub fn common_digest(&self) -> Digest {
        // No `..`: a new field must be added to this digest or to `digest_of_reads`.
        let Self {
            app_name,
            tracking_name,
            app_namespace,
            revision: _,
            capabilities: _,
            chance,
            certificate_millis: _,
            key_renewals,
            helm_lifecycle,
            lists_cluster_fields,
            cluster_values,
            project_name,
            kustomize_build_options,
            allow_load_restrictions_none,
            references,
            jsonnet,
            is_listed_source,
            allows_unresolved_secrets,
            sops,
            plugin_output,
        } = self;
        // A plugin can read anything, so its output belongs to one Application.
        let plugin = plugin_output.as_ref().map(|output| {
            let documents: Vec<_> = output.iter().map(|document| Digest::of(document.as_bytes()).0).collect();
            (app_name, tracking_name, app_namespace, documents)
        });
        let flags = [*allow_load_restrictions_none, *is_listed_source, *allows_unresolved_secrets, jsonnet.is_some()];
        let randomness = (std::mem::discriminant(chance), key_renewals, helm_lifecycle, lists_cluster_fields);
        let all = (project_name, kustomize_build_options, references, sops, flags, randomness, plugin, cluster_values);
        Digest::of(format!("{all:?}").as_bytes())
    }

    /// Returns a digest of the values in `reads`. Renderings of the same source and files have the same result if this
    /// digest and [`Self::common_digest`] are equal.
    #[must_use]
    pub fn digest_of_reads(&self, reads: EnvironmentReads) -> Digest {
        self.digest_with(reads, || self.capabilities.fingerprint())
    }

    /// Returns the same as [`Self::digest_of_reads`], without the cluster's APIs. Compare those with
    /// [`super::ApiQueries::digest_of_answers`].
    #[must_use]
    pub fn digest_without_apis(&self, reads: EnvironmentReads) -> Digest {
        self.digest_with(reads, || self.capabilities.kube_version().to_owned())
    }

    fn digest_with(&self, reads: EnvironmentReads, capabilities: impl FnOnce() -> String) -> Digest {
        let all = (
            reads.has_any(EnvironmentReads::RELEASE_NAME).then_some(&self.app_name),
            reads.has_any(EnvironmentReads::INSTANCE_NAME).then(|| self.instance_name()),
            reads.has_any(EnvironmentReads::NAMESPACE).then_some(&self.app_namespace),
            reads.has_any(EnvironmentReads::REVISION).then_some(&self.revision),
            reads.has_any(EnvironmentReads::CAPABILITIES).then(capabilities),
            reads.has_any(EnvironmentReads::TIME_AND_SEED).then_some(self.chance),
            reads.has_any(EnvironmentReads::CERTIFICATE_TIME).then_some(self.certificate_millis),
        );
        Digest::of(format!("{all:?}").as_bytes())
    }

    /// Returns `ARGOCD_APP_NAME`.
    fn instance_name(&self) -> &str {
        if self.tracking_name.is_empty() { &self.app_name } else { &self.tracking_name }
    }
}

/// A build environment during one rendering. Its visible fields are those in [`BuildEnvironment::common_digest`].
pub(crate) struct RecordedEnvironment<'a> {
    values: &'a BuildEnvironment,
    reads: Cell<EnvironmentReads>,
    has_read_apis: Cell<bool>,
    pub(crate) kustomize_build_options: &'a str,
    pub(crate) allow_load_restrictions_none: bool,
    pub(crate) references: &'a BTreeMap<String, Option<String>>,
    pub(crate) jsonnet: Option<&'static dyn Evaluator>,
    pub(crate) cluster_values: &'a ClusterValues,
    pub(crate) is_listed_source: bool,
    pub(crate) key_renewals: u32,
    pub(crate) helm_lifecycle: HelmLifecycle,
    pub(crate) lists_cluster_fields: bool,
    pub(crate) allows_unresolved_secrets: bool,
    pub(crate) sops: &'a SopsOptions,
    pub(crate) plugin_output: Option<&'a [String]>,
}

impl<'a> RecordedEnvironment<'a> {
    pub(crate) fn new(values: &'a BuildEnvironment) -> Self {
        Self {
            values,
            reads: Cell::default(),
            has_read_apis: Cell::default(),
            kustomize_build_options: &values.kustomize_build_options,
            allow_load_restrictions_none: values.allow_load_restrictions_none,
            references: &values.references,
            jsonnet: values.jsonnet,
            cluster_values: &values.cluster_values,
            is_listed_source: values.is_listed_source,
            key_renewals: values.key_renewals,
            helm_lifecycle: values.helm_lifecycle,
            lists_cluster_fields: values.lists_cluster_fields,
            allows_unresolved_secrets: values.allows_unresolved_secrets,
            sops: &values.sops,
            plugin_output: values.plugin_output.as_deref(),
        }
    }

    pub(crate) const fn reads(&self) -> EnvironmentReads {
        self.reads.get()
    }

    pub(crate) fn record(&self, read: EnvironmentReads) {
        self.reads.set(self.reads.get() | read);
    }

    fn read(&self, read: EnvironmentReads) -> &'a BuildEnvironment {
        self.record(read);
        self.values
    }

    pub(crate) fn release_name(&self) -> &'a str {
        &self.read(EnvironmentReads::RELEASE_NAME).app_name
    }

    pub(crate) fn namespace(&self) -> &'a str {
        &self.read(EnvironmentReads::NAMESPACE).app_namespace
    }

    pub(crate) fn api_versions(&self) -> &'a [String] {
        self.has_read_apis.set(true);
        self.read(EnvironmentReads::CAPABILITIES).capabilities.api_versions()
    }

    /// Returns whether charts have received the cluster's APIs. A source may list its own instead.
    pub(crate) const fn has_read_apis(&self) -> bool {
        self.has_read_apis.get()
    }

    /// Returns the time and seed for a template session, which records whether a template uses them.
    pub(crate) const fn chance_for_templates(&self) -> Randomness {
        self.values.chance
    }

    /// Returns the name of the Application's own override file. The name counts as read only if that file exists.
    pub(crate) fn own_override_file(&self) -> Option<String> {
        let name = self.values.instance_name();
        (!name.is_empty() && !name.contains('/')).then(|| format!(".argocd-source-{name}.yaml"))
    }

    /// Returns the Kubernetes version that charts see: the source's own, else the cluster's.
    ///
    /// Argo CD keeps only the numbers, so that a constraint such as `>=1.30.0` accepts `v1.31.4-eks-2d5f260`.
    pub(crate) fn chart_kube_version(&self, own: &str) -> String {
        let version =
            if own.is_empty() { self.read(EnvironmentReads::CAPABILITIES).capabilities.kube_version() } else { own };
        let digits = version.trim_start().trim_start_matches('v');
        let numbers = digits.split(|next: char| !next.is_ascii_digit() && next != '.').next().unwrap_or_default();
        if numbers.contains('.') { numbers.trim_end_matches('.') } else { version }.to_owned()
    }

    /// Expands `$NAME` and `${NAME}` as Go's `os.Expand` does. `$$` becomes `$`, and unknown variables become empty.
    pub(crate) fn expand(&self, text: &str, source: &ApplicationSource) -> String {
        expand_with(text, |name| self.variable(name, source))
    }

    pub(crate) fn variable(&self, name: &str, source: &ApplicationSource) -> String {
        let revision = |length: usize| self.read(EnvironmentReads::REVISION).revision.chars().take(length).collect();
        match name {
            "ARGOCD_APP_NAME" => self.read(EnvironmentReads::INSTANCE_NAME).instance_name().to_owned(),
            "ARGOCD_APP_NAMESPACE" => self.namespace().to_owned(),
            "ARGOCD_APP_PROJECT_NAME" => self.values.project_name.clone(),
            "ARGOCD_APP_REVISION" => revision(usize::MAX),
            "ARGOCD_APP_REVISION_SHORT" => revision(7),
            "ARGOCD_APP_REVISION_SHORT_8" => revision(8),
            "ARGOCD_APP_SOURCE_PATH" => source.path.clone(),
            "ARGOCD_APP_SOURCE_REPO_URL" => source.repo_url.clone(),
            "ARGOCD_APP_SOURCE_TARGET_REVISION" => source.target_revision.clone(),
            _ => String::new(),
        }
    }
}
