//! Finds the container images and the SOPS keys that an import needs at the site.

use std::{collections::BTreeSet, sync::Arc};

use serde::{Deserialize, Serialize};
use windlass_engine::{
    Packed,
    site::plan::{ApplicationChange, ImportEffects, bundles_to_apply},
};
use windlass_model::{images, sops::FILES_FIELD};
use windlass_protocol::message::BundleRef;

use super::changes::{manifest, resources};
use crate::{
    checkpoint::Checkpoint,
    executor::decryption::{Decrypter, DecryptionContext},
    limits::Limits,
    site::Site,
};

/// The images that an import needs, and the problems that it will cause.
#[derive(Debug, Default, Serialize, Deserialize)]
pub(crate) struct ImportNeeds {
    /// The images of the resources that the import creates or changes.
    pub(crate) images: BTreeSet<String>,
    /// One line for each Application that the agent will not be able to sync.
    pub(crate) problems: Vec<String>,
}

/// Reads the changed manifests, and decrypts the SOPS files of every Application with the keys after the import.
pub(super) async fn find(site: &Site, effects: ImportEffects) -> anyhow::Result<ImportNeeds> {
    let ImportEffects { applications, assignments, rules, .. } = effects;
    let limits = site.config.limits.clone();
    let images = site.checkpoint.run(move |disk| Ok(changed_images(disk, &applications, &limits))).await??;
    let port = site.running.as_ref().map(|running| Arc::clone(&running.port));
    let (mut decrypter, mut problems) = (Decrypter::new(port, Arc::clone(&site.identity)), Vec::new());
    for assignment in assignments {
        let bundles: Vec<BundleRef> = bundles_to_apply(&assignment).into_iter().cloned().collect();
        let limits = site.config.limits.clone();
        let read = site.checkpoint.run(move |disk| Ok(encrypted_manifests(disk, &bundles, &limits))).await?;
        let problem = match read {
            Ok(manifests) if manifests.is_empty() => None,
            Ok(manifests) => decrypter.decrypt(manifests, &DecryptionContext::new(&rules, &assignment)).await.err(),
            Err(error) => Some(format!("{error:#}")),
        };
        problems.extend(problem.map(|problem| format!("{}: {problem}", assignment.application)));
    }
    Ok(ImportNeeds { images, problems })
}

fn changed_images(
    disk: &Checkpoint,
    changes: &[ApplicationChange],
    limits: &Limits,
) -> anyhow::Result<BTreeSet<String>> {
    let mut found = BTreeSet::new();
    for change in changes {
        // A bundle that cannot be read is not applied, and is listed as a problem.
        let [old, new, interim] = [&change.bundles[0], &change.bundles[1], &change.interim]
            .map(|bundle| resources(disk, bundle.as_ref(), limits).unwrap_or_default());
        for (_, digest) in new.iter().chain(&interim).filter(|(key, digest)| old.get(*key) != Some(*digest)) {
            found.extend(manifest(disk, Some(digest))?.iter().flat_map(images::find));
        }
    }
    Ok(found)
}

fn encrypted_manifests(disk: &Checkpoint, bundles: &[BundleRef], limits: &Limits) -> anyhow::Result<Vec<Packed>> {
    let (mut digests, mut encrypted) = (BTreeSet::new(), Vec::new());
    for bundle in bundles {
        digests.extend(resources(disk, Some(bundle), limits)?.into_values());
    }
    for digest in digests {
        // The search avoids parsing the other manifests.
        if let Some(content) = disk.blob(digest)?.filter(|it| String::from_utf8_lossy(it).contains(FILES_FIELD)) {
            encrypted.push(Packed::of(&serde_json::from_slice(&content)?));
        }
    }
    Ok(encrypted)
}
