//! Records which resources were already unhealthy before a rollout, and reports health without them. Only the agent
//! sees every resource before the first change. The hub decides how the result affects the rollout.

use serde_json::Value;
use windlass_formats::json;
use windlass_model::{
    ids::Digest,
    manifest::ResourceKey,
    status::{Health, HealthStatus},
};
use windlass_protocol::message::ReleaseHealth;

use super::{restarts, rollback};
use crate::{
    health,
    packed::Packed,
    resume::{BaselineHealth, HealthExemption, UnhealthyBeforeSync},
    scope::ResolvedManifest,
    sync::{
        comparison::{
            compare::Comparison,
            findings::ResourceComparison,
            observe, placement,
            view::{View, unhealthy_message},
        },
        inputs::{live_cache::CacheLookup, record::Record},
    },
};

const EXPIRED: HealthExemption = HealthExemption::While(HealthStatus::Missing);

/// Records the unhealthy resources once a newly released bundle is ready to sync. The record is saved with the
/// first change, not in a separate write. Returns whether a new baseline was recorded.
pub(crate) fn update(view: View<'_>, record: &mut Record, bundle_without_new_failures: Option<Digest>) -> bool {
    note_recovery_since_sync(view, record);
    let Some(release) = view.inputs.assignment.released.as_ref().map(|bundle| bundle.digest) else { return false };
    if record.baseline_health.as_ref().is_some_and(|known| known.release == release && !known.has_old_placement) {
        note_recovery(view, record, release);
        return false;
    }
    let Some(comparison) = view.bundles.comparison(release).filter(|_| observe::is_ready(view, record, release)) else {
        return false;
    };
    let good = view.inputs.assignment.last_good.as_ref().map(|bundle| bundle.digest);
    let mut objects = initial_exemptions(view, comparison);
    let jobs: Vec<ResourceKey> = comparison.placed.keys().filter(|key| expires(view, key)).cloned().collect();
    let is_late = record.baseline_health.is_none() && record.has_begun(release);
    if is_late && bundle_without_new_failures != Some(release) {
        // After an agent upgrade or a lost disk, the sync has already started and the earlier health is unknown.
        objects.clear();
    }
    if let Some(known) =
        record.edit_lazily().baseline_health.take().filter(|known| !known.is_settled && known.good == good)
    {
        let reevaluated = |(key, before): (ResourceKey, HealthExemption)| {
            let now = find_exemption(&objects, &key).filter(|_| before != HealthExemption::Void);
            (key, now.unwrap_or(HealthExemption::Void))
        };
        let is_carried =
            |(key, exemption): &(ResourceKey, HealthExemption)| *exemption != EXPIRED && !is_scheduled(key);
        let carried: Vec<_> = known.objects.into_iter().filter(is_carried).map(reevaluated).collect();
        objects.retain(|(key, _)| is_scheduled(key));
        objects.extend(carried);
        objects.sort_by(|(left, _), (right, _)| left.cmp(right));
    }
    record.edit_lazily().baseline_health =
        Some(BaselineHealth { release, good, is_settled: is_late, has_old_placement: false, objects });
    jobs.iter().for_each(|key| note_job(view, record, key));
    true
}

/// Returns the health that a rollout evaluates, or `None` if that is simply the Application's health.
/// `worst_of_release` is its worst value since the last report.
pub(crate) fn release_health(
    view: View<'_>,
    record: &Record,
    worst_of_release: Option<HealthStatus>,
) -> Option<ReleaseHealth> {
    let Some(restart) = restarts::early_restart(view.inputs, record) else {
        return health_without_exempt_resources(view, record, worst_of_release);
    };
    let health = HealthStatus::Degraded;
    Some(ReleaseHealth {
        health,
        worst_health: health,
        new_health: health,
        message: restart.to_owned(),
        is_unconfirmed: false,
        is_suspended: false,
        unapproved_swap: None,
    })
}

/// Returns the health without the resources that were already unhealthy before the rollout, or that their manifests
/// suspend. Returns `None` if there are none, or while any resource is unknown.
fn health_without_exempt_resources(
    view: View<'_>,
    record: &Record,
    worst_of_release: Option<HealthStatus>,
) -> Option<ReleaseHealth> {
    let released = view.inputs.assignment.released.as_ref()?.digest;
    let baseline_health = record.baseline_health.as_ref().filter(|it| it.release == released && !it.has_old_placement);
    let exempt = baseline_health.map(|known| known.objects.as_slice()).unwrap_or_default();
    if exempt.is_empty() && !view.cache.our_health().any(|status| status == HealthStatus::Suspended) {
        return None;
    }
    let comparison = view.bundles.comparison(released).filter(|comparison| comparison.is_known())?;
    let (mut new, mut touched) = (None, None);
    for (item, _, health) in unhealthy(view, comparison) {
        let worst: &mut Option<(&ResourceKey, Health)> = match find_exemption(exempt, &item.key) {
            _ if is_suspended_on_purpose(&item.manifest, Some(health.status)) => continue,
            Some(HealthExemption::Lasting | HealthExemption::UntilHealthy) => continue,
            Some(HealthExemption::While(was)) if was == health.status => continue,
            Some(HealthExemption::Void) => &mut touched,
            Some(HealthExemption::While(_)) | None => &mut new,
        };
        if worst.as_ref().is_none_or(|(_, worst)| health.status > worst.status) {
            *worst = Some((&*item.key, health));
        }
    }
    let status = |worst: &Option<(_, Health)>| worst.as_ref().map_or(HealthStatus::Healthy, |(_, it)| it.status);
    let (new_health, health) = (status(&new), status(&new).max(status(&touched)));
    let message = new.or(touched).map(|(key, it)| unhealthy_message(key, it.status, &it.message)).unwrap_or_default();
    let worst_health = worst_of_release.map_or(health, |worst| worst.max(health));
    Some(ReleaseHealth {
        health,
        worst_health,
        new_health,
        message,
        is_unconfirmed: false,
        is_suspended: false,
        unapproved_swap: None,
    })
}

/// Returns whether a wave ignores this resource's health during a rollout, because it was already unhealthy, its
/// manifest suspends it, or the rollback does not change it.
pub(crate) fn is_exempt_from_wave(
    view: View<'_>,
    record: &Record,
    key: &ResourceKey,
    manifest: &Packed,
    is_changed: bool,
) -> bool {
    let is_in_rollout = view.inputs.rules.rollback_target.is_some() || view.inputs.rules.keeps_data;
    let Some(running) = record.running.as_ref().filter(|_| is_in_rollout) else { return false };
    if is_suspended_on_purpose(manifest, view.status_of(key)) {
        return true;
    }
    let baseline_health = record.baseline_health.as_ref().filter(|known| known.release == running.bundle.digest);
    let exemption = baseline_health.and_then(|known| find_exemption(&known.objects, key));
    if rollback::is_running(view.inputs, record) {
        return !is_changed || exemption.is_some();
    }
    match exemption {
        Some(HealthExemption::Lasting | HealthExemption::UntilHealthy) => true,
        Some(HealthExemption::While(was)) => view.status_of(key) == Some(was),
        Some(HealthExemption::Void) | None => false,
    }
}

/// Records the unhealthy resources before the first sync of a bundle. A later sync of the same bundle must not
/// exempt resources that the first one made unhealthy.
pub(crate) fn note_unhealthy_before_sync(view: View<'_>, record: &mut Record, bundle: Digest) {
    let known = record.before_sync.as_ref().map(|known| known.bundle);
    // After an agent upgrade or a lost disk, only the last report shows that the bundle was synced before.
    if known.or_else(|| record.report.as_ref().map(|report| report.bundle)) == Some(bundle) {
        return;
    }
    let Some(comparison) = view.bundles.comparison(bundle) else { return };
    record.edit_lazily().before_sync =
        Some(UnhealthyBeforeSync { bundle, objects: initial_exemptions(view, comparison) });
}

/// Ends the exemption of resources that were Progressing before the sync and are now healthy.
fn note_recovery_since_sync(view: View<'_>, record: &mut Record) {
    record.update(|point| {
        let Some(known) = &mut point.before_sync else { return false };
        let count = known.objects.len();
        known.objects.retain(|(key, exemption)| {
            let health = view.cache.get(key).and_then(|live| live.health.as_ref());
            let status = health.map(|(health, _)| view.with_pods(key, health.clone()).status);
            *exemption != HealthExemption::UntilHealthy || status != Some(HealthStatus::Healthy)
        });
        known.objects.len() != count
    });
}

/// Returns whether a resource with this health was already unhealthy before the last sync, which did not change it.
pub(crate) fn was_unhealthy(record: &Record, key: &ResourceKey, status: HealthStatus) -> bool {
    match record.before_sync.as_ref().and_then(|known| find_exemption(&known.objects, key)) {
        Some(HealthExemption::Lasting | HealthExemption::UntilHealthy) => status != HealthStatus::Healthy,
        Some(HealthExemption::While(was)) => was == status,
        Some(HealthExemption::Void) | None => false,
    }
}

/// Records that a Job with `ttlSecondsAfterFinished` has succeeded, so that a rollout ignores its later removal.
pub(crate) fn note_job(view: View<'_>, record: &mut Record, key: &ResourceKey) {
    if !expires(view, key) {
        return;
    }
    let is_complete = view.status_of(key) == Some(HealthStatus::Healthy);
    record.update(|point| {
        let Some(known) = &mut point.baseline_health else { return false };
        match known.objects.binary_search_by(|(known, _)| known.cmp(key)) {
            Err(index) if is_complete => known.objects.insert(index, (key.clone(), EXPIRED)),
            Ok(index) if !is_complete && find_exemption(&known.objects, key) == Some(EXPIRED) => {
                drop(known.objects.remove(index))
            }
            Ok(_) | Err(_) => return false,
        }
        true
    });
}

fn expires(view: View<'_>, key: &ResourceKey) -> bool {
    let has_limit =
        |job: &Packed| json::at(&job.parse_fields(&["spec"]), &["spec", "ttlSecondsAfterFinished"]).is_some();
    key.kind == "Job" && key.group == "batch" && view.cache.object(key).is_some_and(has_limit)
}

/// Ends the exemption of resources that were Progressing and are now healthy, and records whether a rollback has
/// completed.
fn note_recovery(view: View<'_>, record: &mut Record, release: Digest) {
    let (Some(known), Some(comparison)) = (&record.baseline_health, view.bundles.comparison(release)) else { return };
    let is_healthy = |key: &ResourceKey| {
        let health = comparison.placed.items.get(key).and_then(|item| view.health_of(item, view.cache.find(key)));
        health.is_some_and(|health| health.status == HealthStatus::Healthy)
    };
    let has_arrived = |(key, exemption): &&(ResourceKey, HealthExemption)| {
        *exemption == HealthExemption::UntilHealthy && is_healthy(key)
    };
    let arrived: Vec<ResourceKey> = known.objects.iter().filter(has_arrived).map(|(key, _)| key.clone()).collect();
    let is_back = !known.is_settled
        && known.good == Some(release)
        && record.running.is_none()
        && placement::reported_applied(view.inputs, record) == Some(release)
        && comparison.is_known()
        && unhealthy(view, comparison).all(|(item, ..)| find_exemption(&known.objects, &item.key).is_some());
    if (is_back || !arrived.is_empty())
        && let Some(known) = &mut record.edit().baseline_health
    {
        known.objects.retain(|(key, _)| !arrived.contains(key));
        known.is_settled |= is_back;
    }
}

/// Returns the existing resources that are unhealthy before the bundle is applied, each with its exemption.
fn initial_exemptions(view: View<'_>, comparison: &Comparison) -> Vec<(ResourceKey, HealthExemption)> {
    let there =
        unhealthy(view, comparison).filter(|(item, ..)| matches!(view.cache.find(&item.key), CacheLookup::Live(_)));
    there
        .map(|(item, verdict, health)| {
            (ResourceKey::clone(&item.key), exemption_for(&item.key, verdict, health.status))
        })
        .collect()
}

/// Returns the bundle's unhealthy resources, sorted by key. Resources with `ignore-healthcheck` are excluded.
fn unhealthy<'a>(
    view: View<'a>,
    comparison: &'a Comparison,
) -> impl Iterator<Item = (&'a ResolvedManifest, &'a ResourceComparison, Health)> {
    view.cache.health_inputs(comparison).filter_map(move |(item, known)| {
        let health = view.health_of(item, known).filter(|health| health.status != HealthStatus::Healthy)?;
        health::affects_application_health(&item.manifest).then_some((item, comparison.verdict(&item.key)?, health))
    })
}

/// Returns whether a resource is Suspended because its manifest says so.
fn is_suspended_on_purpose(manifest: &Packed, status: Option<HealthStatus>) -> bool {
    status == Some(HealthStatus::Suspended) && {
        let manifest = manifest.parse_fields(&["spec"]);
        let is_set = |field| json::at(&manifest, &["spec", field]).and_then(Value::as_bool) == Some(true);
        is_set("suspend") || is_set("paused")
    }
}

/// Returns whether a resource's health is the result of its last run, which neither a fix nor a rollback can change.
fn is_scheduled(key: &ResourceKey) -> bool {
    key.kind == "CronJob" && key.group == "batch"
}

fn exemption_for(key: &ResourceKey, verdict: &ResourceComparison, health: HealthStatus) -> HealthExemption {
    // Without a load balancer these stay Progressing forever. They remain exempt when changed, because each chart
    // version changes the labels of all resources.
    let is_addressed =
        matches!((key.group.as_str(), key.kind.as_str()), ("", "Service") | ("networking.k8s.io", "Ingress"));
    let is_changed = *verdict != ResourceComparison::Synced && !verdict.differs_only_in_tracking();
    match health {
        HealthStatus::Suspended => HealthExemption::While(health),
        HealthStatus::Progressing if is_addressed => HealthExemption::While(health),
        _ if is_changed && is_scheduled(key) => HealthExemption::UntilHealthy,
        _ if is_changed => HealthExemption::Void,
        HealthStatus::Progressing => HealthExemption::UntilHealthy,
        HealthStatus::Healthy | HealthStatus::Missing | HealthStatus::Degraded | HealthStatus::Unknown => {
            HealthExemption::Lasting
        }
    }
}

fn find_exemption(objects: &[(ResourceKey, HealthExemption)], key: &ResourceKey) -> Option<HealthExemption> {
    let index = objects.binary_search_by(|(known, _)| known.cmp(key)).ok()?;
    objects.get(index).map(|(_, exemption)| *exemption)
}
