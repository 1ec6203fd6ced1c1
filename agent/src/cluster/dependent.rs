//! The identity and the owner references of an object, from which resource trees are built.

use serde::Deserialize;
use serde_json::Value;
use windlass_engine::Packed;
use windlass_model::manifest;

/// An object that has owner references, or whose owner may be inferred from its name or annotations.
#[derive(Clone, Debug, Default, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub struct Dependent {
    pub namespace: String,
    pub name: String,
    pub uid: String,
    /// The time in RFC 3339 format.
    pub creation_timestamp: Option<String>,
    pub owner_references: Vec<OwnerReference>,
    pub annotations: Option<Box<OwnerAnnotations>>,
    /// The whole object, unless only its metadata was read.
    #[serde(skip)]
    pub object: Option<Packed>,
}

/// The annotations that name an owner.
#[derive(Clone, Debug, Default, PartialEq, Eq, Deserialize)]
#[serde(default)]
pub struct OwnerAnnotations {
    #[serde(rename = "kubernetes.io/service-account.name")]
    pub service_account_name: Option<String>,
    #[serde(rename = "kubernetes.io/service-account.uid")]
    pub service_account_uid: Option<String>,
    #[serde(rename = "olm.operatorGroup")]
    pub operator_group: Option<String>,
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
    /// Returns the metadata of an object, or `None` if it cannot have an owner.
    #[must_use]
    pub fn of(object: &Value) -> Option<Self> {
        Self::deserialize(object.get("metadata")?).ok()?.if_owned(manifest::kind(object))
    }

    /// Like [`Self::of`], but skips the rest of the JSON text, which is mostly `managedFields`.
    pub(super) fn from_json(kind: &str, text: &str) -> Option<Self> {
        #[derive(Deserialize)]
        struct PartialObject {
            metadata: Dependent,
        }
        serde_json::from_str::<PartialObject>(text).ok()?.metadata.if_owned(kind)
    }

    fn if_owned(mut self, kind: &str) -> Option<Self> {
        self.annotations.take_if(|annotations| **annotations == OwnerAnnotations::default());
        let is_inferable = self.annotations.is_some() || kind == "PersistentVolumeClaim";
        (is_inferable || !self.owner_references.is_empty()).then_some(self)
    }
}

impl OwnerReference {
    /// Returns the owner's API group, which is empty for the core group.
    #[must_use]
    pub fn group(&self) -> &str {
        self.api_version.split_once('/').map_or("", |(group, _)| group)
    }
}
