//! Tests of the credentials that a restore lists and revokes.

use windlass_decide::hubs::recovery::RestoredCredentials;
use windlass_hub_api::accounts::{new_accounts, open_accounts};
use windlass_hub_core::{
    audit::{TOKEN_HOLDER_ANNOTATION, TOKEN_IDS_ANNOTATION},
    fleet_tokens::{FleetCommand, FleetGrant},
};

use super::*;

/// Returns a state with one credential of each kind, and a Secret of a user.
fn world() -> World {
    let mut world = World::new();
    world.apply(Command::RaiseVersion { version: windlass_hub_core::STATE_VERSION });
    let accounts = [("admin", "wla_one"), ("deployer", "wla_two")];
    let write = new_accounts(&world.sealer, "argocd", "accounts".to_owned(), &accounts).unwrap();
    world.apply(Command::Write { writes: vec![write] });
    let ids = json!({TOKEN_HOLDER_ANNOTATION: "ci", TOKEN_IDS_ANNOTATION: "leaked,nightly"});
    for (name, kind, annotations) in [
        ("windlass-tokens-1", "windlass.io/credentials", ids),
        ("windlass-session-1", "windlass.io/credentials", json!({})),
        ("windlass-tokens-mine", "Opaque", json!({})),
    ] {
        let metadata = json!({"name": name, "annotations": annotations});
        let body = json!({"apiVersion": "v1", "kind": "Secret", "type": kind, "metadata": metadata});
        world.create(Kind::Secret, "argocd", name, name, &body);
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

#[test]
fn a_restore_lists_the_credentials_that_are_valid_again() {
    let world = world();
    let (config, file) = (world.target("new"), world.file().0);
    let made = restore(&config, &world.sealer, file.as_slice(), RestoreOptions::default(), NOW).unwrap();
    let expected = [
        "  primary tokens  admin, deployer",
        "  API tokens      leaked (ci), nightly (ci)",
        "  fleet tokens    stores",
        "  join tokens     east",
        "  clusters        east",
        "  hub access      project platform",
        "  login sessions  1",
    ];
    assert_eq!(made.credentials.to_string(), expected.join("\n"));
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
    let (primary_tokens, clusters) = (vec!["admin".to_owned()], vec!["east".to_owned()]);
    let trusted_projects = vec!["project platform".to_owned()];
    assert_eq!(
        made.credentials,
        RestoredCredentials { primary_tokens, clusters, trusted_projects, ..RestoredCredentials::default() }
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
