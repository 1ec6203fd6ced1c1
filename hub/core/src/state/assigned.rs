//! Indexes of the assignments by cluster, and of the Applications without one. They are derived, so snapshots omit them.

use std::sync::Arc;

use windlass_model::ids::NamespacedName;

use super::{AssignmentRecord, ObjectKey, State};

impl State {
    /// Returns the cluster on which the Application with this UID is being deleted.
    #[must_use]
    pub fn ending_cluster(&self, application: &NamespacedName, uid: &str) -> Option<&str> {
        let mut clusters = self.clusters_deleting(application).map(|(cluster, _)| cluster.as_str());
        clusters.find(|cluster| {
            self.endings.get(&((*cluster).to_owned(), application.clone())).is_some_and(|record| record.uid == uid)
        })
    }

    /// Returns the assignments of one cluster, followed by its agent's shares of app-of-apps Applications.
    pub fn assignments_of<'a>(
        &'a self,
        cluster: &'a str,
    ) -> impl Iterator<Item = (&'a NamespacedName, &'a AssignmentRecord)> + 'a {
        let whole = self.assigned.members(cluster).filter_map(|name| Some((name, &**self.assignments.get(name)?)));
        whole.chain(self.parts_on(cluster))
    }

    /// Returns the number of [`Self::assignments_of`] without looking up each of them.
    pub(crate) fn count_assignments(&self, cluster: &str) -> usize {
        self.assigned.count(cluster) + self.parts_on(cluster).count()
    }

    fn parts_on<'a>(&'a self, cluster: &'a str) -> impl Iterator<Item = (&'a NamespacedName, &'a AssignmentRecord)> {
        let parts = self.parents.iter().filter_map(|(name, record)| Some((name, record.part.as_ref()?)));
        parts.filter(move |(_, record)| record.cluster == cluster)
    }

    /// Returns the Applications that have no assignment and are not being deleted, sorted by name.
    pub fn unassigned_applications(&self) -> impl Iterator<Item = &NamespacedName> {
        self.unassigned.keys()
    }

    /// Updates the index of unassigned Applications, after a change of an Application's object or assignment.
    pub(super) fn index_unassigned(&mut self, application: &NamespacedName) {
        let is_living = || self.object(&ObjectKey::application(application)).is_some_and(|record| !record.deleting);
        if !self.assignments.contains_key(application) && is_living() {
            self.unassigned.insert_mut(application.clone(), Arc::new(()));
        } else {
            self.unassigned.remove_mut(application);
        }
    }

    pub(crate) fn insert_assignment(&mut self, application: NamespacedName, mut record: AssignmentRecord) {
        let known = self.assignments.get(&application);
        // The Applications of an ApplicationSet often have the same policy.
        let has_policy = |other: &&Arc<AssignmentRecord>| other.policy == record.policy;
        let preceding = || self.assignments.range(..&application).next_back().map(|(_, other)| other);
        if let Some(other) = known.filter(has_policy).or_else(|| preceding().filter(has_policy)) {
            record.policy = Arc::clone(&other.policy);
        }
        if known.is_none_or(|known| known.cluster != record.cluster) {
            self.remove_assignment(&application);
            self.assigned.insert(&record.cluster, application.clone());
            self.unassigned.remove_mut(&application);
        }
        self.assignments.insert_mut(application, Arc::new(record));
    }

    pub(crate) fn remove_assignment(&mut self, application: &NamespacedName) {
        let Some(known) = self.assignments.get(application) else { return };
        self.assigned.remove(&known.cluster, application);
        self.assignments.remove_mut(application);
        self.index_unassigned(application);
    }
}
