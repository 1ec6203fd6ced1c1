//! The permissions that keep a tenant from making its cluster the destination of another project.

use std::collections::BTreeSet;

use serde_json::Value;
use windlass_hub_core::ObjectKey;
use windlass_model::{
    manifest,
    resource::{AppProjectSpec, Destination, FORMER_TENANT_ANNOTATION, Kind, own_server},
};

use super::{need::Permission, objects::Authorizer, sets};
use crate::{
    planner::Applications,
    projects::{self, GlobalProjects, ResolvedDestination},
};

impl Authorizer<'_> {
    /// Requires administrator access if a tenant's cluster takes a name or one of the new `servers` that another project uses.
    /// That destination is older than the cluster, so it is no consent to deploy there.
    pub(super) fn on_awaited(&self, tenant: &str, cluster: &str, servers: &[&str]) -> Permission {
        let state = self.state;
        let is_new = state.object(&ObjectKey::new(Kind::Cluster, "", cluster)).is_none();
        let by_name = is_new.then(|| own_server(cluster));
        let urls: Vec<&str> = servers.iter().map(|url| url.trim_end_matches('/')).chain(by_name.as_deref()).collect();
        if urls.is_empty() || !projects::project_privacy(state, tenant).is_private() {
            return Permission::NONE;
        }
        let is_taken = |it: &Destination| {
            (is_new && it.name == cluster) || (!it.server.is_empty() && urls.contains(&it.server.trim_end_matches('/')))
        };
        let is_reached = |name: &str, spec: &AppProjectSpec| {
            urls.iter().any(|url| {
                let (server, own, project) = ((*url).to_owned(), cluster.to_owned(), tenant.to_owned());
                let private = ResolvedDestination {
                    server,
                    name: own,
                    project,
                    is_private: true,
                    ..ResolvedDestination::default()
                };
                projects::is_cluster_permitted(name, spec, &private)
            })
        };
        let (globals, mut reaching) = (GlobalProjects::of(state), BTreeSet::new());
        for (key, record) in state.objects(Kind::AppProject, Some(state.control_namespace())) {
            let name = key.name.name.as_str();
            let spec = AppProjectSpec::from_json(&globals.stored_spec(state, record));
            let Some(spec) = spec.filter(|_| name != tenant) else { continue };
            if spec.destinations.iter().any(is_taken) {
                return refusal(cluster);
            }
            if is_reached(name, &spec) {
                reaching.insert(name);
            }
        }
        if self.has_application(&reaching, is_taken) { refusal(cluster) } else { Permission::NONE }
    }

    /// Returns whether one of `projects` has an Application with a matching destination. Those of cluster generators are left
    /// out, because they follow the registered clusters.
    fn has_application(&self, projects: &BTreeSet<&str>, is_match: impl Fn(&Destination) -> bool) -> bool {
        if projects.is_empty() {
            return false;
        }
        let all = self.state.objects(Kind::ApplicationSet, None);
        let following = all.filter(|(_, set)| sets::has_generator(&set.value_without_status(), "clusters"));
        let following: BTreeSet<&str> = following.map(|(_, set)| set.uid.as_str()).collect();
        self.state.objects(Kind::Application, None).any(|(_, record)| {
            !record.deleting
                && projects.contains(record.project())
                && !record.owners.iter().any(|owner| following.contains(owner.as_str()))
                && is_match(&Applications::destination_of(record))
        })
    }
}

fn refusal(cluster: &str) -> Permission {
    Permission::administrators().because(format!(
        "another project deploys to the name or a URL of cluster {cluster}: choose another one, or ask an administrator to add \
         the cluster"
    ))
}

/// Requires administrator access to set the former tenant of a Cluster. A write that omits the annotation keeps it.
pub(super) fn on_former_tenant(old: &Value, new: &Value) -> Permission {
    let [stored, written] = [old, new].map(|cluster| manifest::annotation(cluster, FORMER_TENANT_ANNOTATION));
    if written.is_none() || written == stored {
        return Permission::NONE;
    }
    Permission::administrators().because(format!("the write changes the annotation {FORMER_TENANT_ANNOTATION}"))
}
