//! The control namespace, which contains the hub's settings, the AppProjects and, by default, the Applications.
//!
//! It is chosen when the hub cluster is created and never changes, because RBAC object names and tracking annotations depend on it.

use windlass_protocol::resource::{CONTROL_NAMESPACE, Kind};

use super::{ObjectKey, State};

impl State {
    /// Returns the name of the control namespace.
    #[must_use]
    pub fn control_namespace(&self) -> &str {
        self.control_namespace.as_deref().unwrap_or(CONTROL_NAMESPACE)
    }

    /// Returns the key of an object in the control namespace.
    #[must_use]
    pub fn control_key(&self, kind: Kind, name: impl Into<String>) -> ObjectKey {
        ObjectKey::new(kind, self.control_namespace(), name)
    }
}
