//! Plants secrets in a hub and a site, and checks that their support bundles describe both without any of them.

use std::fs;

use anyhow::{Result, ensure};
use serde_json::json;
use windlass_tests::scenario;

use crate::{
    airgap::{Centre, PASSWORD, text},
    charts::output,
};

/// The start of every planted value.
const PLANTED: &str = "planted";

/// Checks that each file of an archive contains its phrase, and that no file contains a secret.
fn check(centre: &Centre, archive: &str, expected: &[(&str, &str)]) -> Result<()> {
    let read = |file: &str| {
        let content = output(centre.files.path(), "tar", &["-xzOf", archive, &format!("windlass-support{file}")])?;
        anyhow::Ok(String::from_utf8(content)?)
    };
    for (file, phrase) in expected {
        let content = read(&format!("/{file}"))?;
        ensure!(content.contains(phrase), "{file} lacks {phrase:?}: {content}");
    }
    // The second value is the first in base64.
    let secrets = [PLANTED, "cGxhbnRl", PASSWORD, "PRIVATE KEY", "AGE-SECRET-KEY", "wla_"];
    let all = read("")?;
    let leaks = Vec::from_iter(all.lines().filter(|line| secrets.iter().any(|secret| line.contains(secret))));
    ensure!(leaks.is_empty(), "{archive} contains secrets: {leaks:?}");
    Ok(())
}

async fn plant_in_hub(centre: &Centre) -> Result<()> {
    let url = centre.repository.url().replace("://", "://user:planted-login@");
    centre.repository.write("chart/Chart.yaml", "apiVersion: v2\nname: chart\nversion: 1.0.0\n")?;
    centre.repository.write("chart/templates/a.yaml", r#"{{ fail (print "weak password " .Values.db.password) }}"#)?;
    centre.repository.commit_and_push("chart")?;
    let metadata = |name: &str| json!({"name": name, "namespace": "argocd", "annotations": {"note": "planted-note"}});
    let config_map =
        |name, data| json!({"apiVersion": "v1", "kind": "ConfigMap", "metadata": metadata(name), "data": data});
    let application = |name, source| {
        let spec = json!({"project": "default", "source": source, "destination": {"name": "north", "namespace": "a"}});
        json!({"apiVersion": "argoproj.io/v1alpha1", "kind": "Application", "metadata": metadata(name), "spec": spec})
    };
    let helm =
        json!({"parameters": [{"name": "db.password", "value": "planted-parameter"}], "values": "a: planted-value"});
    for object in [
        json!({"apiVersion": "v1", "kind": "Secret", "metadata": metadata("db"), "stringData": {"a": "planted-secret"}}),
        config_map("argocd-cm", json!({"dex.config": "secret: planted-client", "timeout.reconciliation": "77s"})),
        config_map("argocd-notifications-cm", json!({"context": "token: planted-context"})),
        application("chart", json!({"repoURL": centre.repository.url(), "path": "chart", "helm": helm})),
        application("login", json!({"repoURL": url, "path": "absent"})),
    ] {
        centre.hub.apply(&object).await?;
    }
    centre.run(&["cluster", "set", "north", "--annotation", "token=planted-annotation"]).await?;
    for name in ["chart", "login"] {
        let failed = centre.hub.until(name, |it| {
            ensure!(it["status"]["conditions"][0].is_object(), "no condition");
            Ok(())
        });
        failed.await?;
    }
    Ok(())
}

#[test]
fn the_bundles_of_a_hub_and_an_offline_site_contain_no_planted_secret() -> Result<()> {
    scenario(async {
        let centre = Box::pin(Centre::start()).await?;
        let (commit, mut plant) = (centre.commit("1")?, centre.enrol("north").await?);
        let endpoint = format!("url = '{}?key=planted-query'", centre.repository.url());
        let settings =
            format!("air_gapped = true\n[endpoints.thanos]\n{endpoint}\nheaders = {{ a = 'planted-header' }}\n");
        let settings = centre.files.write("agent.toml", settings)?;
        plant.start(&["--cluster", "embedded", "--config", text(&settings)?]).await?;
        let (export, _) = centre.export(&plant, "out", &commit).await?;
        plant.import(&export, &[]).await?;
        centre.await_synced(&plant, &commit).await?;
        Box::pin(plant_in_hub(&centre)).await?;

        let printed = centre.run(&["support-bundle", "-o", "hub.tar.gz"]).await?;
        ensure!(!printed.contains("Warning"), "{printed}");
        let version = env!("CARGO_PKG_VERSION");
        let expected = [
            ("versions.json", version),
            ("clusters.json", version),
            ("settings.json", "77s"),
            ("hub-settings.txt", centre.hub.address.as_str()),
            ("hub-status.json", "leader"),
            ("metrics.txt", "windlass_clusters"),
            ("applications.json", "weak password"),
            ("blockers.json", "chart"),
            ("events.json", "north"),
        ];
        check(&centre, "hub.tar.gz", &expected)?;
        let before = fs::read(centre.files.join("hub.tar.gz"))?;
        ensure!(centre.run(&["support-bundle", "-o", "hub.tar.gz"]).await.is_err(), "an existing file was replaced");
        ensure!(fs::read(centre.files.join("hub.tar.gz"))? == before);

        plant.run(&["support-bundle", "-o", text(&centre.files.join("site.tar.gz"))?]).await?;
        let expected = [
            ("versions.json", "\"agent\""),
            ("settings.txt", "thanos"),
            ("status.json", commit.as_str()),
            ("events.json", "INFO"),
            ("metrics.txt", "windlass_agent_applications"),
        ];
        check(&centre, "site.tar.gz", &expected)?;

        plant.stop().await?;
        let stopped = centre.files.join("stopped.tar.gz");
        plant.run(&["support-bundle", "--config", text(&settings)?, "-o", text(&stopped)?]).await?;
        check(&centre, "stopped.tar.gz", &[("settings.txt", "thanos"), ("missing.txt", "no agent is running")])
    })
}
