//! Describes everything that an air-gapped site should have in addition to its releases.
//!
//! Invariant: the description depends only on the state and the root certificates, never on the time. It covers every
//! field of the rules document, except those that only accompany a release.

use std::collections::{BTreeMap, BTreeSet};

use serde_json::{Value, json};
use windlass_formats::time::Millis;
use windlass_hub_core::{
    air_gap::{DeliveryChange, SiteDescription},
    command::Command,
    state::{AssignmentRecord, ObjectKey, State},
};
use windlass_model::{
    ids::{Digest, NamespacedName},
    images::IMAGES_ANNOTATION,
    manifest,
    resource::SyncWindow,
    status::SyncStatus,
    windows::{Calendar, Moment},
};
use windlass_protocol::rules::{ApplicationRules, ClusterRules, RulesTooLarge};

use crate::agents::rules::CommonRules;

/// A calendar in which no window opens. An agent computes its timetables from the definitions of the windows.
struct NoOpenings;

impl Calendar for NoOpenings {
    fn next(&self, _: &SyncWindow, _: Millis) -> Result<Option<Millis>, String> {
        Ok(None)
    }

    fn last(&self, _: &SyncWindow, _: Millis) -> Result<Option<Millis>, String> {
        Ok(None)
    }
}

/// Returns the commands that store each description that has changed. `roots` are the trusted root certificates.
#[must_use]
pub fn changes(state: &State, roots: &str) -> Vec<Command> {
    let common = CommonRules::new(state);
    let change = |cluster: &str| {
        // Rules that are too large differ from those of every export. The next export fails with that reason.
        let too_large = |_| SiteDescription(BTreeMap::from([("settings".to_owned(), Digest::of(b""))]));
        let description = describe(&common, state, cluster, roots).unwrap_or_else(too_large);
        let is_known = state.site_delivery(cluster).is_some_and(|record| {
            record.wanted.as_ref() == Some(&description)
                && (state.has_no_session(cluster) || record.sent == record.wanted)
        });
        (!is_known).then(|| DeliveryChange::Described(description).command(cluster))
    };
    state.air_gapped_clusters().filter_map(change).collect()
}

/// Returns the description of the cluster with this UID.
///
/// # Errors
/// Fails if the cluster's rules are too large.
pub fn describe(
    common: &CommonRules,
    state: &State,
    cluster: &str,
    roots: &str,
) -> Result<SiteDescription, RulesTooLarge> {
    let moment = Moment { calendar: &NoOpenings, now: Millis(0) };
    // Decoding cannot fail, because the document was just encoded.
    let mut rules = common.document(state, cluster, moment)?.rules().unwrap_or_default();
    let mut parts = BTreeMap::new();
    let mut put = |part: &str, value: Value| {
        parts.insert(part.to_owned(), Digest::of(value.to_string().as_bytes()));
    };
    let tombstones = state.cluster(cluster).into_iter().flat_map(|record| record.tombstones.values());
    let deleted: BTreeSet<String> = tombstones.map(|tombstone| tombstone.application.to_string()).collect();
    let (mut windows, mut paused, mut others) = (BTreeMap::new(), BTreeMap::new(), BTreeMap::new());
    for (name, own) in &rules.applications {
        let definitions = own.windows.as_ref().map(|schedule| &schedule.definitions);
        let pause = (own.skip_reconcile || own.freeze.is_some()).then(|| json!([own.skip_reconcile, own.freeze]));
        if deleted.contains(name) {
            let permitted = rules.projects.get(&own.project);
            put(
                &format!("the deletion of {name}"),
                json!([definitions, pause, other_rules(own), own.deletion_approved, permitted]),
            );
            continue;
        }
        windows.extend(definitions.map(|definitions| (name.clone(), json!(definitions))));
        paused.extend(pause.map(|pause| (name.clone(), pause)));
        if let Some(approved) = own.deletion_approved {
            put(&format!("the confirmation of prunes in {name}"), json!(approved));
        }
        others.extend(other_rules(own).map(|rest| (name.clone(), rest)));
    }
    let mut images = BTreeMap::new();
    for (name, record) in state.assignments_of(cluster) {
        images.extend(listed_images(state, name).map(|listed| (name.to_string(), listed)));
        let reruns = state.ledger().track(name).map(|(.., track)| track.extension.job_reruns);
        if let Some(reruns) = reruns.filter(|reruns| *reruns > 0) {
            put(&format!("the request to verify {name}"), json!(reruns));
        }
        if awaits_prune(state, name, record) {
            put(&format!("the permission to prune in {name}"), json!(record.ordinal));
        }
    }
    put("sync windows", json!(windows));
    put("images", json!(images));
    put("trust", json!([roots, state.hub_addresses()]));
    let unconfirmed = std::mem::take(&mut rules.unconfirmed_groups);
    put("keys", json!([std::mem::take(&mut rules.sops), std::mem::take(&mut rules.group_keys), unconfirmed]));
    put("pauses", json!([paused, rules.hold.take(), rules.observes, *rules.frozen_owners]));
    if let Some(waits) = rules.deletion_waits.take()
        && !waits.exempt.is_empty()
    {
        put("confirmed deletions", json!(waits.exempt));
    }
    let (applications, projects, checks, frozen_owners) = Default::default();
    let rest = ClusterRules { applications, projects, checks, frozen_owners, observes: false, ..rules };
    put("settings", json!([rest, others]));
    Ok(SiteDescription(parts))
}

/// Returns the rules of an Application that are in no other part, or `None` if it has none.
///
/// The guards of a rollout arrive with their release. Their end alone is not worth a journey; see [`awaits_prune`].
fn other_rules(rules: &ApplicationRules) -> Option<ApplicationRules> {
    let rest = ApplicationRules {
        uid: String::new(),
        windows: None,
        skip_reconcile: false,
        freeze: None,
        deletion_approved: None,
        asked: None,
        finished_jobs: BTreeMap::new(),
        check_limits: BTreeMap::new(),
        rollback_target: None,
        user_rollback: None,
        verified_release: None,
        first_verified_operation: None,
        keeps_data: false,
        approved_release: None,
        min_ready: None,
        site: None,
        withdrawn: Vec::new(),
        ..rules.clone()
    };
    (rest != ApplicationRules::default()).then_some(rest)
}

/// Returns whether a site is `OutOfSync` at a release whose rollout has succeeded. It may be keeping resources with
/// data until an export ends the rollout's guard.
fn awaits_prune(state: &State, name: &NamespacedName, record: &AssignmentRecord) -> bool {
    let released = record.released.as_ref().map(|bundle| bundle.digest);
    let has_extraneous = record.receipt.as_ref().is_some_and(|receipt| {
        receipt.sync == SyncStatus::OutOfSync && receipt.applied == released && receipt.target == released
    });
    has_extraneous && state.ledger().track(name).is_some_and(|(_, _, track)| !track.guard.keeps_data)
}

/// Returns the images that an Application lists in its own annotation.
fn listed_images(state: &State, name: &NamespacedName) -> Option<String> {
    let object = state.object(&ObjectKey::application(name))?;
    let value = object.has_annotation_with_prefix(IMAGES_ANNOTATION).then(|| object.value())?;
    manifest::annotation(&value, IMAGES_ANNOTATION).map(str::to_owned)
}
