//! Finds the credentials that some requests revoke.

use std::collections::BTreeSet;

use windlass_formats::json;
use windlass_hub_core::{ObjectKey, ObjectRecord};
use windlass_model::resource::Kind;

use super::{Branch, Rehearsal, living};

/// Returns each object that loses a credential, as `KIND NAME`, with a message.
pub(super) fn revocations(rehearsal: &Rehearsal) -> Vec<(String, String)> {
    let (live, state, mut found) = (rehearsal.live(), rehearsal.state(Branch::Acted), Vec::new());
    for (uid, cluster) in live.clusters().filter(|(_, cluster)| cluster.key.is_some()) {
        let message = if state.cluster(uid).and_then(|after| after.key) != cluster.key {
            "the cluster's current agent loses its access to the hub"
        } else if rehearsal.acted.draft.invited().contains(&cluster.name) {
            "the cluster's current agent loses its access to the hub as soon as another agent uses the join token"
        } else {
            continue;
        };
        found.push((ObjectKey::new(Kind::Cluster, "", cluster.name.as_str()).to_string(), message.to_owned()));
    }
    for (name, _) in live.fleet_tokens().filter(|(name, _)| state.fleet_tokens().all(|(kept, _)| kept != *name)) {
        found.push((format!("FleetToken {name}"), "no further agent can join with the fleet token".to_owned()));
    }
    for key in rehearsal.written().iter().filter(|key| key.kind == Kind::AppProject) {
        let [before, after] = [live, state].map(|it| living(it, key).map(|it| roles(it)).unwrap_or_default());
        let lost = before.difference(&after);
        found.extend(
            lost.map(|role| (key.to_string(), format!("the tokens and groups of role {role} lose their access"))),
        );
    }
    found
}

fn roles(project: &ObjectRecord) -> BTreeSet<String> {
    let spec = project.spec().unwrap_or_default();
    let roles = spec.get("roles").and_then(serde_json::Value::as_array).into_iter().flatten();
    roles.map(|role| json::text(role, &["name"]).to_owned()).collect()
}
