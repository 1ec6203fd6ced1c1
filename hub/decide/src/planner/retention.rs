//! Deletes old Rollouts without a policy whose ApplicationSet or Application no longer exists.
//!
//! A new Rollout only replaces those of its own owner, so every short-lived Application would leave its Rollouts behind.

use std::collections::BTreeMap;

use windlass_formats::time::Millis;
use windlass_hub_core::{
    command::{ENVELOPE_OBJECTS_MAX, Write},
    state::{ObjectKey, State},
};
use windlass_model::{
    ids::NamespacedName,
    resource::{Kind, RolloutSpec},
};

use super::owners::{CollectionStep, step};

/// The number of finished Rollouts of deleted owners that are kept in each namespace.
pub const OWNERLESS_MAX: usize = 100;

/// Returns the steps that delete the oldest such Rollouts. A namespace is left alone until it has one that was created
/// after `led_since`, so that an upgrade by itself deletes nothing.
#[must_use]
pub fn excess_rollouts(state: &State, led_since: Millis) -> Vec<CollectionStep> {
    let mut namespaces: BTreeMap<&str, Vec<(Millis, &NamespacedName)>> = BTreeMap::new();
    for (name, rollout) in state.rollouts().filter(|(_, it)| it.phase.is_final() && is_ownerless(state, &it.spec)) {
        namespaces.entry(&name.namespace).or_default().push((rollout.created_at, name));
    }
    let excess = namespaces.into_values().flat_map(|mut rollouts| {
        rollouts.sort_unstable();
        let has_grown = rollouts.last().is_some_and(|(created_at, _)| *created_at > led_since);
        rollouts.truncate(if has_grown { rollouts.len().saturating_sub(OWNERLESS_MAX) } else { 0 });
        rollouts
    });
    let steps = excess.filter_map(|(_, name)| {
        let key = ObjectKey { kind: Kind::Rollout, name: name.clone() };
        let record = state.object(&key).filter(|record| !record.deleting)?;
        Some(step(&key, record, vec![Write::Delete { key: key.clone() }]))
    });
    steps.take(ENVELOPE_OBJECTS_MAX).collect()
}

fn is_ownerless(state: &State, spec: &RolloutSpec) -> bool {
    let kind = [Kind::ApplicationSet, Kind::Application].into_iter().find(|kind| kind.info().name == spec.owner_kind);
    kind.is_some_and(|kind| state.object(&ObjectKey { kind, name: spec.owner.clone() }).is_none())
}
