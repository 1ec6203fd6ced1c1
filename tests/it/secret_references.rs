//! Tests references to the Secrets of a cluster, with a hub, an agent and a real API server.

use anyhow::{Context as _, Result, ensure};
use base64::{Engine as _, engine::general_purpose::STANDARD};
use serde_json::{Value, json};
use windlass_tests::scenario;

use crate::{
    fleet::{Fleet, automated, same},
    sops::{
        MARKER,
        installation::{ensure_no_plaintext, search},
    },
};

async fn reports(fleet: &Fleet, words: &str) -> Result<()> {
    let has_words = |application: &Value| {
        ensure!(application["status"]["conditions"].to_string().contains(words), "no {words:?}");
        ensure_no_plaintext("the Application", application.to_string().as_bytes())
    };
    fleet.hub.until("shop", has_words).await.map(drop)
}

async fn kubectl(fleet: &Fleet, arguments: &[&str]) -> Result<()> {
    fleet.first()?.plane.kubectl(&[arguments, &["-n", "shop"]].concat()).await.map(drop)
}

async fn has_password(fleet: &Fleet, suffix: &str) -> Result<()> {
    let expected = STANDARD.encode(format!("{MARKER}-{suffix}"));
    let has_it = |secret: &Value| same(secret, "/data/password", expected.as_str());
    fleet.first()?.look.until("secrets", "shop", "db", has_it).await.map(drop)
}

async fn reveals_no_value(fleet: &Fleet) -> Result<()> {
    let (hub, site) = (&fleet.hub, fleet.first()?);
    let shown = hub.kubectl.run(&["get", "--raw", "/api/v1/applications/shop/managed-resources"]).await?;
    ensure!(shown.contains("++++++++"), "{shown}");
    ensure_no_plaintext("managed-resources", shown.as_bytes())?;
    for command in [&["diff"][..], &["manifests"], &["manifests", "--source", "live"], &["get", "-o", "json"]] {
        let (_, printed) = hub.windlass(&[&["app"][..], command, &["shop"]].concat()).await?;
        ensure_no_plaintext(&command.join(" "), printed.as_bytes())?;
    }
    ensure_no_plaintext("events", hub.kubectl.run(&["get", "events", "-A", "-o", "json"]).await?.as_bytes())?;
    for directory in [hub.kubeconfig.ancestors().nth(2).context("the hub's directory")?, site.directory()] {
        ensure!(search(directory)? > 0, "{} is empty", directory.display());
    }
    Ok(())
}

#[test]
fn a_secret_follows_its_source_and_the_value_stays_in_the_cluster() -> Result<()> {
    scenario(async {
        let mut fleet = Fleet::start(["east"]).await?;
        let repository = fleet.repository("shop")?;
        let annotations = json!({"windlass.io/secret-references": "password=rds/master"});
        let secret =
            json!({"apiVersion": "v1", "kind": "Secret", "metadata": {"name": "db", "annotations": annotations}});
        repository.write("shop/db.yaml", &secret.to_string())?;
        let commit = repository.commit_and_push("db")?;
        fleet.first()?.plane.kubectl(&["create", "namespace", "shop"]).await?;
        fleet.hub.apply(&fleet.application("shop", &repository, "shop", automated(true, false))?).await?;
        reports(&fleet, "the source Secret does not exist").await?;

        kubectl(&fleet, &["create", "secret", "generic", "rds", &format!("--from-literal=master={MARKER}-one")])
            .await?;
        reports(&fleet, "windlass.io/allow-references").await?;
        ensure!(fleet.first()?.look.find("secrets", "shop", "db").await?.is_none(), "an incomplete Secret was applied");
        kubectl(&fleet, &["annotate", "secret", "rds", "windlass.io/allow-references=default"]).await?;
        fleet.hub.settled("shop", &commit).await?;
        has_password(&fleet, "one").await?;

        let patch = json!({"stringData": {"master": format!("{MARKER}-two")}}).to_string();
        kubectl(&fleet, &["patch", "secret", "rds", "--type=merge", "-p", &patch]).await?;
        has_password(&fleet, "two").await?;
        Box::pin(reveals_no_value(&fleet)).await?;

        // The restarted agent finds the last value only in the live Secret.
        fleet.sites.first_mut().context("a site")?.agent.kill()?;
        kubectl(&fleet, &["delete", "secret", "rds"]).await?;
        fleet.sites.first_mut().context("a site")?.agent.restart()?;
        reports(&fleet, "SecretReferenceWarning").await?;
        repository.write("shop/more.yaml", "{apiVersion: v1, kind: ConfigMap, metadata: {name: more}}")?;
        fleet.hub.settled("shop", &repository.commit_and_push("more")?).await?;
        has_password(&fleet, "two").await
    })
}
