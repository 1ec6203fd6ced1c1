//! Describes a site's next export: its images, and the effects that its import has according to the last report.

use std::collections::{BTreeMap, BTreeSet};

use serde_json::Value;
use windlass_airgap::export::ExportPreview;
use windlass_decide::agents::{
    agent_upgrade,
    rules::{CommonRules, reported_resources::last_reports},
};
use windlass_engine::site::plan::{ImportEffects, SiteSnapshot, SiteTrust, bundles_to_apply, prune_preview};
use windlass_hub_api::BackendError;
use windlass_hub_core::{
    ObjectKey,
    status::cluster_values::{may_choose_images, of_bundle},
};
use windlass_hub_state::calendar;
use windlass_model::{
    ids::{Digest, NamespacedName},
    images,
    manifest::ResourceKey,
    status::ResourceStatus,
};
use windlass_protocol::message::Assignment;

use super::{
    ExportedSite, Exporter, applicable_bundles,
    forecast::{Forecast, images_of},
    internal, unavailable,
};

/// The maximum number of resources that a preview names as prunable for one Application.
const NAMED_PRUNES_MAX: usize = 50;

/// The bundle that a site runs before an import, and those that it may apply afterwards.
#[derive(Default)]
struct PlannedBundles {
    before: Option<Digest>,
    after: Vec<Digest>,
}

impl Exporter {
    /// Returns the [`ExportPreview`] of a Cluster as JSON. The Cluster does not have to be enrolled.
    pub(crate) async fn preview(&self, cluster: &str) -> Result<Value, BackendError> {
        let site = self.site(cluster).await?;
        let effects = Box::pin(self.effects(&site)).await;
        let mut planned = effects.as_ref().map(planned_bundles);
        let (mut found, mut new_images): (BTreeSet<String>, BTreeSet<String>) = Default::default();
        let mut forecast = Forecast::new(&site.state, cluster, self.replica.time_of_day());
        forecast.warnings.extend(agent_upgrade::export_warnings(&site.state, &site.uid));
        forecast.check_values(&site.state, &site.uid);
        if let Some(effects) = &effects {
            forecast.check_groups(&effects.rules);
        }
        for assignment in &site.desired.assignments {
            // The site names the planned bundles, so they only select among the hub's own.
            let PlannedBundles { before, after } = match &mut planned {
                Some(planned) => planned.remove(&assignment.application).unwrap_or_default(),
                None => {
                    PlannedBundles { before: site.reported_bundle(assignment), after: applicable_bundles(assignment) }
                }
            };
            let application = site.state.object(&ObjectKey::application(&assignment.application)).map(|it| it.value());
            let target = assignment.target.as_ref().map(|target| target.digest);
            let has_values = uses_values(&site, &assignment.application);
            for bundle in applicable_bundles(assignment) {
                let manifests = self.bundles.manifests(&bundle).await.map_err(unavailable)?;
                forecast.note_image_fields(&manifests);
                let mut needed = images_of(&manifests);
                let is_unchecked = |it: &Value| has_unchecked_images(it, &site.uid, bundle, target, has_values);
                if !needed.is_empty() && application.as_ref().is_some_and(is_unchecked) {
                    forecast.warn_of_unchecked_images(&assignment.application);
                    needed.clear();
                }
                if after.contains(&bundle) {
                    forecast.check_keys(&site.state, assignment, &manifests);
                    if before != Some(bundle) {
                        new_images.extend(needed.difference(&self.running_images(before).await).cloned());
                    }
                }
                found.extend(needed);
            }
            found.extend(application.iter().flat_map(images::find));
        }
        let mut changes = effects.as_ref().map(ImportEffects::lines).unwrap_or_default();
        let changed: Vec<&Assignment> = match &effects {
            Some(effects) => effects.changed_assignments().collect(),
            None => site.desired.assignments.iter().collect(),
        };
        changes.extend(Box::pin(self.prunes(&site, changed)).await);
        let preview = ExportPreview {
            root_pin: self.trust.pin().to_string(),
            generation: site.desired.to,
            unlisted_images: forecast.unlisted_images(&found),
            images: found,
            new_images,
            changes,
            warnings: forecast.warnings,
            has_pending_kit: site.state.pending_kit(&site.uid).is_some(),
            image_layers: site.state.air_gap(&site.uid).map(|it| it.inventory.image_layers()).unwrap_or_default(),
        };
        serde_json::to_value(preview).map_err(internal)
    }

    /// Returns the plan that the site's agent would have computed when it wrote its last report, if that report has a
    /// snapshot.
    async fn effects(&self, site: &ExportedSite) -> Option<ImportEffects> {
        let state = &site.state;
        let digest = state.site_delivery(&site.uid)?.snapshot?;
        let snapshot: SiteSnapshot = self.bundles.fetch_json(digest).await?;
        // The export fails with the reason if the rules are too large.
        let rules = CommonRules::new(state).document(state, &site.uid, calendar::moment(state)).ok()?.rules().ok()?;
        let running: Vec<_> =
            snapshot.applications.iter().map(|(it, _)| (it.application.clone(), it.uid.clone())).collect();
        let trust = SiteTrust::new(&self.trust.file_signer().roots, &state.hub_addresses());
        Some(ImportEffects::new(&snapshot, &site.desired, rules.keeping(&snapshot.rules, &running), &trust))
    }

    /// Returns a line for each assignment whose manifests lack resources that any agent of the site last reported.
    async fn prunes(&self, site: &ExportedSite, assignments: Vec<&Assignment>) -> Vec<String> {
        let mut details: BTreeMap<NamespacedName, Vec<Digest>> = BTreeMap::new();
        for report in last_reports(&site.state, &site.uid) {
            details.entry(report.application).or_default().push(report.detail);
        }
        let mut lines = Vec::new();
        for assignment in assignments {
            let mut live = BTreeSet::new();
            for digest in details.remove(&assignment.application).unwrap_or_default() {
                let resources = self.bundles.fetch_detail(digest).await.map(|it| it.resources).unwrap_or_default();
                live.extend(resources.iter().filter(|resource| !resource.hook).map(ResourceStatus::key));
            }
            // The site names the bundle of its rollback, so only the hub's own are read.
            let record = site.state.assignment(&assignment.application);
            let own: BTreeSet<Digest> = record.iter().flat_map(|it| it.bundles()).map(|bundle| bundle.digest).collect();
            let mut bundles = Vec::new();
            for bundle in bundles_to_apply(assignment).into_iter().filter(|bundle| own.contains(&bundle.digest)) {
                if let Ok(manifests) = self.bundles.manifests(&bundle.digest).await {
                    bundles.push(manifests.iter().map(ResourceKey::of).collect());
                }
            }
            lines.extend(prune_line(assignment, live, &bundles));
        }
        lines
    }

    /// Returns the images of the bundle that a site runs. The hub may no longer have that bundle.
    async fn running_images(&self, bundle: Option<Digest>) -> BTreeSet<String> {
        let Some(bundle) = bundle else { return BTreeSet::new() };
        images_of(&self.bundles.manifests(&bundle).await.unwrap_or_default())
    }
}

/// Returns whether an Application's spec or its running version refers to cluster values.
fn uses_values(site: &ExportedSite, name: &NamespacedName) -> bool {
    let running = site.state.ledger().track(name).and_then(|(.., track)| track.running());
    running.is_some_and(|entry| !entry.version.extension.cluster_values.is_empty())
        || site.state.object(&ObjectKey::application(name)).is_some_and(|it| it.uses_cluster_values())
}

/// Returns whether a cluster value may have chosen an image of a bundle. An earlier commit that was rendered for a newly
/// added cluster has no record of its values, so an Application with values needs a record to pass.
fn has_unchecked_images(
    application: &Value,
    cluster: &str,
    bundle: Digest,
    target: Option<Digest>,
    has_values: bool,
) -> bool {
    may_choose_images(application, bundle, target) || (has_values && of_bundle(application, bundle, cluster).is_none())
}

/// Returns the bundles of each Application in an import.
fn planned_bundles(effects: &ImportEffects) -> BTreeMap<&NamespacedName, PlannedBundles> {
    let changes: BTreeMap<_, _> = effects.applications.iter().map(|change| (&change.application, change)).collect();
    let planned = effects.assignments.iter().map(|assignment| {
        let after: Vec<Digest> = bundles_to_apply(assignment).iter().map(|bundle| bundle.digest).collect();
        let before = match changes.get(&assignment.application) {
            Some(change) => change.bundles[0].as_ref().map(|bundle| bundle.digest),
            None => after.last().copied(),
        };
        (&assignment.application, PlannedBundles { before, after })
    });
    planned.collect()
}

/// Returns the line that names those of the `live` resources which one of the bundles lacks.
fn prune_line(
    assignment: &Assignment,
    live: BTreeSet<ResourceKey>,
    bundles: &[BTreeSet<ResourceKey>],
) -> Option<String> {
    let prunable = prune_preview(live, &assignment.namespace, bundles);
    let mut names: Vec<String> = prunable.iter().take(NAMED_PRUNES_MAX).cloned().collect();
    names.extend(Some(prunable.len() - names.len()).filter(|more| *more > 0).map(|more| format!("{more} more")));
    (!names.is_empty())
        .then(|| format!("{}: a sync that prunes may delete {}", assignment.application, names.join(", ")))
}

#[cfg(test)]
mod tests {
    use windlass_protocol::message::{Cascade, Tombstone};

    use super::*;

    #[test]
    fn an_application_with_values_needs_a_record_of_a_render_for_the_site() {
        let (checked, earlier) = (Digest::of(b"a"), Digest::of(b"b"));
        let record =
            serde_json::json!({"bundle": checked.to_string(), "cluster": "site", "values": {"airGapped": true}});
        let application = serde_json::json!({"status": {"clusterValues": [record]}});
        assert!(!has_unchecked_images(&application, "site", checked, Some(checked), true));
        assert!(has_unchecked_images(&application, "site", earlier, Some(checked), true));
        assert!(!has_unchecked_images(&application, "site", earlier, Some(checked), false));
    }

    #[test]
    fn a_reported_resource_that_the_manifests_lack_is_named() {
        let application = NamespacedName::new("argocd", "shop");
        let assignment = Tombstone { application, uid: String::new(), cascade: Cascade::Orphan }.assignment();
        let keys = |names: &[&str]| -> BTreeSet<ResourceKey> {
            let key = |name: &&str| ResourceKey {
                kind: "Claim".to_owned(),
                name: (*name).to_owned(),
                ..ResourceKey::default()
            };
            names.iter().map(key).collect()
        };
        let line = |wanted: &[&str]| prune_line(&assignment, keys(&["kept", "orders"]), &[keys(wanted)]);
        assert_eq!(line(&["kept"]).as_deref(), Some("argocd/shop: a sync that prunes may delete Claim orders"));
        assert_eq!(line(&["kept", "orders"]), None);
    }
}
