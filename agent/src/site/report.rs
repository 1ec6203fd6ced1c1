//! Builds and signs the report of an air-gapped site.

use std::{collections::BTreeSet, time::Duration};

use anyhow::{Context as _, ensure};
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};
use tokio::time::timeout;
use windlass_airgap::{
    export::{FORMAT_VERSION, FORMATS_FACT},
    report::{
        AGENT_STOPPED_FACT, KEY_GROUPS_FACT, SNAPSHOT_BYTES_MAX, SiteReport, key_group_tag,
        problems::CREDENTIAL_EXPIRY_FACT,
    },
};
use windlass_formats::json::{self, Json};
use windlass_model::{
    cluster_apis::ApiReport,
    ids::Digest,
    site::LOCAL_HOLD,
    status::{API_SERVER_ERROR, DISK_ERROR, HealthStatus, SyncStatus, WRITES_BLOCKED},
};
use windlass_protocol::{
    message::{RECEIPT_BYTES_MAX, Receipt},
    site_status::{SITE_ACTIONS_MAX, SiteInventory},
};

use super::{SigningIdentity, Site, import};
use crate::{
    checkpoint::{Checkpoint, LastReport},
    clock,
    cluster::read_facts,
    cluster_values,
    journal::{ApplicationKey, Journal, bare_status},
    journal_recorder,
    term::Term,
};

/// The timeout for reading the cluster facts from the API server.
const FACTS_DEADLINE: Duration = Duration::from_secs(10);
/// The maximum number of key groups in a report, whose facts have a size limit. The others are shown as undelivered.
const KEY_GROUPS_MAX: usize = 50;

/// The content of a report file, with a summary for the user.
#[derive(Debug, Serialize, Deserialize)]
pub(crate) struct SignedReport {
    pub(crate) text: String,
    pub(crate) summary: String,
}

/// Returns the site's next report. Its number is stored first, so that no two reports share one.
pub(crate) async fn write(
    site: &Site,
    cluster: Option<String>,
    root_pin: Option<String>,
    present_layers: Option<BTreeSet<String>>,
) -> anyhow::Result<SignedReport> {
    ensure!(
        site.running.is_none() || site.config.air_gapped,
        "the running agent reports to a hub, and keeps no record for report files; restart it with --air-gapped"
    );
    let SigningIdentity { key, recipient, cluster, cluster_uid } = site.signing_identity(cluster, root_pin).await?;
    let is_active = site.running.is_some() && cluster_uid.is_some();
    let (term, outage) = if is_active { site.observe().await? } else { (None, site.cluster_error().await) };
    let last = site.checkpoint.run(Checkpoint::last_report).await?;
    // The export names the hub's newest report, which is ahead of this counter if the data directory was lost.
    let imported = site.checkpoint.run(Checkpoint::last_import).await?;
    let acknowledged = imported.as_ref().map_or(0, |import| import.report);
    let imported = imported.filter(|import| Some(&import.cluster_uid) == cluster_uid.as_ref());
    let number = last.number.max(acknowledged).saturating_add(1);
    let mut cluster_facts = read_cluster_facts(site).await.unwrap_or(last.cluster_facts.0);
    if let Some(running) = &site.running {
        json::remove(&mut cluster_facts, &[CREDENTIAL_EXPIRY_FACT]);
        if let Some(expiry) = running.credential_expiry {
            json::set(&mut cluster_facts, &[CREDENTIAL_EXPIRY_FACT], expiry.rfc3339().into());
        }
    }
    let last = LastReport { number, cluster_facts: Json(cluster_facts.clone()) };
    site.checkpoint.run(move |disk| disk.save_last_report(&last)).await?;

    let blobs = site.checkpoint.run(move |disk| disk.confirm_blobs(number)).await?;
    let present_layers = Box::pin(super::registry::confirm_layers(site, number, present_layers)).await;
    let fingerprint = Digest(key.public().digest());
    let data = site.config.data.clone();
    let images = tokio::task::spawn_blocking(move || windlass_images::Inventory::load(&data)).await?;
    let layers = images.context("cannot read the list of imported image layers")?.layers();
    let mut report = SiteReport {
        cluster,
        cluster_uid,
        number,
        created_at: clock::wall(),
        is_agent_running: site.running.is_some(),
        facts: with_agent_facts(site, outage.as_deref(), cluster_facts).await?,
        apis: served_apis(site),
        inventory: SiteInventory::new(blobs, present_layers.unwrap_or(layers)),
        export: Some(imported.map(|import| import.order).unwrap_or_default()),
        recipient,
        actions: site.checkpoint.run(Checkpoint::site_actions).await?,
        kit: site.identity.kit()?.map(|kit| kit.claim).filter(|claim| claim.verify(&fingerprint).is_some()),
        ..SiteReport::default()
    };
    if let Some(Term { shared, .. }) = &term {
        let mut slot = shared.journal.lock().await;
        let journal = journal_recorder::update(&mut slot, shared, &site.checkpoint).await?;
        add_applications(&mut report, journal, &site.checkpoint, acknowledged).await?;
    } else {
        let mut journal = site.checkpoint.run(Checkpoint::journal::<Journal>).await?;
        add_applications(&mut report, &mut journal, &site.checkpoint, acknowledged).await?;
    }
    // The term outlasts the start of an outage.
    if let Some(error) = &outage {
        report.applications.iter_mut().for_each(|status| mark_unobserved(&mut status.current, error));
    }
    Box::pin(add_contents(&mut report, site)).await?;
    Ok(SignedReport { text: report.sign(&key)?, summary: report.summary(&fingerprint) })
}

/// Keeps a status from before an outage from being reported as current.
fn mark_unobserved(receipt: &mut Receipt, error: &str) {
    let Some(mut status) = receipt.assignment().cloned() else { return };
    (status.sync, status.health) = (SyncStatus::Unknown, HealthStatus::Unknown);
    if receipt.encoded_len() + error.len() < RECEIPT_BYTES_MAX {
        error.clone_into(&mut status.message);
    }
    if let Receipt::V2(_, release) = receipt {
        // The Application's own value includes resources that were unhealthy before the rollout.
        status.worst_health = release.worst_health;
    }
    *receipt = Receipt::V1(status);
}

/// Adds the site's key groups, the syncs of its users, and the state from which the hub plans the next import.
async fn add_contents(report: &mut SiteReport, site: &Site) -> anyhow::Result<()> {
    let stored = site.checkpoint.run(Checkpoint::restore).await?;
    if let Some(running) = site.running.as_ref().filter(|_| stored.rules.publishes_values) {
        let values = timeout(FACTS_DEADLINE, cluster_values::read(running.port.as_ref(), &site.config.namespace)).await;
        cluster_values::add_to_facts(values.ok().flatten().as_ref(), &mut report.facts);
    }
    let groups = stored.rules.group_keys.iter().take(KEY_GROUPS_MAX);
    let groups = groups.map(|(name, wrapped)| (name.clone(), json!(key_group_tag(wrapped))));
    json::set(&mut report.facts, &[KEY_GROUPS_FACT], Value::Object(groups.collect()));
    if !report.is_agent_running && !report.applications.is_empty() {
        json::set(&mut report.facts, &[AGENT_STOPPED_FACT], true.into());
    }
    for ((application, _), point) in &stored.resume {
        // A rollback is also reported as a failed sync of the release, which starts at the time of the request.
        let rollback = point.site.as_ref().and_then(|site| site.rollback.as_ref()).filter(|it| it.is_requested);
        let starts = point.user_syncs.iter().copied().chain(rollback.map(|rollback| rollback.at));
        report.user_syncs.extend(starts.map(|started_at| (application.clone(), started_at)));
    }
    report.user_syncs.sort_by_key(|(_, started_at)| std::cmp::Reverse(*started_at));
    report.user_syncs.truncate(SITE_ACTIONS_MAX);
    let snapshot = serde_json::to_string(&import::snapshot(&stored, import::stored_trust(&site.record().await?)))?;
    report.snapshot = Some(snapshot).filter(|text| text.len() <= SNAPSHOT_BYTES_MAX);
    Ok(())
}

async fn read_cluster_facts(site: &Site) -> Option<Value> {
    timeout(FACTS_DEADLINE, read_facts(site.running.as_ref()?.port.as_ref())).await.ok()?.ok()
}

fn served_apis(site: &Site) -> Option<ApiReport> {
    let discovery = site.running.as_ref()?.port.reported_apis().borrow().clone()?;
    Some(discovery.report().within_limit())
}

/// Adds the facts that a connected agent sends about itself.
async fn with_agent_facts(site: &Site, outage: Option<&str>, mut facts: Value) -> anyhow::Result<Value> {
    windlass_protocol::handshake::add_version_facts(&mut facts);
    json::set(&mut facts, &[FORMATS_FACT], json!([FORMAT_VERSION]));
    site.identity.add_kit_keys(&mut facts);
    if site.running.is_some() {
        json::set(&mut facts, &["endpoints"], json!(site.config.endpoints.keys().collect::<Vec<_>>()));
    }
    if let Some(error) = outage {
        json::set(&mut facts, &[API_SERVER_ERROR], error.into());
    }
    if let Some(message) = site.running.as_ref().and_then(|running| running.writer.behind_message()) {
        json::set(&mut facts, &[WRITES_BLOCKED], message.into());
    }
    let disk_error = site.checkpoint.disk_error().borrow().clone();
    if let Some(error) = disk_error {
        json::set(&mut facts, &[DISK_ERROR], error.into());
    }
    if let Some(hold) = site.hold.load().await? {
        json::set(&mut facts, &[LOCAL_HOLD], json!(hold));
    }
    Ok(facts)
}

/// Adds the statuses to a report. `acknowledged` is the number of the newest report that the hub is known to have.
async fn add_applications(
    report: &mut SiteReport,
    journal: &mut Journal,
    checkpoint: &Checkpoint,
    acknowledged: u64,
) -> anyhow::Result<()> {
    let ended = journal.acknowledged_deletions(acknowledged);
    let stored = checkpoint.run(move |disk| {
        disk.forget_tombstones(&ended)?;
        disk.restore()
    });
    let stored = stored.await?;
    let assignments = stored.assignments.iter().map(|record| &record.assignment);
    let assigned: BTreeSet<ApplicationKey> = assignments.map(|it| (it.application.clone(), it.uid.clone())).collect();
    let deleted: BTreeSet<ApplicationKey> =
        stored.tombstones.iter().map(|it| (it.application.clone(), it.uid.clone())).collect();
    journal.retain(|key| assigned.contains(key), |key| deleted.contains(key));
    (report.epoch, report.generation) = (stored.position.epoch, stored.position.generation);
    let position = stored.position;
    report.history = Some(checkpoint.run(move |disk| disk.history_claim(position)).await?);
    report.releases = stored.releases();
    (report.applications, report.details) = (journal.list(report.number), journal.details());
    for orphan in stored.assignments.into_iter().filter(|record| record.orphaned) {
        let (application, uid) = (orphan.assignment.application, orphan.assignment.uid);
        report.applications.push(bare_status(Receipt::Orphaned { application, uid }));
    }
    Ok(journal_recorder::store(journal, checkpoint).await?)
}
