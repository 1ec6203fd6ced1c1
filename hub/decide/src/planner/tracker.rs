//! Decides which Applications each planning pass renders.
//!
//! An Application is planned again when its object, project, destination or commit changes. If many Applications use
//! one reference, a new commit is first compared with the previous one, and only the Applications that read a changed
//! path are rendered.

mod commits;
mod outcomes;
mod review;

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
};

use windlass_hub_core::{
    applications::is_skipped,
    cluster_modes::pause::PausedCluster,
    state::{ObjectKey, ObjectRecord, State},
};
use windlass_model::{
    ids::{Digest, NamespacedName, StateRevision},
    resource::Kind,
    sources,
};
use windlass_rollout::Render;

use self::outcomes::PlannedInputs;
pub use self::{
    outcomes::{PlanOutcome, PlannedSource, RemoteInput, RenderAttempt},
    review::{ReviewFinding, ReviewRound},
};
use super::{
    ApplicationRender, Applications, Renders,
    references::{RefSnapshot, SourceTypes},
    requests,
};

/// A state of a reference that many Applications share.
type SharedSnapshot<S> = Arc<RefSnapshot<<S as SourceTypes>::Commit>>;

/// The way in which an Application is planned.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Planning {
    Stored,
    /// The Application is paused and follows a policy. It is rendered only so that rollouts know which changes affect it.
    Unstored,
    /// The Application is paused, and is not rendered.
    Skipped,
}

/// A leader's record of the inputs that each Application was last planned with.
#[derive(Debug)]
pub struct Tracker<S: SourceTypes> {
    /// The committed results, for the rollout controller.
    pub renders: Renders,
    /// The values are boxed, because insertions in the order of names leave half of each node empty.
    planned: BTreeMap<NamespacedName, Box<PlannedInputs<S>>>,
    /// The digest of the projects, destinations and settings that Applications were last planned with. `None` forces
    /// all Applications to be planned again.
    context: Option<Digest>,
    /// The Applications whose planning is incomplete and must be retried in the next pass.
    incomplete: BTreeSet<NamespacedName>,
    /// The Applications that have failed the signature verification, by the URLs of their sources. Some may have passed since.
    unverified: BTreeMap<String, BTreeSet<NamespacedName>>,
    /// Whether such Applications were added to `incomplete` since the caller last took this flag.
    has_due_verifications: bool,
    /// The Applications that were paused when they were last planned.
    paused: BTreeSet<NamespacedName>,
    /// The state revision at which this hub became the leader. Objects that were written later are planned only after a
    /// fresh Git poll.
    led_from: Option<StateRevision>,
    /// For each new or modified Application, the time at which it started waiting for a fresh Git poll.
    fresh: BTreeMap<NamespacedName, S::Time>,
    /// The references in which this pass has found a new commit for an ApplicationSet's generators, by the set's UID.
    generated_from: BTreeMap<String, BTreeSet<S::Key>>,
    /// The state of each reference that all its Applications were planned with, or `None` if they differ.
    followed: BTreeMap<Arc<S::Key>, Option<SharedSnapshot<S>>>,
    /// The newest state of each reference, so that thousands of Applications share one copy.
    interned: BTreeMap<Arc<S::Key>, SharedSnapshot<S>>,
    /// The number of Applications on one reference from which two commits are compared.
    compared_min: usize,
}

impl<S: SourceTypes> Tracker<S> {
    /// Creates a tracker that has planned nothing. It compares two commits for `compared_min` or more Applications.
    #[must_use]
    pub fn new(compared_min: usize) -> Self {
        Self {
            renders: Renders::default(),
            planned: BTreeMap::new(),
            context: None,
            incomplete: BTreeSet::new(),
            unverified: BTreeMap::new(),
            has_due_verifications: false,
            paused: BTreeSet::new(),
            led_from: None,
            fresh: BTreeMap::new(),
            generated_from: BTreeMap::new(),
            followed: BTreeMap::new(),
            interned: BTreeMap::new(),
            compared_min,
        }
    }

    /// Starts a pass.
    pub fn begin(&mut self, state: &State) {
        self.led_from.get_or_insert_with(|| state.meta().revision);
        self.generated_from.clear();
    }

    /// Makes the next pass plan every Application, in case a change was missed.
    pub const fn plan_all(&mut self) {
        self.context = None;
    }

    /// Returns the Applications to plan: those in `changed` with a new spec and those whose planning is incomplete, or
    /// all of them if `context` has changed.
    pub fn applications_to_plan(
        &mut self,
        state: &State,
        context: Digest,
        changed: BTreeSet<NamespacedName>,
    ) -> BTreeSet<NamespacedName> {
        let mut open = std::mem::take(&mut self.incomplete);
        let living = |name: &NamespacedName| state.object(&ObjectKey::application(name)).filter(|it| !it.deleting);
        self.paused.retain(|name| living(name).is_some());
        if self.context.replace(context) != Some(context) {
            self.planned.retain(|name, _| living(name).is_some());
            self.unverified.clear();
            self.renders.remove_deleted_applications(state);
            let all = state.objects(Kind::Application, None).filter(|(_, record)| !record.deleting);
            return all.map(|(key, _)| key.name.clone()).collect();
        }
        let is_outdated = |name: &&NamespacedName| {
            let is_paused = living(name).is_some_and(|record| is_skipped(record))
                || PausedCluster::of_application(state, name).is_some();
            !is_paused || state.is_tracked(name) != self.planned.contains_key(*name)
        };
        open.extend(self.paused.iter().filter(is_outdated).cloned());
        for name in changed {
            match living(&name) {
                Some(record) if self.is_planned(&name, record) && !state.has_due_change(&name) => {}
                Some(_) => drop(open.insert(name)),
                None => {
                    self.planned.remove(&name);
                    self.fresh.remove(&name);
                    self.renders.remove(&name);
                }
            }
        }
        open
    }

    /// Returns whether an object was last written after this hub became the leader.
    #[must_use]
    pub fn is_recent(&self, record: &ObjectRecord) -> bool {
        self.led_from.is_some_and(|revision| record.revision > revision)
    }

    /// Returns the time after which a poll must have started for an Application that was created or modified under
    /// this leader. Returns `None` for other Applications, which use the last poll.
    pub fn fresh_since(&mut self, name: &NamespacedName, record: &ObjectRecord, now: S::Time) -> Option<S::Time> {
        let is_fresh = !self.is_planned(name, record) && self.is_recent(record);
        is_fresh.then(|| *self.fresh.entry(name.clone()).or_insert(now))
    }

    /// Records the references in which an ApplicationSet's generators have read a new commit in this pass.
    pub fn note_generated(&mut self, set: &ObjectRecord, moved: BTreeSet<S::Key>) {
        self.generated_from.insert(set.uid.clone(), moved);
    }

    /// Returns whether a new commit of this reference has just generated an Application. It then needs no fresh poll,
    /// which would leave its ApplicationSet behind for as long as commits keep arriving.
    #[must_use]
    pub fn is_generated_from(&self, record: &ObjectRecord, key: &S::Key) -> bool {
        record.owners.iter().filter_map(|set| self.generated_from.get(set)).any(|moved| moved.contains(key))
    }

    /// Returns the URLs of the Git repositories that these Applications were last planned with.
    #[must_use]
    pub fn repositories_of(&self, names: &BTreeSet<NamespacedName>) -> BTreeSet<String> {
        let urls = names.iter().filter_map(|name| self.planned.get(name)).flat_map(|seen| seen.repositories());
        urls.collect::<BTreeSet<_>>().into_iter().map(str::to_owned).collect()
    }

    /// Returns how an Application is planned, which depends on whether it or its cluster is paused.
    pub fn planning(
        &mut self,
        state: &State,
        applications: &Applications,
        name: &NamespacedName,
        record: &ObjectRecord,
    ) -> Planning {
        if !is_skipped(record)
            && !applications.stays_paused(state, name, record)
            && !self.would_reinstall(state, name, record)
        {
            if self.paused.remove(name) {
                self.planned.remove(name);
            }
            return Planning::Stored;
        }
        self.paused.insert(name.clone());
        if state.is_tracked(name) {
            return Planning::Unstored;
        }
        self.planned.remove(name);
        self.renders.record(name, record, ApplicationRender::failed(record));
        Planning::Skipped
    }

    /// Returns whether the end of a hold would install an Application that Git has dropped, such as one that was deleted
    /// since the backup. It is left alone until it is deleted, returns to Git or is synced. Rollouts have their own rule.
    #[must_use]
    pub fn would_reinstall(&self, state: &State, name: &NamespacedName, record: &ObjectRecord) -> bool {
        state.has_due_change(name)
            && state.assignment(name).is_some_and(|it| it.released.is_none())
            && !state.is_tracked(name)
            && !record.has_operation()
            && self.renders.is_dropped(state, &ObjectKey::application(name))
    }

    /// Returns whether an Application is being planned as paused, so that its change must not be proposed.
    #[must_use]
    pub fn is_paused(&self, name: &NamespacedName) -> bool {
        self.paused.contains(name)
    }

    /// Records an outcome whose change is committed.
    pub fn commit(&mut self, outcome: PlanOutcome<S>) {
        let PlanOutcome { name, record, seen, result, .. } = outcome;
        if let Some(seen) = &seen {
            let rendered = result.as_ref().and_then(ApplicationRender::version).map(|version| version.bundle.digest);
            let is_new = rendered.is_some() && rendered != self.rendered_bundle(&name, &record);
            self.note_verification(&name, seen, is_new);
        }
        if let Some(result) = result {
            self.renders.record(&name, &record, if self.is_paused(&name) { result.unstored() } else { result });
        }
        match seen {
            Some(seen) => {
                self.fresh.remove(&name);
                self.planned.insert(name, Box::new(seen));
            }
            None => self.retry([name]),
        }
    }

    /// Notes a failed verification. If the Application has new manifests instead, makes the next pass verify the refused
    /// Applications of its repositories again. A late signature must reach them in the same rollout, which waits for them.
    fn note_verification(&mut self, name: &NamespacedName, seen: &PlannedInputs<S>, has_new_manifests: bool) {
        for url in seen.sources.iter().map(|source| S::name(&source.key).url) {
            if seen.is_unverified {
                self.unverified.entry(url.to_owned()).or_default().insert(name.clone());
            } else if has_new_manifests && let Some(mut others) = self.unverified.remove(url) {
                others.retain(|other| other != name && self.planned.get(other).is_some_and(|it| it.is_unverified));
                self.has_due_verifications |= !others.is_empty();
                self.retry(others);
            }
        }
    }

    /// Returns whether a pass is due that verifies refused Applications again, and resets that flag.
    pub fn take_due_verifications(&mut self) -> bool {
        std::mem::take(&mut self.has_due_verifications)
    }

    /// Makes the next pass plan an Application again, and makes requests wait for that result.
    pub fn invalidate(&mut self, name: &NamespacedName) {
        if let Some(seen) = self.planned.get_mut(name) {
            seen.is_invalidated = true;
        }
        self.retry([name.clone()]);
    }

    /// Makes the next pass plan these Applications again.
    pub fn retry(&mut self, names: impl IntoIterator<Item = NamespacedName>) {
        for name in names {
            self.renders.defer(&name);
            self.incomplete.insert(name);
        }
    }

    /// Makes the next pass plan the Applications that use the values of the Clusters with these UIDs.
    pub fn plan_readers_of(&mut self, clusters: &BTreeSet<String>) {
        if clusters.is_empty() {
            return;
        }
        let is_reader = |seen: &PlannedInputs<S>| seen.values_of.as_deref().is_some_and(|uid| clusters.contains(uid));
        let readers = self.planned.iter().filter(|(_, seen)| is_reader(seen));
        let readers: Vec<NamespacedName> = readers.map(|(name, _)| name.clone()).collect();
        self.retry(readers);
    }

    /// Returns whether the next pass must plan an Application again.
    #[must_use]
    pub fn is_incomplete(&self, name: &NamespacedName) -> bool {
        self.incomplete.contains(name)
    }

    /// Returns whether an Application's current spec was planned with these reference states, one per source.
    #[must_use]
    pub fn is_planned_at(
        &self,
        name: &NamespacedName,
        record: &ObjectRecord,
        states: &[RefSnapshot<S::Commit>],
    ) -> bool {
        let is_at = |seen: &PlannedInputs<S>| seen.sources.iter().map(|source| source.state.as_ref()).eq(states);
        self.planned.get(name).is_some_and(|seen| seen.is_of(record) && is_at(seen))
    }

    /// Returns the references that an Application's current spec was planned with, and their states at that time. Returns
    /// `None` if that spec is not planned yet.
    pub fn planned_sources<'a>(
        &'a self,
        name: &NamespacedName,
        record: &ObjectRecord,
    ) -> Option<impl Iterator<Item = (&'a S::Key, &'a RefSnapshot<S::Commit>)> + use<'a, S>> {
        let seen = self.planned.get(name).filter(|seen| seen.is_of(record))?;
        Some(seen.sources.iter().map(|source| (&*source.key, &*source.state)))
    }

    /// Returns the remote inputs that an Application was last planned with.
    #[must_use]
    pub fn remotes(&self, name: &NamespacedName) -> &[RemoteInput<S>] {
        self.planned.get(name).map(|seen| &*seen.remotes).unwrap_or_default()
    }

    /// Returns the newest revision that is known to render an Application's target.
    #[must_use]
    pub fn newest_revision(&self, state: &State, name: &NamespacedName, record: &ObjectRecord) -> Option<String> {
        let seen = self.planned.get(name).filter(|seen| seen.is_of(record))?;
        let Render::Done(version) = self.renders.render(name, record) else { return None };
        let is_target = state.assignment(name)?.target.as_ref()?.digest == version.bundle.digest;
        if !is_target || !requests::refresh_polls(state, name, record) {
            return None;
        }
        let commits = seen.sources.iter().map(|source| source.state.polled_commit().map(ToString::to_string));
        let commits: Vec<String> = commits.collect::<Option<_>>()?;
        Some(sources::join(commits.iter().map(String::as_str)))
    }

    /// Returns whether an Application's current spec has been planned, and not invalidated since.
    #[must_use]
    pub fn is_planned(&self, name: &NamespacedName, record: &ObjectRecord) -> bool {
        self.planned.get(name).is_some_and(|seen| seen.is_of(record))
    }
}
