//! Helm and Windlass play the same histories in two namespaces of one cluster, and must leave the same objects.

use std::{collections::BTreeMap, env, path::Path};

use anyhow::{Context as _, Result, ensure};
use futures::future::try_join_all;
use serde_json::{Value, json};
use windlass_test_support::{Random, short_or_long};
use windlass_tests::{GitRepo, scenario, skip, workspace_root};

use super::{
    decoded, helm,
    history::{self, History, Step},
    windlass, with_lifecycle,
};
use crate::fleet::Fleet;

/// One namespace with a release.
#[derive(Default)]
struct Release {
    namespace: String,
    /// The passwords that the release has had. They are compared by their position.
    passwords: Vec<String>,
    /// The hooks that have run, by UID.
    hooks: BTreeMap<String, String>,
}

struct Player<'p> {
    program: &'p Path,
    history: History,
    repository: GitRepo,
    of_helm: Release,
    ours: Release,
    is_taken_over: bool,
    played: Vec<Step>,
}

#[test]
fn generated_histories_end_as_under_helm() -> Result<()> {
    let Some(program) = skip::peer("WINDLASS_HELM") else { return Ok(()) };
    let seed = env::var("WINDLASS_SEED").map_or(Ok(1), |text| text.parse()).context("read WINDLASS_SEED")?;
    scenario(async {
        let (mut fleet, mut random, mut players) = (Fleet::start(["east"]).await?, Random::new(seed), Vec::new());
        for number in 0..short_or_long(2, 6) {
            players.push(Player::start(&fleet, &program, number, history::generate(&mut random, number)).await?);
        }
        try_join_all(players.iter_mut().map(|player| player.play(&fleet, 0))).await?;
        fleet.sites[0].replace_pod()?;
        try_join_all(players.iter_mut().map(|player| player.play(&fleet, 1))).await?;
        fleet.replace_hub().await?;
        try_join_all(players.iter().map(|player| player.create_application(&fleet))).await?;
        try_join_all(players.iter_mut().map(|player| player.play(&fleet, 2))).await?;
        println!("measured: {} steps match Helm", players.iter().map(|it| it.played.len()).sum::<usize>());
        Ok(())
    })
}

impl<'p> Player<'p> {
    async fn start(fleet: &Fleet, program: &'p Path, number: usize, history: History) -> Result<Self> {
        let [of_helm, ours] =
            ["helm", "windlass"].map(|name| Release { namespace: format!("{name}-{number}"), ..Release::default() });
        for release in [&of_helm, &ours] {
            fleet.first()?.plane.kubectl(&["create", "namespace", &release.namespace]).await?;
        }
        let repository = fleet.repository(&ours.namespace)?;
        repository.copy_from(&workspace_root().join("tests/data/helm-lifecycle"), "chart")?;
        repository.commit_and_push("chart")?;
        let is_taken_over = !history[0].contains(&Step::Takeover);
        let player = Self { program, history, repository, of_helm, ours, is_taken_over, played: Vec::new() };
        if is_taken_over {
            player.create_application(fleet).await?;
        }
        Ok(player)
    }

    async fn create_application(&self, fleet: &Fleet) -> Result<()> {
        fleet.hub.apply(&with_lifecycle(fleet, &self.ours.namespace, &self.repository, "shop")?).await
    }

    async fn play(&mut self, fleet: &Fleet, part: usize) -> Result<()> {
        for step in self.history[part].clone() {
            self.played.push(step);
            let result = async {
                self.take(fleet, step).await?;
                let (mut theirs, mut ours) = (self.of_helm.observe(fleet).await?, self.ours.observe(fleet).await?);
                if step == Step::Rollback {
                    // Helm applies the stored manifests, and Windlass renders them as the new revision.
                    (theirs["settings"]["release"], ours["settings"]["release"]) = (Value::Null, Value::Null);
                }
                ensure!(theirs == ours, "\nHelm:     {theirs}\nWindlass: {ours}");
                anyhow::Ok(())
            };
            let result = Box::pin(result).await;
            result.with_context(|| format!("{} after {:?}", self.ours.namespace, self.played))?;
        }
        Ok(())
    }

    async fn take(&mut self, fleet: &Fleet, step: Step) -> Result<()> {
        let (plane, name) = (&fleet.first()?.plane, self.ours.namespace.clone());
        let sync = ["app", "sync", &name, "--prune"];
        match step {
            Step::Deploy { extra, fails } => {
                let values = json!({"colour": format!("c{}", self.played.len()), "extra": extra, "fails": fails});
                self.repository.write("chart/values.yaml", &values.to_string())?;
                self.repository.commit_and_push("values")?;
                let ours = async {
                    if self.is_taken_over {
                        windlass(&fleet.hub, &sync).await.map(drop)
                    } else {
                        self.deploy_with_helm(fleet, &name).await
                    }
                };
                let results = tokio::join!(self.deploy_with_helm(fleet, &self.of_helm.namespace), ours);
                ensure!([results.0.is_ok(), results.1.is_ok()] == [fails.is_empty(); 2], "{results:?}");
                if fails == "pre-install" {
                    // As with `--rollback-on-failure`. Helm would otherwise upgrade a release that was never installed.
                    helm(self.program, plane, &["uninstall", "shop", "-n", &self.of_helm.namespace]).await?;
                }
            }
            Step::Takeover => {
                self.is_taken_over = true;
                self.create_application(fleet).await?;
                windlass(&fleet.hub, &sync).await?;
            }
            Step::Sync => drop(windlass(&fleet.hub, &sync).await?),
            Step::Rollback => {
                helm(self.program, plane, &["rollback", "shop", "-n", &self.of_helm.namespace]).await?;
                windlass(&fleet.hub, &["app", "rollback", &name, "--prune"]).await?;
            }
            Step::RotatePassword => {
                let patch = json!({"stringData": {"password": format!("rotated-{}", self.played.len())}}).to_string();
                for namespace in [&self.of_helm.namespace, &name] {
                    plane.kubectl(&["patch", "secret", "db", "-n", namespace, "-p", &patch]).await?;
                }
            }
            Step::DeleteRecord => {
                plane.kubectl(&["delete", "secret", "windlass-release.shop", "-n", &name]).await?;
                fleet.first()?.look.until("secrets", &name, "windlass-release.shop", |_| Ok(())).await?;
            }
            Step::DeleteSecret => {
                plane.kubectl(&["delete", "secret", "db", "-n", &name]).await?;
                windlass(&fleet.hub, &sync).await?;
            }
        }
        Ok(())
    }

    async fn deploy_with_helm(&self, fleet: &Fleet, namespace: &str) -> Result<()> {
        let chart = self.repository.path().join("chart").display().to_string();
        // A three-way merge, because a server-side apply conflicts with the user who has rotated the password.
        let arguments = ["upgrade", "--install", "shop", &chart, "-n", namespace, "--server-side=false"];
        helm(self.program, &fleet.first()?.plane, &arguments).await.map(drop)
    }
}

impl Release {
    /// Returns the objects without their random values, and the hooks that have run since the last call, in their order.
    async fn observe(&mut self, fleet: &Fleet) -> Result<Value> {
        let (look, namespace) = (&fleet.first()?.look, self.namespace.as_str());
        let secret = look.find("secrets", namespace, "db").await?.unwrap_or_default();
        let password = decoded(&secret, "password");
        if !password.is_empty() && !self.passwords.contains(&password) {
            self.passwords.push(password.clone());
        }
        let mut jobs = look.list("jobs", namespace).await?;
        // A hook has ended before the next one starts, so its last version is older too.
        jobs.sort_by_key(|job| job["metadata"]["resourceVersion"].as_str().unwrap().parse::<u64>().unwrap());
        let mut is_new = |job: &&Value| {
            self.hooks.insert(job["metadata"]["uid"].to_string(), job["metadata"]["name"].to_string()).is_none()
        };
        let hooks: Vec<&Value> = jobs.iter().filter(&mut is_new).map(|job| &job["metadata"]["name"]).collect();
        let web = look.find("deployments", namespace, "web").await?.unwrap_or_default();
        let replica_sets = ["get", "replicasets", "-n", namespace, "-o", "name"];
        let mut text = json!({
            "password": password, "url": decoded(&secret, "url"), "hooks": hooks, "pods": web["spec"]["template"],
            "restarts": fleet.first()?.plane.kubectl(&replica_sets).await?.lines().count(),
            "settings": look.find("configmaps", namespace, "settings").await?.unwrap_or_default()["data"],
            "extra": look.find("configmaps", namespace, "extra").await?.is_some(),
        })
        .to_string();
        for (number, password) in self.passwords.iter().enumerate() {
            text = text.replace(&super::sha256(password), &format!("checksum {number}"));
            text = text.replace(password, &format!("password {number}"));
        }
        Ok(serde_json::from_str(&text)?)
    }
}
