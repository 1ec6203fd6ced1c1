//! The records from which an air-gapped agent writes its reports.

use serde::{Deserialize, Serialize, de::DeserializeOwned};
use windlass_airgap::export::ExportOrder;
use windlass_formats::json::Json;
use windlass_model::ids::NamespacedName;
use windlass_protocol::{
    codec::Layout,
    message::{Assignment, BundleRef},
    site_status::SiteAction,
};

use super::{
    Checkpoint, CheckpointError, RECORD_BYTES_MAX, StoredAssignment, StoredResume, assignment_key, encode, resume_key,
    unencodable,
};

const JOURNAL: &str = "report/journal-1";
const ACTIONS: &str = "report/actions-1";
const DEPLOYED: &str = "report/deployed-1";
const LAST_REPORT: &str = "report/last-1";

/// The parts of the newest report that the next one builds on.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub(crate) struct LastReport {
    pub(crate) number: u64,
    /// The facts about the Kubernetes cluster, for a report that is written while the cluster cannot be asked.
    pub(crate) cluster_facts: Json,
}

impl Checkpoint {
    /// Returns the stored journal, or an empty one if it is missing or damaged.
    pub(crate) fn journal<T: DeserializeOwned + Default>(&self) -> Result<T, CheckpointError> {
        self.read_or_default(JOURNAL)
    }

    /// Encodes the journal without the codes of its status reports, which their messages also give. Every site has a
    /// journal, and the earlier binary must be able to read it after a failed upgrade.
    pub(crate) fn encode_journal<T: Serialize>(journal: &T) -> Result<Vec<u8>, CheckpointError> {
        Layout::Positional.encode(journal, RECORD_BYTES_MAX).map_err(|error| unencodable(&error))
    }

    pub(crate) fn save_journal(&self, encoded: Vec<u8>) -> Result<(), CheckpointError> {
        self.commit(&[(JOURNAL.to_owned(), Some(encoded))])
    }

    pub(crate) fn clear_journal(&self) -> Result<(), CheckpointError> {
        match self.inner.store.read(JOURNAL) {
            Ok(None) => Ok(()),
            _ => self.commit(&[(JOURNAL.to_owned(), None)]),
        }
    }

    pub(crate) fn last_report(&self) -> Result<LastReport, CheckpointError> {
        self.read_or_default(LAST_REPORT)
    }

    pub(crate) fn save_last_report(&self, report: &LastReport) -> Result<(), CheckpointError> {
        self.commit(&[(LAST_REPORT.to_owned(), Some(encode(report)?))])
    }

    /// Returns the newest actions of users at the site, oldest first.
    pub(crate) fn site_actions(&self) -> Result<Vec<SiteAction>, CheckpointError> {
        self.read_or_default(ACTIONS)
    }

    pub(crate) fn save_site_actions(&self, actions: &[SiteAction]) -> Result<(), CheckpointError> {
        self.commit(&[(ACTIONS.to_owned(), Some(encode(&actions.to_vec())?))])
    }

    /// Returns the Applications to which the last import deployed, or `None` if it did not record them.
    pub(crate) fn last_deployed(&self) -> Result<Option<Vec<NamespacedName>>, CheckpointError> {
        let stored: Option<(ExportOrder, Vec<NamespacedName>)> = self.read_or_default(DEPLOYED)?;
        let last = self.last_import()?.map(|import| import.order);
        Ok(stored.filter(|(order, _)| Some(*order) == last).map(|(_, names)| names))
    }

    pub(crate) fn save_deployed(&self, order: ExportOrder, names: &[NamespacedName]) -> Result<(), CheckpointError> {
        self.commit(&[(DEPLOYED.to_owned(), Some(encode(&Some((order, names.to_vec())))?))])
    }

    pub(crate) fn stored_assignment(&self, name: &NamespacedName) -> Result<Option<Assignment>, CheckpointError> {
        let stored = self.read_record::<StoredAssignment>(&assignment_key(name))?;
        Ok(stored.map(|StoredAssignment::V1 { assignment, .. }| assignment))
    }

    /// Returns the bundle that a rollback at the site restores, if it is readable.
    pub(crate) fn site_rollback_bundle(&self, name: &NamespacedName, uid: &str) -> Option<BundleRef> {
        let bytes = self.inner.store.read(&resume_key(name, uid)).ok()??;
        Some(serde_json::from_slice::<StoredResume>(&bytes).ok()?.point.site?.previous?.bundle)
    }

    fn read_or_default<T: DeserializeOwned + Default>(&self, key: &str) -> Result<T, CheckpointError> {
        match self.read_record::<T>(key) {
            Err(error @ CheckpointError::Damaged { .. }) => {
                tracing::warn!(record = key, %error, "a record for the agent's reports is damaged, and starts again");
                Ok(T::default())
            }
            result => result.map(Option::unwrap_or_default),
        }
    }
}
