//! A retailer's fortnight: releases to shops that are never all online, and to an air-gapped plant.
//!
//! It counts *interventions*, the commands that a release needs although nothing is wrong with it. Planned approvals, drives
//! and rollbacks are none. Two invariants hold throughout:
//!
//! - A reachable cluster converges on its step's current release, and gets no other release first.
//! - An outage that began before a change needs no command.

mod objects;
mod plant;
mod retailer;

use anyhow::{Context as _, Result, ensure};
use windlass_test_host::Programs;
use windlass_test_support::Random;

use self::{
    objects::{NEW_CLAIM, OLD_CLAIM},
    retailer::Retailer,
};

/// Plays the fortnight with outages that depend on `seed`. Returns the command of each intervention.
///
/// # Errors
/// Fails if an invariant is broken, or if a release stops for a cause that the fortnight has no command for.
pub async fn fortnight(programs: &Programs, seed: u64) -> Result<Vec<String>> {
    let mut random = Random::new(seed);
    let mut retailer = Box::pin(Retailer::start(programs)).await.context("installation")?;
    Box::pin(release_during_outages(&mut retailer, &mut random)).await.context("release during outages")?;
    Box::pin(lose_links_during_a_release(&mut retailer, &mut random)).await.context("links lost during a release")?;
    retailer.send_drive().await.context("first drive")?;
    Box::pin(fix_a_bad_release(&mut retailer, &mut random)).await.context("bad release")?;
    Box::pin(cancel_a_hotfix_and_roll_back(&mut retailer, &mut random)).await.context("hotfix and rollback")?;
    Box::pin(rename_the_claim(&mut retailer, &mut random)).await.context("renamed claim")?;
    Ok(retailer.interventions)
}

async fn release_during_outages(retailer: &mut Retailer, random: &mut Random) -> Result<()> {
    // Every shop drops its link once, so that the hub knows none to be steady.
    retailer.disconnect(&objects::shops()).await?;
    let mut returning = objects::shops();
    let away = [(); 2].map(|()| returning.swap_remove(random.below(returning.len())));
    retailer.reconnect(&returning).await?;
    retailer.commit("web:2")?;
    retailer.complete_release().await?;
    retailer.run(&["rollout", "watch", objects::UNGATED, "--timeout", "100"]).await?;
    retailer.reconnect(&away).await
}

async fn lose_links_during_a_release(retailer: &mut Retailer, random: &mut Random) -> Result<()> {
    retailer.commit("web:3")?;
    let pilot = retailer.await_updated_shops(1).await?;
    retailer.disconnect(&pilot).await?;
    let mut updated = retailer.await_updated_shops(4).await?;
    let flapping = [updated.swap_remove(random.below(updated.len()))];
    retailer.disconnect(&flapping).await?;
    retailer.resume_links(&flapping).await?;
    retailer.resume_links(&pilot).await?;
    retailer.disconnect(&flapping).await?;
    retailer.complete_release().await?;
    retailer.reconnect(&flapping).await
}

async fn fix_a_bad_release(retailer: &mut Retailer, random: &mut Random) -> Result<()> {
    retailer.commit("web:4-broken")?;
    retailer.await_phase("RolledBack").await?;
    retailer.converge().await?;
    let away = [random.pick(&objects::shops()).clone()];
    retailer.disconnect(&away).await?;
    retailer.commit("web:4")?;
    retailer.complete_release().await?;
    retailer.reconnect(&away).await
}

/// One shop misses the release that the rollback returns to, and another is offline with the release that is undone.
async fn cancel_a_hotfix_and_roll_back(retailer: &mut Retailer, random: &mut Random) -> Result<()> {
    let mut shops = objects::shops();
    let [behind, ahead] = [(); 2].map(|()| [shops.swap_remove(random.below(shops.len()))]);
    retailer.disconnect(&behind).await?;
    let application = objects::application(&behind.concat());
    retailer.push_hotfix("web:4-hotfix")?;
    retailer.run(&["app", "sync", &application, "--revision", "hotfix", "--async"]).await?;
    retailer.await_operation(&application).await?;
    retailer.run(&["app", "terminate-op", &application]).await?;
    retailer.reconnect(&behind).await?;

    retailer.disconnect(&behind).await?;
    for image in ["web:5", "web:6"] {
        retailer.commit(image)?;
        retailer.complete_release().await?;
    }
    retailer.reconnect(&behind).await?;
    retailer.disconnect(&ahead).await?;
    retailer.run(&["rollout", "rollback", objects::GATED]).await?;
    "web:5".clone_into(&mut retailer.current);
    retailer.converge().await?;
    retailer.reconnect(&ahead).await?;
    retailer.commit("web:5")?;
    Ok(())
}

async fn rename_the_claim(retailer: &mut Retailer, random: &mut Random) -> Result<()> {
    let away = [random.pick(&objects::shops()).clone()];
    retailer.disconnect(&away).await?;
    retailer.claim = NEW_CLAIM;
    retailer.commit("web:7")?;
    retailer.await_decision().await?;
    ensure!(retailer.count_claims(NEW_CLAIM) == 0, "the swap began without an approval");
    let old = format!(":PersistentVolumeClaim:{}/{OLD_CLAIM}", objects::GATED);
    retailer.intervene(&["rollout", "approve", objects::GATED, "--resource", &old]).await?;
    retailer.complete_release().await?;
    retailer.reconnect(&away).await?;
    retailer.send_drive().await?;
    retailer.await_claim_pruned(OLD_CLAIM).await
}
