//! Selects the problems of the hubs that have lasted long enough to be announced, and those that have ended.

use std::collections::BTreeMap;

use windlass_decide::hubs::fitness::{HubFacts, MemberFacts, ProblemReason};
use windlass_formats::time::Millis;
use windlass_hub_core::{State, notifications::Subject};

/// How long a problem must be absent before its end is announced. A hub that has just started needs a few probes to find
/// its problems again.
const RESOLVE_TIME: Millis = Millis::from_secs(10);

/// The message of each lasting problem, or `None` if the subject has no problem. A subject has no entry while that is
/// uncertain.
pub(super) type HubIncidents = BTreeMap<Subject, Option<String>>;

/// The observations of one leadership term. A new leader restarts all timeouts.
#[derive(Debug)]
pub(super) struct HubWatch {
    /// How long a problem must last before it is announced.
    timeout: Millis,
    /// Whether each subject has a problem, and the time at which that last changed.
    observed: BTreeMap<Subject, (bool, Millis)>,
    incidents: HubIncidents,
}

impl HubWatch {
    pub(super) const fn new(timeout: Millis) -> Self {
        Self { timeout, observed: BTreeMap::new(), incidents: BTreeMap::new() }
    }

    pub(super) fn incidents(&self) -> HubIncidents {
        self.incidents.clone()
    }

    pub(super) fn update(&mut self, now: Millis, state: &State, facts: &HubFacts) {
        let current = observe(state, facts);
        self.observed.retain(|subject, _| current.contains_key(subject));
        self.incidents.retain(|subject, _| current.contains_key(subject));
        for (subject, message) in current {
            let is_active = message.is_some();
            let observed = self.observed.entry(subject.clone()).or_insert((is_active, now));
            if observed.0 != is_active {
                *observed = (is_active, now);
            }
            let delay = match subject {
                _ if is_active => self.timeout,
                Subject::Hub(_) => Millis(0),
                _ => RESOLVE_TIME,
            };
            // The first message stays, so that a changing figure in it causes no evaluations.
            if now.since(observed.1) >= delay && self.incidents.get(&subject).map(Option::is_some) != Some(is_active) {
                self.incidents.insert(subject, message);
            }
        }
    }
}

/// Returns the current problem of each subject whose situation is known.
fn observe(state: &State, facts: &HubFacts) -> HubIncidents {
    let problems = facts.problems();
    let mut current = HubIncidents::new();
    for (node, _) in state.hubs() {
        let member = facts.members.get(&node);
        let is_up = node == facts.node || matches!(member, Some(MemberFacts::Reachable { .. }));
        if is_up || member.is_some() {
            current.insert(Subject::Hub(node), (!is_up).then(String::new));
        }
        // An unreachable hub has its own event, and its other problems are unknown.
        if !is_up {
            continue;
        }
        for reason in ProblemReason::ALL.into_iter().filter(|reason| *reason != ProblemReason::Unreachable) {
            let node = (!reason.is_cluster_wide()).then_some(node);
            let problem = problems.iter().find(|problem| problem.subject() == (reason, node));
            current.insert(Subject::HubProblem { node, reason: reason.name() }, problem.map(|it| it.message.clone()));
        }
    }
    current
}
