//! The Git repository of the untidy fleet, and its random commits.

use std::collections::BTreeMap;

use anyhow::Result;
use serde_json::{Value, json};
use windlass_test_support::Random;
use windlass_tests::GitRepo;

const FINALIZER: &str = "resources-finalizer.argocd.argoproj.io";
/// The directory of the parent, which has Applications.
pub(super) const CHILDREN: &str = "root";
/// The directory of the ApplicationSet with a policy.
pub(super) const GATED: &str = "shop";

/// The resources that commits add, change and remove in each directory. The name of a resource selects its kind and options.
const DIRECTORIES: [(&str, &[&str]); 10] = [
    ("manual", &["one", "two", "three", "data", "unpruned", "undeleted", "confirmed", "archive"]),
    ("field", &["one", "two", "three", "data", "unpruned"]),
    ("auto", &["one", "two", "data", "unpruned", "undeleted"]),
    ("lazy", &["one", "two", "three", "data", "archive"]),
    (GATED, &["one", "two", "unpruned"]),
    ("blog", &["one", "two", "data", "undeleted"]),
    ("blog-next", &["one", "three"]),
    (CHILDREN, &["kid0", "kid1"]),
    ("kid0", &["one", "data"]),
    ("kid1", &["one", "undeleted"]),
];
/// The resources that stay. A rollout would prune its claim only after a grace period of 30 s.
const PERMANENT: [(&str, &str); 3] = [(GATED, "data"), (CHILDREN, "kid2"), ("kid2", "one")];

pub(super) struct Repository {
    git: GitRepo,
    pub(super) url: String,
    pub(super) head: String,
    /// The value of each resource, by directory and name.
    files: BTreeMap<(&'static str, String), u64>,
    /// The last value that a commit has used.
    serial: u64,
}

impl Repository {
    pub(super) fn new() -> Result<Self> {
        let git = GitRepo::init("unused", String::new())?;
        let url = format!("file://{}", git.path().display());
        let mut repository = Self { git, url, head: String::new(), files: BTreeMap::new(), serial: 0 };
        for (directory, names) in DIRECTORIES {
            // Without these, most prunes would be large ones.
            let fixed = ["base", "common"].iter().filter(|_| directory != CHILDREN);
            names.iter().chain(fixed).try_for_each(|name| repository.put(directory, name))?;
        }
        PERMANENT.iter().try_for_each(|(directory, name)| repository.put(directory, name))?;
        repository.commit()?;
        Ok(repository)
    }

    /// Adds a resource to the working tree, or changes its value.
    pub(super) fn put(&mut self, directory: &'static str, name: &str) -> Result<()> {
        self.serial += 1;
        self.files.insert((directory, name.to_owned()), self.serial);
        self.git.write(&format!("{directory}/{name}.yaml"), &self.manifest(name).to_string())
    }

    pub(super) fn remove(&mut self, directory: &'static str, name: &str) -> Result<()> {
        self.files.remove(&(directory, name.to_owned()));
        self.git.remove(&format!("{directory}/{name}.yaml"))
    }

    /// Adds a file to a directory that cannot be rendered.
    pub(super) fn damage(&self, directory: &str) -> Result<()> {
        self.git.write(&format!("{directory}/damaged.yaml"), "apiVersion: v1\nkind: ConfigMap\nmetadata: {name: [")
    }

    pub(super) fn commit(&mut self) -> Result<()> {
        self.serial += 1;
        // The probe gets a new target with every commit.
        self.git.write("probe/serial.yaml", &crate::plan::config_map("serial", self.serial).to_string())?;
        self.head = self.git.commit("change")?;
        Ok(())
    }

    /// Commits a few random edits, and returns their description.
    pub(super) fn commit_random(&mut self, random: &mut Random) -> Result<String> {
        let mut edits = Vec::new();
        for _ in 0..random.between(2, 6) {
            let (directory, names) = *random.pick(&DIRECTORIES);
            let name = *random.pick(names);
            let is_removed = self.files.contains_key(&(directory, name.to_owned())) && random.chance(60);
            if is_removed { self.remove(directory, name) } else { self.put(directory, name) }?;
            edits.push(format!("{}{directory}/{name}", if is_removed { '-' } else { '+' }));
        }
        self.commit()?;
        Ok(edits.join(" "))
    }

    /// Commits the removal of one ConfigMap from each of these directories.
    pub(super) fn commit_removals(&mut self, directories: &[String]) -> Result<String> {
        let mut edits = Vec::new();
        for (directory, names) in DIRECTORIES.into_iter().filter(|(name, _)| directories.iter().any(|it| it == name)) {
            if let Some(name) = names.iter().find(|name| self.files.contains_key(&(directory, (**name).to_owned()))) {
                self.remove(directory, name)?;
                edits.push(format!("-{directory}/{name}"));
            }
        }
        self.commit()?;
        Ok(edits.join(" "))
    }

    /// Replaces the ConfigMap that the last failing commit has added, and returns the name of the new one.
    pub(super) fn add_risky_resource(&mut self) -> Result<String> {
        if let Some((_, name)) = self.files.keys().find(|(_, name)| name.starts_with("risky")).cloned() {
            self.remove(GATED, &name)?;
        }
        let name = format!("risky{}", self.serial);
        self.put(GATED, &name)?;
        Ok(name)
    }

    /// Returns an Application that deploys the directory `name` to the namespace `name`.
    pub(super) fn application(&self, name: &str, cluster: &str, automated: Option<Value>) -> Value {
        let mut policy = json!({"retry": {"limit": 0}});
        automated.into_iter().for_each(|automated| policy["automated"] = automated);
        json!({
            "apiVersion": "argoproj.io/v1alpha1", "kind": "Application",
            "metadata": {"name": name, "finalizers": [FINALIZER], "labels": {"team": name}},
            "spec": {
                "project": "default", "source": {"repoURL": self.url, "path": name, "targetRevision": "main"},
                "destination": {"name": cluster, "namespace": name}, "syncPolicy": policy,
            },
        })
    }

    fn manifest(&self, name: &str) -> Value {
        if name.starts_with("kid") {
            return self.application(name, "south", Some(json!({"prune": true})));
        }
        let mut manifest = match name {
            "data" | "archive" => json!({
                "apiVersion": "v1", "kind": "PersistentVolumeClaim", "metadata": {"name": name},
                "spec": {"accessModes": ["ReadWriteOnce"], "resources": {"requests": {"storage": "1Gi"}}},
            }),
            _ => crate::plan::config_map(name, self.serial),
        };
        let options = match name {
            "unpruned" => "Prune=false",
            "undeleted" => "Delete=false",
            "archive" => "Prune=false,Delete=false",
            "confirmed" => "Prune=confirm",
            _ => return manifest,
        };
        manifest["metadata"]["annotations"] = json!({"argocd.argoproj.io/sync-options": options});
        manifest
    }
}
