//! Admits what the planner stores for a project: larger manifests, and more Applications on a cluster.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
};

use windlass_formats::fair::{Contention, FairShare};
use windlass_hub_core::{
    apply::ASSIGNMENTS_PER_CLUSTER_MAX,
    state::{ObjectKey, State},
};
use windlass_model::ids::{Digest, NamespacedName};

use super::{Amounts, QuotaExceeded, Quotas, StoredContent, add, usage};

/// The last places for Applications on a cluster with several projects. They go to the projects that have few.
const RESERVED_PLACES: usize = 50;

/// The room that a refused Application needs.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Room {
    Bytes { project: String, bytes: usize },
    Place { project: String, cluster: String },
}

/// The reason why an Application's new manifests or destination are not stored.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum Refusal {
    #[error("the new manifests are not stored: {0}")]
    Quota(QuotaExceeded),
    #[error(
        "project {project} has used up its share of the {ASSIGNMENTS_PER_CLUSTER_MAX} Applications of this cluster; the last \
         {RESERVED_PLACES} are reserved for projects that have few. Delete or merge some Applications"
    )]
    Place { project: String, cluster: String },
}

impl Refusal {
    #[must_use]
    pub fn room(&self) -> Room {
        match self {
            Self::Quota(exceeded) => Room::Bytes { project: exceeded.project.clone(), bytes: exceeded.requested },
            Self::Place { project, cluster } => Room::Place { project: project.clone(), cluster: cluster.clone() },
        }
    }
}

/// The use in one state, plus what has been admitted since. Admitting the same Application again takes nothing more.
#[derive(Debug)]
pub struct Admission {
    state: Arc<State>,
    quotas: Option<Quotas>,
    used: Option<BTreeMap<String, Amounts>>,
    grown: BTreeSet<(NamespacedName, Digest)>,
    /// The Applications of each project, by the UID of their Cluster.
    places: BTreeMap<String, FairShare>,
    placed: BTreeSet<NamespacedName>,
}

impl Admission {
    #[must_use]
    pub const fn new(state: Arc<State>) -> Self {
        Self {
            state,
            quotas: None,
            used: None,
            grown: BTreeSet::new(),
            places: BTreeMap::new(),
            placed: BTreeSet::new(),
        }
    }

    /// Admits a bundle in place of an Application's target.
    ///
    /// # Errors
    /// Fails if the bundle is larger than the target by more than the project's quota has left.
    pub fn admit_bundle(
        &mut self,
        content: &dyn StoredContent,
        (name, project): (&NamespacedName, &str),
        bundle: Digest,
    ) -> Result<(), Refusal> {
        let target = self.state.assignment(name).and_then(|it| Some(it.target.as_ref()?.digest));
        if target == Some(bundle)
            || !self.quotas().limits_bytes(project)
            || self.grown.contains(&(name.clone(), bundle))
        {
            return Ok(());
        }
        let bytes = content.bundle_bytes(&bundle).saturating_sub(target.map_or(0, |it| content.bundle_bytes(&it)));
        self.check_bytes(content, project, bytes).map_err(Refusal::Quota)?;
        add(self.used_by(content, project), [0, 0, bytes]);
        self.grown.insert((name.clone(), bundle));
        Ok(())
    }

    /// Admits an Application to the Cluster with this UID.
    ///
    /// # Errors
    /// Fails if the Application is new there, and only places that are reserved for other projects are left.
    pub fn admit_to_cluster(&mut self, (name, project): (&NamespacedName, &str), cluster: &str) -> Result<(), Refusal> {
        if self.state.assignment(name).is_some_and(|it| it.cluster == cluster)
            || self.state.on_agent(name).is_some_and(|it| it.cluster == cluster)
            || self.placed.contains(name)
        {
            return Ok(());
        }
        if !self.has_place(project, cluster) {
            return Err(Refusal::Place { project: project.to_owned(), cluster: cluster.to_owned() });
        }
        self.places(cluster).take(project, 1);
        self.placed.insert(name.clone());
        Ok(())
    }

    /// Returns whether a refused Application would be admitted now.
    pub fn has_room(&mut self, content: &dyn StoredContent, room: &Room) -> bool {
        match room {
            Room::Bytes { project, bytes } => self.check_bytes(content, project, *bytes).is_ok(),
            Room::Place { project, cluster } => self.has_place(project, cluster),
        }
    }

    fn has_place(&mut self, project: &str, cluster: &str) -> bool {
        let places = self.places(cluster);
        // `State::apply` enforces the total.
        let is_alone = places.used_by(project) + places.free() >= ASSIGNMENTS_PER_CLUSTER_MAX;
        is_alone || places.free() == 0 || places.available(project, Contention::Shared) > 0
    }

    fn places(&mut self, cluster: &str) -> &mut FairShare {
        let state = &self.state;
        self.places.entry(cluster.to_owned()).or_insert_with(|| {
            let mut places = FairShare::with_reserve(ASSIGNMENTS_PER_CLUSTER_MAX, RESERVED_PLACES);
            let assigned =
                state.assignments_of(cluster).filter_map(|(it, _)| state.object(&ObjectKey::application(it)));
            assigned.for_each(|record| places.take(record.project(), 1));
            places
        })
    }

    fn check_bytes(&mut self, content: &dyn StoredContent, project: &str, bytes: usize) -> Result<(), QuotaExceeded> {
        let used = *self.used_by(content, project);
        self.quotas().check(project, used, [0, 0, bytes])
    }

    fn used_by(&mut self, content: &dyn StoredContent, project: &str) -> &mut Amounts {
        self.used.get_or_insert_with(|| usage(&self.state, content)).entry(project.to_owned()).or_default()
    }

    fn quotas(&mut self) -> &Quotas {
        self.quotas.get_or_insert_with(|| Quotas::of(&self.state))
    }
}
