//! Caches the clusters and projects that planning depends on, and detects relevant changes. The status of thousands of
//! Clusters changes constantly, but rarely in a way that affects a generator or a destination.

use std::{
    collections::{BTreeMap, BTreeSet},
    hash::{DefaultHasher, Hash as _, Hasher as _},
    sync::Arc,
};

use windlass_generate::ClusterView;
use windlass_hub_core::{
    app_of_apps,
    cluster_modes::pause,
    gating::Rolling,
    state::{HeadId, ObjectKey, ObjectRecord, State},
};
use windlass_model::{
    cluster_apis::{BLOB_FACT, FOLLOWED_FACT},
    cluster_values::PublishedValues,
    ids::{Digest, StateRevision},
    resource::{
        FORMER_TENANT_ANNOTATION, Kind, PRIVATE_CLUSTERS_ANNOTATION, TENANT_ANNOTATION, TENANT_CLUSTERS_ANNOTATION,
    },
    status::{AGENT_VERSION_FACT, API_VERSIONS_FACT, KUBERNETES_VERSION_FACT},
};

use super::{Applications, build_options, has_default_helm_lifecycle};
use crate::{
    projects::{
        ClusterLimit, GlobalProjects, PLUGINS_ANNOTATION, PRIVATE_HOSTS_ANNOTATION, RESTRICTED_TENANT_ANNOTATION,
        limiting_list, verification::Requirement,
    },
    settings::parameters::Parameters,
};

/// The planner's cache of clusters and projects. It is kept between passes, so that only changed objects are parsed
/// again.
#[derive(Debug, Default)]
pub struct ClusterCache {
    /// The versions of the ApplicationSets and projects that were last searched for misspelt safeguards, and the result.
    mistakes: (Vec<HeadId>, String),
    clusters: BTreeMap<String, Cluster>,
    /// The generator views of all clusters, built on first use.
    views: Option<Arc<Vec<ClusterView>>>,
    /// Incremented when a cluster changes in a way that a generator can see.
    views_version: u64,
    /// Incremented when a destination may resolve to a different cluster, or a cluster's limit or pause changes.
    destinations_version: u64,
    applications: Option<(Digest, Arc<Applications>)>,
    /// The values of each Cluster that publishes any, by name.
    values: BTreeMap<String, PublishedValues>,
    /// The UIDs of the Clusters whose values have changed since [`Self::take_changed_values`].
    changed_values: BTreeSet<String>,
    /// The UIDs of the Clusters whose version or APIs have changed since [`Self::take_changed_capabilities`].
    changed_capabilities: BTreeSet<String>,
}

#[derive(Debug)]
struct Cluster {
    head: HeadId,
    uid: String,
    view: ClusterView,
    limit: ClusterLimit,
    is_paused: bool,
    /// The revision of the object, and the hash of its version and APIs.
    capabilities: (StateRevision, u64),
}

impl ClusterCache {
    /// Updates the cache from all Clusters in the state.
    pub fn refresh(&mut self, state: &State) {
        let mut count = 0;
        for (key, record) in state.objects(Kind::Cluster, None) {
            count += 1;
            self.note(&key.name.name, record);
        }
        if self.clusters.len() > count {
            let names: Vec<String> = self.clusters.keys().cloned().collect();
            names.iter().for_each(|name| self.update_one(state, name));
        }
    }

    /// Updates the cache entry of one Cluster, or removes it if the Cluster was deleted.
    pub fn update_one(&mut self, state: &State, name: &str) {
        match state.object(&ObjectKey::new(Kind::Cluster, "", name)) {
            Some(record) => self.note(name, record),
            None => {
                self.values.remove(name);
                let gone = self.clusters.remove(name).is_some();
                self.count(gone, gone);
            }
        }
    }

    fn note(&mut self, name: &str, record: &ObjectRecord) {
        let capabilities = self.note_capabilities(name, record);
        let has_same_head = self.clusters.get(name).is_some_and(|known| known.head == record.head_id());
        if !has_same_head && record.publishes_values() {
            // The spec decides whether the values may choose an image, so their readers are planned again.
            self.values.remove(name);
        }
        if !has_same_head || self.values.contains_key(name) {
            self.note_values(name, record);
        }
        if has_same_head {
            return;
        }
        let known = self.clusters.get(name);
        let value = record.value_without_status();
        let (view, limit) = (ClusterView::of_cluster(&value), ClusterLimit::of_object(&value));
        let same = known.filter(|known| known.uid == record.uid);
        let place = |view: &ClusterView| {
            let former_tenant = view.annotations.get(FORMER_TENANT_ANNOTATION).cloned();
            (view.name.clone(), view.server.clone(), view.project.clone(), former_tenant)
        };
        let is_paused = pause::is_paused(record);
        let views = same.is_none_or(|known| known.view != view);
        let destinations = same.is_none_or(|known| place(&known.view) != place(&view) || known.is_paused != is_paused);
        let destinations = destinations || same.is_some_and(|known| known.limit != limit);
        let (head, uid) = (record.head_id(), record.uid.clone());
        let cluster = Cluster { head, uid, view, limit, is_paused, capabilities };
        self.clusters.insert(name.to_owned(), cluster);
        self.count(views, destinations);
    }

    fn note_capabilities(&mut self, name: &str, record: &ObjectRecord) -> (StateRevision, u64) {
        let hash = || {
            let (facts, mut hasher) = (record.raw_facts(), DefaultHasher::new());
            // The last two can end the wait of an outdated target for the upgrade of its agent.
            let keys = [KUBERNETES_VERSION_FACT, API_VERSIONS_FACT, BLOB_FACT, AGENT_VERSION_FACT, FOLLOWED_FACT];
            keys.map(|key| facts.get(key).map(|value| value.get())).hash(&mut hasher);
            (record.revision, hasher.finish())
        };
        let Some(known) = self.clusters.get_mut(name) else { return hash() };
        if known.capabilities.0 != record.revision {
            let (_, earlier) = std::mem::replace(&mut known.capabilities, hash());
            if earlier != known.capabilities.1 {
                self.changed_capabilities.insert(record.uid.clone());
            }
        }
        known.capabilities
    }

    /// Returns the UIDs of the Clusters whose Kubernetes version or APIs have changed since the last call.
    pub fn take_changed_capabilities(&mut self) -> BTreeSet<String> {
        std::mem::take(&mut self.changed_capabilities)
    }

    fn note_values(&mut self, name: &str, record: &ObjectRecord) {
        let values = record.publishes_values().then(|| record.published_values());
        if self.values.get(name) == values.as_ref() {
            return;
        }
        self.values.remove(name);
        self.values.extend(values.map(|values| (name.to_owned(), values)));
        self.changed_values.insert(record.uid.clone());
        // The context stays the same, so that only the readers of these values are planned again.
        self.applications = None;
    }

    /// Returns the UIDs of the Clusters whose values have changed since the last call.
    pub fn take_changed_values(&mut self) -> BTreeSet<String> {
        std::mem::take(&mut self.changed_values)
    }

    /// Returns the misspelt safeguards of the ApplicationSets and projects as text. It parses them only after an edit.
    fn mistakes(&mut self, state: &State) -> String {
        let owners = state.objects(Kind::AppProject, None).chain(state.objects(Kind::ApplicationSet, None));
        let heads: Vec<HeadId> = owners.map(|(_, record)| record.head_id()).collect();
        if heads != self.mistakes.0 {
            self.mistakes = (heads, format!("{:?}\n", super::applications::owners_with_mistakes(state)));
        }
        self.mistakes.1.clone()
    }

    fn count(&mut self, views: bool, destinations: bool) {
        if views {
            self.views_version += 1;
            self.views = None;
        }
        self.destinations_version += u64::from(destinations);
    }

    /// Returns the clusters as generators see them, and a version number that changes whenever they do.
    pub fn views(&mut self) -> (Arc<Vec<ClusterView>>, u64) {
        let all = || Arc::new(self.clusters.values().map(|cluster| cluster.view.clone()).collect());
        (Arc::clone(self.views.get_or_insert_with(all)), self.views_version)
    }

    /// Returns the projects and destinations for checking Applications, and a digest of every planning input other than
    /// the Application itself and its commit. `credentials` changes with the repository Secrets, and `read` is called
    /// if the cached result is outdated.
    pub fn applications(
        &mut self,
        state: &State,
        credentials: Digest,
        read: impl FnOnce(&State) -> Applications,
    ) -> (Arc<Applications>, Digest) {
        let versions = (self.destinations_version, state.meta().version, has_default_helm_lifecycle(state));
        let mut text = format!("{versions:?}\n{}\n", build_options(state));
        for (key, record) in state.objects(Kind::AppProject, None) {
            // Labels select global projects, and do not change the generation.
            text.push_str(&format!("{key} {} {} {:?}\n", record.uid, record.generation, record.labels));
            if crate::agents::rules::sops::has_any(record) {
                text.push_str(&format!("{:?}\n", windlass_model::sops::SopsPolicy::of_project(&record.value())));
            }
            if let Some(requirement) = Requirement::named(state, &key.name.name).digest() {
                text.push_str(&format!("{requirement}\n"));
            } else if record.has_annotation(windlass_model::chart_signatures::ANNOTATION) {
                let policy = windlass_model::chart_signatures::ChartPolicy::of_project(&record.value());
                text.push_str(&format!("{policy:?}\n"));
            }
            for annotation in [PRIVATE_CLUSTERS_ANNOTATION, TENANT_ANNOTATION, TENANT_CLUSTERS_ANNOTATION] {
                if record.has_annotation(annotation) {
                    let patterns = app_of_apps::patterns(&record.value(), annotation);
                    text.push_str(&format!("{annotation} {patterns:?}\n"));
                }
            }
            if record.has_annotation(app_of_apps::HUB_OBJECTS) {
                text.push_str(&format!("{:?}\n", app_of_apps::patterns(&record.value(), app_of_apps::HUB_OBJECTS)));
            }
            for annotation in [PLUGINS_ANNOTATION, PRIVATE_HOSTS_ANNOTATION] {
                if record.has_annotation(annotation) || record.has_annotation(RESTRICTED_TENANT_ANNOTATION) {
                    text.push_str(&format!("{annotation} {:?}\n", limiting_list(&record.value(), annotation)));
                }
            }
        }
        let trusted = state.argo_setting(app_of_apps::TRUSTED_PROJECTS);
        text.push_str(&format!("{trusted:?} {:?} {:?}\n", GlobalProjects::of(state), Parameters::of(state)));
        text.push_str(&format!("{:?}\n", app_of_apps::Routing::of(state)));
        let sets = state.objects(Kind::ApplicationSet, None);
        sets.filter(|(_, set)| Rolling::governs(state, set)).for_each(|(_, set)| text.push_str(&set.uid));
        let suspensions = state.object(&state.control_key(Kind::ConfigMap, crate::projects::SUSPENSIONS_CONFIG_MAP));
        text.push_str(&format!("{:?}\n", suspensions.map(|record| record.revision)));
        text.push_str(&self.mistakes(state));
        text.push_str(&credentials.to_string());
        let context = Digest::of(text.as_bytes());
        // Keep the Applications that the hub syncs itself out of `context`, so that a change to them does not replan
        // all others.
        state.assignments_of(app_of_apps::CLUSTER).for_each(|(name, _)| text.push_str(&format!("{name}\n")));
        let all = Digest::of(text.as_bytes());
        match &self.applications {
            Some((known, applications)) if *known == all => (Arc::clone(applications), context),
            _ => {
                let applications = Arc::new(read(state));
                self.applications = Some((all, Arc::clone(&applications)));
                (applications, context)
            }
        }
    }
}
