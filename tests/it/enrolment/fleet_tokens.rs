//! Tests fleet tokens with a hub process, the CLI and agent processes.

use anyhow::{Context as _, Result, ensure};
use serde_json::{Value, json};
use windlass_formats::json::text;
use windlass_tests::{GitServer, Process, WAIT_DEADLINE, Workdir, scenario, wait_until};

use super::cluster;
use crate::fleet::{Hub, Join, agent_program, same};

/// An agent process with a simulated cluster.
struct EnrollingAgent {
    process: Process,
    data: Workdir,
}

impl EnrollingAgent {
    fn start(token: &Value, flags: &str) -> Result<Self> {
        let data = Workdir::new("fleet-agent")?;
        let mut command = Join::from_response(token)?.agent_command(agent_program()?, &data.join("data"));
        command.args(["--cluster", "embedded"]).args(flags.split_whitespace()).env("RUST_LOG", "info");
        Ok(Self { process: Process::start("agent", data.path(), command)?, data })
    }

    async fn until_refused(&mut self, reason: &str) -> Result<()> {
        let status = self.process.wait_for_exit(WAIT_DEADLINE).await?;
        let log = self.process.log()?;
        ensure!(!status.success() && log.contains(reason), "the agent should be refused with {reason:?}: {log}");
        Ok(())
    }
}

async fn create_token(hub: &Hub, arguments: &str) -> Result<Value> {
    // The hub raises its state version shortly after it has started.
    wait_until(WAIT_DEADLINE, "a fleet token", async || {
        Ok(Some(serde_json::from_str(&cluster(hub, &format!("fleet-token create {arguments} -o json"), 0).await?)?))
    })
    .await
}

#[test]
fn agents_register_only_the_clusters_that_their_token_grants() -> Result<()> {
    scenario(async {
        let mut hub = Hub::start().await?;
        let grant =
            "--name-pattern store-* --max-uses 2 --label tier=edge --allow-label region={eu,us} --project shops";
        let token = create_token(&hub, &format!("stores {grant}")).await?;
        cluster(&hub, "add store-manual", 0).await?;
        for (flags, reason) in [
            ("", "--cluster-name NAME"),
            ("--cluster-name office", "does not grant the name"),
            ("--cluster-name store-manual", "does not have the project"),
            ("--cluster-name store-1 --label tier=core", "does not grant the label"),
        ] {
            EnrollingAgent::start(&token, flags)?.until_refused(reason).await?;
        }

        // Two sites race for one name.
        let flags = "--cluster-name store-1 --label region=eu";
        let mut rivals = [EnrollingAgent::start(&token, flags)?, EnrollingAgent::start(&token, flags)?];
        hub.connected("store-1").await?;
        let loser = wait_until(WAIT_DEADLINE, "a waiting agent", async || {
            Ok(rivals.iter().position(|agent| agent.process.log().is_ok_and(|log| log.contains("awaits approval"))))
        })
        .await?;
        cluster(&hub, "reject store-1", 0).await?;
        rivals[loser].until_refused("was rejected").await?;
        let store = hub.look.get("clusters", "", "store-1").await?;
        same(&store, "/metadata/labels", json!({"region": "eu", "tier": "edge"}))?;
        same(&store, "/spec", json!({"project": "shops"}))?;

        let _second = EnrollingAgent::start(&token, "--cluster-name store-2")?;
        hub.connected("store-2").await?;
        EnrollingAgent::start(&token, "--cluster-name store-3")?.until_refused("used up").await?;

        // An agent that has lost the hub's response repeats the request with its key.
        let winner = &mut rivals[1 - loser];
        winner.process.kill()?;
        let file = winner.data.join("data").join("identity.json");
        let identity: Value = serde_json::from_slice(&std::fs::read(&file)?)?;
        std::fs::write(&file, json!({"key": identity["key"]}).to_string())?;
        hub.restart().await?;
        winner.process.restart()?;
        winner.process.wait_for_line("enrolled with the hub", WAIT_DEADLINE).await?;
        let listed = cluster(&hub, "fleet-token list -o wide", 0).await?;
        ensure!(listed.contains("UsedUp") && listed.contains("2/2") && listed.contains("tier=edge"), "{listed}");

        let (_, audit) = hub.windlass(&["audit", "list", "-o", "json"]).await?;
        ensure!(audit.matches(r#""verb": "register""#).count() == 2 && audit.contains("fleet token stores"), "{audit}");
        let secret = text(&token, &["status", "token"]);
        ensure!(![audit, listed, hub.process.log()?].concat().contains(secret), "the token was disclosed");
        Ok(())
    })
}

fn logged_key(agent: &EnrollingAgent) -> Result<String> {
    let log = agent.process.log()?;
    Ok(log.split_once("--key ").and_then(|(_, rest)| rest.get(..12)).context("the agent logs no key")?.to_owned())
}

#[test]
fn a_requested_cluster_exists_only_after_its_approval() -> Result<()> {
    scenario(async {
        let hub = Hub::start().await?;
        let token = create_token(&hub, "labs --name-pattern lab-* --require-approval").await?;
        let start = |name: &str| EnrollingAgent::start(&token, &format!("--cluster-name {name}"));
        let mut agents = [start("lab-1")?, start("lab-2")?, start("lab-3")?];
        for agent in &mut agents {
            agent.process.wait_for_line("awaits approval", WAIT_DEADLINE).await?;
        }
        ensure!(hub.look.list("clusters", "").await?.is_empty(), "a Cluster exists before its approval");
        ensure!(cluster(&hub, "requests -o name", 0).await? == "lab-1\nlab-2\nlab-3\n");

        let key = logged_key(&agents[0])?;
        cluster(&hub, "approve lab-1", 1).await?;
        cluster(&hub, &format!("approve lab-2 --key {key}"), 1).await?;
        cluster(&hub, &format!("approve lab-1 --key {key}"), 0).await?;
        cluster(&hub, "reject lab-2", 0).await?;
        agents[1].until_refused("was rejected").await?;
        cluster(&hub, "fleet-token revoke misspelt labs", 1).await?;
        cluster(&hub, &format!("approve lab-3 --key {}", logged_key(&agents[2])?), 1).await?;
        agents[2].until_refused("revoked").await?;
        hub.connected("lab-1").await?;

        // Applications may still name a removed Cluster, so its name needs approval with any token.
        cluster(&hub, "rm lab-1 --yes", 0).await?;
        let open = create_token(&hub, "open --name-pattern lab-*").await?;
        let mut successor = EnrollingAgent::start(&open, "--cluster-name lab-1")?;
        successor.process.wait_for_line("awaits approval", WAIT_DEADLINE).await?;
        ensure!(cluster(&hub, "requests", 0).await?.contains("a removed cluster had this name"));
        Ok(())
    })
}

#[test]
fn a_spare_gets_the_cluster_and_its_applications_after_an_approval() -> Result<()> {
    scenario(async {
        let hub = Hub::start().await?;
        let token = create_token(&hub, "stores --name-pattern store-*").await?;
        cluster(&hub, "add store-7 --label till=v2", 0).await?;
        let git = GitServer::temporary().await?;
        let repository = git.create("shops")?;
        let secret = "apiVersion: v1\nkind: Secret\nmetadata: {name: card-reader}\nstringData: {pin: planted-pin}\n";
        repository.write("till/secret.yaml", secret)?;
        let revision = repository.commit_and_push("add the card reader")?;
        hub.apply(&json!({
            "apiVersion": "argoproj.io/v1alpha1", "kind": "Application",
            "metadata": {"name": "till", "namespace": "argocd"},
            "spec": {
                "project": "default", "source": {"repoURL": repository.url(), "targetRevision": "main", "path": "till"},
                "destination": {"name": "store-7", "namespace": "default"}, "syncPolicy": {"automated": {}},
            },
        }))
        .await?;

        // The token needs no approval for a new Cluster, but this one was declared in advance.
        let mut first = EnrollingAgent::start(&token, "--cluster-name store-7")?;
        first.process.wait_for_line("awaits approval", WAIT_DEADLINE).await?;
        let listed = wait_until(WAIT_DEADLINE, "a request that names the Secret", async || {
            Ok(Some(cluster(&hub, "requests -o json", 0).await?).filter(|it| it.contains("default/card-reader")))
        })
        .await?;
        ensure!(!listed.contains("planted-pin"), "the request discloses a value");
        for command in ["get store-7", "list"] {
            ensure!(cluster(&hub, command, 0).await?.contains("awaits approval"), "{command}");
        }
        let conditions = hub.look.get("applications", "argocd", "till").await?["status"]["conditions"].to_string();
        ensure!(conditions.contains("AgentPending") && conditions.contains("awaits approval"), "{conditions}");
        let explanation = hub.windlass(&["app", "explain", "till"]).await?.1;
        ensure!(explanation.contains("windlass cluster requests"), "{explanation}");
        cluster(&hub, &format!("approve store-7 --key {}", logged_key(&first)?), 0).await?;
        for command in ["get store-7", "list"] {
            ensure!(!cluster(&hub, command, 0).await?.contains("awaits approval"), "{command}");
        }
        let installed = hub.settled("till", &revision).await?;

        let mut spare = EnrollingAgent::start(&token, "--cluster-name store-7")?;
        spare.process.wait_for_line("awaits approval", WAIT_DEADLINE).await?;
        ensure!(cluster(&hub, "requests", 0).await?.contains("still connected"));
        let approve = format!("approve store-7 --key {}", logged_key(&spare)?);
        cluster(&hub, &approve, 1).await?;
        cluster(&hub, &format!("{approve} --replace-connected"), 0).await?;
        spare.process.wait_for_line("enrolled with the hub", WAIT_DEADLINE).await?;
        first.process.wait_for_line("revoked", WAIT_DEADLINE).await?;
        wait_until(WAIT_DEADLINE, "the Secret in the spare's cluster", async || {
            let read =
                ["app", "get-resource", "till", "--kind", "Secret", "--resource-name", "card-reader", "-o", "json"];
            Ok(hub.windlass(&read).await?.1.contains("\"uid\"").then_some(()))
        })
        .await?;
        same(&hub.settled("till", &revision).await?, "/metadata/uid", text(&installed, &["metadata", "uid"]))?;
        same(&hub.look.get("clusters", "", "store-7").await?, "/metadata/labels", json!({"till": "v2"}))?;
        ensure!(cluster(&hub, "requests -o name", 0).await?.is_empty(), "the request is still listed");
        Ok(())
    })
}
