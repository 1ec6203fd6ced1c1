//! Keeps back manifests that only a new [`RendererVersion`] has changed.
//!
//! The state has no record for such an upgrade, so they do not become the target. The leader derives the decision
//! whenever it renders the Application, and any later leader reaches the same one: the Application waits if an earlier
//! version still renders its target, or still fails as the hubs had recorded. Only the condition is stored.

use std::hash::{DefaultHasher, Hash as _, Hasher as _};

use windlass_hub_core::{
    command::TargetChange,
    state::{ObjectRecord, State, TriedOutcome},
};
use windlass_model::{
    application_status::ApplicationStatus,
    cluster_values::{ValueProblem, ValueReferences},
    ids::Digest,
    older_peers::{self, NEWLY_REACHABLE, is_unknown_ca_of_release_02},
    renderer::RendererVersion,
    status::{ComparisonReason, Condition, conditions::RENDERING_CHANGED},
};
use windlass_protocol::message::BundleRef;
use windlass_rollout::Input;

use crate::planner::RenderableApplication;

const RENDERS_DIFFERENTLY: &str = "since the upgrade, Windlass gets other manifests from the same source";

/// A leader's knowledge of its own last render of an Application. It separates a user's changes from the upgrade.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum LastRender {
    /// An earlier version may have produced the stored result.
    #[default]
    Unknown,
    /// The current version caused the stored failure.
    Failed,
    /// The current version rendered the files, sources and destination that have this hash.
    Rendered(u64),
}

/// The manifests that an Application gets after a render.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum UpgradeDecision {
    /// The new manifests become the target.
    Proceed,
    /// They wait, and the result of the earlier version with this index stays the target.
    KeepEarlier(usize),
    /// They wait, and the Application has no manifests for its commit.
    KeepUnrendered,
}

/// The check whether only the upgrade has changed the result of one render.
#[derive(Clone, Debug)]
pub struct UpgradeCheck {
    renderer: RendererVersion,
    has_older_hubs: bool,
    target: Option<Digest>,
    released: Option<Digest>,
    /// The revision at which the present sources have failed, unless the current version caused that.
    failed_revision: Option<String>,
    /// The stored condition, which contains the digest of the waiting manifests.
    condition: Option<Condition>,
    /// Whether the earlier version lacked a CA for the present sources. No render shows that, because versions share downloads.
    was_unreachable: bool,
    is_accepted: bool,
    last: LastRender,
    /// The hash of the sources and the destination, and after [`Self::versions_to_compare`] of the files too.
    inputs: DefaultHasher,
    /// The manifests that must wait.
    waiting: Option<Digest>,
}

impl UpgradeCheck {
    /// Prepares the check of an Application. `is_accepted` is whether a user is syncing it.
    #[must_use]
    pub fn new(
        state: &State,
        (record, render): (&ObjectRecord, &RenderableApplication),
        last: LastRender,
        is_accepted: bool,
    ) -> Self {
        let TargetChange { application, uid, cluster, namespace, policy, .. } = render.change();
        let assignment = state.assignment(application).filter(|it| it.uid == *uid);
        let failure = state.tried(application).filter(|it| it.uid == *uid && it.outcome == TriedOutcome::Failed);
        let is_unedited =
            || assignment.is_none_or(|it| state.requested_parameters(application, it) == policy.parameters);
        let mut inputs = DefaultHasher::new();
        (cluster, namespace, policy.parameters).hash(&mut inputs);
        Self {
            renderer: render.renderer,
            has_older_hubs: render.renderer != RendererVersion::CURRENT
                && renderer_version(state) != RendererVersion::CURRENT,
            target: assignment.and_then(|it| Some(it.target.as_ref()?.digest)),
            released: assignment.and_then(|it| Some(it.released.as_ref()?.digest)),
            failed_revision: failure
                .filter(|_| last != LastRender::Failed && is_unedited() && !lacks_cluster_value(render))
                .map(|it| it.revision.clone()),
            condition: stored_condition(record),
            was_unreachable: last == LastRender::Unknown && lacked_ca(record) && is_unedited(),
            is_accepted,
            last,
            inputs,
            waiting: None,
        }
    }

    /// Returns the versions, oldest first, that must also render the commit before [`Self::decide`]. `files` are the
    /// inputs of `rendered`. Usually there are none, because nothing has changed or a user has changed it.
    pub fn versions_to_compare(&mut self, rendered: &BundleRef, files: &[Input]) -> Vec<RendererVersion> {
        files.hash(&mut self.inputs);
        let is_edited = matches!(self.last, LastRender::Rendered(known) if known != self.inputs.finish());
        let is_new = ![self.target, self.released].contains(&Some(rendered.digest)) && !self.is_accepted;
        let waits_as_unreachable =
            self.is_waiting(rendered) && self.condition.as_ref().is_some_and(older_peers::is_newly_reachable);
        self.was_unreachable = is_new && (self.was_unreachable || waits_as_unreachable);
        let has_earlier_result = self.target.is_some() || self.has_failed_at(&rendered.revision);
        let is_needed = is_new && (self.is_waiting(rendered) || (has_earlier_result && !is_edited));
        self.renderer.earlier().filter(|_| is_needed).collect()
    }

    /// Returns whether the results so far make the remaining versions irrelevant: the oldest one renders the same manifests.
    #[must_use]
    pub fn is_unaffected(rendered: &BundleRef, earlier: &[Option<Digest>]) -> bool {
        earlier.first() == Some(&Some(rendered.digest))
    }

    /// Decides on the new manifests. `earlier` has the bundle of each compared version, or `None` if it failed.
    pub fn decide(&mut self, rendered: &BundleRef, earlier: &[Option<Digest>]) -> UpgradeDecision {
        if self.was_unreachable {
            self.waiting = Some(rendered.digest);
            return UpgradeDecision::KeepUnrendered;
        }
        let Some(oldest) = earlier.first().filter(|_| !Self::is_unaffected(rendered, earlier)) else {
            return UpgradeDecision::Proceed;
        };
        let decision = match earlier.iter().position(|bundle| bundle.is_some() && *bundle == self.target) {
            Some(index) => UpgradeDecision::KeepEarlier(index),
            None if self.is_waiting(rendered) || (oldest.is_none() && self.has_failed_at(&rendered.revision)) => {
                UpgradeDecision::KeepUnrendered
            }
            None => return UpgradeDecision::Proceed,
        };
        self.waiting = Some(rendered.digest);
        decision
    }

    /// Adds the condition to the change for `revision` if manifests wait. Returns the knowledge for the next check.
    pub(in crate::planner) fn finish(self, change: &mut TargetChange, revision: &str) -> LastRender {
        let application = &change.application;
        change.conditions.extend(self.waiting.map(|digest| {
            let cause = if self.was_unreachable { NEWLY_REACHABLE } else { RENDERS_DIFFERENTLY };
            let message = format!(
                "{cause}. The new manifests are not deployed automatically: review them with `windlass app diff {application}`, then \
                 run `windlass app sync {application}` or commit a change to them (bundle {digest})"
            );
            Condition::new(RENDERING_CHANGED, message)
        }));
        // If the current version refuses a signature too, only a user can end the failure.
        let is_unverified = change.conditions.iter().any(|it| it.kind == ComparisonReason::UnverifiedSignature.code());
        if self.has_older_hubs {
            LastRender::Unknown
        } else if change.target.is_some() || self.waiting.is_some() {
            LastRender::Rendered(self.inputs.finish())
        } else if self.has_failed_at(revision) && !is_unverified {
            LastRender::Unknown
        } else {
            LastRender::Failed
        }
    }

    fn has_failed_at(&self, revision: &str) -> bool {
        self.failed_revision.as_deref() == Some(revision)
    }

    fn is_waiting(&self, rendered: &BundleRef) -> bool {
        self.condition.as_ref().is_some_and(|condition| older_peers::keeps_back(condition, &rendered.digest))
    }
}

/// Returns the newest renderer version that every hub has.
pub(in crate::planner) fn renderer_version(state: &State) -> RendererVersion {
    RendererVersion::of(state.hubs().map(|(_, hub)| hub.software.as_str()))
}

/// Carries the stored condition over to a change without manifests. A failure, such as an unreachable repository, must
/// not end the wait.
pub(in crate::planner) fn keep_waiting(record: &ObjectRecord, change: &mut TargetChange) {
    if change.target.is_none() && change.conditions.iter().all(|condition| condition.kind != RENDERING_CHANGED) {
        change.conditions.extend(stored_condition(record));
    }
}

/// Returns whether a render fails in every version, because the cluster does not have a value. An invalid value is not such a
/// cause, because an upgraded agent may accept it.
fn lacks_cluster_value(render: &RenderableApplication) -> bool {
    let Some(values) = &render.cluster_values else { return false };
    let references = render.sources.iter().filter_map(|source| source.cluster_values.as_ref());
    let absent = [ValueProblem::MissingKey, ValueProblem::NoConfigMap, ValueProblem::NotEnabled];
    references
        .flat_map(ValueReferences::keys)
        .any(|key| values.get(key).is_err_and(|problem| absent.contains(&problem)))
}

fn lacked_ca(record: &ObjectRecord) -> bool {
    record.status_flags().has_error
        && ApplicationStatus::of(&record.brief_status())
            .conditions()
            .any(|it| is_unknown_ca_of_release_02(it.message()))
}

fn stored_condition(record: &ObjectRecord) -> Option<Condition> {
    let status = record.status_flags().has_changed_rendering.then(|| record.brief_status())?;
    let stored = ApplicationStatus::of(&status).conditions().find(|it| it.kind() == RENDERING_CHANGED)?;
    Some(Condition::new(RENDERING_CHANGED, stored.message()))
}
