//! Follows owner references and inferred owners downwards through listed objects. It performs no I/O.

use std::{
    collections::{BTreeMap, BTreeSet, VecDeque},
    sync::Arc,
};

use windlass_engine::{Metadata as _, Packed};
use windlass_model::{manifest::ResourceKey, permitted::Permitted};
use windlass_protocol::ask::TreeOwner;

use super::inference::OwnerHint;
use crate::cluster::{Dependent, ResourceType};

/// The objects of one kind in one namespace, or in the whole cluster if the namespace is empty.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Collection {
    pub(super) resource: ResourceType,
    pub(super) namespace: String,
}

/// The objects with owners that each collection has.
pub(super) type Listings = BTreeMap<Collection, Arc<[Dependent]>>;

/// An object whose dependents are searched for.
#[derive(Clone, Debug, Default)]
pub(super) struct Parent {
    pub(super) key: ResourceKey,
    pub(super) uid: String,
    pub(super) hints: Vec<OwnerHint>,
}

impl Parent {
    pub(super) fn of(object: &Packed) -> Self {
        Self::new(object.key(), object.uid(), Some(object))
    }

    fn new(key: ResourceKey, uid: &str, content: Option<&Packed>) -> Self {
        Self { hints: OwnerHint::of_owner(&key, uid, content), key, uid: uid.to_owned() }
    }
}

/// An object that a root owns, directly or through other objects.
#[derive(Debug)]
pub(super) struct Descendant {
    pub(super) resource: ResourceType,
    pub(super) dependent: Dependent,
    /// The owner. An inferred one has no uid, which tells the hub that its deletion leaves this object in place.
    pub(super) owner: TreeOwner,
}

impl Descendant {
    pub(super) fn key(&self) -> ResourceKey {
        key_of(&self.resource, &self.dependent)
    }

    pub(super) fn to_parent(&self) -> Parent {
        Parent::new(self.key(), &self.dependent.uid, self.dependent.object.as_ref())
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
pub(super) fn descendants(roots: &[Parent], listings: &Listings, permitted: &Permitted) -> Vec<Descendant> {
    let mut by_owner: BTreeMap<&str, Vec<(&ResourceType, &Dependent)>> = BTreeMap::new();
    let mut by_hint: BTreeMap<(String, OwnerHint), Vec<(&ResourceType, &Dependent)>> = BTreeMap::new();
    for (Collection { resource, .. }, dependents) in listings {
        for dependent in dependents.iter() {
            for owner in &dependent.owner_references {
                by_owner.entry(&owner.uid).or_default().push((resource, dependent));
            }
            if let Some(hint) = OwnerHint::of_dependent((&resource.group, &resource.kind), dependent) {
                by_hint.entry((dependent.namespace.clone(), hint)).or_default().push((resource, dependent));
            }
        }
    }
    let mut seen: BTreeSet<&str> = roots.iter().map(|root| root.uid.as_str()).collect();
    let (mut parents, mut found): (VecDeque<Parent>, _) = (roots.iter().cloned().collect(), Vec::new());
    // Hints wait until no owner reference is left, so that a real owner takes precedence.
    let mut hints: VecDeque<(ResourceKey, OwnerHint)> = VecDeque::new();
    loop {
        let (dependents, owner) = if let Some(Parent { key, uid, hints: own }) = parents.pop_front() {
            hints.extend(own.into_iter().map(|hint| (key.clone(), hint)));
            (by_owner.remove(uid.as_str()), TreeOwner { key, uid })
        } else if let Some((key, hint)) = hints.pop_front() {
            (by_hint.remove(&(key.namespace.clone(), hint)), TreeOwner { key, uid: String::new() })
        } else {
            return found;
        };
        for (resource, dependent) in dependents.unwrap_or_default() {
            let key = key_of(resource, dependent);
            // Kubernetes treats a reference to a namespaced owner in another namespace as invalid.
            let is_valid = owner.key.namespace.is_empty() || owner.key.namespace == key.namespace;
            if is_valid && permitted.check_key(&key).is_ok() && seen.insert(&dependent.uid) {
                let (resource, dependent, owner) = (resource.clone(), dependent.clone(), owner.clone());
                let descendant = Descendant { resource, dependent, owner };
                parents.push_back(descendant.to_parent());
                found.push(descendant);
            }
        }
    }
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
        let found = descendants(&[Parent { key, uid: "root".to_owned(), hints: Vec::new() }], &listings, &permitted);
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
    fn an_inferred_owner_has_no_uid_and_yields_to_a_reference() {
        let claim = |namespace: &str, name: &str, owner: Option<&str>| Dependent {
            namespace: namespace.to_owned(),
            name: name.to_owned(),
            uid: name.to_owned(),
            owner_references: Vec::from_iter(
                owner.map(|uid| OwnerReference { uid: uid.to_owned(), ..OwnerReference::default() }),
            ),
            ..Dependent::default()
        };
        let resource = ResourceType { kind: "PersistentVolumeClaim".to_owned(), ..ResourceType::default() };
        let claims = [
            claim("shop", "data-db-0", None),
            claim("shop", "data-db-1", Some("db")),
            claim("store", "data-db-2", None),
        ];
        let listings = Listings::from([(Collection { resource, namespace: String::new() }, Arc::from(claims))]);
        let key = ResourceKey { namespace: "shop".to_owned(), ..ResourceKey::default() };
        let root = Parent { key, uid: "db".to_owned(), hints: vec![OwnerHint::ClaimPrefix("data-db".to_owned())] };
        let permitted = Permitted { namespaces: vec!["shop".to_owned(), "store".to_owned()], ..Permitted::default() };
        let found = descendants(&[root], &listings, &permitted);
        let owners: Vec<_> = found.iter().map(|it| (it.dependent.name.as_str(), it.owner.uid.as_str())).collect();
        assert_eq!(owners, [("data-db-1", "db"), ("data-db-0", "")]);
    }

    #[test]
    fn only_a_cluster_scoped_owner_reaches_other_permitted_namespaces() {
        let objects: [(_, _, &[&str]); 3] =
            [("shop", "near", &["root"]), ("store", "far", &["root"]), ("bank", "denied", &["root"])];
        assert_eq!(names_below("shop", &objects), ["near"]);
        assert_eq!(names_below("", &objects), ["near", "far"]);
    }
}
