//! Adopts the keys of a kit, and deletes them once the site works with its own.
//!
//! Invariant: a kit's age key is deleted only after an import for the agent's own key, and only if no stored group key
//! or SOPS file is encrypted to it.

use anyhow::ensure;
use windlass_airgap::kit::KitSecrets;
use windlass_model::ids::Digest;

use super::{OfferedIndex, agent_key, authenticate_with_kit};
use crate::{identity::InstalledKit, site::Site};

/// Lets the site import the exports for a kit, and returns the fingerprint of the agent's own key. `index` is the kit's.
pub(crate) async fn adopt(site: &Site, secrets: KitSecrets, index: String) -> anyhow::Result<Digest> {
    let KitSecrets { cluster, root_pin, keys, .. } = secrets;
    site.signing_identity(Some(cluster), Some(root_pin.clone())).await?;
    let (id, key, installed) = (keys.id()?, agent_key(site).await?, site.identity.kit()?);
    let is_installed = installed.as_ref().is_some_and(|kit| kit.id == id);
    let mut age_keys = installed.map(|kit| kit.age_keys).unwrap_or_default();
    // Installing a kit again must not bring back its deleted age key.
    if !is_installed {
        let offered = OfferedIndex { text: index, root_pin: Some(root_pin), new_root: None };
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

/// Deletes the kit's age keys after the import of an export for `addressee`, if they are unused. Returns a line for the user.
pub(super) async fn retire_keys(site: &Site, addressee: Digest) -> String {
    let kit = site.identity.kit().ok().flatten();
    let Some(kit) = kit.filter(|kit| kit.id != addressee && !kit.age_keys.is_empty()) else { return String::new() };
    let unused = Box::pin(check_unused(site, &kit)).await;
    match unused.and_then(|()| site.identity.save_kit(&InstalledKit { age_keys: Vec::new(), ..kit })) {
        Ok(()) => "The agent has deleted the kit's age key, and now uses only its own keys.\n".to_owned(),
        Err(reason) => format!("Warning: the agent keeps the kit's age key: {reason:#}\n"),
    }
}

async fn check_unused(site: &Site, kit: &InstalledKit) -> anyhow::Result<()> {
    let keys = kit.age_keys();
    let found = site.checkpoint.run(move |disk| {
        let is_for_kit = |wrapped: &String| keys.iter().any(|key| key.decrypt(wrapped.as_bytes()).is_ok());
        let rules = disk.restore()?.rules;
        let groups = rules.group_keys.iter().filter(|(_, wrapped)| is_for_kit(wrapped));
        let groups: Vec<String> = groups.map(|(name, _)| name.clone()).collect();
        let recipients: Vec<String> = keys.iter().map(|key| key.recipient().to_string()).collect();
        let mut has_files = false;
        // A SOPS file lists its age recipients in plain text.
        let is_complete = disk.visit_manifests(|content| {
            let text = String::from_utf8_lossy(content);
            has_files |= recipients.iter().any(|kit| text.contains(kit.as_str()));
        })?;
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
