//! Imports an export: verifies its index, stores its blobs, and then replaces the desired state.
//!
//! Invariant: the desired state changes only in [`commit`], in one atomic batch, after the index has been verified
//! against the site's state at that moment and every blob is on disk. The earlier steps only add blobs that nothing
//! references, so an import that stops at any point can simply be repeated.

mod changes;
pub(crate) mod kit;
mod needs;
mod prunes;

use std::{
    collections::BTreeMap,
    sync::{Arc, Mutex, PoisonError},
};

use anyhow::{Context as _, bail, ensure};
use base64::{Engine as _, engine::general_purpose::STANDARD};
use serde::{Deserialize, Serialize};
use windlass_airgap::{
    export::{self, Anchor, BlobEntry, ExportOrder, Refusal, SiteIndex},
    kit::KitKeys,
};
use windlass_encryption::{AgeKey, Keyring};
use windlass_engine::site::plan::{ImportEffects, SiteProgress, SiteSnapshot, SiteTrust};
use windlass_model::ids::Digest;
use windlass_protocol::{message::AgentEnrolment, rules::RulesDocument, session::DesiredChange};
use windlass_transport::identity::TrustBundle;

use self::kit::KitKeyChange;
pub(crate) use self::needs::ImportNeeds;
use super::{RunningAgent, Site};
use crate::{
    checkpoint::{Checkpoint, ImportRecord, Position, RestoredState},
    executor::Command,
    identity::IdentityRecord,
};

/// A signed index, as a command has read it from an export.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(crate) struct OfferedIndex {
    pub(crate) text: String,
    /// The command's `--root-pin`, which is used only until the agent has enrolled.
    pub(crate) root_pin: Option<String>,
    /// The command's `--trust-root`, which replaces the roots that the agent trusts.
    pub(crate) new_root: Option<String>,
    /// The keys of a kit, which a dry run of its installation uses without storing them.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) kit: Option<Box<KitKeys>>,
}

/// The facts from a verified index that the command needs in order to continue.
#[derive(Debug, Serialize, Deserialize)]
pub(crate) struct ImportPlan {
    pub(crate) cluster: String,
    pub(crate) order: ExportOrder,
    /// The blobs that the export contains and the site lacks.
    pub(crate) wanted: BTreeMap<Digest, BlobEntry>,
    pub(crate) images: BTreeMap<String, String>,
    #[serde(default)]
    pub(crate) has_agent_binary: bool,
}

/// The result of an import.
#[derive(Debug, Serialize, Deserialize)]
pub(crate) struct ImportOutcome {
    /// One line for each Application that changes.
    pub(crate) changes: String,
    pub(crate) is_agent_running: bool,
    /// A line about the keys of the site's kit, if it still had them.
    #[serde(default)]
    pub(crate) kit_note: String,
}

/// A verified index, with the kit that was offered with it.
#[derive(Clone, Debug)]
struct VerifiedIndex {
    index: Arc<SiteIndex>,
    kit: Option<Box<KitKeys>>,
}

/// The verified index of the import in progress.
#[derive(Debug, Default)]
pub(crate) struct StagedIndex(Mutex<Option<VerifiedIndex>>);

impl StagedIndex {
    fn set(&self, index: Option<VerifiedIndex>) {
        *self.0.lock().unwrap_or_else(PoisonError::into_inner) = index;
    }

    fn of_export(&self, order: ExportOrder) -> anyhow::Result<VerifiedIndex> {
        let staged = self.0.lock().unwrap_or_else(PoisonError::into_inner).clone();
        staged.filter(|it| it.index.order == order).context("another import has started; run one import at a time")
    }
}

/// Returns the age keys of the installed kits, and that of an offered one.
fn kit_keys(site: &Site, offered: Option<&KitKeys>) -> anyhow::Result<Vec<AgeKey>> {
    let mut keys = site.identity.kit()?.map(|kit| kit.age_keys()).unwrap_or_default();
    keys.extend(offered.map(KitKeys::age_key).transpose()?);
    Ok(keys)
}

/// Returns the digest of the agent's public key, by which the command finds the site's index.
pub(crate) async fn agent_key(site: &Site) -> anyhow::Result<Digest> {
    Ok(Digest(site.record().await?.key()?.public().digest()))
}

/// Verifies an index, and returns the blobs that the command must send.
pub(crate) async fn begin(site: &Site, offered: &OfferedIndex, is_dry_run: bool) -> anyhow::Result<ImportPlan> {
    let record = site.record().await?;
    let index = Arc::new(verify(site, &record, offered).await?);
    if !is_dry_run {
        // `commit` checks this again. Failing now keeps the command from pushing images first.
        check_ready(site, &record).await?;
    }
    let needed = Arc::clone(&index);
    let lacking = site.checkpoint.run(move |disk| {
        for assignment in &needed.desired.assignments {
            let requested = assignment.operation.as_ref().and_then(|operation| operation.bundle.as_ref());
            let bundles = [&assignment.target, &assignment.released, &assignment.last_good].into_iter().flatten();
            bundles.chain(requested).for_each(|bundle| disk.pin_bundle(bundle.digest));
        }
        disk.unreadable(needed.blobs.keys().chain(&needed.omitted).copied())
    });
    let lacking = lacking.await?;
    index.check_omitted(|digest| !lacking.contains(&digest))?;
    site.staged.set(Some(VerifiedIndex { index: Arc::clone(&index), kit: offered.kit.clone() }));
    let wanted = index.blobs.iter().filter(|(digest, _)| lacking.contains(*digest));
    Ok(ImportPlan {
        cluster: index.cluster.clone(),
        order: index.order,
        wanted: wanted.map(|(digest, entry)| (*digest, *entry)).collect(),
        images: index.images.clone(),
        has_agent_binary: index.agent_binary.is_some(),
    })
}

/// Checks blobs against the verified index, and stores them. Each is the Base64 of the bytes in the export.
pub(crate) async fn store_blobs(site: &Site, order: ExportOrder, blobs: Vec<(Digest, String)>) -> anyhow::Result<()> {
    let (VerifiedIndex { index, kit }, key) = (site.staged.of_export(order)?, site.age_key().await?);
    let kit_keys = kit_keys(site, kit.as_deref())?;
    let store = move |disk: &Checkpoint| -> anyhow::Result<()> {
        for (digest, encoded) in blobs {
            let entry = index.blobs.get(&digest).with_context(|| format!("export {order} has no blob {digest}"))?;
            let stored = STANDARD.decode(encoded)?;
            let with_kit = |refusal| kit_keys.iter().find_map(|key| entry.open(&stored, key).ok()).ok_or(refusal);
            disk.put_blob(digest, &entry.open(&stored, &key).or_else(with_kit)?)?;
        }
        Ok(())
    };
    site.checkpoint.run(move |disk| Ok(store(disk))).await?
}

/// Returns the changes that the import would make, with a diff of the manifests.
pub(crate) async fn diff(site: &Site, order: ExportOrder) -> anyhow::Result<String> {
    let index = site.staged.of_export(order)?.index;
    site.staged.set(None);
    let effects = effects(site, &site.record().await?, Arc::clone(&index)).await?;
    let kit_note = Box::pin(KitKeyChange::plan(site, &index, effects.rules.group_keys.clone())).await?.forecast();
    let (adopted, limits) = (Box::pin(prunes::find_adopted(site, &effects)).await?, site.config.limits.clone());
    let diff = site.checkpoint.run(move |disk| Ok(changes::diff(&effects, &adopted, disk, &limits))).await??;
    Ok(if kit_note.is_empty() { diff } else { format!("{diff}\n{kit_note}") })
}

/// Returns the images that the import needs, and the Applications that the agent cannot sync.
pub(crate) async fn needs(site: &Site, order: ExportOrder) -> anyhow::Result<ImportNeeds> {
    let VerifiedIndex { index, kit } = site.staged.of_export(order)?;
    let effects = effects(site, &site.record().await?, index).await?;
    let mut own_keys = None;
    if kit.is_some() {
        let own = site.age_key().await?;
        let keys: Vec<String> = kit_keys(site, kit.as_deref())?.iter().chain([&own]).map(AgeKey::expose).collect();
        own_keys = Some(Keyring::from_identity_file(&keys.join("\n"))?);
    }
    Box::pin(needs::find(site, effects, own_keys)).await
}

/// Returns the effects of importing an index now. The dry run, the checks and the import all use this result.
async fn effects(site: &Site, record: &IdentityRecord, index: Arc<SiteIndex>) -> anyhow::Result<ImportEffects> {
    let trust = stored_trust(record);
    let effects = site.checkpoint.run(move |disk| {
        let (rules, _) = disk.rules_to_store(&RulesDocument::new(index.rules.clone().into_bytes()))?;
        let exported = SiteTrust::new(&index.roots, &index.hubs);
        Ok(ImportEffects::new(&snapshot(&disk.restore()?, trust), &index.desired, rules, &exported))
    });
    Ok(effects.await?)
}

/// Returns the roots and hubs of an enrolled agent.
pub(super) fn stored_trust(record: &IdentityRecord) -> Option<SiteTrust> {
    record.enrolled.as_ref().map(|enrolled| SiteTrust::new(&enrolled.roots, &enrolled.hubs))
}

/// Returns the state that the next import starts from. Reports carry it, so that the hub can compute the same effects.
pub(super) fn snapshot(stored: &RestoredState, trust: Option<SiteTrust>) -> SiteSnapshot {
    let applications = stored.assignments.iter().map(|record| {
        let point = stored.resume.get(&(record.assignment.application.clone(), record.assignment.uid.clone()));
        (record.assignment.clone(), point.map(SiteProgress::of).unwrap_or_default())
    });
    SiteSnapshot {
        trust,
        rules: stored.rules.clone(),
        applications: applications.collect(),
        tombstones: stored.tombstones.clone(),
    }
}

/// Returns the name of the Cluster that the agent has enrolled for or requested.
pub(crate) fn cluster_name(site: &Site, record: &IdentityRecord) -> Option<String> {
    let enrolled = record.enrolled.as_ref().map(|enrolled| &enrolled.cluster);
    enrolled.or(record.requested_cluster.as_ref()).or(site.config.cluster_name.as_ref()).cloned()
}

/// Returns the order and the images of an authentic export that is too old to be imported, or `None` if it is newer.
pub(crate) async fn outdated_images(
    site: &Site,
    offered: &OfferedIndex,
) -> anyhow::Result<Option<(ExportOrder, BTreeMap<String, String>)>> {
    let (index, in_order) = authenticate(site, &site.record().await?, offered).await?;
    Ok(in_order.is_err().then_some((index.order, index.images)))
}

/// Makes the export's desired state the site's, and passes it to the executor if the agent is running.
pub(crate) async fn commit(site: &Site, offered: &OfferedIndex) -> anyhow::Result<ImportOutcome> {
    ensure!(offered.kit.is_none(), "the export of a kit can be imported only after the kit is installed");
    site.staged.set(None);
    check_ready(site, &site.record().await?).await?;
    let _paused = match &site.running {
        Some(running) => Some(running.uplink.pause().await),
        None => None,
    };
    site.checkpoint.finish_work().await;
    let mut record = site.record().await?;
    let index = verify(site, &record, offered).await?;
    let document = RulesDocument::new(index.rules.clone().into_bytes());
    let (changes, deployed, kit_keys) = {
        let effects = effects(site, &record, Arc::new(index.clone())).await?;
        let deployed = effects.applications.iter().filter(|it| it.deploys).map(|it| it.application.clone());
        let deployed = Vec::from_iter(deployed);
        let kit_keys = Box::pin(KitKeyChange::plan(site, &index, effects.rules.group_keys.clone())).await?;
        (changes::summary(&effects), deployed, kit_keys)
    };
    let was_enrolled = record.enrolled.is_some();
    // The identity is stored first. If the batch then fails, the new roots still verify this export.
    adopt_trust(&mut record, &index)?;
    site.identity.write(&record).await?;

    let import = ImportRecord { cluster_uid: index.cluster_uid.clone(), order: index.order, report: index.report };
    let order = index.order;
    let mark = index.history.as_ref().and_then(|history| history.newest(index.desired.epoch));
    let change = desired_change(index);
    let position = Position { epoch: change.epoch, generation: change.to };
    let imported = site.checkpoint.run(move |disk| {
        disk.save_deployed(order, &deployed)?;
        Ok((disk.import(import, &document, &change, mark)?, change))
    });
    let ((rules, orphaned), change) = imported.await?;
    tracing::info!(export = %order, generation = position.generation.0, "stored new desired state from an export");

    // An agent that has just enrolled starts its first term from the checkpoint.
    if let Some(running) = site.running.as_ref().filter(|_| was_enrolled) {
        let stopped = || format!("export {order} was stored, but the agent is not applying it");
        let term = site.active_term().await.with_context(stopped)?;
        running.resume_sessions_at(position);
        running.writer.note_accepted((position.epoch, position.generation), site.checkpoint.stamp());
        for command in [Command::Rules(Box::new(rules)), Command::Desired(Box::new(change), orphaned)] {
            term.commands.send(command).await.ok().with_context(stopped)?;
        }
    }
    Ok(ImportOutcome { changes, is_agent_running: site.running.is_some(), kit_note: kit_keys.apply(site) })
}

impl RunningAgent {
    /// Sets the position that the paused uplink reports to a hub when it starts again.
    fn resume_sessions_at(&self, position: Position) {
        self.terms.send_if_modified(|term| {
            if let Some(term) = term {
                term.position = position;
            }
            // It is still the same term, so subscribers are not notified.
            false
        });
    }
}

async fn verify(site: &Site, record: &IdentityRecord, offered: &OfferedIndex) -> anyhow::Result<SiteIndex> {
    let (index, in_order) = Box::pin(authenticate(site, record, offered)).await?;
    in_order?;
    index.check_history(site.checkpoint.run(Checkpoint::mark).await?)?;
    Ok(index)
}

/// Returns an index that the site's hubs made for it, with the result of checking its order.
async fn authenticate(
    site: &Site,
    record: &IdentityRecord,
    offered: &OfferedIndex,
) -> anyhow::Result<(SiteIndex, Result<(), Refusal>)> {
    let installed = site.identity.kit()?.map(|kit| kit.id);
    let kit = offered.kit.as_deref().map(KitKeys::id).transpose()?.or(installed);
    let (index, in_order) = Box::pin(authenticate_with_kit(site, record, offered, kit)).await?;
    match in_order {
        // The installation refuses an outdated kit in place of the installed one.
        Err(refusal) if installed.is_some() && kit != installed => Err(refusal.into()),
        in_order => Ok((index, in_order)),
    }
}

/// Does the same as [`authenticate`], and also accepts an index for the kit with this ID.
async fn authenticate_with_kit(
    site: &Site,
    record: &IdentityRecord,
    offered: &OfferedIndex,
    kit: Option<Digest>,
) -> anyhow::Result<(SiteIndex, Result<(), Refusal>)> {
    if let Some(revocation) = record.revocation {
        bail!("cannot import: {revocation}");
    }
    let roots = record.enrolled.as_ref().map(|enrolled| TrustBundle::from_pem(&enrolled.roots)).transpose()?;
    let pin = [&offered.root_pin, &site.config.root_pin, &record.root_pin].into_iter().flatten().next();
    let pin = offered.new_root.as_ref().or(pin);
    let anchor = match (roots.as_ref().filter(|_| offered.new_root.is_none()), pin) {
        (Some(roots), _) => Anchor::Roots(roots),
        (None, Some(pin)) => Anchor::Pin(pin.parse()?),
        (None, None) => bail!(
            "cannot verify the first export without the pin of the hub's root certificate: pass --root-pin with the \
             value from `windlass cluster add NAME --air-gapped`"
        ),
    };
    let stored = site.checkpoint.run(|disk| Ok((disk.restore()?.newest_position(), disk.last_import()?)));
    let (position, last) = stored.await?;
    let cluster_uid = record.enrolled.as_ref().map(|enrolled| enrolled.cluster_uid.as_str());
    let mut imported = last.filter(|last| Some(last.cluster_uid.as_str()) == cluster_uid).map(|last| last.order);
    if let Some(order) = imported.as_mut().filter(|_| position == Position::default()) {
        // The stored desired state was damaged or discarded, so the last export may restore it.
        order.sequence = order.sequence.saturating_sub(1);
    }
    let (agent_key, desired) = (Digest(record.key()?.public().digest()), (position.epoch, position.generation));
    let name = cluster_name(site, record);
    let own = export::Site { anchor, agent_key, cluster: name.as_deref(), cluster_uid, imported, desired };
    let index = match (SiteIndex::authenticate(&offered.text, &own), kit) {
        (Err(Refusal::Foreign { .. }), Some(agent_key)) => {
            SiteIndex::authenticate(&offered.text, &export::Site { agent_key, ..own })?
        }
        (index, _) => index?,
    };
    let in_order = index.check_order(&own);
    Ok((index, in_order))
}

/// Checks that updates are not on hold, and that a running agent would apply the export.
async fn check_ready(site: &Site, record: &IdentityRecord) -> anyhow::Result<()> {
    if let Some(hold) = site.hold.load().await? {
        bail!("cannot import: {}; run `windlass-agent resume` first", hold.message());
    }
    if site.running.is_some() && record.enrolled.is_some() {
        site.active_term().await.context("cannot import")?;
    }
    Ok(())
}

/// Enrols the agent with an index, or updates its roots and hub addresses.
fn adopt_trust(record: &mut IdentityRecord, index: &SiteIndex) -> anyhow::Result<()> {
    record.enrolled.get_or_insert_with(|| AgentEnrolment {
        cluster: index.cluster.clone(),
        cluster_uid: index.cluster_uid.clone(),
        // The agent requests a certificate when it first connects to a hub.
        chain: String::new(),
        roots: String::new(),
        hubs: Vec::new(),
    });
    (record.requested_cluster, record.root_pin) = (None, None);
    record.exported_at = Some(index.created_at.as_secs());
    Ok(record.trust(index.roots.clone(), index.hubs.clone())?)
}

fn desired_change(index: SiteIndex) -> DesiredChange {
    let desired = index.desired;
    DesiredChange {
        epoch: desired.epoch,
        to: desired.to,
        assignments: desired.assignments.into_iter().map(|it| (it.application.clone(), it)).collect(),
        tombstones: desired.tombstones,
        known: Some(desired.known.into_iter().flatten().collect()),
        content: index.blobs.into_keys().chain(index.omitted).collect(),
        ..DesiredChange::default()
    }
}
