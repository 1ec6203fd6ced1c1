//! The record of the kit from which the agent was installed.
//!
//! It never contains the kit's signing key. The kit's age key stays only while the site's desired state needs it.

use std::io::ErrorKind;

use serde::{Deserialize, Serialize};
use serde_json::Value;
use windlass_airgap::kit::KitClaim;
use windlass_encryption::{AgeKey, Keyring};
use windlass_formats::json;
use windlass_model::{ids::Digest, sops::KIT_KEYS_FACT};
use windlass_protocol::message::AgentEnrolment;
use windlass_sops::fingerprint;
use windlass_transport::secret_files;

use super::{IdentityRecord, IdentityStorage, RecordError, write_file};

/// The name of the record's file in the data directory.
const FILE: &str = "kit.json";

/// The newest kit that was installed.
#[derive(Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub(crate) struct InstalledKit {
    /// The ID by which exports address the site until the hub has enrolled the agent's own key.
    pub(crate) id: Digest,
    pub(crate) claim: KitClaim,
    /// The private age keys of this kit and of earlier ones.
    pub(crate) age_keys: Vec<String>,
}

impl InstalledKit {
    pub(crate) fn age_keys(&self) -> Vec<AgeKey> {
        self.age_keys.iter().filter_map(|key| key.parse().ok()).collect()
    }
}

impl IdentityStorage {
    /// Returns the installed kit. An agent in a Pod has none.
    pub(crate) fn kit(&self) -> Result<Option<InstalledKit>, RecordError> {
        let Self::Folder(folder) = self else { return Ok(None) };
        let path = folder.join(FILE);
        match secret_files::read(&path) {
            Ok(bytes) => serde_json::from_slice(&bytes).map(Some).map_err(|_| {
                RecordError::Unreadable(format!("{FILE} is damaged; delete it, and install the site's kit again"))
            }),
            Err(error) if error.kind() == ErrorKind::NotFound => Ok(None),
            Err(source) => Err(RecordError::File { path, source }),
        }
    }

    /// Adds the fingerprints of the kits' age keys to the facts for a hub.
    pub(crate) fn add_kit_keys(&self, facts: &mut Value) {
        let keys = self.kit().ok().flatten().map(|kit| kit.age_keys()).unwrap_or_default();
        if !keys.is_empty() {
            let listed: Vec<String> = keys.iter().map(|key| fingerprint(&key.recipient().to_string())).collect();
            json::set(facts, &[KIT_KEYS_FACT], listed.into());
        }
    }

    /// Durably stores the installed kit.
    pub(crate) fn save_kit(&self, kit: &InstalledKit) -> anyhow::Result<()> {
        let Self::Folder(folder) = self else { anyhow::bail!("a kit cannot be installed for an agent in a Pod") };
        let written = write_file(folder, FILE, &serde_json::to_vec(kit)?);
        Ok(written.map_err(|source| RecordError::File { path: folder.join(FILE), source })?)
    }

    /// Returns the agent's own age key together with those of its kits.
    pub(crate) async fn keyring(&self) -> Result<Keyring, RecordError> {
        let own = self.age_key().await?;
        let Some(kit) = self.kit()?.filter(|kit| !kit.age_keys.is_empty()) else { return Ok(own.into()) };
        Keyring::from_identity_file(&format!("{}\n{}", own.expose(), kit.age_keys.join("\n")))
            .map_err(|error| RecordError::Unreadable(format!("{FILE}: {error}")))
    }

    /// Returns the agent's enrolment. It creates nothing, so any user who can read the identity may call it.
    pub(crate) async fn enrolment(&self) -> Result<Option<AgentEnrolment>, RecordError> {
        let record = self.read().await?.map(|bytes| serde_json::from_slice::<IdentityRecord>(&bytes)).transpose();
        Ok(record.map_err(|error| RecordError::Unreadable(error.to_string()))?.and_then(|record| record.enrolled))
    }
}
