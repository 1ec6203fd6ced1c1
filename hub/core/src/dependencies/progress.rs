//! Determines from the agent's reports what a dependant is waiting for, for its status and for its rollout.

use serde_json::{Value, json};
use windlass_formats::json;
use windlass_ledger::{DependencyState, MemberState};
use windlass_model::{
    ids::{Digest, NamespacedName},
    status::{
        HealthStatus, SyncStatus,
        blocker::{Blocker, Reason},
    },
};
use windlass_protocol::dependencies::satisfies;

use super::{ClusterDependencies, DependencyRecord, graph::DependencyProblem};
use crate::state::{AssignmentRecord, ObjectKey, State, has_sync_failed};

/// The state of one dependency, for the released bundle of a dependant.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum DependencyProgress {
    Ready,
    /// The dependency is healthy with the required bundle, but has a newer target. Only the agent knows whether it has
    /// drifted from that bundle.
    ReadyBehindTarget,
    Unrendered,
    /// The dependency has not received the required bundle.
    Unreleased,
    RolledBack,
    AwaitsManualSync,
    SyncFailed,
    Unsynced,
    Unhealthy(HealthStatus),
}

impl DependencyProgress {
    const fn is_ready(self) -> bool {
        matches!(self, Self::Ready | Self::ReadyBehindTarget)
    }

    /// Returns the value of `status.dependencies[].state`.
    const fn as_str(self) -> &'static str {
        match self {
            Self::Ready | Self::ReadyBehindTarget => "Ready",
            Self::RolledBack => "RolledBack",
            Self::SyncFailed | Self::Unhealthy(HealthStatus::Degraded) => "Failed",
            Self::Unrendered | Self::Unreleased | Self::AwaitsManualSync | Self::Unsynced | Self::Unhealthy(_) => {
                "Waiting"
            }
        }
    }
}

/// An assigned Application with dependencies.
#[derive(Clone, Copy, Debug)]
pub struct Dependant<'a> {
    state: &'a State,
    name: &'a NamespacedName,
    assignment: &'a AssignmentRecord,
    records: &'a ClusterDependencies,
    record: &'a DependencyRecord,
}

impl<'a> Dependant<'a> {
    pub fn of(state: &'a State, name: &NamespacedName) -> Option<Self> {
        let assignment = (!state.dependencies.is_empty()).then(|| state.assignment(name))??;
        let records = state.dependencies.get(&assignment.cluster)?;
        let (name, record) = records.get_key_value(name)?;
        (record.uid == assignment.uid && record.is_dependant()).then_some(Self {
            state,
            name,
            assignment,
            records,
            record,
        })
    }

    pub fn requires(&self) -> &'a [NamespacedName] {
        &self.record.requires
    }

    fn released(&self) -> Option<Digest> {
        self.assignment.released.as_ref().map(|bundle| bundle.digest)
    }

    /// Returns whether the released bundle is an update whose sync the agent has not started.
    pub(crate) fn has_unstarted_release(&self) -> bool {
        let Some(released) = self.released() else { return false };
        let Some(receipt) = &self.assignment.receipt else { return true };
        let is_started = receipt.operation.as_ref().is_some_and(|operation| {
            operation.bundle == released && (!operation.phase.is_final() || self.assignment.operation.is_none())
        });
        let is_rollback = self.assignment.last_good.as_ref().is_some_and(|good| good.digest == released)
            || was_rolled_back_by_user(self.state, self.name, self.assignment);
        receipt.applied != Some(released) && !is_started && !(is_rollback && receipt.applied.is_some())
    }

    fn progress(&self, name: &NamespacedName) -> DependencyProgress {
        let position = self.released().and_then(|released| self.record.position_of(released));
        let found = self.state.assignment(name).zip(self.records.get(name));
        let Some((other, record)) = found.filter(|_| position.is_some() || !self.record.unrendered.contains(name))
        else {
            return DependencyProgress::Unrendered;
        };
        let [target, released] = [&other.target, &other.released].map(|it| it.as_ref().map(|bundle| bundle.digest));
        let is_enough = |bundle: Option<Digest>| {
            bundle.is_some_and(|bundle| position.is_none_or(|position| satisfies(&record.targets, bundle, position)))
        };
        if !is_enough(released) {
            let tracked = self.state.ledger().track(name);
            let is_undone = (target.is_some() && !is_enough(target))
                || tracked.is_some_and(|(.., track)| track.is_rolled_back || track.block.is_some())
                || was_rolled_back_by_user(self.state, name, other);
            // A rollback or quarantine of another version is no obstacle if a rollout is bringing a suitable one.
            let is_coming = || {
                tracked.is_some_and(|(_, scope, _)| {
                    let open = scope.rollouts().filter(|(_, rollout)| rollout.is_open());
                    let members = open.filter_map(|(id, _)| scope.member(id, name));
                    let mut waiting = members.filter(|it| it.state == MemberState::Waiting && it.hold.is_none());
                    waiting.any(|it| is_enough(it.version.as_ref().map(|version| version.bundle.digest)))
                })
            };
            let is_undone = is_undone && !(self.has_unstarted_release() && is_coming());
            return if is_undone { DependencyProgress::RolledBack } else { DependencyProgress::Unreleased };
        }
        let Some(receipt) = &other.receipt else { return DependencyProgress::Unsynced };
        let is_running = receipt.operation.as_ref().is_some_and(|operation| !operation.phase.is_final());
        match receipt.health {
            _ if is_running => DependencyProgress::Unsynced,
            _ if receipt.applied != released && has_sync_failed(receipt, released) => DependencyProgress::SyncFailed,
            _ if receipt.applied != released && other.policy.automated.is_none() && other.operation.is_none() => {
                DependencyProgress::AwaitsManualSync
            }
            _ if receipt.applied != released => DependencyProgress::Unsynced,
            HealthStatus::Healthy if receipt.sync == SyncStatus::Synced => DependencyProgress::Ready,
            HealthStatus::Healthy if target != released => DependencyProgress::ReadyBehindTarget,
            HealthStatus::Healthy => DependencyProgress::Unsynced,
            health => DependencyProgress::Unhealthy(health),
        }
    }

    /// Returns whether the released bundle waits for a version that a dependency has not received yet.
    pub fn awaits_release_of(&self, dependency: &NamespacedName) -> bool {
        self.has_unstarted_release() && self.progress(dependency) == DependencyProgress::Unreleased
    }

    /// Returns whether the released bundle waits for a dependency that is unhealthy, or whose sync has failed.
    pub fn awaits_recovery_of(&self, dependency: &NamespacedName) -> bool {
        use DependencyProgress::{SyncFailed, Unhealthy};
        self.has_unstarted_release() && matches!(self.progress(dependency), SyncFailed | Unhealthy(_))
    }

    /// Returns the dependencies with their state.
    fn all_progress(&self) -> impl Iterator<Item = (&'a NamespacedName, DependencyProgress)> {
        self.requires().iter().map(|name| (name, self.progress(name)))
    }

    /// Returns the dependencies that are not ready.
    pub fn unready(&self) -> impl Iterator<Item = &'a NamespacedName> {
        self.all_progress().filter(|(_, progress)| !progress.is_ready()).map(|(name, _)| name)
    }

    /// Returns whether the wait for the dependencies does not end without a user.
    pub fn needs_user(&self) -> bool {
        use DependencyProgress::{AwaitsManualSync, SyncFailed, Unhealthy};
        let is_stuck = |progress| matches!(progress, AwaitsManualSync | SyncFailed | Unhealthy(HealthStatus::Degraded));
        self.record.problems.iter().any(|it| !it.is_unresolved())
            || self.all_progress().any(|(_, progress)| is_stuck(progress))
    }

    /// Returns the state of the dependencies for the rollout rules, which add deadlocks.
    pub fn rollout_state(&self) -> DependencyState {
        let is_unstarted = self.has_unstarted_release();
        if self.blocking_reason().is_some() {
            DependencyState::Blocked { is_unstarted }
        } else if is_unstarted
            && (self.hub_obstacle().is_some() || self.all_progress().any(|it| it.1 != DependencyProgress::Ready))
        {
            DependencyState::Awaited
        } else {
            DependencyState::Met
        }
    }

    /// Returns why the Application's rollout must stop: a dependency was rolled back, or the annotation can never be met.
    pub fn blocking_reason(&self) -> Option<String> {
        // A dependency that is missing may be about to be created.
        let is_permanent = |problem: &&DependencyProblem| {
            !matches!(
                problem,
                DependencyProblem::Missing(_)
                    | DependencyProblem::Denied(_)
                    | DependencyProblem::NoMatch(_)
                    | DependencyProblem::Unresolved(_)
            )
        };
        let problem = self.record.problems.iter().find(is_permanent).filter(|_| self.has_unstarted_release());
        problem.map(ToString::to_string).or_else(|| {
            let (name, progress) = self.all_progress().find(|it| it.1 == DependencyProgress::RolledBack)?;
            Some(format!("the dependency {name} {}", self.describe(name, progress)))
        })
    }

    /// Returns the reason for a wait that does not depend on the status of a dependency.
    fn hub_obstacle(&self) -> Option<String> {
        self.record.problems.first().map(ToString::to_string)
    }

    /// Returns why a sync of the released bundle could not start now.
    pub(super) fn obstacle(&self) -> Option<String> {
        self.hub_obstacle().or_else(|| {
            let (name, progress) = self.all_progress().find(|(_, progress)| !progress.is_ready())?;
            Some(format!("{name} {}", self.describe(name, progress)))
        })
    }

    /// Returns what the released bundle is waiting for, if it is waiting.
    pub fn wait_reason(&self) -> Option<String> {
        self.has_unstarted_release().then(|| self.obstacle())?
    }

    /// Describes the state of a dependency. The text follows its name.
    fn describe(&self, name: &NamespacedName, progress: DependencyProgress) -> String {
        match progress {
            DependencyProgress::Ready | DependencyProgress::ReadyBehindTarget => "is synced and healthy".to_owned(),
            DependencyProgress::Unrendered
                if let Some(parent) = crate::app_of_apps::ancestors(self.state, name).first() =>
            {
                format!("has not been rendered at the same commit, or its parent {parent} has not synced that commit")
            }
            DependencyProgress::Unrendered => "has not been rendered at the same commit".to_owned(),
            DependencyProgress::Unreleased => {
                let rollout = self.state.ledger().track(name).and_then(|(_, scope, track)| {
                    scope.rollout(track.last).filter(|rollout| rollout.is_open())?.name.as_ref()
                });
                let from = rollout.map(|rollout| format!(" from rollout {rollout}")).unwrap_or_default();
                format!("has not received the required revision{from}")
            }
            DependencyProgress::RolledBack => "was rolled back or stopped before the required revision".to_owned(),
            DependencyProgress::AwaitsManualSync => {
                format!("needs a manual sync: run `{}`", windlass_formats::command!("windlass app sync {}", name))
            }
            DependencyProgress::SyncFailed => "failed to sync".to_owned(),
            DependencyProgress::Unsynced => "is not synced".to_owned(),
            DependencyProgress::Unhealthy(health) => format!("is {health}"),
        }
    }
}

/// Returns whether a manual rollback keeps an Application from its target.
fn was_rolled_back_by_user(state: &State, name: &NamespacedName, assignment: &AssignmentRecord) -> bool {
    let target = assignment.target.as_ref();
    target.is_some_and(|target| state.quarantine(&ObjectKey::application(name), &target.digest).is_some())
}

/// Returns the blocker of an Application whose annotation cannot be met.
pub fn blocker(state: &State, application: &NamespacedName) -> Option<Blocker> {
    let problems = &Dependant::of(state, application)?.record.problems;
    let all: Vec<String> = problems.iter().filter(|it| !it.is_unresolved()).map(ToString::to_string).collect();
    let message = format!("New revisions are not synced: {}", Some(all.join("; ")).filter(|all| !all.is_empty())?);
    Some(Blocker::new(Reason::InvalidDependency, message))
}

/// Adds `status.dependencies` to an Application. The entries have a state only while the Application waits, because
/// watches get no event otherwise.
pub fn add_to_status(value: &mut Value, state: &State, application: &NamespacedName) {
    let Some(dependant) = Dependant::of(state, application).filter(|it| !it.requires().is_empty()) else { return };
    let is_waiting = dependant.wait_reason().is_some();
    let entry = |name: &NamespacedName| {
        let mut entry = json!({"namespace": name.namespace, "name": name.name});
        if is_waiting {
            let progress = dependant.progress(name);
            json::set(&mut entry, &["state"], json!(progress.as_str()));
            json::set(&mut entry, &["message"], json!(dependant.describe(name, progress)));
        }
        entry
    };
    json::set(value, &["status", "dependencies"], dependant.requires().iter().map(entry).collect());
}
