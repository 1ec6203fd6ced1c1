//! Tests of the requests of fleet tokens for existing Clusters.

use windlass_hub_core::fleet_tokens::{FleetCommand, FleetEnrolment, FleetGrant};

use super::*;
use crate::agents::replacements::{self, GuardedCommand, RequestOutcome, RequestRefusal};

const OLD_KEY: Digest = Digest([9; 32]);

fn create_token(hub: &mut Hub, name: &str, project: &str) {
    let grant = FleetGrant {
        name_pattern: "{east,west,in-cluster}".to_owned(),
        max_uses: 5,
        project: project.to_owned(),
        ..FleetGrant::default()
    };
    let (hash, expires_at) = (Digest::of(name.as_bytes()), hub.clock.plus(Millis::from_secs(100)));
    hub.apply(FleetCommand::Create { name: name.to_owned(), hash, expires_at, grant }.into()).unwrap();
}

fn with_token() -> Hub {
    let mut hub = Hub::new();
    create_token(&mut hub, "shops", "");
    hub
}

fn enrolment(token: &str, cluster: &str, agent: u8) -> FleetEnrolment {
    FleetEnrolment {
        hash: Digest::of(token.as_bytes()),
        cluster: cluster.to_owned(),
        labels: [].into(),
        key: Digest([agent; 32]),
        serial: [agent; 16],
        uid: format!("uid-{agent}"),
    }
}

fn run(hub: &mut Hub, GuardedCommand { preconditions, command }: GuardedCommand) -> Result<Reply, Rejection> {
    let envelope = hub.envelope(command, preconditions);
    hub.state.apply(&envelope).result
}

/// Makes a request as the gateway does. Returns `None` if it is no request for an existing Cluster.
fn request(hub: &mut Hub, token: &str, cluster: &str, agent: u8) -> Option<Result<(), RequestRefusal>> {
    match replacements::decide_request(&hub.state, &enrolment(token, cluster, agent), "10.0.0.1:1", hub.clock)? {
        RequestOutcome::Store { write, .. } => drop(run(hub, *write).unwrap()),
        RequestOutcome::AwaitApproval => {}
        RequestOutcome::Refuse(refusal) => return Some(Err(refusal)),
    }
    Some(Ok(()))
}

fn approval(hub: &Hub, cluster: &str) -> [GuardedCommand; 2] {
    replacements::pending(&hub.state, cluster).unwrap().approval(Digest::of(b"random"), [1; 16], hub.clock)
}

fn declare(hub: &mut Hub, name: &str, spec: &Value) {
    let body =
        json!({"apiVersion": "windlass.io/v1alpha1", "kind": "Cluster", "metadata": {"name": name}, "spec": spec});
    hub.create(Kind::Cluster, "", name, name, body).unwrap();
}

fn move_east(hub: &mut Hub, project: &str) {
    let key = ObjectKey::new(Kind::Cluster, "", "east");
    let mut body = hub.state.object(&key).unwrap().value();
    body["spec"] = json!({"project": project});
    let write = Write::Replace { key, part: Part::Main, body: body.to_string(), sealed: None };
    hub.apply(Command::Write { writes: vec![write] }).unwrap();
}

#[test]
fn only_an_approval_gives_an_existing_cluster_to_the_new_agent() {
    let mut hub = with_token();
    let redeem = || FleetCommand::Redeem(enrolment("shops", "east", 1)).into();
    for _ in 0..2 {
        assert_eq!(request(&mut hub, "shops", "east", 1), Some(Ok(())));
        assert!(matches!(hub.apply(redeem()), Err(Rejection::Forbidden(_))));
    }
    assert_eq!(hub.state.cluster(CLUSTER).unwrap().key, Some(OLD_KEY));
    assert_eq!(request(&mut hub, "shops", "east", 2), Some(Err(RequestRefusal::Taken("east".to_owned()))));
    assert_eq!(replacements::count_waiting_agents(&hub.state), 1);
    for command in approval(&hub, "east") {
        run(&mut hub, command).unwrap();
    }
    assert_eq!(hub.apply(redeem()).unwrap().cluster, Some(("east".to_owned(), CLUSTER.to_owned())));
    assert!(hub.state.admit_key(CLUSTER, &[9; 16], &OLD_KEY, Incarnation(2)).is_err());
    assert_eq!(replacements::count_waiting_agents(&hub.state), 0);
}

#[test]
fn a_token_cannot_ask_for_a_cluster_that_it_does_not_grant() {
    let mut hub = with_token();
    create_token(&mut hub, "tenant", "bank");
    declare(&mut hub, "west", &json!({"project": "shop"}));
    declare(&mut hub, "north", &json!({}));
    declare(&mut hub, "in-cluster", &json!({}));
    for (token, cluster) in [("tenant", "east"), ("tenant", "west"), ("shops", "west")] {
        assert_eq!(request(&mut hub, token, cluster, 1), Some(Err(RequestRefusal::OtherProject(cluster.to_owned()))));
    }
    assert!(matches!(request(&mut hub, "shops", "in-cluster", 1), Some(Err(RequestRefusal::Reserved(_)))));
    for (token, cluster, agent) in [("shops", "north", 1), ("unknown", "east", 1), ("shops", "east", 9)] {
        assert_eq!(request(&mut hub, token, cluster, agent), None);
    }
    hub.clock = hub.clock.plus(Millis::from_secs(101));
    assert_eq!(request(&mut hub, "shops", "east", 1), None);
    assert!(replacements::all_pending(&hub.state).is_empty());
}

#[test]
fn a_request_ends_with_its_token_or_its_clusters_project() {
    let mut hub = with_token();
    request(&mut hub, "shops", "east", 1);
    let [outdated, _] = approval(&hub, "east");
    move_east(&mut hub, "bank");
    assert!(replacements::pending(&hub.state, "east").is_none() && run(&mut hub, outdated).is_err());

    let mut hub = with_token();
    request(&mut hub, "shops", "east", 1);
    hub.apply(FleetCommand::Revoke { name: "shops".to_owned() }.into()).unwrap();
    hub.clock = hub.clock.plus(Millis::from_secs(1));
    create_token(&mut hub, "shops", "");
    assert!(replacements::pending(&hub.state, "east").is_none());
}

#[test]
fn a_rejected_agent_stays_rejected_and_makes_room_for_another() {
    let mut hub = with_token();
    request(&mut hub, "shops", "east", 1);
    let rejection = replacements::pending(&hub.state, "east").unwrap().rejection();
    run(&mut hub, rejection).unwrap();
    assert_eq!(request(&mut hub, "shops", "east", 2), Some(Ok(())));
    assert_eq!(request(&mut hub, "shops", "east", 1), Some(Err(RequestRefusal::Rejected("east".to_owned()))));
}

#[test]
fn a_request_from_before_the_declaration_asks_for_the_declared_cluster() {
    let mut hub = Hub::new();
    let grant = FleetGrant { name_pattern: "*".to_owned(), max_uses: 1, needs_approval: true, ..FleetGrant::default() };
    let (hash, expires_at) = (Digest::of(b"shops"), Millis::from_secs(2_000));
    hub.apply(FleetCommand::Create { name: "shops".to_owned(), hash, expires_at, grant }.into()).unwrap();
    let redeem = || FleetCommand::Redeem(enrolment("shops", "west", 1)).into();
    hub.apply(redeem()).unwrap();
    declare(&mut hub, "west", &json!({}));
    assert_eq!(replacements::count_waiting_agents(&hub.state), 1);
    let closing = replacements::pending(&hub.state, "west").unwrap().rejection();
    for command in approval(&hub, "west").into_iter().chain([closing]) {
        run(&mut hub, command).unwrap();
    }
    assert_eq!(hub.apply(redeem()).unwrap().cluster, Some(("west".to_owned(), "west".to_owned())));
    assert_eq!(replacements::count_waiting_agents(&hub.state), 0);
}
