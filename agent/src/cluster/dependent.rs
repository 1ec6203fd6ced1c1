//! The identity and the owner references of an object, from which resource trees are built.

use serde::Deserialize;
use serde_json::Value;
use windlass_engine::Packed;

/// An object that has owner references.
#[derive(Clone, Debug, Default, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub struct Dependent {
    pub namespace: String,
    pub name: String,
    pub uid: String,
    /// The time in RFC 3339 format.
    pub creation_timestamp: Option<String>,
    pub owner_references: Vec<OwnerReference>,
    /// The whole object, unless only its metadata was read.
    #[serde(skip)]
    pub object: Option<Packed>,
}

/// One entry of `metadata.ownerReferences`.
#[derive(Clone, Debug, Default, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub struct OwnerReference {
    pub api_version: String,
    pub kind: String,
    pub name: String,
    pub uid: String,
    pub controller: Option<bool>,
}

impl Dependent {
    /// Returns the metadata of an object, or `None` if it has no owner.
    #[must_use]
    pub fn of(object: &Value) -> Option<Self> {
        Self::deserialize(object.get("metadata")?).ok().filter(Self::has_owner)
    }

    /// Like [`Self::of`], but skips the rest of the JSON text, which is mostly `managedFields`.
    pub(super) fn from_json(text: &str) -> Option<Self> {
        #[derive(Deserialize)]
        struct PartialObject {
            metadata: Dependent,
        }
        serde_json::from_str(text).ok().map(|object: PartialObject| object.metadata).filter(Self::has_owner)
    }

    const fn has_owner(&self) -> bool {
        !self.owner_references.is_empty()
    }
}

impl OwnerReference {
    /// Returns the owner's API group, which is empty for the core group.
    #[must_use]
    pub fn group(&self) -> &str {
        self.api_version.split_once('/').map_or("", |(group, _)| group)
    }
}
