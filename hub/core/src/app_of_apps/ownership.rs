//! The binding of a hub object to the parent that created it, and the list of the objects that configure the hub.

use serde_json::Value;
use windlass_formats::json;
use windlass_model::{ids::NamespacedName, manifest, resource::Kind};

use crate::state::{ObjectKey, ObjectRecord, State};

/// The annotation that binds an object to a parent, as `NAMESPACE/NAME/UID`. Only the hub and administrators set it.
pub const PARENT_ANNOTATION: &str = "windlass.io/parent";

/// The annotation of an ApplicationSet with the project of the parent that wrote it. That project's rights keep limiting the
/// ApplicationSet after the parent is deleted. Only the hub and administrators set it.
pub const PARENT_PROJECT_ANNOTATION: &str = "windlass.io/parent-project";

/// The annotation of an Application, ApplicationSet or repository Secret with its [`Author`]. Only the hub and
/// administrators set it.
pub const AUTHOR_ANNOTATION: &str = "windlass.io/author";

/// The writer of an object's spec, where that limits the object.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Author {
    /// A user or parent that could not deploy to the object's destination, or could not update every repository.
    Restricted,
    /// A user whose rights were not recorded, because the object predates state version 8.
    User,
    /// A user or a parent, because the object also predates the audit log.
    Unknown,
}

impl Author {
    #[must_use]
    pub const fn as_str(self) -> &'static str {
        match self {
            Self::Restricted => "restricted",
            Self::User => "user",
            Self::Unknown => "unknown",
        }
    }

    #[must_use]
    pub fn of(object: &Value) -> Option<Self> {
        let text = manifest::annotation(object, AUTHOR_ANNOTATION)?;
        [Self::Restricted, Self::User, Self::Unknown].into_iter().find(|author| author.as_str() == text)
    }

    /// Returns whether this is the author of a stored object.
    #[must_use]
    pub fn has_written(self, record: &ObjectRecord) -> bool {
        record.has_annotation_where(AUTHOR_ANNOTATION, |text| text == self.as_str())
    }

    pub fn mark(self, object: &mut Value) {
        json::set(object, &["metadata", "annotations", AUTHOR_ANNOTATION], self.as_str().into());
    }
}

/// The kinds that are bound to their parent. Access to the other kinds depends only on their project.
pub const BOUND_KINDS: [Kind; 4] = [Kind::ApplicationSet, Kind::ConfigMap, Kind::RolloutPolicy, Kind::Secret];

/// The AppProject annotation that lists the settings that its Applications managed before state version 8. It is separate
/// from [`HUB_OBJECTS`](super::HUB_OBJECTS), which a parent may be syncing from Git.
pub const KEPT_SETTINGS: &str = "windlass.io/kept-settings";

/// The ConfigMaps and Secrets that configure the hub. The upgrade to state version 8 reads this list, so it must ignore a
/// name that is added after that version is released.
pub const HUB_SETTINGS: [&str; 9] = [
    "argocd-cm",
    "argocd-cmd-params-cm",
    "argocd-gpg-keys-cm",
    "argocd-notifications-cm",
    "argocd-notifications-secret",
    "argocd-rbac-cm",
    "argocd-secret",
    "argocd-ssh-known-hosts-cm",
    "argocd-tls-certs-cm",
];

/// The name prefix of the objects with the hub's own data, such as accounts, sessions and tokens.
pub const HUB_DATA_PREFIX: &str = "windlass-";

/// Returns whether a ConfigMap or Secret of this name in the control namespace configures the hub.
#[must_use]
pub fn is_hub_setting(name: &str) -> bool {
    HUB_SETTINGS.contains(&name) || name.starts_with(HUB_DATA_PREFIX)
}

/// Returns the value of [`PARENT_ANNOTATION`] for a parent.
#[must_use]
pub fn binding(parent: &NamespacedName, uid: &str) -> String {
    format!("{}/{}/{uid}", parent.namespace, parent.name)
}

/// Returns the name and UID in an object's [`PARENT_ANNOTATION`].
#[must_use]
pub fn binding_of(object: &Value) -> Option<(NamespacedName, &str)> {
    let (namespace, rest) = manifest::annotation(object, PARENT_ANNOTATION)?.split_once('/')?;
    let (name, uid) = rest.split_once('/')?;
    Some((NamespacedName::new(namespace, name), uid))
}

/// Returns the project whose rights limit an ApplicationSet that a parent wrote: that of the parent, or the recorded one if the
/// parent no longer exists.
#[must_use]
pub fn limiting_project<'a>(state: &'a State, set: &'a Value) -> Option<&'a str> {
    let current = bound_parent(state, set).map(|(_, parent)| parent.project());
    current.or_else(|| manifest::annotation(set, PARENT_PROJECT_ANNOTATION))
}

/// Returns the parent that an object is bound to, or `None` if that parent no longer exists.
#[must_use]
pub fn bound_parent<'a>(state: &'a State, object: &Value) -> Option<(NamespacedName, &'a ObjectRecord)> {
    let (parent, uid) = binding_of(object)?;
    let record = state.object(&ObjectKey::application(&parent)).filter(|record| record.uid == uid)?;
    Some((parent, &**record))
}
