//! Keeps the old members of a recovered hub cluster from running as a second hub cluster.
//!
//! The recovered hub lists the hub clusters that it has replaced, and tells their members so when they dial it. Such a
//! member records the fact, stops, and never starts on that data again. Both files are in the store's directory, so
//! they are replaced together with the identity that they describe.

use std::{fs, io::ErrorKind, path::Path};

use anyhow::{Context as _, bail};
use windlass_raft::peers::{Peers, Successor};
use windlass_store::{StoreId, disk};

/// Name of the file with the IDs of the replaced hub clusters, one per line, with the newest last.
const PREDECESSORS_FILE: &str = "REPLACES";
/// Name of the file that describes the hub cluster that has replaced this hub's.
const SUCCESSOR_FILE: &str = "SUPERSEDED";
/// The maximum number of replaced hub clusters that a hub remembers.
const PREDECESSORS_MAX: usize = 64;

/// Returns the hub clusters that the one in the directory `store` has replaced.
pub(crate) fn predecessors(store: &Path) -> anyhow::Result<Vec<StoreId>> {
    let path = store.join(PREDECESSORS_FILE);
    let clusters = read(&path)?.unwrap_or_default().lines().map(str::parse).collect::<Result<_, _>>();
    clusters.ok().with_context(|| format!("{} is damaged: each line must be a hub cluster ID", path.display()))
}

/// Records in the store directory `new` that it replaces `cluster`, and the hub clusters that `old` had replaced.
pub(super) fn record_predecessor(old: &Path, cluster: StoreId, new: &Path) -> anyhow::Result<()> {
    let mut clusters = predecessors(old)?;
    clusters.push(cluster);
    let kept = clusters.iter().skip(clusters.len().saturating_sub(PREDECESSORS_MAX));
    let text: String = kept.map(|cluster| format!("{cluster}\n")).collect();
    Ok(disk::replace_file(&new.join(PREDECESSORS_FILE), text.as_bytes())?)
}

/// Fails if the hub cluster in the directory `store` is known to have been replaced.
pub(crate) fn require_not_replaced(store: &Path) -> anyhow::Result<()> {
    match read(&store.join(SUCCESSOR_FILE))? {
        Some(successor) => bail!(replaced_message(successor.trim())),
        None => Ok(()),
    }
}

/// Waits until a member reports that this hub cluster has been replaced, records that in the directory `store`, and
/// returns the reason for stopping the hub.
pub(crate) async fn wait_until_replaced(peers: Option<&Peers>, store: &Path) -> String {
    let reported = async { peers?.successor().wait_for(Option::is_some).await.ok().and_then(|successor| *successor) };
    let Some(Successor { cluster, node }) = reported.await else { return std::future::pending().await };
    let successor = format!("hub cluster {cluster}, which was recovered from node {node}");
    if let Err(error) = disk::replace_file(&store.join(SUCCESSOR_FILE), format!("{successor}\n").as_bytes()) {
        tracing::error!(%error, "failed to record that this hub's data is outdated");
    }
    replaced_message(&successor)
}

fn replaced_message(successor: &str) -> String {
    format!(
        "this hub's hub cluster has been replaced by {successor}. Empty this hub's data directory (in Kubernetes, \
         delete its PersistentVolumeClaim and Pod), and join it again"
    )
}

fn read(path: &Path) -> anyhow::Result<Option<String>> {
    match fs::read_to_string(path) {
        Ok(text) => Ok(Some(text)),
        Err(error) if error.kind() == ErrorKind::NotFound => Ok(None),
        Err(error) => Err(error).with_context(|| format!("cannot read {}", path.display())),
    }
}
