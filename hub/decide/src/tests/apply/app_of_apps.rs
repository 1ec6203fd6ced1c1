//! Tests of app-of-apps Applications, which are assigned to the hub while the `in-cluster` agent deploys a share of
//! their resources.

use windlass_hub_core::app_of_apps;

use super::*;

fn assign_part(hub: &mut Hub, incarnation: u64, content: &str) -> Result<Reply, Rejection> {
    hub.apply(Command::AssignPart {
        application: NamespacedName::new("argocd", "all"),
        uid: "u".to_owned(),
        incarnation: Incarnation(incarnation),
        cluster: CLUSTER.to_owned(),
        bundle: bundle(content),
        policy: Box::default(),
    })
}

fn lead(hub: &mut Hub, incarnation: u64, seq: u64, receipts: Vec<Receipt>) -> Result<Reply, Rejection> {
    let (cluster, incarnation, up_to) = (app_of_apps::CLUSTER.to_owned(), Incarnation(incarnation), ReceiptSeq(seq));
    hub.apply(Command::Receipts { cluster, incarnation, up_to, receipts })
}

fn assigned() -> Hub {
    assigned_in(Hub::new())
}

fn assigned_in(mut hub: Hub) -> Hub {
    hub.application("all", "u", &[RESOURCES_FINALIZER]);
    let change = TargetChange { cluster: Some(app_of_apps::CLUSTER.to_owned()), ..change("all", "u", "whole", true) };
    let owner = ObjectKey::new(Kind::Application, "argocd", "all");
    let rollout = NamespacedName::new("argocd", "r");
    hub.activate(rollout, owner, change).unwrap();
    lead(&mut hub, 1, 1, Vec::new()).unwrap();
    hub
}

#[test]
fn the_agent_gets_its_part_and_nothing_else() {
    let mut hub = assigned();
    assert_eq!(hub.state.assignments_of(CLUSTER).count(), 0);
    assign_part(&mut hub, 1, "part").unwrap();
    let delta = desired::delta(&hub.state, CLUSTER, hub.state.meta().epoch, Generation::ZERO);
    let sent: Vec<&Assignment> = delta.iter().flat_map(|part| &part.assignments).collect();
    assert_eq!(sent.len(), 1);
    assert_eq!((sent[0].uid.as_str(), sent[0].released.clone()), ("u", Some(bundle("part"))));
    let named: Vec<Digest> = hub.state.bundles().collect();
    assert!(named.contains(&bundle("part").digest) && named.contains(&bundle("whole").digest));

    // The agent's report applies to its share only, not to the Application's own assignment.
    hub.receipt(1, "all", "part", HealthStatus::Degraded).unwrap();
    let own = hub.state.parent(&NamespacedName::new("argocd", "all")).unwrap();
    assert_eq!(own.part.as_ref().unwrap().receipt.as_ref().unwrap().health, HealthStatus::Degraded);
    assert!(hub.state.assignment(&NamespacedName::new("argocd", "all")).unwrap().receipt.is_none());

    let mut records = Vec::new();
    snapshot::write::<snapshot::SnapshotError>(&hub.state, |record| {
        records.push(record);
        Ok(())
    })
    .unwrap();
    let read = snapshot::read(records.iter().map(Vec::as_slice)).unwrap();
    assert_eq!(snapshot::hash(&read), snapshot::hash(&hub.state));
}

#[test]
fn following_a_parent_releases_nothing() {
    let (mut hub, name) = (assigned(), NamespacedName::new("argocd", "all"));
    hub.apply(Command::RaiseVersion { version: windlass_hub_core::STATE_VERSION }).unwrap();
    let follow = |hub: &mut Hub, content: &str| {
        let update = app_of_apps::PartUpdate {
            application: name.clone(),
            uid: "u".to_owned(),
            incarnation: Incarnation(1),
            cluster: CLUSTER.to_owned(),
            target: bundle(content),
            policy: AssignmentPolicy::default(),
            release: None,
        };
        hub.apply(Command::FollowPart { update: Box::new(update) }).unwrap();
        hub.state.on_agent(&name).unwrap().clone()
    };
    let compared = follow(&mut hub, "first");
    assert_eq!((compared.target, compared.released), (Some(bundle("first")), None));
    assign_part(&mut hub, 1, "first").unwrap();
    let (ordinal, next) = (hub.state.on_agent(&name).unwrap().ordinal, follow(&mut hub, "second"));
    assert_eq!((next.target, next.released, next.ordinal), (Some(bundle("second")), Some(bundle("first")), ordinal));
}

#[test]
fn a_termination_reaches_the_agent_and_no_update_undoes_it() {
    let (mut hub, name) = (assigned(), NamespacedName::new("argocd", "all"));
    hub.apply(Command::RaiseVersion { version: windlass_hub_core::STATE_VERSION }).unwrap();
    let automated = Some(Automated::default());
    let update = |release| Command::FollowPart {
        update: Box::new(app_of_apps::PartUpdate {
            application: name.clone(),
            uid: "u".to_owned(),
            incarnation: Incarnation(1),
            cluster: CLUSTER.to_owned(),
            target: bundle("wave"),
            policy: AssignmentPolicy { automated, ..AssignmentPolicy::default() },
            release,
        }),
    };
    let termination = crate::planner::termination();
    let forced = Operation { terminate: false, force: true, ..termination.clone() };
    let wave = app_of_apps::PartRelease { operation: Some(forced), seen: windlass_model::ids::OperationId::ZERO };
    let sent = |hub: &Hub| {
        let part = hub.state.on_agent(&name).unwrap();
        let operation = part.operation.as_ref().unwrap();
        (operation.id.0, operation.force, operation.terminate, part.policy.automated)
    };
    for id in [1, 2] {
        hub.apply(update(Some(wave.clone()))).unwrap();
        assert_eq!(sent(&hub), (id, true, false, automated));
    }
    hub.apply(Command::Operate {
        application: name.clone(),
        uid: "u".to_owned(),
        operation: termination,
        notes: Default::default(),
    })
    .unwrap();
    assert_eq!(sent(&hub), (3, false, true, None));
    assert!(matches!(hub.apply(update(Some(wave))), Err(Rejection::Precondition(_))));
    hub.apply(update(None)).unwrap();
    assert_eq!(sent(&hub), (3, false, true, None));
}

#[test]
fn a_termination_of_a_wave_from_state_version_7_needs_a_later_report_of_the_agent() {
    let (mut hub, name) = (assigned_in(Hub::at_version(7)), NamespacedName::new("argocd", "all"));
    let policy = Box::new(AssignmentPolicy { automated: Some(Automated::default()), ..AssignmentPolicy::default() });
    let (application, uid, cluster) = (name.clone(), "u".to_owned(), CLUSTER.to_owned());
    let incarnation = Incarnation(1);
    hub.apply(Command::AssignPart { application, uid, incarnation, cluster, bundle: bundle("wave"), policy }).unwrap();
    hub.apply(Command::RaiseVersion { version: windlass_hub_core::STATE_VERSION }).unwrap();

    hub.receipt(1, "all", "earlier", HealthStatus::Healthy).unwrap();
    let part = |hub: &Hub| hub.state.on_agent(&name).unwrap().clone();
    let before = AssignmentReceipt { ordinal: part(&hub).ordinal, ..part(&hub).receipt.unwrap() };
    let operation = crate::planner::termination();
    hub.apply(Command::Operate {
        application: name.clone(),
        uid: "u".to_owned(),
        operation,
        notes: Default::default(),
    })
    .unwrap();
    let after = AssignmentReceipt { ordinal: part(&hub).ordinal, ..before.clone() };
    for (seq, receipt, expected) in
        [(2, before, app_of_apps::WaveState::Stopping), (3, after, app_of_apps::WaveState::Terminated)]
    {
        hub.receipts(seq, Receipt::V1(receipt)).unwrap();
        assert_eq!(part(&hub).wave_state(false), expected);
    }
}

#[test]
fn commands_from_a_former_leader_are_rejected() {
    let mut hub = assigned();
    lead(&mut hub, 2, 1, Vec::new()).unwrap();
    assert!(matches!(assign_part(&mut hub, 1, "late"), Err(Rejection::Precondition(_))));
    let (application, uid, resume) = (NamespacedName::new("argocd", "all"), "u".to_owned(), "{}".to_owned());
    let keep = |incarnation| Command::KeepParent {
        application: application.clone(),
        uid: uid.clone(),
        incarnation: Incarnation(incarnation),
        resume: resume.clone(),
    };
    assert!(hub.apply(keep(1)).is_err());
    hub.apply(keep(2)).unwrap();
    assert_eq!(hub.state.parent(&application).unwrap().resume, "{}");
}

#[test]
fn deletion_waits_for_the_hub_and_for_the_agent() {
    let mut hub = assigned();
    assign_part(&mut hub, 1, "part").unwrap();
    hub.delete("all");
    let ended = || Receipt::Ended {
        application: NamespacedName::new("argocd", "all"),
        uid: "u".to_owned(),
        kept: String::new(),
    };
    lead(&mut hub, 1, 2, vec![ended()]).unwrap();
    assert!(hub.object("all").is_some(), "the agent has not finished deleting");
    assert!(hub.state.parent(&NamespacedName::new("argocd", "all")).is_none());
    // A failure report from an unrelated cluster is ignored.
    let other = json!({"apiVersion": "windlass.io/v1alpha1", "kind": "Cluster", "metadata": {"name": "west"}});
    hub.create(Kind::Cluster, "", "west", "west-uid", other).unwrap();
    let failed = |cluster: &str, up_to: u64| Command::Receipts {
        cluster: cluster.to_owned(),
        incarnation: Incarnation(1),
        up_to: ReceiptSeq(up_to),
        receipts: vec![Receipt::EndFailed {
            application: NamespacedName::new("argocd", "all"),
            uid: "u".to_owned(),
            message: format!("said by {cluster}"),
        }],
    };
    hub.apply(failed("west-uid", 1)).unwrap();
    assert!(!hub.object("all").unwrap()["status"].to_string().contains("said by"));
    hub.apply(failed(CLUSTER, 1)).unwrap();
    assert!(hub.object("all").unwrap()["status"].to_string().contains("said by cluster-uid"));
    hub.receipts(2, ended()).unwrap();
    assert!(hub.object("all").is_none());
}

#[test]
fn the_agent_keeps_its_resources_when_the_hub_takes_over() {
    let mut hub = Hub::new();
    // This URL makes the test Cluster the `in-cluster` destination.
    let key = ObjectKey::new(Kind::Cluster, "", "east");
    let mut cluster = hub.state.object(&key).unwrap().value();
    cluster["spec"] = json!({"servers": ["https://kubernetes.default.svc"]});
    let write = Write::Replace { key, part: Part::Main, body: cluster.to_string(), sealed: None };
    hub.apply(Command::Write { writes: vec![write] }).unwrap();
    hub.application("all", "u", &[]);
    hub.target("all", "u", "before", true).unwrap();
    let change = TargetChange { cluster: Some(app_of_apps::CLUSTER.to_owned()), ..change("all", "u", "whole", true) };
    let owner = ObjectKey::new(Kind::Application, "argocd", "all");
    hub.activate(NamespacedName::new("argocd", "r"), owner, change).unwrap();
    let name = NamespacedName::new("argocd", "all");
    assert_eq!(hub.state.assignment(&name).unwrap().cluster, app_of_apps::CLUSTER);
    assert_eq!(hub.state.on_agent(&name).unwrap().released, Some(bundle("before")));
    assert!(hub.state.cluster(CLUSTER).unwrap().tombstones.is_empty());
}
