//! Invariant: a rollout step completes only when its checks pass, and three consecutive failed results fail an
//! Application.

use std::collections::BTreeMap;

use windlass_hub_core::{Command, Envelope, State, command::ReceiptBatch, legacy::Stage, state::MemberState};
use windlass_protocol::{
    ids::{NamespacedName, Ordinal},
    message::{AssignmentReceipt, Receipt},
    resource::RolloutMember,
    status::HealthStatus,
};

use super::InvariantViolation;
use crate::sim::is_good;

/// The number of consecutive failed check results that fail a rollout member.
const BAD_MAX: u32 = 3;

/// Identifies a check by Application, release ordinal and check name.
type CheckKey = (NamespacedName, Ordinal, String);

/// The check results in the log, tracked independently of the hub state.
#[derive(Debug, Default)]
pub(crate) struct Checks {
    heard: BTreeMap<CheckKey, CheckResults>,
}

/// The latest result of one check and its number of consecutive failures.
#[derive(Clone, Copy, Debug, Default)]
struct CheckResults {
    is_good: bool,
    bad: u32,
}

impl Checks {
    pub(crate) fn applied(
        &mut self,
        envelope: &Envelope,
        before: &State,
        state: &State,
    ) -> Result<(), InvariantViolation> {
        let batches = match &envelope.command {
            Command::Batch { receipts, .. } => receipts.as_slice(),
            _ => &[],
        };
        for batch in batches.iter().filter(|batch| was_accepted(batch, before, state)) {
            for receipt in &batch.receipts {
                self.check_report(&batch.cluster, receipt, before, state)?;
            }
        }
        // A write may be a user's decision to promote the step without waiting.
        match &envelope.command {
            Command::Write { .. } => Ok(()),
            _ => self.check_completed_steps(before, state),
        }
    }

    fn check_report(
        &mut self,
        cluster: &str,
        receipt: &Receipt,
        before: &State,
        state: &State,
    ) -> Result<(), InvariantViolation> {
        match receipt {
            Receipt::V1(receipt) => self.record_health(receipt, receipt.health, before),
            Receipt::V2(receipt, release) => self.record_health(receipt, release.health, before),
            Receipt::Checked { application, uid, ordinal, check, answer } => {
                let record = before.assignment(application);
                if record.is_none_or(|it| it.cluster != cluster || it.uid != *uid || it.ordinal != *ordinal) {
                    return Ok(());
                }
                let heard = self.heard.entry((application.clone(), *ordinal, check.clone())).or_default();
                heard.is_good = is_good(answer) == Some(true);
                match is_good(answer) {
                    Some(true) => heard.bad = 0,
                    Some(false) => heard.bad += 1,
                    None => {}
                }
                if heard.bad >= BAD_MAX && is_verified_in_current_step(application, state) {
                    let bad = heard.bad;
                    return Err(finding(format!(
                        "{application} is treated as verified after {bad} consecutive failures of check {check}"
                    )));
                }
            }
            Receipt::Ended { .. } | Receipt::Orphaned { .. } | Receipt::EndFailed { .. } => {}
        }
        Ok(())
    }

    /// Resets an Application's failure counts when it reports its health, and discards passing results if it is
    /// unhealthy. The hub may restart the checks after such a report.
    fn record_health(&mut self, receipt: &AssignmentReceipt, health: HealthStatus, before: &State) {
        let record = before.assignment(&receipt.application).filter(|record| record.ordinal == receipt.ordinal);
        if record.is_none_or(|record| record.rollout.is_none()) {
            return;
        }
        let is_well = health == HealthStatus::Healthy;
        let own = self.heard.iter_mut().filter(|((application, ..), _)| *application == receipt.application);
        for (_, heard) in own {
            *heard = CheckResults { is_good: heard.is_good && is_well, bad: 0 };
        }
    }

    fn check_completed_steps(&self, before: &State, state: &State) -> Result<(), InvariantViolation> {
        for (name, gates, rollout) in before.gated().filter(|(_, gates, _)| gates.stage == Stage::Releasing) {
            let Some(rules) = gates.rule(rollout.step).filter(|rules| !rules.checks.is_empty() && !gates.is_promoted)
            else {
                continue;
            };
            let has_succeeded = state.gates(name).is_some_and(|gates| gates.stage == Stage::Succeeded);
            let Some(now) = state.rollout(name).filter(|now| has_succeeded || now.step > rollout.step) else {
                continue;
            };
            let members = rollout.spec.steps.get(rollout.step).map(|step| step.members.as_slice()).unwrap_or_default();
            let lacks = |member: &&RolloutMember| {
                let Some(record) = state.assignment(&member.application) else { return false };
                let is_good = |check: &str| {
                    let subject = (member.application.clone(), record.ordinal, check.to_owned());
                    self.heard.get(&subject).is_some_and(|heard| heard.is_good)
                };
                record.cluster == member.cluster
                    && now.done.get(&member.application) == Some(MemberState::Proven)
                    && !rules.checks.iter().all(|check| is_good(&check.question.name))
            };
            if let Some(member) = members.iter().find(lacks) {
                let (step, application) = (&rules.name, &member.application);
                return Err(finding(format!(
                    "rollout {name}: step {step} completed although {application} has not passed all checks"
                )));
            }
        }
        Ok(())
    }
}

/// Returns whether the hub accepted a batch of status reports. It ignores duplicates and batches from an earlier agent
/// process.
fn was_accepted(batch: &ReceiptBatch, before: &State, state: &State) -> bool {
    let known = |state: &State| state.cluster(&batch.cluster).map(|record| (record.incarnation, record.receipts));
    known(state) == Some((batch.incarnation, batch.up_to)) && known(before) != known(state)
}

/// Returns whether an Application is marked as verified in the rollout step that is in progress.
fn is_verified_in_current_step(application: &NamespacedName, state: &State) -> bool {
    let name = state.assignment(application).and_then(|record| record.rollout.as_ref());
    name.and_then(|name| state.gates(name).zip(state.rollout(name))).is_some_and(|(gates, rollout)| {
        gates.stage == Stage::Releasing
            && rollout.step_of(application) == Some(rollout.step)
            && rollout.done.get(application) == Some(MemberState::Proven)
    })
}

const fn finding(message: String) -> InvariantViolation {
    let rule = "a step completes only when every Application passes every check, and three consecutive failures fail an \
         Application";
    InvariantViolation { invariant: "rollout checks are enforced", rule, message }
}
