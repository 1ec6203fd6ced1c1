//! Tests the life of an air-gapped site against a real API server.

use anyhow::{Result, ensure};
use base64::{Engine as _, engine::general_purpose::STANDARD};
use windlass_tests::{Binaries, ControlPlane, WAIT_DEADLINE, scenario, wait_until};

use super::{Centre, PASSWORD, Plant, text};
use crate::fleet::{ObjectReader, revision, same};

struct Trip {
    centre: Centre,
    plant: Plant,
    plane: ControlPlane,
    look: ObjectReader,
}

impl Trip {
    async fn start_agent(&mut self, flags: &[&str]) -> Result<()> {
        let kubeconfig = self.plane.kubeconfig();
        self.plant.start(&[&["--kubeconfig", text(&kubeconfig)?][..], flags].concat()).await
    }

    async fn deployed(&self, version: &str) -> Result<()> {
        self.look.until("configmaps", "web", "web", |map| same(map, "/data/v", version)).await.map(drop)
    }

    async fn enrols_and_deploys(&mut self, commit: &str) -> Result<()> {
        self.start_agent(&["--air-gapped"]).await?;
        let (export, _) = self.centre.export(&self.plant, "first", commit).await?;
        let diff = self.plant.import(&export, &["--dry-run"]).await?;
        ensure!(diff.contains("+  v: one") && diff.contains("Secret db") && !diff.contains(PASSWORD), "{diff}");
        // After a dry run that had imported anything, this would be refused as replayed.
        self.plant.import(&export, &[]).await?;
        self.deployed("one").await?;
        self.look.until("secrets", "web", "db", |it| same(it, "/data/p", STANDARD.encode(PASSWORD))).await?;
        self.centre.await_synced(&self.plant, commit).await
    }

    async fn updates_after_a_lost_export(&mut self) -> Result<()> {
        let (lost, _) = self.centre.export(&self.plant, "lost", &self.centre.commit("two")?).await?;
        let commit = self.centre.commit("three")?;
        let (export, index) = self.centre.export(&self.plant, "third", &commit).await?;
        ensure!(index.blobs.values().all(|blob| !blob.encrypted), "the confirmed Secret was exported again");
        // `env` relays the command as `kubectl exec` does, with no shell and no access to the export.
        let via = format!("env -C / PATH='{}'", Binaries::locate()?.dir().display());
        let diff = self.plant.import(&export, &["--dry-run", "--via", &via]).await?;
        ensure!(diff.contains("-  v: one\n+  v: three") && !diff.contains("Secret"), "{diff}");
        self.plant.import(&export, &["--via", &via]).await?;
        self.deployed("three").await?;
        self.plant.refuses(&lost, &[], "older").await?;
        self.plant.refuses(&export, &[], "replayed").await?;

        self.start_agent(&["--air-gapped"]).await?;
        self.plane.kubectl(&["delete", "configmap", "web", "-n", "web"]).await?;
        self.deployed("three").await?;
        self.centre.await_synced(&self.plant, &commit).await
    }

    async fn switches_modes_without_a_sync(&mut self) -> Result<()> {
        let secret = revision(&self.look.get("secrets", "web", "db").await?);
        let (before_link, _) = self.centre.export_when(&self.plant, "before-link", &[], |_| true).await?;
        self.centre.run(&["cluster", "set", "north", "--air-gapped=false"]).await?;
        self.start_agent(&[]).await?;
        self.centre.hub.connected("north").await?;
        let commit = self.centre.commit("four")?;
        self.centre.hub.settled("north", &commit).await?;
        self.plant.refuses(&before_link, &[], "older").await?;

        self.centre.run(&["cluster", "set", "north", "--air-gapped"]).await?;
        self.plant.stop().await?;
        let commit = self.centre.commit("five")?;
        let (export, _) = self.centre.export(&self.plant, "fifth", &commit).await?;
        ensure!(self.plant.import(&export, &[]).await?.contains("Start the agent"));
        self.start_agent(&["--air-gapped"]).await?;
        self.deployed("five").await?;
        self.centre.await_synced(&self.plant, &commit).await?;
        ensure!(revision(&self.look.get("secrets", "web", "db").await?) == secret, "the Secret was written again");
        Ok(())
    }

    async fn deletes_the_application(&self) -> Result<()> {
        let Self { centre, plant, look, .. } = self;
        centre.hub.kubectl.run(&["delete", "applications.argoproj.io", "north", "--wait=false"]).await?;
        let listed = centre.run(&["airgap", "export", "--cluster", "north", "-o", "listed"]).await?;
        ensure!(listed.contains("deletes the Application argocd/north with its resources"), "{listed}");
        ensure!(centre.run(&["app", "undelete", "north"]).await.is_err(), "an exported deletion was cancelled");
        let (export, _) = centre.export_when(plant, "last", &[], |index| !index.desired.tombstones.is_empty()).await?;
        let printed = plant.import(&export, &[]).await?;
        ensure!(printed.contains("argocd/north: deleted with its resources"), "{printed}");
        look.until_gone("configmaps", "web", "web").await?;
        wait_until(WAIT_DEADLINE, "a report of the deletion", async || {
            centre.carry_report(plant, &[]).await?;
            Ok(centre.hub.look.find("applications", "argocd", "north").await?.is_none().then_some(()))
        })
        .await
    }
}

#[test]
fn a_site_is_managed_through_files_and_can_switch_modes() -> Result<()> {
    scenario(async {
        let (plane, centre) = tokio::try_join!(Box::pin(ControlPlane::start("north")), Box::pin(Centre::start()))?;
        let commit = centre.commit("one")?;
        let plant = centre.enrol("north").await?;
        let mut trip = Trip { centre, plant, look: ObjectReader::new(plane.client()), plane };
        Box::pin(trip.enrols_and_deploys(&commit)).await?;
        Box::pin(trip.updates_after_a_lost_export()).await?;
        Box::pin(trip.switches_modes_without_a_sync()).await?;
        Box::pin(trip.deletes_the_application()).await
    })
}

#[test]
fn a_connected_agent_publishes_its_age_key_and_accepts_an_export() -> Result<()> {
    scenario(async {
        let centre = Centre::start().await?;
        let join = centre.hub.add_cluster("south", "https://south.example").await?;
        let mut plant = Plant { name: "south".to_owned(), agent: None, folder: windlass_tests::Workdir::new("south")? };
        let hubs = join.hubs.join(",");
        plant
            .start(&["--cluster", "embedded", "--hub", &hubs, "--token", &join.token, "--root-pin", &join.pin])
            .await?;
        let recipient = plant.run(&["recipient"]).await?;
        let has_key = |cluster: &serde_json::Value| same(cluster, "/status/recipient", recipient.trim());
        let cluster = centre.hub.look.until("clusters", "", "south", has_key).await?;
        same(&cluster, "/status/facts/recipient", serde_json::Value::Null)?;

        centre.run(&["cluster", "set", "south", "--air-gapped"]).await?;
        // The session may deliver a newer generation between the export and the import.
        wait_until(WAIT_DEADLINE, "an import during a session", async || {
            let (export, _) = centre.export_when(&plant, "out", &[], |_| true).await?;
            plant.import(&export, &[]).await.map(Some)
        })
        .await?;
        wait_until(WAIT_DEADLINE, "a new session after the import", async || {
            let log = plant.agent.as_ref().map(windlass_tests::Process::log).transpose()?.unwrap_or_default();
            let after = log.split_once("desired state from an export").map(|(_, after)| after);
            Ok(after.is_some_and(|after| after.contains("connected to the hub")).then_some(()))
        })
        .await
    })
}
