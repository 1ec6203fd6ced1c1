//! Names the rule of a project that denies an Application, and the command that would permit it.

use windlass_formats::{command, command_line::CommandLine};
use windlass_model::{
    repository_url::without_password,
    resource::{AppProjectSpec, Destination, FORMER_TENANT_ANNOTATION},
};

use super::{ResolvedDestination, is_destination_permitted, is_project_scoped, is_source_permitted};

pub(super) fn for_source_namespace(project: &str, namespace: &str) -> String {
    format!(
        "an administrator can allow it with `{}`",
        command!("windlass proj add-source-namespace {} {}", project, namespace)
    )
}

pub(super) fn for_source(name: &str, project: &AppProjectSpec, url: &str) -> String {
    let widened = [project.source_repos.as_slice(), &[url.to_owned()]].concat();
    if !is_source_permitted(&widened, url) {
        return exclusion(name, "sourceRepos");
    }
    format!(
        "register it for the project with `{}`",
        command!("windlass repo add {} --project {}", without_password(url), name)
    )
}

/// `written` is the destination in the Application's spec. The command uses only that, so it reveals nothing.
pub(super) fn for_destination(
    name: &str,
    project: &AppProjectSpec,
    resolved: &ResolvedDestination,
    written: &Destination,
) -> String {
    if project.is_tenant && resolved.is_in_cluster() {
        return format!("an app-of-apps of this tenant must have the destination namespace {name}");
    }
    if project.permit_only_project_scoped_clusters && !is_project_scoped(name, resolved) {
        return format!(
            "the project sets permitOnlyProjectScopedClusters. Register the cluster with `{}`, or ask an \
             administrator to unset that field with `{}`",
            command!("windlass cluster add NAME --project {}", name),
            command!("windlass proj edit {}", name)
        );
    }
    let shared = ResolvedDestination { is_private: false, ..resolved.clone() };
    if resolved.is_private && is_destination_permitted(name, project, &shared, &written.namespace) {
        if !resolved.former_tenant.is_empty() {
            return format!(
                "no destination matches the private cluster of a former tenant. If that tenant has lost its access \
                 to the cluster, an administrator can share it with `{}`",
                command!(
                    "windlass cluster set {} --annotation {}=",
                    if written.name == resolved.name { written.name.as_str() } else { "CLUSTER" },
                    FORMER_TENANT_ANNOTATION
                )
            );
        }
        return format!(
            "it is a tenant's private cluster. Delete the Application, or {}",
            opt_in(name, &written.name, resolved)
        );
    }
    let mut widened = project.clone();
    widened.destinations.push(written.clone());
    if !is_destination_permitted(name, &widened, &shared, &written.namespace) {
        return exclusion(name, "destinations");
    }
    format!("an administrator can allow it with `{}`", add_destination(name, written))
}

/// The command leaves the tenant out, so that an administrator has to learn who would get the Secrets.
pub(super) fn opt_in(project: &str, written_name: &str, cluster: &ResolvedDestination) -> String {
    let cluster = if written_name == cluster.name { written_name } else { "CLUSTER" };
    format!(
        "ask an administrator to send the project's manifests and Secrets to that tenant with `{}`. `{}` shows the \
         tenant",
        command!("windlass proj set {} --tenant-clusters TENANT/{}", project, cluster),
        command!("windlass cluster get {}", cluster)
    )
}

fn add_destination(name: &str, written: &Destination) -> CommandLine {
    let is_named = written.server.is_empty();
    let cluster = if is_named { &written.name } else { &written.server };
    command!("windlass proj add-destination {} {} {}", name, cluster, written.namespace)
        .with(is_named.then(|| command!("--name")))
}

fn exclusion(project: &str, list: &str) -> String {
    format!(
        "an entry of {list} with `!` excludes it; an administrator can change that with `{}`",
        command!("windlass proj edit {}", project)
    )
}
