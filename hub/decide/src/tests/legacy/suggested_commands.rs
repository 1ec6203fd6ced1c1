//! Checks that every suggested command has an effect at the moment when it is suggested. All rollout tests run this
//! check after each command.

use crate::status::ComputedConditions as _;
use windlass_hub_core::state::Wait;
use windlass_model::windows::Moment;

use super::*;
use crate::status::explain::explain;

impl Hub {
    /// Runs every currently suggested command, each on its own copy of the state.
    pub(super) fn try_offers(&mut self) {
        // The suggestions cannot change unless an object has changed.
        if self.state.meta().revision == self.seen || !self.state.has_legacy_rollouts() {
            return;
        }
        self.seen = self.state.meta().revision;
        let commands = self.offered();
        let stands = self.state.assignments().map(|(name, it)| (name.clone(), it.target.clone(), it.released.clone()));
        let moment = format!("{commands:?} {:?}", stands.collect::<Vec<_>>());
        if self.tried == moment {
            return;
        }
        for (about, command) in commands {
            let mut copy =
                Self { state: self.state.clone(), requests: self.requests, clock: self.clock, ..Self::default() };
            copy.obey(&command, &about);
        }
        self.tried = moment;
    }

    /// Returns the currently suggested commands, each with the message that suggests it.
    fn offered(&self) -> BTreeSet<(String, String)> {
        let mut offered = BTreeSet::new();
        let mut note = |wait: &Wait| {
            offered.extend(wait.ways.iter().map(|way| (wait.why.clone(), way.command.clone())));
        };
        for (name, _) in self.state.rollouts() {
            let all = explain(&self.state, name, Moment { calendar: &Hours, now: self.clock }).unwrap();
            note(&all.rollout);
            all.members.iter().for_each(|member| note(&member.wait));
        }
        for (key, record) in self.state.objects(Kind::Application, None) {
            for condition in self.state.status_inputs(&key.name, &record.uid).findings(self.clock).conditions {
                // Conditions quote commands in backticks.
                let commands = condition.message.split('`').skip(1).step_by(2);
                let commands = commands.filter(|quoted| quoted.starts_with("windlass "));
                offered.extend(commands.map(|command| (condition.message.clone(), command.to_owned())));
            }
        }
        offered
    }

    fn obey(&mut self, command: &str, about: &str) {
        let words: Vec<&str> = command.split(' ').collect();
        let named = |text: &str| text.split_once('/').map(|(space, name)| NamespacedName::new(space, name)).unwrap();
        let place = |hub: &Self| {
            let stands = hub.state.assignments().map(|(_, it)| (it.released.clone(), it.last_operation));
            let waits = hub.state.rollouts().map(|(name, _)| hub.state.wait(name));
            (stands.collect::<Vec<_>>(), waits.collect::<Vec<_>>())
        };
        match words[..] {
            ["windlass", "rollout", "explain", name] => {
                assert!(self.state.rollout(&named(name)).is_some(), "{command}")
            }
            ["windlass", "rollout", decision, name] => {
                let before = place(self);
                self.decide_about(&named(name), decision)
                    .unwrap_or_else(|refused| panic!("{about}: {command}: {refused}"));
                self.go_on();
                assert_ne!(place(self), before, "{about}: {command} does nothing");
            }
            ["windlass", "app", "sync", name] => {
                let before = place(self);
                self.sync_one(&named(name).name).unwrap_or_else(|refused| panic!("{about}: {command}: {refused}"));
                assert_ne!(place(self), before, "{about}: {command} does nothing");
            }
            ["windlass", "app", "get" | "diff" | "confirm-deletion", name] => {
                assert!(self.state.object(&ObjectKey::application(&named(name))).is_some(), "{command}");
            }
            ["windlass", "proj", "windows", "list", name] => {
                assert!(self.state.object(&ObjectKey::new(Kind::AppProject, "argocd", name)).is_some(), "{command}");
            }
            ["kubectl", "annotate", kind, name, "-n", namespace, annotation] => {
                let key = ObjectKey::new(kind_of(kind), namespace, name);
                let mut value = self.state.object(&key).unwrap().value();
                let annotations = value["metadata"]["annotations"].as_object_mut().unwrap();
                assert!(annotations.remove(annotation.strip_suffix('-').unwrap()).is_some(), "{command}");
                let write = Write::Replace { key, part: Part::Main, body: value.to_string(), sealed: None };
                self.apply(Command::Write { writes: vec![write] }).unwrap();
                assert!(
                    !self.state.blocked_commits().values().any(|held| held.wait.why.contains(about)),
                    "{about}: {command}"
                );
            }
            ["kubectl", "edit", kind, name, "-n", namespace] => {
                assert!(self.state.object(&ObjectKey::new(kind_of(kind), namespace, name)).is_some(), "{command}");
            }
            _ => panic!("the test cannot run the suggested command {command}"),
        }
    }
}

fn kind_of(singular: &str) -> Kind {
    windlass_model::resource::KINDS.iter().find(|info| info.singular == singular).unwrap().kind
}

#[test]
fn a_reverted_change_is_not_offered_for_retry() {
    let mut hub = fleet(CANARY);
    hub.commit("bad");
    hub.report_health("a", HealthStatus::Degraded);
    hub.wait(40);
    hub.report_health("a", HealthStatus::Healthy);
    assert!(hub.read_message().contains("windlass rollout retry"), "{}", hub.read_message());
    hub.commit("v1");
    let said = hub.explained().rollout;
    assert!(said.why.starts_with("went back to what ran before") && said.ways.is_empty(), "{said}");
    assert_eq!(hub.read_message(), said.to_string());
}

#[test]
fn a_first_install_is_not_offered_a_rollback() {
    let mut hub = made_by(&json!({}), true);
    hub.policy(CANARY);
    hub.commit("v1");
    assert!(!hub.newest().2.contains("rollback"), "{}", hub.newest().2);
    hub.report_health("a", HealthStatus::Degraded);
    hub.wait(40);
    let (_, stage, message) = hub.newest();
    assert!(stage == Stage::Halted && !message.contains("rollback"), "{message}");
}
