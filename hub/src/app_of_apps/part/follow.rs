//! Keeps the target and the policy of the agent's part of a parent current.
//!
//! Invariant: only a sync releases a bundle, and once it has ended, the agent heals and prunes no more than the parent's policy
//! permits. An upgrade does not widen a policy that lags behind the parent's: only a sync or a user's edit does.

use windlass_decide::planner::Applications;
use windlass_engine::{Failure, FailureReason, Reconciler};
use windlass_formats::time::Millis;
use windlass_hub_core::{
    Command, ObjectKey,
    app_of_apps::{PartUpdate, REPEATED_AFTER_OPTION, RUNS_HOOKS_OPTION, WaveState},
    state::AssignmentRecord,
};
use windlass_model::{ids::Incarnation, resource::RESYNC_OPTION, status::OperationReason};
use windlass_protocol::message::{AssignmentPolicy, Automated};

use super::{AgentWaves, FOLLOWS_OPTION};
use crate::app_of_apps::port::HubApiAdapter;

/// The state of the last sync that gave the agent a bundle.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Progress {
    Applied,
    /// A user has requested it, and the agent's automated sync has not finished it. This happens in observe mode.
    Requested,
    /// It is automated, and the hub still waits for the agent.
    Awaited,
    /// It has failed, the agent has an operation for it, or it is automated and only the agent has not finished.
    Unapplied,
    Terminated,
}

impl AgentWaves {
    /// Updates the part if the parent's policy or target has changed.
    pub(in crate::app_of_apps) async fn follow(
        &mut self,
        port: &HubApiAdapter,
        machine: &Reconciler,
        incarnation: Incarnation,
    ) -> Result<(), Failure> {
        let (parent, state) = (machine.assignment(), port.replica.state());
        let record = state.parent(&parent.application).filter(|record| record.uid == parent.uid);
        let part = record.and_then(|record| record.part.as_ref());
        let given = part.and_then(|part| part.released.as_ref());
        // During a sync, the agent's status describes the wave that it applies.
        let is_syncing = machine.is_operating() || part.is_some_and(|part| self.needs_comparison(part));
        let whole = parent.target.as_ref().filter(|_| given.is_none() || !is_syncing);
        let share = whole.and_then(|whole| Some((whole, self.last_wave(&whole.digest)?)));
        let target = share.map(|(whole, wave)| wave.reference(whole.revision.clone()));
        let target = target.or_else(|| part?.target.clone());
        let Some(target) = target else { return Ok(()) };
        let policy = match part.zip(given) {
            Some((part, given)) => {
                // Only the last wave has all resources, so only that wave may prune.
                let last = parent.released.as_ref().and_then(|whole| self.last_wave(&whole.digest));
                let follows = self.is_edited || has_caught_up(&parent.policy, &part.policy);
                let may_widen = follows && last.is_some_and(|wave| wave.bundle == given.digest);
                let progress = progress(machine, part, self.wave_state(part));
                let mut policy = followed(&parent.policy, &part.policy, progress, may_widen);
                policy.sync_options.extend(follows.then(|| FOLLOWS_OPTION.to_owned()));
                policy
            }
            None => AssignmentPolicy { automated: None, prune_approval: None, parameters: 0, ..parent.policy.clone() },
        };
        let is_same = |part: &AssignmentRecord| {
            *part.policy == policy
                && part.target.as_ref().is_some_and(|known| known.digest == target.digest)
                && (given.is_some() || part.namespace == parent.namespace)
        };
        if part.is_some_and(is_same) || (part.is_none() && self.unassignable == Some(target.digest)) {
            self.is_edited = false;
            return Ok(());
        }
        let find_cluster =
            || Applications::new(&state).cluster_of(state.object(&ObjectKey::application(&parent.application))?);
        let Some(cluster) = part.map(|part| part.cluster.clone()).or_else(find_cluster) else {
            self.unassignable = Some(target.digest);
            return Ok(());
        };
        if let Some((_, wave)) = share {
            let replicated = port.bundles.replicate([&wave.lease]).await;
            replicated.map_err(|error| Failure::new(FailureReason::Unavailable, error.to_string()))?;
        }
        let (application, uid) = (parent.application.clone(), parent.uid.clone());
        let update = Box::new(PartUpdate { application, uid, incarnation, cluster, target, policy, release: None });
        port.propose(Command::FollowPart { update }).await?;
        self.is_edited = false;
        Ok(())
    }

    /// Returns whether the agent's comparison with a repeated bundle may be the only evidence that it is applied.
    fn needs_comparison(&self, part: &AssignmentRecord) -> bool {
        let wave = self.wave_state(part);
        let is_open = matches!(wave, WaveState::Waiting | WaveState::Idle) && part.may_deploy_wave(wave);
        is_open && part.repeated_after().is_some()
    }

    /// Lets the next update look for the Cluster `in-cluster` again. Returns whether an update has waited for it.
    pub(in crate::app_of_apps) const fn note_cluster_change(&mut self) -> bool {
        self.unassignable.take().is_some()
    }
}

/// Returns whether a part heals and prunes like its parent, or has done so before.
fn has_caught_up(parent: &AssignmentPolicy, part: &AssignmentPolicy) -> bool {
    let settings = |policy: &AssignmentPolicy| policy.automated.map(|it| (it.prune, it.self_heal));
    settings(parent) == settings(part) || part.sync_options.iter().any(|option| option == FOLLOWS_OPTION)
}

fn progress(machine: &Reconciler, part: &AssignmentRecord, wave: WaveState<'_>) -> Progress {
    match wave {
        WaveState::Applied => return Progress::Applied,
        WaveState::Stopping | WaveState::Terminated => return Progress::Terminated,
        WaveState::Waiting | WaveState::Idle | WaveState::Running(_) | WaveState::Failed(_) => {}
    }
    if part.part_request().is_some() {
        return Progress::Unapplied;
    }
    // If the agent lost its automated sync now, the hub's sync would wait for it forever.
    if machine.is_operating() {
        return if super::running_request(machine).is_some() { Progress::Requested } else { Progress::Awaited };
    }
    let own = machine.status().operation.filter(|it| it.id.is_some() && it.reason() != OperationReason::Terminated);
    // A failure from before the request belongs to an earlier sync.
    let has_failed = |since: Millis| {
        let WaveState::Failed(theirs) = wave else { return false };
        part.repeated_after().is_some() || theirs.finished_at >= Some(since)
    };
    if own.is_some_and(|own| !has_failed(own.started_at)) { Progress::Requested } else { Progress::Unapplied }
}

/// Returns a part's policy with the parent's current settings. It starts no new attempt.
fn followed(
    parent: &AssignmentPolicy,
    part: &AssignmentPolicy,
    progress: Progress,
    may_widen: bool,
) -> AssignmentPolicy {
    let had = part.automated.or_else(|| may_widen.then(Automated::default));
    let own = parent.automated.unwrap_or_default();
    let limited = |had: Automated| Automated {
        prune: own.prune && (had.prune || may_widen),
        self_heal: own.self_heal && (had.self_heal || may_widen),
        allow_empty: had.allow_empty || may_widen,
    };
    let automated = match progress {
        Progress::Terminated => None,
        Progress::Requested => part.automated.map(|had| Automated { prune: had.prune, ..limited(had) }),
        Progress::Awaited => part.automated.map(limited),
        Progress::Applied | Progress::Unapplied => parent.automated.and(had).map(limited),
    };
    // An agent that loses its checkpoint must not run the hooks of a finished sync again.
    let is_of_sync = |option: &&String| {
        progress != Progress::Applied
            && ([RESYNC_OPTION, RUNS_HOOKS_OPTION].contains(&option.as_str())
                || option.starts_with(REPEATED_AFTER_OPTION))
    };
    let sync_options = parent.sync_options.iter().chain(part.sync_options.iter().filter(is_of_sync)).cloned().collect();
    let (retry, parameters, prune_approval) = (part.retry, part.parameters, part.prune_approval.clone());
    AssignmentPolicy { automated, sync_options, retry, parameters, prune_approval, ..parent.clone() }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_part_heals_and_prunes_no_more_than_its_parent_and_settles() {
        let policy = |bits: u8| {
            let automated = Automated { prune: bits & 1 != 0, self_heal: bits & 2 != 0, allow_empty: true };
            AssignmentPolicy { automated: (bits < 4).then_some(automated), ..AssignmentPolicy::default() }
        };
        for (parent, part) in (0..5).flat_map(|parent| (0..5).map(move |part| (policy(parent), policy(part)))) {
            let part = AssignmentPolicy { sync_options: vec![RESYNC_OPTION.to_owned()], ..part };
            for may_widen in [false, true] {
                let result = followed(&parent, &part, Progress::Applied, may_widen);
                let [own, had, has] = [&parent, &part, &result].map(|it| it.automated.unwrap_or_default());
                assert_eq!(has.self_heal, own.self_heal && (had.self_heal || may_widen));
                assert_eq!(has.prune, own.prune && (had.prune || may_widen));
                assert!(result.sync_options.is_empty() && (parent.automated.is_some() || result.automated.is_none()));
                assert_eq!(followed(&parent, &result, Progress::Applied, false), result);
                let [requested, awaited, unapplied, terminated] =
                    [Progress::Requested, Progress::Awaited, Progress::Unapplied, Progress::Terminated]
                        .map(|progress| followed(&parent, &part, progress, may_widen).automated);
                assert_eq!(requested, part.automated.map(|_| Automated { self_heal: has.self_heal, ..had }));
                assert_eq!(awaited, part.automated.map(|_| Automated { allow_empty: true, ..has }));
                assert_eq!((unapplied, terminated), (result.automated, None));
            }
        }
    }

    #[test]
    fn a_new_leader_tells_an_edit_from_a_policy_that_has_never_caught_up() {
        let manual = AssignmentPolicy::default();
        let edited = AssignmentPolicy { automated: Some(Automated::default()), ..AssignmentPolicy::default() };
        let marked = AssignmentPolicy { sync_options: vec![FOLLOWS_OPTION.to_owned()], ..AssignmentPolicy::default() };
        assert!(has_caught_up(&manual, &manual) && has_caught_up(&edited, &marked));
        assert!(!has_caught_up(&edited, &manual));
    }
}
