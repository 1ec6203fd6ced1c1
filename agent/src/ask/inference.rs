//! Infers the owners that no owner reference names, as Argo CD does.
//!
//! Invariant: an inferred owner only makes an object visible. Kubernetes does not delete the object with that owner, and a
//! request cannot change the object.

use serde_json::Value;
use windlass_engine::Packed;
use windlass_formats::json;
use windlass_model::manifest::{self, ResourceKey};

use crate::cluster::Dependent;

pub(super) const CLAIM: (&str, &str) = ("", "PersistentVolumeClaim");
const STATEFUL_SET: (&str, &str) = ("apps", "StatefulSet");
const SERVICE_ACCOUNT: (&str, &str) = ("", "ServiceAccount");
const OPERATOR_GROUP: (&str, &str) = ("operators.coreos.com", "OperatorGroup");

/// A value that an object and its inferred owner in the same namespace share.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum OwnerHint {
    /// `TEMPLATE-STATEFULSET`, which is the name of a claim without its ordinal.
    ClaimPrefix(String),
    ServiceAccount {
        name: String,
        uid: String,
    },
    OperatorGroup(String),
}

impl OwnerHint {
    /// Returns the hint at the owner of an object with this group and kind.
    pub(super) fn of_dependent(kind: (&str, &str), dependent: &Dependent) -> Option<Self> {
        let annotations = dependent.annotations.as_deref();
        match kind {
            CLAIM => {
                let (prefix, ordinal) = dependent.name.rsplit_once('-')?;
                ordinal.parse::<u32>().is_ok().then(|| Self::ClaimPrefix(prefix.to_owned()))
            }
            ("", "Secret") => Some(Self::ServiceAccount {
                name: annotations?.service_account_name.clone()?,
                uid: annotations?.service_account_uid.clone()?,
            }),
            ("operators.coreos.com", "ClusterServiceVersion") => {
                annotations?.operator_group.clone().map(Self::OperatorGroup)
            }
            _ => None,
        }
    }

    /// Returns the hints that the dependents of an object have. A StatefulSet has none unless its content was read.
    pub(super) fn of_owner(key: &ResourceKey, uid: &str, content: Option<&Packed>) -> Vec<Self> {
        match (key.group.as_str(), key.kind.as_str()) {
            STATEFUL_SET => {
                let object = content.map(Packed::parse).unwrap_or_default();
                let templates = json::at(&object, &["spec", "volumeClaimTemplates"]).and_then(Value::as_array);
                let prefix = |template: &Value| Self::ClaimPrefix(format!("{}-{}", manifest::name(template), key.name));
                templates.into_iter().flatten().map(prefix).collect()
            }
            SERVICE_ACCOUNT => vec![Self::ServiceAccount { name: key.name.clone(), uid: uid.to_owned() }],
            OPERATOR_GROUP => vec![Self::OperatorGroup(key.name.clone())],
            _ => Vec::new(),
        }
    }

    /// Returns the objects that may be the owner. Both parts of a claim's prefix can contain hyphens.
    pub(super) fn candidates(&self, namespace: &str) -> Vec<ResourceKey> {
        let key = |(group, kind): (&str, &str), name: &str| {
            let [group, kind, namespace, name] = [group, kind, namespace, name].map(str::to_owned);
            ResourceKey { group, kind, namespace, name }
        };
        match self {
            Self::ClaimPrefix(prefix) => {
                let names = prefix.match_indices('-').filter_map(|(position, _)| prefix.get(position + 1..));
                names.map(|name| key(STATEFUL_SET, name)).collect()
            }
            Self::ServiceAccount { name, .. } => vec![key(SERVICE_ACCOUNT, name)],
            Self::OperatorGroup(name) => vec![key(OPERATOR_GROUP, name)],
        }
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    fn is_inferred(owner: &Value, object: &Value) -> bool {
        let (key, owner_key) = (ResourceKey::of(object), ResourceKey::of(owner));
        let hint = Dependent::of(object).and_then(|it| OwnerHint::of_dependent((&key.group, &key.kind), &it));
        let hints = OwnerHint::of_owner(&owner_key, "1", Some(&Packed::of(owner)));
        hint.is_some_and(|hint| hints.contains(&hint) && hint.candidates("").contains(&owner_key))
    }

    #[test]
    fn owners_are_inferred_from_names_and_annotations() {
        let object = |version: &str, kind: &str, name: &str, annotations: Value| json!({"apiVersion": version, "kind": kind, "metadata": {"name": name, "annotations": annotations}});
        let mut set = object("apps/v1", "StatefulSet", "main-db", Value::Null);
        set["spec"] = json!({"volumeClaimTemplates": [{"metadata": {"name": "wal-data"}}]});
        let claim = |name: &str| object("v1", "PersistentVolumeClaim", name, Value::Null);
        assert!(is_inferred(&set, &claim("wal-data-main-db-12")));
        assert!(!is_inferred(&set, &claim("wal-data-main-db-copy")) && !is_inferred(&set, &claim("logs-main-db-0")));

        let account = object("v1", "ServiceAccount", "robot", Value::Null);
        let token = |uid: &str| {
            let named =
                json!({"kubernetes.io/service-account.name": "robot", "kubernetes.io/service-account.uid": uid});
            object("v1", "Secret", "token", named)
        };
        assert!(is_inferred(&account, &token("1")) && !is_inferred(&account, &token("2")));

        let group = object("operators.coreos.com/v1", "OperatorGroup", "all", Value::Null);
        let member =
            |kind: &str| object("operators.coreos.com/v1alpha1", kind, "a", json!({"olm.operatorGroup": "all"}));
        assert!(is_inferred(&group, &member("ClusterServiceVersion")) && !is_inferred(&group, &member("InstallPlan")));
    }
}
