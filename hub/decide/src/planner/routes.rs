//! The routing of one Application's manifests between the hub and the agent of `in-cluster`.

use std::{collections::BTreeMap, sync::Arc};

use serde_json::Value;
use windlass_hub_core::app_of_apps::{Placement, Route, Routing, installs_argo_cd};
use windlass_model::manifest::ResourceKey;

/// The result of routing a stored bundle again.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Rerouted {
    /// The manifests, if a route has changed.
    pub manifests: Option<Vec<Value>>,
    pub warnings: Vec<String>,
}

/// The inputs that decide where the manifests of an Application for `in-cluster` are applied.
#[derive(Clone, Debug)]
pub struct ApplicationRoutes {
    pub(super) routing: Arc<Routing>,
    pub(super) namespace: String,
    pub(super) grants: Vec<String>,
    pub(super) has_agent: bool,
}

impl ApplicationRoutes {
    /// Records the route of each manifest, and returns the warnings of [`Routing::mark`].
    pub fn mark(&self, manifests: &mut Vec<Value>) -> Vec<String> {
        let Self { routing, namespace, grants, has_agent } = self;
        routing.mark(manifests, &Placement { namespace, grants, has_agent: *has_agent })
    }

    /// Routes the manifests of a stored bundle again. Returns `None` if that needs a new render.
    #[must_use]
    pub fn reroute(&self, stored: &[Value], control_namespace: &str) -> Option<Rerouted> {
        let Self { routing, namespace, grants, has_agent } = self;
        let mut manifests = stored.to_vec();
        let mut warnings =
            routing.mark_again(&mut manifests, &Placement { namespace, grants, has_agent: *has_agent })?;
        warnings.extend(installs_argo_cd(&manifests));
        let routes = |all: &[Value]| -> BTreeMap<ResourceKey, Route> {
            all.iter().map(|it| (ResourceKey::of(it), Route::of(it, namespace, control_namespace))).collect()
        };
        let has_changed = routes(stored) != routes(&manifests);
        Some(Rerouted { manifests: has_changed.then_some(manifests), warnings })
    }

    /// Returns a string that is equal for Applications whose manifests get the same routes. The caller must also compare
    /// whether the destination is the control namespace.
    #[must_use]
    pub fn fingerprint(&self) -> String {
        let namespace = (!self.grants.is_empty()).then_some(&self.namespace);
        format!("{:?} {namespace:?} {:?} {}", self.routing, self.grants, self.has_agent)
    }
}
