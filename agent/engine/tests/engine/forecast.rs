//! Forecasts random syncs and deletions from the agent's report, carries them out, and compares the two.

use std::collections::{BTreeMap, BTreeSet};

use proptest::prelude::*;
use serde_json::{Value, json};
use windlass_engine::{
    Propagation,
    forecast::{
        DeletionForecast, Effect, KnownCluster, LastReport, PlacedManifests, ResourceEffect, SyncForecast, SyncTrigger,
    },
    may_delete::RULES,
    options::OPTIONS_ANNOTATION,
};
use windlass_formats::time::Millis;
use windlass_model::{
    confirmed_deletions::ConfirmedDeletions, data_kinds::DataKinds, ids::Digest, manifest::ResourceKey,
    resource::APPROVE_PRUNE_OPTION, status::blocker::Reason,
};
use windlass_protocol::{
    message::{Automated, Cascade, Detail, Operation},
    rules::ApplicationRules,
};

use crate::{delete_rules::with_cause, driver::*, rollback::claim};

const LONG: Millis = Millis(120_000);
const OPTIONS: [&str; 8] = ["", "", "", "", "Prune=false", "Delete=false", "Force=true,Replace=true", "Prune=true"];

/// The resources of one revision: the value and the options of each, by its number.
type Revision = BTreeMap<u8, (u8, usize)>;

fn revision() -> impl Strategy<Value = Revision> {
    prop::collection::btree_map(0..12_u8, (0..2_u8, 0..OPTIONS.len()), 0..12)
}

fn manifests(revision: &Revision) -> Vec<Value> {
    let manifest = |(number, (value, options)): (&u8, &(u8, usize))| {
        let name = format!("object-{number}");
        let plain = if *number < 2 { claim(&name, "1Gi") } else { config(&name, &value.to_string()) };
        match OPTIONS[*options] {
            // A claim that is recreated waits for its finalizer.
            own if own.is_empty() || (*number < 2 && own.starts_with("Force")) => plain,
            own => annotated(plain, OPTIONS_ANNOTATION, own),
        }
    };
    revision.iter().map(manifest).collect()
}

fn key(number: u8) -> ResourceKey {
    let kind = if number < 2 { "PersistentVolumeClaim" } else { "ConfigMap" };
    ResourceKey::from_selector(&format!(":{kind}:default/object-{number}")).unwrap()
}

fn place(driver: &Driver, bundle: Option<Digest>) -> Option<PlacedManifests<'_>> {
    Some(PlacedManifests::new(&driver.bundles[&bundle?], "default", &|_| false))
}

/// Calls `predict` with the cluster that the hub knows from the agent's report.
fn forecast(driver: &Driver, predict: impl FnOnce(&KnownCluster<'_>) -> Vec<ResourceEffect>) -> Vec<ResourceEffect> {
    let status = driver.status();
    let detail: Detail = serde_json::from_slice(&status.detail_json().unwrap()).unwrap();
    let (compared, applied) = (place(driver, status.target).unwrap(), place(driver, status.applied));
    let facts = Some(detail.resource_facts.as_slice());
    let report = LastReport { resources: &detail.resources, facts, compared: &compared, applied: applied.as_ref() };
    predict(&KnownCluster::of_report(report, &DataKinds::default()))
}

fn forecast_sync(driver: &Driver, desired: &[Value], trigger: SyncTrigger<'_>) -> Vec<ResourceEffect> {
    let sync = SyncForecast {
        bundle: Digest::of(Value::from(desired).to_string().as_bytes()),
        desired: &PlacedManifests::new(desired, "default", &|_| false),
        newest: None,
        policy: &driver.assignment.policy,
        rules: &ApplicationRules::default(),
        trigger,
        is_undo: false,
        is_confirmed: false,
    };
    forecast(driver, |cluster| sync.effects(cluster))
}

/// The UID and the content of each resource.
type Snapshot = BTreeMap<ResourceKey, (Value, Value)>;

fn snapshot(driver: &Driver) -> Snapshot {
    let objects = driver.cluster.iter().filter(|(key, _)| key.name.starts_with("object-"));
    let content = |it: &Value| json!([it["data"], it["metadata"]["annotations"][OPTIONS_ANNOTATION]]);
    objects.map(|(key, it)| (key.clone(), (it["metadata"]["uid"].clone(), content(it)))).collect()
}

/// Asserts that exactly the forecast resources were created, recreated and deleted, and that no other was changed.
fn assert_happened(effects: &[ResourceEffect], before: &Snapshot, after: &Snapshot) {
    let keys = before.keys().chain(after.keys()).chain(effects.iter().map(|it| &it.key));
    for key in keys.collect::<BTreeSet<_>>() {
        let effect = effects.iter().find(|it| it.key == *key).map(|it| it.effect);
        let effect = if effect == Some(Effect::UpdateIfDifferent) { Some(Effect::Update) } else { effect };
        let is_as_forecast = match (before.get(key), after.get(key)) {
            (None, None) => false,
            (None, Some(_)) => effect == Some(Effect::Create),
            (Some(_), None) => effect == Some(Effect::Delete),
            (Some(old), Some(new)) if old.0 != new.0 => matches!(effect, Some(Effect::Recreate(_))),
            (Some(old), Some(new)) if old.1 != new.1 => effect == Some(Effect::Update),
            (Some(_), Some(_)) => matches!(effect, None | Some(Effect::Update | Effect::Keep(_) | Effect::Untrack(_))),
        };
        assert!(is_as_forecast, "{key}: {effect:?}, from {:?} to {:?}", before.get(key), after.get(key));
    }
}

/// Returns an Application that has synced two revisions, and whose resources a user has then edited.
fn untidy(automated: Option<Automated>, history: &[Revision; 2], edits: &[(u8, u8)]) -> Driver {
    let mut driver = Driver::new(automated);
    for revision in history {
        driver.release(&manifests(revision));
        driver.sync(|_| {});
        driver.run(LONG);
    }
    // The agent compares the cluster only with the target, so it reports no drift from another bundle.
    let shows_drift = driver.status().applied == driver.status().target;
    for (number, edit) in edits.iter().filter(|(_, edit)| shows_drift || edit % 2 == 1) {
        let patch = match edit {
            0 => json!({"metadata": {"annotations": {OPTIONS_ANNOTATION: "Prune=false,Delete=false"}}}),
            1 => json!({"metadata": {"annotations": {"helm.sh/resource-policy": "keep"}}}),
            2 if *number >= 2 => json!({"data": {"value": "edited"}}),
            _ => {
                let _ = driver.cluster.delete(&key(*number), None, Propagation::Background);
                continue;
            }
        };
        let _ = driver.cluster.patch(&key(*number), &patch, "kubectl-edit");
    }
    driver.run(LONG);
    driver
}

fn edits() -> impl Strategy<Value = Vec<(u8, u8)>> {
    prop::collection::vec((0..12_u8, 0..4_u8), 0..4)
}

proptest! {
    #![proptest_config(ProptestConfig { cases: 200, max_shrink_time: 20_000, failure_persistence: None, ..ProptestConfig::default() })]

    #[test]
    fn a_manual_sync_does_what_its_forecast_says(
        history in [revision(), revision()],
        edits in edits(),
        next in revision(),
        [prune, approves, is_reported, is_bound] in any::<[bool; 4]>(),
        selected in prop::option::weighted(0.3, prop::collection::vec(0..12_u8, 1..8)),
    ) {
        let (mut driver, next) = (untidy(None, &history, &edits), manifests(&next));
        if is_reported {
            driver.release(&next);
            driver.run(LONG);
        }
        let sync_options = Vec::from_iter(approves.then(|| APPROVE_PRUNE_OPTION.to_owned()));
        let resources = selected.into_iter().flatten().map(key).collect();
        let mut request = Operation { prune, resources, sync_options, ..Operation::default() };
        let bundle = Digest::of(Value::from(next.clone()).to_string().as_bytes());
        driver.assignment.policy.prune_approval = approves.then(|| bundle.to_string());
        let (effects, before) = (forecast_sync(&driver, &next, SyncTrigger::Requested(&request)), snapshot(&driver));
        let destroyed = effects.iter().filter(|it| matches!(it.effect, Effect::Delete | Effect::Recreate(_)));
        request.confirmed_deletions = is_bound.then(|| ConfirmedDeletions::of(destroyed.map(|it| &it.key)));
        driver.release(&next);
        driver.sync(|it| *it = Operation { id: it.id, ..request });
        driver.run(LONG);
        assert_happened(&effects, &before, &snapshot(&driver));
    }

    #[test]
    fn an_automated_sync_does_what_its_forecast_says(
        history in [revision(), revision()],
        edits in edits(),
        next in revision(),
        [prune, allow_empty] in any::<[bool; 2]>(),
    ) {
        // The hub has no manifest of a resource that returns to Git, so it forecasts a write that may be needless.
        let mut next = next;
        next.iter_mut().filter(|(number, _)| !history[1].contains_key(number)).for_each(|(_, (_, options))| *options = 0);
        prop_assume!(manifests(&next) != manifests(&history[1]));
        let mut driver = untidy(Some(Automated { prune, self_heal: false, allow_empty }), &history, &edits);
        let next = manifests(&next);
        let (effects, before) = (forecast_sync(&driver, &next, SyncTrigger::Automated), snapshot(&driver));
        driver.release(&next);
        driver.run(LONG);
        assert_happened(&effects, &before, &snapshot(&driver));
    }

    #[test]
    fn a_deletion_does_what_its_forecast_says(history in [revision(), revision()], edits in edits(), next in revision()) {
        let mut driver = untidy(None, &history, &edits);
        driver.release(&manifests(&next));
        driver.run(LONG);
        let deletion = DeletionForecast { policy: &driver.assignment.policy, is_confirmed: false };
        let (effects, before) = (forecast(&driver, |cluster| deletion.effects(cluster)), snapshot(&driver));
        driver.reconciler.end(Cascade::Background);
        driver.run(LONG);
        assert_happened(&effects, &before, &snapshot(&driver));
    }
}

#[test]
fn the_report_shows_each_safeguard_that_only_the_agent_knows() {
    // The hub has the facts of the first four itself, and those of the others from the other Applications.
    let of_hub = [Reason::KeptForRollback, Reason::Frozen, Reason::UnknownReceiver, Reason::BrokenReceiver];
    let of_neighbours = [Reason::ReceiverLoading, Reason::KeptContents];
    for reason in
        RULES.map(|rule| rule.reason).into_iter().filter(|it| !of_hub.contains(it) && !of_neighbours.contains(it))
    {
        let driver = with_cause(reason);
        let desired = &driver.bundles[&driver.assignment.released.as_ref().unwrap().digest];
        let effects = forecast_sync(&driver, desired, SyncTrigger::Automated);
        let found = effects.iter().find(|it| it.key.name == "data").map(|it| (it.effect, it.is_data));
        let expected = if reason == Reason::Confirmation { Effect::DeleteLater(reason) } else { Effect::Keep(reason) };
        assert_eq!(found, Some((expected, true)));
    }
}

#[test]
fn ordinary_resources_add_nothing_to_the_report() {
    let mut driver = Driver::new(Some(Automated { prune: false, ..ALL }));
    let protected = annotated(config("a", "1"), OPTIONS_ANNOTATION, "Prune=false");
    for manifests in [vec![protected.clone(), claim("data", "1Gi"), config("b", "1")], vec![protected]] {
        driver.release(&manifests);
        driver.run(LONG);
        assert_eq!(driver.status().resource_facts, []);
    }
}
