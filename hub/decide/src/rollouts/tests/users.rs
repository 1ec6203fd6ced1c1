//! What users do with a [`Site`], and what they and the agents see of it.

use std::collections::BTreeSet;

use crate::status::ComputedConditions as _;
use serde_json::{Value, json};
use windlass_hub_core::{
    Command, ObjectKey, Rejection,
    command::{Part, Write},
    operations::operation,
    snapshot,
};
use windlass_model::{
    ids::{Digest, NamespacedName},
    resource::{ApplicationOperation, DECISION_ANNOTATION, Kind, OVERRIDE_OPTION},
    windows::Moment,
};
use windlass_protocol::{
    checks::CheckResult,
    message::{Operation, Receipt},
    rules::{ApplicationRules, ClusterRules},
};

use super::{Site, app};
use crate::{
    agents::rules::CommonRules,
    planner::requests,
    projects::windows::tests::Hours,
    rollouts::{RequestOutcome, RolloutView},
    status::explain::{Explanation, explain},
    tests::apply::{at, bundle},
};

impl Site {
    /// Returns the name of the newest gated rollout.
    pub(crate) fn newest(&self) -> NamespacedName {
        let legacy = self.state().internals().gates.keys().next_back();
        let listed = RolloutView::all(self.state()).filter(|view| view.is_listed());
        legacy.or_else(|| listed.last().map(|view| view.name)).unwrap().clone()
    }

    pub(crate) fn object(&self, rollout: &NamespacedName) -> Value {
        self.state().object(&ObjectKey { kind: Kind::Rollout, name: rollout.clone() }).unwrap().value()
    }

    pub(crate) fn phase(&self) -> String {
        at(&self.object(&self.newest()), "/status/phase").to_owned()
    }

    pub(crate) fn explain(&self, rollout: &NamespacedName) -> Explanation {
        explain(self.state(), rollout, Moment { calendar: &Hours, now: self.hub.clock }).unwrap()
    }

    /// Returns the message of the newest rollout, in which its name is replaced with `NAME`.
    pub(crate) fn message(&self) -> String {
        let name = self.newest();
        self.explain(&name).rollout.to_string().replace(&name.to_string(), "NAME")
    }

    /// Returns the message of a condition, or an empty string if the Application does not have it.
    pub(crate) fn condition(&self, name: &str, kind: &str) -> String {
        let conditions = self.state().status_inputs(&app(name), name).findings(self.hub.clock).conditions;
        conditions.into_iter().find(|condition| condition.kind == kind).map(|it| it.message).unwrap_or_default()
    }

    /// Writes the decision annotation of a Rollout. The leader does not run.
    pub(crate) fn annotate(&mut self, rollout: &NamespacedName, decision: &str) -> Result<(), Rejection> {
        let mut value = self.object(rollout);
        value["metadata"]["annotations"] = json!({DECISION_ANNOTATION: decision});
        let key = ObjectKey { kind: Kind::Rollout, name: rollout.clone() };
        let write = Write::Replace { key, part: Part::Main, body: value.to_string(), sealed: None };
        self.hub.apply(Command::Write { writes: vec![write] }).map(drop)
    }

    /// Makes a decision that the newest rollout must accept.
    pub(crate) fn decide(&mut self, decision: &str) {
        self.decide_about(&self.newest(), decision);
    }

    pub(crate) fn decide_about(&mut self, rollout: &NamespacedName, decision: &str) {
        self.annotate(rollout, decision).unwrap();
        self.run();
        if let Some(view) = RolloutView::find(self.state(), rollout) {
            assert_eq!(view.outcome(view.action(decision).unwrap()), RequestOutcome::Done);
        }
    }

    /// Returns a manual sync of the target, or of another content.
    pub(crate) fn operation(content: Option<&str>, overrides: bool) -> Operation {
        let operation = operation(&ApplicationOperation::default(), content.map(bundle));
        Operation { sync_options: overrides.then(|| OVERRIDE_OPTION.to_owned()).into_iter().collect(), ..operation }
    }

    /// Requests a sync as the planner does, and returns the reason if it is rejected. The leader does not run.
    pub(crate) fn operate(&mut self, name: &str, operation: Operation) -> Option<String> {
        if self.state().restraint(&app(name)).is_none() && !operation.terminate {
            return self.start_sync(name, operation).err();
        }
        // Tests of freezes and holds act for a user whom the planner has admitted.
        self.hub
            .apply(Command::Operate {
                application: app(name),
                uid: name.to_owned(),
                operation,
                notes: Default::default(),
            })
            .unwrap();
        None
    }

    /// Starts a sync, unless a guard stops it.
    pub(crate) fn start_sync(&mut self, name: &str, operation: Operation) -> Result<(), String> {
        let record = self.state().object(&ObjectKey::application(&app(name))).unwrap();
        let moment = Moment { calendar: &Hours, now: self.hub.clock };
        let command = requests::start(self.state(), (&app(name), record), (operation, Default::default()), moment)?;
        self.hub.apply(command).unwrap();
        Ok(())
    }

    pub(crate) fn sync(&mut self, name: &str) -> Option<String> {
        let rejection = self.operate(name, Self::operation(None, false));
        self.run();
        rejection
    }

    /// Returns the rules that an Application's agent gets for it.
    pub(crate) fn rules(&self, name: &str) -> ApplicationRules {
        let (state, moment) = (self.state(), Moment { calendar: &Hours, now: self.hub.clock });
        let document = CommonRules::new(state).document(state, &state.assignment(&app(name)).unwrap().cluster, moment);
        let mut rules: ClusterRules = serde_json::from_slice(&document.unwrap().content).unwrap();
        rules.applications.remove(&app(name).to_string()).unwrap_or_default()
    }

    /// Reports a value for the check `errors`.
    pub(crate) fn report_check(&mut self, name: &str, value: &str) {
        let ordinal = self.state().assignment(&app(name)).unwrap().ordinal;
        let answer = CheckResult::Values { lowest: value.to_owned(), highest: value.to_owned() };
        let (application, uid, check) = (app(name), name.to_owned(), "errors".to_owned());
        self.send(name, Receipt::Checked { application, uid, ordinal, check, answer });
        self.run();
    }

    /// Replaces the state with the one read from its snapshot, which must be the same and name the same bundles.
    pub(crate) fn restart_from_snapshot(&mut self) {
        let mut records = Vec::new();
        snapshot::write::<snapshot::SnapshotError>(self.state(), |record| {
            records.push(record);
            Ok(())
        })
        .unwrap();
        let named: BTreeSet<Digest> = records.iter().flat_map(|record| snapshot::bundles_in(record).unwrap()).collect();
        assert_eq!(named, self.state().bundles().collect());
        let restored = snapshot::read(records.iter().map(Vec::as_slice)).unwrap();
        assert_eq!(snapshot::hash(&restored), snapshot::hash(self.state()));
        self.hub.state = restored;
        *self = self.copy();
    }

    /// Runs every `windlass` command that a message suggests, each on its own copy. Returns their number.
    pub(crate) fn try_suggestions(&self) -> usize {
        let mut commands = BTreeSet::new();
        for view in RolloutView::all(self.state()).filter(|view| view.is_listed()) {
            let Explanation { rollout, members, .. } = self.explain(view.name);
            let waits = members.into_iter().map(|member| member.wait).chain([rollout]);
            commands.extend(waits.flat_map(|wait| wait.ways).map(|way| way.command));
        }
        for name in self.git.keys() {
            for message in ["Quarantined", "RolloutPending"].map(|kind| self.condition(name, kind)) {
                commands.extend(message.split('`').skip(1).step_by(2).map(str::to_owned));
            }
        }
        for command in &commands {
            match command.replace("argocd/", "").split(' ').collect::<Vec<_>>()[..] {
                ["windlass", "rollout", "explain", name] => drop(self.explain(&app(name))),
                ["windlass", "rollout", decision, name] => self.copy().decide_about(&app(name), decision),
                ["windlass", "app", "sync", name] => assert_eq!(self.copy().sync(name), None, "{command}"),
                ["windlass", "app", "get" | "explain", name] => assert!(self.git.contains_key(name), "{command}"),
                ["kubectl", ..] => {}
                _ => panic!("the test cannot run the suggested command {command}"),
            }
        }
        commands.len()
    }
}
