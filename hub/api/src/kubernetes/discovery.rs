//! API discovery: `/version`, legacy discovery and aggregated discovery (`apidiscovery.k8s.io/v2`).

use axum::body::Body;
use http::{HeaderMap, HeaderValue, Response, StatusCode};
use serde_json::{Value, json};
use windlass_hub_core::State;
use windlass_model::{
    chart_signatures::ENFORCED_FIELD,
    resource::{KINDS, KindInfo},
};

use super::definitions;
use crate::server::{error::ApiError, media, response};

/// The major Kubernetes version whose API conventions the hub follows. Clients compare the version with their own.
const KUBERNETES_MAJOR: &str = "1";
const KUBERNETES_MINOR: &str = "36";
const VERBS: [&str; 8] = ["create", "delete", "deletecollection", "get", "list", "patch", "update", "watch"];
const STATUS_VERBS: [&str; 3] = ["get", "patch", "update"];

/// The discovery entry of a review resource, such as `SelfSubjectAccessReview`. Reviews support only `create`.
#[derive(Clone, Copy)]
struct ReviewInfo {
    group: &'static str,
    plural: &'static str,
    kind: &'static str,
}

impl ReviewInfo {
    fn is_local(&self) -> bool {
        self.plural.starts_with("local")
    }
}

const REVIEWS: [ReviewInfo; 5] = [
    ReviewInfo { group: "authentication.k8s.io", plural: "selfsubjectreviews", kind: "SelfSubjectReview" },
    ReviewInfo { group: "authorization.k8s.io", plural: "localsubjectaccessreviews", kind: "LocalSubjectAccessReview" },
    ReviewInfo { group: "authorization.k8s.io", plural: "subjectaccessreviews", kind: "SubjectAccessReview" },
    ReviewInfo { group: "authorization.k8s.io", plural: "selfsubjectaccessreviews", kind: "SelfSubjectAccessReview" },
    ReviewInfo { group: "authorization.k8s.io", plural: "selfsubjectrulesreviews", kind: "SelfSubjectRulesReview" },
];

/// The served API groups and their versions, excluding the core group.
const GROUPS: [(&str, &str); 6] = [
    ("argoproj.io", "v1alpha1"),
    ("windlass.io", "v1alpha1"),
    ("authentication.k8s.io", "v1"),
    ("authorization.k8s.io", "v1"),
    ("cluster.open-cluster-management.io", "v1beta1"),
    (definitions::GROUP, "v1"),
];

pub(crate) fn version(state: &State) -> Value {
    json!({
        "major": KUBERNETES_MAJOR, "minor": KUBERNETES_MINOR,
        "gitVersion": format!("v{KUBERNETES_MAJOR}.{KUBERNETES_MINOR}.0+windlass.{}", env!("CARGO_PKG_VERSION")),
        "gitCommit": "", "gitTreeState": "", "buildDate": "1970-01-01T00:00:00Z",
        "goVersion": "", "compiler": "rustc", "controlNamespace": state.control_namespace(),
        ENFORCED_FIELD: true,
        "platform": format!("{}/{}", std::env::consts::OS, std::env::consts::ARCH),
    })
}

/// Returns the discovery response for `/api`.
pub(crate) fn core_versions(headers: &HeaderMap) -> Response<Body> {
    if let Some(version) = aggregated(headers) {
        return aggregate(version, &[("", "v1")]);
    }
    let addresses = json!([{"clientCIDR": "0.0.0.0/0", "serverAddress": ""}]);
    response::json(
        StatusCode::OK,
        &json!({"kind": "APIVersions", "versions": ["v1"], "serverAddressByClientCIDRs": addresses}),
    )
}

/// Returns the discovery response for `/apis`.
pub(crate) fn groups(headers: &HeaderMap) -> Response<Body> {
    if let Some(version) = aggregated(headers) {
        return aggregate(version, &GROUPS);
    }
    let groups: Vec<Value> = GROUPS.iter().map(|(group, version)| api_group(group, version)).collect();
    response::json(StatusCode::OK, &json!({"kind": "APIGroupList", "apiVersion": "v1", "groups": groups}))
}

/// Returns the discovery response for `/apis/GROUP`.
pub(crate) fn group(name: &str) -> Result<Response<Body>, ApiError> {
    let (group, version) = GROUPS.iter().find(|(group, _)| *group == name).ok_or_else(ApiError::no_such_path)?;
    let mut found = api_group(group, version);
    response::put(&mut found, "kind", json!("APIGroup"));
    response::put(&mut found, "apiVersion", json!("v1"));
    Ok(response::json(StatusCode::OK, &found))
}

/// Returns the discovery response for `/api/v1` or `/apis/GROUP/VERSION`.
pub(crate) fn group_version(group: &str, version: &str) -> Result<Response<Body>, ApiError> {
    if !is_served(group, version) {
        return Err(ApiError::no_such_path());
    }
    let mut resources = Vec::new();
    for info in KINDS.iter().filter(|info| info.group == group) {
        let mut resource = json!({
            "name": info.plural, "singularName": info.singular, "namespaced": info.namespaced, "kind": info.name,
            "verbs": VERBS, "categories": categories(info),
        });
        if !info.short.is_empty() {
            response::put(&mut resource, "shortNames", json!(info.short));
        }
        resources.push(resource);
        if info.status {
            resources.push(json!({
                "name": format!("{}/status", info.plural), "singularName": "", "namespaced": info.namespaced,
                "kind": info.name, "verbs": STATUS_VERBS,
            }));
        }
    }
    resources.extend(REVIEWS.iter().filter(|review| review.group == group).map(|review| {
        json!({"name": review.plural, "singularName": "", "namespaced": review.is_local(), "kind": review.kind, "verbs": ["create"]})
    }));
    if group == definitions::GROUP {
        resources.push(json!({
            "name": "customresourcedefinitions", "singularName": "customresourcedefinition", "namespaced": false,
            "kind": "CustomResourceDefinition", "verbs": ["get", "list"], "shortNames": ["crd", "crds"],
        }));
    }
    let group_version = group_version_text(group, version);
    let list = json!({
        "kind": "APIResourceList", "apiVersion": "v1", "groupVersion": group_version, "resources": resources,
    });
    Ok(response::json(StatusCode::OK, &list))
}

/// Returns every served API group and version, starting with the core group.
pub(crate) fn served() -> impl Iterator<Item = (&'static str, &'static str)> {
    std::iter::once(("", "v1")).chain(GROUPS)
}

pub(crate) fn is_served(group: &str, version: &str) -> bool {
    served().any(|one| one == (group, version))
}

fn group_version_text(group: &str, version: &str) -> String {
    if group.is_empty() { version.to_owned() } else { format!("{group}/{version}") }
}

fn api_group(group: &str, version: &str) -> Value {
    let version = json!({"groupVersion": group_version_text(group, version), "version": version});
    json!({"name": group, "versions": [version], "preferredVersion": version})
}

/// Returns the categories of a kind, which make `kubectl get argocd` and `kubectl get windlass` work. As in Argo CD, no
/// kind is in the category `all`.
pub(super) fn categories(info: &KindInfo) -> &'static [&'static str] {
    match info.group {
        "argoproj.io" => &["argocd", "windlass"],
        "windlass.io" => &["windlass"],
        _ => &[],
    }
}

/// Returns the version of aggregated discovery if the `Accept` header prefers it to plain JSON.
fn aggregated(headers: &HeaderMap) -> Option<&'static str> {
    for media in media::accepted(headers) {
        if media.name != "application/json" {
            continue;
        }
        match (media.parameter("g"), media.parameter("v"), media.parameter("as")) {
            (Some("apidiscovery.k8s.io"), Some("v2"), Some("APIGroupDiscoveryList")) => return Some("v2"),
            (None, None, None) => return None,
            _ => {}
        }
    }
    None
}

fn aggregate(version: &str, groups: &[(&str, &str)]) -> Response<Body> {
    let items: Vec<Value> = groups.iter().map(|(group, version)| aggregate_group(group, version)).collect();
    let list = json!({
        "kind": "APIGroupDiscoveryList", "apiVersion": format!("apidiscovery.k8s.io/{version}"), "metadata": {},
        "items": items,
    });
    let media = HeaderValue::from_static("application/json;g=apidiscovery.k8s.io;v=v2;as=APIGroupDiscoveryList");
    response::typed(StatusCode::OK, media, list.to_string().into())
}

fn aggregate_group(group: &str, version: &str) -> Value {
    let kind_of = |kind: &str| json!({"group": group, "version": version, "kind": kind});
    let scope = |namespaced: bool| if namespaced { "Namespaced" } else { "Cluster" };
    let kinds = KINDS.iter().filter(|info| info.group == group).map(|info| {
        let mut resource = json!({
            "resource": info.plural, "responseKind": kind_of(info.name), "scope": scope(info.namespaced),
            "singularResource": info.singular, "verbs": VERBS, "shortNames": info.short,
            "categories": categories(info),
        });
        if info.status {
            let status = json!({
                "subresource": "status", "responseKind": kind_of(info.name), "verbs": STATUS_VERBS,
            });
            response::put(&mut resource, "subresources", json!([status]));
        }
        resource
    });
    let reviews = REVIEWS.iter().filter(|review| review.group == group).map(|review| {
        json!({
            "resource": review.plural, "responseKind": kind_of(review.kind),
            "scope": if review.is_local() { "Namespaced" } else { "Cluster" },
            "singularResource": review.kind.to_lowercase(), "verbs": ["create"],
        })
    });
    let mut resources: Vec<Value> = kinds.chain(reviews).collect();
    if group == definitions::GROUP {
        resources.push(json!({
            "resource": "customresourcedefinitions", "responseKind": kind_of("CustomResourceDefinition"),
            "scope": "Cluster", "singularResource": "customresourcedefinition", "verbs": ["get", "list"],
            "shortNames": ["crd", "crds"],
        }));
    }
    let mut metadata = json!({"creationTimestamp": null});
    if !group.is_empty() {
        response::put(&mut metadata, "name", json!(group));
    }
    json!({
        "metadata": metadata,
        "versions": [{"version": version, "resources": resources, "freshness": "Current"}],
    })
}
