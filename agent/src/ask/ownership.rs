//! Follows owner references downwards through listed objects. It performs no I/O.

use std::{
    collections::{BTreeMap, BTreeSet, VecDeque},
    sync::Arc,
};

use windlass_model::{manifest::ResourceKey, permitted::Permitted};
use windlass_protocol::ask::TreeOwner;

use crate::cluster::{Dependent, ResourceType};

/// The objects of one kind in one namespace, or in the whole cluster if the namespace is empty.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Collection {
    pub(super) resource: ResourceType,
    pub(super) namespace: String,
}

/// The objects with owners that each collection has.
pub(super) type Listings = BTreeMap<Collection, Arc<[Dependent]>>;

/// An object that a root owns, directly or through other objects.
#[derive(Debug)]
pub(super) struct Descendant {
    pub(super) resource: ResourceType,
    pub(super) dependent: Dependent,
    pub(super) owner: TreeOwner,
}

impl Descendant {
    pub(super) fn key(&self) -> ResourceKey {
        key_of(&self.resource, &self.dependent)
    }

    pub(super) fn collection(&self) -> Collection {
        Collection { resource: self.resource.clone(), namespace: self.dependent.namespace.clone() }
    }
}

fn key_of(resource: &ResourceType, dependent: &Dependent) -> ResourceKey {
    ResourceKey {
        group: resource.group.clone(),
        kind: resource.kind.clone(),
        namespace: dependent.namespace.clone(),
        name: dependent.name.clone(),
    }
}

/// Returns each descendant of `roots` once, after its owner. An object that the project does not permit ends its branch.
pub(super) fn descendants(roots: &[TreeOwner], listings: &Listings, permitted: &Permitted) -> Vec<Descendant> {
    let mut by_owner: BTreeMap<&str, Vec<(&ResourceType, &Dependent)>> = BTreeMap::new();
    for (collection, dependents) in listings {
        for dependent in dependents.iter() {
            for owner in &dependent.owner_references {
                by_owner.entry(&owner.uid).or_default().push((&collection.resource, dependent));
            }
        }
    }
    let mut seen: BTreeSet<&str> = roots.iter().map(|root| root.uid.as_str()).collect();
    let (mut owners, mut found): (VecDeque<TreeOwner>, _) = (roots.iter().cloned().collect(), Vec::new());
    while let Some(owner) = owners.pop_front() {
        for (resource, dependent) in by_owner.remove(owner.uid.as_str()).unwrap_or_default() {
            let key = key_of(resource, dependent);
            // Kubernetes treats a reference to a namespaced owner in another namespace as invalid.
            let is_valid = owner.key.namespace.is_empty() || owner.key.namespace == key.namespace;
            if is_valid && permitted.check_key(&key).is_ok() && seen.insert(&dependent.uid) {
                owners.push_back(TreeOwner { key, uid: dependent.uid.clone() });
                let (resource, dependent, owner) = (resource.clone(), dependent.clone(), owner.clone());
                found.push(Descendant { resource, dependent, owner });
            }
        }
    }
    found
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::cluster::OwnerReference;

    /// Returns the names below the object `root`. Each object has a namespace, a name that is also its uid, and its owners.
    fn names_below(root_namespace: &str, objects: &[(&str, &str, &[&str])]) -> Vec<String> {
        let dependent = |&(namespace, name, owners): &(&str, &str, &[&str])| Dependent {
            namespace: namespace.to_owned(),
            name: name.to_owned(),
            uid: name.to_owned(),
            owner_references: owners
                .iter()
                .map(|&uid| OwnerReference { uid: uid.to_owned(), ..OwnerReference::default() })
                .collect(),
            ..Dependent::default()
        };
        let all = Collection { resource: ResourceType::default(), namespace: String::new() };
        let listings = Listings::from([(all, objects.iter().map(dependent).collect())]);
        let key = ResourceKey { namespace: root_namespace.to_owned(), ..ResourceKey::default() };
        let permitted = Permitted { namespaces: vec!["shop".to_owned(), "store".to_owned()], ..Permitted::default() };
        let found = descendants(&[TreeOwner { key, uid: "root".to_owned() }], &listings, &permitted);
        found.into_iter().map(|it| it.dependent.name).collect()
    }

    #[test]
    fn owners_come_first_and_a_cycle_ends() {
        let objects: [(_, _, &[&str]); 4] = [
            ("shop", "pod", &["other", "set"]),
            ("shop", "set", &["pod", "root"]),
            ("shop", "root", &["pod"]),
            ("shop", "stranger", &["other"]),
        ];
        assert_eq!(names_below("shop", &objects), ["set", "pod"]);
    }

    #[test]
    fn only_a_cluster_scoped_owner_reaches_other_permitted_namespaces() {
        let objects: [(_, _, &[&str]); 3] =
            [("shop", "near", &["root"]), ("store", "far", &["root"]), ("bank", "denied", &["root"])];
        assert_eq!(names_below("shop", &objects), ["near"]);
        assert_eq!(names_below("", &objects), ["near", "far"]);
    }
}
