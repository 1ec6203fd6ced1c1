//! Selects the ApplicationSets and Applications that the leader would evaluate again after some objects have changed.

use std::{collections::BTreeSet, sync::Arc};

use windlass_hub_core::{
    ObjectKey, ObjectRecord, State, app_of_apps,
    applications::is_skipped,
    cluster_modes::{observe::ObservedCluster, pause::PausedCluster},
};
use windlass_model::{
    ids::NamespacedName,
    resource::{Decision, Kind},
};
use windlass_rollout::{Action, Request};

use super::{Branch, Rehearsal};
use crate::{
    change_plan::{Finding, ProblemType, draft::set_error, living},
    planner::{
        Applications, PreparedApplication,
        receivers::{Awaited, stored},
    },
    projects::{effective_spec, windows},
    status::blockers::is_stalled,
};

impl Rehearsal {
    /// Records the Applications that the requests release from a freeze, or add to one. Deletes those whose owner was deleted
    /// meanwhile, and returns those that are Terminating, whose children follow them.
    pub fn follow_freezes(&mut self) -> BTreeSet<ObjectKey> {
        let (live, state) = (&self.live, self.acted.draft.state());
        let thawed = live.frozen_applications().filter(|(name, _)| state.frozen(name).is_none());
        self.woken.extend(thawed.map(|(name, _)| name.clone()));
        self.touched.extend(self.woken.iter().cloned());
        for (name, _) in state.frozen_applications().filter(|(name, _)| live.frozen(name).is_none()) {
            let message = "the Application is frozen: it gets no change, and keeps self-healing";
            self.findings.push((ObjectKey::application(name), Finding::new(ProblemType::Warning, message)));
        }
        if !self.woken.is_empty() {
            self.baseline.draft.collect_garbage();
            self.acted.draft.collect_garbage();
        }
        let thawed = self.woken.iter().map(ObjectKey::application);
        thawed.filter(|key| living(&self.live, key).is_none()).collect()
    }

    /// Records the Applications that keep data for a rollback, if a request lets their rollout advance.
    pub fn follow_decisions(&mut self) {
        use Decision::{Approve, Emergency, Promote, Resume, Skip};
        let advances =
            |it: &Request| matches!(it.action, Action::Decide(Approve | Emergency | Promote | Resume | Skip));
        for (_, scope) in self.requested.ledger().scopes().filter(|(_, it)| it.requests().iter().any(advances)) {
            let keeping = scope.tracks().filter(|(_, track)| track.guard.keeps_data);
            self.woken_data.extend(keeping.map(|(name, _)| name.clone()));
            if scope.requests().iter().any(|it| it.action == Action::Decide(Resume)) {
                let new = scope.tracks().filter(|(_, track)| track.running().is_none() && !track.is_leaving());
                self.woken.extend(new.map(|(name, _)| name.clone()));
            }
        }
        self.touched.extend(self.woken.iter().cloned());
        self.touched.extend(self.woken_data.iter().cloned());
    }

    /// Records the data that waits for an Application which the requests delete or repair, because it may have moved there.
    /// `waits` returns whether the deletion of an Application has such a wait.
    pub fn follow_receivers(&mut self, waits: impl Fn(&State, (&NamespacedName, &ObjectRecord)) -> bool) {
        let (live, state) = (self.live.as_ref(), self.acted.draft.state());
        let mut clusters = BTreeSet::new();
        for name in &self.touched {
            let is_broken = |it: &Arc<ObjectRecord>| is_stalled(live, name, it) || it.status_flags().has_invalid_spec;
            if living(live, &ObjectKey::application(name)).is_some_and(is_broken) {
                clusters.extend(live.assignment(name).map(|record| record.cluster.as_str()));
            }
        }
        for cluster in clusters {
            for (name, _) in live.endings_of(cluster) {
                let key = ObjectKey::application(name);
                let is_waiting = |state: &State| state.object(&key).is_some_and(|it| waits(state, (name, it)));
                if is_waiting(live) && !is_waiting(state) {
                    self.woken_data.insert(name.clone());
                }
            }
        }
        self.touched.extend(self.woken_data.iter().cloned());
    }

    /// Returns the ApplicationSets whose deletions wait for a receiver on which the requests have an effect.
    #[must_use]
    pub fn sets_with_receivers(&self) -> BTreeSet<ObjectKey> {
        let is_affected = |awaited: Awaited| match &awaited {
            Awaited::Sync { parent, .. } if self.touched.contains(parent) => true,
            _ => {
                awaited.receiver().is_some_and(|key| key.kind != Kind::Application || self.touched.contains(&key.name))
            }
        };
        let sets = self.state(Branch::Acted).objects(Kind::ApplicationSet, None).filter(|(_, set)| !set.deleting);
        sets.filter(|(_, set)| Awaited::stored_in(set).is_some_and(is_affected)).map(|(key, _)| key.clone()).collect()
    }

    /// Returns the ApplicationSets that may create an Application again, whose deletion the requests begin or release.
    #[must_use]
    pub fn sets_of_deleted(&self) -> BTreeSet<ObjectKey> {
        let deleted =
            self.touched.iter().map(ObjectKey::application).filter(|it| living(&self.requested, it).is_none());
        let mut sets: BTreeSet<ObjectKey> = deleted.map(|key| app_of_apps::owner(&self.live, &key)).collect();
        // A new ApplicationSet waits for the names of those that a freeze has kept from an earlier one.
        let is_collected =
            |name: &NamespacedName| living(self.state(Branch::Acted), &ObjectKey::application(name)).is_none();
        if self.woken.iter().chain(&self.woken_data).any(is_collected) {
            let all = self.live.objects(Kind::ApplicationSet, None);
            sets.extend(all.filter(|(_, set)| set_error(&set.value()).is_some()).map(|(key, _)| key.clone()));
        }
        sets.retain(|key| key.kind == Kind::ApplicationSet && living(self.state(Branch::Acted), key).is_some());
        sets
    }

    /// Returns the Applications whose prunes wait for a receiver, unless they have work anyway.
    #[must_use]
    pub fn waiting_prunes(&self) -> Vec<NamespacedName> {
        let waiting = self.live.objects(Kind::Application, None).filter(|(_, it)| !it.deleting && stored::has_wait(it));
        waiting.map(|(key, _)| key.name.clone()).filter(|name| !self.woken.contains(name)).collect()
    }

    /// Returns the Applications whose deletion is wanted after the requests, and has not begun.
    #[must_use]
    pub fn dropped(&self) -> Vec<ObjectKey> {
        self.acted.waiting.keys().map(ObjectKey::application).collect()
    }

    /// Records that the requests have ended a wait of an Application's prunes.
    pub fn wake(&mut self, name: NamespacedName) {
        self.touched.insert(name.clone());
        self.woken.insert(name);
    }

    /// Returns the ApplicationSets whose result can depend on the `changed` objects.
    #[must_use]
    pub fn due_sets(
        &self,
        changed: &BTreeSet<ObjectKey>,
        reads_clusters: fn(&ObjectRecord) -> bool,
    ) -> BTreeSet<ObjectKey> {
        let state = self.state(Branch::Acted);
        let has_new_clusters = changed.iter().any(|key| matches!(key.kind, Kind::Cluster | Kind::AppProject));
        let has_new_settings = changed.iter().any(|key| key.kind == Kind::ConfigMap);
        let mut due = BTreeSet::new();
        for (key, set) in state.objects(Kind::ApplicationSet, None).filter(|(_, set)| !set.deleting) {
            if changed.contains(key) || has_new_settings || (has_new_clusters && reads_clusters(set)) {
                due.insert(key.clone());
            }
        }
        // An ApplicationSet overwrites edits, and carries out the deletions that a freeze has delayed.
        let edited = changed.iter().filter(|key| key.kind == Kind::Application && self.has_new_spec(key)).cloned();
        let wanted = state.deletions().filter(|(_, it)| it.wanted_by.is_some() && self.woken.contains(&it.object.name));
        for key in edited.chain(wanted.map(|(_, record)| record.object.clone())) {
            due.insert(app_of_apps::owner(state, &key));
        }
        due.retain(|key| key.kind == Kind::ApplicationSet && living(state, key).is_some());
        due
    }

    /// Warns about the requests that an Application's owner undoes.
    pub fn warn_of_overwrites(&mut self) {
        for key in self.written.iter().filter(|key| key.kind == Kind::Application) {
            let Some(stored) = living(&self.live, key) else { continue };
            let has_owner = !stored.owners.is_empty() || stored.parent(self.live.control_namespace()).is_some();
            let message = match (living(&self.requested, key), living(self.acted.draft.state(), key)) {
                (None, _) if has_owner => {
                    "its ApplicationSet or parent creates it again, unless you remove it from Git"
                }
                (Some(edited), Some(result)) if edited.spec() != result.spec() => {
                    "its ApplicationSet overwrites the edit"
                }
                _ => continue,
            };
            self.findings.push((key.clone(), Finding::new(ProblemType::Warning, message)));
        }
    }

    /// Returns whether an Application is new, restored or resumed, or has another spec than in the baseline.
    fn has_new_spec(&self, key: &ObjectKey) -> bool {
        let Some(record) = living(self.state(Branch::Acted), key) else { return false };
        living(self.state(Branch::Baseline), key)
            .is_none_or(|before| before.spec() != record.spec() || (is_skipped(before) && !is_skipped(record)))
    }

    /// Returns the Applications that must be rendered again. `checks` returns the projects and clusters of a state.
    pub fn due_applications(
        &mut self,
        changed: &BTreeSet<ObjectKey>,
        checks: impl Fn(&State) -> Applications,
    ) -> BTreeSet<NamespacedName> {
        let (live, state) = (self.live.as_ref(), self.acted.draft.state());
        let edited = changed.iter().filter(|key| key.kind == Kind::Application && self.has_new_spec(key));
        let mut due: BTreeSet<NamespacedName> = edited.map(|key| key.name.clone()).collect();
        let (mut suspects, mut projects) = (BTreeSet::new(), BTreeSet::new());
        for key in changed {
            match (key.kind, live.object(key)) {
                (Kind::Cluster, Some(cluster)) => {
                    let names = || live.assignments_of(&cluster.uid).map(|(name, _)| name.clone());
                    if is_stopped(live, &cluster.uid) && !is_stopped(state, &cluster.uid) {
                        due.extend(names());
                    } else {
                        suspects.extend(names());
                    }
                }
                (Kind::AppProject, _) => drop(projects.insert(key.name.name.as_str())),
                _ => {}
            }
        }
        // A project also decides which other projects may use its clusters.
        let clusters = state.objects(Kind::Cluster, None).take_while(|_| !projects.is_empty());
        for (_, cluster) in clusters.filter(|(_, it)| projects.contains(it.project())) {
            suspects.extend(live.assignments_of(&cluster.uid).map(|(name, _)| name.clone()));
        }
        // A new Cluster or project can be the one that an Application has been waiting for.
        let has_new_place = changed.iter().any(|key| matches!(key.kind, Kind::Cluster | Kind::AppProject));
        for (key, record) in state.objects(Kind::Application, None).filter(|_| has_new_place) {
            if projects.contains(record.project()) || record.status_flags().has_invalid_spec {
                suspects.insert(key.name.clone());
            }
        }
        if suspects.is_empty() {
            return due;
        }
        projects.retain(|project| effective_spec(live, project) != effective_spec(state, project));
        let (before, after) = (checks(live), checks(state));
        for name in suspects {
            let Some(record) = living(state, &ObjectKey::application(&name)) else { continue };
            let is_blocked =
                |checks: &Applications| matches!(checks.prepare(&name, record), PreparedApplication::Blocked(_));
            let has_new_rules = projects.contains(record.project());
            if is_blocked(&before) != is_blocked(&after) || (has_new_rules && has_error(record)) {
                due.insert(name);
            } else if has_new_rules && has_new_windows((live, state), &name, record) {
                self.touched.insert(name.clone());
                self.woken.insert(name);
            }
        }
        due
    }

    /// Returns the Applications for which a request or a parent has written a manual sync that has not started.
    #[must_use]
    pub fn due_syncs(&self, changed: &BTreeSet<ObjectKey>) -> Vec<NamespacedName> {
        let operation = |state, key| living(state, key).filter(|it| it.has_operation()).map(|it| it.value());
        let is_new = |key| {
            let Some(new) = operation(self.state(Branch::Acted), key) else { return false };
            operation(&self.live, key).is_none_or(|old| old.get("operation") != new.get("operation"))
        };
        changed.iter().filter(|key| key.kind == Kind::Application && is_new(key)).map(|key| key.name.clone()).collect()
    }
}

/// Returns whether a Cluster gets no syncs, because it is paused or only observed.
fn is_stopped(state: &State, uid: &str) -> bool {
    PausedCluster::with_uid(state, uid).is_some() || ObservedCluster::with_uid(state, uid).is_some()
}

fn has_error(record: &ObjectRecord) -> bool {
    record.status_flags().has_comparison_error || record.has_failed_operation()
}

fn has_new_windows((live, state): (&State, &State), name: &NamespacedName, record: &ObjectRecord) -> bool {
    windows::of_application(live, record, &name.name) != windows::of_application(state, record, &name.name)
}
