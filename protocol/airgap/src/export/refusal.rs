//! The reasons for which a site refuses an export.

use std::{io, path::PathBuf};

use windlass_model::ids::Digest;

use super::ExportOrder;

/// The reason why an export cannot be imported. Each message names the next step.
#[derive(Debug, thiserror::Error)]
pub enum Refusal {
    #[error("cannot read {}: {cause}", path.display())]
    Unreadable { path: PathBuf, cause: io::Error },
    /// The directory has no list of contents.
    #[error(
        "{} is not a complete export, because it has no contents.txt: pass the directory that `windlass airgap \
         export` wrote, after that command has finished",
        directory.display()
    )]
    NotAnExport { directory: PathBuf },
    /// A file that this site needs is absent or has the wrong size.
    #[error("the export is incomplete: {file} is missing or was not copied completely; copy the export again")]
    Incomplete { file: String },
    #[error("the export is damaged: {item}: {problem}; copy the export again, or create a new one")]
    Damaged { item: String, problem: String },
    /// The export is in a format that this version cannot read.
    #[error("the export has format version {version}, which this agent cannot read: upgrade the agent")]
    Unsupported { version: u32 },
    /// The export has no index for this agent's key.
    #[error(
        "the export is foreign: it was made for {sites}, and not for this agent's name and key; run `windlass airgap export` \
         for this site's Cluster, and import this site's report first if its agent is new"
    )]
    Foreign { sites: String },
    /// The index is for this agent's key, but for another Cluster than the one that the agent is enrolled for.
    #[error(
        "the export is foreign: it was made for Cluster {cluster} with UID {uid}, but this agent is enrolled for UID \
         {enrolled}; if the Cluster was removed and added again, enrol the site again with an empty data directory"
    )]
    OtherCluster { cluster: String, uid: String, enrolled: String },
    /// No root that the site trusts has signed the hub that made the export.
    #[error(
        "the export is foreign: it was signed by a hub that does not descend from this site's trusted root \
         certificate ({trusted}); create the export on the hubs that this site is enrolled with, or see \
         --trust-root if they were restored from a backup"
    )]
    Untrusted { trusted: String },
    /// The index is intact, but its signature does not match.
    #[error("the export's signature is invalid, so its index was changed after it was signed: create a new export")]
    Forged,
    #[error("export {order} is replayed: this site has already imported it, so there is nothing to do")]
    Replayed { order: ExportOrder },
    /// The site has a newer desired state, from a later export or from a connection to a hub.
    #[error(
        "export {order} is older than the desired state that this site already has: import a newer export. If the \
         hubs' data directory was reverted, import a new report from this site first"
    )]
    Older { order: ExportOrder },
    /// The hubs have lost a desired state that the site has.
    #[error(
        "export {order} is from hubs that have no record of this site's desired state, as after a reverted data \
         directory: import a new report from this site, then create the export again"
    )]
    OtherHistory { order: ExportOrder },
    /// The export omits blobs that the site's report confirmed, but the site no longer has them.
    #[error(
        "the export omits {count} manifests that this site does not have (the first is {first}): create it again with \
         `windlass airgap export --full`"
    )]
    MissingBlobs { count: usize, first: Digest },
    /// The Secrets are encrypted to an age key that the agent does not have.
    #[error(
        "the export's Secrets are encrypted to another age key than this agent's: import a new report from this \
         site, then create the export again"
    )]
    OtherRecipient,
}

impl Refusal {
    pub(super) fn damaged(item: impl ToString, problem: impl ToString) -> Self {
        Self::Damaged { item: item.to_string(), problem: problem.to_string() }
    }
}
