//! Tests and fixtures for the gated Rollouts of state versions 5 and 6. The rules of `State::apply` are tested by [`replay`].

mod blocked_commits;
mod comparisons;
mod explain;
mod reach;
mod readers;
mod replay;
mod rerendering;
mod suggested_commands;
mod views;
mod wording;

use std::collections::BTreeSet;

use crate::status::ComputedConditions as _;
use serde_json::{Value, json};
use windlass_formats::time::Millis;
use windlass_hub_core::{
    Command, Effect, Envelope, ObjectKey, Rejection, Reply, State,
    command::{Part, ReachabilityChange, Write},
    legacy::Stage,
    operations::operation,
    snapshot,
};
use windlass_model::{
    ids::{Digest, NamespacedName},
    resource::{DECISION_ANNOTATION, Kind, RolloutCause},
    status::{HealthStatus, SyncStatus},
};
use windlass_protocol::message::{AssignmentReceipt, BundleRef, Receipt};

use crate::{
    planner::{self, PlanLimits, Plans},
    projects::windows::tests::Hours,
    tests::apply::{CLUSTER, Hub, at, bundle, change, plans},
};

/// The newest state version with these Rollouts.
const VERSION: u32 = 6;
const SET: &str = "set-uid";
/// A policy with one canary that soaks for a minute, followed by all other Applications.
const CANARY: &str = r#"{"steps": [{"name": "canary", "take": 1, "soak": "60s"}, {"name": "fleet"}]}"#;

fn app(name: &str) -> NamespacedName {
    NamespacedName::new("argocd", name)
}

impl Hub {
    fn policy(&mut self, spec: &str) {
        let spec: Value = serde_json::from_str(spec).unwrap();
        let body = json!({"apiVersion": "windlass.io/v1alpha1", "kind": "RolloutPolicy", "metadata": {"name": "careful"}, "spec": spec});
        self.create(Kind::RolloutPolicy, "argocd", "careful", "policy", body).unwrap();
    }

    fn policy_becomes(&mut self, spec: &str) {
        let key = ObjectKey::new(Kind::RolloutPolicy, "argocd", "careful");
        self.apply(Command::Write { writes: vec![Write::Delete { key }] }).unwrap();
        self.policy(spec);
    }

    /// Gives every Application a new target and runs the planner until it has nothing more to propose.
    fn commit(&mut self, content: &str) {
        self.commit_to_sync(content, true);
    }

    /// Does the same as `commit`, with or without automated sync.
    fn commit_to_sync(&mut self, content: &str, automated: bool) {
        let mut plans = Plans::new(&self.state, RolloutCause::Commit, PlanLimits::default());
        for (key, record) in self.state.objects(Kind::Application, None) {
            let change = change(&key.name.name, &record.uid, content, automated);
            if let Some(planned) = planner::change_to_propose(&self.state, record, change) {
                let uid = format!("plan-{content}");
                assert_eq!(plans.add(record, planned, |_| (app(&uid), uid.clone())), None);
            }
        }
        plans.finish().into_iter().for_each(|command| drop(self.apply(command).unwrap()));
        self.proceed();
    }

    fn proceed(&mut self) {
        self.go_on();
        self.try_offers();
    }

    fn go_on(&mut self) {
        if !self.state.has_legacy_rollouts() {
            return crate::rollouts::tests::run_new_leader(self);
        }
        for round in 0..100 {
            let name = format!("r{}", self.requests);
            let Some(command) = self.next_command(&name) else {
                return;
            };
            self.apply(command).unwrap();
            self.assert_rollout_events_are_complete();
            assert!(round < 99, "the planner keeps proposing commands");
        }
    }

    /// Returns the command that the leader proposes next. A new Rollout gets `name` as its name and UID.
    fn next_command(&self, name: &str) -> Option<Command> {
        let begin = || planner::begin(&self.state, &BTreeSet::new(), |_| (app(name), name.to_owned()));
        planner::proceed(&self.state, &Hours).or_else(|| self.compare()).or_else(begin)
    }

    fn assert_rollout_events_are_complete(&self) {
        let changes = self.effects.iter().filter_map(|effect| match effect {
            Effect::Object(change) if change.kind() == Kind::Rollout => Some(change.object.value()),
            _ => None,
        });
        for rollout in changes {
            let said = ["/spec/ownerKind", "/spec/owner/name", "/status/phase"].map(|path| at(&rollout, path));
            assert!(said.iter().all(|text| !text.is_empty()), "{rollout}");
        }
    }

    /// Sends a status report that an Application runs its current bundle with this health.
    fn report_health(&mut self, name: &str, health: HealthStatus) {
        let record = self.state.assignment(&app(name)).unwrap().clone();
        let digest = |bundle: &Option<BundleRef>| bundle.as_ref().map(|bundle| bundle.digest);
        let (target, applied) = (digest(&record.target), digest(&record.released));
        let receipt = AssignmentReceipt {
            application: app(name),
            uid: record.uid.clone(),
            ordinal: record.ordinal,
            target,
            applied,
            sync: if target == applied { SyncStatus::Synced } else { SyncStatus::OutOfSync },
            health,
            worst_health: health,
            message: String::new(),
            operation: None,
            detail: None,
            observed_at: Millis(0),
        };
        self.receipts(self.requests + 1, Receipt::V1(receipt)).unwrap();
        self.proceed();
    }

    /// Deploys v1 to all Applications and completes the rollout.
    fn install(&mut self) {
        self.commit("v1");
        for _ in 0..8 {
            if self.newest().1 == Stage::Approval {
                self.decide("approve").unwrap();
            }
            let released = self.runs();
            for (name, content) in ["a", "b", "c", "d"].iter().zip(released.split(' ')) {
                if content != "-" {
                    self.report_health(name, HealthStatus::Healthy);
                }
            }
            self.wait(100);
        }
        assert_eq!((self.runs().as_str(), self.newest().1), ("v1 v1 v1 v1", Stage::Succeeded));
    }

    fn all_report(&mut self, health: HealthStatus) {
        ["a", "b", "c", "d"].iter().for_each(|name| self.report_health(name, health));
    }

    fn wait(&mut self, seconds: u64) {
        for _ in 0..seconds.div_ceil(10) {
            self.apply(Command::Tick { elapsed: Millis::from_secs(10) }).unwrap();
            self.proceed();
        }
    }

    /// Returns the bundle that each of the four Applications may run, separated by spaces.
    fn runs(&self) -> String {
        let content = |name: &str| {
            let record = self.state.assignment(&app(name))?;
            let revision = record.released.as_ref()?.revision.clone();
            revision.strip_prefix("commit-of-").map(str::to_owned)
        };
        ["a", "b", "c", "d"].map(|name| content(name).unwrap_or_else(|| "-".to_owned())).join(" ")
    }

    /// Returns the name, stage and stored message of the newest Rollout.
    fn newest(&self) -> (NamespacedName, Stage, String) {
        let newest = self.state.rollouts().filter(|(name, _)| self.state.gates(name).is_some());
        let (name, _) = newest.max_by_key(|(name, _)| name.name[1..].parse::<u64>().unwrap()).unwrap();
        let object = self.state.object(&ObjectKey { kind: Kind::Rollout, name: name.clone() }).unwrap().value();
        (name.clone(), self.state.gates(name).unwrap().stage, at(&object, "/status/message").to_owned())
    }

    fn decide(&mut self, decision: &str) -> Result<Reply, Rejection> {
        let reply = self.decide_about(&self.newest().0, decision);
        self.proceed();
        reply
    }

    fn decide_about(&mut self, rollout: &NamespacedName, decision: &str) -> Result<Reply, Rejection> {
        let key = ObjectKey { kind: Kind::Rollout, name: rollout.clone() };
        let mut value = self.state.object(&key).unwrap().value();
        value["metadata"]["annotations"] = json!({DECISION_ANNOTATION: decision});
        let body = value.to_string();
        self.apply(Command::Write { writes: vec![Write::Replace { key, part: Part::Main, body, sealed: None }] })
    }

    /// Requests a manual sync of an Application.
    fn sync_one(&mut self, name: &str) -> Result<Reply, Rejection> {
        self.sync_as(name, &json!({}))
    }

    fn sync_as(&mut self, name: &str, sync: &Value) -> Result<Reply, Rejection> {
        let asked = windlass_model::resource::parse("operation", &json!({"sync": sync})).unwrap().value;
        let uid = self.state.object(&ObjectKey::application(&app(name))).unwrap().uid.clone();
        self.apply(Command::Operate { application: app(name), uid, operation: operation(&asked, None) })
    }

    /// Sets or removes the RolloutPolicy annotation of the ApplicationSet.
    fn set_follows(&mut self, policy: Option<&str>) {
        let key = ObjectKey::new(Kind::ApplicationSet, "argocd", "fleet");
        let mut value = self.state.object(&key).unwrap().value();
        value["metadata"]["annotations"] =
            policy.map(|policy| json!({"windlass.io/rollout-policy": policy})).unwrap_or_default();
        let write = Write::Replace { key, part: Part::Main, body: value.to_string(), sealed: None };
        self.apply(Command::Write { writes: vec![write] }).unwrap();
        self.proceed();
    }

    /// Gives the project of all Applications these sync windows.
    fn project(&mut self, windows: &Value) {
        let project = json!({
            "apiVersion": "argoproj.io/v1alpha1", "kind": "AppProject", "metadata": {"name": "default"},
            "spec": {"sourceRepos": ["*"], "syncWindows": windows},
        });
        let key = ObjectKey::new(Kind::AppProject, "argocd", "default");
        let body = project.to_string();
        let write = match self.state.object(&key) {
            Some(_) => Write::Replace { key, part: Part::Main, body, sealed: None },
            None => Write::Create { key, uid: "project".to_owned(), body, sealed: None },
        };
        self.apply(Command::Write { writes: vec![write] }).unwrap();
    }

    fn condition(&self, name: &str, kind: &str) -> Option<String> {
        let said = self.state.status_inputs(&app(name), name).findings(Millis(0)).conditions;
        said.into_iter().find(|condition| condition.kind == kind).map(|condition| condition.message)
    }
}

/// Returns a hub whose ApplicationSet follows `policy`, with four Applications that are healthy on v1.
fn fleet(policy: &str) -> Hub {
    let mut hub = made_by(&json!({}), true);
    hub.policy(policy);
    hub.install();
    hub
}

/// Returns a hub whose ApplicationSet has this strategy and four Applications, with nothing deployed yet.
fn made_by(strategy: &Value, has_policy: bool) -> Hub {
    let mut hub = Hub::at_version(VERSION);
    let annotations = if has_policy { json!({"windlass.io/rollout-policy": "careful"}) } else { json!({}) };
    let body = json!({
        "apiVersion": "argoproj.io/v1alpha1", "kind": "ApplicationSet",
        "metadata": {"name": "fleet", "annotations": annotations},
        "spec": {"generators": [], "template": {}, "strategy": strategy},
    });
    hub.create(Kind::ApplicationSet, "argocd", "fleet", SET, body).unwrap();
    for name in ["a", "b", "c", "d"] {
        let body = json!({
            "apiVersion": "argoproj.io/v1alpha1", "kind": "Application",
            "metadata": {
                "name": name, "labels": {"ring": if name == "a" { "canary" } else { "prod" }},
                "ownerReferences": [{"kind": "ApplicationSet", "name": "fleet", "uid": SET}],
            },
            "spec": {"destination": {"name": "east"}},
        });
        hub.create(Kind::Application, "argocd", name, name, body).unwrap();
    }
    hub.connect(1);
    hub
}
