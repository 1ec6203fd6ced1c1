//! Checks that a healthy change is not blamed for unrelated failures.

use super::{Promise, Record, Timing, Violation};
use crate::{
    blueprint::{Blueprint, Field, Slot, is_broken},
    history::{Condition, Event, History, Request, Verb},
};

pub(super) const PROMISE: Promise = Promise {
    name: "blame",
    rule: "a change is not rolled back for an Application that never applied it, or that had already failed for another reason",
    timing: Timing::Always,
    check,
    #[cfg(test)]
    example,
};

fn check(record: &Record<'_>) -> Option<Violation> {
    let history = record.history;
    let mut returns = record.moves.iter().filter(|it| it.is_return && it.slot.field == Field::Web && it.to.is_some());
    returns.find_map(|it| {
        let image = it.from.as_ref()?;
        let (version, blueprint) = history.blueprints(0, it.moment).find(|(_, blueprint)| blueprint.web == *image)?;
        let published = history.published(version);
        let calm = history.last_converged(published).unwrap_or_default();
        let is_requested = history.commands_between(calm, it.moment).any(|command| {
            matches!(command.request, Request::Decide(Verb::Rollback, _) | Request::RollBack(_) | Request::Delete(_))
        });
        // Any other image or tenant that changes at the same time can be the true cause.
        let is_alone = history.blueprints(version, it.moment).all(|(_, later)| {
            later.web == *image
                && later.tenants == blueprint.tenants
                && later.spec == blueprint.spec
                && !later.has_broken_shared_image()
        });
        if is_requested || !is_alone || history.was_on(&Condition::Forbidden, calm, it.moment) {
            return None;
        }
        let failed: Vec<&String> = (history.between(published, history.now()))
            .filter_map(|event| if let Event::Rollout(name, Some(view)) = event { Some((name, view)) } else { None })
            .filter(|(name, _)| (published..=it.moment).contains(&history.first_seen(name)))
            .flat_map(|(_, view)| &view.failed)
            .collect();
        let is_excused = |tenant: &&String| {
            blueprint.slot(tenant).is_some_and(|slot| is_blameless(history, &slot, published, it.moment))
        };
        let culprit = failed.first().filter(|_| failed.iter().all(is_excused))?;
        let mut violation =
            it.violation(history, &format!("because of {culprit}, whose failure the change did not cause"));
        violation.tenants.push((*culprit).clone());
        Some(violation)
    })
}

/// Returns whether the tenant was observed from `start` to `end`, or had already failed on its own image at `start`.
fn is_blameless(history: &History, slot: &Slot, start: usize, end: usize) -> bool {
    let own = slot.with(Field::Own);
    let has_failed = history.rollouts(start).values().any(|view| view.failed.contains(&slot.tenant));
    let broken = history.value(&own, start).filter(|image| is_broken(image, &slot.cluster));
    let is_wanted = history.blueprint(history.version_at(end)).and_then(|it| it.wanted(&own)).as_deref() == broken;
    let is_unchanged =
        !history.between(start, end).any(|event| matches!(event, Event::Wrote { slot, .. } if *slot == own));
    // The failure applies if the rollout gives another Application a file with which the tenant has failed.
    let worker = history.value(&slot.with(Field::Worker), start);
    let mut workers = history.blueprint(history.version_at(end)).into_iter().flat_map(Blueprint::slots);
    let spreads_worker = workers
        .any(|it| it.field == Field::Worker && history.value(&it, start).is_some_and(|other| Some(other) != worker));
    history.on_since(&Condition::Observed(slot.cluster.clone()), end).is_some_and(|since| since < start)
        || (has_failed && broken.is_some() && is_wanted && is_unchanged && !spreads_worker)
}

#[cfg(test)]
fn example(story: &mut super::example::Example, is_planted: bool) {
    story.switch(Condition::Observed("west".to_owned()), is_planted).commit(|next| next.web = "web:1".to_owned());
    story
        .deploy("staging", "web:1")
        .rollout("new", |view| view.failed = vec!["west".to_owned()])
        .deploy("staging", "web:0");
}
