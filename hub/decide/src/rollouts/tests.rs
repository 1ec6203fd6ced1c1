//! Tests of gated rollouts through the controller and `State::apply`. The rules themselves are tested in
//! [`windlass_rollout`].

mod advice;
mod agents;
mod air_gap;
mod availability;
mod cluster_values;
mod confirmation;
mod current_release;
mod dependencies;
mod evidence;
mod fixes;
mod fortnights;
mod freezes;
mod guards;
mod holds;
mod hotfixes;
mod idleness;
mod images;
mod jobs;
mod losses;
mod neighbours;
mod order;
mod passed_steps;
mod placement;
mod policies;
mod removals;
mod rollbacks;
mod scopes;
mod site;
mod specs;
mod stalls;
mod status;
mod swaps;
mod transitions;
mod undeletion;
mod users;
mod verdicts;
mod views;
mod visible_changes;
mod withdrawal;

use serde_json::json;
use windlass_hub_core::{Command, ObjectKey, Rejection, STATE_VERSION};
use windlass_model::{
    resource::Kind,
    status::HealthStatus::{Degraded, Healthy},
};

pub(crate) use self::site::{APPROVAL, CANARY, Site, app};
use crate::tests::apply::bundle;

fn site(policy: &str) -> Site {
    Site::new(STATE_VERSION, policy)
}

/// Returns a site whose canary has been rolled back from the commit `bad`.
fn after_a_failure() -> Site {
    let mut site = site(CANARY);
    site.commit("bad");
    site.work(50);
    assert_eq!((site.runs().as_str(), site.phase().as_str()), ("v1 v1 v1 v1", "RolledBack"));
    site
}
