//! Simulated users who roll out commits to a fleet in gated steps. Some of the commits crash on every cluster.

use serde_json::{Value, json};
use windlass_hub_core::{ObjectKey, State, legacy::Stage};
use windlass_protocol::{
    ids::NamespacedName,
    json,
    resource::{AppProjectSpec, DECISION_ANNOTATION, Decision, Kind, ROLLOUT_POLICY_ANNOTATION},
};

use super::{
    World,
    checks::{ERRORS, ERRORS_MAX},
    client::{NAMESPACE, spec},
    git::{CRASHES, ERRS},
};
use crate::Trouble;

const POLICY: &str = "rings";
/// The path prefix of the fleet's source directories, of which there is one per cluster.
const BELOW: &str = "sets/";
/// The source directory that all clusters share in a `newcomers` run.
const SHARED: &str = "sets/fleet";

impl World {
    /// Creates a RolloutPolicy and one Application per cluster. The policy is attached to their ApplicationSet or, for
    /// directly created Applications, to their project.
    pub(super) fn begin_rings(&mut self) {
        let random = &mut self.time.random;
        let (soak, at_once) = (random.below(12), random.between(1, 3));
        let failure = *random.pick(&["rollback", "pause"]).unwrap_or(&"rollback");
        // Some policies have no checks.
        let checks =
            if random.chance(700) { json!([{"name": ERRORS, "query": ERRORS, "max": ERRORS_MAX}]) } else { json!([]) };
        let policy = json!({
            "apiVersion": "windlass.io/v1alpha1", "kind": "RolloutPolicy",
            "metadata": {"name": POLICY, "namespace": NAMESPACE},
            "spec": {
                "soak": format!("{soak}s"), "deadline": "2m", "onFailure": failure, "checks": checks,
                "steps": [
                    {"name": "canary", "take": 1},
                    {"name": "half", "take": "50%", "maxUpdate": at_once, "approval": random.chance(300)},
                ],
            },
        });
        let hub = self.leader;
        self.create(hub, ObjectKey::new(Kind::RolloutPolicy, NAMESPACE, POLICY), &policy);
        let clusters: Vec<String> = self.agents.keys().cloned().collect();
        clusters.iter().for_each(|cluster| self.git.ensure(&format!("{BELOW}fleet-{cluster}")));
        let synced = json!({"automated": {"prune": true, "selfHeal": true}});
        let (mut path, mut first) = (format!("{BELOW}fleet-{{{{cluster}}}}"), clusters.len());
        if self.trouble == Some(Trouble::Newcomers) {
            self.git.ensure(SHARED);
            (path, first) = (SHARED.to_owned(), clusters.len().div_ceil(2));
        } else if self.time.seed.is_multiple_of(2) {
            return self.write_fleet(&clusters, &synced);
        }
        let elements: Vec<_> = clusters.iter().take(first).map(|cluster| json!({"cluster": cluster})).collect();
        let set = json!({
            "apiVersion": "argoproj.io/v1alpha1", "kind": "ApplicationSet",
            "metadata": {"name": "fleet", "namespace": NAMESPACE, "annotations": {ROLLOUT_POLICY_ANNOTATION: POLICY}},
            "spec": {
                "generators": [{"list": {"elements": elements}}],
                "template": {
                    "metadata": {"name": "fleet-{{cluster}}"},
                    "spec": spec(&path, "{{cluster}}", "fleet", &synced),
                },
            },
        });
        self.create(hub, ObjectKey::new(Kind::ApplicationSet, NAMESPACE, "fleet"), &set);
    }

    fn write_fleet(&mut self, clusters: &[String], synced: &Value) {
        let hub = self.leader;
        let project = json!({
            "apiVersion": "argoproj.io/v1alpha1", "kind": "AppProject",
            "metadata": {"name": "fleet", "namespace": NAMESPACE, "annotations": {ROLLOUT_POLICY_ANNOTATION: POLICY}},
            "spec": AppProjectSpec::allow_all(),
        });
        self.create(hub, ObjectKey::new(Kind::AppProject, NAMESPACE, "fleet"), &project);
        for cluster in clusters {
            let name = format!("fleet-{cluster}");
            let mut application = json!({
                "apiVersion": "argoproj.io/v1alpha1", "kind": "Application",
                "metadata": {"name": name, "namespace": NAMESPACE},
                "spec": spec(&format!("{BELOW}{name}"), cluster, "fleet", synced),
            });
            json::set(&mut application, &["spec", "project"], json!("fleet"));
            self.create(hub, ObjectKey::new(Kind::Application, NAMESPACE, name), &application);
        }
    }

    /// Performs a random user action: a commit for the whole fleet, a decision on a rollout, or adding a cluster.
    pub(super) fn release_in_rings(&mut self, hub: u64) {
        match self.time.random.below(20) {
            0..=1 => {
                let flaw = self.time.random.pick(&[None, None, None, None, Some(CRASHES), Some(CRASHES), Some(ERRS)]);
                let flaw = flaw.copied().flatten();
                self.git.release(BELOW, flaw);
                self.coverage.releases += 1;
                self.coverage.crashes += u64::from(flaw == Some(CRASHES));
                self.coverage.errs += u64::from(flaw == Some(ERRS));
                self.time.note(format_args!("commit {}: {}", self.git.head(), flaw.unwrap_or("good")));
            }
            2..=4 => {
                let some = [
                    Decision::Pause,
                    Decision::Resume,
                    Decision::Rollback,
                    Decision::Retry,
                    Decision::Promote,
                    Decision::Emergency,
                ];
                let decision = self.time.random.pick(&some).copied().unwrap_or(Decision::Resume);
                let rollouts: Vec<NamespacedName> = match self.hubs.get(&hub) {
                    Some(node) => {
                        let names = node.state.rollouts().map(|(name, _)| name);
                        names.filter(|name| node.state.refusal(name, decision).is_none()).cloned().collect()
                    }
                    None => Vec::new(),
                };
                if let Some(rollout) = self.time.random.pick(&rollouts).cloned() {
                    self.decide(hub, &rollout, decision);
                }
            }
            5..=8 => self.unblock_rollouts(),
            9 if self.trouble == Some(Trouble::Newcomers) => self.join_the_fleet(hub),
            _ => {}
        }
    }

    /// Adds one more cluster to the ApplicationSet's list generator.
    fn join_the_fleet(&mut self, hub: u64) {
        let key = ObjectKey::new(Kind::ApplicationSet, NAMESPACE, "fleet");
        let Some(record) = self.hubs.get(&hub).and_then(|node| node.state.object(&key).cloned()) else { return };
        let mut value = record.value();
        let elements = value.pointer_mut("/spec/generators/0/list/elements").and_then(Value::as_array_mut);
        let Some(elements) = elements else { return };
        let is_there =
            |cluster: &&String| elements.iter().any(|element| json::text(element, &["cluster"]) == cluster.as_str());
        let Some(cluster) = self.agents.keys().find(|cluster| !is_there(cluster)) else { return };
        elements.push(json!({"cluster": cluster}));
        self.time.note(format_args!("{cluster} joins"));
        self.replace(hub, key, &record, &value);
    }

    /// Resumes all paused Rollouts and approves those that are waiting for approval.
    pub(super) fn unblock_rollouts(&mut self) {
        let Some(node) = self.hubs.get(&self.leader).filter(|_| self.trouble.is_some_and(Trouble::is_in_rings)) else {
            return;
        };
        for (rollout, decision) in pending_decisions(&node.state) {
            self.decide(self.leader, &rollout, decision);
        }
    }

    fn decide(&mut self, hub: u64, rollout: &NamespacedName, decision: Decision) {
        let key = ObjectKey { kind: Kind::Rollout, name: rollout.clone() };
        let Some(record) = self.hubs.get(&hub).and_then(|node| node.state.object(&key).cloned()) else { return };
        let mut value = record.value();
        json::set(&mut value, &["metadata", "annotations", DECISION_ANNOTATION], json!(decision.as_str()));
        self.coverage.decisions += 1;
        self.time.note(format_args!("{} {rollout}", decision.as_str()));
        self.replace(hub, key, &record, &value);
    }
}

fn pending_decisions(state: &State) -> Vec<(NamespacedName, Decision)> {
    let approvals = state.gated().filter(|(_, gates, _)| gates.stage == Stage::Approval && gates.paused_by.is_empty());
    let approvals = approvals.map(|(name, ..)| (name.clone(), Decision::Approve));
    state.paused().map(|(name, _)| (name.clone(), Decision::Resume)).chain(approvals).collect()
}
