//! The routing of one Application's manifests between the hub and the agent of `in-cluster`.

use std::sync::Arc;

use serde_json::Value;
use windlass_hub_core::app_of_apps::{Placement, Routing};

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

    /// Returns a string that is equal for Applications whose manifests get the same routes. The caller must also compare
    /// whether the destination is the control namespace.
    #[must_use]
    pub fn fingerprint(&self) -> String {
        let namespace = (!self.grants.is_empty()).then_some(&self.namespace);
        format!("{:?} {namespace:?} {:?} {}", self.routing, self.grants, self.has_agent)
    }
}
