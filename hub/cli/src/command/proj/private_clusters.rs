//! Explains which projects can deploy to a tenant's clusters.

use std::collections::BTreeSet;

use anyhow::Result;
use serde_json::Value;
use windlass_decide::{
    planner::Admission,
    projects::{self, ClusterEntry, ResolvedDestination},
};
use windlass_formats::command;
use windlass_model::{
    manifest,
    resource::{
        AppProjectSpec, ApplicationSpec, ClusterPrivacy, FORMER_TENANT_ANNOTATION, Kind, SETTINGS_CONFIG_MAP,
        is_tenant, parse,
    },
};

use super::tenant::reaches_clusters_of;
use crate::{
    client::{ApiError, Client, Query},
    output::Output,
    view,
};

/// The projects and settings of a hub, as far as the user may read them.
struct ProjectRules {
    control: String,
    settings: Value,
    projects: Vec<Value>,
}

impl ProjectRules {
    async fn read(client: &Client) -> Result<Self> {
        let control = client.control_namespace().await?.to_owned();
        let settings = client.control_path(Kind::ConfigMap, Some(SETTINGS_CONFIG_MAP)).await?;
        let settings = or_unreadable(client.find(&settings).await)?.unwrap_or_default();
        let projects = or_unreadable(client.list(Kind::AppProject, Some(&control), &Query::default()).await)?;
        Ok(Self { control, settings, projects })
    }

    fn project(&self, name: &str) -> Option<&Value> {
        self.projects.iter().find(|it| manifest::name(it) == name)
    }

    fn admission(&self, cluster: &Value) -> Admission {
        let objects: Vec<&Value> = [cluster, &self.settings].into_iter().chain(&self.projects).collect();
        Admission::of_objects(&self.control, &objects)
    }
}

/// Treats objects that the user may not read as missing.
fn or_unreadable<T: Default>(result: Result<T, ApiError>) -> Result<T, ApiError> {
    match result {
        Err(error) if error.is_forbidden() => Ok(T::default()),
        result => result,
    }
}

/// Returns the qualified names of the Applications that pass a test.
async fn applications(client: &Client, is_selected: impl Fn(&ApplicationSpec) -> bool) -> Result<Vec<String>> {
    let all = or_unreadable(client.list(Kind::Application, None, &Query::default()).await)?;
    let selected = all.iter().filter(|app| {
        let spec = app.get("spec").and_then(|spec| parse::<ApplicationSpec>("spec", spec).ok());
        spec.is_some_and(|spec| is_selected(&spec.value))
    });
    Ok(selected.map(view::qualified).collect())
}

/// Prints, for `cluster get`, why other projects leave a private Cluster out, and the Applications that have lost it.
pub(crate) async fn show(client: &Client, cluster: &Value, output: &mut Output) -> Result<()> {
    let entry = ClusterEntry::of_object(cluster);
    if entry.destination().tenant().is_empty() || entry.destination().is_in_cluster() {
        return Ok(());
    }
    let rules = ProjectRules::read(client).await?;
    let entry = entry.with_privacy(|name| rules.project(name).map(ClusterPrivacy::of_project).unwrap_or_default());
    let private = entry.destination();
    if !private.is_private {
        return Ok(());
    }
    let remedy = if private.former_tenant.is_empty() {
        command!("windlass proj set PROJECT --tenant-clusters {}", private.tenant()).to_string()
    } else {
        command!("windlass cluster set {} --annotation {}=", private.name, FORMER_TENANT_ANNOTATION).to_string()
    };
    output.field(
        "Private",
        &format!(
            "the destinations and ApplicationSets of other projects leave this cluster out, unless an administrator \
             runs `{remedy}`"
        ),
    )?;
    let admission = rules.admission(cluster);
    let shared = ResolvedDestination { is_private: false, ..private.clone() };
    let is_left_out = |name: &&str| {
        admission.project(name).is_some_and(|spec| {
            projects::is_cluster_permitted(name, spec, &shared) && projects::is_excluded(name, spec, &private)
        })
    };
    let left_out: Vec<&str> = rules.projects.iter().map(manifest::name).filter(is_left_out).collect();
    if left_out.is_empty() {
        return Ok(());
    }
    output.field("Left out by", &left_out.join(", "))?;
    for (label, stays) in [("No new Secrets", true), ("Not updated", false)] {
        let may_stay = |project: &AppProjectSpec| projects::may_stay(project, &private, entry.privacy);
        let listed = applications(client, |spec| {
            admission.is_excluded(spec) && admission.project(spec.project_name()).is_some_and(may_stay) == stays
        });
        let listed = listed.await?;
        if !listed.is_empty() {
            output.field(label, &listed.join(", "))?;
        }
    }
    Ok(())
}

/// Returns a warning for each tenant without private clusters that the wildcards of other projects reach. It covers the
/// tenants and the other projects among `selected`. `spec_of` returns a project's spec with the rules that it inherits.
pub(super) fn exposures(
    selected: &[Value],
    all: &[Value],
    spec_of: impl Fn(&Value) -> Option<AppProjectSpec>,
) -> Vec<String> {
    let selected: BTreeSet<&str> = selected.iter().map(manifest::name).collect();
    let specs: Vec<_> = all.iter().filter_map(|it| Some((manifest::name(it), spec_of(it)?))).collect();
    let mut warnings = Vec::new();
    for tenant in all.iter().filter(|it| is_tenant(it) && !projects::has_private_clusters(it)).map(manifest::name) {
        let (mut others, any) = (Vec::new(), ResolvedDestination { project: tenant.to_owned(), ..Default::default() });
        for (other, spec) in &specs {
            let is_relevant = *other != tenant && (selected.contains(tenant) || selected.contains(other));
            if is_relevant && !projects::has_opted_in(spec, &any) && reaches_clusters_of(other, spec, tenant) {
                others.push(*other);
            }
        }
        if !others.is_empty() {
            warnings.push(format!(
                "warning: tenant {tenant} can add a cluster that receives the manifests and Secrets of these \
                 projects, because their destinations have wildcards: {}; to end that, run `{}`",
                others.join(", "),
                command!("windlass proj set {} --private-clusters", tenant)
            ));
        }
    }
    warnings
}

#[cfg(test)]
mod tests {
    use serde_json::json;
    use windlass_model::resource::{PRIVATE_CLUSTERS_ANNOTATION, TENANT_ANNOTATION};

    use super::*;

    #[test]
    fn an_exposed_tenant_is_named_for_either_project() {
        let mut all = [
            json!({"metadata": {"name": "shop", "annotations": {TENANT_ANNOTATION: "true", PRIVATE_CLUSTERS_ANNOTATION: "false"}}, "spec": {}}),
            json!({"metadata": {"name": "ops"}, "spec": {"destinations": [{"name": "prod-*", "namespace": "*"}]}}),
            json!({"metadata": {"name": "bank"}, "spec": {"destinations": [{"name": "eu", "namespace": "*"}]}}),
        ];
        let spec_of = |project: &Value| AppProjectSpec::from_json(&project["spec"]);
        let found = all.each_ref().map(|it| exposures(std::slice::from_ref(it), &all, spec_of).concat());
        assert!(found[0].contains("wildcards: ops;") && found[0].contains("proj set shop --private-clusters"));
        assert_eq!((&found[1], found[2].as_str()), (&found[0], ""));
        all[0]["metadata"]["annotations"][PRIVATE_CLUSTERS_ANNOTATION] = json!("true");
        assert!(exposures(&all, &all, spec_of).is_empty());
    }
}
