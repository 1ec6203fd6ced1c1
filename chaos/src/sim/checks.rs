//! Simulated rollout checks. Hubs send the queries to agents, which report results based on the deployed resources.
//! Some results are missing or late.

use windlass_decide::agents::rules::CommonRules;
use windlass_formats::{json, time::Millis};
use windlass_hub_core::{Command, Envelope, State};
use windlass_model::{
    ids::{Incarnation, NamespacedName, Ordinal},
    windows::Moment,
};
use windlass_protocol::{
    checks::CheckResult,
    message::Receipt,
    rules::{ApplicationRules, RulesDocument},
};

use super::{World, event::Event, git::ERRS, planner::NoCalendar, tracked_by};
use crate::{Plant, Trouble};

/// The name and query of the simulated error-rate check. `ERRORS_MAX` is its threshold.
pub(crate) const ERRORS: &str = "errors";
pub(crate) const ERRORS_MAX: f64 = 0.01;
/// The interval between runs of a check. It is shorter than on real agents because simulated rollouts take seconds.
const CHECK_INTERVAL: Millis = Millis(1_500);

/// The rollout checks that an agent must run, and the results that it has not reported yet.
#[derive(Debug, Default)]
pub(crate) struct CheckRunner {
    /// The rules document as received from the hub.
    pub(super) rules: RulesDocument,
    wanted: Vec<(NamespacedName, String, Ordinal, String)>,
    late: Vec<Receipt>,
    is_due: bool,
}

impl CheckRunner {
    /// Returns the hub's record of an Application's last report, as the rules for a new reconciler.
    pub(super) fn last_report(&self, application: &NamespacedName, uid: &str) -> ApplicationRules {
        let last = self.rules.rules().ok().and_then(|rules| rules.of(application, uid).last);
        ApplicationRules { last, ..ApplicationRules::default() }
    }

    fn follow(&mut self, document: RulesDocument) {
        let rules = document.rules().unwrap_or_default();
        let asked = rules.applications.iter().filter_map(|(name, said)| {
            let (asked, (namespace, name)) = (said.asked.as_ref()?, name.split_once('/')?);
            let questions = rules.checks.get(&asked.questions)?.iter().map(|question| question.name.clone());
            let application = NamespacedName::new(namespace, name);
            Some(questions.map(move |check| (application.clone(), said.uid.clone(), asked.ordinal, check)))
        });
        self.wanted = asked.flatten().collect();
        self.rules = document;
    }
}

impl World {
    /// Sends the rules document, which lists the rollout checks, to the agent on link `id`. Only runs with gated
    /// rollouts need it.
    pub(super) fn send_rules(&mut self, id: u64) {
        self.send_document(id, CommonRules::document);
    }

    /// Sends the rules with each Application's last report, for an agent that has no local state. Without them, it
    /// would take the failures of its current release for older ones, which rollouts ignore.
    pub(super) fn send_last_reports(&mut self, id: u64) {
        self.send_document(id, CommonRules::document_with_last_reports);
    }

    fn send_document<E>(
        &mut self,
        id: u64,
        document: impl Fn(&CommonRules, &State, &str, Moment<'_>) -> Result<RulesDocument, E>,
    ) {
        let Some(link) = self.links.get_mut(&id).filter(|_| self.trouble.is_some_and(Trouble::is_in_rings)) else {
            return;
        };
        let Some(node) = self.hubs.get(&link.hub) else { return };
        let moment = Moment { calendar: &NoCalendar, now: node.state.meta().wall };
        if let Ok(document) = document(&CommonRules::new(&node.state), &node.state, &link.cluster, moment) {
            link.session.handle_rules(&document);
        }
    }

    pub(super) fn follow_rules(&mut self, name: &str, document: RulesDocument) {
        let Some(agent) = self.agents.get_mut(name) else { return };
        let Some(process) = agent.process.as_mut() else { return };
        let running: Vec<_> =
            agent.disk.assignments.iter().map(|(name, it)| (name.clone(), it.0.uid.clone())).collect();
        agent.disk.rules = document.rules().unwrap_or_default().keeping(&agent.disk.rules, &running);
        process.check_runner.follow(document);
        if !std::mem::replace(&mut process.check_runner.is_due, true) {
            let (agent, incarnation) = (name.to_owned(), process.incarnation);
            self.time.after(Millis(1), Event::Ask { agent, incarnation });
        }
    }

    /// Runs an agent's rollout checks and reports the results, delaying some until the next run.
    pub(super) fn run_checks(&mut self, name: &str, incarnation: Incarnation) {
        let Some(process) = self.agents.get_mut(name).and_then(|agent| agent.process(incarnation)) else { return };
        let wanted = process.check_runner.wanted.clone();
        let mut told = std::mem::take(&mut process.check_runner.late);
        process.check_runner.is_due = !wanted.is_empty();
        if wanted.is_empty() {
            return;
        }
        let mut late = Vec::new();
        for (application, uid, ordinal, check) in wanted {
            let answer = self.check_answer(name, &application);
            let is_late = self.time.fault(150);
            let receipt = Receipt::Checked { application, uid, ordinal, check, answer };
            if is_late { late.push(receipt) } else { told.push(receipt) }
        }
        self.coverage.answers += told.len() as u64;
        if let Some(process) = self.agents.get_mut(name).and_then(|agent| agent.process(incarnation)) {
            process.check_runner.late = late;
            told.into_iter().for_each(|receipt| process.reports.checked(receipt));
        }
        self.upload(name);
        self.time.after(CHECK_INTERVAL, Event::Ask { agent: name.to_owned(), incarnation });
    }

    /// Returns the simulated Prometheus result for an Application on the cluster `name`.
    fn check_answer(&mut self, name: &str, application: &NamespacedName) -> CheckResult {
        if self.time.fault(self.time.profile.unanswered) {
            return CheckResult::unanswered("connection refused");
        }
        if self.time.fault(60) {
            return CheckResult::NoData;
        }
        let errs = self.agents.get(name).is_some_and(|agent| {
            let mut own = agent.cluster.objects().filter(|(_, live)| tracked_by(live) == application.name);
            own.any(|(_, live)| json::at(live, &["spec", ERRS]).is_some())
        });
        // Healthy Applications also have occasional error spikes.
        let value = if errs || self.time.fault(40) { "0.5" } else { "0" };
        CheckResult::Values { lowest: value.to_owned(), highest: value.to_owned() }
    }
}

/// Returns a copy of a log entry with its check results altered by the planted bug.
pub(super) fn with_altered_results(plant: Plant, envelope: &Envelope) -> Envelope {
    let mut envelope = envelope.clone();
    let Command::Batch { receipts, .. } = &mut envelope.command else { return envelope };
    for receipt in receipts.iter_mut().flat_map(|batch| &mut batch.receipts) {
        let Receipt::Checked { answer, .. } = receipt else { continue };
        match (plant, is_good(answer)) {
            (Plant::TakesSilenceForGood, None) => {
                *answer = CheckResult::Values { lowest: "0".to_owned(), highest: "0".to_owned() };
            }
            (Plant::ForgetsBadAnswers, Some(false)) => *answer = CheckResult::NoData,
            _ => {}
        }
    }
    envelope
}

/// Returns whether a check result is within its limits, or `None` if it has no value.
pub(crate) fn is_good(answer: &CheckResult) -> Option<bool> {
    match answer {
        CheckResult::Values { highest, .. } => Some(highest.parse().is_ok_and(|highest: f64| highest <= ERRORS_MAX)),
        CheckResult::Status(status) => Some((200..300).contains(status)),
        CheckResult::Job(job) => job.outcome.passes(),
        CheckResult::NoData | CheckResult::Unanswered(_) => None,
    }
}
