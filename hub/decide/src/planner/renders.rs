//! The planner's committed results, from which the rollout controller builds rollouts.
//!
//! They exist only in the leader's memory. A new leader starts with none and plans every Application again.

mod claims;
mod consistency;
mod results;

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
};

use rpds::RedBlackTreeMapSync;
use windlass_hub_core::state::{ObjectKey, ObjectRecord, Owner, State};
use windlass_model::{
    ids::{Digest, NamespacedName},
    resource::Kind,
};
use windlass_rollout::{Inputs, PinnedRevision, Recipe, ReleaseSpec, Render};

pub use self::results::{ApplicationRender, SetOutcome, SetRender};

/// The maximum size of a recipe. It is stored in a Raft log entry, which is limited to 1 MiB.
const RECIPE_BYTES_MAX: usize = 512 << 10;

/// The newest render of each Application and the newest generator run of each ApplicationSet. Cheap to clone.
#[derive(Clone, Debug, Default)]
pub struct Renders {
    applications: RedBlackTreeMapSync<NamespacedName, ApplicationRender>,
    /// The ApplicationSets, keyed by UID.
    sets: RedBlackTreeMapSync<String, SetRender>,
    /// For each parent, its target and the Applications and ApplicationSets in it.
    children: RedBlackTreeMapSync<ObjectKey, (Digest, BTreeSet<ObjectKey>)>,
    /// For each parent, the objects in `children` that it may not take over.
    denied: BTreeMap<ObjectKey, BTreeSet<ObjectKey>>,
    /// Whether `children` covers the newest commit of every parent.
    knows_children: bool,
    /// Whether an ApplicationSet is being generated in the background, or waits for that.
    has_unfinished_sets: bool,
    /// The revisions that were recorded last. Consecutive Applications usually have the same, and share this copy.
    last_revisions: Arc<[PinnedRevision]>,
    /// The spec that was recorded last, which is shared in the same way.
    last_spec: Arc<ReleaseSpec>,
    changes: u64,
}

impl Renders {
    /// Returns the result for an Application's current spec.
    #[must_use]
    pub fn render(&self, name: &NamespacedName, record: &ObjectRecord) -> Render {
        match self.current(name, record) {
            Some(known) => known.version.clone().map_or(Render::Failed, Render::Done),
            None => Render::Pending,
        }
    }

    /// Returns whether `render` equals an Application's recorded result, apart from the commit that it was rendered at.
    pub(super) fn confirms(&self, name: &NamespacedName, render: &ApplicationRender) -> bool {
        let Some(known) = self.applications.get(name) else { return false };
        let mut render = render.clone();
        if render.spec_inputs != known.spec_inputs {
            render.set_spec_inputs(&known.spec_inputs);
        }
        if let (Some(version), Some(known)) = (render.version.as_mut(), &known.version) {
            Arc::make_mut(version).bundle.revision.clone_from(&known.bundle.revision);
        }
        render.version == known.version
    }

    /// Returns whether an Application was last rendered while it was paused.
    #[must_use]
    pub fn is_unstored(&self, name: &NamespacedName) -> bool {
        self.applications.get(name).is_some_and(|known| known.is_unstored)
    }

    /// Returns the commits at which an Application was last planned.
    #[must_use]
    pub fn revisions(&self, name: &NamespacedName) -> Arc<[PinnedRevision]> {
        self.applications.get(name).map(|known| Arc::clone(&known.revisions)).unwrap_or_default()
    }

    /// Returns the data from which the Applications of an ApplicationSet can be rendered again as they are now.
    ///
    /// Returns `None` for other owners, if the recipe is too large, and while the Applications do not match the
    /// ApplicationSet's spec. A reference that resolves to two commits is not pinned.
    #[must_use]
    pub fn recipe(&self, state: &State, owner: &Owner, applications: &[NamespacedName]) -> Option<Recipe> {
        let record = state.object(&owner.key).filter(|_| owner.key.kind == Kind::ApplicationSet)?;
        let set = self.sets.get(&record.uid)?;
        let spec = set.spec.as_deref()?;
        let rendered = applications.iter().filter_map(|name| self.applications.get(name));
        let mut all: BTreeSet<&PinnedRevision> = set.revisions.iter().collect();
        all.extend(rendered.flat_map(|known| known.revisions.iter()));
        let all: Vec<&PinnedRevision> = all.into_iter().collect();
        let revisions = all.chunk_by(|left, right| is_same_reference(left, right)).filter_map(|pins| match pins {
            [only] => Some((*only).clone()),
            _ => None,
        });
        let revisions: Vec<PinnedRevision> = revisions.collect();
        let size = |pin: &PinnedRevision| pin.repository.len() + pin.reference.len() + pin.resolved.len();
        let bytes = spec.len() + revisions.iter().map(size).sum::<usize>();
        (bytes <= RECIPE_BYTES_MAX).then(|| Recipe { spec: spec.to_owned(), revisions })
    }

    /// Returns a counter that increases with every change, so that an unchanged value need not be published.
    #[must_use]
    pub const fn changes(&self) -> u64 {
        self.changes
    }

    /// Records the result of planning an Application. Call this only after its changes are committed.
    pub fn record(&mut self, name: &NamespacedName, record: &ObjectRecord, mut render: ApplicationRender) {
        let set = record.owners.iter().find_map(|uid| self.sets.get(uid));
        if let Some(inputs) = set.and_then(|set| set.inputs.get(&name.name)) {
            render.set_spec_inputs(inputs);
        }
        if render.revisions == self.last_revisions {
            render.revisions = Arc::clone(&self.last_revisions);
        } else {
            self.last_revisions = Arc::clone(&render.revisions);
        }
        if let Some(spec) = render.version.as_mut().and_then(|version| Arc::make_mut(version).extension.spec.as_mut()) {
            if *spec == self.last_spec {
                *spec = Arc::clone(&self.last_spec);
            } else {
                self.last_spec = Arc::clone(spec);
            }
        }
        if self.applications.get(name) != Some(&render) {
            self.applications.insert_mut(name.clone(), render);
            self.changes += 1;
        }
    }

    /// Records that an Application must be planned again. Its last result stays available.
    pub fn defer(&mut self, name: &NamespacedName) {
        if self.applications.get(name).is_some_and(|known| !known.is_waiting)
            && let Some(known) = self.applications.get_mut(name)
        {
            known.is_waiting = true;
            self.changes += 1;
        }
    }

    /// Records that an Application's result also applies at a new commit, which changes no file that it read.
    pub fn advance(&mut self, name: &NamespacedName, revision: &PinnedRevision) {
        let Some(known) = self.applications.get_mut(name) else { return };
        let advanced =
            || known.revisions.iter().map(|own| if is_same_reference(own, revision) { revision } else { own });
        if !advanced().eq(self.last_revisions.iter()) {
            self.last_revisions = advanced().cloned().collect();
        }
        self.changes += u64::from(known.revisions != self.last_revisions);
        known.revisions = Arc::clone(&self.last_revisions);
    }

    /// Removes the result of a deleted Application.
    pub fn remove(&mut self, name: &NamespacedName) {
        self.changes += u64::from(self.applications.remove_mut(name));
    }

    /// Removes the results of all deleted Applications.
    pub fn remove_deleted_applications(&mut self, state: &State) {
        let is_deleted =
            |name: &&NamespacedName| state.object(&ObjectKey::application(name)).is_none_or(|it| it.deleting);
        let deleted: Vec<NamespacedName> = self.applications.keys().filter(is_deleted).cloned().collect();
        deleted.iter().for_each(|name| self.remove(name));
    }

    /// Removes the results of all deleted ApplicationSets.
    pub fn remove_deleted_sets(&mut self, state: &State) {
        let deleted = self.sets.iter().filter(|(uid, set)| state.object(&set.key).is_none_or(|it| it.uid != **uid));
        for uid in deleted.map(|(uid, _)| uid.clone()).collect::<Vec<_>>() {
            self.changes += u64::from(self.sets.remove_mut(&uid));
        }
    }

    /// Records a generator run. `state` must contain the run's writes, unless the outcome is [`SetOutcome::Incomplete`].
    pub fn record_set(&mut self, state: &State, mut set: SetRender, outcome: SetOutcome) {
        set.state_revision = state.meta().revision;
        set.is_waiting = outcome == SetOutcome::Incomplete;
        self.attribute_dropped(state, &mut set);
        if outcome == SetOutcome::NotApplied {
            // The stored Applications are still those of an earlier run.
            set.spec = None;
            set.inputs = self.sets.get(&set.uid).map(|known| Arc::clone(&known.inputs)).unwrap_or_default();
        }
        // An Application whose spec stays the same is not planned again, although its inputs may have changed.
        let mut key = ObjectKey::new(Kind::Application, set.key.name.namespace.as_str(), "");
        for (name, inputs) in set.inputs.iter() {
            key.name.name.clone_from(name);
            self.update_spec_inputs(state, &key, &set.uid, inputs);
        }
        self.sets.insert_mut(set.uid.clone(), set);
        self.changes += 1;
    }

    fn update_spec_inputs(&mut self, state: &State, key: &ObjectKey, set: &String, inputs: &Inputs) {
        let Some(known) = self.applications.get(&key.name).filter(|known| known.spec_inputs != *inputs) else { return };
        if state.object(key).is_some_and(|record| known.is_of(record) && record.owners.contains(set))
            && let Some(known) = self.applications.get_mut(&key.name)
        {
            known.set_spec_inputs(inputs);
        }
    }

    fn current(&self, name: &NamespacedName, record: &ObjectRecord) -> Option<&ApplicationRender> {
        self.applications.get(name).filter(|known| known.is_of(record))
    }
}

fn is_same_reference(left: &PinnedRevision, right: &PinnedRevision) -> bool {
    left.repository == right.repository && left.reference == right.reference
}
