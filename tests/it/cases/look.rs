//! Evaluates JSONPath queries on live objects of the cluster and the hub, and formats the results as kubectl does.

use std::sync::Mutex;

use anyhow::{Context as _, Result, anyhow};
use jsonpath_rust::JsonPath as _;
use kube::{
    Api, Client,
    core::{ApiResource, DynamicObject, GroupVersionKind},
    discovery::{Discovery, Scope},
};
use serde_json::{Value, json};

use super::script::Query;
use crate::fleet::{Fleet, ObjectReader as Raw};

/// The resources that are read from the hub. All others are read from the cluster.
const OF_THE_HUB: [&str; 5] = ["applications", "applicationsets", "appprojects", "clusters", "rollouts"];
/// The namespace of the hub that contains the Applications.
const CONTROL_NAMESPACE: &str = "argocd";

/// A client that reads objects from the hub or the cluster by resource name.
pub(super) struct QueryClient {
    cluster: Client,
    hub: Raw,
    /// The cluster's API resources. They are rediscovered when a lookup fails, because cases install their own CRDs.
    served: Mutex<Vec<(ApiResource, Scope)>>,
}

impl QueryClient {
    pub(super) async fn new(fleet: &Fleet) -> Result<Self> {
        let cluster = fleet.first()?.plane.client();
        let served = Mutex::new(discover(&cluster).await?);
        Ok(Self { cluster, hub: fleet.hub.look.clone(), served })
    }

    /// Returns the current result of a query, or an empty string if the object does not exist.
    pub(super) async fn text(&self, query: &Query, namespace: &str) -> Result<String> {
        let (resource, name) = query.get.split_once('/').unwrap_or((&query.get, ""));
        let namespace = query.namespace.as_deref().unwrap_or(namespace);
        let plural =
            OF_THE_HUB.iter().find(|plural| **plural == resource || plural.strip_suffix('s') == Some(resource));
        let object = match plural {
            Some(plural) => self.hub.find(plural, CONTROL_NAMESPACE, name).await?,
            None => self.read(resource, namespace, name).await?,
        };
        object.map_or_else(|| Ok(String::new()), |object| print(&object, &query.path))
    }

    async fn read(&self, resource: &str, namespace: &str, name: &str) -> Result<Option<Value>> {
        let mut found = self.find(resource)?;
        if found.is_none() {
            let served = discover(&self.cluster).await?;
            *self.served.lock().map_err(|_| anyhow!("another case panicked"))? = served;
            found = self.find(resource)?;
        }
        // A kind that is not served has no objects.
        let Some((resource, scope)) = found else { return Ok(None) };
        let api: Api<DynamicObject> = match scope {
            Scope::Namespaced => Api::namespaced_with(self.cluster.clone(), namespace, &resource),
            Scope::Cluster => Api::all_with(self.cluster.clone(), &resource),
        };
        if name.is_empty() {
            let list = api.list(&kube::api::ListParams::default()).await?;
            return Ok(Some(json!({"items": serde_json::to_value(list.items)?})));
        }
        Ok(api.get_opt(name).await?.map(serde_json::to_value).transpose()?)
    }

    /// Finds an API resource by its plural name or lowercase kind, optionally followed by `.GROUP`.
    fn find(&self, name: &str) -> Result<Option<(ApiResource, Scope)>> {
        let served = self.served.lock().map_err(|_| anyhow!("another case panicked"))?;
        let found = served.iter().find(|(served, _)| {
            let names = [served.plural.clone(), served.kind.to_lowercase()];
            names.iter().any(|it| it == name || format!("{it}.{}", served.group) == name)
        });
        Ok(found.cloned())
    }
}

async fn discover(client: &Client) -> Result<Vec<(ApiResource, Scope)>> {
    let discovery =
        Discovery::new(client.clone()).run_aggregated().await.context("discover the cluster's API resources")?;
    let groups = discovery.groups().flat_map(kube::discovery::ApiGroup::recommended_resources);
    let mut served: Vec<_> = groups.map(|(resource, facts)| (resource, facts.scope)).collect();
    // Sort the core group first, so that `pods` does not resolve to `pods.metrics.k8s.io`.
    served.sort_by_key(|(resource, _)| GroupVersionKind::gvk(&resource.group, "", &resource.kind).group);
    Ok(served)
}

/// Returns all matches of a JSONPath, separated by spaces.
fn print(object: &Value, path: &str) -> Result<String> {
    let path = if path.starts_with('.') || path.starts_with('[') { format!("${path}") } else { format!("$.{path}") };
    let matches = object.query(&path).map_err(|error| anyhow!("JSONPath {path}: {error}"))?;
    let words = matches.into_iter().map(|value| value.as_str().map_or_else(|| value.to_string(), str::to_owned));
    Ok(words.collect::<Vec<_>>().join(" "))
}

#[test]
fn results_are_formatted_as_by_kubectl() -> Result<()> {
    let job = json!({"status": {"succeeded": 1, "conditions": [
        {"type": "Complete", "status": "True"}, {"type": "Failed", "status": "False"}]}});
    assert_eq!(print(&job, ".status.succeeded")?, "1");
    assert_eq!(print(&job, ".status.conditions[?(@.type=='Complete')].status")?, "True");
    assert_eq!(print(&job, ".status.conditions[*].type")?, "Complete Failed");
    assert_eq!(print(&job, ".status.failed")?, "");
    assert!(print(&job, ".status.[").is_err());
    Ok(())
}
