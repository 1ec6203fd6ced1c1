//! Finds the Cluster of the hub that an Application of either system deploys to.

use std::collections::BTreeMap;

use serde::Deserialize as _;
use serde_json::Value;
use windlass_decide::projects::{ClusterEntry, Destinations};
use windlass_formats::json;
use windlass_model::{manifest, resource::Destination};

/// The selected Clusters, and all Applications of the hub.
#[derive(Debug)]
pub struct Fleet {
    pub clusters: BTreeMap<String, Value>,
    pub applications: Vec<Value>,
    destinations: Destinations,
}

impl Fleet {
    pub fn new(clusters: Vec<Value>, applications: Vec<Value>) -> Self {
        let destinations = Destinations::new(clusters.iter().map(ClusterEntry::of_object));
        Self { clusters: by_name(clusters), applications, destinations }
    }

    /// Returns the name of the Cluster that an Application deploys to, if the hub has that Cluster.
    pub fn cluster_of(&self, application: &Value) -> Option<String> {
        self.resolve(&Destination::deserialize(json::at(application, &["spec", "destination"])?).ok()?)
    }

    pub fn resolve(&self, destination: &Destination) -> Option<String> {
        self.destinations.resolve(destination).ok().map(|resolved| resolved.name)
    }

    /// Groups Applications by the name of their Cluster. Those without a Cluster are left out.
    pub fn by_cluster<'a>(&self, applications: &'a [Value]) -> BTreeMap<String, Vec<&'a Value>> {
        let mut groups: BTreeMap<String, Vec<&Value>> = BTreeMap::new();
        for application in applications {
            if let Some(cluster) = self.cluster_of(application) {
                groups.entry(cluster).or_default().push(application);
            }
        }
        groups
    }
}

/// Returns Clusters by their names.
pub fn by_name(clusters: Vec<Value>) -> BTreeMap<String, Value> {
    clusters.into_iter().map(|cluster| (manifest::name(&cluster).to_owned(), cluster)).collect()
}
