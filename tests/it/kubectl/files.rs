//! Applies every file of `tests/data/bakery`, and of the external showcase repository if it is available.

use std::{
    fs,
    path::{Path, PathBuf},
};

use anyhow::{Context as _, Result, ensure};
use windlass_tests::{Binaries, Kubectl, Workdir, scenario, skip, workspace_root};

use super::ensure_contains;
use crate::fleet::Hub;

/// An unreachable URL that replaces the repository URL in the files, so that the hubs make no network requests.
const NOWHERE: &str = "https://127.0.0.1:1/none.git";

struct Repository {
    root: PathBuf,
    url: &'static str,
    folders: &'static [&'static str],
    /// A file and its ApplicationSet with a duplicate `syncPolicy` key. Only the first has `automated`, and kubectl
    /// sends only the second.
    twice: (&'static str, &'static str),
}

/// Applies the files of this project's own sample repository.
pub(super) async fn apply_bakery(kubectl: &Kubectl, kubeconfig: &Path) -> Result<()> {
    let bakery = Repository {
        root: workspace_root().join("tests/data/bakery"),
        url: "https://git.example.com/bakery.git",
        folders: &["config", "projects", "platform", "platform/applications", "applicationsets"],
        twice: ("applicationsets/ovens.yaml", "ovens"),
    };
    apply(&bakery, kubectl, kubeconfig).await
}

#[test]
fn the_files_of_the_showcase_are_applied() -> Result<()> {
    let Some(root) = skip::shared("showcase") else { return Ok(()) };
    let showcase = Repository {
        root,
        url: "https://github.com/your-org/chatgpt-apps-gitops",
        folders: &["config", "projects", "applications", "applicationsets"],
        twice: ("applicationsets/chatgpt-mcp-multi-cluster.as-in-guide.yaml", "chatgpt-mcp-multi-cluster"),
    };
    scenario(async {
        let hub = Hub::start().await?;
        apply(&showcase, &hub.kubectl, &hub.kubeconfig).await
    })
}

/// Applies every file with kubectl's strict validation, and checks that `windlass apply` merges duplicate keys that
/// kubectl drops.
async fn apply(repository: &Repository, kubectl: &Kubectl, kubeconfig: &Path) -> Result<()> {
    let folder = Workdir::new("files")?;
    let files = repository.copy(&folder)?;
    ensure!(files.len() > repository.folders.len(), "only {} files", files.len());
    for file in &files {
        let path = file.to_str().context("the path is not UTF-8")?;
        let said = kubectl.run(&["apply", "--validate=strict", "-f", path]).await?;
        ensure!(["created", "configured", "unchanged"].iter().any(|word| said.contains(word)), "{path}: {said}");
    }
    let (file, set) = repository.twice;
    let file = files.iter().find(|path| path.ends_with(file)).context("the file with two policies")?;
    apply_repeated_key(kubectl, kubeconfig, file.to_str().context("the path is not UTF-8")?, set).await
}

impl Repository {
    /// Copies the YAML files to `to`, with the repository URL replaced by `NOWHERE`. Returns their paths, sorted.
    fn copy(&self, to: &Workdir) -> Result<Vec<PathBuf>> {
        let mut files = Vec::new();
        for folder in self.folders {
            let copies = to.join(folder);
            fs::create_dir_all(&copies)?;
            for entry in fs::read_dir(self.root.join(folder)).with_context(|| format!("list {folder}"))? {
                let path = entry?.path();
                if path.extension().is_some_and(|extension| extension == "yaml") {
                    let copy = copies.join(path.file_name().context("a file without a name")?);
                    fs::write(&copy, fs::read_to_string(&path)?.replace(self.url, NOWHERE))?;
                    files.push(copy);
                }
            }
        }
        files.sort();
        Ok(files)
    }
}

async fn apply_repeated_key(kubectl: &Kubectl, kubeconfig: &Path, path: &str, set: &str) -> Result<()> {
    let policy = ["get", "appset", "-n", "argocd", set, "-o", "jsonpath={.spec.template.spec.syncPolicy}"];
    kubectl.run(&["replace", "--force", "-f", path]).await?;
    let kept = kubectl.run(&policy).await?;
    ensure!(!kept.contains("automated"), "kubectl keeps both keys, the documentation says otherwise: {kept}");
    let windlass = Binaries::locate()?.path("windlass")?;
    let mut command = tokio::process::Command::new(windlass);
    command.arg("--kubeconfig").arg(kubeconfig).args(["apply", "-f", path]);
    let output = command.output().await.context("run windlass apply")?;
    let said = String::from_utf8_lossy(&output.stderr);
    ensure!(output.status.success(), "windlass apply: {said}");
    ensure_contains(&said, "\"syncPolicy\"")?;
    ensure_contains(&said, "merged")?;
    let kept = kubectl.run(&policy).await?;
    ensure_contains(&kept, "automated")?;
    ensure_contains(&kept, "ApplyOutOfSyncOnly=true")
}
