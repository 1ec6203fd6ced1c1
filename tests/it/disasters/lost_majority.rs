//! Follows the runbook "Most hubs are lost", and tries its safeguards.

use std::{fs, path::PathBuf};

use anyhow::{Context as _, Result, ensure};
use windlass_chaos::cluster::{
    fleet::{Delivery, Site},
    group::Group,
};
use windlass_formats::json;
use windlass_tests::{WAIT_DEADLINE, scenario, wait_until};

use super::{Runbook, create_secret, expect_secret};
use crate::{backup::run, fleet::group};

const HEADING: &str = "Most hubs are lost";
const SHOWN_CODE: &str = "5f1c0e6a9b7d4c2e8a3f6b1d0c9e7a42/2";
/// The index of the surviving hub. It is not the hub that created the root certificate.
const SURVIVOR: usize = 1;
const LOST: [usize; 2] = [0, 2];

#[test]
fn the_survivor_keeps_every_write_and_stops_the_old_hubs() -> Result<()> {
    scenario(async {
        let mut group = group(3).await?;
        let delivery = Delivery::new(&group, "green")?;
        let site = Site::join(&group, "edge").await?;
        delivery.deliver(&group, &site, "green").await?;
        let mut runbook = Runbook::read(HEADING, &group, SURVIVOR, &copy_kubeconfig(&group)?)?;
        let before = group.api().status(SURVIVOR).await?;
        let code = format!("{}/2", json::text(&before, &["clusterId"]));
        runbook.set(SHOWN_CODE, &code);
        is_refused_while_hubs_run(&mut group, &runbook).await?;

        // With one hub down, a write is acknowledged only once the survivor has it. The survivor is killed before the
        // next entry would record on its disk that the write is committed.
        group.kill(2)?;
        create_secret(&group, "last").await?;
        group.kill(SURVIVOR)?;
        group.kill(0)?;

        let shown = runbook.run(1, "").await?.failed("nothing was changed")?;
        ensure!(shown.contains(&format!("--confirm {code}")), "{shown}");
        for line in runbook.blocks("text").concat().lines() {
            let label = line.trim_start().split("  ").next().unwrap_or_default();
            ensure!(shown.lines().any(|line| line.starts_with(label)), "{label:?} is not in {shown}");
        }
        runbook.run(2, "").await?.succeeded("last write     20")?;
        runbook.run(2, "").await?.succeeded("already been recovered")?;
        group.restart(SURVIVOR)?;
        group.ready(SURVIVOR).await?;
        runbook.run(3, "").await?.succeeded("Leader")?;
        expect_secret(&group, SURVIVOR, "last").await?;
        site.connected(&group, Some(0)).await?;
        // A commit that arrives before the Application has continued would wait for a resume.
        let kubeconfig = group.data(SURVIVOR).join("admin.kubeconfig");
        let review = async || run("windlass", &kubeconfig, &["recovery", "review"])?.expect_success().map(Some);
        wait_until(WAIT_DEADLINE, "the Application to continue", review).await?;
        delivery.commit("blue")?;
        delivery.settled(&group, &site, "blue").await?;
        site.stop().await?;

        old_hubs_stop(&mut group).await?;
        fs::remove_dir_all(group.data(0))?;
        group.join(0, SURVIVOR).await?;
        expect_secret(&group, 0, "last").await
    })
}

/// Gives the survivor a copy of the admin kubeconfig that names the survivor, and returns its path.
fn copy_kubeconfig(group: &Group) -> Result<PathBuf> {
    let (addresses, path) = (group.agents(), group.data(SURVIVOR).join("admin.kubeconfig"));
    let kubeconfig = fs::read_to_string(group.data(0).join("admin.kubeconfig"))?;
    fs::write(&path, kubeconfig.replace(&addresses[0], &addresses[SURVIVOR]))?;
    Ok(path)
}

async fn is_refused_while_hubs_run(group: &mut Group, runbook: &Runbook) -> Result<()> {
    let shown = runbook.run(1, "").await?.failed("other hubs respond")?;
    ensure!(!shown.contains("--confirm"), "a code is offered: {shown}");
    runbook.run(2, "").await?.failed("stop the hub first")?;
    group.terminate(SURVIVOR).await?;
    runbook.run(2, "").await?.failed("other hubs respond")?;
    group.restart(SURVIVOR)?;
    group.all_ready().await
}

/// Starts the lost hubs, which are a majority of the old hub cluster, first with and then without the recovered hub.
async fn old_hubs_stop(group: &mut Group) -> Result<()> {
    for is_survivor_running in [true, false] {
        if !is_survivor_running {
            group.terminate(SURVIVOR).await?;
        }
        LOST.into_iter().try_for_each(|hub| group.restart(hub))?;
        for hub in LOST {
            wait_until(WAIT_DEADLINE, "an old hub to exit", async || Ok((!group.is_running(hub)?).then_some(())))
                .await?;
            let log = group.log(hub)?;
            ensure!(log.contains("error: this hub's hub cluster has been replaced"), "{log}");
        }
    }
    group.restart(SURVIVOR)?;
    group.ready(SURVIVOR).await
}

#[test]
fn a_recovery_needs_its_own_code_and_can_replace_the_admin_token() -> Result<()> {
    scenario(async {
        let mut group = group(1).await?;
        let (kubeconfig, old) = (group.data(0).join("admin.kubeconfig"), group.folder().join("old.kubeconfig"));
        fs::rename(&kubeconfig, &old)?;
        let mut runbook = Runbook::read(HEADING, &group, 0, &kubeconfig)?;
        let shown = runbook.run(1, "").await?.failed("nothing was changed")?;
        let code = shown.lines().find_map(|line| line.strip_prefix("code ")).context("no code")?.trim();
        group.terminate(0).await?;
        for (wrong, words) in [("yes", "HUB_CLUSTER_ID/NODE_ID"), (&code.replace("/1", "/2"), "does not belong")] {
            runbook.set(SHOWN_CODE, wrong);
            runbook.run(2, "").await?.failed(words)?;
        }
        runbook.set(SHOWN_CODE, code);
        runbook.run(2, "--new-admin-token").await?.succeeded("admin.kubeconfig")?;
        group.restart(0)?;
        wait_until(WAIT_DEADLINE, "the new token", async || runbook.run(3, "").await?.succeeded("Leader").map(Some))
            .await?;
        run("windlass", &old, &["app", "list"])?.expect_failure(&[])
    })
}
