//! Tests of the credentials that a restore suspends and revokes.

use windlass_decide::hubs::recovery::RestoredCredentials;
use windlass_hub_api::accounts::{is_enrolment_suspended, new_accounts, open_accounts};
use windlass_hub_core::fleet_tokens::{FleetCommand, FleetGrant};

use super::*;

/// Returns a state with one credential of each kind, and a Secret of a user.
fn world() -> World {
    let mut world = World::new();
    world.apply(Command::RaiseVersion { version: windlass_hub_core::STATE_VERSION });
    let accounts = [("admin", "wla_one"), ("deployer", "wla_two")];
    let write = new_accounts(&world.sealer, "argocd", "accounts".to_owned(), &accounts).unwrap();
    world.apply(Command::Write { writes: vec![write] });
    let tokens = ["leaked", "nightly"].map(|id| json!({"id": id, "issued_at": 1, "expires_at": null, "hash": id}));
    let content = json!({"holder": {"Account": "ci"}, "tokens": tokens}).to_string();
    for (name, kind, data) in [
        ("windlass-tokens-1", "windlass.io/credentials", json!({"content": content})),
        ("windlass-session-1", "windlass.io/credentials", json!({"content": "{}"})),
        ("windlass-tokens-mine", "Opaque", json!({"mine": "yes"})),
    ] {
        let metadata = json!({"name": name, "namespace": "argocd"});
        let mut body =
            json!({"apiVersion": "v1", "kind": "Secret", "type": kind, "metadata": metadata, "stringData": data});
        let (key, sealed) = (ObjectKey::new(Kind::Secret, "argocd", name), world.sealer.split_secret(&mut body).ok());
        let write = Write::Create { key, uid: name.to_owned(), body: body.to_string(), sealed };
        world.apply(Command::Write { writes: vec![write] });
    }
    let access = json!({"name": "platform", "annotations": {windlass_hub_core::app_of_apps::HUB_OBJECTS: "*"}});
    let project = json!({"apiVersion": "argoproj.io/v1alpha1", "kind": "AppProject", "metadata": access, "spec": {}});
    world.create(Kind::AppProject, "argocd", "platform", "platform", &project);
    let (hash, expires_at) = (Digest([1; 32]), NOW.plus(Millis::from_secs(600)));
    let grant = FleetGrant { name_pattern: "store-*".to_owned(), max_uses: 5, ..FleetGrant::default() };
    let create = FleetCommand::Create { name: "stores".to_owned(), hash: Digest([2; 32]), expires_at, grant };
    world.apply(Command::Fleet { command: Box::new(create) });
    world.apply(Command::AddToken { hash, cluster: "east".to_owned(), expires_at });
    world.apply(Command::RedeemToken { hash, key: Digest([3; 32]), serial: [4; 16] });
    world.apply(Command::AddToken { hash: Digest([5; 32]), cluster: "east".to_owned(), expires_at });
    world
}

#[tokio::test(flavor = "multi_thread")]
async fn a_restore_suspends_all_tokens_but_the_admin_token_and_ends_sessions() {
    let world = world();
    let (config, file) = (world.target("new"), world.file().0);
    let made = restore(&config, &world.sealer, file.as_slice(), RestoreOptions::default(), NOW).unwrap();
    let expected = [
        "  primary tokens  admin",
        "  API tokens      none",
        "  fleet tokens    none",
        "  join tokens     none",
        "  clusters        none",
        "  hub access      project platform",
        "  login sessions  0",
    ];
    assert_eq!(made.credentials.to_string(), expected.join("\n"));
    assert_eq!(
        made.credentials.suspended,
        [
            "agent/east",
            "fleet-token/stores",
            "join-token/east",
            "primary-token/deployer",
            "token/ci/leaked",
            "token/ci/nightly"
        ]
    );

    let (state, raft) = started(&config).await;
    for hash in [Digest([2; 32]), Digest([5; 32])] {
        assert!(is_enrolment_suspended(&state, &hash) && !is_enrolment_suspended(&world.state, &hash));
    }
    assert!(!is_enrolment_suspended(&state, &Digest([1; 32])), "the enrolled agent may repeat its request");
    raft.shutdown().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_restore_can_revoke_all_tokens_but_the_admin_token() {
    let world = world();
    let (config, file) = (world.target("new"), world.file().0);
    let made = restore(
        &config,
        &world.sealer,
        file.as_slice(),
        RestoreOptions { tokens: BackupTokens::Revoke, ..RestoreOptions::default() },
        NOW,
    )
    .unwrap();
    let (primary_tokens, suspended) = (vec!["admin".to_owned()], vec!["agent/east".to_owned()]);
    let trusted_projects = vec!["project platform".to_owned()];
    assert_eq!(
        made.credentials,
        RestoredCredentials { primary_tokens, suspended, trusted_projects, ..RestoredCredentials::default() }
    );

    let (state, raft) = started(&config).await;
    let secrets: Vec<&str> = state.objects(Kind::Secret, None).map(|(key, _)| key.name.name.as_str()).collect();
    assert_eq!(secrets, ["windlass-accounts", "windlass-tokens-mine"]);
    assert_eq!((state.fleet_tokens().count(), state.join_tokens().count()), (0, 0));
    let tokens = |state: &State| open_accounts(state, &world.sealer).unwrap().unwrap()["data"].clone();
    let (before, after) = (tokens(&world.state), tokens(&state));
    assert_eq!(after["admin"], before["admin"]);
    assert!(after["deployer"].is_string() && after["deployer"] != before["deployer"]);
    raft.shutdown().await;
}
