//! What planning has read of clusters and projects, and whether any of it is new: thousands of Clusters change their status all the
//! time, and almost never what a generator or a destination depends on.

use std::{collections::BTreeMap, sync::Arc};

use windlass_generate::ClusterView;
use windlass_hub_core::{
    ObjectKey, ObjectRecord, State, app_of_apps,
    gating::Rolling,
    planner::{self, Applications},
    rules::pause,
};
use windlass_hub_state::repositories::Repositories;
use windlass_protocol::{
    ids::{Digest, StateRevision},
    resource::Kind,
};

/// What the planner knows of clusters, kept between passes: only what has changed is looked at again.
#[derive(Debug, Default)]
pub(super) struct Known {
    clusters: BTreeMap<String, Cluster>,
    /// The views of all clusters, once somebody asks for them.
    views: Option<Arc<Vec<ClusterView>>>,
    /// Raised when a generator could see a difference.
    views_version: u64,
    /// Raised when a destination could lead elsewhere, or a cluster is paused or resumed.
    destinations_version: u64,
    applications: Option<(Digest, Arc<Applications>)>,
}

#[derive(Debug)]
struct Cluster {
    revision: StateRevision,
    uid: String,
    view: ClusterView,
    is_paused: bool,
}

impl Known {
    /// Looks for everything that is new.
    pub(super) fn refresh(&mut self, state: &State) {
        let mut count = 0;
        for (key, record) in state.objects(Kind::Cluster, None) {
            count += 1;
            self.note(&key.name.name, record);
        }
        if self.clusters.len() > count {
            let names: Vec<String> = self.clusters.keys().cloned().collect();
            names.iter().for_each(|name| self.look(state, name));
        }
    }

    /// Looks at one Cluster.
    pub(super) fn look(&mut self, state: &State, name: &str) {
        match state.object(&ObjectKey::new(Kind::Cluster, "", name)) {
            Some(record) => self.note(name, record),
            None => {
                let gone = self.clusters.remove(name).is_some();
                self.count(gone, gone);
            }
        }
    }

    fn note(&mut self, name: &str, record: &ObjectRecord) {
        let known = self.clusters.get(name);
        if known.is_some_and(|known| known.revision == record.revision) {
            return;
        }
        let view = ClusterView::of_cluster(&record.value());
        let same = known.filter(|known| known.uid == record.uid);
        let place = |view: &ClusterView| (view.name.clone(), view.server.clone(), view.project.clone());
        let is_paused = pause::is_paused(record);
        let views = same.is_none_or(|known| known.view != view);
        let destinations = same.is_none_or(|known| place(&known.view) != place(&view) || known.is_paused != is_paused);
        let cluster = Cluster { revision: record.revision, uid: record.uid.clone(), view, is_paused };
        self.clusters.insert(name.to_owned(), cluster);
        self.count(views, destinations);
    }

    fn count(&mut self, views: bool, destinations: bool) {
        if views {
            self.views_version += 1;
            self.views = None;
        }
        self.destinations_version += u64::from(destinations);
    }

    /// The clusters as generators see them, and a number that changes with them.
    pub(super) fn views(&mut self) -> (Arc<Vec<ClusterView>>, u64) {
        let all = || Arc::new(self.clusters.values().map(|cluster| cluster.view.clone()).collect());
        (Arc::clone(self.views.get_or_insert_with(all)), self.views_version)
    }

    /// Projects and destinations, and the digest of all that an Application's planning depends on besides itself and its commit.
    pub(super) fn applications(&mut self, state: &State, repositories: &Repositories) -> (Arc<Applications>, Digest) {
        let mut text =
            format!("{} {}\n{}\n", self.destinations_version, state.meta().version, planner::build_options(state));
        for (key, record) in state.objects(Kind::AppProject, None) {
            text.push_str(&format!("{key} {} {}\n", record.uid, record.generation));
        }
        let sets = state.objects(Kind::ApplicationSet, None);
        sets.filter(|(_, set)| Rolling::governs(state, set)).for_each(|(_, set)| text.push_str(&set.uid));
        text.push_str(&repositories.version.to_string());
        let context = Digest::of(text.as_bytes());
        // Who is synced by the hub concerns nobody else: the others need no look for it.
        state.assignments_of(app_of_apps::CLUSTER).for_each(|(name, _)| text.push_str(&format!("{name}\n")));
        let all = Digest::of(text.as_bytes());
        match &self.applications {
            Some((known, applications)) if *known == all => (Arc::clone(applications), context),
            _ => {
                let applications = Arc::new(repositories.applications(state));
                self.applications = Some((all, Arc::clone(&applications)));
                (applications, context)
            }
        }
    }
}
