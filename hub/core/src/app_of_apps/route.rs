//! The place where each manifest for `in-cluster` is applied.
//!
//! A bundle records every route that differs from the default, so its split never depends on later settings.
//!
//! Invariant: a change of route deletes nothing. The side that loses an object keeps a placeholder, which a sync neither
//! applies nor prunes.

use std::collections::BTreeSet;

use serde_json::{Value, json};
use windlass_formats::json;
use windlass_model::{
    manifest::{self, ROUTE_ANNOTATION, ResourceKey},
    resource::{Kind, SECRET_TYPE_LABEL, is_tenant},
};

const HOOK_ANNOTATION: &str = "argocd.argoproj.io/hook";

/// The place where a manifest is applied.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Route {
    Hub,
    Cluster,
    /// The hub reads the object, and a workload may read it too.
    Both,
    /// The manifest is one of Argo CD's own components.
    Nowhere,
}

impl Route {
    pub(super) const fn name(self) -> &'static str {
        match self {
            Self::Hub => "hub",
            Self::Cluster => "cluster",
            Self::Both => "both",
            Self::Nowhere => "nowhere",
        }
    }

    /// Returns the route of a manifest in a bundle. `namespace` is the default for a manifest without one.
    #[must_use]
    pub fn of(object: &Value, namespace: &str, control_namespace: &str) -> Self {
        let is_control = namespace_of(object, namespace) == control_namespace;
        match (kind_of(object), Self::recorded(object)) {
            (Some(Kind::Application | Kind::ApplicationSet | Kind::AppProject | Kind::RolloutPolicy), _) => Self::Hub,
            (Some(Kind::Namespace), _) if is_tenant(object) => Self::Hub,
            (Some(Kind::ConfigMap | Kind::Secret), Some(route)) | (_, Some(route @ Self::Nowhere)) => route,
            (Some(Kind::ConfigMap), None) if is_control && manifest::name(object).starts_with("argocd-") => Self::Hub,
            (Some(Kind::Secret), None) if is_control && manifest::label(object, SECRET_TYPE_LABEL).is_some() => {
                Self::Hub
            }
            _ => Self::Cluster,
        }
    }

    pub(super) fn recorded(object: &Value) -> Option<Self> {
        let name = manifest::annotation(object, ROUTE_ANNOTATION)?;
        [Self::Hub, Self::Cluster, Self::Both, Self::Nowhere].into_iter().find(|route| route.name() == name)
    }

    /// Returns whether the hub applies the manifest to its own API.
    #[must_use]
    pub const fn reaches_hub(self) -> bool {
        matches!(self, Self::Hub | Self::Both)
    }

    /// Returns whether the agent applies the manifest.
    #[must_use]
    pub const fn reaches_cluster(self) -> bool {
        matches!(self, Self::Cluster | Self::Both)
    }
}

/// A bundle's manifests, divided between the hub and the agent.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Shares {
    pub hub: Vec<Value>,
    pub agent: Vec<Value>,
    /// The placeholders that keep the hub from pruning its copies of the agent's objects.
    pub kept_by_hub: Vec<Value>,
    /// The placeholders that keep the agent from pruning the objects that it no longer applies.
    pub kept_by_agent: Vec<Value>,
}

impl Shares {
    /// Divides `manifests`. `running` is the share that the agent has now.
    #[must_use]
    pub fn of(manifests: Vec<Value>, namespace: &str, control_namespace: &str, running: &[Value]) -> Self {
        let key = |it: &Value| ResourceKey { namespace: namespace_of(it, namespace).to_owned(), ..ResourceKey::of(it) };
        let running: BTreeSet<ResourceKey> = running.iter().map(key).collect();
        let mut shares = Self::default();
        for object in manifests {
            let route = Route::of(&object, namespace, control_namespace);
            let can_move =
                matches!(kind_of(&object), Some(Kind::ConfigMap | Kind::Secret)) && !manifest::name(&object).is_empty();
            if can_move && !route.reaches_hub() {
                shares.kept_by_hub.push(placeholder(&object));
            }
            match route {
                Route::Cluster => shares.agent.push(object),
                Route::Nowhere => shares.kept_by_agent.push(object),
                Route::Both => {
                    shares.hub.push(object.clone());
                    shares.agent.push(object);
                }
                Route::Hub => {
                    if can_move && (Route::recorded(&object).is_some() || running.contains(&key(&object))) {
                        shares.kept_by_agent.push(placeholder(&object));
                    }
                    shares.hub.push(object);
                }
            }
        }
        shares
    }
}

/// Returns a manifest with only the identity of `object`, which a sync skips.
pub(super) fn placeholder(object: &Value) -> Value {
    let metadata = json!({"name": manifest::name(object), "annotations": {HOOK_ANNOTATION: "Skip"}});
    let mut result =
        json!({"apiVersion": manifest::api_version(object), "kind": manifest::kind(object), "metadata": metadata});
    if !manifest::namespace(object).is_empty() {
        json::set(&mut result, &["metadata", "namespace"], json!(manifest::namespace(object)));
    }
    result
}

pub(super) fn kind_of(object: &Value) -> Option<Kind> {
    Kind::of(manifest::api_version(object), manifest::kind(object))
}

pub(super) fn namespace_of<'a>(object: &'a Value, default: &'a str) -> &'a str {
    Some(manifest::namespace(object)).filter(|own| !own.is_empty()).unwrap_or(default)
}
