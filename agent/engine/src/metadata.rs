//! Access to the metadata of an object, whether it is parsed or [packed](crate::Packed).

use std::sync::Arc;

use serde_json::Value;
use windlass_formats::json;
use windlass_model::manifest::{self, OWNER_LABEL, ResourceKey};

/// Prefixes of the annotations that control a sync.
const CONTROL_PREFIXES: [&str; 3] = ["argocd.argoproj.io/", "helm.sh/", "windlass.io/"];

/// Returns whether an annotation of Argo CD, Helm or Windlass is read without parsing its object.
pub(crate) fn is_control_annotation(key: &str) -> bool {
    CONTROL_PREFIXES.iter().any(|prefix| key.starts_with(prefix)) && key != manifest::APPLIED_ANNOTATION
}

/// The identity and control metadata of an object. No method parses anything, and a missing string is "".
pub trait Metadata {
    fn api_version(&self) -> &str;
    fn kind(&self) -> &str;
    fn namespace(&self) -> &str;
    fn name(&self) -> &str;
    fn uid(&self) -> &str;
    fn resource_version(&self) -> &str;
    /// Returns the value of the owner label.
    fn owner_label(&self) -> Option<&str>;
    /// Returns an annotation of Argo CD, Helm or Windlass. Parse the object to read other annotations.
    fn control_annotation(&self, key: &str) -> Option<&str>;
    fn finalizers(&self) -> Vec<&str>;
    /// Returns whether an owner reference names a controller.
    fn is_controlled(&self) -> bool;
    /// Returns whether the object has a deletion timestamp.
    fn is_terminating(&self) -> bool;

    /// Returns the API group, which is "" for core objects, and the version.
    fn group_version(&self) -> (&str, &str) {
        let api_version = self.api_version();
        api_version.split_once('/').unwrap_or(("", api_version))
    }

    fn key(&self) -> ResourceKey {
        ResourceKey {
            group: self.group_version().0.to_owned(),
            kind: self.kind().to_owned(),
            namespace: self.namespace().to_owned(),
            name: self.name().to_owned(),
        }
    }
}

impl Metadata for Value {
    fn api_version(&self) -> &str {
        manifest::api_version(self)
    }

    fn kind(&self) -> &str {
        manifest::kind(self)
    }

    fn namespace(&self) -> &str {
        manifest::namespace(self)
    }

    fn name(&self) -> &str {
        manifest::name(self)
    }

    fn uid(&self) -> &str {
        json::text(self, &["metadata", "uid"])
    }

    fn resource_version(&self) -> &str {
        json::text(self, &["metadata", "resourceVersion"])
    }

    fn owner_label(&self) -> Option<&str> {
        manifest::label(self, OWNER_LABEL)
    }

    fn control_annotation(&self, key: &str) -> Option<&str> {
        manifest::annotation(self, key)
    }

    fn finalizers(&self) -> Vec<&str> {
        manifest::finalizers(self)
    }

    fn is_controlled(&self) -> bool {
        let owners = json::at(self, &["metadata", "ownerReferences"]).and_then(Self::as_array);
        owners.is_some_and(|owners| owners.iter().any(|owner| owner.get("controller") == Some(&Self::Bool(true))))
    }

    fn is_terminating(&self) -> bool {
        json::at(self, &["metadata", "deletionTimestamp"]).is_some_and(|time| !time.is_null())
    }
}

/// Implements [`Metadata`] for pointers, because generic arguments get no deref coercion.
macro_rules! forward_metadata {
    ($($pointer:ty),+) => {$(
        impl<T: Metadata> Metadata for $pointer {
            fn api_version(&self) -> &str { T::api_version(self) }
            fn kind(&self) -> &str { T::kind(self) }
            fn namespace(&self) -> &str { T::namespace(self) }
            fn name(&self) -> &str { T::name(self) }
            fn uid(&self) -> &str { T::uid(self) }
            fn resource_version(&self) -> &str { T::resource_version(self) }
            fn owner_label(&self) -> Option<&str> { T::owner_label(self) }
            fn control_annotation(&self, key: &str) -> Option<&str> { T::control_annotation(self, key) }
            fn finalizers(&self) -> Vec<&str> { T::finalizers(self) }
            fn is_controlled(&self) -> bool { T::is_controlled(self) }
            fn is_terminating(&self) -> bool { T::is_terminating(self) }
        }
    )+};
}

forward_metadata!(&T, &mut T, Arc<T>);
