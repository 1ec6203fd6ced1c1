//! Selects Clusters of the hub by name or by label.

use anyhow::Result;
use clap::Args;
use windlass_migrate::fleet::{Fleet, by_name};
use windlass_model::resource::Kind;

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

impl ClusterSelection {
    /// Returns whether no cluster is named, which selects all of them.
    pub(super) fn is_empty(&self) -> bool {
        self.names.is_empty() && self.selector.as_deref().is_none_or(|selector| selector.trim().is_empty())
    }

    /// Reads the hub. Fails if a named cluster does not exist, or if the selector matches none.
    pub(super) async fn read_fleet(&self, hub: &Client) -> Result<Fleet> {
        let all = hub.list(Kind::Cluster, None, &Query::default()).await?;
        let applications = hub.list(Kind::Application, None, &Query::default()).await?;
        let mut fleet = Fleet::new(all, applications);
        if let Some(unknown) = self.names.iter().find(|name| !fleet.clusters.contains_key(*name)) {
            return Err(Failure::new(format!("the hub has no cluster {unknown}: run `windlass cluster list`")).into());
        }
        if let Some(selector) = &self.selector {
            let matching = hub.list(Kind::Cluster, None, &Query { selector: Some(selector.clone()) }).await?;
            fleet.clusters = by_name(matching);
            if fleet.clusters.is_empty() {
                return Err(Failure::new(format!("no cluster matches the selector {selector:?}")).into());
            }
        } else if !self.names.is_empty() {
            fleet.clusters.retain(|name, _| self.names.contains(name));
        }
        Ok(fleet)
    }
}
