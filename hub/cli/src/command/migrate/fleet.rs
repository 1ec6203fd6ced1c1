//! Selects Clusters of the hub, and finds the Cluster that an Application of either system deploys to.

use std::collections::BTreeMap;

use anyhow::Result;
use clap::Args;
use serde::Deserialize as _;
use serde_json::Value;
use windlass_decide::projects::{ClusterEntry, Destinations};
use windlass_formats::json;
use windlass_model::{
    manifest,
    resource::{Destination, Kind},
};

use crate::{
    client::{Client, Query},
    failure::Failure,
};

/// The arguments that select clusters.
#[derive(Args, Debug)]
pub(super) struct ClusterSelection {
    /// Name of a cluster on the hub
    #[arg(value_name = "CLUSTER", conflicts_with = "selector")]
    names: Vec<String>,
    /// Select the clusters that match this label selector
    #[arg(short = 'l', long, value_name = "SELECTOR")]
    selector: Option<String>,
}

/// The selected Clusters, and all Applications of the hub.
pub(crate) struct Fleet {
    pub(crate) clusters: BTreeMap<String, Value>,
    pub(super) applications: Vec<Value>,
    destinations: Destinations,
}

impl ClusterSelection {
    /// Returns whether no cluster is named, which selects all of them.
    pub(super) fn is_empty(&self) -> bool {
        self.names.is_empty() && self.selector.as_deref().is_none_or(|selector| selector.trim().is_empty())
    }
}

impl Fleet {
    /// Reads the hub. Fails if a named cluster does not exist, or if the selector matches none.
    pub(super) async fn read(hub: &Client, selection: &ClusterSelection) -> Result<Self> {
        let all = hub.list(Kind::Cluster, None, &Query::default()).await?;
        let applications = hub.list(Kind::Application, None, &Query::default()).await?;
        let mut fleet = Self::new(all, applications);
        if let Some(unknown) = selection.names.iter().find(|name| !fleet.clusters.contains_key(*name)) {
            return Err(Failure::new(format!("the hub has no cluster {unknown}: run `windlass cluster list`")).into());
        }
        if let Some(selector) = &selection.selector {
            let matching = hub.list(Kind::Cluster, None, &Query { selector: Some(selector.clone()) }).await?;
            fleet.clusters = by_name(matching);
            if fleet.clusters.is_empty() {
                return Err(Failure::new(format!("no cluster matches the selector {selector:?}")).into());
            }
        } else if !selection.names.is_empty() {
            fleet.clusters.retain(|name, _| selection.names.contains(name));
        }
        Ok(fleet)
    }

    pub(crate) fn new(clusters: Vec<Value>, applications: Vec<Value>) -> Self {
        let destinations = Destinations::new(clusters.iter().map(ClusterEntry::of_object));
        Self { clusters: by_name(clusters), applications, destinations }
    }

    /// Returns the name of the Cluster that an Application deploys to, if the hub has that Cluster.
    pub(crate) fn cluster_of(&self, application: &Value) -> Option<String> {
        self.resolve(&Destination::deserialize(json::at(application, &["spec", "destination"])?).ok()?)
    }

    pub(crate) fn resolve(&self, destination: &Destination) -> Option<String> {
        self.destinations.resolve(destination).ok().map(|resolved| resolved.name)
    }

    /// Groups Applications by the name of their Cluster. Those without a Cluster are left out.
    pub(super) fn by_cluster<'a>(&self, applications: &'a [Value]) -> BTreeMap<String, Vec<&'a Value>> {
        let mut groups: BTreeMap<String, Vec<&Value>> = BTreeMap::new();
        for application in applications {
            if let Some(cluster) = self.cluster_of(application) {
                groups.entry(cluster).or_default().push(application);
            }
        }
        groups
    }
}

fn by_name(clusters: Vec<Value>) -> BTreeMap<String, Value> {
    clusters.into_iter().map(|cluster| (manifest::name(&cluster).to_owned(), cluster)).collect()
}
