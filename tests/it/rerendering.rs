//! Tests that an upgrade from release 0.2 deploys nothing that only a newer renderer version renders.

use std::{os::unix::fs::symlink, process::Stdio};

use anyhow::{Context as _, Result, ensure};
use serde_json::{Value, json};
use tokio::{
    io::{AsyncBufReadExt as _, BufReader},
    process::{Child, Command},
};
use windlass_model::{
    application_status::ApplicationStatus,
    cluster_values::ValueProblem,
    status::conditions::{COMPARISON_ERROR, RENDERING_CHANGED},
};
use windlass_tests::{
    Binaries, GitRepo, WAIT_DEADLINE, Workdir, require_programs, scenario, wait_until, workspace_root,
};

use crate::{
    charts::certified,
    fleet::{AgentOptions, Fleet, Hub, automated, same},
    upgrade::hub_of_0_2,
};

/// An expression that the release cannot render, and one that it renders to `old`.
const FAILING: &str = r#"dig "mode" "none" .Values.AsMap"#;
const CHANGED: &str = r#"ternary "new" "old" (not (empty .Values.YAML))"#;
/// The Applications that wait after the upgrade, with their expression and the value that the release has deployed.
const WAITING: [(&str, &str, Option<&str>); 4] = [
    ("changed-synced", CHANGED, Some("old")),
    ("changed-edited", CHANGED, Some("old")),
    ("failing-synced", FAILING, None),
    ("failing-edited", FAILING, None),
];

fn write_chart(repository: &GitRepo, name: &str, expression: &str) -> Result<()> {
    repository.write(&format!("{name}/Chart.yaml"), "{apiVersion: v2, name: shop, version: 1.0.0}")?;
    repository.write(&format!("{name}/values.yaml"), "mode: new")?;
    let template =
        format!("apiVersion: v1\nkind: ConfigMap\nmetadata:\n  name: web\ndata:\n  mode: {{{{ {expression} }}}}\n");
    repository.write(&format!("{name}/templates/a.yaml"), &template)
}

/// A hook that leaves one object for each of its runs.
const HOOK: &str = "{apiVersion: v1, kind: ConfigMap, metadata: {generateName: hook-, annotations: \
    {argocd.argoproj.io/hook: PreSync, argocd.argoproj.io/hook-delete-policy: HookFailed}}}";

async fn sync_runs_the_hook_once(fleet: &Fleet, name: &str) -> Result<()> {
    let (plane, list) = (&fleet.first()?.plane, ["get", "configmaps", "-n", name, "-o", "name"]);
    let before = plane.kubectl(&list).await?.matches("hook-").count();
    ensure!(fleet.hub.windlass(&["app", "sync", name]).await?.0 == 0, "the sync of {name} has failed");
    deploys(fleet, name, "new").await?;
    let after = plane.kubectl(&list).await?;
    ensure!(after.matches("hook-").count() == before + 1, "{name} had {before} hooks, and now has {after}");
    Ok(())
}

fn has_conditions(application: &Value, expected: &[&str]) -> Result<()> {
    let found: Vec<&str> = ApplicationStatus::of(application).conditions().map(|it| it.kind()).collect();
    ensure!(found == expected, "the conditions are {found:?}");
    Ok(())
}

async fn deploys(fleet: &Fleet, name: &str, mode: &str) -> Result<()> {
    fleet.first()?.look.until("configmaps", name, "web", |it| same(it, "/data/mode", mode)).await?;
    fleet
        .hub
        .until(name, |it| has_conditions(it, &[]).and_then(|()| same(it, "/status/sync/status", "Synced")))
        .await
        .map(drop)
}

/// Renders the newest commit again, and checks that nothing new is deployed.
async fn all_wait(fleet: &Fleet) -> Result<()> {
    for (name, _, deployed) in WAITING {
        fleet.hub.until(name, |it| has_conditions(it, &[RENDERING_CHANGED])).await?;
        // The diff needs the agent, which reconnects after a restart.
        wait_until(WAIT_DEADLINE, format!("the diff of {name}"), async || {
            let (code, diff) = fleet.hub.windlass(&["app", "diff", name, "--hard-refresh"]).await?;
            Ok((code == 1 && diff.contains("mode: new")).then_some(()))
        })
        .await?;
        fleet.hub.until(name, |it| has_conditions(it, &[RENDERING_CHANGED])).await?;
        let live = fleet.first()?.look.find("configmaps", name, "web").await?;
        ensure!(live.as_ref().and_then(|it| it["data"]["mode"].as_str()) == deployed, "{name} runs {live:?}");
    }
    Ok(())
}

#[test]
fn manifests_of_a_new_renderer_version_wait_for_a_sync_or_an_edit() -> Result<()> {
    let Some(released) = hub_of_0_2() else { return Ok(()) };
    let folder = Workdir::new("program")?;
    let program = folder.join("windlass-hub");
    symlink(released, &program)?;
    scenario(async {
        let mut fleet =
            Fleet::start_around(Hub::start_program(program.clone()), ["east"], AgentOptions::default()).await?;
        let repository = fleet.repository("charts")?;
        WAITING.iter().try_for_each(|(name, expression, _)| write_chart(&repository, name, expression))?;
        write_chart(&repository, "later", "print `old`")?;
        repository.write("changed-synced/templates/hook.yaml", &format!("---\n{HOOK}"))?;
        repository.write("failing-synced/templates/hook.yaml", &format!("---\n{HOOK}"))?;
        repository.commit_and_push("first")?;
        for (name, _, deployed) in WAITING.into_iter().chain([("later", "", Some("old"))]) {
            fleet.hub.apply(&fleet.application(name, &repository, name, automated(true, true))?).await?;
            match deployed {
                Some(mode) => deploys(&fleet, name, mode).await?,
                None => drop(fleet.hub.until(name, |it| has_conditions(it, &[COMPARISON_ERROR])).await?),
            }
        }

        fleet.hub.process.kill()?;
        std::fs::remove_file(&program)?;
        symlink(Binaries::locate()?.path("windlass-hub")?, &program)?;
        fleet.hub.restart().await?;
        all_wait(&fleet).await?;

        // Neither a dry run, an unrelated commit nor a new leader ends the wait, and the old manifests are healed.
        for name in ["changed-synced", "failing-synced"] {
            ensure!(fleet.hub.windlass(&["app", "sync", name, "--dry-run"]).await?.0 == 0);
        }
        repository.write("failing-synced/README.md", "An unrelated commit\n")?;
        repository.commit_and_push("unrelated")?;
        all_wait(&fleet).await?;
        // Nor does a failure in between.
        write_chart(&repository, "failing-edited", "fail `broken`")?;
        repository.commit_and_push("broken")?;
        fleet.hub.until("failing-edited", |it| has_conditions(it, &[COMPARISON_ERROR, RENDERING_CHANGED])).await?;
        write_chart(&repository, "failing-edited", FAILING)?;
        repository.commit_and_push("reverted")?;
        fleet.hub.process.kill()?;
        fleet.hub.restart().await?;
        fleet.first()?.plane.kubectl(&["-n", "changed-synced", "delete", "configmap", "web"]).await?;
        fleet.first()?.look.until("configmaps", "changed-synced", "web", |it| same(it, "/data/mode", "old")).await?;
        all_wait(&fleet).await?;

        for name in ["changed-synced", "failing-synced"] {
            sync_runs_the_hook_once(&fleet, name).await?;
        }
        // Automated sync works again after the user's sync.
        write_chart(&repository, "changed-synced", &format!("{CHANGED} | upper"))?;
        // The release would render `later` as before, but a user has changed it.
        write_chart(&repository, "later", CHANGED)?;
        write_chart(&repository, "changed-edited", &format!("{CHANGED} | upper"))?;
        write_chart(&repository, "failing-edited", &format!("{FAILING} | upper"))?;
        write_chart(&repository, "created", FAILING)?;
        repository.commit_and_push("edits")?;
        fleet.hub.apply(&fleet.application("created", &repository, "created", automated(true, true))?).await?;
        for (name, mode) in [("later", "new"), ("changed-edited", "NEW"), ("failing-edited", "NEW"), ("created", "new")]
        {
            deploys(&fleet, name, mode).await?;
        }
        deploys(&fleet, "changed-synced", "NEW").await
    })
}

/// Creates the Applications `token`, `provenance` and `list`, which the release refuses. Returns their registry.
async fn create_refused(fleet: &Fleet, folder: &Workdir) -> Result<Child> {
    require_programs(&["python3"])?;
    let (own, recording) = (certified()?, workspace_root().join("hub/source/src/tests/data/signed_charts.json"));
    let mut registry = Command::new("python3");
    registry.arg(workspace_root().join("tests/tools/tokenregistry.py"));
    registry.arg(folder.write("identity", own.certificate + &own.key)?).arg(&recording);
    let mut registry = registry.stdout(Stdio::piped()).kill_on_drop(true).spawn()?;
    let ports = BufReader::new(registry.stdout.take().context("a pipe")?).lines().next_line().await?;
    let (public, protected) = ports.as_deref().and_then(|it| it.split_once(' ')).context("two ports")?;
    let recorded: Value = serde_json::from_slice(&std::fs::read(recording)?)?;
    let key = folder.write("key", recorded["keys"]["pgp"].as_str().context("a key")?)?;
    for command in [
        format!("cert add-tls 127.0.0.1 --from {}", folder.write("root", own.root)?.display()),
        format!("gpg add --from {}", key.display()),
        "cluster set east --publish-values".to_owned(),
    ] {
        let (code, printed) = fleet.hub.windlass(&command.split(' ').collect::<Vec<_>>()).await?;
        ensure!(code == 0, "{command}: {printed}");
    }
    let values = "{apiVersion: v1, kind: Namespace, metadata: {name: windlass-system}}\n---\n\
        {apiVersion: v1, kind: ConfigMap, metadata: {name: windlass-values, namespace: windlass-system}, data: {A: 'a,*'}}";
    fleet.first()?.plane.apply(&format!("---\n{values}")).await?;
    let rules = json!([{"repos": ["*"], "provenanceKeys": ["9596343EEBFEA9EE"]}]).to_string();
    let project = json!({
        "apiVersion": "argoproj.io/v1alpha1", "kind": "AppProject",
        "metadata": {"name": "signed", "namespace": "argocd", "annotations": {"windlass.io/chart-signatures": rules}},
        "spec": {
            "sourceRepos": ["*"], "destinations": [{"server": "*", "namespace": "*"}],
            "clusterResourceWhitelist": [{"group": "*", "kind": "*"}],
        },
    });
    fleet.hub.apply(&project).await?;
    let repository = fleet.repository("charts")?;
    write_chart(&repository, "list", "quote .Values.mode")?;
    repository.commit_and_push("first")?;
    let chart = |port| json!({"repoURL": format!("127.0.0.1:{port}/charts"), "chart": "web", "targetRevision": "1.0.0", "path": null});
    for (name, spec, refusal) in [
        ("token", json!({"source": chart(protected)}), "unknown CA"),
        ("provenance", json!({"source": chart(public), "project": "signed"}), "has no cosignKeys"),
        (
            "list",
            json!({"source": {"clusterValues": {"helm": [{"key": "A", "parameter": "mode"}]}}}),
            "a value must have",
        ),
    ] {
        let mut application = fleet.application(name, &repository, name, automated(true, true))?;
        json_patch::merge(&mut application["spec"], &spec);
        fleet.hub.apply(&application).await?;
        let is_refused = |it: &Value| it["status"]["conditions"].to_string().contains(refusal);
        fleet.hub.until(name, |it| is_refused(it).then_some(()).context(refusal)).await?;
    }
    Ok(registry)
}

#[test]
fn a_source_that_only_the_upgrade_unblocks_waits_for_a_sync() -> Result<()> {
    let Some(released) = hub_of_0_2() else { return Ok(()) };
    let folder = Workdir::new("program")?;
    let program = folder.join("windlass-hub");
    symlink(released, &program)?;
    scenario(async {
        let mut fleet =
            Fleet::start_around(Hub::start_program(program.clone()), ["east"], AgentOptions::default()).await?;
        let (_registry, names) = (create_refused(&fleet, &folder).await?, ["token", "provenance", "list"]);
        std::fs::remove_file(&program)?;
        symlink(Binaries::locate()?.path("windlass-hub")?, &program)?;
        // The second leader knows only the condition.
        for _ in 0..2 {
            fleet.hub.process.kill()?;
            fleet.hub.restart().await?;
            for name in names {
                ensure!(fleet.hub.windlass(&["app", "get", name, "--hard-refresh"]).await?.0 == 0);
                fleet.hub.until(name, |it| has_conditions(it, &[RENDERING_CHANGED])).await?;
                ensure!(
                    fleet.first()?.plane.kubectl(&["get", "namespace", name, "--ignore-not-found"]).await?.is_empty()
                );
            }
        }
        for name in names {
            let (code, printed) = fleet.hub.windlass(&["app", "sync", name]).await?;
            ensure!(code == 0, "{name}: {printed}");
            fleet
                .hub
                .until(name, |it| has_conditions(it, &[]).and_then(|()| same(it, "/status/sync/status", "Synced")))
                .await?;
        }
        ensure!(fleet.hub.windlass(&["cluster", "get", "east"]).await?.1.contains(" a,*\n"), "the value is not shown");
        deploys(&fleet, "list", "a,*").await
    })
}

#[test]
fn a_value_that_is_added_after_a_restart_of_the_hub_is_deployed() -> Result<()> {
    scenario(async {
        let mut fleet = Fleet::start_around(Hub::start(), ["east"], AgentOptions::default()).await?;
        let values = |data: &str| {
            format!(
                "---\n{{apiVersion: v1, kind: Namespace, metadata: {{name: windlass-system}}}}\n---\n\
                 {{apiVersion: v1, kind: ConfigMap, metadata: {{name: windlass-values, namespace: windlass-system}}, data: {data}}}"
            )
        };
        ensure!(fleet.hub.windlass(&["cluster", "set", "east", "--publish-values"]).await?.0 == 0);
        fleet.first()?.plane.apply(&values("{OTHER: a}")).await?;
        let repository = fleet.repository("charts")?;
        write_chart(&repository, "late", "quote .Values.mode")?;
        repository.commit_and_push("first")?;
        let mut application = fleet.application("late", &repository, "late", automated(true, true))?;
        // Only the current renderer version knows the type.
        application["spec"]["source"]["clusterValues"] =
            json!({"helm": [{"key": "LATE:boolean", "parameter": "mode"}]});
        fleet.hub.apply(&application).await?;
        let missing = ValueProblem::MissingKey.to_string();
        let is_missing = |it: &Value| ApplicationStatus::of(it).conditions().any(|it| it.message().contains(&missing));
        fleet.hub.until("late", |it| is_missing(it).then_some(()).context("the missing key")).await?;

        fleet.hub.process.kill()?;
        fleet.hub.restart().await?;
        ensure!(fleet.hub.windlass(&["app", "get", "late", "--hard-refresh"]).await?.0 == 0);
        fleet.first()?.plane.apply(&values("{LATE: 'false'}")).await?;
        deploys(&fleet, "late", "false").await
    })
}
