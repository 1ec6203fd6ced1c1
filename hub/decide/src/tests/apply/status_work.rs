//! Tests that skipping the rebuild of a status changes no result and saves the work.

use windlass_formats::json::Json;
use windlass_hub_core::work::ObjectWork;
use windlass_model::ids::OperationId;

use super::{status::report, *};

/// One step of a random sequence of commands, of which most concern statuses.
#[derive(Clone, Debug)]
pub(super) enum StatusStep {
    Other(Step),
    Report { app: u8, health: HealthStatus, phase: Option<OperationPhase>, detail: u8 },
    Sync(u8),
    Connect,
    Disconnect,
    Acknowledge,
    Facts(u8),
}

pub(super) fn status_step() -> impl Strategy<Value = StatusStep> {
    let health = prop::sample::select(vec![HealthStatus::Healthy, HealthStatus::Degraded]);
    let phases = vec![OperationPhase::Running, OperationPhase::Succeeded, OperationPhase::Failed];
    let phase = prop::option::of(prop::sample::select(phases));
    // `Step::Receipt` is left out, because a real report always has a detail.
    let other = step().prop_filter("a report without a detail", |step| !matches!(step, Step::Receipt(..)));
    prop_oneof![
        4 => other.prop_map(StatusStep::Other),
        6 => (0..2_u8, health, phase, 0..2_u8)
            .prop_map(|(app, health, phase, detail)| StatusStep::Report { app, health, phase, detail }),
        1 => (0..2_u8).prop_map(StatusStep::Sync),
        1 => Just(StatusStep::Connect),
        1 => Just(StatusStep::Disconnect),
        2 => Just(StatusStep::Acknowledge),
        1 => (0..2_u8).prop_map(StatusStep::Facts),
    ]
}

fn session(hub: &mut Hub, change: SessionChange) {
    hub.apply(Command::Batch { hub: 1, sessions: vec![change], receipts: Vec::new() }).unwrap();
}

fn send_report(hub: &mut Hub, seq: u64, app: u8, (health, phase, detail): (HealthStatus, Option<OperationPhase>, u8)) {
    let application = NamespacedName::new("argocd", format!("app{app}"));
    let Some(record) = hub.state.assignment(&application).cloned() else { return };
    let Some(bundle) = record.target.as_ref().map(|target| target.digest) else { return };
    let id = record.operation.as_ref().map_or(0, |operation| operation.id.0);
    let receipt = AssignmentReceipt {
        application,
        uid: record.uid.clone(),
        ordinal: record.ordinal,
        target: Some(bundle),
        applied: Some(bundle),
        sync: SyncStatus::Synced,
        health,
        worst_health: health,
        message: String::new(),
        operation: phase.map(|phase| OperationReport { bundle, ..report(id, "", phase, 1_000 + record.ordinal.0) }),
        detail: Some(Digest::of(&[detail])),
        observed_at: Millis(0),
        health_of_existing: None,
    };
    hub.receipts(seq, Receipt::V1(receipt)).unwrap();
}

pub(super) fn run_status_step(hub: &mut Hub, seq: &mut u64, step: &StatusStep) {
    let (cluster, incarnation) = (CLUSTER.to_owned(), Incarnation(1));
    hub.clock = hub.clock.plus(Millis::from_secs(1));
    match *step {
        StatusStep::Other(ref step) => run(hub, seq, step),
        StatusStep::Report { app, health, phase, detail } => {
            *seq += 1;
            send_report(hub, *seq, app, (health, phase, detail));
        }
        StatusStep::Sync(app) => {
            let application = NamespacedName::new("argocd", format!("app{app}"));
            let uid = hub.state.assignment(&application).map(|record| record.uid.clone()).unwrap_or_default();
            let operation = Operation {
                id: OperationId(0),
                bundle: None,
                prune: false,
                dry_run: false,
                force: false,
                resources: Vec::new(),
                sync_options: Vec::new(),
                terminate: false,
                initiated_by: String::new(),
                confirmed_deletions: None,
                ends_running: false,
            };
            request_sync(hub, &application);
            // The Application may be missing, or have a sync in progress.
            let _ = hub.apply(Command::Operate { application, uid, operation, notes: Default::default() });
        }
        StatusStep::Connect => session(hub, SessionChange::Connected { cluster, incarnation, serial: [9; 16] }),
        StatusStep::Disconnect => session(hub, SessionChange::Disconnected { cluster, incarnation }),
        StatusStep::Acknowledge => {
            let (epoch, generation) = (hub.state.meta().epoch, hub.generation());
            session(hub, SessionChange::Acknowledged { cluster, epoch, generation });
        }
        StatusStep::Facts(number) => {
            let facts = Json(json!({"generation": number, "nodes": {"acknowledgedGeneration": 0.1}}));
            session(hub, SessionChange::Facts { cluster, facts });
        }
    }
}

fn request_sync(hub: &mut Hub, application: &NamespacedName) {
    let Some(mut value) = hub.object(&application.name) else { return };
    value["operation"] = json!({"sync": {}});
    let key = ObjectKey::application(application);
    let write = Write::Replace { key, part: Part::Main, body: value.to_string(), sealed: None };
    let _ = hub.apply(Command::Write { writes: vec![write] });
}

/// Returns a hub with two deployed Applications on a connected cluster.
pub(super) fn deployed(version: u32) -> Hub {
    let (mut hub, mut seq) = (Hub::at_version(version), 0);
    let steps = [Step::Create(0), Step::Create(1), Step::Target(0, 0), Step::Target(1, 0)].map(StatusStep::Other);
    [StatusStep::Connect].iter().chain(&steps).for_each(|step| run_status_step(&mut hub, &mut seq, step));
    hub
}

/// Returns the state as a restarted hub has it, without anything that is cached.
pub(super) fn reloaded(state: &State) -> State {
    let mut records = Vec::new();
    snapshot::write::<snapshot::SnapshotError>(state, |record| {
        records.push(record);
        Ok(())
    })
    .unwrap();
    snapshot::read(records.iter().map(Vec::as_slice)).unwrap()
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(48))]

    #[test]
    fn a_restarted_hub_stores_the_same_bytes(
        version in windlass_hub_core::STATE_VERSION_MIN..=windlass_hub_core::STATE_VERSION,
        steps in prop::collection::vec(status_step(), 1..50),
    ) {
        let (mut running, mut restarted) = (deployed(version), deployed(version));
        let (mut seq, mut same_seq) = (0, 0);
        for step in &steps {
            restarted.state = reloaded(&restarted.state);
            run_status_step(&mut running, &mut seq, step);
            run_status_step(&mut restarted, &mut same_seq, step);
            prop_assert_eq!(&running.effects, &restarted.effects);
            prop_assert_eq!(snapshot::hash(&running.state), snapshot::hash(&restarted.state));
        }
    }
}

/// Returns the number of parses and of rebuilt statuses that a step causes.
fn cost(hub: &mut Hub, seq: &mut u64, step: &StatusStep) -> [u64; 2] {
    let counts = || [ObjectWork::Parse, ObjectWork::StatusRebuild].map(ObjectWork::on_this_thread);
    let [parses, rebuilds] = counts();
    run_status_step(hub, seq, step);
    let [all_parses, all_rebuilds] = counts();
    [all_parses - parses, all_rebuilds - rebuilds]
}

#[test]
fn an_acknowledgement_neither_parses_nor_rebuilds_the_cluster() {
    let mut hub = deployed(windlass_hub_core::STATE_VERSION);
    hub.is_resolver_stopped = true;
    assert_eq!(cost(&mut hub, &mut 0, &StatusStep::Acknowledge), [0, 0]);
    let cluster = hub.state.object(&ObjectKey::new(Kind::Cluster, "", "east")).unwrap().value();
    assert_eq!(cluster["status"]["acknowledgedGeneration"], hub.generation().0);
}

#[test]
fn a_report_that_changes_only_its_detail_rebuilds_no_status() {
    let (mut hub, mut seq) = (deployed(windlass_hub_core::STATE_VERSION), 0);
    hub.is_resolver_stopped = true;
    let phase = Some(OperationPhase::Succeeded);
    let step = |health, detail| StatusStep::Report { app: 0, health, phase, detail };
    run_status_step(&mut hub, &mut seq, &step(HealthStatus::Healthy, 0));
    assert_eq!(cost(&mut hub, &mut seq, &step(HealthStatus::Healthy, 1))[1], 0);
    assert_eq!(cost(&mut hub, &mut seq, &step(HealthStatus::Degraded, 2))[1], 1);
}

#[test]
fn the_stored_reconciliation_time_advances_only_with_the_status() {
    let (mut hub, mut seq) = (deployed(windlass_hub_core::STATE_VERSION), 0);
    hub.is_resolver_stopped = true;
    let mut time_after = |health, phase, detail| {
        // Without the cached basis, every report rebuilds the status.
        hub.state = reloaded(&hub.state);
        run_status_step(&mut hub, &mut seq, &StatusStep::Report { app: 0, health, phase: Some(phase), detail });
        hub.object("app0").unwrap()["status"]["reconciledAt"].clone()
    };
    let running = time_after(HealthStatus::Healthy, OperationPhase::Running, 0);
    let finished = time_after(HealthStatus::Healthy, OperationPhase::Succeeded, 0);
    assert_ne!(finished, running);
    assert_eq!(time_after(HealthStatus::Healthy, OperationPhase::Succeeded, 1), finished);
    assert_ne!(time_after(HealthStatus::Degraded, OperationPhase::Succeeded, 1), finished);
}

#[test]
fn a_series_of_commits_is_stored_as_a_restarted_hub_stores_it() {
    let reported = |phase| StatusStep::Report { app: 0, health: HealthStatus::Healthy, phase: Some(phase), detail: 0 };
    let commit = |content| StatusStep::Other(Step::Target(0, content));
    let (running, succeeded) = (reported(OperationPhase::Running), reported(OperationPhase::Succeeded));
    let (first, second, third, sync) = (commit(1), commit(2), commit(0), StatusStep::Sync(0));
    let steps = [&succeeded, &first, &succeeded, &second, &running, &succeeded, &sync, &succeeded, &third, &succeeded];
    for version in windlass_hub_core::STATE_VERSION_MIN..=windlass_hub_core::STATE_VERSION {
        let (mut cached, mut restarted) = (deployed(version), deployed(version));
        let (mut seq, mut same_seq) = (0, 0);
        for step in steps {
            restarted.state = reloaded(&restarted.state);
            run_status_step(&mut cached, &mut seq, step);
            run_status_step(&mut restarted, &mut same_seq, step);
            assert_eq!(cached.object("app0"), restarted.object("app0"), "version {version}, {step:?}");
        }
    }
}
