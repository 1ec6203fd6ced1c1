//! Adopts the keys of a kit, and deletes them once the site works with its own.

use std::collections::BTreeMap;

use windlass_airgap::{export::SiteIndex, kit::KitSecrets};
use windlass_model::ids::Digest;

use super::{OfferedIndex, agent_key, authenticate_with_kit};
use crate::{
    identity::InstalledKit,
    kit_keys::{check_unused, delete_keys},
    site::Site,
};

/// Lets the site import the exports for a kit, and returns the fingerprint of the agent's own key. `index` is the kit's.
pub(crate) async fn adopt(site: &Site, secrets: KitSecrets, index: String) -> anyhow::Result<Digest> {
    let KitSecrets { cluster, root_pin, keys, .. } = secrets;
    site.signing_identity(Some(cluster), Some(root_pin.clone())).await?;
    let (id, key, installed) = (keys.id()?, agent_key(site).await?, site.identity.kit()?);
    let is_installed = installed.as_ref().is_some_and(|kit| kit.id == id);
    let mut age_keys = installed.map(|kit| kit.age_keys).unwrap_or_default();
    // Installing a kit again must not bring back its deleted age key.
    if !is_installed {
        let offered = OfferedIndex { text: index, root_pin: Some(root_pin), new_root: None, kit: None };
        let (_, in_order) = Box::pin(authenticate_with_kit(site, &site.record().await?, &offered, Some(id))).await?;
        // An agent that has lost the record of its kit may have imported the kit's export.
        if site.identity.kit()?.is_some() {
            in_order?;
        }
        age_keys.push(keys.age_key()?.expose());
    }
    site.identity.save_kit(&InstalledKit { id, claim: keys.claim(&key)?, age_keys })?;
    Ok(key)
}

/// The effect of an import on the age keys of the site's kit.
#[derive(Debug)]
pub(super) enum KitKeyChange {
    /// The agent has no such key, or the export is for the kit.
    Unaffected,
    Delete,
    Keep(anyhow::Error),
}

impl KitKeyChange {
    /// Decides before an import whose blobs are stored. `groups` are the site's group keys after the import.
    pub(super) async fn plan(site: &Site, index: &SiteIndex, groups: BTreeMap<String, String>) -> anyhow::Result<Self> {
        let keys = site.identity.kit()?.map(|kit| kit.age_keys()).unwrap_or_default();
        if keys.is_empty() || index.agent_key != agent_key(site).await? {
            return Ok(Self::Unaffected);
        }
        let arriving = index.blobs.keys().chain(&index.omitted).copied().collect();
        Ok(check_unused(&site.checkpoint, keys, groups, arriving).await.map_or_else(Self::Keep, |()| Self::Delete))
    }

    /// Returns the line for a dry run.
    pub(super) fn forecast(&self) -> String {
        match self {
            Self::Unaffected => String::new(),
            Self::Delete => "The agent would delete the kit's age key, and use only its own keys.\n".to_owned(),
            Self::Keep(reason) => format!("Warning: the agent keeps the kit's age key: {reason:#}\n"),
        }
    }

    /// Carries out the change after the import, and returns the line for the user.
    pub(super) fn apply(self, site: &Site) -> String {
        if !matches!(self, Self::Delete) {
            return self.forecast();
        }
        match delete_keys(&site.identity) {
            Ok(()) => "The agent has deleted the kit's age key, and now uses only its own keys.\n".to_owned(),
            Err(reason) => Self::Keep(reason).forecast(),
        }
    }
}
