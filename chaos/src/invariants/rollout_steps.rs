//! Invariant: a bundle that crashes on every cluster never gets past the first rollout step and is never marked as
//! verified.

use std::collections::BTreeSet;

use windlass_hub_core::{State, state::MemberState};
use windlass_protocol::{ids::Digest, resource::RolloutMember, status::HealthStatus};

use super::InvariantViolation;

/// The checker for the bundles that each log entry rolls out.
#[derive(Debug)]
pub(crate) struct RolloutSteps;

impl RolloutSteps {
    /// Checks that a log entry neither verifies a crashing bundle nor rolls it out past the first step. `crashing`
    /// lists the bundles that never become healthy.
    pub(crate) fn applied(
        crashing: &BTreeSet<Digest>,
        before: &State,
        state: &State,
    ) -> Result<(), InvariantViolation> {
        if before.meta().revision == state.meta().revision {
            return Ok(());
        }
        for (name, gates, rollout) in state.gated() {
            let members = rollout.spec.steps.iter().flat_map(|step| &step.members);
            // An Application that was rolled back is verified at its previous bundle, not at the crashing one.
            let has_it = |member: &RolloutMember| {
                let record = state.assignment(&member.application);
                record.and_then(|it| it.released.as_ref()).is_some_and(|released| released.digest == member.digest)
            };
            let is_proven = |application| rollout.done.get(application) == Some(MemberState::Proven);
            let mut proven = members
                .filter(|member| crashing.contains(&member.digest) && is_proven(&member.application) && has_it(member));
            if let Some(member) = proven.find(|member| !gates.excused.contains_key(&member.application)) {
                return Err(finding(format!(
                    "Application {} is marked as verified with a crashing bundle in rollout {name}",
                    member.application
                )));
            }
            let Some(earlier) = before.rollout(name).filter(|_| rollout.step > 0) else { continue };
            let mut released = rollout.spec.steps.iter().skip(1).flat_map(|step| &step.members).filter(|member| {
                let digest = |state: &State| {
                    let record = state.assignment(&member.application).filter(|it| it.cluster == member.cluster)?;
                    Some(record.released.as_ref()?.digest)
                };
                let was = digest(before);
                was != digest(state)
                    && digest(state) == Some(member.digest)
                    && crashing.contains(&member.digest)
                    && was.is_some_and(|was| !crashing.contains(&was))
            });
            if let Some(member) = released.next() {
                let (step, application) = (earlier.step, &member.application);
                return Err(finding(format!(
                    "rollout {name} rolled out a crashing bundle to {application} after step {step}"
                )));
            }
        }
        Self::in_flight(before, state)
    }

    /// Checks that a step updates no further Application while `maxUpdate` Applications are in progress. An updated
    /// Application is in progress whenever it is not reported healthy, for example again after an agent restart.
    fn in_flight(before: &State, state: &State) -> Result<(), InvariantViolation> {
        for (name, gates, rollout) in state.gated() {
            let most = gates.rule(rollout.step).and_then(|rules| rules.max_update);
            let (Some(most), Some(step)) = (most, rollout.spec.steps.get(rollout.step)) else { continue };
            let has_it = |state: &State, member: &RolloutMember| {
                let released = state.assignment(&member.application).and_then(|record| record.released.as_ref());
                released.is_some_and(|bundle| bundle.digest == member.digest)
            };
            let is_fine = |member: &RolloutMember| {
                let receipt = state.assignment(&member.application).and_then(|record| record.receipt.as_ref());
                receipt.is_some_and(|it| it.applied == Some(member.digest) && it.health == HealthStatus::Healthy)
            };
            let on_its_way = step.members.iter().filter(|member| {
                has_it(state, member) && !is_fine(member) && rollout.done.get(&member.application).is_none()
            });
            let now = on_its_way.count();
            let releases = step.members.iter().any(|member| has_it(state, member) && !has_it(before, member));
            if releases && now > most {
                return Err(finding(format!(
                    "rollout {name}: {now} Applications are updating, but maxUpdate is {most}"
                )));
            }
        }
        Ok(())
    }
}

const fn finding(message: String) -> InvariantViolation {
    let rule =
        "a step starts only after the previous step is verified, and updates at most maxUpdate Applications at a time";
    InvariantViolation { invariant: "a bad commit stays in the first rollout step", rule, message }
}
