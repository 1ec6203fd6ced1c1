//! Tests ApplicationSets on a complete hub: SCM provider requests and failures, webhooks, and Git polling.
//! Also tests the comparison of state hashes, and the memory that idle components retain.

use std::{sync::Arc, time::Duration};

use axum::response::IntoResponse;
use http::StatusCode;
use ring::hmac;
use serde_json::{Value, json};
use tempfile::TempDir;
use windlass_formats::time::Millis;
use windlass_hub_core::{
    Command, Effect, ObjectKey, State,
    command::{Part, Write},
};
use windlass_model::{ids::Digest, resource::Kind};
use windlass_source::{CommitId, Repository};
use windlass_test_support::soon;

use self::{
    fake_provider::{FakeProvider, PULLS},
    work::Work,
};
use crate::{
    config::{Config, Flags},
    init::init,
    node::{ApiRuntime, Components, Node, Sockets, Trust, operator_key, start_replica},
};

#[allow(dead_code, reason = "shared with the tests of another crate")]
#[path = "../../planner/src/providers/tests/fake_provider.rs"]
mod fake_provider;
mod upgrade;
#[path = "../../source/src/tests/work.rs"]
mod work;

const SECRET: &str = "hush";

struct Hub {
    node: Node,
    _folder: TempDir,
}

async fn initialize() -> (Config, TempDir) {
    windlass_transport::install_crypto_provider();
    let folder = tempfile::tempdir().unwrap();
    let secret = folder.path().join("webhook");
    std::fs::write(&secret, SECRET).unwrap();
    let any = Some("127.0.0.1:0".parse().unwrap());
    let flags = Flags {
        data: Some(folder.path().join("hub")),
        listen_agents: any,
        listen_api: any,
        listen_peers: any,
        webhook_secret_file: Some(secret),
        ..Flags::default()
    };
    let mut config = Config::load(&flags).unwrap();
    // Disable periodic planning and polling, so that only notifications trigger them.
    (config.plan_period, config.git_poll) = (Duration::from_secs(3_600), Duration::from_secs(3_600));
    init(&config).await.unwrap();
    (config, folder)
}

impl Hub {
    async fn start() -> Self {
        let (config, folder) = initialize().await;
        Self { node: Node::start(&config).await.unwrap(), _folder: folder }
    }

    async fn create(&self, kind: Kind, body: Value) {
        let key = ObjectKey::new(kind, "argocd", body["metadata"]["name"].as_str().unwrap());
        let write =
            Write::Create { key, uid: self.node.replica.new_uid().unwrap(), body: body.to_string(), sealed: None };
        let command = Command::Write { writes: vec![write] };
        self.node.replica.propose("user:test", "test", Vec::new(), command).await.unwrap();
    }

    async fn wait(&self, condition: impl Fn(&State) -> bool) {
        let mut revision = self.node.replica.live().revision();
        soon(async {
            while !condition(&self.node.replica.state()) {
                revision.changed().await.unwrap();
            }
        })
        .await;
    }

    /// Waits until exactly these Applications exist.
    async fn wait_for(&self, names: &[&str]) {
        self.wait(|state| applications(state) == names).await;
    }

    /// Sends a signed GitHub pull request webhook, and returns the response status.
    async fn deliver(&self) -> StatusCode {
        let body = json!({"action": "opened", "repository": {"full_name": "acme/shop"}}).to_string();
        let tag = hmac::sign(&hmac::Key::new(hmac::HMAC_SHA256, SECRET.as_bytes()), body.as_bytes());
        let digits: String = tag.as_ref().iter().map(|byte| format!("{byte:02x}")).collect();
        let root = reqwest::Certificate::from_pem(self.node.roots.as_bytes()).unwrap();
        let client = reqwest::Client::builder().tls_certs_only([root]).build().unwrap();
        let request = client
            .post(format!("https://{}/api/webhook", self.node.api_address))
            .header("X-GitHub-Event", "pull_request")
            .header("X-Hub-Signature-256", format!("sha256={digits}"))
            .body(body);
        request.send().await.unwrap().status()
    }
}

fn applications(state: &State) -> Vec<String> {
    state.objects(Kind::Application, None).map(|(key, _)| key.name.name.clone()).collect()
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_new_hub_has_the_current_state_version_and_takes_a_snapshot_when_it_stops() {
    let (config, folder) = initialize().await;
    let hub = Hub { node: Node::start(&config).await.unwrap(), _folder: folder };
    assert!(hub.node.replica.state().is_upgraded());
    let raft = hub.node.replica.raft().clone();
    let first = raft.status().borrow().snapshot;
    let metadata = json!({"name": "note", "namespace": "argocd"});
    hub.create(Kind::ConfigMap, json!({"apiVersion": "v1", "kind": "ConfigMap", "metadata": metadata})).await;
    hub.node.stop().await;
    assert!(raft.status().borrow().snapshot > first);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn applications_follow_pull_requests_and_survive_a_provider_error() {
    let forge = FakeProvider::start().await;
    forge.pulls(&[1, 2]);
    let hub = Hub::start().await;
    let github = json!({"owner": "acme", "repo": "shop", "api": format!("http://{}", forge.address)});
    // The second generator of the matrix uses a parameter of the first one.
    let list = json!({"list": {"elements": [{"repository": "shop"}]}});
    let mut templated = github.clone();
    templated["repo"] = json!("{{repository}}");
    let pulls = json!({"pullRequest": {"github": templated, "requeueAfterSeconds": 3600}});
    let set = json!({
        "apiVersion": "argoproj.io/v1alpha1", "kind": "ApplicationSet", "metadata": {"name": "previews", "namespace": "argocd"},
        "spec": {
            "generators": [{"matrix": {"generators": [list, pulls]}}],
            "template": {
                "metadata": {"name": "{{repository}}-{{number}}"},
                "spec": {
                    "project": "default",
                    "source": {"repoURL": "https://git.invalid/shop.git", "path": ".", "targetRevision": "{{head_sha}}"},
                    "destination": {"name": "none", "namespace": "preview-{{number}}"},
                },
            },
        },
    });
    hub.create(Kind::ApplicationSet, set).await;
    hub.wait_for(&["shop-1", "shop-2"]).await;

    forge.pulls(&[1, 2, 3]);
    assert_eq!(hub.deliver().await, StatusCode::OK);
    hub.wait_for(&["shop-1", "shop-2", "shop-3"]).await;

    forge.set(PULLS, || IntoResponse::into_response(StatusCode::UNAUTHORIZED));
    assert_eq!(hub.deliver().await, StatusCode::OK);
    let key = ObjectKey::new(Kind::ApplicationSet, "argocd", "previews");
    hub.wait(|state| {
        state.object(&key).is_some_and(|set| set.body.messages().any(|message| message.contains("(401)")))
    })
    .await;
    assert_eq!(applications(&hub.node.replica.state()), ["shop-1", "shop-2", "shop-3"]);
    hub.node.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_webhook_gets_503_without_a_leader() {
    let hub = Hub::start().await;
    let mut status = hub.node.replica.raft().status();
    soon(status.wait_for(|status| status.leader.is_some())).await.unwrap();
    assert_eq!(hub.deliver().await, StatusCode::OK);
    hub.node.replica.raft().shutdown().await;
    assert_eq!(hub.deliver().await, StatusCode::SERVICE_UNAVAILABLE);
}

#[tokio::test]
async fn the_api_responds_while_the_main_runtime_is_busy() {
    let hub = Hub::start().await;
    let root = reqwest::Certificate::from_pem(hub.node.roots.as_bytes()).unwrap();
    let url = format!("https://{}/version", hub.node.api_address);
    let client = std::thread::spawn(move || {
        let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build().unwrap();
        runtime.block_on(async {
            let client = reqwest::Client::builder().tls_certs_only([root]).build().unwrap();
            soon(client.get(url).send()).await.is_ok()
        })
    });
    // This blocks the only thread of the main runtime.
    assert!(client.join().unwrap());
    hub.node.stop().await;
}

/// Returns an ApplicationSet that generates one Application per directory in `apps`.
fn directories(name: &str, url: &str, seconds: u64) -> Value {
    let git = json!({
        "repoURL": url, "revision": "main", "directories": [{"path": "apps/*"}], "requeueAfterSeconds": seconds,
    });
    json!({
        "apiVersion": "argoproj.io/v1alpha1", "kind": "ApplicationSet", "metadata": {"name": name, "namespace": "argocd"},
        "spec": {
            "generators": [{"git": git}],
            "template": {
                "metadata": {"name": format!("{name}-{{{{path.basename}}}}")},
                "spec": {
                    "project": "default", "source": {"repoURL": url, "path": "{{path}}", "targetRevision": "main"},
                    "destination": {"name": "none", "namespace": "default"},
                },
            },
        },
    })
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn sets_poll_git_at_their_own_interval_and_on_refresh() {
    let (hub, often, rarely) = (Hub::start().await, Work::new(), Work::new());
    for (name, work, seconds) in [("often", &often, 1), ("rarely", &rarely, 3_600)] {
        work.commit("apps/a/x.yaml", "");
        hub.create(Kind::ApplicationSet, directories(name, &work.local().url, seconds)).await;
    }
    hub.wait_for(&["often-a", "rarely-a"]).await;

    rarely.commit("apps/b/x.yaml", "");
    often.commit("apps/b/x.yaml", "");
    hub.wait_for(&["often-a", "often-b", "rarely-a"]).await;

    const REFRESH: &str = "argocd.argoproj.io/application-set-refresh";
    let key = ObjectKey::new(Kind::ApplicationSet, "argocd", "rarely");
    let mut set = hub.node.replica.state().object(&key).unwrap().value();
    set["metadata"]["annotations"] = json!({REFRESH: "true"});
    let write = Write::Replace { key: key.clone(), part: Part::Main, body: set.to_string(), sealed: None };
    let command = Command::Write { writes: vec![write] };
    hub.node.replica.propose("user:test", "test", Vec::new(), command).await.unwrap();
    hub.wait_for(&["often-a", "often-b", "rarely-a", "rarely-b"]).await;
    hub.wait(|state| state.object(&key).is_some_and(|set| !set.has_annotation(REFRESH))).await;
    hub.node.stop().await;
}

/// The planner of a follower runs no pass. A state that it kept would retain the old revision of every object.
#[tokio::test(flavor = "multi_thread")]
async fn idle_components_do_not_keep_the_state_that_they_started_with() {
    let (config, _folder) = initialize().await;
    let sealer = operator_key(&config.trust(), None).unwrap();
    let trust = Arc::new(Trust::load(&config.trust(), &sealer).unwrap());
    let (replica, peers) = start_replica(&config, &trust, &sealer).await.unwrap();
    soon(replica.raft().leadership().wait_for(|it| it.is_leader)).await.unwrap();
    replica.read_barrier().await.unwrap();
    let runtime = ApiRuntime::start().unwrap();
    let sockets = Sockets::bind(&config, &trust, &replica, &runtime).unwrap();
    let first = Arc::downgrade(&replica.state());
    let _components = Components::build(&config, &replica, &trust, &sealer, &sockets, Vec::new()).unwrap();
    replica.propose("hub", "test", Vec::new(), Command::Tick { elapsed: Millis(1) }).await.unwrap();
    assert_eq!(first.strong_count(), 0);
    replica.raft().shutdown().await;
    peers.shutdown().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_hub_publishes_its_state_hash_and_stops_if_the_majority_has_another() {
    let hub = Hub::start().await;
    let replica = &hub.node.replica;
    soon(replica.raft().leadership().wait_for(|it| it.is_leader)).await.unwrap();
    let (node, mut effects) = (replica.raft().identity().node, replica.live().effects());
    let propose = |command| replica.propose("hub", "test", Vec::new(), command);
    while replica.state().meta().applied < 10_000 {
        futures::future::try_join_all((0..200).map(|_| propose(Command::Tick { elapsed: Millis(0) }))).await.unwrap();
    }
    while !soon(effects.recv()).await.unwrap().iter().any(|it| matches!(it, Effect::Hashes(_))) {}
    let (applied, own) = replica.live().hashed().unwrap();
    assert_eq!(replica.state().hashes().majority(&[node]), Some(own));
    let hash = Digest::of(b"another state");
    propose(Command::StateHash { node, applied, hash }).await.unwrap();
    let reason = soon(hub.node.failed()).await;
    assert!(reason.contains(&format!("hash {own}, expected {hash}")), "{reason}");
    hub.node.stop().await;
}
