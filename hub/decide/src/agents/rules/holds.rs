//! The rules for an agent that may be ahead of the hub. See [`windlass_protocol::rules::HoldRules`].

use std::collections::BTreeMap;

use windlass_hub_core::State;
use windlass_model::ids::NamespacedName;
use windlass_protocol::rules::{ApplicationRules, HoldRules};

/// Returns the Applications for which a cluster's rules apply, or `None` if they apply to all that its agent has.
pub(super) fn of_cluster(
    state: &State,
    cluster: &str,
    rules: &BTreeMap<String, ApplicationRules>,
) -> Option<HoldRules> {
    let history = state.cluster_history(cluster).filter(|history| history.was_held)?;
    let record = state.cluster(cluster)?;
    // An entry applies to one UID, so an assigned Application comes after the others of its name.
    let is_assigned = |name: &NamespacedName| state.on_agent(name).is_some_and(|it| it.cluster == cluster);
    let orphaned = record.orphaned.iter().filter(|(name, _)| !is_assigned(name)).map(|(name, uid)| (name, uid, true));
    let ending = record.tombstones.values().map(|it| (&it.application, &it.uid, state.is_tombstone_withheld(it)));
    let assigned = state.assignments_of(cluster).map(|(name, it)| (name, &it.uid, state.is_withheld(name)));
    let all: BTreeMap<_, _> = orphaned.chain(ending).chain(assigned).map(|it| (it.0, it)).collect();
    let (mut hold, mut is_needed) = (HoldRules::default(), history.is_unlisted);
    for (name, uid, is_kept) in all.into_values() {
        if !is_kept {
            hold.current.insert(uid.clone());
            continue;
        }
        is_needed = true;
        if rules.get(&name.to_string()).is_some_and(|own| own.skip_reconcile) {
            hold.paused.insert(uid.clone());
        }
    }
    is_needed.then(|| HoldRules { removed_groups: super::sops::removed_groups(state, cluster), ..hold })
}
