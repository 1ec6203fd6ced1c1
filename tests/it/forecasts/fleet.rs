//! The untidy fleet: a hub, three clusters, and the Applications and ApplicationSets on them.

use std::{
    collections::{BTreeMap, BTreeSet},
    time::Duration,
};

use anyhow::{Context as _, Result, ensure};
use reqwest::Method;
use serde::de::DeserializeOwned;
use serde_json::{Value, json};
use windlass_chaos::cluster::api::{Api, HubAccess};
use windlass_decide::change_plan::{ACTIONS_PATH, ActionRequest, ActionResult, FORECASTS_PATH, Forecast};
use windlass_engine::{DryRun, action::Propagation};
use windlass_formats::{json, time::Millis};
use windlass_model::manifest::ResourceKey;
use windlass_tests::{WAIT_DEADLINE, wait_until};

use super::{
    oracle::{Object, Place, Snapshot},
    repository::{CHILDREN, GATED, Repository},
};
use crate::{
    embedded::{InProcessAgent, InProcessFleet},
    plan::ARGO,
};

pub(super) const OWN: &str = "/apis/windlass.io/v1alpha1";
pub(super) const CLUSTERS: [&str; 3] = ["north", "south", FLAKY];
/// The cluster that is sometimes offline. It also has the broken Application.
pub(super) const FLAKY: &str = "west";
/// The Application that the test edits to learn that the planner has made a pass, and its cluster, which has no agent.
pub(super) const PROBE: &str = "probe";
pub(super) const STANDALONE: [&str; 6] = ["manual", "field", "auto", "lazy", "broken", CHILDREN];
pub(super) const SETS: [&str; 2] = [GATED, "blog"];
const NAMESPACES: [&str; 9] = ["manual", "field", "auto", "lazy", GATED, "blog", "kid0", "kid1", "kid2"];

pub(super) struct UntidyFleet {
    pub(super) hub: InProcessFleet,
    pub(super) api: Api,
    pub(super) repository: Repository,
    pub(super) agents: BTreeMap<&'static str, InProcessAgent>,
    pub(super) is_offline: bool,
    /// The waits that had not ended when the fleet last settled.
    pub(super) lasting_waits: BTreeSet<String>,
}

impl UntidyFleet {
    /// Starts a fleet that has no Application but the probe.
    pub(super) async fn start() -> Result<Self> {
        let mut hub = InProcessFleet::start_with(|config| {
            (config.git_local, config.git_poll) = (true, Duration::from_secs(3600));
        })
        .await?;
        hub.agent_limits.detail_interval_seconds = 0;
        let mut agents = BTreeMap::new();
        for (number, name) in (1..).zip(CLUSTERS) {
            let agent = hub.join(number, name, &format!("https://{name}.test")).await?;
            agent.cluster.with(|cluster| {
                cluster.delays.provision = Millis(0);
                for name in NAMESPACES {
                    let namespace = json!({"apiVersion": "v1", "kind": "Namespace", "metadata": {"name": name}});
                    cluster.apply(&namespace, "kubectl", DryRun::No).unwrap();
                }
            });
            agents.insert(name, agent);
        }
        let (api, repository) = (connect(&hub, None)?, Repository::new()?);
        let fleet = Self { hub, api, repository, agents, is_offline: false, lasting_waits: BTreeSet::new() };
        for name in CLUSTERS {
            fleet.await_session(name, true).await?;
        }
        let cluster = json!({"apiVersion": "windlass.io/v1alpha1", "kind": "Cluster", "metadata": {"name": PROBE}});
        fleet.send(&post(format!("{OWN}/clusters"), cluster)).await?;
        let mut probe = fleet.repository.application(PROBE, PROBE, None);
        probe["spec"]["source"]["path"] = json!(PROBE);
        fleet.send(&post(format!("{ARGO}/applications"), probe)).await?;
        Ok(fleet)
    }

    /// Creates all Applications and ApplicationSets.
    pub(super) async fn populate(&mut self) -> Result<()> {
        for name in CLUSTERS {
            let stage = if name == "north" { "canary" } else { "production" };
            let labels = json!({"metadata": {"labels": {"stage": stage, GATED: "on", "blog": "on"}}});
            self.send(&patch(format!("{OWN}/clusters/{name}"), labels)).await?;
        }
        let canary = json!({"name": "canary", "clusters": {"matchLabels": {"stage": "canary"}}, "optional": true});
        let policy = json!({
            "apiVersion": "windlass.io/v1alpha1", "kind": "RolloutPolicy", "metadata": {"name": "careful"},
            "spec": {"minReady": "0s", "steps": [canary, {"name": "production", "approval": true}]},
        });
        self.send(&post(format!("{OWN}/namespaces/argocd/rolloutpolicies"), policy)).await?;
        for name in STANDALONE.into_iter().chain(SETS) {
            self.send(&self.creation(name)).await?;
        }
        self.settle().await
    }

    /// Returns the request that creates one of [`STANDALONE`] or [`SETS`].
    pub(super) fn creation(&self, name: &str) -> ActionRequest {
        let (cluster, automated) = match name {
            "manual" | CHILDREN => ("north", None),
            "field" | "broken" => (FLAKY, None),
            "auto" => ("south", Some(json!({"prune": true, "selfHeal": true}))),
            "lazy" => ("south", Some(json!({"prune": false}))),
            _ => ("{{name}}", Some(json!({"prune": true}))),
        };
        let mut application = self.repository.application(name, cluster, automated);
        if name == CHILDREN {
            application["spec"]["destination"] =
                json!({"server": "https://kubernetes.default.svc", "namespace": "argocd"});
        }
        if !SETS.contains(&name) {
            return post(format!("{ARGO}/applications"), application);
        }
        let annotations = match name {
            GATED => json!({
                "windlass.io/rollout-policy": "careful", "windlass.io/deletion-budget": "unlimited",
                "windlass.io/undelete-hold": "0",
            }),
            _ => json!({"windlass.io/deletion-budget": "1", "windlass.io/undelete-hold": "1h"}),
        };
        let metadata = json!({"name": format!("{name}-{{{{name}}}}"), "labels": {"team": name}});
        let set = json!({
            "apiVersion": "argoproj.io/v1alpha1", "kind": "ApplicationSet",
            "metadata": {"name": name, "annotations": annotations},
            "spec": {
                "generators": [{"clusters": {"selector": {"matchLabels": {name: "on"}}}}],
                "template": {"metadata": metadata, "spec": application["spec"]},
            },
        });
        post(format!("{ARGO}/applicationsets"), set)
    }

    /// Stops or starts the agent of the cluster [`FLAKY`], and waits until the hub has noticed.
    pub(super) async fn set_offline(&mut self, is_offline: bool) -> Result<()> {
        let agent = self.agents.get_mut(FLAKY).unwrap();
        if is_offline {
            agent.stop();
        } else {
            self.hub.restart(agent);
        }
        self.is_offline = is_offline;
        self.await_session(FLAKY, !is_offline).await
    }

    async fn await_session(&self, name: &str, has_session: bool) -> Result<()> {
        wait_until(WAIT_DEADLINE, format!("the session of {name} to change"), async || {
            let state = self.hub.node.replica.state();
            let is_done = state.clusters().any(|(_, it)| it.name == name && it.session.is_some() == has_session);
            Ok(is_done.then_some(()))
        })
        .await
    }

    pub(super) async fn get(&self, path: &str) -> Result<Value> {
        self.api.get(0, path).await
    }

    pub(super) async fn list(&self, path: &str) -> Result<Vec<Value>> {
        Ok(serde_json::from_value::<Option<_>>(self.get(path).await?["items"].take())?.unwrap_or_default())
    }

    /// Carries out one request with all its harmful effects, and returns the body of its response.
    pub(super) async fn send(&self, request: &ActionRequest) -> Result<Value> {
        let requests = std::slice::from_ref(request);
        let confirmation = forecast(&self.api, requests).await?.confirmation;
        let response =
            act(&self.api, requests, &confirmation).await?.responses.pop().context("the forecast has changed")?;
        ensure!(response.code < 300, "{} {}: {}", request.method, request.path, response.body);
        Ok(response.body)
    }

    /// Returns the ConfigMaps and claims of all clusters, and the hub's Applications.
    pub(super) fn snapshot(&self) -> Snapshot {
        let mut found = Snapshot::new();
        for (name, agent) in &self.agents {
            agent.cluster.with(|cluster| {
                for (key, live) in cluster.iter().filter(|(key, _)| is_deployed(key)) {
                    found.insert(Place::resource(name, key), Object::of(live, live["data"].clone()));
                }
            });
        }
        for (name, application) in self.hub.applications().into_iter().filter(|(name, _)| name != PROBE) {
            found.insert(Place::application(&name), Object::of(&application, application["spec"].clone()));
        }
        found
    }

    /// Deletes the resources that outlived their Application, as an administrator would. The hub cannot know that a new
    /// Application will find them.
    pub(super) fn remove_abandoned_resources(&self) {
        let applications = self.hub.applications();
        for (name, agent) in &self.agents {
            let is_managed = |key: &ResourceKey| {
                let destination = json!({"name": name, "namespace": key.namespace});
                applications.values().any(|it| it["spec"]["destination"] == destination)
            };
            agent.cluster.with(|cluster| {
                let keys = cluster.iter().map(|(key, _)| key.clone());
                for key in Vec::from_iter(keys.filter(|key| is_deployed(key) && !is_managed(key))) {
                    cluster.delete(&key, None, Propagation::Background).unwrap();
                }
            });
        }
    }
}

fn is_deployed(key: &ResourceKey) -> bool {
    matches!(key.kind.as_str(), "ConfigMap" | "PersistentVolumeClaim") && NAMESPACES.contains(&key.namespace.as_str())
}

/// Returns a client with this token, or with that of the administrator.
pub(super) fn connect(hub: &InProcessFleet, token: Option<&str>) -> Result<Api> {
    let mut config =
        windlass_formats::yaml::value(&std::fs::read_to_string(hub.folder().join("hub/admin.kubeconfig"))?)?;
    token.into_iter().for_each(|token| config["users"][0]["user"]["token"] = json!(token));
    HubAccess::new(&config.to_string(), vec![hub.node.api_address.to_string()])?.connect_with_timeout(WAIT_DEADLINE)
}

pub(super) async fn forecast(api: &Api, requests: &[ActionRequest]) -> Result<Forecast> {
    status(api, FORECASTS_PATH, json!({"requests": requests})).await
}

pub(super) async fn act(api: &Api, requests: &[ActionRequest], confirmation: &str) -> Result<ActionResult> {
    status(api, ACTIONS_PATH, json!({"requests": requests, "confirmation": confirmation})).await
}

async fn status<T: DeserializeOwned>(api: &Api, path: &str, spec: Value) -> Result<T> {
    let response = api.send(0, Method::POST, path, Some(&json!({"spec": spec}))).await.ok();
    Ok(serde_json::from_value(response.with_context(|| format!("POST {path}"))?["status"].take())?)
}

pub(super) fn post(path: String, body: Value) -> ActionRequest {
    ActionRequest { method: "POST".to_owned(), path, body, content_type: String::new() }
}

pub(super) fn patch(path: String, body: Value) -> ActionRequest {
    ActionRequest { method: "PATCH".to_owned(), path, body, content_type: "application/merge-patch+json".to_owned() }
}

pub(super) fn delete(path: String) -> ActionRequest {
    ActionRequest { method: "DELETE".to_owned(), path, ..ActionRequest::default() }
}

pub(super) fn sync(application: &str, body: Value) -> ActionRequest {
    post(format!("/api/v1/applications/{application}/sync"), body)
}

pub(super) fn name_of(object: &Value) -> &str {
    json::text(object, &["metadata", "name"])
}

pub(super) fn items(list: &Value) -> &[Value] {
    list.as_array().map_or(&[], Vec::as_slice)
}
