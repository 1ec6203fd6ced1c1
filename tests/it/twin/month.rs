//! Plays an ordinary month in both products, and counts the commands that each needs.

use std::{collections::BTreeMap, fs, time::Duration};

use anyhow::{Context as _, Result, bail, ensure};
use futures::future::try_join_all;
use http::Method;
use serde::Deserialize;
use serde_json::{Value, json};
use windlass_test_support::poll_every;
use windlass_tests::{scenario, skip};

use super::{
    cluster::{Product, Twin, send},
    installation::{APPLICATIONS, Components, Installation},
    previews,
};

pub(super) const POLL_INTERVAL: Duration = Duration::from_secs(2);
pub(super) const DEADLINE: Duration = Duration::from_secs(240);
/// The number of commands after which a change counts as stuck.
const COMMANDS_MAX: usize = 3;

/// An entry of `month.yaml`.
#[derive(Deserialize)]
#[serde(rename_all = "kebab-case", deny_unknown_fields)]
struct Change {
    before: Vec<Value>,
    after: Vec<Value>,
    spec: Option<Value>,
    /// The repository and the branch to which the manifests move.
    repository: Option<String>,
    branch: Option<String>,
    /// The manifests that a second Application gets with the change.
    #[serde(default)]
    split: Vec<Value>,
    /// Whether the change replaces the branch's history.
    #[serde(default)]
    force_push: bool,
    /// The state that the cluster must reach before the change.
    ready: Option<Goal>,
    until: Goal,
    /// The number of commands that Windlass needs on purpose, in addition to those of Argo CD.
    #[serde(default)]
    approvals: usize,
}

#[derive(Deserialize)]
struct Goal {
    path: String,
    field: String,
    /// `null` if the object must be gone.
    is: Value,
}

#[test]
fn the_month_needs_no_more_commands_than_with_argo_cd() -> Result<()> {
    let changes: BTreeMap<String, Change> =
        serde_json::from_value(windlass_formats::yaml::value(include_str!("month.yaml"))?)?;
    let [Some(argocd), Some(redis)] = ["WINDLASS_ARGOCD", "WINDLASS_REDIS"].map(skip::peer) else { return Ok(()) };
    scenario(async {
        let installation = Box::pin(Installation::start(&argocd, &redis, Components::All)).await?;
        prepare(&installation).await?;
        let played = try_join_all(changes.iter().map(|(name, change)| play(&installation, name, change)));
        let (commands, ()) = tokio::try_join!(played, previews::close_all(&installation))?;
        for ((name, change), [argo_cd, windlass]) in changes.iter().zip(&commands) {
            println!("measured: commands for {name}: Argo CD {argo_cd}, Windlass {windlass}");
            ensure!(*windlass == argo_cd + change.approvals, "{name}: Argo CD {argo_cd}, Windlass {windlass}");
        }
        Ok(())
    })
}

async fn prepare(installation: &Installation) -> Result<()> {
    let schema = json!({"openAPIV3Schema": {"type": "object", "x-kubernetes-preserve-unknown-fields": true}});
    let definition = json!({
        "apiVersion": "apiextensions.k8s.io/v1", "kind": "CustomResourceDefinition",
        "metadata": {"name": "certificates.cert-manager.io"},
        "spec": {
            "group": "cert-manager.io", "scope": "Namespaced", "names": {"kind": "Certificate", "plural": "certificates"},
            "versions": [{"name": "v1", "served": true, "storage": true, "schema": schema}],
        },
    });
    installation.site.plane.apply(&definition.to_string()).await?;
    installation.site.plane.kubectl(&["wait", "--for=condition=Established", "crd", "--all"]).await?;
    let project = json!({
        "apiVersion": "argoproj.io/v1alpha1", "kind": "AppProject", "metadata": {"name": "other"},
        "spec": {"sourceRepos": ["*"], "destinations": [{"name": "*", "server": "*", "namespace": "*"}]},
    });
    for product in Product::BOTH {
        let path = "/apis/argoproj.io/v1alpha1/namespaces/argocd/appprojects";
        send(&installation.client(product), Method::POST, path, &project).await?;
    }
    Ok(())
}

/// Returns the spec of an automated Application that deploys a directory to the namespace of the same name.
pub(super) fn spec(installation: &Installation, product: Product, repository: &str, directory: &str) -> Value {
    json!({
        "project": "default",
        "source": {"repoURL": installation.git.repository_url(repository), "path": directory, "targetRevision": "main"},
        "destination": {"name": product.cluster(), "namespace": directory},
        "syncPolicy": {
            "automated": {"prune": true, "selfHeal": true}, "syncOptions": ["CreateNamespace=true"], "retry": {"limit": 0},
        },
    })
}

/// Commits the manifests of both twins, and a kustomization that cannot be built.
fn commit(
    installation: &Installation,
    (repository, branch): (&str, &str),
    twins: &[Twin],
    (manifests, split): (&[Value], &[Value]),
) -> Result<String> {
    let mut files = vec![("legacy/kustomization.yaml".to_owned(), b"resources: [gone.yaml]".to_vec())];
    for twin in twins {
        for (suffix, manifests) in [("", manifests), ("-split", split)].into_iter().filter(|(_, it)| !it.is_empty()) {
            let documents: String = manifests.iter().map(|it| format!("---\n{}\n", twin.render(it))).collect();
            files.push((format!("{}{suffix}/all.yaml", twin.name), documents.into_bytes()));
        }
    }
    installation.git.import(repository, branch, files)
}

async fn create_application(installation: &Installation, product: Product, name: &str, spec: Value) -> Result<()> {
    let object =
        json!({"apiVersion": "argoproj.io/v1alpha1", "kind": "Application", "metadata": {"name": name}, "spec": spec});
    send(&installation.client(product), Method::POST, APPLICATIONS, &object).await?;
    Ok(())
}

/// Returns the number of commands that Argo CD and Windlass need for a change.
async fn play(installation: &Installation, name: &str, change: &Change) -> Result<[usize; 2]> {
    let twins = Product::BOTH.map(|product| Twin::new(product, name));
    let first = commit(installation, (name, "main"), &twins, (&change.before, &[]))?;
    for twin in &twins {
        for (application, directory) in [(format!("{}-legacy", twin.name), "legacy"), (twin.name.clone(), &twin.name)] {
            let spec = spec(installation, twin.product, name, directory);
            create_application(installation, twin.product, &application, spec).await?;
        }
    }
    for twin in &twins {
        let commands = count_commands(installation, twin, &first, change.ready.as_ref()).await?;
        ensure!(commands == 0, "{} was not installed", twin.name);
    }
    if change.force_push {
        // The next commit then has no parent.
        fs::remove_file(installation.git.root().join(format!("{name}.git/refs/heads/main")))?;
    }
    let repository = change.repository.as_deref().unwrap_or(name);
    let branch = change.branch.as_deref().unwrap_or("main");
    let second = commit(installation, (repository, branch), &twins, (&change.after, &change.split))?;
    let source = json!({"source": {"repoURL": installation.git.repository_url(repository), "targetRevision": branch}});
    let mut commands = [0; 2];
    for (twin, count) in twins.iter().zip(&mut commands) {
        for patch in change.spec.iter().chain([&source]) {
            let patch: Value = serde_json::from_str(&twin.render(&json!({"spec": patch})))?;
            send(&installation.client(twin.product), Method::PATCH, &format!("{APPLICATIONS}/{}", twin.name), &patch)
                .await?;
        }
        if !change.split.is_empty() {
            let second = receiver(twin).name;
            let mut spec = spec(installation, twin.product, repository, &second);
            spec["destination"]["namespace"] = json!(twin.name);
            // Argo CD fails the sync if the first Application prunes the resource while the second applies it.
            spec["syncPolicy"]["retry"]["limit"] = json!(5);
            create_application(installation, twin.product, &second, spec).await?;
        }
        *count = count_commands(installation, twin, &second, Some(&change.until)).await?;
    }
    Ok(commands)
}

/// Returns the second Application of a change, which only a split creates.
fn receiver(twin: &Twin) -> Twin {
    Twin { product: twin.product, name: format!("{}-split", twin.name) }
}

/// Waits for the result of a change, and runs a command whenever the product needs one.
async fn count_commands(
    installation: &Installation,
    twin: &Twin,
    revision: &str,
    goal: Option<&Goal>,
) -> Result<usize> {
    for count in 0..=COMMANDS_MAX {
        let mut last_seen = None;
        let next = poll_every(POLL_INTERVAL, DEADLINE, format!("the change of {}", twin.name), async || {
            let earlier = last_seen.take();
            let application = installation.application(twin).await?;
            let status = &application["status"];
            let is_idle = application["operation"].is_null() && status["operationState"]["phase"] != "Running";
            if is_idle && status["sync"]["revision"] == revision {
                if status["sync"]["status"] == "Synced" && is_reached(installation, twin, goal).await? {
                    return Ok(Some(None));
                }
                // Right after a sync, the comparison may not have seen its last writes, so a need must last.
                last_seen = needed_command(twin, status, revision);
                if let Some(command) = earlier.filter(|earlier| last_seen.as_ref() == Some(earlier)) {
                    println!("{} needs `{command}`, with the blockers {}", twin.name, status["blockers"]);
                    return Ok(Some(Some(command)));
                }
            }
            installation.refresh(twin).await?;
            // Argo CD's periodic refresh is off, so the second Application needs requests too.
            installation.refresh(&receiver(twin)).await?;
            bail!("{status}")
        });
        let Some(command) = next.await? else { return Ok(count) };
        let words: Vec<&str> = command.split(' ').collect();
        match words.split_first().context("an empty command")? {
            (&"argocd", arguments) => drop(installation.argocd(twin, arguments).await?),
            (_, arguments) => drop(installation.hub.windlass(arguments).await?),
        }
    }
    bail!("{COMMANDS_MAX} commands did not complete the change of {}", twin.name)
}

/// Returns the command without which the change does not continue.
fn needed_command(twin: &Twin, status: &Value, revision: &str) -> Option<String> {
    let operation = &status["operationState"];
    if operation["phase"] == "Failed" && operation["syncResult"]["revision"] == revision {
        return Some(format!("argocd app sync {} --force", twin.name));
    }
    let blocker =
        status["blockers"].as_array()?.iter().find(|it| it["ends"] == "Manually" && it["override"].is_object())?;
    blocker["override"]["command"].as_str().map(str::to_owned)
}

async fn is_reached(installation: &Installation, twin: &Twin, goal: Option<&Goal>) -> Result<bool> {
    let Some(goal) = goal else { return Ok(true) };
    let object = installation.live_object(&goal.path.replace("$APP", &twin.name)).await?;
    Ok(*object.pointer(&goal.field).unwrap_or(&Value::Null) == goal.is)
}
