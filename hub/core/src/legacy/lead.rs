//! Adds a single-member canary step for a revision that still contains part of a rolled-back change.

use crate::gating::{MemberRole, StepCandidate, StepRules};

/// Splits one Application, preferably a healthy one, out of the first step, so that it verifies the change before the
/// others get it.
pub(super) fn lead(cohorts: &mut Vec<(StepRules, Vec<usize>)>, members: &[StepCandidate<'_>]) {
    let member = |index: &usize| members.get(*index);
    let changes = |index: &usize| member(index).is_some_and(|member| member.role == MemberRole::Changes);
    let Some(place) = cohorts.iter().position(|(_, taken)| taken.iter().any(changes)) else { return };
    let Some((rules, taken)) = cohorts.get_mut(place) else { return };
    let changing: Vec<usize> = taken.iter().copied().filter(changes).collect();
    let is_healthy = |index: &&usize| member(index).is_some_and(|member| member.is_healthy);
    let first = changing.iter().find(is_healthy).or_else(|| changing.first()).copied();
    // With `maxUpdate: 0`, users sync the members one by one anyway.
    let Some(first) = first.filter(|_| changing.len() > 1 && rules.max_update != Some(0)) else { return };
    // Members that failed at their current revision also go into the new first step.
    let (lead, rest) = taken.iter().copied().partition(|index| *index == first || !changes(index));
    let own = StepRules {
        name: format!("{}-first", rules.name),
        max_update: None,
        max_failures: 0,
        blocked_by: String::new(),
        ..rules.clone()
    };
    // The approval and the window apply only once, to the new first step.
    (rules.approval, rules.window) = (false, None);
    *taken = rest;
    cohorts.insert(place, (own, lead));
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;

    use serde_json::json;

    use super::*;
    use crate::gating::Policy;

    #[test]
    fn one_member_goes_before_the_others_of_the_first_step() {
        let labels = BTreeMap::new();
        let member = |role, is_healthy| StepCandidate { cluster: &labels, application: &labels, is_healthy, role };
        let members = [
            member(MemberRole::Changes, false),
            member(MemberRole::Changes, true),
            member(MemberRole::Changes, true),
            member(MemberRole::MustRecover, false),
        ];
        let steps = |policy: serde_json::Value| -> Vec<(String, bool, Vec<usize>)> {
            let mut cohorts = Policy::read(&policy).unwrap().cohorts(&members, |_| true);
            lead(&mut cohorts, &members);
            cohorts.into_iter().map(|(rules, taken)| (rules.name, rules.approval, taken)).collect()
        };
        let step = |name: &str, approval: bool, taken: &[usize]| (name.to_owned(), approval, taken.to_vec());
        assert_eq!(
            steps(json!({"approval": true})),
            [step("all-first", true, &[1, 3]), step("all", false, &[0, 2])],
            "the first step has one healthy member and the previously failed one"
        );
        let canary = json!({"steps": [{"name": "canary", "take": 2}]});
        assert_eq!(
            steps(canary),
            [step("canary", false, &[1, 3]), step("rest", false, &[0, 2])],
            "the canary step already has only one changing member"
        );
        let people = json!({"maxUpdate": 0});
        assert_eq!(steps(people), [step("all", false, &[0, 1, 2, 3])]);
    }
}
