//! Deletes the age keys of a kit once nothing needs them.
//!
//! Invariant: a kit's age key is deleted only after the hub has sent a desired state for the agent's own key, and
//! only if no stored group key or SOPS file is encrypted to it.

use std::collections::BTreeMap;

use anyhow::ensure;
use windlass_encryption::AgeKey;
use windlass_model::ids::Digest;

use crate::{
    checkpoint::Checkpoint,
    identity::{IdentityStorage, InstalledKit},
};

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

pub(crate) fn delete_keys(identity: &IdentityStorage) -> anyhow::Result<()> {
    identity.kit()?.map_or(Ok(()), |kit| identity.save_kit(&InstalledKit { age_keys: Vec::new(), ..kit }))
}

/// Checks that nothing is encrypted to `keys`: no key in `groups`, no stored release and no `arriving` blob.
pub(crate) async fn check_unused(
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
    use crate::{
        config::Config,
        site::{Site, create_data_directory},
    };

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
