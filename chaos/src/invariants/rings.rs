//! What crashes everywhere stays in the first step of a policy, and nobody is proven by it.

use std::collections::BTreeSet;

use windlass_hub_core::{State, state::MemberState};
use windlass_protocol::{ids::Digest, resource::RolloutMember, status::HealthStatus};

use super::Finding;

/// Looks at what an entry releases.
#[derive(Debug)]
pub(crate) struct Rings;

impl Rings {
    /// `crashing` are the bundles that never become healthy.
    pub(crate) fn applied(crashing: &BTreeSet<Digest>, before: &State, state: &State) -> Result<(), Finding> {
        if before.meta().revision == state.meta().revision {
            return Ok(());
        }
        for (name, gates, rollout) in state.gated() {
            let members = rollout.spec.steps.iter().flat_map(|step| &step.members);
            // Who went back has proven what ran before.
            let has_it = |member: &RolloutMember| {
                let record = state.assignment(&member.application);
                record.and_then(|it| it.released.as_ref()).is_some_and(|released| released.digest == member.digest)
            };
            let is_proven = |application| rollout.done.get(application) == Some(MemberState::Proven);
            let mut proven = members
                .filter(|member| crashing.contains(&member.digest) && is_proven(&member.application) && has_it(member));
            if let Some(member) = proven.find(|member| !gates.excused.contains_key(&member.application)) {
                return Err(finding(format!("{} is proven by what crashes in {name}", member.application)));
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
                return Err(finding(format!("{name} brings what crashes to {application}, after step {step}")));
            }
        }
        Self::in_flight(before, state)
    }

    /// Whoever is released counts until its agent says that it is healthy. Who was healthy and is not any more, as after a restart of its
    /// agent, counts as well: that releases nobody, but nobody may be released beside it.
    fn in_flight(before: &State, state: &State) -> Result<(), Finding> {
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
                return Err(finding(format!("{name}: {now} members are on their way, {most} may be")));
            }
        }
        Ok(())
    }
}

const fn finding(message: String) -> Finding {
    let rule =
        "a step begins on the evidence of the one before, with as many members on their way as the policy allows";
    Finding { invariant: "a bad commit stays in its ring", rule, message }
}
