//! Tests of the commands against hubs and agents of other Windlass versions.

use serde_json::{Value, json};
use windlass_hub_core::STATE_VERSION;
use windlass_model::version::ProductVersion;

use super::{
    api::{Hub, TOKEN, UNKNOWN_PATH},
    commands::{idle, run},
};
use crate::client::Client;

const CURRENT: &str = env!("CARGO_PKG_VERSION");
const CLUSTERS: &str = "/apis/windlass.io/v1alpha1/clusters";
const STATUS: &str = "/apis/windlass.io/v1alpha1/hubstatus";
const MAY_LIST: &str = "/api/v1/account/can-i/clusters/get/%2A";

/// Starts a fake of two hubs. The one that responds is upgraded, and the other has `version`.
async fn hubs(version: &str) -> Hub {
    let hub = Hub::start(idle).await;
    let members = [CURRENT, version].map(|it| json!({"up": true, "version": format!("windlass-hub/{it}")}));
    hub.put(STATUS, json!({"status": {"leader": 1, "version": CURRENT, "hubs": members}}));
    hub.put(MAY_LIST, json!({"value": "yes"}));
    hub
}

fn add_cluster(hub: &Hub, name: &str, phase: &str, version: &str) {
    let (spec, facts) = (json!({"airGapped": phase == "AirGapped"}), json!({"agentVersion": version}));
    let cluster = json!({"metadata": {"name": name}, "spec": spec, "status": {"phase": phase, "facts": facts}});
    hub.put(&format!("{CLUSTERS}/{name}"), cluster);
}

#[tokio::test]
async fn a_problem_of_the_hubs_is_a_warning_unless_the_status_is_strict() {
    let hub = hubs(CURRENT).await;
    let message = "hub 2: the disk is full";
    hub.put(STATUS, json!({"status": {"leader": 1, "version": CURRENT, "allProblems": [{"message": message}]}}));
    let (plain, strict) = (run(&hub, "hub status").await, run(&hub, "hub status --strict").await);
    assert_eq!((plain.code, strict.code), (0, 1), "{strict:?}");
    assert!(plain.stderr.contains(message) && strict.error.contains(message), "{plain:?}");
}

#[tokio::test]
async fn only_an_agent_that_the_upgrade_will_cut_off_fails_the_strict_status() {
    for (hub_version, phase, agent_version, code, named) in [
        ("0.4.0", "Connected", "0.3.0", 1, Some("east (0.3.0)")),
        ("0.4.0", "Disconnected", "0.1.0", 1, Some("east (0.1.0)")),
        ("0.4.0", "Scheduled", "", 1, Some("east (unknown version)")),
        ("0.4.0", "AirGapped", "0.3.0", 0, Some("east (0.3.0)")),
        ("0.4.0", "Connected", "0.4.0", 0, None),
        ("0.4.0", "Connected", "0.10.0", 0, None),
        ("0.4.0", "Revoked", "0.3.0", 0, None),
        ("0.4.0", "Pending", "", 0, None),
        (CURRENT, "Disconnected", "0.3.0", 0, Some("east (0.3.0)")),
    ] {
        let hub = hubs(hub_version).await;
        add_cluster(&hub, "east", phase, agent_version);
        let strict = run(&hub, "hub status --strict").await;
        let text = if code == 0 { &strict.stderr } else { &strict.error };
        assert_eq!(strict.code, code, "{hub_version} {phase} {agent_version}: {strict:?}");
        assert!(named.map_or(text.is_empty(), |name| text.contains(name)), "{phase} {agent_version}: {strict:?}");
        assert_eq!(text.contains("--allow-old-agents"), code == 1, "{strict:?}");
        let allowed = run(&hub, "hub status --strict --allow-old-agents").await;
        assert!(allowed.code == 0 && allowed.stderr.contains(named.unwrap_or_default()), "{allowed:?}");
        assert_eq!(run(&hub, "hub status").await.code, 0);
    }
}

#[tokio::test]
async fn a_hub_that_is_down_has_not_been_upgraded_until_it_has_announced_that() {
    let hub = hubs(CURRENT).await;
    add_cluster(&hub, "east", "Connected", "0.3.0");
    for (announced, code) in [(STATE_VERSION - 1, 1), (STATE_VERSION, 0)] {
        let members = json!([{"up": false, "stateVersion": announced}]);
        hub.put(STATUS, json!({"status": {"leader": 1, "version": CURRENT, "hubs": members}}));
        assert_eq!(run(&hub, "hub status --strict").await.code, code);
    }
}

#[tokio::test]
async fn the_json_status_lists_the_agents_that_the_message_omits() {
    let hub = hubs("0.4.0").await;
    (10..35).for_each(|number| add_cluster(&hub, &format!("site-{number}"), "Connected", "0.3.0"));
    let ended = run(&hub, "hub status --strict -o json").await;
    assert!(ended.error.contains("site-29 (0.3.0) and 5 more") && ended.error.contains("--agent-version"), "{ended:?}");
    let agents = &serde_json::from_str::<Value>(&ended.stdout).unwrap()["status"]["tooOldAgents"];
    assert_eq!(agents[24], json!({"cluster": "site-34", "version": "0.3.0", "airGapped": false}));
}

#[tokio::test]
async fn clusters_that_cannot_be_checked_stop_only_an_unfinished_upgrade() {
    for (version, code) in [("0.4.0", 1), (CURRENT, 0)] {
        let hub = hubs(version).await;
        hub.put(MAY_LIST, json!({"value": "no"}));
        let ended = run(&hub, "hub status --strict").await;
        assert_eq!((ended.code, ended.error.contains("may not list all clusters")), (code, code == 1), "{ended:?}");
        assert_eq!(run(&hub, "hub status --strict --allow-old-agents").await.code, 0);
        hub.put(MAY_LIST, json!({"value": "yes"}));
        hub.set_behind(true);
        assert_eq!(run(&hub, "hub status --strict").await.code, code, "the list may be outdated");
    }
}

#[tokio::test]
async fn a_hub_before_the_oldest_peer_rules_out_a_rolling_upgrade() {
    let hub = hubs("0.3.0").await;
    let strict = run(&hub, "hub status --strict --allow-old-agents").await;
    assert!(strict.code == 1 && strict.error.contains("version 0.3.0: stop all hubs together"), "{strict:?}");
    let plain = run(&hub, "hub status").await;
    assert!(plain.code == 0 && plain.stderr.contains("stop all hubs together"), "{plain:?}");
}

#[tokio::test]
async fn the_cluster_commands_show_a_too_old_agent() {
    let hub = hubs(CURRENT).await;
    for (name, phase, version, next_step) in [
        ("east", "Disconnected", "0.3.0", Some("upgrade the agent to 0.4.0 or newer")),
        ("plant", "AirGapped", "0.2.0", Some("airgap export --cluster plant --agent-binary")),
        ("west", "Connected", "0.4.0", None),
        ("gone", "Revoked", "0.3.0", None),
    ] {
        add_cluster(&hub, name, phase, version);
        let listed = run(&hub, "cluster list").await.stdout;
        let row = listed.lines().find(|line| line.contains(name)).unwrap();
        assert!(row.contains(phase) && row.ends_with(version), "{listed}");
        assert_eq!(row.contains(&format!("agent {version} is too old")), next_step.is_some(), "{listed}");
        let shown = run(&hub, &format!("cluster get {name}")).await.stdout;
        assert_eq!(shown.contains("too old"), next_step.is_some(), "{shown}");
        assert!(shown.contains(next_step.unwrap_or_default()), "{shown}");
    }
}

#[tokio::test]
async fn only_a_missing_route_is_explained_with_both_versions() {
    windlass_transport::install_crypto_provider();
    let hub = Hub::start(idle).await;
    let (cluster, user) = (json!({"server": hub.url}), json!({"token": TOKEN}));
    let client = Client::from_kubeconfig_entries(&cluster, &user, &[], 30).await.unwrap();
    let absent = client.get(&format!("{CLUSTERS}/east")).await.unwrap_err();
    assert!(absent.is_not_found() && !absent.to_string().contains("version"), "{absent}");
    assert_eq!(hub.version_requests(), 0);
    for (version, expected) in [
        ("v1.33.0+windlass.0.4.0", "the hub has version 0.4.0. Upgrade the hubs"),
        ("v1.33.0+windlass.99.0.0", "the hub has version 99.0.0. Install the CLI of 99.0.0"),
        ("v1.33.0", "the server reports none"),
    ] {
        hub.put("/version", json!({"gitVersion": version}));
        let expected = format!("{UNKNOWN_PATH}: this CLI has version {}, and {expected}", ProductVersion::CURRENT);
        for error in [client.get(UNKNOWN_PATH).await.unwrap_err(), client.stream(UNKNOWN_PATH).await.err().unwrap()] {
            assert!(error.to_string().contains(&expected), "{error}");
        }
    }
}
