//! Tests the keys of a kit: from its installation, through the enrolment of the agent's own keys, to its revocation.

use windlass_tests::{Binaries, WAIT_DEADLINE, Workdir, wait_until};

use super::*;
use crate::airgap::{Plant, output};

fn field<'a>(printed: &'a str, name: &str) -> Result<&'a str> {
    printed.lines().find_map(|line| line.strip_prefix(name)).map(str::trim).with_context(|| format!("no {name}"))
}

fn ensure_refused(result: Result<String>, reason: &str) -> Result<()> {
    let message = result.map_err(|error| format!("{error:#}"));
    ensure!(message.as_ref().is_err_and(|message| message.contains(reason)), "expected {reason:?}: {message:?}");
    Ok(())
}

/// Installs the kit in `drive` on a new host. Returns the site and its agent's key.
async fn install(centre: &Centre, plane: &ControlPlane, host: &str) -> Result<(Plant, String)> {
    let plant = Plant { name: "north".to_owned(), agent: None, folder: Workdir::new(host)? };
    let binary = Binaries::locate()?.path("windlass-agent")?;
    let command = |flags: &[&str]| {
        let mut command = tokio::process::Command::new(&binary);
        command.args(["install", "drive", "--passphrase-file", "passphrase", "--listen-registry", "127.0.0.1:0"]);
        command.arg("--kubeconfig").arg(plane.kubeconfig()).arg("--prefix").arg(plant.folder.path());
        command.arg("--data").arg(plant.folder.join("data")).args(flags).current_dir(centre.files.path());
        command
    };
    let planned = output(command(&["--dry-run"])).await?;
    ensure!(planned.contains("new, at revision") && planned.contains("is valid"), "{planned}");
    ensure!(fs::read_dir(plant.folder.path())?.next().is_none(), "the dry run has left files");
    let printed = output(command(&[])).await?;
    ensure!(printed.contains("No service was installed or started"), "{printed}");
    ensure!(printed.contains("Created the ServiceAccount"), "{printed}");
    Ok((plant, field(&printed, "Agent key:")?.to_owned()))
}

async fn enrol(centre: &Centre, plant: &Plant, flags: &[&str]) -> Result<String> {
    plant.run(&["report", "-o", text(&centre.files.join("report"))?]).await?;
    centre.run(&[&["airgap", "import", "report"][..], flags].concat()).await
}

async fn write_kit(centre: &Centre, flags: &[&str]) -> Result<String> {
    let kit = ["airgap", "kit", "--cluster", "north", "--agent-binary", "binary", "--key-group", "plants=plants.key"];
    let printed = centre.run(&[&kit[..], flags].concat()).await?;
    fs::write(centre.files.join("passphrase"), field(&printed, "Passphrase:")?)?;
    Ok(printed)
}

/// Creates the Cluster, an Application with a SOPS file of the group `plants`, and the kit. Returns the commit.
async fn create_kit(centre: &Centre, sops: &Sops) -> Result<String> {
    centre.add_cluster("north").await?;
    centre.run(&["key-group", "create", "plants", "--key-file", "plants.key"]).await?;
    set_project(&centre.hub, "default", json!({"windlass.io/sops-keys": "group:plants"})).await?;
    let config = centre.run(&["key-group", "recipients", "plants"]).await?;
    centre.repository.write("web/sops.yaml", &sops.encrypt_with(&config, "a.enc.yaml", secret("db", "one", ""))?)?;
    let plain = json!({"apiVersion": "v1", "kind": "Secret", "metadata": {"name": "plain"}, "stringData": {"a": "b"}});
    centre.repository.write("web/plain.yaml", &plain.to_string())?;
    let commit = centre.repository.commit_and_push("encrypt")?;
    centre.deploy("north").await?;
    wait_until(WAIT_DEADLINE, "the rendered commit", async || {
        let application = centre.hub.look.get("applications", "argocd", "north").await?;
        Ok(application["status"].to_string().contains(&commit).then_some(()))
    })
    .await?;
    // The command copies the binary and never runs it.
    fs::write(centre.files.join("binary"), b"\x7fELF WINDLASS_AGENT_LISTEN_REGISTRY _default/hosts.toml")?;
    write_kit(centre, &["-o", "drive"]).await?;
    ensure_refused(write_kit(centre, &["-o", "second"]).await, "already has the kit")?;
    Ok(commit)
}

/// Gives the CLI the record that it has after it revoked the pending kit on a hub that was then reverted.
async fn refuses_a_kit_whose_revocation_is_lost(centre: &Centre) -> Result<()> {
    let kit = centre.hub.kubectl.run(&["get", "--raw", "/apis/windlass.io/v1alpha1/clusters/north/kit"]).await?;
    let kit: Value = serde_json::from_str(&kit)?;
    let record = centre.files.join("state/windlass/revocations/kits");
    let record = record.join(format!("north_{}", json::text(&kit, &["status", "id"])));
    fs::write(&record, "")?;
    for command in [&["key-group", "list"][..], &["airgap", "export", "--cluster", "north", "-o", "refused"]] {
        ensure_refused(centre.run(command).await, "has lost your revocation")?;
    }
    Ok(fs::remove_file(record)?)
}

/// The pending kit looks the same as one that another machine revoked before the hub was reverted.
async fn gives_a_pending_kit_nothing_unasked(centre: &Centre) -> Result<()> {
    ensure_refused(centre.run(&["airgap", "export", "--cluster", "north", "-o", "unasked"]).await, "--to-kit")?;
    let keys = fs::read(centre.files.join("plants.key"))?;
    centre.run(&["key-group", "rotate", "plants", "--key-file", "plants.key", "--dry-run"]).await?;
    ensure!(fs::read(centre.files.join("plants.key"))? == keys, "the dry run has rotated the key");
    ensure_refused(centre.run(&["key-group", "rotate", "plants", "--key-file", "plants.key"]).await, "were skipped")?;
    ensure!(centre.run(&["key-group", "list"]).await?.contains("north (outdated)"));
    Ok(())
}

#[test]
fn a_kit_enrols_one_agent_which_keeps_its_key_only_while_it_is_needed() -> Result<()> {
    let Some(sops) = Sops::locate()? else { return Ok(()) };
    scenario(async {
        let (plane, centre) = tokio::try_join!(Box::pin(ControlPlane::start("north")), Box::pin(Centre::start()))?;
        let commit = Box::pin(create_kit(&centre, &sops)).await?;
        let (mut plant, key) = install(&centre, &plane, "first").await?;
        let (copy, copied_key) = install(&centre, &plane, "copy").await?;
        plant.start(&["--config", text(&plant.folder.join("etc/windlass/agent.toml"))?]).await?;
        has_password(&ObjectReader::new(plane.client()), "web", "one").await?;

        ensure_refused(centre.run(&["cluster", "set", "north", "--air-gapped=false"]).await, "has not enrolled")?;
        ensure_refused(enrol(&centre, &plant, &[]).await, "--key")?;
        enrol(&centre, &plant, &["--key", &key]).await?;
        ensure_refused(enrol(&centre, &copy, &["--key", &copied_key]).await, "already enrolled with the kit")?;

        let has_kit_key = || fs::read_to_string(plant.folder.join("data/kit.json")).map(|it| it.contains("AGE-SECRET"));
        plant.import(&centre.export(&plant, "early", &commit).await?.0, &[]).await?;
        ensure!(has_kit_key()?, "the group's keys are still encrypted to the kit");
        centre.run(&["key-group", "add", "plants", "north", "--key-file", "plants.key"]).await?;
        let own = centre.export(&plant, "own", &commit).await?.0;
        ensure!(plant.import(&own, &["--dry-run"]).await?.contains("would delete the kit's age key") && has_kit_key()?);
        plant.import(&own, &[]).await?;
        ensure!(!has_kit_key()?, "the agent has kept the kit's key");

        centre.run(&["airgap", "revoke-kit", "--cluster", "north"]).await?;
        ensure!(centre.run(&["key-group", "list"]).await?.contains("RotationDue"));
        ensure_refused(enrol(&centre, &copy, &["--key", &copied_key, "--replace-agent"]).await, "revoked")?;
        centre.await_synced(&plant, &commit).await?;

        // The Lease of the first agent must not make its successor discard the new kit.
        plant.stop().await?;
        fs::remove_dir_all(centre.files.join("drive"))?;
        write_kit(&centre, &["-o", "drive", "--replace-agent"]).await?;
        refuses_a_kit_whose_revocation_is_lost(&centre).await?;
        Box::pin(gives_a_pending_kit_nothing_unasked(&centre)).await?;
        let (mut successor, key) = install(&centre, &plane, "successor").await?;
        successor.start(&["--config", text(&successor.folder.join("etc/windlass/agent.toml"))?]).await?;
        enrol(&centre, &successor, &["--key", &key]).await?;
        centre.await_synced(&successor, &commit).await
    })
}
