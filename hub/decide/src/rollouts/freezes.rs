//! Describes freezes to users: the Applications that each covers, and the agents that have not confirmed it.

use std::collections::{BTreeMap, BTreeSet};

use serde::Serialize;
use windlass_formats::{command, time::Millis};
use windlass_hub_core::{ObjectKey, State, app_of_apps, freeze::FrozenApplication, state::AssignmentRecord};
use windlass_model::{
    ids::NamespacedName,
    status::{
        Condition,
        blocker::{Blocker, Reason},
        conditions,
    },
};

/// The reason in the `Status` of a request for a freeze whose selectors match no Application.
pub const EMPTY_SELECTION: &str = "EmptySelection";

/// The maximum number of Applications that a view lists.
const LISTED_MAX: usize = 1_000;
/// The maximum number of Applications that a message names.
const NAMED_MAX: usize = 5;

/// The reason why an agent has not confirmed a freeze. It may still start a release that it received earlier.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize)]
pub enum UnconfirmedReason {
    /// The agent has not acknowledged the rules with the freeze.
    Pending,
    /// No report shows that the site has imported an export with the freeze.
    AirGapped,
    /// The agent is too old to get any change of its rules.
    OldAgent,
    /// The cluster is air-gapped, and the hub holds the Application.
    Held,
}

/// A cluster whose agent has not confirmed a freeze.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize)]
pub struct UnconfirmedAgent {
    pub cluster: String,
    pub reason: UnconfirmedReason,
}

impl UnconfirmedAgent {
    fn message(&self) -> String {
        let cluster = &self.cluster;
        match self.reason {
            UnconfirmedReason::Pending => format!("The agent of cluster {cluster} has not confirmed the freeze yet"),
            UnconfirmedReason::AirGapped => {
                format!(
                    "The air-gapped cluster {cluster} has not confirmed the freeze: export it, and import its report"
                )
            }
            UnconfirmedReason::Held => format!(
                "The air-gapped cluster {cluster} gets the freeze only when the Application is no longer held: run \
                 `windlass recovery review`"
            ),
            UnconfirmedReason::OldAgent => {
                format!("The agent of cluster {cluster} is too old, and may still prune: upgrade it")
            }
        }
    }
}

/// One freeze, as the API returns it.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize)]
#[serde(rename_all = "camelCase")]
pub struct FreezeView {
    pub id: String,
    pub reason: String,
    pub by: String,
    pub at: String,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub until: Option<String>,
    pub selector: String,
    pub cluster_selector: String,
    pub project: String,
    /// Whether Applications that match later can join the freeze.
    pub covers_new_applications: bool,
    pub application_count: usize,
    /// The first [`LISTED_MAX`] Applications.
    pub applications: Vec<String>,
    /// The number of Applications whose deletion waits.
    pub deletion_count: usize,
    pub unconfirmed: BTreeSet<UnconfirmedAgent>,
}

/// Returns the view of each freeze, oldest first. It has only the Applications that `is_shown` accepts, and their agents.
#[must_use]
pub fn views(state: &State, is_shown: impl Fn(&NamespacedName) -> bool) -> Vec<FreezeView> {
    let mut views = BTreeMap::new();
    for (id, freeze) in state.freezes() {
        let view = FreezeView {
            id: id.clone(),
            reason: freeze.reason.clone(),
            by: freeze.by.clone(),
            at: freeze.at.rfc3339(),
            until: freeze.until.map(Millis::rfc3339),
            selector: freeze.selector.clone(),
            cluster_selector: freeze.cluster_selector.clone(),
            project: freeze.project.clone(),
            covers_new_applications: freeze.reach.is_everywhere || !freeze.reach.projects.is_empty(),
            ..FreezeView::default()
        };
        views.insert(id, view);
    }
    let mut agents = BTreeMap::new();
    for (name, frozen) in state.frozen_applications().filter(|(name, _)| is_shown(name)) {
        let agent = agents.entry(&frozen.sent_with).or_insert_with(|| unconfirmed_agent(state, frozen));
        let agent = holding_site(state, name).or_else(|| agent.clone());
        let is_deleted = state.is_deletion_frozen(name);
        for id in frozen.freezes.keys() {
            let Some(view) = views.get_mut(id) else { continue };
            view.application_count += 1;
            view.deletion_count += usize::from(is_deleted);
            view.applications.extend((view.application_count <= LISTED_MAX).then(|| name.to_string()));
            view.unconfirmed.extend(agent.clone());
        }
    }
    let mut views: Vec<FreezeView> = views.into_values().collect();
    views.sort_by(|a, b| a.at.cmp(&b.at));
    views
}

/// Returns the air-gapped site of a held Application. The site keeps its own rules for it, and so ignores a new freeze.
fn holding_site(state: &State, application: &NamespacedName) -> Option<UnconfirmedAgent> {
    state.application_hold(application)?;
    let uid = &state.assignment(application)?.cluster;
    let cluster = state.offline_site(uid).and_then(|_| state.cluster(uid))?;
    Some(UnconfirmedAgent { cluster: cluster.name.clone(), reason: UnconfirmedReason::Held })
}

/// Returns the agent that had an Application when it was frozen, unless that agent has confirmed the freeze.
fn unconfirmed_agent(state: &State, frozen: &FrozenApplication) -> Option<UnconfirmedAgent> {
    let (uid, generation) = frozen.sent_with.as_ref()?;
    let cluster = state.cluster(uid)?;
    let is_reverted = state.site_delivery(uid).is_some_and(|record| record.is_reverted);
    let reason = if cluster.acknowledged >= *generation && !is_reverted {
        crate::agents::agent_upgrade::is_unsupported(state, uid).then_some(UnconfirmedReason::OldAgent)?
    } else if state.offline_site(uid).is_some() {
        UnconfirmedReason::AirGapped
    } else {
        UnconfirmedReason::Pending
    };
    Some(UnconfirmedAgent { cluster: cluster.name.clone(), reason })
}

/// Returns whether a report shows that the agent has begun to sync an assignment's release, or there is no release.
pub(crate) fn has_started_release(record: &AssignmentRecord) -> bool {
    let Some(released) = record.released.as_ref().map(|bundle| bundle.digest) else { return true };
    let receipt = record.receipt.as_ref().filter(|receipt| receipt.ordinal == record.ordinal);
    receipt
        .is_some_and(|it| it.applied == Some(released) || it.operation.as_ref().is_some_and(|it| it.bundle == released))
}

/// Returns the blocker of a frozen Application.
pub(crate) fn blocker(state: &State, application: &NamespacedName) -> Option<Blocker> {
    let frozen = state.frozen(application)?;
    let mut message = state.freeze_message(application);
    if state.is_deletion_frozen(application) {
        message.push_str(". Its deletion waits until then");
    }
    if let Some(agent) = holding_site(state, application).or_else(|| unconfirmed_agent(state, frozen)) {
        message = format!("{message}. {}", agent.message());
    }
    let (ids, freezes): (Vec<&str>, Vec<_>) = state.freezes_of(application).map(|(id, it)| (id.as_str(), it)).unzip();
    let ends: Option<Vec<Millis>> = freezes.iter().map(|freeze| freeze.until).collect();
    let blocker = Blocker::new(Reason::Frozen, message).ended_by(command!("windlass unfreeze").operands(ids));
    Some(blocker.since(freezes.iter().map(|freeze| freeze.at).min()).until(ends.into_iter().flatten().max()))
}

/// Returns whether an Application is a parent that is rolled back, by a rollout or by a user.
fn is_rolled_back_parent(state: &State, name: &NamespacedName) -> bool {
    let Some(record) = state.assignment(name).filter(|it| it.cluster == app_of_apps::CLUSTER) else { return false };
    let Some(target) = record.target.as_ref() else { return false };
    // Without automated sync, only the operation names the restored bundle.
    let manual = record.operation.as_ref().filter(|it| record.policy.automated.is_none() && !it.dry_run);
    state.ledger().track(name).is_some_and(|(.., track)| track.is_rolled_back)
        || state.quarantine(&ObjectKey::application(name), &target.digest).is_some()
        || manual.and_then(|it| it.bundle.as_ref()).is_some_and(|bundle| bundle.digest != target.digest)
}

/// Names the frozen Applications below those of `applications` that are rolled-back parents, if `is_left` accepts any. A
/// parent only edits its children, and a freeze postpones every edit.
pub(crate) fn incomplete_rollback<'a>(
    state: &State,
    applications: impl Iterator<Item = &'a NamespacedName>,
    is_left: impl Fn(&NamespacedName) -> bool,
) -> Option<String> {
    state.freezes().next()?;
    let parents: BTreeSet<&NamespacedName> = applications.filter(|name| is_rolled_back_parent(state, name)).collect();
    if parents.is_empty() {
        return None;
    }
    let is_child = |name: &NamespacedName| app_of_apps::ancestors(state, name).iter().any(|it| parents.contains(it));
    let frozen = state.frozen_applications().map(|(name, _)| name);
    let children: Vec<String> =
        frozen.filter(|name| is_left(name) && is_child(name)).take(NAMED_MAX + 1).map(ToString::to_string).collect();
    let names = children.chunks(NAMED_MAX).next()?.join(", ");
    let more = if children.len() > NAMED_MAX { " and more" } else { "" };
    Some(format!(
        "the rollback is incomplete, because it does not change these frozen children: {names}{more}. Roll each back \
         with `windlass app rollback NAME`, or end the freeze"
    ))
}

/// Returns the `RollbackIncomplete` condition of a rolled-back parent, while a change of a frozen child waits.
pub(crate) fn rollback_condition(state: &State, application: &NamespacedName) -> Option<Condition> {
    let has_waiting_target = |name: &NamespacedName| {
        let Some(record) = state.assignment(name) else { return false };
        record.target.as_ref().zip(record.released.as_ref()).is_some_and(|(target, released)| {
            target.digest != released.digest
                && state.quarantine(&ObjectKey::application(name), &target.digest).is_none()
        })
    };
    let message = incomplete_rollback(state, std::iter::once(application), has_waiting_target)?;
    Some(Condition::new(conditions::ROLLBACK_INCOMPLETE, message))
}
