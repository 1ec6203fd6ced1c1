//! The demo's Git repository: one application with a Kustomize base and three overlays, created with the `git` binary.

use std::{
    fs,
    path::{Path, PathBuf},
    process::Command,
};

use anyhow::{Context as _, bail};

/// The demo's local Git repository, which has a working tree.
#[derive(Debug)]
pub(super) struct Repository {
    folder: PathBuf,
}

impl Repository {
    /// Creates the repository with its first commit.
    pub(super) fn create(folder: &Path) -> anyhow::Result<Self> {
        let repository = Self { folder: folder.to_owned() };
        for (path, content) in files() {
            let path = folder.join(path);
            if let Some(parent) = path.parent() {
                fs::create_dir_all(parent)?;
            }
            fs::write(&path, content).with_context(|| format!("cannot write {}", path.display()))?;
        }
        repository.git(&["init", "--quiet", "--initial-branch=main"])?;
        repository.git(&["config", "user.name", "Windlass demo"])?;
        repository.git(&["config", "user.email", "demo@windlass.invalid"])?;
        repository.git(&["add", "."])?;
        repository.git(&["commit", "--quiet", "--message", "a shop, painted white"])?;
        Ok(repository)
    }

    /// Commits a change that affects every environment, and returns the commit SHA.
    pub(super) fn change(&self) -> anyhow::Result<String> {
        let path = self.folder.join("base/deployment.yaml");
        let old = fs::read_to_string(&path)?;
        fs::write(&path, old.replace("white", "blue"))?;
        self.git(&["commit", "--quiet", "--all", "--message", "paint the shop blue"])?;
        self.head()
    }

    /// Commits a reference to an image that does not exist, and returns the commit SHA.
    pub(super) fn commit_broken_image(&self) -> anyhow::Result<String> {
        let path = self.folder.join("base/deployment.yaml");
        let old = fs::read_to_string(&path)?;
        fs::write(&path, old.replace("shop:1.0", "shop:bad"))?;
        self.git(&["commit", "--quiet", "--all", "--message", "a newer shop"])?;
        self.head()
    }

    /// Returns the SHA of the latest commit.
    pub(super) fn head(&self) -> anyhow::Result<String> {
        Ok(self.git(&["rev-parse", "HEAD"])?.trim().to_owned())
    }

    /// Returns the repository's `file://` URL for `spec.source.repoURL`.
    pub(super) fn url(&self) -> String {
        format!("file://{}", self.folder.display())
    }

    /// Returns the path of the working tree.
    pub(super) fn folder(&self) -> &Path {
        &self.folder
    }

    fn git(&self, arguments: &[&str]) -> anyhow::Result<String> {
        let output = Command::new("git")
            .args(arguments)
            .current_dir(&self.folder)
            // Ignore the user's Git settings, such as hooks and commit signing.
            .env("GIT_CONFIG_GLOBAL", "/dev/null")
            .env("GIT_CONFIG_SYSTEM", "/dev/null")
            .output()
            .context("cannot run git, which the demo needs to create its repository")?;
        if !output.status.success() {
            bail!("git {}: {}", arguments.join(" "), String::from_utf8_lossy(&output.stderr).trim());
        }
        Ok(String::from_utf8_lossy(&output.stdout).into_owned())
    }
}

/// Returns the first seven characters of a commit SHA.
pub(super) fn short(commit: &str) -> &str {
    commit.get(..7).unwrap_or(commit)
}

fn files() -> Vec<(String, String)> {
    let mut files = vec![
        ("base/deployment.yaml".to_owned(), DEPLOYMENT.to_owned()),
        ("base/service.yaml".to_owned(), SERVICE.to_owned()),
        ("base/kustomization.yaml".to_owned(), BASE.to_owned()),
    ];
    for (environment, replicas) in [("development", 1), ("staging", 2), ("production", 3)] {
        let overlay = OVERLAY.replace("ENVIRONMENT", environment).replace("REPLICAS", &replicas.to_string());
        files.push((format!("overlays/{environment}/kustomization.yaml"), overlay));
    }
    files
}

const DEPLOYMENT: &str = "\
apiVersion: apps/v1
kind: Deployment
metadata:
  name: shop
spec:
  progressDeadlineSeconds: 10
  selector:
    matchLabels:
      app: shop
  template:
    metadata:
      labels:
        app: shop
    spec:
      containers:
        - name: shop
          image: registry.example.com/shop:1.0
          env:
            - name: COLOUR
              value: white
          ports:
            - containerPort: 8080
";

const SERVICE: &str = "\
apiVersion: v1
kind: Service
metadata:
  name: shop
spec:
  selector:
    app: shop
  ports:
    - port: 80
      targetPort: 8080
";

const BASE: &str = "\
apiVersion: kustomize.config.k8s.io/v1beta1
kind: Kustomization
resources:
  - deployment.yaml
  - service.yaml
configMapGenerator:
  - name: shop-settings
    literals:
      - GREETING=welcome
";

const OVERLAY: &str = "\
apiVersion: kustomize.config.k8s.io/v1beta1
kind: Kustomization
namespace: shop
resources:
  - ../../base
labels:
  - pairs:
      environment: ENVIRONMENT
replicas:
  - name: shop
    count: REPLICAS
";
