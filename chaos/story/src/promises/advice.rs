//! Checks the advice of `rollout explain`.

use super::{Promise, Record, Timing, Violation};
use crate::{
    blueprint::{STAGING, Slot},
    history::{Command, Condition, Event, History, Request, Verb},
    views::RolloutView,
};

pub(super) const PROMISE: Promise = Promise {
    name: "advice",
    rule: "`explain` recommends an action that is safe and accepted, and admits when a rollout waits for a user",
    timing: Timing::Always,
    check,
    #[cfg(test)]
    example,
};

fn check(record: &Record<'_>) -> Option<Violation> {
    let history = record.history;
    history.commands.iter().enumerate().find_map(|(index, explain)| {
        let Request::Explain(name) = &explain.request else { return None };
        let rollout = *history.rollouts(explain.began).get(name.as_str())?;
        let next = history.commands.get(index + 1);
        // The advice can only be judged if the API showed the same state before and after it.
        let is_unchanged_after = |command: &Command| {
            let is_observation = |event: &Event| !matches!(event, Event::Action(_) | Event::Began { .. });
            let observed =
                history.between(command.ended, history.now()).take_while(|event| is_observation(event)).count();
            !history
                .between(explain.began, command.ended.saturating_add(observed))
                .any(|event| matches!(event, Event::Rollout(..)))
        };
        let advice = recommended_command(&explain.output).unwrap_or_default();
        let problem = if !is_unchanged_after(explain) {
            return None;
        } else if explain.output.contains("No action is needed") && waits_for_user(history, rollout, explain.began) {
            "says that no action is needed, although the rollout waits for a user".to_owned()
        } else if advice.starts_with("rollout skip")
            && rollout.step == "staging"
            && has_safer_action(history, rollout, explain.began)
        {
            format!("recommends `{advice}`, which deploys to production untested, although staging can be repaired")
        } else {
            // A rollback exits with 1 if a window delays it.
            let is_decision = |it: &&Command| matches!(it.request, Request::Decide(verb, _) if verb != Verb::Rollback);
            let followed = next
                .filter(is_decision)
                .filter(|it| it.line == advice.replace("argocd/", "") && is_unchanged_after(it));
            format!(
                "recommends `{advice}`, which is refused: {}",
                followed.filter(|it| !it.has_succeeded())?.errors.trim()
            )
        };
        Some(Violation::of_all(format!(
            "at {:.1} s, `{}` {problem}",
            history.time(explain.began).as_secs_f64(),
            explain.line
        )))
    })
}

/// Returns the arguments of the command that the output of `rollout explain` recommends.
pub(crate) fn recommended_command(output: &str) -> Option<&str> {
    let command = output.lines().find_map(|line| line.strip_prefix("Recommended: windlass "))?;
    command.split('#').next().map(str::trim)
}

fn waits_for_user(history: &History, rollout: &RolloutView, moment: usize) -> bool {
    let (rollouts, tenants) = (history.rollouts(moment), history.tenants(moment));
    let databases = || rollouts.values().filter(|it| it.owner == "database" && !it.is_finished());
    let awaits_database = rollout.is_moving()
        && rollout.step == "production"
        && databases().all(|it| it.awaits_approval())
        && databases().any(|it| it.commit == rollout.commit)
        && tenants.values().any(|it| {
            it.waits_for_dependency && it.commit == rollout.commit && history.is_production(&it.cluster, moment)
        });
    !rollout.is_finished() && (rollout.is_paused || rollout.awaits_approval() || awaits_database)
}

/// Returns whether staging is paused or observed, or runs a broken image of the rollout.
fn has_safer_action(history: &History, rollout: &RolloutView, moment: usize) -> bool {
    let blueprint = history.version_of(&rollout.commit).and_then(|version| history.blueprint(version));
    let runs_broken = |slot: Slot, image: &str| {
        crate::blueprint::is_broken(image, STAGING) && history.value(&slot, moment) == Some(image)
    };
    [Condition::Paused, Condition::Observed]
        .iter()
        .any(|condition| history.is_on(&condition(STAGING.to_owned()), moment))
        || blueprint.is_some_and(|it| it.slot(STAGING).is_some_and(|slot| runs_broken(slot, &it.web)))
}

#[cfg(test)]
fn example(story: &mut super::example::Example, is_planted: bool) {
    story.rollout("new", |view| view.waiting_for = if is_planted { "Approval" } else { "Soak" }.to_owned());
    story.run(Request::Explain("new".to_owned()), "No action is needed. Optional: windlass rollout promote new");
}
