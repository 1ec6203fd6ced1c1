//! Checks that Synced and Healthy are true.

use super::{Promise, Record, Timing, Violation};
use crate::{
    blueprint::{Field, Slot, is_broken},
    history::Condition,
};

pub(super) const PROMISE: Promise = Promise {
    name: "status",
    rule: "an Application is Synced only if it runs its commit, and Healthy only if no image of it is broken",
    timing: Timing::Eventually,
    check,
    #[cfg(test)]
    example,
};

fn check(record: &Record<'_>) -> Option<Violation> {
    let history = record.history;
    let now = history.now();
    history.tenants(now).into_iter().find_map(|(tenant, view)| {
        let slot = Slot::within(&view.cluster, &view.namespace, Field::Web)?;
        let is_stale = [Condition::Paused, Condition::Disconnected, Condition::DiskFull]
            .iter()
            .any(|it| history.is_on(&it(slot.cluster.clone()), now));
        if is_stale || view.is_deleting {
            return None;
        }
        let running = |field| history.value(&slot.with(field), now);
        let broken = [Field::Web, Field::Side, Field::Own]
            .into_iter()
            .filter_map(running)
            .find(|image| is_broken(image, &slot.cluster));
        if let Some(image) = broken.filter(|_| view.health == "Healthy") {
            return Some(Violation::of_tenant(tenant, format!("{tenant} is Healthy, but runs {image}")));
        }
        let blueprint = history.blueprint(history.version_of(&view.commit)?).filter(|_| view.sync == "Synced")?;
        // In observe mode, the comparison is approximate and may miss a small edit.
        let worker = (!history.is_on(&Condition::Observed(slot.cluster.clone()), now)).then_some(Field::Worker);
        let field = [Field::Web, Field::Settings, Field::Claim].into_iter().chain(worker).find(|field| {
            blueprint.rendered(&slot.with(*field)).is_some_and(|wanted| running(*field) != Some(&wanted))
        })?;
        Some(Violation::of_tenant(
            tenant,
            format!("{tenant} is Synced at {:.7}, but {field:?} is {:?}", view.commit, running(field)),
        ))
    })
}

#[cfg(test)]
fn example(story: &mut super::example::Example, is_planted: bool) {
    story.commit(|next| next.web = "web:1".to_owned()).report("east", if is_planted { "Synced" } else { "OutOfSync" });
}
