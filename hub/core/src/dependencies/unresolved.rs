//! Makes Applications wait until the leader has resolved a change. `State::apply` calls this, so it parses no
//! annotation and matches no selector.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
};

use windlass_model::ids::NamespacedName;
use windlass_protocol::dependencies::LogPosition;

use super::{Dependant, DependencyRecord, graph::DependencyProblem, refresh};
use crate::state::{AssignmentRecord, ObjectKey, State};

/// The maximum number of unresolved Applications that a deletion waits for. One is enough to stop it.
const POSSIBLE_DEPENDANTS_MAX: usize = 8;
/// The maximum number of dependants per cluster that get a watch event because their dependency has changed.
const WAITING_MAX: usize = 100;

impl DependencyRecord {
    fn is_unresolved(&self) -> bool {
        self.problems.iter().any(DependencyProblem::is_unresolved)
    }

    /// Replaces an earlier mark, so that a result from before `now` no longer applies to this record.
    fn mark_unresolved(&mut self, now: LogPosition) {
        self.problems.retain(|problem| !problem.is_unresolved());
        self.problems.push(DependencyProblem::Unresolved(now));
    }

    /// Records the assignment's bundles. A new bundle of a dependant waits for its position.
    pub(crate) fn follow(&mut self, assignment: &AssignmentRecord, now: LogPosition) {
        let known = self.positions.clone();
        self.note_target(assignment, !self.targets.is_empty(), now);
        self.note_bundles(assignment, false);
        if self.positions != known && self.is_dependant() {
            self.mark_unresolved(now);
        }
    }

    pub(crate) fn is_of(&self, uid: &str) -> bool {
        self.uid == uid
    }

    /// Returns the part of the record that the Application's status shows.
    pub(crate) fn shown(&self) -> Option<(&[NamespacedName], &[DependencyProblem], &[NamespacedName])> {
        self.is_dependant().then_some((self.requires.as_slice(), self.problems.as_slice(), self.unrendered.as_slice()))
    }
}

/// Returns the record of an assigned Application after it has changed. `is_edited` is whether its annotation has.
pub(crate) fn after_change(
    state: &State,
    (name, assignment): (&NamespacedName, &AssignmentRecord),
    is_edited: bool,
    now: LogPosition,
) -> Option<DependencyRecord> {
    let object = state.object(&ObjectKey::application(name))?;
    let known = state.dependency_record(&assignment.cluster, name).filter(|known| known.uid == object.uid);
    let released = state.ledger().track(name).and_then(|(.., track)| track.running_rules());
    let has_references = object.depends_on().chars().any(|it| !it.is_whitespace() && !matches!(it, ',' | ';'))
        || released.is_some_and(|rules| !rules.depends_on.is_empty());
    let new = || has_references.then(|| DependencyRecord { uid: object.uid.clone(), ..DependencyRecord::default() });
    let mut record = known.cloned().or_else(new)?;
    if (record.is_dependant() && is_edited) || (!record.is_dependant() && has_references) {
        record.mark_unresolved(now);
    }
    record.follow(assignment, now);
    Some(record)
}

/// Returns the records of a cluster's Applications whose deletion has just started, if they may have dependants.
pub(crate) fn after_deletions(
    state: &State,
    cluster: &str,
    deleted: &BTreeSet<NamespacedName>,
) -> Vec<(NamespacedName, DependencyRecord)> {
    let Some(records) = state.dependencies.get(cluster) else { return Vec::new() };
    let objects = refresh::deployed(state, cluster);
    let mut dependants = BTreeMap::<&NamespacedName, BTreeSet<&NamespacedName>>::new();
    for (name, record) in records.iter() {
        for dependency in record.requires.iter().chain(&record.retained).filter(|it| deleted.contains(*it)) {
            dependants.entry(dependency).or_default().insert(name);
        }
    }
    let unresolved = records.iter().filter(|(_, record)| record.is_unresolved());
    let unresolved: Vec<_> = unresolved.filter_map(|(name, _)| Some((name, objects.get(name)?.project()))).collect();
    let (mut allowed, mut changed) = (BTreeMap::new(), Vec::new());
    for (name, object) in deleted.iter().filter_map(|name| Some((name, objects.get(name)?))) {
        let own = object.project();
        let possible = unresolved.iter().filter(|(other, project)| {
            let allows = || own == *project || refresh::allows(state, own, project);
            *other != name && *allowed.entry((own, *project)).or_insert_with(allows)
        });
        let mut awaited = dependants.remove(name).unwrap_or_default();
        awaited.extend(possible.take(POSSIBLE_DEPENDANTS_MAX).map(|(other, _)| *other));
        if !awaited.is_empty() {
            let known = records.get(name).filter(|known| known.uid == object.uid).map(Arc::as_ref);
            let (uid, deleted_after) = (object.uid.clone(), awaited.into_iter().cloned().collect());
            changed.push((name.clone(), DependencyRecord { uid, deleted_after, ..known.cloned().unwrap_or_default() }));
        }
    }
    changed
}

/// Returns the dependants on a cluster that are waiting for one of the `changed` Applications.
pub(crate) fn waiting_for(state: &State, cluster: &str, changed: &BTreeSet<&NamespacedName>) -> Vec<NamespacedName> {
    let records = state.dependencies.get(cluster).into_iter().flat_map(|records| records.iter());
    let waiting = records.filter(|(name, record)| {
        record.requires.iter().any(|it| changed.contains(it))
            && Dependant::of(state, name).is_some_and(|dependant| dependant.has_unstarted_release())
    });
    waiting.take(WAITING_MAX).map(|(name, _)| name.clone()).collect()
}
