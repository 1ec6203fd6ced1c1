//! Keeps the agent's part of a parent current between syncs.
//!
//! Invariant: the agent heals and prunes no more than the parent's policy permits now. It gets a bundle that no sync has sent only
//! without automated sync, to compare it.

use windlass_decide::planner::Applications;
use windlass_engine::{Failure, FailureReason, Reconciler};
use windlass_hub_core::{Command, ObjectKey, state::AssignmentRecord};
use windlass_model::{
    ids::{Digest, Incarnation},
    resource::RESYNC_OPTION,
};
use windlass_protocol::message::{AssignmentPolicy, Automated, BundleRef};

use super::{AgentWave, AgentWaves, is_applied};
use crate::app_of_apps::port::HubApiAdapter;

impl AgentWaves {
    /// Assigns the part again if the parent's policy, or the bundle to compare, has changed. No sync may be running.
    pub(in crate::app_of_apps) async fn follow(
        &mut self,
        port: &HubApiAdapter,
        (machine, observes): (&Reconciler, bool),
        incarnation: Incarnation,
    ) -> Result<(), Failure> {
        let (parent, state) = (machine.assignment(), port.replica.state());
        let record = state.parent(&parent.application).filter(|record| record.uid == parent.uid);
        let part = record.and_then(|record| record.part.as_ref());
        let (is_passive, is_synced) = (observes || parent.policy.automated.is_none(), part.is_some_and(has_automation));
        let wanted = parent.released.as_ref().filter(|_| parent.policy.automated.is_some()).or(parent.target.as_ref());
        let last = wanted.and_then(|whole| Some((whole, self.last_wave(&whole.digest)?)));
        let compared = last.filter(|_| observes || (is_passive && !is_synced));
        let (bundle, policy) = if let Some((whole, wave)) = compared {
            (BundleRef { digest: wave.bundle, revision: whole.revision.clone() }, comparing(&parent.policy))
        } else if let Some((part, given)) = part.and_then(|part| Some((part, part.released.as_ref()?))) {
            // Only the last wave has all resources, so only that wave may prune.
            let is_whole = !is_passive && last.is_some_and(|(_, wave)| wave.bundle == given.digest);
            let takes_over = !is_synced && parent.released.is_some() && is_applied(part);
            let may_widen = is_whole && if is_synced { self.is_edited } else { takes_over };
            (given.clone(), followed(&parent.policy, &part.policy, may_widen, self.is_edited))
        } else {
            return Ok(());
        };
        let is_same = |part: &AssignmentRecord| {
            part.policy == policy && part.released.as_ref().is_some_and(|given| given.digest == bundle.digest)
        };
        if part.is_some_and(is_same) || (part.is_none() && self.unassignable == Some(bundle.digest)) {
            self.is_edited = false;
            return Ok(());
        }
        let find_cluster =
            || Applications::new(&state).cluster_of(state.object(&ObjectKey::application(&parent.application))?);
        let Some(cluster) = part.map(|part| part.cluster.clone()).or_else(find_cluster) else {
            self.unassignable = Some(bundle.digest);
            return Ok(());
        };
        if let Some((_, wave)) = compared {
            let replicated = port.bundles.replicate([&wave.lease]).await;
            replicated.map_err(|error| Failure::new(FailureReason::Unavailable, error.to_string()))?;
        }
        let (application, uid, policy) = (parent.application.clone(), parent.uid.clone(), Box::new(policy));
        port.propose(Command::AssignPart { application, uid, incarnation, cluster, bundle, policy }).await?;
        self.is_edited = false;
        Ok(())
    }

    fn last_wave(&self, whole: &Digest) -> Option<&AgentWave> {
        self.bundles.iter().find(|(known, _)| known == whole)?.1.last()
    }
}

const fn has_automation(part: &AssignmentRecord) -> bool {
    part.policy.automated.is_some()
}

/// Returns the policy with which the agent only compares.
fn comparing(parent: &AssignmentPolicy) -> AssignmentPolicy {
    AssignmentPolicy { automated: None, held: None, prune_approval: None, parameters: 0, ..parent.clone() }
}

/// Returns a part's policy with the parent's current settings. It starts no new attempt.
fn followed(parent: &AssignmentPolicy, part: &AssignmentPolicy, may_widen: bool, is_edited: bool) -> AssignmentPolicy {
    let own = parent.automated.unwrap_or_default();
    let automated = part.automated.or_else(|| may_widen.then(Automated::default)).map(|had| {
        // Without self-heal, a prune belongs to one sync, which a user may have requested.
        let is_requested = had.prune && !had.self_heal && !is_edited;
        Automated {
            prune: is_requested || (own.prune && (had.prune || may_widen)),
            self_heal: own.self_heal && (had.self_heal || may_widen),
            allow_empty: had.allow_empty || may_widen,
        }
    });
    let is_of_sync = |option: &&String| [RESYNC_OPTION, super::APPLY_ONLY_OPTION].contains(&option.as_str());
    let sync_options = parent.sync_options.iter().chain(part.sync_options.iter().filter(is_of_sync)).cloned().collect();
    let (retry, parameters, prune_approval) = (part.retry, part.parameters, part.prune_approval.clone());
    AssignmentPolicy {
        automated,
        sync_options,
        retry,
        parameters,
        prune_approval,
        held: part.held.clone(),
        ..parent.clone()
    }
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
            for may_widen in [false, true] {
                let result = followed(&parent, &part, may_widen, true);
                let [own, had, has] = [&parent, &part, &result].map(|it| it.automated.unwrap_or_default());
                assert_eq!(has.self_heal, own.self_heal && (had.self_heal || may_widen));
                assert_eq!(has.prune, own.prune && (had.prune || may_widen));
                assert_eq!(followed(&parent, &result, false, false), result);
            }
        }
    }
}
