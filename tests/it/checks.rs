//! Tests rollout checks against a fake Prometheus: a value within the limits lets the rollout continue, and one outside
//! them rolls it back.

mod thanos;

use std::{
    sync::{Arc, Mutex},
    time::Duration,
};

use anyhow::{Result, ensure};
use serde_json::{Value, json};
use tokio::{
    io::{AsyncReadExt as _, AsyncWriteExt as _},
    net::TcpListener,
};
use windlass_agent::checks::EndpointConfig;
use windlass_decide::rollouts::RolloutView;
use windlass_formats::json;
use windlass_model::resource::Kind;
use windlass_tests::{GitRepo, GitServer, WAIT_DEADLINE, scenario, wait_until};

use crate::embedded::{InProcessAgent, InProcessFleet};

/// Starts a fake Prometheus that responds to every query with the current `value`. Returns its URL.
pub(crate) async fn prometheus(value: Arc<Mutex<&'static str>>) -> Result<String> {
    let listener = TcpListener::bind("127.0.0.1:0").await?;
    let url = format!("http://{}", listener.local_addr()?);
    tokio::spawn(async move {
        while let Ok((mut stream, _)) = listener.accept().await {
            let mut request = [0; 4096];
            let _ = stream.read(&mut request).await;
            let value = *value.lock().unwrap();
            let result = json!([{"metric": {}, "value": [1, value]}]);
            let body = json!({"status": "success", "data": {"resultType": "vector", "result": result}}).to_string();
            let length = body.len();
            let answer = format!("HTTP/1.1 200 OK\r\ncontent-length: {length}\r\nconnection: close\r\n\r\n{body}");
            let _ = stream.write_all(answer.as_bytes()).await;
        }
    });
    Ok(url)
}

/// Two clusters, of which the first is the canary of a step with one check.
struct CheckedFleet {
    fleet: InProcessFleet,
    agents: [InProcessAgent; 2],
    repository: GitRepo,
    _git: GitServer,
}

fn commit(repository: &GitRepo, content: &str) -> Result<()> {
    let data = json!({"content": content});
    let map = json!({"apiVersion": "v1", "kind": "ConfigMap", "metadata": {"name": "web"}, "data": data});
    repository.write("web/web.yaml", &map.to_string())?;
    repository.commit_and_push(content).map(drop)
}

impl CheckedFleet {
    /// Starts the rollout of the content `one`, which must pass the check too.
    async fn start(url: String, check: Value) -> Result<Self> {
        let mut fleet = InProcessFleet::start(Duration::from_millis(200)).await?;
        fleet.endpoints.insert("prometheus".to_owned(), EndpointConfig { url, ..EndpointConfig::default() });
        let agents = [fleet.join(1, "east", "https://east").await?, fleet.join(2, "west", "https://west").await?];
        let git = GitServer::temporary().await?;
        let repository = git.create("shop")?;
        commit(&repository, "one")?;
        let checks = json!([check]);
        let policy = json!({
            "apiVersion": "windlass.io/v1alpha1", "kind": "RolloutPolicy", "metadata": {"name": "careful"},
            "spec": {"minReady": "0s", "steps": [{"name": "canary", "take": 1, "checks": checks}, {"name": "fleet"}]},
        });
        fleet.create(Kind::RolloutPolicy, &policy).await?;
        let set = json!({
            "apiVersion": "argoproj.io/v1alpha1", "kind": "ApplicationSet",
            "metadata": {"name": "shop", "annotations": {"windlass.io/rollout-policy": "careful"}},
            "spec": {
                "generators": [{"clusters": {}}],
                "template": {"metadata": {"name": "{{name}}"}, "spec": {
                    "project": "default",
                    "source": {"repoURL": repository.url(), "path": "web", "targetRevision": "main"},
                    "destination": {"name": "{{name}}", "namespace": "shop"},
                    "syncPolicy": {"automated": {}, "syncOptions": ["CreateNamespace=true"]},
                }},
            },
        });
        fleet.create(Kind::ApplicationSet, &set).await?;
        Ok(Self { fleet, agents, repository, _git: git })
    }

    async fn runs(&self, expected: [&str; 2]) -> Result<()> {
        wait_until(WAIT_DEADLINE, format!("{expected:?}"), async || {
            let content = |agent: &InProcessAgent| {
                let map = agent.config_map("shop", "web").unwrap_or_default();
                json::text(&map, &["data", "content"]).to_owned()
            };
            let found = self.agents.each_ref().map(content);
            ensure!(found == expected, "{found:?}");
            Ok(Some(()))
        })
        .await
    }

    /// Waits until the message of one rollout has all these facts.
    async fn explains(&self, facts: &[&str]) -> Result<()> {
        wait_until(WAIT_DEADLINE, format!("a message with {facts:?}"), async || {
            let state = self.fleet.node.replica.state();
            let reasons: Vec<String> = RolloutView::all(&state).map(|view| view.message().why).collect();
            ensure!(reasons.iter().any(|reason| facts.iter().all(|fact| reason.contains(fact))), "{reasons:?}");
            Ok(Some(()))
        })
        .await
    }
}

#[test]
fn a_check_value_outside_its_limits_rolls_a_commit_back() -> Result<()> {
    scenario(async {
        let value = Arc::new(Mutex::new("0"));
        let check = json!({"name": "error-rate", "query": "errors / requests", "max": 0.01});
        let shop = CheckedFleet::start(prometheus(Arc::clone(&value)).await?, check).await?;
        shop.runs(["one", "one"]).await?;
        *value.lock().unwrap() = "0.5";
        commit(&shop.repository, "two")?;
        shop.runs(["two", "one"]).await?;
        shop.runs(["one", "one"]).await?;
        shop.explains(&["canary", "argocd/east", "error-rate", "0.5", "0.01"]).await?;
        shop.fleet.stop().await;
        Ok(())
    })
}
