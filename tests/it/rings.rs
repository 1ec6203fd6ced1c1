//! Tests a ring-by-ring rollout of a crashing image on two real and three simulated clusters.
//!
//! The first ring must roll back and production must never get the image, although the leader is killed and one cluster
//! is disconnected.

use std::time::Duration;

use anyhow::{Context as _, Result, ensure};
use reqwest::Method;
use serde_json::{Value, json};
use windlass_agent::cluster::EmbeddedCluster;
use windlass_chaos::cluster::{fleet::Site as Embedded, group::Group};
use windlass_formats::json;
use windlass_model::manifest::ResourceKey;
use windlass_tests::{ControlPlane, GitRepo, START_DEADLINE, scenario, wait_until};

use crate::fleet::{AgentOptions, Site as Real, group, same};

const APPLICATIONS: &str = "/apis/argoproj.io/v1alpha1/namespaces/argocd/applications";
const CLUSTERS: &str = "/apis/windlass.io/v1alpha1/clusters";
const POLICIES: &str = "/apis/windlass.io/v1alpha1/namespaces/argocd/rolloutpolicies";
const ROLLOUTS: &str = "/apis/windlass.io/v1alpha1/namespaces/argocd/rollouts";
const SETS: &str = "/apis/argoproj.io/v1alpha1/namespaces/argocd/applicationsets";

/// Each cluster with its ring. `lab` and `shop-us` are real clusters, and the others are simulated.
const PLACES: [(&str, &str); 5] =
    [("lab", "first"), ("edge", "first"), ("shop-eu", "second"), ("shop-us", "prod"), ("ship", "prod")];
/// The timeout for each wait. It is long because a container must crash three times, and a Degraded resource fails a
/// rollout only after 30 seconds.
const DEADLINE: Duration = Duration::from_secs(240);

struct RingFleet {
    group: Group,
    lab: Real,
    edge: Embedded,
    europe: Embedded,
    america: Real,
    /// A cluster whose agent is stopped.
    ship: EmbeddedCluster,
    repository: GitRepo,
}

impl RingFleet {
    async fn start() -> Result<Self> {
        let (planes, group) = tokio::join!(ControlPlane::start_all(["lab", "shop-us"]), group(3));
        let (planes, group) = (planes?, group?);
        for (name, ring) in PLACES {
            let cluster = json!({
                "apiVersion": "windlass.io/v1alpha1", "kind": "Cluster",
                "metadata": {"name": name, "labels": {"ring": ring}},
            });
            group.request_until_accepted(Method::POST, CLUSTERS, Some(&cluster)).await?;
        }
        let [lab, america] = planes;
        let ship = Embedded::join(&group, "ship").await?;
        let cluster = ship.cluster().clone();
        ship.stop().await?;
        Ok(Self {
            lab: join(&group, lab).await?,
            edge: Embedded::join(&group, "edge").await?,
            europe: Embedded::join(&group, "shop-eu").await?,
            america: join(&group, america).await?,
            ship: cluster,
            repository: GitRepo::init("unused", String::new())?,
            group,
        })
    }

    /// Creates an ApplicationSet for all clusters, with a RolloutPolicy that has one step per ring.
    async fn create_set(&self) -> Result<()> {
        let step = |ring: &str| json!({"name": ring, "clusters": {"matchLabels": {"ring": ring}}});
        let steps = ["first", "second", "prod"].map(step);
        let policy = json!({
            "apiVersion": "windlass.io/v1alpha1", "kind": "RolloutPolicy", "metadata": {"name": "rings"},
            "spec": {"minReady": "2s", "steps": steps},
        });
        self.group.request_until_accepted(Method::POST, POLICIES, Some(&policy)).await?;
        let set = json!({
            "apiVersion": "argoproj.io/v1alpha1", "kind": "ApplicationSet",
            "metadata": {"name": "web", "annotations": {"windlass.io/rollout-policy": "rings"}},
            "spec": {
                "generators": [{"clusters": {"selector": {"matchExpressions": [{"key": "ring", "operator": "Exists"}]}}}],
                "template": {"metadata": {"name": "{{name}}"}, "spec": {
                    "project": "default",
                    "source": {
                        "repoURL": format!("file://{}", self.repository.path().display()), "path": "web",
                        "targetRevision": "main",
                    },
                    "destination": {"name": "{{name}}", "namespace": "web"},
                    "syncPolicy": {"automated": {"selfHeal": true}, "syncOptions": ["CreateNamespace=true"]},
                }},
            },
        });
        self.group.request_until_accepted(Method::POST, SETS, Some(&set)).await.map(drop)
    }

    fn commit(&self, tag: &str) -> Result<String> {
        self.repository.write("web/web.yaml", &workload("web", &format!("shop/web:{tag}")).to_string())?;
        self.repository.commit(tag)
    }

    /// Waits until the newest Rollout is that of `commit` and is in `phase`, and returns it.
    async fn rollout_is(&self, commit: &str, phase: &str) -> Result<Value> {
        wait_until(DEADLINE, format!("a rollout that is {phase}"), async || {
            let list = self.group.request_until_accepted(Method::GET, ROLLOUTS, None).await?;
            let rollouts = list["items"].as_array().cloned().unwrap_or_default();
            let age = |rollout: &Value| {
                let text = |field: &str| json::text(rollout, &["metadata", field]).to_owned();
                (text("creationTimestamp"), text("resourceVersion").parse::<u64>().ok())
            };
            let newest = rollouts.into_iter().max_by_key(age).context("no rollout yet")?;
            same(&newest, "/spec/revision", commit)?;
            ensure!(json::text(&newest, &["status", "phase"]) == phase, "{}", newest["status"]);
            Ok(Some(newest))
        })
        .await
    }

    /// Waits until an Application reports `commit` as quarantined.
    async fn wait_for_quarantine(&self, application: &str, commit: &str) -> Result<()> {
        let is_quarantine = |condition: &Value| {
            let message = json::text(condition, &["message"]);
            condition["type"] == "Quarantined" && message.contains(commit)
        };
        let check = |application: &Value| {
            let mut conditions = application["status"]["conditions"].as_array().into_iter().flatten();
            ensure!(conditions.any(is_quarantine), "{commit} is not quarantined");
            Ok(())
        };
        self.group.wait_for_object(DEADLINE, &format!("{APPLICATIONS}/{application}"), check).await.map(drop)
    }

    /// Checks that all connected clusters run the image `tag`, and that the disconnected cluster `ship` runs nothing.
    async fn all_run(&self, tag: &str) -> Result<()> {
        let runs = self.runs().await?;
        ensure!(runs == [tag, tag, tag, tag, ""], "{runs:?}");
        Ok(())
    }

    /// Returns the image tag that each cluster runs, in the order of [`PLACES`].
    async fn runs(&self) -> Result<[String; 5]> {
        let (lab, america) = (deployment(&self.lab).await?, deployment(&self.america).await?);
        let embedded = |cluster: &EmbeddedCluster| {
            let key = ResourceKey {
                group: "apps".to_owned(),
                kind: "Deployment".to_owned(),
                namespace: "web".to_owned(),
                name: "web".to_owned(),
            };
            tag(&cluster.with(|cluster| cluster.get(&key).map(|object| (**object).clone())).unwrap_or_default())
        };
        Ok([
            tag(&lab),
            embedded(self.edge.cluster()),
            embedded(self.europe.cluster()),
            tag(&america),
            embedded(&self.ship),
        ])
    }
}

async fn join(group: &Group, plane: ControlPlane) -> Result<Real> {
    let site = Real::start(&group.join_token(plane.name()).await?, plane, &AgentOptions::default())?;
    let is_connected = |cluster: &Value| same(cluster, "/status/phase", "Connected");
    group.wait_for_object(START_DEADLINE, &format!("{CLUSTERS}/{}", site.name()), is_connected).await?;
    Ok(site)
}

fn workload(name: &str, image: &str) -> Value {
    json!({
        "apiVersion": "apps/v1", "kind": "Deployment", "metadata": {"name": name},
        "spec": {
            "selector": {"matchLabels": {"app": name}},
            "template": {"metadata": {"labels": {"app": name}}, "spec": {"containers": [{"name": name, "image": image}]}},
        },
    })
}

async fn deployment(site: &Real) -> Result<Value> {
    Ok(site.look.find("deployments", "web", "web").await?.unwrap_or_default())
}

fn tag(deployment: &Value) -> String {
    let image = deployment.pointer("/spec/template/spec/containers/0/image").and_then(Value::as_str);
    image.and_then(|image| image.split(':').next_back()).unwrap_or_default().to_owned()
}

#[test]
fn a_bad_image_stays_in_its_ring_and_is_rolled_back_after_a_leader_change() -> Result<()> {
    scenario(async {
        let mut fleet = Box::pin(RingFleet::start()).await?;
        let commit = fleet.commit("1")?;
        fleet.create_set().await?;
        fleet.rollout_is(&commit, "Succeeded").await?;
        fleet.all_run("1").await?;

        let commit = fleet.commit("broken")?;
        fleet.rollout_is(&commit, "Degraded").await?;
        let leader = fleet.group.leader().await.context("a leader")?;
        fleet.group.kill(leader)?;
        fleet.group.leader_other_than(Some(leader), START_DEADLINE).await?;
        let rollout = fleet.rollout_is(&commit, "RolledBack").await?;
        fleet.all_run("1").await?;
        let changes = deployment(&fleet.america).await?["metadata"]["generation"].clone();
        ensure!(changes == 1, "production was changed {changes} times: {rollout}");
        fleet.group.restart(leader)?;

        // Any other manifests may be a fix, so the first ring tries them. They still contain the crashing image.
        let map = json!({"apiVersion": "v1", "kind": "ConfigMap", "metadata": {"name": "notes"}});
        fleet.repository.write("web/notes.yaml", &map.to_string())?;
        let commit = fleet.repository.commit("notes")?;
        fleet.wait_for_quarantine("lab", &commit).await?;
        let rollout = fleet.rollout_is(&commit, "RolledBack").await?;
        fleet.all_run("1").await?;
        ensure!(deployment(&fleet.america).await?["metadata"]["generation"] == 1, "production was changed: {rollout}");

        let commit = fleet.commit("2")?;
        fleet.rollout_is(&commit, "Succeeded").await?;
        fleet.all_run("2").await?;
        check_preexisting_failure(&fleet).await
    })
}

/// Checks that a workload that was already Degraded neither fails good commits nor hides bad ones.
async fn check_preexisting_failure(fleet: &RingFleet) -> Result<()> {
    let follow = async |annotations: Value| {
        let mut set = fleet.group.request_until_accepted(Method::GET, &format!("{SETS}/web"), None).await?;
        json::set(&mut set, &["metadata", "annotations"], annotations);
        json::remove(&mut set, &["metadata", "resourceVersion"]);
        fleet.group.request_until_accepted(Method::PUT, &format!("{SETS}/web"), Some(&set)).await
    };
    follow(json!({})).await?;
    // This image crashes on both real and simulated clusters, and the name sorts before `web`.
    let mut sick = workload("ancient", "bad:broken");
    json::set(&mut sick, &["spec", "progressDeadlineSeconds"], json!(2));
    fleet.repository.write("web/ancient.yaml", &sick.to_string())?;
    fleet.repository.commit("ancient")?;
    wait_until(DEADLINE, "all to be Degraded", async || {
        let list = fleet.group.request_until_accepted(Method::GET, APPLICATIONS, None).await?;
        let all = list["items"].as_array().into_iter().flatten();
        Ok((all.filter(|it| it["status"]["health"]["status"] == "Degraded").count() == 4).then_some(()))
    })
    .await?;
    follow(json!({"windlass.io/rollout-policy": "rings"})).await?;
    for (image, phase) in [("shop/web:3", "Succeeded"), ("shop/next:broken", "RolledBack")] {
        fleet.repository.write("web/web.yaml", &workload("web", image).to_string())?;
        let commit = fleet.repository.commit(image)?;
        let rollout = fleet.rollout_is(&commit, phase).await?;
        fleet.all_run("3").await?;
        ensure!(!json::text(&rollout, &["status", "message"]).contains("ancient"), "{rollout}");
    }
    Ok(())
}
