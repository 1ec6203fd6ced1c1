//! Tests the rules for charts without `HelmLifecycle=true`.

use anyhow::{Result, ensure};
use serde_json::{Value, json};
use windlass_tests::{GitRepo, WAIT_DEADLINE, scenario, wait_until};

use super::{OPTION, decoded, push_chart, reports, windlass};
use crate::fleet::{Fleet, automated, parts, revision, same};

/// A Secret with a generated password and a literal copy of it.
const SECRET: &str = r#"{{- $password := randAlphaNum 20 }}
{apiVersion: v1, kind: Secret, metadata: {name: db}, stringData: {password: "{{ $password }}", url: "db://{{ $password }}@db"}}
---
"#;
const CHECKSUM: &str =
    r#"{apiVersion: v1, kind: ConfigMap, metadata: {name: derived}, data: {sum: "{{ sha256sum $password }}"}}"#;
const LIVE: &str = "the-live-password";

fn job(name: &str, image: &str, annotations: &Value, ttl: Option<u32>) -> String {
    let pod = json!({"restartPolicy": "Never", "containers": [{"name": "main", "image": image}]});
    let mut job = json!({
        "apiVersion": "batch/v1", "kind": "Job", "metadata": {"name": name, "annotations": annotations},
        "spec": {"template": {"spec": pod}},
    });
    if let Some(ttl) = ttl {
        job["spec"]["ttlSecondsAfterFinished"] = ttl.into();
    }
    format!("{job}\n---\n")
}

fn marker(value: &str) -> String {
    format!("{{apiVersion: v1, kind: ConfigMap, metadata: {{name: marker}}, data: {{value: {value}}}}}\n---\n")
}

/// Creates an Application for a chart, in a namespace that already has the Secret `db`.
async fn start(fleet: &Fleet, name: &str, template: &str) -> Result<(GitRepo, String)> {
    let (plane, repository) = (&fleet.first()?.plane, fleet.repository(name)?);
    plane.kubectl(&["create", "namespace", name]).await?;
    plane
        .kubectl(&["create", "secret", "generic", "db", "-n", name, &format!("--from-literal=password={LIVE}")])
        .await?;
    let commit = push_chart(&repository, template)?;
    fleet.hub.apply(&fleet.application(name, &repository, "chart", automated(true, true))?).await?;
    Ok((repository, commit))
}

async fn a_live_password_stays_with_its_copies(fleet: &Fleet) -> Result<()> {
    let (_repository, commit) = start(fleet, "copied", SECRET).await?;
    fleet.hub.settled("copied", &commit).await?;
    let secret = fleet.first()?.look.get("secrets", "copied", "db").await?;
    ensure!([decoded(&secret, "password"), decoded(&secret, "url")] == [LIVE, &format!("db://{LIVE}@db")], "{secret}");
    ensure!(!secret.to_string().contains("windlass.io/generated"), "{secret}");
    Ok(())
}

/// A directory with the chart's manifests gives the bundle that 0.4.0 has rendered for the chart.
async fn a_rotated_password_stays_in_a_bundle_without_marks(fleet: &Fleet) -> Result<()> {
    let (site, repository) = (fleet.first()?, fleet.repository("unmarked")?);
    let password = async || anyhow::Ok(decoded(&site.look.get("secrets", "unmarked", "db").await?, "password"));
    let use_path = async |path: &str| {
        fleet.hub.apply(&fleet.application("unmarked", &repository, path, automated(true, true))?).await?;
        fleet.hub.until("unmarked", |it| same(it, "/status/sync/comparedTo/source/path", path)).await
    };
    let commit = push_chart(&repository, &(SECRET.to_owned() + &marker("a")))?;
    use_path("chart").await?;
    fleet.hub.settled("unmarked", &commit).await?;
    let secret = SECRET.split_once('\n').unwrap_or_default().1.replace("{{ $password }}", &password().await?);
    repository.write("plain/all.yaml", &(secret + &marker("a")))?;
    let commit = repository.commit_and_push("add the rendered manifests")?;
    for (path, source_type) in [("plain", "Directory"), ("chart", "Helm")] {
        use_path(path).await?;
        fleet.hub.until("unmarked", |it| same(it, "/status/sourceType", source_type)).await?;
        fleet.hub.settled("unmarked", &commit).await?;
    }
    windlass(&fleet.hub, &["app", "sync", "unmarked"]).await?;
    let rotation = json!({"stringData": {"password": LIVE}}).to_string();
    site.plane.kubectl(&["patch", "secret", "db", "-n", "unmarked", "-p", &rotation]).await?;
    wait_until(WAIT_DEADLINE, "the copy follows the rotated password", async || {
        let secret = site.look.get("secrets", "unmarked", "db").await?;
        Ok((decoded(&secret, "url") == format!("db://{LIVE}@db")).then_some(()))
    })
    .await?;
    ensure!(password().await? == LIVE, "self-heal has reverted the password");
    Ok(())
}

async fn a_derived_value_blocks_the_sync_until_the_agent_renders(fleet: &Fleet) -> Result<()> {
    let (look, (_repository, commit)) =
        (&fleet.first()?.look, start(fleet, "derived", &[SECRET, CHECKSUM].concat()).await?);
    reports(&fleet.hub, "derived", "GeneratedValue").await?;
    ensure!(fleet.hub.windlass(&["app", "sync", "derived"]).await?.0 != 0, "a manual sync has passed");
    ensure!(look.find("configmaps", "derived", "derived").await?.is_none(), "a write came before the refusal");
    fleet.hub.patch("derived", &json!({"spec": {"syncPolicy": {"syncOptions": [OPTION]}}})).await?;
    fleet.hub.settled("derived", &commit).await?;
    ensure!(decoded(&look.get("secrets", "derived", "db").await?, "password") == LIVE);
    let sum = super::sha256(LIVE);
    same(&look.get("configmaps", "derived", "derived").await?, "/data/sum", sum)
}

async fn the_blocker_of_a_reverted_password_has_a_working_command(fleet: &Fleet) -> Result<()> {
    let (look, repository) = (&fleet.first()?.look, fleet.repository("explicit")?);
    let generated = [SECRET, CHECKSUM].concat();
    let password = async || anyhow::Ok(decoded(&look.get("secrets", "explicit", "db").await?, "password"));
    let commit = push_chart(&repository, &generated)?;
    fleet.hub.apply(&fleet.application("explicit", &repository, "chart", automated(true, true))?).await?;
    fleet.hub.settled("explicit", &commit).await?;
    let first = password().await?;
    let explicit = generated.replace("randAlphaNum 20", &format!("{LIVE:?}"));
    synced_at(fleet, "explicit", &push_chart(&repository, &explicit)?).await?;
    let commit = push_chart(&repository, &generated)?;
    let blocked = reports(&fleet.hub, "explicit", "patch-resource").await?;
    ensure!(password().await? == LIVE, "the revert has replaced the password");
    let command = blocked["status"]["blockers"][0]["override"]["command"].as_str().unwrap_or_default();
    let words: Vec<&str> = command.split(' ').skip(1).map(|word| word.trim_matches('\'')).collect();
    windlass(&fleet.hub, &words).await?;
    synced_at(fleet, "explicit", &commit).await?;
    ensure!(password().await? == first, "the chart has generated another password");
    Ok(())
}

async fn a_certificate_stays_whoever_issued_it(fleet: &Fleet) -> Result<()> {
    let (site, repository) = (fleet.first()?, fleet.repository("issued")?);
    let template = r#"{{- $issued := genSelfSignedCert "shop" nil nil 365 }}
{apiVersion: v1, kind: Secret, metadata: {name: tls}, data: {crt: {{ b64enc $issued.Cert }}, key: {{ b64enc $issued.Key }} }}"#;
    let commit = push_chart(&repository, template)?;
    let chart = repository.path().join("chart").display().to_string();
    site.plane.kubectl(&["create", "namespace", "issued"]).await?;
    let rendered = windlass(&fleet.hub, &["helm", "template", &chart]).await?;
    site.plane.kubectl_with_input(&["create", "-n", "issued", "-f", "-"], &rendered).await?;
    let before = site.look.get("secrets", "issued", "tls").await?;
    fleet.hub.apply(&fleet.application("issued", &repository, "chart", automated(true, true))?).await?;
    fleet.hub.settled("issued", &commit).await?;
    same(&site.look.get("secrets", "issued", "tls").await?, "/data", before["data"].clone())
}

async fn an_expired_job_runs_again_only_after_a_change(fleet: &Fleet) -> Result<()> {
    let look = &fleet.first()?.look;
    let chart = |image: &str, value: &str| job("seed", image, &json!({}), Some(1)) + &marker(value);
    let (repository, commit) = start(fleet, "expired", &chart("job:1", "a")).await?;
    fleet.hub.settled("expired", &commit).await?;
    let has_run = async |expected: usize| {
        let events = ["get", "events", "-n", "expired", "--field-selector=reason=SuccessfulCreate", "-o", "name"];
        wait_until(WAIT_DEADLINE, format!("run {expected} of the Job"), async || {
            let runs = fleet.first()?.plane.kubectl(&events).await?.lines().count();
            ensure!(runs == expected, "the Job has run {runs} times");
            Ok(Some(()))
        })
        .await?;
        look.until_gone("jobs", "expired", "seed").await
    };
    has_run(1).await?;
    synced_at(fleet, "expired", &push_chart(&repository, &chart("job:1", "b"))?).await?;
    has_run(1).await?;
    windlass(&fleet.hub, &["app", "sync", "expired", "--resource", "batch:Job:seed"]).await?;
    has_run(2).await?;
    synced_at(fleet, "expired", &push_chart(&repository, &chart("job:2", "b"))?).await?;
    has_run(3).await
}

async fn synced_at(fleet: &Fleet, name: &str, commit: &str) -> Result<Value> {
    fleet.hub.until(name, |it| same(it, "/status/operationState/syncResult/revision", commit)).await?;
    fleet.hub.settled(name, commit).await
}

async fn a_changed_hook_runs_and_a_random_name_follows_the_manifests(fleet: &Fleet) -> Result<()> {
    let look = &fleet.first()?.look;
    let chart = |image: &str| {
        job("migrate", image, &json!({"helm.sh/hook": "pre-upgrade"}), None)
            + &job("run-{{ randAlphaNum 8 | lower }}", "job:1", &json!({}), None)
    };
    let jobs =
        async || anyhow::Ok(look.list("jobs", "hook").await?.iter().map(|it| revision(it).0).collect::<Vec<_>>());
    let (repository, commit) = start(fleet, "hook", &chart("job:1")).await?;
    fleet.hub.settled("hook", &commit).await?;
    let before = jobs().await?;
    repository.write("README.md", "outside the chart")?;
    fleet.hub.settled("hook", &repository.commit_and_push("text")?).await?;
    ensure!(jobs().await? == before, "a commit outside the chart ran a Job");
    synced_at(fleet, "hook", &push_chart(&repository, &chart("job:2"))?).await?;
    ensure!(jobs().await?.iter().filter(|uid| !before.contains(uid)).count() == 2, "a Job did not run again");
    Ok(())
}

#[test]
fn generated_values_and_jobs_change_only_with_a_reason() -> Result<()> {
    scenario(async {
        let fleet = Fleet::start(["east"]).await?;
        parts(vec![
            ("copies", Box::pin(a_live_password_stays_with_its_copies(&fleet))),
            ("unmarked", Box::pin(a_rotated_password_stays_in_a_bundle_without_marks(&fleet))),
            ("derived", Box::pin(a_derived_value_blocks_the_sync_until_the_agent_renders(&fleet))),
            ("explicit", Box::pin(the_blocker_of_a_reverted_password_has_a_working_command(&fleet))),
            ("issued", Box::pin(a_certificate_stays_whoever_issued_it(&fleet))),
            ("expired", Box::pin(an_expired_job_runs_again_only_after_a_change(&fleet))),
            ("hook", Box::pin(a_changed_hook_runs_and_a_random_name_follows_the_manifests(&fleet))),
        ])
        .await
    })
}
