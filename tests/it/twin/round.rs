//! Waits until both products have finished reacting to a step.
//!
//! Neither product announces that it has nothing more to do. A round therefore passes once both are idle and agree, and
//! fails only if they still disagree long after the last change. A write that comes late shows up in the next round.

use std::{collections::BTreeSet, time::Duration};

use anyhow::{Result, ensure};
use tokio::time::Instant;
use windlass_test_support::{poll_every, short_or_long};

use super::{
    cluster::Twin,
    exceptions::{self, Exception},
    history::{Inputs, Step, SyncMode},
    installation::{CommandResult, Installation, REFRESH_INTERVAL},
    manifests::HOOK,
    matchers::Evidence,
    outcome::{Aspect, Difference, Outcome},
};

const POLL_INTERVAL: Duration = Duration::from_millis(500);
/// How long the twins may disagree without any change. The agent checks an accepted difference at least once a minute.
const AGREEMENT_DEADLINE: Duration = Duration::from_secs(75);
/// The same for most rounds of a long run, which has the machine to itself. All histories wait for one that fails.
const SHORT_AGREEMENT_DEADLINE: Duration = Duration::from_secs(25);
/// The deadline of a round in which a product never becomes idle.
const ROUND_DEADLINE: Duration = Duration::from_secs(240);
/// The number of equal observations after a restart or with a new exception, where a product may not have reacted yet.
const CAUTIOUS_OBSERVATIONS: usize = 6;
/// The number of operations in one round that shows that Argo CD's self-heal has no effect: the operation of the
/// previous round, the sync of this step, and one repetition.
const FUTILE_OPERATIONS: usize = 3;

/// One step that was taken for both twins. In each pair, Argo CD is the first.
pub(super) struct Round<'a> {
    pub(super) installation: &'a Installation,
    pub(super) twins: &'a [Twin; 2],
    pub(super) inputs: &'a Inputs,
    pub(super) revision: &'a str,
    pub(super) previous: &'a RoundResult,
    pub(super) commands: [CommandResult; 2],
}

#[derive(Default)]
pub(super) struct RoundResult {
    pub(super) outcomes: [Outcome; 2],
    pub(super) accepted: Vec<(Difference, &'static Exception)>,
    pub(super) unexplained: Vec<Difference>,
}

impl Round<'_> {
    /// Returns the outcomes once they agree, or have disagreed for long enough.
    pub(super) async fn settle(&self) -> Result<RoundResult> {
        let mut operations = BTreeSet::from([self.previous.outcomes[0].operation()["startedAt"].to_string()]);
        let mut last = <[Outcome; 2]>::default();
        let (mut changed_at, mut refreshed_at, mut observations) = (Instant::now(), Instant::now(), 0);
        let probe = async || {
            let result = self.classify([self.observe(0).await?, self.observe(1).await?]);
            let [argo_cd, windlass] = &result.outcomes;
            operations.insert(argo_cd.operation()["startedAt"].to_string());
            let is_idle = argo_cd.check_idle(self.revision).is_ok()
                && (!self.expects_sync(argo_cd) || operations.len() >= FUTILE_OPERATIONS);
            let has_changed = [0, 1].map(|side| is_idle && !result.outcomes[side].differences(&last[side]).is_empty());
            // A refresh confirms Argo CD's result. Windlass gets none, because it must notice every change itself.
            if has_changed[0] || refreshed_at.elapsed() > REFRESH_INTERVAL {
                self.installation.refresh(&self.twins[0]).await?;
                refreshed_at = Instant::now();
            }
            ensure!(
                is_idle,
                "Argo CD is not idle: {:?}\n{}",
                argo_cd.check_idle(self.revision).err(),
                result.describe()
            );
            if has_changed.contains(&true) {
                (last, changed_at, observations) = (result.outcomes.clone(), Instant::now(), 0);
            }
            observations += 1;
            if result.unexplained.is_empty() && windlass.check_idle(self.revision).is_ok() {
                return Ok((observations >= self.observations_needed(&result)).then_some(result));
            }
            ensure!(
                !result.unexplained.is_empty(),
                "Windlass is not idle: {:?}\n{}",
                windlass.check_idle(self.revision).err(),
                result.describe()
            );
            ensure!(changed_at.elapsed() > self.agreement_deadline(), "{}", result.describe());
            Ok(Some(result))
        };
        poll_every(POLL_INTERVAL, ROUND_DEADLINE, "the end of the round", probe).await
    }

    async fn observe(&self, side: usize) -> Result<Outcome> {
        let application = self.installation.application(&self.twins[side]).await?;
        let recording = self.installation.recorder.read(&self.twins[side].name);
        Ok(Outcome::new(application, recording, self.commands[side].clone(), &self.previous.outcomes[side]))
    }

    /// Returns whether Argo CD is about to start an automated sync.
    fn expects_sync(&self, argo_cd: &Outcome) -> bool {
        let operation = argo_cd.operation();
        let is_new = operation["syncResult"]["revision"] != self.revision;
        argo_cd.sync_status() == "OutOfSync"
            && match self.inputs.policy.sync {
                SyncMode::Manual => false,
                SyncMode::Automated => is_new,
                SyncMode::SelfHeal => is_new || operation["phase"] == "Succeeded",
            }
    }

    fn agreement_deadline(&self) -> Duration {
        let ends_a_cause =
            matches!(self.inputs.steps.last(), Some(Step::Await { .. } | Step::Autoscaler(false) | Step::Webhook(_)));
        if ends_a_cause { AGREEMENT_DEADLINE } else { short_or_long(AGREEMENT_DEADLINE, SHORT_AGREEMENT_DEADLINE) }
    }

    fn observations_needed(&self, result: &RoundResult) -> usize {
        let is_event = matches!(self.inputs.steps.last(), Some(Step::Await { .. }));
        let has_new_exception =
            result.accepted.iter().any(|(difference, _)| self.accepted_before(difference).is_none());
        if is_event || has_new_exception { CAUTIOUS_OBSERVATIONS } else { 2 }
    }

    fn accepted_before(&self, difference: &Difference) -> Option<&'static Exception> {
        self.previous.accepted.iter().find(|(earlier, _)| earlier == difference).map(|(_, exception)| *exception)
    }

    fn classify(&self, outcomes: [Outcome; 2]) -> RoundResult {
        let [argo_cd, windlass] = &outcomes;
        let evidence = Evidence { inputs: self.inputs, argo_cd, windlass, previous: &self.previous.outcomes };
        let (mut accepted, mut unexplained) = (Vec::new(), Vec::new());
        for difference in argo_cd.differences(windlass) {
            // A difference that an earlier round has left behind needs no new cause, unless the product must correct it.
            let is_left_over =
                matches!(difference.aspect, Aspect::Operation | Aspect::Exists(HOOK) | Aspect::Field(HOOK, _));
            let earlier = self.accepted_before(&difference).filter(|_| is_left_over);
            match earlier.or_else(|| exceptions::find(&evidence, &difference)) {
                Some(exception) => accepted.push((difference, exception)),
                None => unexplained.push(difference),
            }
        }
        RoundResult { outcomes, accepted, unexplained }
    }
}

impl RoundResult {
    pub(super) fn describe(&self) -> String {
        let unexplained = self.unexplained.iter().map(|difference| format!("  * {difference}\n"));
        let accepted =
            self.accepted.iter().map(|(difference, exception)| format!("  ({}) {difference}\n", exception.id));
        let differences: String = unexplained.chain(accepted).collect();
        format!("{differences}  Argo CD: {}\n  Windlass: {}", self.outcomes[0], self.outcomes[1])
    }
}
