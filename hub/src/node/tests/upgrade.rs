//! Tests a hub whose data has an earlier state version, and the joins of older hubs.

use std::collections::BTreeMap;

use http::Method;
use windlass_hub_api::accounts::{ADMIN_ACCOUNT, new_accounts};
use windlass_hub_core::{STATE_VERSION, command::HubAnnouncement};
use windlass_hub_state::{
    live::LiveState,
    membership::token_hash,
    peer_requests::{JoinRequest, JoinResponse, encode},
    replica::Replica,
    sealing::names,
};
use windlass_raft::{NoPeers, Peer, RaftConfig, RaftNode};
use windlass_store::{Store, StoreOptions};
use windlass_transport::identity::KeyMaterial;

use super::*;
use crate::group::join::JoinHandler;

const TOKEN: &str = "admin-token";
const STATUS: &str = "/apis/windlass.io/v1alpha1/hubstatus";
const APPLICATIONS: &str = "/apis/argoproj.io/v1alpha1/namespaces/argocd/applications";

fn older_hub(name: &str, address: &str, software: &str, state_version: u32) -> HubAnnouncement {
    let [name, address, software] = [name, address, software].map(str::to_owned);
    HubAnnouncement { name, address, agents: Vec::new(), software, state_version }
}

fn add_token(replica: &Replica, token: &str) -> Command {
    Command::AddHubToken { hash: token_hash(token), expires_at: replica.time_of_day().plus(Millis::from_secs(3_600)) }
}

impl Hub {
    /// Starts a hub from a log of state version `version`. A second hub with the address `absent` never starts. It is a Raft
    /// learner, so the first one commits without it.
    async fn start_at(version: u32, absent: Option<&str>) -> Self {
        let (config, folder) = initialize().await;
        let sealer = operator_key(&config.trust(), None).unwrap();
        let key = Trust::load(&config.trust(), &sealer).unwrap().issuer_digest();
        let [store, snapshots] = ["store", "snapshots"].map(|name| config.data.join(name));
        let identity = Store::peek(&store).unwrap().unwrap();
        [&store, &snapshots].into_iter().for_each(|folder| std::fs::remove_dir_all(folder).unwrap());
        let (store, live) =
            (Store::create(&store, identity, &StoreOptions::default()).unwrap(), Arc::<LiveState>::default());
        let raft = RaftNode::start(RaftConfig::new(snapshots), store, Arc::clone(&live) as _, Arc::new(NoPeers))
            .await
            .unwrap();
        raft.bootstrap(BTreeMap::from([(1, Peer { name: "first".to_owned(), address: String::new() })])).await.unwrap();
        let replica = Replica::new(live, raft.clone());
        let (cluster_id, uids) = (identity.cluster.to_string(), ["1", "2", "3"].map(str::to_owned).to_vec());
        let hub = older_hub("first", "", "windlass-hub/0.4.0", version);
        let accounts = new_accounts(&sealer, "argocd", "4".to_owned(), &[(ADMIN_ACCOUNT, TOKEN)]).unwrap();
        let mut commands = vec![
            Command::Bootstrap { cluster_id, trust_domain: "fleet.example".to_owned(), uids },
            Command::RaiseVersion { version },
            Command::AnnounceHub { node: 1, store: *identity.store.as_bytes(), key, hub },
            Command::Write { writes: vec![accounts] },
        ];
        if let Some(address) = absent {
            let hub = older_hub("absent", address, "windlass-hub/0.4.0", version);
            let admission = Command::AdmitHub { hash: token_hash("t"), key: Digest::of(b"key"), store: [2; 16], hub };
            commands.extend([add_token(&replica, "t"), admission]);
        }
        for command in commands {
            replica.propose("hub", "test", Vec::new(), command).await.unwrap();
        }
        raft.save_snapshot().await;
        raft.shutdown().await;
        let hub = Self { node: Node::start(&config).await.unwrap(), _folder: folder };
        soon(async { while hub.request(Method::GET, "/readyz", "", None).await.0 != StatusCode::OK {} }).await;
        hub
    }

    async fn request(&self, method: Method, path: &str, token: &str, body: Option<Value>) -> (StatusCode, String) {
        let root = reqwest::Certificate::from_pem(self.node.roots.as_bytes()).unwrap();
        let client = reqwest::Client::builder().tls_certs_only([root]).build().unwrap();
        let request = client.request(method, format!("https://{}{path}", self.node.api_address)).bearer_auth(token);
        let request = request.header("content-type", "application/json");
        let response = request.body(body.map(|body| body.to_string()).unwrap_or_default()).send().await.unwrap();
        (response.status(), response.text().await.unwrap())
    }

    /// Stores an ApplicationSet that generates the Application `web`.
    async fn create_set(&self) {
        let template = json!({"metadata": {"name": "{{name}}"}, "spec": application("")["spec"]});
        let spec = json!({"generators": [{"list": {"elements": [{"name": "web"}]}}], "template": template});
        let metadata = json!({"name": "shop", "namespace": "argocd"});
        let set =
            json!({"apiVersion": "argoproj.io/v1alpha1", "kind": "ApplicationSet", "metadata": metadata, "spec": spec});
        self.create(Kind::ApplicationSet, set).await;
    }

    /// Removes the absent hub, and waits until the planner has generated the Application `web`.
    async fn end_upgrade(self) {
        let remove =
            async |token| self.request(Method::POST, "/apis/windlass.io/v1alpha1/hubs/2/remove", token, None).await;
        assert_eq!(remove("wrong").await.0, StatusCode::UNAUTHORIZED);
        assert_eq!(remove(TOKEN).await.0, StatusCode::OK);
        self.wait(|state| applications(state).contains(&"web".to_owned())).await;
        assert!(self.node.replica.state().is_upgraded());
        assert!(!self.request(Method::GET, STATUS, TOKEN, None).await.1.contains("UpgradePending"));
        assert_eq!(self.request(Method::GET, APPLICATIONS, TOKEN, None).await.0, StatusCode::OK);
        self.node.stop().await;
    }
}

fn application(name: &str) -> Value {
    let source = json!({"repoURL": "file:///nowhere.git", "path": "."});
    json!({"metadata": {"name": name}, "spec": {"project": "default", "source": source, "destination": {"name": "none"}}})
}

/// Returns a socket at which no hub responds, and its address.
fn absent_hub() -> (std::net::UdpSocket, String) {
    let socket = std::net::UdpSocket::bind("127.0.0.1:0").unwrap();
    let address = socket.local_addr().unwrap().to_string();
    (socket, address)
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_single_hub_is_ready_only_after_it_has_raised_the_state_version() {
    for version in [5, STATE_VERSION - 1] {
        let hub = Hub::start_at(version, None).await;
        assert!(hub.node.replica.state().is_upgraded(), "version {version}");
        hub.node.stop().await;
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_hub_that_waits_for_a_migration_is_ready_but_serves_only_its_membership() {
    let (_socket, address) = absent_hub();
    let hub = Hub::start_at(7, Some(&address)).await;
    for path in [APPLICATIONS, "/api/v1/applications", "/api/webhook", "/apis/windlass.io/v1alpha1/hubbackup"] {
        let (code, text) = hub.request(Method::GET, path, TOKEN, None).await;
        assert_eq!(code, StatusCode::SERVICE_UNAVAILABLE, "{path}");
        assert!(text.contains("waits for hub 2 (absent)") && text.contains("windlass hub remove"), "{text}");
    }
    assert_eq!(hub.request(Method::GET, STATUS, "wrong", None).await.0, StatusCode::UNAUTHORIZED);
    assert!(hub.request(Method::GET, STATUS, TOKEN, None).await.1.contains("waits for hub 2 (absent)"));
    hub.create_set().await;
    hub.end_upgrade().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_upgraded_leader_serves_and_ticks_but_plans_nothing_until_the_last_hub_is_gone() {
    let (_socket, address) = absent_hub();
    let hub = Hub::start_at(STATE_VERSION - 1, Some(&address)).await;
    hub.create_set().await;
    let create = async |body| hub.request(Method::POST, APPLICATIONS, TOKEN, Some(body)).await;
    assert_eq!(create(application("plain")).await.0, StatusCode::CREATED);
    let (mut syncing, mut refreshing) = (application("syncing"), application("refreshing"));
    syncing["operation"] = json!({"sync": {}});
    refreshing["metadata"]["annotations"] = json!({"argocd.argoproj.io/refresh": "normal"});
    for body in [syncing, refreshing] {
        let (code, text) = create(body).await;
        assert!(code == StatusCode::SERVICE_UNAVAILABLE && text.contains("waits for hub 2 (absent)"), "{text}");
    }
    assert!(hub.request(Method::GET, STATUS, TOKEN, None).await.1.contains("UpgradePending"));

    let replica = &hub.node.replica;
    let (created_at, mut wakeup) = (replica.state().meta().now, windlass_hub_state::wake::Wakeup::new(replica));
    soon(async {
        while replica.state().meta().now == created_at {
            wakeup.wait(windlass_hub_state::wake::Input::Ticks, None).await;
        }
    })
    .await;
    assert_eq!(applications(&replica.state()), ["plain"]);
    hub.end_upgrade().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_refused_join_of_an_older_hub_leaves_its_token_unused() {
    let (config, folder) = initialize().await;
    let hub = Hub { node: Node::start(&config).await.unwrap(), _folder: folder };
    let (replica, (_socket, address)) = (&hub.node.replica, absent_hub());
    replica.propose("hub", "test", Vec::new(), add_token(replica, "t")).await.unwrap();
    let handler = JoinHandler { sealer: operator_key(&config.trust(), None).unwrap() };
    let join = async |software: &str, version| {
        let request = JoinRequest::V1 {
            token: "t".to_owned(),
            signing_request: KeyMaterial::generate().unwrap().signing_request().unwrap(),
            store: [2; 16],
            hub: older_hub("second", &address, software, version),
            operator_key: names(&handler.sealer.keys_in_file()),
        };
        handler.answer(replica, address.parse().unwrap(), &encode(&request).unwrap()).await
    };
    for (software, expected) in [
        ("windlass-hub/0.3.0", "runs windlass-hub/0.3.0, but this hub runs"),
        ("windlass-hub/0.4.0", "versions up to 8"),
    ] {
        let response = join(software, 8).await;
        assert!(
            matches!(&response, JoinResponse::Refused { reason, later: false } if reason.contains(expected)),
            "{response:?}"
        );
        assert_eq!(replica.state().hubs().count(), 1);
    }
    assert!(matches!(
        join(windlass_hub_state::membership::SOFTWARE, STATE_VERSION).await,
        JoinResponse::V1 { node: 2, .. }
    ));
    hub.node.stop().await;
}
