//! An agent's requests to its simulated API server. A fault can fail a request or lose its response, and the invariants
//! check each write and deletion.

use std::sync::Arc;

use windlass_engine::{Action, ActionId, DryRun, Failure, FailureReason, Outcome, Work};
use windlass_formats::time::Millis;
use windlass_model::{
    ids::Incarnation,
    manifest::{OWNER_LABEL, ResourceKey},
};

use super::Agent;
use crate::{
    Plant,
    invariants::{Deletions, ManualSync},
    sim::{
        World,
        event::{Event, Key},
        git::CLAIM_KIND,
        kubernetes,
    },
};

impl World {
    /// Checks a write when it is sent, because a deletion may cancel its operation before it arrives.
    pub(super) fn check_request(&mut self, name: &str, key: &Key, work: &Work) {
        if let (Work::Apply(apply), Some(agent)) = (work, self.agents.get(name))
            && apply.dry_run == DryRun::No
        {
            self.record_check(ManualSync::written(&self.history, key, agent.disk.resume.get(key)));
        }
    }

    /// Performs an agent's action when it reaches the API server or the disk.
    pub(crate) fn perform(&mut self, name: &str, incarnation: Incarnation, key: Key, action: Action) {
        let Some(agent) = self.agents.get_mut(name) else { return };
        let Action { id, work } = action;
        let is_request = !matches!(work, Work::Persist(_) | Work::RefreshKinds);
        // A request from a crashed process still arrives, but its pending disk writes are lost.
        let is_alive = agent.process(incarnation).is_some();
        if !is_alive && !is_request {
            return;
        }
        let profile = self.time.profile.clone();
        if is_request && self.time.fault(profile.api_error) {
            self.coverage.api_errors += 1;
            let failure = match self.time.random.below_u64(8) {
                0 => Failure::new(FailureReason::Rejected, "admission webhook denied the request"),
                1 => Failure::new(FailureReason::Conflict, "the object has been modified"),
                _ => Failure::new(FailureReason::Unavailable, "the server is currently unable to handle the request"),
            };
            self.reply(name, incarnation, key, id, Outcome::Failed(failure));
            return;
        }
        let outcome = match work {
            Work::Persist(point) => {
                self.persist(name, &key, *point);
                Outcome::Done
            }
            Work::RefreshKinds => Outcome::Done,
            work => {
                let outcome = self.request(name, &key, work);
                if self.time.fault(profile.api_reply_lost) {
                    Outcome::Failed(Failure::new(FailureReason::Unavailable, "connection reset by peer"))
                } else {
                    outcome
                }
            }
        };
        self.flush_cluster(name);
        self.reply(name, incarnation, key, id, outcome);
    }

    fn reply(&mut self, name: &str, incarnation: Incarnation, key: Key, action: ActionId, outcome: Outcome) {
        let delay = Millis(self.time.random.between(1, 40));
        let (agent, outcome) = (name.to_owned(), Box::new(outcome));
        self.time.after(delay, Event::Outcome { agent, incarnation, key, action, outcome });
    }

    fn persist(&mut self, name: &str, key: &Key, point: windlass_engine::ResumePoint) {
        if self.plant == Some(Plant::ForgetsOperations) && self.time.random.chance_per_mille(500) {
            return;
        }
        let Some(agent) = self.agents.get_mut(name) else { return };
        let cluster = agent.cluster_uid().unwrap_or_default().to_owned();
        let finding = self.invariants.operations.persisted(&cluster, key, &point);
        agent.disk.resume.insert(key.clone(), point);
        self.record_check(finding);
    }

    fn request(&mut self, name: &str, key: &Key, work: Work) -> Outcome {
        match work {
            Work::Observe { kind, keys, .. } => {
                let Some(agent) = self.agents.get_mut(name) else { return Outcome::Done };
                let application = tracking_name(agent, key);
                let wanted = |object: &ResourceKey, live: &serde_json::Value| {
                    let labelled = windlass_model::manifest::label(live, OWNER_LABEL) == Some(application.as_str());
                    windlass_engine::GroupKind::of(object) == kind && (labelled || keys.contains(object))
                };
                let found = agent.cluster.objects().filter(|(object, live)| wanted(object, live));
                Outcome::Observed(found.map(|(_, live)| Arc::new(live.clone())).collect())
            }
            Work::Apply(apply) => {
                let Some(agent) = self.agents.get_mut(name) else { return Outcome::Done };
                if apply.dry_run != DryRun::No {
                    return Outcome::Applied(apply.manifest);
                }
                let live = agent.cluster.apply(&apply.manifest);
                self.coverage.applied += 1;
                self.coverage.secrets_applied += u64::from(apply.key.kind == "Secret");
                self.time.note(format_args!("agent {name} applies {} for {}", apply.key, key.0));
                Outcome::Applied(Arc::new(live))
            }
            Work::Delete { key: object, uid, .. } => self.delete(name, key, &object, uid.as_deref()),
            Work::Untrack { key: object, uid } => {
                let Some(agent) = self.agents.get_mut(name) else { return Outcome::Done };
                let untracked = agent.cluster.untrack(&object, uid.as_deref());
                self.time.note(format_args!("agent {name} untracks {object} of {}", key.0));
                untracked.map_or(Outcome::Gone, |live| Outcome::Applied(Arc::new(live)))
            }
            // Simulated hooks have no finalizers or Pods, so they finish immediately.
            Work::LetGo { .. } => Outcome::Gone,
            Work::Pods { .. } => Outcome::Observed(Vec::new()),
            Work::Persist(_) | Work::RefreshKinds => Outcome::Done,
        }
    }

    fn delete(&mut self, name: &str, key: &Key, object: &ResourceKey, uid: Option<&str>) -> Outcome {
        let Some(live) = self.agents.get(name).and_then(|agent| agent.cluster.get(object)) else {
            return Outcome::Gone;
        };
        if uid.is_some_and(|uid| uid != kubernetes::uid(live)) {
            return Outcome::Gone;
        }
        let names = |bundle, object: &ResourceKey| {
            self.resources(bundle).iter().any(|it| it.key.kind == object.kind && it.key.name == object.name)
        };
        let mut finding = Deletions::deleted(&self.history, key, object, live, names);
        if object.kind == CLAIM_KIND {
            self.coverage.claims_deleted += 1;
            finding = self.invariants.data.check(key, object).and(finding);
        }
        self.record_check(finding);
        let Some(agent) = self.agents.get_mut(name) else { return Outcome::Gone };
        let Some(uid) = agent.cluster.delete(object, uid) else { return Outcome::Gone };
        self.coverage.deleted += 1;
        self.time.note(format_args!("agent {name} deletes {object} of {}", key.0));
        let wait = Millis(self.time.random.between(5, 1_500));
        self.time.after(wait, Event::Vanish { agent: name.to_owned(), key: object.clone(), uid });
        Outcome::Deleting
    }

    pub(crate) fn outcome(&mut self, name: &str, incarnation: Incarnation, key: &Key, id: ActionId, outcome: Outcome) {
        let now = self.time.now;
        let Some(process) = self.agents.get_mut(name).and_then(|agent| agent.process(incarnation)) else { return };
        process.handle_outcome(key, id, outcome, now);
        self.pump(name);
    }
}

fn tracking_name(agent: &Agent, key: &Key) -> String {
    let assignment = agent.process.as_ref().and_then(|process| process.assignment(key));
    let name = assignment.map_or(key.0.name.as_str(), |assignment| assignment.tracking_name.as_str());
    windlass_engine::prepare::owner_label(name)
}
