//! An Application that is ready to be rendered, and the change that follows from the rendering result.

use std::sync::Arc;

use serde_json::Value;
use windlass_hub_core::{
    app_of_apps::{self, ApplyTargets},
    command::TargetChange,
};
use windlass_model::{
    cluster_values::{PublishedValues, ValueProblem},
    generated_values::SeparateMarks,
    helm_release::HelmLifecycle,
    ids::{Digest, NamespacedName},
    kinds::ManifestKind,
    resource::ApplicationSource,
    status::{Condition, blocker::Reason, conditions},
};
use windlass_protocol::message::BundleRef;

use super::messages::{blocker, invalid, shortened};
use crate::{
    planner::{
        denials::{denied_kinds, tenant_parent_rule},
        routes::ApplicationRoutes,
    },
    projects::{SourceRules, WithheldSecrets},
};

/// An Application that has passed the project and destination checks and is ready to be rendered.
#[derive(Clone, Debug)]
pub struct RenderableApplication {
    /// The Application's sources; never empty.
    pub sources: Vec<ApplicationSource>,
    /// The name of the Application's project.
    pub project: String,
    /// The `kustomize.buildOptions` setting; see [`build_options`](super::build_options).
    pub build_options: Arc<str>,
    pub helm_lifecycle: HelmLifecycle,
    /// The project's rules for repositories and commit signatures.
    pub rules: Arc<SourceRules>,
    /// The digest of the signatures that `rules` require, if verifications are recorded.
    pub requirement: Option<Digest>,
    /// Whether the sources are written as `spec.sources`.
    pub has_listed_sources: bool,
    /// Whether the Application has the annotation that permits ciphertext and placeholders.
    pub allows_unresolved_secrets: bool,
    /// Whether the result is only shown to the user who chose its revision or files. It then gets no SOPS keys.
    pub is_preview: bool,
    /// The values of the destination cluster that the sources refer to, if they refer to any.
    pub cluster_values: Option<PublishedValues>,
    /// Whether the destination is an air-gapped site that publishes values. They may then choose no image.
    pub has_site_values: bool,
    /// Set if the destination must receive no new Secrets.
    pub withheld: Option<WithheldSecrets>,
    pub(super) change: TargetChange,
    /// Set if the destination is `in-cluster`, where some manifests may be for the hub's own API.
    pub(super) in_cluster: Option<InCluster>,
}

/// The extra planning inputs for an Application whose destination is `in-cluster`.
#[derive(Clone, Debug)]
pub(super) struct InCluster {
    /// The error to report if a manifest needs an agent and `in-cluster` is not registered.
    pub(super) no_agent: Option<String>,
    /// The value of `policy.parameters` if the hub syncs the Application itself.
    pub(super) parameters: u64,
    pub(super) routes: ApplicationRoutes,
}

/// The result of successfully rendering an Application's sources.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct RenderedSources {
    /// The rendered manifests, already stored as blobs.
    pub bundle: BundleRef,
    /// The source type, such as `Directory` or `Kustomize`. The types of multiple sources are joined with commas.
    pub source_type: String,
    /// The container images in the manifests, sorted.
    pub images: Vec<String>,
    pub kinds: Vec<ManifestKind>,
    /// Whether the hub or the agent applies the manifests, if the destination is `in-cluster`.
    pub shares: ApplyTargets,
    /// Problems that did not prevent rendering. They become `SourceWarning` conditions.
    pub warnings: Vec<String>,
    /// The generated values of the released bundle, if an earlier version has rendered it.
    pub marks: Option<SeparateMarks>,
}

impl RenderableApplication {
    /// Returns the Application's namespace and name.
    #[must_use]
    pub const fn application(&self) -> &NamespacedName {
        &self.change.application
    }

    /// Returns the UID of the Application.
    #[must_use]
    pub fn uid(&self) -> &str {
        &self.change.uid
    }

    #[must_use]
    pub fn namespace(&self) -> &str {
        &self.change.namespace
    }

    /// Returns the UID of the destination Cluster.
    #[must_use]
    pub fn cluster(&self) -> Option<&str> {
        self.change.cluster.as_deref()
    }

    /// Returns the inputs for routing the manifests, if the destination is `in-cluster`.
    #[must_use]
    pub fn routes(&self) -> Option<&ApplicationRoutes> {
        self.in_cluster.as_ref().map(|in_cluster| &in_cluster.routes)
    }

    /// Returns whether manifests cannot become the target, because they need an agent that the destination lacks.
    #[must_use]
    pub fn lacks_agent_for(&self, rendered: &RenderedSources) -> bool {
        rendered.shares.agent && self.in_cluster.as_ref().is_some_and(|in_cluster| in_cluster.no_agent.is_some())
    }

    pub(crate) const fn change(&self) -> &TargetChange {
        &self.change
    }

    pub(super) fn by_hub(&mut self) {
        if let Some(in_cluster) = &self.in_cluster {
            self.change.cluster = Some(app_of_apps::CLUSTER.to_owned());
            self.change.policy.parameters = in_cluster.parameters;
            self.cluster_values.iter_mut().for_each(|it| *it = PublishedValues::unavailable(ValueProblem::HubObjects));
        }
    }

    /// Builds the change to propose from the rendering result. Errors become blockers, and the
    /// current target is kept.
    #[must_use]
    pub fn finish(mut self, outcome: Result<RenderedSources, Vec<String>>) -> TargetChange {
        if outcome.as_ref().is_ok_and(|observed| observed.shares.hub) {
            self.by_hub();
        }
        let mut change = self.change;
        let no_agent = self.in_cluster.and_then(|in_cluster| in_cluster.no_agent);
        match outcome {
            Ok(observed)
                if observed.shares.agent
                    && let Some(error) = no_agent =>
            {
                let rule = tenant_parent_rule(&change.policy, &change.namespace);
                change.blockers.push(invalid(rule.unwrap_or(error)));
            }
            Ok(observed)
                if let Some(denial) =
                    self.withheld.as_ref().and_then(|it| it.denial(&observed.bundle.digest, &observed.kinds)) =>
            {
                change.blockers.push(
                    invalid(denial).with_remedy("ask an administrator whether the cluster may get these Secrets"),
                );
            }
            Ok(observed) => {
                let denied = denied_kinds(&change.policy, &change.namespace, &observed.kinds);
                if !denied.is_empty() {
                    change.blockers.push(blocker(Reason::SyncFailed, denied.join("; ")));
                }
                let warnings = observed.warnings.into_iter();
                change
                    .conditions
                    .extend(warnings.map(|text| Condition::new(conditions::SOURCE_WARNING, shortened(text))));
                change.source_type = observed.source_type;
                change.images = observed.images;
                change.target = Some(observed.bundle);
                change.notes.marks = observed.marks;
            }
            Err(problems) => {
                change.blockers.extend(problems.into_iter().map(|text| blocker(Reason::ComparisonFailed, text)));
            }
        }
        change
    }

    /// Builds the change to propose for an Application that must not be assigned to its cluster.
    #[must_use]
    pub fn refuse(self, message: String) -> TargetChange {
        TargetChange { cluster: None, blockers: vec![blocker(Reason::SyncFailed, message)], ..self.change }
    }

    /// Builds the change to propose for a commit that is not signed as the project requires. The current target is
    /// kept.
    #[must_use]
    pub fn finish_unverified(self, error: String) -> TargetChange {
        let mut change = self.change;
        change.blockers.push(blocker(Reason::UnverifiedSignature, error));
        change
    }

    /// Does the same as [`Self::finish_unverified`], but a refused chart or artifact blocks only its own `revision`. A
    /// refusal that may be about a commit blocks every new bundle. `has_git` is whether a source is a Git repository.
    #[must_use]
    pub fn finish_unverified_at(self, error: String, revision: &str, has_git: bool) -> TargetChange {
        let may_be_commit = has_git && self.rules.requires_signed_commits();
        let is_limited = self.requirement.is_some() && !may_be_commit;
        let mut change = self.finish_unverified(error);
        change.notes.refused_revision = is_limited.then(|| revision.to_owned());
        change
    }
}

/// Returns why the project does not permit the manifests of a rollback. The agent would refuse them only after the hub has
/// quarantined the running revision.
#[must_use]
pub fn rollback_denial(render: &RenderableApplication, manifests: &[Value]) -> Option<String> {
    let kinds = ManifestKind::of_all(manifests);
    let denied = denied_kinds(&render.change().policy, &render.change().namespace, &kinds);
    (!denied.is_empty()).then(|| format!("cannot roll back: {}", denied.join("; ")))
}
