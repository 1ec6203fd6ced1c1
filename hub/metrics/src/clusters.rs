//! The metrics of clusters.

use std::{collections::BTreeMap, fmt};

use serde::Deserialize;
use windlass_hub_core::{ObjectKey, ObjectRecord, State, app_of_apps};
use windlass_metrics::Exposition;
use windlass_protocol::resource::{ClusterPhase, ClusterSpec, IN_CLUSTER_NAME, IN_CLUSTER_SERVER, Kind, own_server};

use crate::fields::parse;

/// The fields of a Cluster.
#[derive(Debug)]
struct ClusterFields {
    server: String,
    facts: Facts,
    phase: ClusterPhase,
}

#[derive(Default, Deserialize)]
#[serde(default)]
struct Cluster {
    spec: ClusterSpec,
    status: Status,
}

#[derive(Default, Deserialize)]
#[serde(default)]
struct Status {
    phase: ClusterPhase,
    facts: Facts,
}

#[derive(Debug, Default, Deserialize)]
#[serde(default, rename_all = "camelCase")]
struct Facts {
    kubernetes_version: String,
    agent_version: String,
}

impl ClusterFields {
    fn of<'a>(name: &str, record: &'a ObjectRecord) -> Option<&'a Self> {
        record.derived(|| {
            let Cluster { spec, status } = parse(record);
            let server = spec.servers.into_iter().next().unwrap_or_else(|| own_server(name));
            Self { server, facts: status.facts, phase: status.phase }
        })
    }
}

/// Returns the label `dest_server` for the cluster with this UID, or `None` if the cluster was removed.
#[must_use]
pub fn server_of<'a>(state: &'a State, uid: &str) -> Option<&'a str> {
    if uid == app_of_apps::CLUSTER {
        return Some(IN_CLUSTER_SERVER);
    }
    let name = state.cluster(uid)?.name.as_str();
    Some(&ClusterFields::of(name, state.object(&ObjectKey::new(Kind::Cluster, "", name))?)?.server)
}

/// The name and fields of every Cluster, by UID.
pub(crate) struct Clusters<'a>(BTreeMap<&'a str, (&'a str, &'a ClusterFields)>);

impl<'a> Clusters<'a> {
    pub(crate) fn of(state: &'a State) -> Self {
        let clusters = state.objects(Kind::Cluster, None).filter_map(|(key, record)| {
            Some((record.uid.as_str(), (key.name.name.as_str(), ClusterFields::of(&key.name.name, record)?)))
        });
        Self(clusters.collect())
    }

    /// Returns the name and URL of the cluster that an assignment names.
    pub(crate) fn destination(&self, uid: &str) -> Option<(&'a str, &'a str)> {
        if uid == app_of_apps::CLUSTER {
            return Some((IN_CLUSTER_NAME, IN_CLUSTER_SERVER));
        }
        self.0.get(uid).map(|(name, fields)| (*name, fields.server.as_str()))
    }

    pub(crate) fn write(&self, out: &mut Exposition<'_>) -> fmt::Result {
        let labels = |name: &'a str, fields: &'a ClusterFields| {
            [("server", fields.server.as_str()), ("k8s_version", &fields.facts.kubernetes_version), ("name", name)]
        };
        let mut samples = out.gauges("argocd_cluster_info", "Information about a cluster.")?;
        self.0.values().try_for_each(|(name, fields)| samples.add(&labels(name, fields), true))?;
        let mut samples =
            out.gauges("argocd_cluster_connection_status", "Whether the cluster's agent is connected.")?;
        let mut counts: BTreeMap<(ClusterPhase, &str), u64> = BTreeMap::new();
        for (name, fields) in self.0.values() {
            samples.add(&labels(name, fields), fields.phase == ClusterPhase::Connected)?;
            *counts.entry((fields.phase, &fields.facts.agent_version)).or_default() += 1;
        }
        let mut samples = out.gauges("windlass_clusters", "The number of clusters.")?;
        counts.into_iter().try_for_each(|((phase, version), count)| {
            samples.add(&[("phase", phase.as_str()), ("agent_version", version)], count)
        })
    }
}
