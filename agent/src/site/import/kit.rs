//! Adopts the keys of a kit, and deletes them once the site works with its own.
//!
//! Invariant: a kit's age key is deleted only after the hub has sent a desired state for the agent's own key, and
//! only if no stored group key or SOPS file is encrypted to it.

use std::collections::BTreeMap;

use anyhow::ensure;
use windlass_airgap::{export::SiteIndex, kit::KitSecrets};
use windlass_encryption::AgeKey;
use windlass_model::ids::Digest;

use super::{OfferedIndex, agent_key, authenticate_with_kit};
use crate::{
    checkpoint::Checkpoint,
    identity::{IdentityStorage, InstalledKit},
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

/// Deletes the kit's age keys of a connected agent, and returns whether it had any. The error says why they stay.
pub(crate) async fn retire_unused_keys(identity: &IdentityStorage, checkpoint: &Checkpoint) -> anyhow::Result<bool> {
    let keys = identity.kit()?.map(|kit| kit.age_keys()).unwrap_or_default();
    if keys.is_empty() {
        return Ok(false);
    }
    let groups = checkpoint.run(Checkpoint::restore).await?.rules.group_keys;
    check_unused(checkpoint, keys, groups, Vec::new()).await?;
    delete_keys(identity).map(|()| true)
}

fn delete_keys(identity: &IdentityStorage) -> anyhow::Result<()> {
    identity.kit()?.map_or(Ok(()), |kit| identity.save_kit(&InstalledKit { age_keys: Vec::new(), ..kit }))
}

/// Checks that nothing is encrypted to `keys`: no key in `groups`, no stored release and no `arriving` blob.
async fn check_unused(
    checkpoint: &Checkpoint,
    keys: Vec<AgeKey>,
    groups: BTreeMap<String, String>,
    arriving: Vec<Digest>,
) -> anyhow::Result<()> {
    let found = checkpoint.run(move |disk| {
        let is_for_kit = |wrapped: &String| keys.iter().any(|key| key.decrypt(wrapped.as_bytes()).is_ok());
        let groups = groups.into_iter().filter(|(_, wrapped)| is_for_kit(wrapped));
        let groups: Vec<String> = groups.map(|(name, _)| name).collect();
        let recipients: Vec<String> = keys.iter().map(|key| key.recipient().to_string()).collect();
        let mut has_files = false;
        // A SOPS file lists its age recipients in plain text.
        let mut visit = |content: &[u8]| {
            let text = String::from_utf8_lossy(content);
            has_files |= recipients.iter().any(|kit| text.contains(kit.as_str()));
        };
        let mut is_complete = disk.visit_manifests(&mut visit)?;
        for digest in arriving {
            match disk.blob(digest)? {
                Some(content) => visit(&content),
                None => is_complete = false,
            }
        }
        Ok((groups, has_files, is_complete))
    });
    let (groups, has_files, is_complete) = found.await?;
    ensure!(
        groups.is_empty(),
        "it decrypts the keys of these groups: {}. Run `windlass key-group add` for each at the hub, and export again",
        groups.join(", ")
    );
    ensure!(
        !has_files,
        "it decrypts SOPS files of a release or of its rollback. Encrypt them only for `windlass cluster recipients`"
    );
    ensure!(is_complete, "a stored manifest cannot be read. Import an export that was made with --full");
    Ok(())
}

#[cfg(test)]
mod tests {
    use windlass_airgap::kit::KitKeys;

    use super::*;
    use crate::{config::Config, site::create_data_directory};

    #[tokio::test]
    async fn a_kits_key_is_deleted_without_an_import_unless_a_manifest_needs_it() {
        let data = tempfile::tempdir().unwrap();
        let config = Config::embedded(data.path().to_owned(), Vec::new(), None, None);
        create_data_directory(&config).unwrap();
        let (site, keys) = (Site::open(config).await.unwrap(), KitKeys::generate().unwrap());
        let (id, key) = (keys.id().unwrap(), keys.age_key().unwrap());
        site.identity
            .save_kit(&InstalledKit { id, claim: keys.claim(&id).unwrap(), age_keys: vec![key.expose()] })
            .unwrap();

        let file = key.recipient().to_string().into_bytes();
        let digest = Digest::of(&file);
        site.checkpoint.put_blob(digest, &file).unwrap();
        let needed = check_unused(&site.checkpoint, vec![key], BTreeMap::new(), vec![digest]).await;
        assert!(needed.unwrap_err().to_string().contains("SOPS files"));

        assert!(retire_unused_keys(&site.identity, &site.checkpoint).await.unwrap());
        assert!(site.identity.kit().unwrap().unwrap().age_keys.is_empty());
    }
}
