//! Checks that `rollout diff` equals what the approval then deploys.

use super::approval::approved_version;
use super::{Promise, Record, Timing, Violation};
use crate::{
    blueprint::Field,
    history::{Request, Verb},
};

pub(super) const PROMISE: Promise = Promise {
    name: "rollout-diff",
    rule: "an approval deploys only the images that `rollout diff` has shown",
    timing: Timing::Always,
    check,
    #[cfg(test)]
    example,
};

fn check(record: &Record<'_>) -> Option<Violation> {
    let history = record.history;
    history.commands.windows(2).find_map(|pair| {
        let [diff, approval] = pair else { return None };
        let Request::Diff(name) = &diff.request else { return None };
        let rollout =
            *history.rollouts(diff.began).get(name.as_str()).filter(|it| it.step != "staging" && it.is_of_shop())?;
        let before = approved_version(history, diff.began).filter(|_| matches!(diff.code, Some(0 | 1)))?;
        let is_decision = |request: &Request| matches!(request, Request::Decide(..));
        let end = history
            .commands_between(approval.ended, usize::MAX)
            .find(|it| is_decision(&it.request))
            .map_or(usize::MAX, |it| it.began);
        let (found, _) = record.gated_moves().find(|(it, version)| {
            approval.request == Request::Decide(Verb::Approve, name.clone())
                && (approval.began..end).contains(&it.moment)
                && (before + 1..=history.version_at(history.first_seen(name))).contains(version)
                && approved_version(history, it.moment) == approved_version(history, approval.ended)
                && matches!(it.slot.field, Field::Web | Field::Side)
                // The diff of a new destination does not repeat the unchanged manifests.
 && it.from.is_some() && rollout.members.contains(&it.slot.tenant)
                && history.is_production(&it.slot.cluster, it.moment)
                && it.to.as_ref().is_some_and(|image| !diff.output.contains(&format!("{image:?}")))
        })?;
        Some(found.violation(history, &format!("although the diff of {name} did not show it")))
    })
}

#[cfg(test)]
fn example(story: &mut super::example::Example, is_planted: bool) {
    story.switch(crate::history::Condition::ApprovalRequired, true).commit(|next| next.web = "web:1".to_owned());
    story.rollout("new", |_| {}).run(Request::Diff("new".to_owned()), if is_planted { "{}" } else { r#""web:1""# });
    story.decide(Verb::Approve, "new").deploy("east", "web:1");
}
