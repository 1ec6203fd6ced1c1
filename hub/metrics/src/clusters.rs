//! The metrics of clusters.

use std::{
    collections::{BTreeMap, HashMap},
    fmt,
};

use serde::{Deserialize, de::IgnoredAny};
use windlass_hub_core::{ObjectKey, ObjectRecord, State, app_of_apps};
use windlass_metrics::Exposition;
use windlass_model::resource::{ClusterPhase, ClusterSpec, IN_CLUSTER_NAME, IN_CLUSTER_SERVER, Kind, own_server};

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
    api_server_error: Option<IgnoredAny>,
    disk_error: Option<IgnoredAny>,
    lease_warning: Option<IgnoredAny>,
    local_hold: Option<IgnoredAny>,
    writes_blocked: Option<IgnoredAny>,
}

impl Facts {
    /// Returns the names of the facts that are present while the agent has a problem.
    fn problems(&self) -> impl Iterator<Item = &'static str> {
        let all = [
            ("apiServerError", self.api_server_error),
            ("diskError", self.disk_error),
            ("leaseWarning", self.lease_warning),
            ("localHold", self.local_hold),
            ("writesBlocked", self.writes_blocked),
        ];
        all.into_iter().filter(|(_, fact)| fact.is_some()).map(|(name, _)| name)
    }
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

/// The cluster that an Application is assigned to.
#[derive(Clone, Copy)]
pub(crate) struct AssignedCluster<'a> {
    /// A number that identifies the cluster's name within one scrape.
    pub(crate) index: usize,
    pub(crate) name: &'a str,
    pub(crate) server: &'a str,
}

/// The name and fields of every Cluster, sorted by name.
pub(crate) struct Clusters<'a> {
    rows: Vec<(&'a str, &'a ClusterFields)>,
    by_uid: HashMap<&'a str, AssignedCluster<'a>>,
}

impl<'a> Clusters<'a> {
    pub(crate) fn of(state: &'a State) -> Self {
        let (mut rows, mut by_uid) = (Vec::new(), HashMap::new());
        for (key, record) in state.objects(Kind::Cluster, None) {
            let name = key.name.name.as_str();
            let Some(fields) = ClusterFields::of(name, record) else { continue };
            by_uid.insert(record.uid.as_str(), AssignedCluster { index: rows.len(), name, server: &fields.server });
            rows.push((name, fields));
        }
        // The Applications that the hub syncs itself share their series with a Cluster of the same name.
        let index = rows.iter().position(|(name, _)| *name == IN_CLUSTER_NAME).unwrap_or(rows.len());
        by_uid
            .insert(app_of_apps::CLUSTER, AssignedCluster { index, name: IN_CLUSTER_NAME, server: IN_CLUSTER_SERVER });
        Self { rows, by_uid }
    }

    /// Returns the cluster that an assignment names.
    pub(crate) fn destination(&self, uid: &str) -> Option<&AssignedCluster<'a>> {
        self.by_uid.get(uid)
    }

    pub(crate) fn write(&self, out: &mut Exposition<'_>) -> fmt::Result {
        let labels = |name: &'a str, fields: &'a ClusterFields| {
            [("server", fields.server.as_str()), ("k8s_version", &fields.facts.kubernetes_version), ("name", name)]
        };
        let mut samples = out.gauges("argocd_cluster_info", "Information about a cluster.")?;
        self.rows.iter().try_for_each(|(name, fields)| samples.add(&labels(name, fields), true))?;
        let mut samples = out.gauges(
            "argocd_cluster_connection_status",
            "Whether the cluster's agent is connected, or is between two scheduled connections.",
        )?;
        let mut counts: BTreeMap<(ClusterPhase, &str), u64> = BTreeMap::new();
        for (name, fields) in &self.rows {
            // An air-gapped cluster has no series, so that alerts on disconnected clusters do not fire for it.
            if fields.phase != ClusterPhase::AirGapped {
                samples.add(
                    &labels(name, fields),
                    matches!(fields.phase, ClusterPhase::Connected | ClusterPhase::Scheduled),
                )?;
            }
            *counts.entry((fields.phase, &fields.facts.agent_version)).or_default() += 1;
        }
        let mut samples = out.gauges("windlass_cluster_problem", "A problem that the cluster's agent has reported.")?;
        for (name, fields) in &self.rows {
            for reason in fields.facts.problems() {
                samples.add(&[("name", *name), ("reason", reason)], true)?;
            }
        }
        let mut samples = out.gauges("windlass_clusters", "The number of clusters.")?;
        counts.into_iter().try_for_each(|((phase, version), count)| {
            samples.add(&[("phase", phase.as_str()), ("agent_version", version)], count)
        })
    }
}
