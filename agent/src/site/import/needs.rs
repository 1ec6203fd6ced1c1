//! Finds the container images, the SOPS keys and the sync windows that an import needs at the site.

use std::{collections::BTreeSet, sync::Arc};

use serde::{Deserialize, Serialize};
use windlass_calendar::CronCalendar;
use windlass_encryption::Keyring;
use windlass_engine::{
    Metadata as _, Packed,
    site::plan::{ApplicationChange, ImportEffects, bundles_to_apply},
};
use windlass_formats::time::Millis;
use windlass_model::{
    images,
    secret_references::REFERENCES_ANNOTATION,
    sops::{FIELDS_ANNOTATION, FILES_FIELD},
    windows::SyncWindowSchedule,
};
use windlass_protocol::{
    message::{Assignment, BundleRef},
    rules::ClusterRules,
};

use super::changes::{manifest, resources};
use crate::{
    checkpoint::Checkpoint,
    clock,
    executor::{
        decryption::{Decrypter, DecryptionContext},
        secret_references::{ReferenceContext, SourceReader, Values},
    },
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
    /// One line for each reason why the import or a deployment has to wait.
    #[serde(default)]
    pub(crate) delays: Vec<String>,
}

/// The effect of an Application's sync windows at one time.
#[derive(Debug, PartialEq, Eq)]
enum WindowState {
    Open,
    Closed(String),
    /// No window can open, because the clock is wrong or a window is invalid.
    Unusable(String),
}

impl WindowState {
    fn at(windows: Option<SyncWindowSchedule>, now: Millis) -> Self {
        let Some(windows) = windows.map(|it| it.renewed(&CronCalendar, now).unwrap_or(it)) else { return Self::Open };
        match windows.at(now) {
            None => Self::Open,
            Some(_) if now < windows.earliest || !windows.problem.is_empty() => {
                Self::Unusable(windows.blocked_message(now))
            }
            Some(_) => {
                Self::Closed(format!("{}; the site's clock shows {}", windows.blocked_message(now), now.rfc3339()))
            }
        }
    }
}

/// Reads the changed manifests, and decrypts the SOPS files of every Application with the keys after the import.
/// `own_keys` replace the stored age keys.
pub(super) async fn find(
    site: &Site,
    effects: ImportEffects,
    own_keys: Option<Keyring>,
) -> anyhow::Result<ImportNeeds> {
    let ImportEffects { applications, assignments, rules, .. } = effects;
    let deployed: BTreeSet<_> = applications.iter().filter(|it| it.deploys).map(|it| it.application.clone()).collect();
    let now = site.term().map_or_else(clock::wall, |term| term.shared.time.now());
    let hold = site.hold.load().await?;
    let mut delays =
        Vec::from_iter(hold.map(|it| format!("{}; run `windlass-agent resume` before the import", it.message())));
    let limits = site.config.limits.clone();
    let images = site.checkpoint.run(move |disk| Ok(changed_images(disk, &applications, &limits))).await??;
    let port = site.running.as_ref().map(|running| Arc::clone(&running.port));
    let (mut decrypter, mut problems) =
        (Decrypter::new(port, Arc::clone(&site.identity)).with_own_keys(own_keys), Vec::new());
    for assignment in assignments {
        let bundles: Vec<BundleRef> = bundles_to_apply(&assignment).into_iter().cloned().collect();
        let limits = site.config.limits.clone();
        let read = site.checkpoint.run(move |disk| Ok(encrypted_manifests(disk, &bundles, &limits))).await?;
        let mut problem = match read {
            Ok(manifests) if manifests.is_empty() => None,
            Ok(manifests) => resolution_problem(site, &mut decrypter, (&rules, &assignment), manifests).await,
            Err(error) => Some(format!("{error:#}")),
        };
        let name = &assignment.application;
        match WindowState::at(rules.of(name, &assignment.uid).windows, now) {
            WindowState::Unusable(reason) => problem = problem.or(Some(reason)),
            WindowState::Closed(reason) if deployed.contains(name) => {
                delays.push(format!("{name}: automated sync is {reason}"))
            }
            WindowState::Open | WindowState::Closed(_) => {}
        }
        problems.extend(problem.map(|problem| format!("{name}: {problem}")));
    }
    Ok(ImportNeeds { images, problems, delays })
}

/// Returns the reason why the agent cannot resolve the secret values of these manifests. Only a running agent can read sources.
async fn resolution_problem(
    site: &Site,
    decrypter: &mut Decrypter,
    (rules, assignment): (&ClusterRules, &Assignment),
    mut manifests: Vec<Packed>,
) -> Option<String> {
    if manifests.iter().any(|manifest| manifest.control_annotation(FIELDS_ANNOTATION).is_some()) {
        manifests = match decrypter.decrypt(manifests, &DecryptionContext::new(rules, assignment)).await {
            Ok(decrypted) => decrypted,
            Err(problem) => return Some(problem),
        };
    }
    let reader = SourceReader {
        port: Arc::clone(&site.running.as_ref()?.port),
        own_namespace: site.config.namespace.clone(),
        permitted: assignment.policy.permitted.clone(),
        context: ReferenceContext::new(rules, assignment),
        last: Values::new(),
    };
    reader.resolve(manifests).await.err().map(|error| error.to_string())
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
        let is_wanted = |text: &str| text.contains(FILES_FIELD) || text.contains(REFERENCES_ANNOTATION);
        if let Some(content) = disk.blob(digest)?.filter(|it| is_wanted(&String::from_utf8_lossy(it))) {
            encrypted.push(Packed::of(&serde_json::from_slice(&content)?));
        }
    }
    Ok(encrypted)
}

#[cfg(test)]
mod tests {
    use windlass_model::windows::BlockedPeriod;

    use super::*;

    #[test]
    fn a_clock_before_the_export_makes_the_windows_unusable() {
        let (earliest, opening) = (Millis(1_000), Millis(2_000));
        let closed = vec![BlockedPeriod { from: earliest, until: opening, ..BlockedPeriod::default() }];
        let windows = SyncWindowSchedule {
            from: earliest,
            earliest,
            until: Millis(9_000),
            closed,
            ..SyncWindowSchedule::default()
        };
        let at = |now: Millis| WindowState::at(Some(windows.clone()), now);
        assert!(matches!(at(Millis(0)), WindowState::Unusable(reason) if reason.contains("set the clock")));
        assert!(matches!(at(earliest), WindowState::Closed(_)));
        assert_eq!(at(opening), WindowState::Open);
    }
}
