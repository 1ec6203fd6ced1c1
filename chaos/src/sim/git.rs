//! A simulated Git repository and a trivial renderer. The resulting bundles use the real index, blob and digest
//! formats.

use std::{collections::BTreeMap, sync::Arc};

use serde_json::{Value, json};
use windlass_formats::json;
use windlass_model::{
    ids::Digest,
    manifest::{self, ResourceKey},
};
use windlass_protocol::{
    codec,
    message::{BundleIndex, BundleRef, ResourceRef},
    session::BLOB_BYTES_MAX,
};
use windlass_test_support::Random;

/// The maximum number of extra manifests in a directory. It is low enough that the deletion safeguard never blocks a
/// prune.
const MANIFESTS_MAX: u64 = 4;

/// The `spec` field that marks a simulated Deployment whose pods crash.
pub(crate) const CRASHES: &str = "crashes";
/// The `spec` field that marks a simulated Deployment whose pods are healthy but return errors.
pub(crate) const ERRS: &str = "errs";

/// The kind of the simulated data.
pub(crate) const CLAIM_KIND: &str = "PersistentVolumeClaim";
/// The names of the claims and of the Secret in a directory that has data.
const CLAIMS: [&str; 2] = ["data0", "data1"];
const SECRET: &str = "key";

/// The simulated Git repository that all Applications use.
#[derive(Debug, Default)]
pub(crate) struct Git {
    /// The full tree of each commit, oldest first.
    commits: Vec<Arc<BTreeMap<String, Directory>>>,
    /// Whether new directories have claims and a Secret.
    has_data: bool,
}

/// A directory of plain manifests.
#[derive(Clone, Debug, Default, PartialEq)]
pub(crate) struct Directory {
    pub(crate) manifests: BTreeMap<String, Value>,
    /// Whether rendering the directory fails with a syntax error.
    pub(crate) broken: bool,
}

/// A rendered bundle with its content.
#[derive(Clone, Debug)]
pub(crate) struct Rendered {
    pub(crate) bundle: BundleRef,
    pub(crate) blobs: Vec<(Digest, Arc<Vec<u8>>)>,
    pub(crate) kinds: Vec<windlass_model::kinds::ManifestKind>,
    /// Whether the bundle's Deployment never becomes available.
    pub(crate) crashes: bool,
}

impl Git {
    pub(crate) fn new(has_data: bool) -> Self {
        Self { commits: vec![Arc::new(BTreeMap::new())], has_data }
    }

    /// Returns the index of the latest commit.
    pub(crate) fn head(&self) -> usize {
        self.commits.len().saturating_sub(1)
    }

    pub(crate) fn tree(&self, commit: usize) -> Option<&Arc<BTreeMap<String, Directory>>> {
        self.commits.get(commit)
    }

    fn commit(&mut self, change: impl FnOnce(&mut BTreeMap<String, Directory>)) {
        let mut tree = self.commits.last().map(|tree| (**tree).clone()).unwrap_or_default();
        change(&mut tree);
        self.commits.push(Arc::new(tree));
    }

    /// Commits a directory with default manifests at `path`, unless it already exists.
    pub(crate) fn ensure(&mut self, path: &str) {
        if self.commits.last().is_some_and(|tree| tree.contains_key(path)) {
            return;
        }
        let data = if self.has_data { [CLAIMS.as_slice(), &[SECRET]].concat() } else { Vec::new() };
        self.add_directory(path, &[["a", "web"].as_slice(), &data].concat());
    }

    /// Commits a directory that has a Secret, and no claim.
    pub(crate) fn add_secret(&mut self, path: &str) {
        self.add_directory(path, &["a", "web", SECRET]);
    }

    fn add_directory(&mut self, path: &str, names: &[&str]) {
        let commit = self.commits.len();
        self.commit(|tree| {
            let mut directory = Directory::default();
            for &name in names {
                directory.manifests.insert(name.to_owned(), manifest_of(path, name, commit));
            }
            tree.insert(path.to_owned(), directory);
        });
    }

    /// Commits a random change that adds, updates or removes a manifest, or breaks a directory. Returns a description
    /// for the trace.
    pub(crate) fn change(&mut self, random: &mut Random) -> String {
        let paths: Vec<String> = self.commits.last().map(|tree| tree.keys().cloned().collect()).unwrap_or_default();
        let Some(path) = random.try_pick(&paths).cloned() else { return "nothing to change".to_owned() };
        let (commit, dice, name) = (self.commits.len(), random.below_u64(10), random.below_u64(MANIFESTS_MAX));
        let name = format!("m{name}");
        let mut what = String::new();
        self.commit(|tree| {
            let Some(directory) = tree.get_mut(&path) else { return };
            directory.broken = dice == 0;
            what = match dice {
                0 => format!("breaks {path}"),
                1..=3 if directory.manifests.len() > 2 => {
                    let name =
                        directory.manifests.keys().find(|name| name.starts_with('m')).cloned().unwrap_or_default();
                    directory.manifests.remove(&name);
                    format!("removes {name} from {path}")
                }
                1..=6 => {
                    directory.manifests.insert(name.clone(), manifest_of(&path, &name, commit));
                    format!("sets {name} in {path}")
                }
                _ => {
                    let web = manifest_of(&path, "web", commit);
                    directory.manifests.insert("web".to_owned(), web);
                    format!("sets web in {path}")
                }
            };
        });
        what
    }

    /// Commits the removal of a claim from a random directory, and returns the claim's name if it had one.
    pub(crate) fn remove_claim(&mut self, random: &mut Random) -> Option<String> {
        let mut removed = None;
        self.edit_some_directory(random, |directory| {
            removed = CLAIMS.iter().find_map(|name| directory.manifests.remove(*name));
        });
        removed.map(|claim| ResourceKey::of(&claim).name)
    }

    /// Commits a syntax error to a random directory, or fixes the one that it has.
    pub(crate) fn break_or_fix(&mut self, random: &mut Random) {
        self.edit_some_directory(random, |directory| directory.broken = !directory.broken);
    }

    fn edit_some_directory(&mut self, random: &mut Random, edit: impl FnOnce(&mut Directory)) {
        let paths: Vec<String> = self.commits.last().map(|tree| tree.keys().cloned().collect()).unwrap_or_default();
        let Some(path) = random.try_pick(&paths) else { return };
        self.commit(|tree| {
            if let Some(directory) = tree.get_mut(path) {
                edit(directory);
            }
        });
    }

    /// Commits a change to every manifest and fixes all broken directories.
    pub(crate) fn renew(&mut self) {
        let commit = self.commits.len();
        self.commit(|tree| {
            for (path, directory) in tree {
                directory.broken = false;
                for (name, manifest) in &mut directory.manifests {
                    *manifest = manifest_of(path, name, commit);
                    // A value that a user has rolled back would stay out, so use one that no other commit has.
                    if name == "web" {
                        json::set(manifest, &["spec", "replicas"], json!(4));
                    }
                }
            }
        });
    }

    /// Commits a new Deployment in every directory under the prefixes in `below`. `flaw` is an optional `spec` field
    /// that makes those under the first prefix faulty.
    pub(crate) fn release(&mut self, below: &[&str], flaw: Option<&str>) {
        let commit = self.commits.len();
        self.commit(|tree| {
            for (path, directory) in tree.iter_mut().filter(|(path, _)| below.iter().any(|it| path.starts_with(it))) {
                let mut web = manifest_of(path, "web", commit);
                if let Some(flaw) = flaw.filter(|_| below.first().is_some_and(|first| path.starts_with(first))) {
                    json::set(&mut web, &["spec", flaw], json!(true));
                }
                directory.manifests.insert("web".to_owned(), web);
            }
        });
    }

    /// Renders a directory at a commit.
    pub(crate) fn render(&self, commit: usize, path: &str) -> Result<Rendered, String> {
        let directory = self.directory(commit, path)?;
        if directory.broken {
            return Err(format!("{path}/web.yaml:3: mapping values are not allowed here"));
        }
        Self::bundle(commit, directory)
    }

    /// Renders a broken directory without its claims. This is the planted bug `SkipsBrokenFiles`.
    pub(crate) fn render_leniently(&self, commit: usize, path: &str) -> Result<Rendered, String> {
        let mut directory = self.directory(commit, path)?.clone();
        if directory.broken {
            directory.manifests.retain(|name, _| !CLAIMS.contains(&name.as_str()));
        }
        Self::bundle(commit, &directory)
    }

    fn directory(&self, commit: usize, path: &str) -> Result<&Directory, String> {
        let tree = self.commits.get(commit).ok_or_else(|| format!("there is no commit {commit}"))?;
        tree.get(path).ok_or_else(|| format!("{path}: no such directory at commit {commit}"))
    }

    fn bundle(commit: usize, directory: &Directory) -> Result<Rendered, String> {
        let (mut resources, mut blobs, mut kinds) = (Vec::new(), Vec::new(), Vec::new());
        for manifest in directory.manifests.values() {
            let content = manifest::canonical(manifest);
            let (digest, key) = (Digest::of(&content), ResourceKey::of(manifest));
            kinds.extend(windlass_model::kinds::ManifestKind::of_all(std::slice::from_ref(manifest)));
            let size = u32::try_from(content.len()).map_err(|error| error.to_string())?;
            resources.push(ResourceRef { key, digest, size, sealed: false });
            blobs.push((digest, Arc::new(content)));
        }
        let index =
            codec::to_bytes(&BundleIndex::V1 { resources }, BLOB_BYTES_MAX).map_err(|error| error.to_string())?;
        let digest = Digest::of(&index);
        blobs.push((digest, Arc::new(index)));
        let crashes = directory.manifests.values().any(|manifest| json::at(manifest, &["spec", CRASHES]).is_some());
        Ok(Rendered { crashes, bundle: BundleRef::new(digest, format!("{commit:040x}")), blobs, kinds })
    }
}

/// Returns a manifest that differs for each commit: a Deployment for the name `web`, a claim or a Secret for their names,
/// and otherwise a ConfigMap.
fn manifest_of(path: &str, name: &str, commit: usize) -> Value {
    let object = format!("{}-{name}", path.replace('/', "-"));
    let labelled = json!({"name": object, "labels": {"commit": format!("c{commit}")}});
    if CLAIMS.contains(&name) {
        return json!({
            "apiVersion": "v1", "kind": CLAIM_KIND, "metadata": labelled,
            "spec": {"accessModes": ["ReadWriteOnce"], "resources": {"requests": {"storage": "1Gi"}}},
        });
    }
    if name == SECRET {
        return json!({"apiVersion": "v1", "kind": "Secret", "metadata": labelled, "data": {"password": "c2lt"}});
    }
    if name == "web" {
        let replicas = 1 + commit % 3;
        return json!({
            "apiVersion": "apps/v1", "kind": "Deployment", "metadata": {"name": object},
            "spec": {
                "replicas": replicas,
                "template": {"metadata": {"labels": {"app": object, "commit": format!("c{commit}")}}},
            },
        });
    }
    json!({
        "apiVersion": "v1", "kind": "ConfigMap", "metadata": {"name": object},
        "data": {"commit": commit.to_string(), format!("only-{}", commit % 3): "x"},
    })
}
