//! Tests that a client which keeps each object until its resource version changes never keeps an outdated one.

use std::collections::BTreeMap;

use windlass_hub_core::{cluster_modes::pause::PausedCluster, command::ReachabilityChange, state::ObjectRecord};
use windlass_model::resource::{KINDS, ROLLOUT_POLICY_ANNOTATION, SKIP_RECONCILE_ANNOTATION};

use super::{
    status_work::{StatusStep, deployed, reloaded, run_status_step, status_step},
    *,
};

/// The ApplicationSets. Each name is also the UID. The second one refers to a RolloutPolicy, and has no Applications.
const SETS: [&str; 2] = ["plain", "gated"];

#[derive(Clone, Debug)]
enum Edit {
    Status(StatusStep),
    Own { app: u8, is_owned: bool },
    Policy { exists: bool },
    Pause(bool),
    Silence,
    Restart,
}

fn edit() -> impl Strategy<Value = Edit> {
    prop_oneof![
        12 => status_step().prop_map(Edit::Status),
        2 => (0..4_u8, any::<bool>()).prop_map(|(app, is_owned)| Edit::Own { app, is_owned }),
        1 => any::<bool>().prop_map(|exists| Edit::Policy { exists }),
        1 => any::<bool>().prop_map(Edit::Pause),
        1 => Just(Edit::Silence),
        1 => Just(Edit::Restart),
    ]
}

fn set_metadata(hub: &mut Hub, key: ObjectKey, field: &str, content: Value) {
    let Some(mut value) = hub.state.object(&key).map(|record| record.value()) else { return };
    value["metadata"][field] = content;
    let write = Write::Replace { key, part: Part::Main, body: value.to_string(), sealed: None };
    hub.apply(Command::Write { writes: vec![write] }).unwrap();
}

fn run_edit(hub: &mut Hub, seq: &mut u64, edit: &Edit) {
    match *edit {
        Edit::Status(ref step) => run_status_step(hub, seq, step),
        Edit::Own { app, is_owned } => {
            let owner = json!({"kind": "ApplicationSet", "name": SETS[0], "uid": SETS[0]});
            let owners = if is_owned { json!([owner]) } else { json!([]) };
            set_metadata(
                hub,
                ObjectKey::new(Kind::Application, "argocd", format!("app{app}")),
                "ownerReferences",
                owners,
            );
        }
        // The policy may already be as it is wanted.
        Edit::Policy { exists: true } => {
            let policy = json!({"metadata": {"name": "rings"}, "spec": {"steps": [{"name": "all"}]}});
            let _ = hub.create(Kind::RolloutPolicy, "argocd", "rings", "rings", policy);
        }
        Edit::Policy { exists: false } => {
            let key = ObjectKey::new(Kind::RolloutPolicy, "argocd", "rings");
            let _ = hub.apply(Command::Write { writes: vec![Write::Delete { key }] });
        }
        Edit::Pause(is_paused) => {
            let annotations = json!({SKIP_RECONCILE_ANNOTATION: is_paused.to_string()});
            set_metadata(hub, ObjectKey::new(Kind::Cluster, "", "east"), "annotations", annotations);
        }
        Edit::Silence => {
            let changes = vec![ReachabilityChange::Begins { cluster: CLUSTER.to_owned(), since: Millis(0) }];
            hub.apply(Command::Silence { changes }).unwrap();
        }
        Edit::Restart => hub.state = reloaded(&hub.state),
    }
}

pub(crate) fn tick(hub: &mut Hub) {
    hub.apply(Command::Tick { elapsed: Millis(0) }).unwrap();
}

/// Returns a hub whose first ApplicationSet owns one deployed Application.
fn with_sets(version: u32) -> Hub {
    let mut hub = deployed(version);
    for (name, annotations) in SETS.into_iter().zip([json!({}), json!({ROLLOUT_POLICY_ANNOTATION: "rings"})]) {
        let set = json!({"metadata": {"name": name, "annotations": annotations}, "spec": {}});
        hub.create(Kind::ApplicationSet, "argocd", name, name, set).unwrap();
    }
    run_edit(&mut hub, &mut 0, &Edit::Own { app: 0, is_owned: true });
    tick(&mut hub);
    hub
}

/// Returns what a client sees of an object at a fixed time.
fn shown(state: &State, key: &ObjectKey, record: &ObjectRecord) -> Value {
    let mut value = record.value();
    match key.kind {
        Kind::Application => {
            let inputs = state.status_inputs(&key.name, &record.uid);
            crate::status::add_computed_conditions(&mut value, &inputs, Millis::from_secs(5_000));
            windlass_hub_core::dependencies::add_to_status(&mut value, state, &key.name);
            let detail = inputs.assignment.and_then(|assignment| assignment.receipt.as_ref()?.detail);
            value["detail"] = json!(detail.map(|digest| digest.to_string()));
            value["isPaused"] = json!(PausedCluster::of_application(state, &key.name).is_some());
        }
        Kind::ApplicationSet => crate::status::application_set(&mut value, state, key, record),
        Kind::Rollout => crate::status::rollout(&mut value, state, &key.name),
        _ => {}
    }
    value
}

/// Updates a client's cache, and returns the objects that have changed without a new resource version.
pub(crate) fn outdated(
    cache: &mut BTreeMap<ObjectKey, (StateRevision, Value)>,
    state: &State,
) -> Vec<(ObjectKey, Value, Value)> {
    let mut outdated = Vec::new();
    for (key, record) in KINDS.iter().flat_map(|info| state.objects(info.kind, None)) {
        let now = shown(state, key, record);
        match cache.get(key).filter(|(revision, _)| *revision == record.revision) {
            Some((_, cached)) if *cached != now => outdated.push((key.clone(), cached.clone(), now)),
            Some(_) => {}
            None => drop(cache.insert(key.clone(), (record.revision, now))),
        }
    }
    outdated
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(48))]

    #[test]
    fn every_visible_change_raises_the_resource_version(
        edits in prop::collection::vec((edit(), any::<bool>()), 1..50),
    ) {
        let (mut hub, mut seq, mut cache) = (with_sets(windlass_hub_core::STATE_VERSION), 0, BTreeMap::new());
        outdated(&mut cache, &hub.state);
        for (edit, is_ticking) in &edits {
            run_edit(&mut hub, &mut seq, edit);
            let mut found = outdated(&mut cache, &hub.state);
            // These changes of an Application do not wait for the next tick.
            found.retain(|(key, ..)| key.kind != Kind::ApplicationSet);
            if *is_ticking {
                tick(&mut hub);
                found.extend(outdated(&mut cache, &hub.state));
            }
            prop_assert!(found.is_empty(), "after {:?}: {:#?}", edit, found);
        }
    }
}

#[test]
fn reports_cause_one_watch_event_of_their_set_for_each_tick() {
    // Hubs of the previous state version send none.
    for (version, events) in [(7, 0), (windlass_hub_core::STATE_VERSION, 1)] {
        let (mut hub, mut seq) = (with_sets(version), 0);
        hub.is_resolver_stopped = true;
        let sets = |hub: &Hub| {
            let changes = hub.effects.iter().filter_map(|effect| match effect {
                Effect::Object(change) if change.kind() == Kind::ApplicationSet => Some(change.is_status_only()),
                _ => None,
            });
            changes.collect::<Vec<_>>()
        };
        for health in [HealthStatus::Healthy, HealthStatus::Degraded] {
            run_status_step(&mut hub, &mut seq, &StatusStep::Report { app: 0, health, phase: None, detail: 0 });
            assert!(sets(&hub).is_empty());
        }
        tick(&mut hub);
        assert_eq!(sets(&hub), vec![true; events]);
        tick(&mut hub);
        assert!(sets(&hub).is_empty());
    }
}
