//! The rules for an air-gapped site whose agent is too old for any assignment, and only gets exports for its upgrade.
//!
//! The hub's rules describe assignments that the site does not have. They could end a pause or the protection of data there,
//! so the site keeps its own, as it does while the hub holds its Applications.

use std::collections::BTreeMap;

use windlass_hub_core::State;
use windlass_protocol::rules::{ApplicationRules, HoldRules};

use super::{modes::applications_of, sops};
use crate::agents::agent_upgrade::is_unsupported;

/// Returns the hold for a cluster's document, which is `hold` unless the cluster is such a site.
pub(super) fn restrict(
    state: &State,
    cluster: &str,
    rules: &mut BTreeMap<String, ApplicationRules>,
    hold: Option<HoldRules>,
) -> Option<HoldRules> {
    if state.offline_site(cluster).is_none() || !is_unsupported(state, cluster) {
        return hold;
    }
    let mut paused = hold.map(|hold| hold.paused).unwrap_or_default();
    for (name, uid) in applications_of(state, cluster) {
        let own = rules.entry(name.to_string()).or_default();
        own.uid.clone_from(uid);
        // A deletion that the site has begun would lose the list of the receivers that it waits for.
        let is_deleted = !state.on_agent(name).is_some_and(|it| it.cluster == cluster && it.uid == *uid);
        if own.skip_reconcile || is_deleted {
            paused.insert(uid.clone());
        }
        // Agents of 0.1.0 know no hold, freeze or pending prune, and follow these entries instead.
        own.skip_reconcile |= is_deleted || own.freeze.is_some();
        own.unverified |= own.verified_release.is_some();
        (own.keeps_data, own.deletion_approved) = (true, None);
    }
    Some(HoldRules { paused, removed_groups: sops::removed_groups(state, cluster), ..HoldRules::default() })
}
