//! Is it the change? Where members that have not got it fail in the same way, going back would mend nothing.

use std::collections::BTreeMap;

use windlass_protocol::{ids::NamespacedName, resource::RolloutMember, status::HealthStatus};

use super::releases::is_released;
use crate::{
    apply::Transaction,
    state::{GatesRecord, MemberState, RolloutRecord, complaint},
};

/// Members, and how many of them fail in one way.
#[derive(Clone, Copy, Debug, Default)]
struct Share {
    failing: usize,
    of: usize,
}

impl Share {
    /// Whether this share is as large as another.
    const fn reaches(self, other: Self) -> bool {
        self.failing > 0 && self.failing.saturating_mul(other.of) >= other.failing.saturating_mul(self.of)
    }
}

impl Transaction {
    /// Why the failures of a Rollout are not held against its change, if others fail newly with the same object and for the same reason,
    /// in as large a share, and what is left is within the budget.
    pub(in crate::apply) fn fails_elsewhere(
        &self,
        name: &NamespacedName,
        rollout: &RolloutRecord,
        gates: &GatesRecord,
        budget: usize,
    ) -> Option<String> {
        let (mut with, mut without) = (BTreeMap::<String, usize>::new(), BTreeMap::<String, usize>::new());
        let (mut has_it, mut has_not) = (0, 0);
        for member in rollout.spec.steps.iter().flat_map(|step| &step.members) {
            let application = &member.application;
            let Some(record) = self.state.assignment(application).filter(|it| it.cluster == member.cluster) else {
                continue;
            };
            if is_released(name, member, record) {
                has_it += 1;
                let has_failed = rollout.done.get(application) == Some(MemberState::Failed);
                let words = gates.failed.get(application).filter(|_| has_failed);
                words.and_then(|words| signature(words)).into_iter().for_each(|one| *with.entry(one).or_default() += 1);
                continue;
            }
            has_not += 1;
            if let Some(one) = self.newly_says(member, gates).and_then(|words| signature(&words)) {
                *without.entry(one).or_default() += 1;
            }
        }
        let is_elsewhere = |(reason, failing): &(&String, &usize)| {
            let there = Share { failing: without.get(*reason).copied().unwrap_or_default(), of: has_not };
            there.reaches(Share { failing: **failing, of: has_it })
        };
        let shared: Vec<&String> = with.iter().filter(is_elsewhere).map(|(reason, _)| reason).collect();
        let count = |of: &BTreeMap<String, usize>| shared.iter().filter_map(|reason| of.get(*reason)).sum::<usize>();
        let is_explained = !shared.is_empty() && gates.failures.saturating_sub(count(&with)) <= budget;
        is_explained.then(|| {
            let count = count(&without);
            format!("{count} of {has_not} members without the change fail newly in the same way, so it may not be the change")
        })
    }

    /// What the agent of a member says that was healthy when the Rollout began, and is not any more.
    fn newly_says(&self, member: &RolloutMember, gates: &GatesRecord) -> Option<String> {
        let record = self.state.assignment(&member.application)?;
        let receipt = record.receipt.as_ref().filter(|_| !gates.unwell.contains_key(&member.application))?;
        let released = record.released.as_ref().map(|bundle| bundle.digest);
        (receipt.health != HealthStatus::Healthy).then(|| complaint(receipt, released))
    }
}

/// What is the same of two complaints about one object, such as "Degraded: Deployment shop/web: crashed, 3 restarts": numbers and the
/// names of pods differ from cluster to cluster. `None` where no object is named.
fn signature(words: &str) -> Option<String> {
    let (_, about) = words.split_once(": ")?;
    let (object, reason) = about.split_once(": ")?;
    let is_same = |word: &&str| !word.bytes().any(|byte| byte.is_ascii_digit());
    let reason: Vec<&str> = reason.split_whitespace().filter(is_same).collect();
    Some(format!("{object}: {}", reason.join(" ")))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn complaints_are_the_same_but_for_numbers() {
        let of = |object: &str, restarts: u8| {
            signature(&format!("Degraded: Pod shop/{object}: crashed, {restarts} restarts"))
        };
        assert_eq!(of("web-0", 3), of("web-0", 7));
        assert_ne!(of("web-0", 3), of("web-1", 3), "another object");
        assert_ne!(signature("Degraded: Pod a: no image"), signature("Degraded: Pod a: no memory"));
        assert_eq!(signature("Progressing"), None);
    }

    #[test]
    fn a_share_is_compared_with_a_share() {
        let share = |failing: usize, of: usize| Share { failing, of };
        assert!(share(99, 99).reaches(share(1, 1)) && share(5, 90).reaches(share(1, 20)));
        assert!(!share(60, 99).reaches(share(1, 1)) && !share(0, 99).reaches(share(0, 1)));
    }
}
