//! Tests what a chart may look up, that no value reaches the hub, and that the option alone changes nothing.

use anyhow::{Context as _, Result, ensure};
use serde_json::json;
use windlass_tests::{scenario, workspace_root};

use super::{OPTION, push_chart, reports, windlass, with_lifecycle};
use crate::{
    fleet::{Fleet, automated, parts, revision, same},
    sops::{
        MARKER,
        installation::{ensure_no_plaintext, search},
    },
};

const COPY: &str = r#"{{- $token := dig "data" "token" "" (lookup "v1" "Secret" .Release.Namespace "api") | b64dec }}
{apiVersion: v1, kind: ConfigMap, metadata: {name: client}, data: {token: "{{ $token }}"}}
"#;

async fn a_foreign_secret_needs_permission_and_stays_in_the_cluster(fleet: &Fleet) -> Result<()> {
    let (site, hub, repository) = (fleet.first()?, &fleet.hub, fleet.repository("reader")?);
    site.plane.kubectl(&["create", "namespace", "reader"]).await?;
    let literal = format!("--from-literal=token={MARKER}");
    site.plane.kubectl(&["create", "secret", "generic", "api", "-n", "reader", &literal]).await?;
    push_chart(&repository, COPY)?;
    hub.apply(&fleet.application("reader", &repository, "chart", json!({}))?).await?;
    reports(hub, "reader", OPTION).await?;
    hub.apply(&with_lifecycle(fleet, "reader", &repository, "reader")?).await?;
    reports(hub, "reader", "windlass.io/allow-references").await?;
    site.plane.kubectl(&["annotate", "secret", "api", "-n", "reader", "windlass.io/allow-references=default"]).await?;
    hub.until("reader", |it| same(it, "/status/sync/status", "OutOfSync")).await?;
    ensure_no_plaintext("the diff", hub.windlass(&["app", "diff", "reader"]).await?.1.as_bytes())?;
    windlass(hub, &["app", "sync", "reader"]).await?;
    same(&site.look.get("configmaps", "reader", "client").await?, "/data/token", MARKER)?;
    let live = windlass(hub, &["app", "manifests", "reader", "--source", "live"]).await?;
    ensure_no_plaintext("the live manifests", live.as_bytes())?;

    push_chart(&repository, &format!("{COPY}{{{{ if $token }}}}{{{{ fail $token }}}}{{{{ end }}}}"))?;
    ensure_no_plaintext("the error", reports(hub, "reader", "templates/all.yaml").await?.to_string().as_bytes())?;
    for directory in [hub.kubeconfig.ancestors().nth(2).context("the hub's directory")?, site.directory()] {
        ensure!(search(directory)? > 0, "{} is empty", directory.display());
    }
    Ok(())
}

async fn the_option_alone_changes_nothing(fleet: &Fleet) -> Result<()> {
    let (look, repository) = (&fleet.first()?.look, fleet.repository("running")?);
    repository.copy_from(&workspace_root().join("tests/data/helm-lifecycle"), "chart")?;
    let commit = repository.commit_and_push("chart")?;
    fleet.hub.apply(&fleet.application("running", &repository, "chart", automated(true, true))?).await?;
    fleet.hub.settled("running", &commit).await?;
    let objects = async || {
        let lists = [look.list("jobs", "running").await?, look.list("secrets", "running").await?];
        let web = look.get("deployments", "running", "web").await?;
        anyhow::Ok((lists.concat().iter().map(revision).collect::<Vec<_>>(), web["spec"].clone()))
    };
    let before = objects().await?;
    fleet.hub.patch("running", &json!({"spec": {"syncPolicy": {"syncOptions": [OPTION]}}})).await?;
    windlass(&fleet.hub, &["app", "get", "running", "--hard-refresh"]).await?;
    windlass(&fleet.hub, &["app", "wait", "running"]).await?;
    ensure!(objects().await? == before, "the option has changed an object");

    repository.write("chart/values.yaml", "{colour: blue, fails: ''}")?;
    repository.commit_and_push("blue")?;
    let expected = "revision 2, install false, upgrade true";
    look.until("configmaps", "running", "settings", |it| same(it, "/data/release", expected)).await?;
    let web = look
        .until("deployments", "running", "web", |it| same(it, "/spec/template/spec/containers/0/image", "web:blue"));
    same(&web.await?, "/spec/template/metadata", before.1["template"]["metadata"].clone())
}

async fn a_revert_is_an_upgrade_and_a_removed_release_is_installed(fleet: &Fleet) -> Result<()> {
    let (look, repository) = (&fleet.first()?.look, fleet.repository("reverted")?);
    repository.copy_from(&workspace_root().join("tests/data/helm-lifecycle"), "chart")?;
    let policy =
        json!({"automated": {"prune": true}, "retry": {"limit": 0}, "syncOptions": [OPTION, "CreateNamespace=true"]});
    fleet.hub.apply(&fleet.application("reverted", &repository, "chart", policy)?).await?;
    fleet.hub.settled("reverted", &repository.commit_and_push("chart")?).await?;
    let runs = async |release: &str| {
        look.until("configmaps", "reverted", "settings", |it| same(it, "/data/release", release)).await.map(drop)
    };
    repository.write("chart/values.yaml", "{colour: blue, fails: post-upgrade}")?;
    repository.commit_and_push("broken")?;
    fleet.hub.until("reverted", |it| same(it, "/status/operationState/phase", "Failed")).await?;
    repository.git(&["revert", "--no-commit", "HEAD"])?;
    let commit = repository.commit_and_push("revert")?;
    runs("revision 3, install false, upgrade true").await?;
    fleet.hub.settled("reverted", &commit).await?;
    for local in [&["--revision", "main"], &["--local", &repository.path().join("chart").display().to_string()]] {
        windlass(&fleet.hub, &[&["app", "diff", "reverted"], &local[..]].concat()).await?;
    }

    let other = "{apiVersion: v1, kind: ConfigMap, metadata: {name: other}}";
    repository.write("other/map.yaml", other)?;
    repository.commit_and_push("other")?;
    fleet.hub.patch("reverted", &json!({"spec": {"source": {"path": "other"}}})).await?;
    look.until("configmaps", "reverted", "other", |_| Ok(())).await?;
    fleet.hub.windlass(&["app", "sync", "reverted", "--prune", "--approve-prune"]).await?;
    look.until_gone("deployments", "reverted", "web").await?;
    fleet.hub.patch("reverted", &json!({"spec": {"source": {"path": "chart"}}})).await?;
    runs("revision 1, install true, upgrade false").await
}

#[test]
fn the_agent_renders_within_its_limits() -> Result<()> {
    scenario(async {
        let fleet = Fleet::start(["east"]).await?;
        parts(vec![
            ("foreign", Box::pin(a_foreign_secret_needs_permission_and_stays_in_the_cluster(&fleet))),
            ("revert", Box::pin(a_revert_is_an_upgrade_and_a_removed_release_is_installed(&fleet))),
            ("switch", Box::pin(the_option_alone_changes_nothing(&fleet))),
        ])
        .await
    })
}
