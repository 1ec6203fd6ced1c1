//! Tests that a repository's ApplicationSets report project denials, and deploy once the project permits their
//! destinations.
//!
//! Uses `tests/data/bakery`, and the external showcase repository if it is available.

use std::{
    path::{Path, PathBuf},
    process::Command,
    time::Duration,
};

use anyhow::{Context as _, Result, ensure};
use serde_json::{Value, json};
use windlass_formats::{json, yaml};
use windlass_hub_core::{
    ObjectKey,
    command::{Part, Write},
};
use windlass_model::resource::Kind;
use windlass_tests::{WAIT_DEADLINE, skip, wait_until, workspace_root};

use crate::embedded::InProcessFleet;

/// A sample repository, and the expected outcome for the Applications that its ApplicationSets generate.
struct Repository {
    folder: PathBuf,
    /// The repository URL in its files, which the test replaces with the path of a local copy.
    url: &'static str,
    /// The name and server URL of each cluster that its files refer to.
    clusters: &'static [(&'static str, &'static str)],
    /// The files to apply: AppProjects first, then ApplicationSets.
    files: &'static [(Kind, &'static str)],
    /// The expected number of generated Applications.
    applications: usize,
    /// The Applications that `project` denies until it permits `destination`.
    denied: &'static [&'static str],
    project: &'static str,
    destination: Value,
}

#[tokio::test(flavor = "multi_thread")]
async fn sets_deploy_once_their_projects_allow_it() {
    let bakery = Repository {
        folder: workspace_root().join("tests/data/bakery"),
        url: "https://git.example.com/bakery.git",
        clusters: &[
            ("north", "https://north.example.com"),
            ("south", "https://south.example.com"),
            ("trial", "https://trial.example.com"),
            ("in-cluster", "https://kubernetes.default.svc"),
        ],
        files: &[
            (Kind::AppProject, "projects/ovens.yaml"),
            (Kind::AppProject, "projects/branches.yaml"),
            (Kind::ApplicationSet, "applicationsets/ovens.yaml"),
            (Kind::ApplicationSet, "applicationsets/branches.yaml"),
        ],
        applications: 5,
        denied: &["oven-south"],
        project: "ovens",
        destination: json!({"server": "*", "namespace": "ovens-*"}),
    };
    deploy(&bakery).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn the_guides_sets_deploy_once_their_projects_allow_it() {
    let Some(folder) = skip::shared("showcase") else { return };
    let guide = Repository {
        folder,
        url: "https://github.com/your-org/chatgpt-apps-gitops",
        clusters: &[
            ("us-east", "https://prod-us-east.company.com"),
            ("eu-west", "https://prod-eu-west.company.com"),
            ("staging", "https://staging-us-east.company.com"),
            ("development", "https://dev-cluster.company.com"),
            ("in-cluster", "https://kubernetes.default.svc"),
        ],
        files: &[
            (Kind::AppProject, "projects/chatgpt-apps.yaml"),
            (Kind::AppProject, "projects/chatgpt-tenants.yaml"),
            (Kind::ApplicationSet, "applicationsets/chatgpt-mcp-multi-cluster.yaml"),
            (Kind::ApplicationSet, "applicationsets/chatgpt-tenant-generator.yaml"),
        ],
        applications: 7,
        denied: &["chatgpt-mcp-production-us-east", "chatgpt-mcp-production-eu-west", "chatgpt-mcp-staging-us-east"],
        project: "chatgpt-apps",
        destination: json!({"server": "*", "namespace": "chatgpt-*"}),
    };
    deploy(&guide).await;
}

async fn deploy(repository: &Repository) {
    let fleet = InProcessFleet::start(Duration::from_millis(200)).await.unwrap();
    let result = run(&fleet, repository).await;
    fleet.stop().await;
    result.unwrap();
}

async fn run(fleet: &InProcessFleet, repository: &Repository) -> Result<()> {
    let copy = repository.commit_copy(fleet.folder())?;
    for (number, (name, server)) in (1..).zip(repository.clusters) {
        fleet.join(number, name, server).await?;
    }
    for (kind, file) in repository.files {
        for object in objects(&copy.join(file), (repository.url, &copy))? {
            fleet.create(*kind, &object).await?;
        }
    }
    // The unmodified project denies some Applications, and their conditions name the rule.
    let Repository { applications, denied, project, .. } = repository;
    until_synced(fleet, *applications, &|name| !denied.contains(&name)).await?;
    for name in *denied {
        let found = conditions(&fleet.applications()[*name]);
        ensure!(found.iter().all(|(kind, _)| kind == "InvalidSpecError") && !found.is_empty(), "{name}: {found:?}");
        let sentence = format!("do not match any of the allowed destinations in project '{project}'");
        let command = format!("`windlass proj add-destination {project} ");
        let is_complete = |message: &String| message.contains(&sentence) && message.contains(&command);
        ensure!(found.iter().any(|(_, message)| is_complete(message)), "{name}: {found:?}");
    }
    // Once the project permits the missing destination, all Applications deploy.
    let key = ObjectKey::new(Kind::AppProject, "argocd", *project);
    let mut project = fleet.node.replica.state().object(&key).context("the project")?.value();
    json::set(&mut project, &["spec", "destinations"], json!([repository.destination]));
    fleet.write(Write::Replace { key, part: Part::Main, body: project.to_string(), sealed: None }).await?;
    until_synced(fleet, *applications, &|_| true).await
}

impl Repository {
    fn commit_copy(&self, beside: &Path) -> Result<PathBuf> {
        let copy = beside.join("gitops");
        let run = |program: &str, arguments: &[&str]| -> Result<()> {
            let status = Command::new(program).args(arguments).status()?;
            ensure!(status.success(), "{program} {arguments:?}");
            Ok(())
        };
        let place = copy.display().to_string();
        run("cp", &["-r", &self.folder.display().to_string(), &place])?;
        run("git", &["-C", &place, "init", "-qb", "main"])?;
        run("git", &["-C", &place, "add", "-A"])?;
        run("git", &["-C", &place, "-c", "user.name=t", "-c", "user.email=t@t", "commit", "-qm", "all"])?;
        Ok(copy)
    }
}

/// Parses the objects in a YAML file, with the repository URL replaced by a local path.
fn objects(path: &Path, (url, place): (&str, &Path)) -> Result<Vec<Value>> {
    let text = std::fs::read_to_string(path)?.replace(url, &place.display().to_string());
    let options = yaml::Options { duplicates: yaml::DuplicateKeys::MergeInArgo, ..yaml::Options::default() };
    Ok(yaml::values(text.as_bytes(), &options)?.into_iter().map(|document| document.value).collect())
}

fn conditions(application: &Value) -> Vec<(String, String)> {
    let list = json::at(application, &["status", "conditions"]).and_then(Value::as_array).cloned().unwrap_or_default();
    let text = |condition: &Value, field: &str| json::text(condition, &[field]).to_owned();
    list.iter().map(|condition| (text(condition, "type"), text(condition, "message"))).collect()
}

/// Waits until `count` Applications exist, and those that `wanted` selects are Synced and either Healthy or
/// Progressing.
async fn until_synced(fleet: &InProcessFleet, count: usize, wanted: &dyn Fn(&str) -> bool) -> Result<()> {
    wait_until(WAIT_DEADLINE, "the Applications", async || {
        let applications = fleet.applications();
        ensure!(applications.len() == count, "{:?}", applications.keys());
        for (name, application) in applications.iter().filter(|(name, _)| wanted(name)) {
            let status = |path: [&str; 3]| json::text(application, &path).to_owned();
            let (sync, health) = (status(["status", "sync", "status"]), status(["status", "health", "status"]));
            ensure!(
                sync == "Synced",
                "{name}: {sync}, {health}, {:?}, {}",
                conditions(application),
                application["status"]
            );
            ensure!(health == "Healthy" || health == "Progressing", "{name}: {health}");
        }
        Ok(Some(()))
    })
    .await
}
