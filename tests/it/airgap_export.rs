//! Tests `windlass airgap export` against a real hub. The test has the sites' keys, so it can inspect each export.

use std::{
    collections::BTreeMap,
    fs,
    path::{Path, PathBuf},
    process::Stdio,
};

use anyhow::{Context as _, Result, ensure};
use serde_json::json;
use windlass_airgap::{
    export::{Anchor, Export, Refusal, Site, SiteIndex},
    report::SiteReport,
};
use windlass_encryption::AgeKey;
use windlass_model::ids::{Digest, Epoch, Generation};
use windlass_protocol::site_status::SiteInventory;
use windlass_tests::{Binaries, GitRepo, GitServer, WAIT_DEADLINE, Workdir, scenario, wait_until};
use windlass_transport::identity::{KeyMaterial, RootPin};

use crate::fleet::{Hub, automated};

const PASSWORD: &str = "hunter2-of-the-plant";

/// The hub and a directory for the files that are carried.
struct Centre {
    hub: Hub,
    files: Workdir,
}

/// The keys of an air-gapped site.
struct Plant {
    name: &'static str,
    key: KeyMaterial,
    age_key: AgeKey,
    pin: RootPin,
}

impl Centre {
    /// Runs `windlass`, and returns whether it succeeded, with its standard output and standard error.
    async fn try_run(&self, line: &str) -> Result<(bool, String)> {
        let mut command = tokio::process::Command::new(Binaries::locate()?.path("windlass")?);
        command.args(line.split(' ')).env("WINDLASS_KUBECONFIG", &self.hub.kubeconfig);
        command.current_dir(self.files.path()).stdin(Stdio::null()).kill_on_drop(true);
        let output = tokio::time::timeout(WAIT_DEADLINE, command.output()).await.context("windlass hangs")??;
        Ok((output.status.success(), String::from_utf8([output.stdout, output.stderr].concat())?))
    }

    async fn run(&self, line: &str) -> Result<String> {
        let (succeeded, printed) = self.try_run(line).await?;
        ensure!(succeeded, "windlass {line}: {printed}");
        Ok(printed)
    }

    async fn refuses(&self, line: &str, reason: &str) -> Result<()> {
        let (succeeded, printed) = self.try_run(line).await?;
        ensure!(!succeeded && printed.contains(reason), "windlass {line}: {printed}");
        Ok(())
    }

    async fn add(&self, name: &'static str) -> Result<Plant> {
        let printed = self.run(&format!("cluster add {name} --air-gapped --label ring=plants")).await?;
        let pin = printed.split_whitespace().find(|word| word.starts_with("sha256:")).context("no root pin")?;
        Ok(Plant { name, key: KeyMaterial::generate()?, age_key: AgeKey::generate(), pin: pin.parse()? })
    }

    /// Imports a report that confirms the export `imported`, or that requests enrolment.
    async fn report(&self, plant: &Plant, imported: Option<&SiteIndex>) -> Result<()> {
        let mut report = SiteReport {
            cluster: plant.name.to_owned(),
            number: 1,
            recipient: plant.age_key.recipient().to_string(),
            ..SiteReport::default()
        };
        if let Some(index) = imported {
            report.cluster_uid = Some(index.cluster_uid.clone());
            (report.number, report.epoch, report.generation) = (2, index.desired.epoch, index.desired.to);
            report.inventory = SiteInventory::new(index.blobs.keys().copied(), []);
        }
        self.files.write("site.report", report.sign(&plant.key)?)?;
        self.run(&format!("airgap import site.report --key {}", Digest(plant.key.public().digest()))).await.map(drop)
    }

    /// Replaces the previous export with a new one, and returns its directory and the command's output.
    async fn export(&self, flags: &str) -> Result<(PathBuf, String)> {
        let directory = self.files.join("out");
        if directory.exists() {
            fs::remove_dir_all(&directory)?;
        }
        Ok((directory, self.run(&format!("airgap export {flags} -o out")).await?))
    }

    /// Exports a site until its Application is released at `commit`.
    async fn export_at(&self, plant: &Plant, commit: &str) -> Result<SiteIndex> {
        wait_until(WAIT_DEADLINE, "an export of the commit", async || {
            let (index, _) = plant.read(&self.export(&format!("--cluster {}", plant.name)).await?.0)?;
            let released = index.desired.assignments.first().and_then(|assignment| assignment.released.as_ref());
            let is_current = released.is_some_and(|bundle| bundle.revision == commit);
            Ok(is_current.then_some(index))
        })
        .await
    }

    async fn deploy(&self, plant: &Plant, repository: &GitRepo) -> Result<()> {
        let application = json!({
            "apiVersion": "argoproj.io/v1alpha1", "kind": "Application",
            "metadata": {"name": plant.name, "namespace": "argocd"},
            "spec": {
                "project": "default", "source": {"repoURL": repository.url(), "path": "web", "targetRevision": "main"},
                "destination": {"name": plant.name, "namespace": "web"}, "syncPolicy": automated(true, true),
            },
        });
        self.hub.apply(&application).await
    }
}

impl Plant {
    /// Verifies an export as a new site does, and returns the index and the content of its blobs.
    fn read(&self, directory: &Path) -> Result<(SiteIndex, BTreeMap<Digest, String>), Refusal> {
        let site = Site {
            anchor: Anchor::Pin(self.pin),
            agent_key: Digest(self.key.public().digest()),
            cluster: None,
            cluster_uid: None,
            imported: None,
            desired: (Epoch::ZERO, Generation::ZERO),
        };
        let export = Export::open(directory)?;
        let index = SiteIndex::verify(&export.index_for(&site.agent_key, site.cluster)?, &site)?;
        let mut contents = BTreeMap::new();
        for (digest, entry) in &index.blobs {
            let content = entry.open(&export.stored(entry)?, &self.age_key)?;
            contents.insert(*digest, String::from_utf8_lossy(&content).into_owned());
        }
        Ok((index, contents))
    }
}

fn commit(repository: &GitRepo, version: &str) -> Result<String> {
    let map = json!({"apiVersion": "v1", "kind": "ConfigMap", "metadata": {"name": "web"}, "data": {"v": version}});
    let secret =
        json!({"apiVersion": "v1", "kind": "Secret", "metadata": {"name": "db"}, "stringData": {"p": PASSWORD}});
    repository.write("web/map.yaml", &map.to_string())?;
    repository.write("web/secret.yaml", &secret.to_string())?;
    repository.commit_and_push(version)
}

#[test]
fn an_export_has_everything_that_its_sites_have_not_confirmed() -> Result<()> {
    scenario(async {
        let centre = Centre { hub: Hub::start().await?, files: Workdir::new("exports")? };
        let git = GitServer::temporary().await?;
        let repository = git.create("plants")?;
        let first = commit(&repository, "one")?;
        let (north, south, new) = (centre.add("north").await?, centre.add("south").await?, centre.add("new").await?);
        for plant in [&north, &south] {
            centre.report(plant, None).await?;
            centre.deploy(plant, &repository).await?;
        }
        let earlier = centre.export_at(&north, &first).await?;
        centre.export_at(&south, &first).await?;

        let (directory, printed) = centre.export("--selector ring=plants").await?;
        ensure!(printed.contains("skipped cluster 'new'"), "{printed}");
        ensure!(matches!(new.read(&directory), Err(Refusal::Foreign { .. })));
        let ((index, contents), (other, _)) = (north.read(&directory)?, south.read(&directory)?);
        ensure!(index.order > earlier.order && index.omitted.is_empty(), "an earlier export may have been lost");
        ensure!(index.blobs.len() == 3 && index.blobs.values().filter(|entry| entry.encrypted).count() == 1);
        for (digest, entry) in &index.blobs {
            ensure!(entry.encrypted == contents[digest].contains(PASSWORD), "only the Secret is encrypted");
            ensure!(entry.encrypted != (other.blobs[digest] == *entry), "only the Secret is stored for each site");
        }

        centre.report(&north, Some(&index)).await?;
        let update = centre.export_at(&north, &commit(&repository, "two")?).await?;
        ensure!(update.report == 2 && update.omitted.iter().all(|digest| index.blobs.contains_key(digest)));
        ensure!(update.blobs.len() == 2 && update.blobs.values().all(|entry| !entry.encrypted), "{update:?}");
        let (full, _) = north.read(&centre.export("--cluster north --full").await?.0)?;
        ensure!(full.omitted.is_empty() && full.blobs.len() == update.blobs.len() + update.omitted.len());
        Ok(())
    })
}

#[test]
fn exports_are_authorized_audited_and_outlive_rotations_of_the_root() -> Result<()> {
    scenario(async {
        let centre = Centre { hub: Hub::start().await?, files: Workdir::new("exports")? };
        let plant = centre.add("north").await?;
        let export = "airgap export --cluster north -o out";
        centre.refuses(export, "has no agent yet").await?;
        centre.refuses("airgap export --cluster nowhere -o out", "not found").await?;
        centre.refuses("airgap export --selector ring=none -o out", "no enrolled air-gapped cluster").await?;
        centre.report(&plant, None).await?;
        centre.run("cluster set north --air-gapped=false").await?;
        centre.refuses(export, "is not air-gapped").await?;
        centre.run("cluster set north --air-gapped").await?;
        let (_, token) = centre.hub.windlass(&["account", "generate-token", "--account", "guest"]).await?;
        centre.refuses(&format!("{export} --token {}", token.trim()), "permission denied").await?;
        centre.run(export).await?;
        centre.refuses(export, "already exists").await?;
        let audit = centre.run("audit list").await?;
        let is_export = |line: &str| ["export", "Cluster north", "allowed"].iter().all(|word| line.contains(word));
        ensure!(audit.lines().any(is_export), "{audit}");

        let mut roots = plant.read(&centre.files.join("out"))?.0.roots;
        for step in ["hub rotate-root", "hub rotate-root --finish"].repeat(2) {
            centre.run(step).await?;
            // The hub replaces its certificate and the kubeconfig shortly after the command returns.
            roots = wait_until(WAIT_DEADLINE, "an export with the new roots", async || {
                let (index, _) = plant.read(&centre.export("--cluster north").await?.0)?;
                Ok(Some(index.roots).filter(|now| *now != roots))
            })
            .await?;
        }
        Ok(())
    })
}
