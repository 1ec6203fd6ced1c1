//! Checks that `rollout rollback --dry-run` equals the rollback that follows it.

use super::{Promise, Record, Timing, Violation};
use crate::{
    blueprint::application,
    history::{Command, Event, Request, Verb},
};

pub(super) const PROMISE: Promise = Promise {
    name: "rollback-preview",
    rule: "the dry run of a rollback has the exit code of the rollback, and names no other Applications",
    timing: Timing::Always,
    check,
    #[cfg(test)]
    example,
};

/// The exit code for an unknown flag, which a CLI without this dry run returns.
const USAGE: i32 = 2;

fn check(record: &Record<'_>) -> Option<Violation> {
    let history = record.history;
    history.commands.windows(2).find_map(|pair| {
        let [dry, real] = pair else { return None };
        let Request::PreviewRollback(name) = &dry.request else { return None };
        let rollouts = history.rollouts(dry.began);
        let is_at_rest = rollouts.values().all(|it| !it.is_moving())
            && !history
                .between(dry.began, real.began)
                .any(|it| matches!(it, Event::Rollout(..) | Event::Application(..)));
        if real.request != Request::Decide(Verb::Rollback, name.clone()) || dry.code == Some(USAGE) || !is_at_rest {
            return None;
        }
        let names = |command: &Command, tenant: &str| {
            [&command.output, &command.errors].iter().any(|it| it.contains(&application(tenant)))
        };
        let has_extra =
            rollouts.get(name.as_str())?.members.iter().any(|tenant| names(dry, tenant) && !names(real, tenant));
        (dry.code != real.code || has_extra)
            .then(|| Violation::of_all(format!("`{}` differs from its dry run", real.line)))
    })
}

#[cfg(test)]
fn example(story: &mut super::example::Example, is_planted: bool) {
    story.release("web:1").run(Request::PreviewRollback("web:1".to_owned()), "");
    story.begin(Request::Decide(Verb::Rollback, "web:1".to_owned())).end(is_planted.into(), "");
}
