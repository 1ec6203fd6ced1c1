//! The desired state that users have declared in Git and in the hub's API, and the values that it puts in the clusters.
//!
//! Every edit uses a value that no earlier edit has used, so a value in a cluster identifies the edit that it came from.

use std::{
    collections::{BTreeMap, BTreeSet},
    fmt,
};

use crate::worker::PodSpec;

/// The cluster of the first step. Its tenant has the same name.
pub(crate) const STAGING: &str = "staging";
/// The production cluster whose tenant is never removed alone, so that every shared change has a production step.
pub(crate) const EAST: &str = "east";
/// The clusters that exist from the start. Each has a tenant of the same name.
pub(crate) const FIRST_CLUSTERS: [&str; 3] = [STAGING, EAST, "west"];
/// The suffix of an image that never becomes ready.
pub(crate) const BROKEN: &str = "-broken";
/// The suffix of an image that becomes ready only in the cluster [`STAGING`].
pub(crate) const BROKEN_IN_PRODUCTION: &str = "-broken-in-production";
/// The suffix of an image that becomes ready everywhere except in the cluster `west`.
pub(crate) const BROKEN_IN_WEST: &str = "-broken-in-west";
/// The suffix of an image that becomes ready, but fails the check of its cluster.
pub(crate) const BROKEN_FOR_USERS: &str = "-broken-for-users";

/// The prefix of the names of the stores and of their ApplicationSets.
pub(crate) const STORE_PREFIX: &str = "store-";

/// The way in which the Applications of the shop are created and get their policy.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Shape {
    /// One ApplicationSet with a file for each tenant.
    TenantFiles,
    /// One ApplicationSet that selects clusters by a label.
    Clusters,
    /// Like `Clusters`, with RollingSync steps and deletion in reverse order.
    RollingSync,
    /// One ApplicationSet for each environment, under the project's policy.
    SetPerEnvironment,
    /// Children of an app-of-apps, under the project's policy.
    Children,
}

/// The structure of the repository, which is fixed for an episode.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Layout {
    pub(crate) shape: Shape,
    /// Whether an app-of-apps deploys the specs from Git. Otherwise, users apply them.
    pub(crate) has_parent: bool,
    /// Whether each Application depends on a database Application in its cluster.
    pub(crate) has_database: bool,
    /// Whether the chart runs its main image in a `PreSync` hook, which fails if the image is broken.
    pub(crate) has_hook: bool,
    /// Whether there are [stores](Store).
    pub(crate) has_stores: bool,
}

impl Layout {
    /// Returns the layout with all optional Applications and resources.
    pub(crate) const fn complete(shape: Shape, has_parent: bool) -> Self {
        Self { shape, has_parent, has_database: true, has_hook: true, has_stores: true }
    }

    /// Returns whether the tenants are listed in Git. Otherwise, each cluster with a label is a tenant.
    pub(crate) const fn lists_tenants(self) -> bool {
        match self.shape {
            Shape::TenantFiles | Shape::SetPerEnvironment | Shape::Children => true,
            Shape::Clusters | Shape::RollingSync => false,
        }
    }
}

/// One version of the desired state.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Blueprint {
    /// The image of the chart's main Deployment.
    pub(crate) web: String,
    pub(crate) replicas: u64,
    pub(crate) has_claim: bool,
    /// The content of the chart's ConfigMap.
    pub(crate) settings: Option<String>,
    /// The Pod of the chart's Deployment `worker`, which gets the generated edits.
    pub(crate) worker: PodSpec,
    pub(crate) database: String,
    /// The store whose manifests contain the volume.
    pub(crate) volume_owner: Store,
    /// The content of a file that no Application reads.
    pub(crate) notes: u64,
    pub(crate) is_renderable: bool,
    /// Whether the ApplicationSets of the shop exist.
    pub(crate) has_sets: bool,
    pub(crate) spec: Spec,
    pub(crate) tenants: BTreeMap<String, Tenant>,
}

/// The fields that all Applications of the shop have in common.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Spec {
    /// The image of a second Deployment, as a Helm value.
    pub(crate) side: String,
    /// The suffix of the destination namespace.
    pub(crate) namespace: u64,
    pub(crate) prunes: bool,
    pub(crate) heals: bool,
    pub(crate) ignores_replicas: bool,
    pub(crate) target_revision: &'static str,
    pub(crate) sync_option: &'static str,
    pub(crate) retries: u64,
    pub(crate) history_limit: u64,
    pub(crate) namespace_label: u64,
}

/// The settings of one Application.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Tenant {
    pub(crate) cluster: String,
    /// The image of a Deployment that only this tenant's settings determine.
    pub(crate) own: String,
}

/// One of the Applications next to the shop that pass one volume among themselves.
///
/// Each store belongs to a group. Under a parent, a group is a sync wave. Otherwise, it is an ApplicationSet with the
/// shop's policy. Each group has one permanent store, and any other store exists only while it owns the volume.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Store {
    pub(crate) number: u64,
    /// The group, which is 0 or 1.
    pub(crate) group: u64,
}

impl Store {
    pub(crate) const PERMANENT: [Self; 2] = [Self { number: 0, group: 0 }, Self { number: 1, group: 1 }];
    pub(crate) const FIRST_OWNER: Self = Self { number: 2, group: 0 };

    pub(crate) fn all(blueprint: &Blueprint) -> BTreeSet<Self> {
        Self::PERMANENT.into_iter().chain([blueprint.volume_owner]).collect()
    }

    pub(crate) fn name(self) -> String {
        format!("{STORE_PREFIX}{}", self.number)
    }
}

/// A value that the story follows in the clusters.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Field {
    Web,
    Replicas,
    Side,
    Own,
    Claim,
    Settings,
    /// The whole Pod of the worker.
    Worker,
    Database,
    Volume,
}

impl Field {
    /// The fields of an Application of the shop.
    pub(crate) const OF_SHOP: [Self; 7] =
        [Self::Web, Self::Replicas, Self::Side, Self::Own, Self::Claim, Self::Settings, Self::Worker];

    /// Returns the name of the object that has the field. Objects of different kinds have different names.
    pub(crate) const fn object(self) -> &'static str {
        match self {
            Self::Web | Self::Replicas => "web",
            Self::Side => "side",
            Self::Own => "own",
            Self::Claim => "data",
            Self::Settings => "settings",
            Self::Worker => "worker",
            Self::Database => "database",
            Self::Volume => "volume",
        }
    }

    pub(crate) const fn is_image(self) -> bool {
        matches!(self, Self::Web | Self::Side | Self::Own | Self::Database)
    }
}

/// One field in one namespace of one cluster. The namespace is named `TENANT-NUMBER`.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Slot {
    pub(crate) cluster: String,
    pub(crate) tenant: String,
    pub(crate) namespace: u64,
    pub(crate) field: Field,
}

impl Slot {
    /// Returns the slot of `field` in `namespace`, or `None` if the story does not deploy to that namespace.
    pub(crate) fn within(cluster: &str, namespace: &str, field: Field) -> Option<Self> {
        let (tenant, number) = namespace.rsplit_once('-')?;
        Some(Self { cluster: cluster.to_owned(), tenant: tenant.to_owned(), namespace: number.parse().ok()?, field })
    }

    /// Returns the slot of the database image in `cluster`.
    pub(crate) fn database(cluster: &str) -> Self {
        Self { cluster: cluster.to_owned(), tenant: "database".to_owned(), namespace: 0, field: Field::Database }
    }

    pub(crate) fn with(&self, field: Field) -> Self {
        Self { field, ..self.clone() }
    }
}

impl fmt::Display for Slot {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(formatter, "{}/{}-{} {:?}", self.cluster, self.tenant, self.namespace, self.field)
    }
}

impl Blueprint {
    /// Returns the version with which an episode starts.
    pub(crate) fn first() -> Self {
        let tenant = |name: &str| (name.to_owned(), Tenant { cluster: name.to_owned(), own: "own:0".to_owned() });
        Self {
            web: "web:0".to_owned(),
            replicas: 1,
            has_claim: true,
            settings: Some("settings:0".to_owned()),
            worker: PodSpec::first(),
            database: "database:0".to_owned(),
            volume_owner: Store::FIRST_OWNER,
            notes: 0,
            is_renderable: true,
            has_sets: true,
            spec: Spec {
                side: "side:0".to_owned(),
                namespace: 0,
                prunes: true,
                heals: true,
                ignores_replicas: false,
                target_revision: "main",
                sync_option: "Validate=true",
                retries: 5,
                history_limit: 10,
                namespace_label: 0,
            },
            tenants: FIRST_CLUSTERS.into_iter().map(tenant).collect(),
        }
    }

    /// Returns the value that this version renders for the slot's tenant, even if it has no such Application. A cluster
    /// that joins later can get this version.
    pub(crate) fn rendered(&self, slot: &Slot) -> Option<String> {
        match slot.field {
            Field::Web => Some(self.web.clone()),
            Field::Replicas => Some(self.replicas.to_string()),
            Field::Side => Some(self.spec.side.clone()),
            Field::Own => Some(self.tenants.get(&slot.tenant).map_or("own:0", |tenant| &tenant.own).to_owned()),
            Field::Claim => self.has_claim.then(|| "present".to_owned()),
            Field::Settings => self.settings.clone(),
            Field::Worker => Some(self.worker.version()),
            Field::Database => Some(self.database.clone()),
            Field::Volume => Some("present".to_owned()),
        }
    }

    pub(crate) fn has_application(&self, tenant: &str) -> bool {
        self.has_sets && self.tenants.contains_key(tenant)
    }

    /// Returns the value that the slot has when this version is fully deployed and pruned.
    pub(crate) fn wanted(&self, slot: &Slot) -> Option<String> {
        self.rendered(slot).filter(|_| self.has_application(&slot.tenant) && self.spec.namespace == slot.namespace)
    }

    /// Returns the slots of all Applications of the shop.
    pub(crate) fn slots(&self) -> impl Iterator<Item = Slot> {
        self.tenants.keys().filter_map(|name| self.slot(name)).flat_map(|slot| Field::OF_SHOP.map(|it| slot.with(it)))
    }

    /// Returns the slot of a tenant's main image.
    pub(crate) fn slot(&self, tenant: &str) -> Option<Slot> {
        let cluster = self.tenants.get(tenant).filter(|_| self.has_sets)?.cluster.clone();
        Some(Slot { cluster, tenant: tenant.to_owned(), namespace: self.spec.namespace, field: Field::Web })
    }

    /// Returns whether an image that all tenants depend on is broken.
    pub(crate) fn has_broken_shared_image(&self) -> bool {
        [&self.web, &self.spec.side, &self.database].into_iter().any(|image| image.contains(BROKEN))
    }
}

/// Returns whether `image` never becomes ready in `cluster`.
pub(crate) fn is_broken(image: &str, cluster: &str) -> bool {
    image.ends_with(BROKEN)
        || (image.ends_with(BROKEN_IN_PRODUCTION) && cluster != STAGING)
        || (image.ends_with(BROKEN_IN_WEST) && cluster == "west")
}

/// Returns the name of a tenant's Application.
pub(crate) fn application(tenant: &str) -> String {
    format!("shop-{tenant}")
}

/// Returns the tenant of an Application of the shop, which may be named with its namespace.
pub(crate) fn tenant_of(application: &str) -> Option<&str> {
    application.trim_start_matches("argocd/").strip_prefix("shop-")
}
