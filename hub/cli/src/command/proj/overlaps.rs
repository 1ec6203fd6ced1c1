//! Finds the namespaces to which both a tenant and another project can deploy.

use serde_json::Value;
use windlass_decide::projects::{self, ClusterEntry, GlobalProjects, ResolvedDestination};
use windlass_model::{
    manifest,
    permitted::Permitted,
    resource::{AppProjectSpec, is_tenant},
};

use super::tenant::reaches_clusters_of;

/// Returns one message for each of `others` that shares a namespace with `project`, if one of the two is a tenant.
/// `clusters` show which name and URL belong together.
pub(super) fn find(project: &Value, others: &[Value], clusters: &[Value]) -> Vec<String> {
    let read = |project: &Value| {
        AppProjectSpec::from_json(&GlobalProjects::default().merged_spec(project, |_| None)).unwrap_or_default()
    };
    // A project for everything, such as `default`, is the administrator's.
    let is_universal = |it: &Value| {
        !is_tenant(it)
            && reaches_clusters_of(manifest::name(it), &read(it), "")
            && read(it).destinations.iter().all(|it| it.namespace == "*")
    };
    let (name, spec) = (manifest::name(project), read(project));
    let registered = clusters.iter().map(|it| {
        let cluster = ClusterEntry::of_object(it).destination();
        let owner = [project].into_iter().chain(others).find(|it| manifest::name(it) == cluster.project);
        let is_private = cluster.is_private || owner.is_some_and(projects::has_private_clusters);
        ResolvedDestination { is_private, ..cluster }
    });
    let mut reached: Vec<_> = registered.chain(spec.destinations.iter().map(ResolvedDestination::as_written)).collect();
    reached.retain(|cluster| projects::is_cluster_permitted(name, &spec, cluster));
    let is_compared = |other: &&Value| {
        let pair = [project, *other];
        manifest::name(other) != name && pair.into_iter().any(is_tenant) && !pair.into_iter().any(is_universal)
    };
    let describe = |other: &Value| {
        let (other, theirs) = (manifest::name(other), read(other));
        reached.iter().find_map(|it| {
            let namespace = shared_namespace(&projects::permitted(name, &spec, it), &projects::permitted(other, &theirs, it))?;
            let cluster = if it.name.is_empty() { &it.server } else { &it.name };
            Some(format!(
                "overlaps project {other}, because both can change namespaces such as {namespace} on {cluster}: narrow one with \
                 `windlass proj set PROJECT --dest CLUSTER,NAMESPACE`"
            ))
        })
    };
    others.iter().filter(is_compared).filter_map(describe).collect()
}

/// Returns a name that both permit. It tries each pattern alone, and inside the `*` of each other pattern.
fn shared_namespace(own: &Permitted, other: &Permitted) -> Option<String> {
    let patterns =
        || own.namespaces.iter().chain(&other.namespaces).map(String::as_str).filter(|it| !it.starts_with('!'));
    let names =
        ["*"].into_iter().chain(patterns()).flat_map(|inner| patterns().map(move |it| it.replacen('*', inner, 1)));
    names.map(|it| it.replace(['*', '?'], "x")).find(|it| own.permits_namespace(it) && other.permits_namespace(it))
}

#[cfg(test)]
mod tests {
    use serde_json::json;
    use windlass_model::resource::TENANT_ANNOTATION;

    use super::*;

    #[test]
    fn destinations_overlap_however_they_are_written() {
        let metadata = json!({"name": "shop", "annotations": {TENANT_ANNOTATION: "true"}});
        let shop = json!({"metadata": metadata, "spec": {"destinations": [{"name": "eu", "namespace": "shop-*"}]}});
        let clusters = [json!({"metadata": {"name": "eu"}, "spec": {"servers": ["https://eu"]}})];
        for (field, cluster, namespace, count) in [
            ("name", "eu", "shop-eu-*", 1),
            ("name", "eu", "*-web", 1),
            ("name", "eu", "*", 1),
            ("server", "https://eu", "shop-web", 1),
            ("server", "*", "shop-web", 1),
            ("name", "eu", "!shop-*", 0),
            ("name", "eu", "bank-*", 0),
            ("name", "us", "shop-*", 0),
            ("server", "*", "*", 0),
        ] {
            let spec = json!({"destinations": [{field: cluster, "namespace": namespace}]});
            let both = [shop.clone(), json!({"metadata": {"name": "bank"}, "spec": spec})];
            assert_eq!(both.each_ref().map(|it| find(it, &both, &clusters).len()), [count; 2], "{cluster} {namespace}");
        }
    }
}
