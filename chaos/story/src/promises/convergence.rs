//! Checks that the fleet converges at the end of an episode.

use std::collections::BTreeMap;

use super::{Promise, Record, Timing, Violation};
use crate::{
    blueprint::{Field, STORE_PREFIX, Slot, Store},
    history::{Event, History, REPAIR},
};

pub(super) const PROMISE: Promise = Promise {
    name: "convergence",
    rule: "every Application runs the newest version once Git is fixed and the approvals are given",
    timing: Timing::Eventually,
    check,
    #[cfg(test)]
    example,
};

fn check(record: &Record<'_>) -> Option<Violation> {
    let history = record.history;
    let now = history.now();
    let is_repaired = history.between(0, now).any(|event| matches!(event, Event::Action(REPAIR)));
    difference(history, now).filter(|_| is_repaired).map(Violation::of_all)
}

/// Returns whether the clusters run the newest version at `moment`, are in service, and no rollout is unfinished.
/// Resources that remain to be pruned are ignored.
pub(crate) fn is_converged(history: &History, moment: usize) -> bool {
    difference(history, moment).is_none()
}

fn difference(history: &History, moment: usize) -> Option<String> {
    let Some(blueprint) = history.blueprint(history.version_at(moment)).filter(|it| it.has_sets && it.is_renderable)
    else {
        return Some("nothing is deployable".to_owned());
    };
    if let Some((name, view)) = history.rollouts(moment).into_iter().find(|(_, view)| !view.is_finished()) {
        return Some(format!("{name} is {}: {}", view.phase, view.message));
    }
    let tenants = history.tenants(moment);
    if !tenants.keys().eq(blueprint.tenants.keys()) {
        return Some(format!("the hub has Applications for {:?}", Vec::from_iter(tenants.keys())));
    }
    // Until the hub has read the newest commit, it can still start the rollout of an earlier one.
    let head = &history.versions.get(history.version_at(moment))?.1.commit;
    if let Some((tenant, view)) = tenants.iter().find(|(_, it)| it.commit != *head) {
        return Some(format!("{tenant} is compared with {:.7}: {}", view.commit, view.conditions.join("; ")));
    }
    if let Some((tenant, view)) =
        tenants.iter().find(|(_, it)| it.health != "Healthy" || it.is_deleting || it.operation == "Running")
    {
        return Some(format!("{tenant} is {}, sync {}: {}", view.health, view.operation, view.conditions.join("; ")));
    }
    let stores = Store::all(blueprint).into_iter().filter(|_| history.layout.has_stores);
    let wanted = BTreeMap::from_iter(stores.map(|store| (store.name(), "Synced")));
    let found = history.applications(moment).into_iter().filter(|(name, _)| name.starts_with(STORE_PREFIX));
    let found = BTreeMap::from_iter(found.map(|(name, view)| (name.to_owned(), view.sync.as_str())));
    if found != wanted {
        return Some(format!("the stores are {found:?}"));
    }
    let databases =
        blueprint.tenants.values().filter(|_| history.layout.has_database).map(|it| Slot::database(&it.cluster));
    blueprint.slots().chain(databases).find_map(|slot| {
        let wanted = if slot.field == Field::Database { blueprint.rendered(&slot) } else { blueprint.wanted(&slot) }?;
        let running = history.value(&slot, moment);
        (running != Some(&wanted)
            || (slot.field == Field::Web && history.was_out_of_service(&slot.cluster, moment, moment)))
        .then(|| format!("{slot} is {running:?} instead of {wanted}"))
    })
}

#[cfg(test)]
fn example(story: &mut super::example::Example, is_planted: bool) {
    story.push(Event::Action(REPAIR));
    if is_planted {
        story.commit(|next| next.web = "web:1".to_owned());
    } else {
        story.release("web:1");
    }
}
