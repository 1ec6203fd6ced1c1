//! Tests that an upgrade permits no prune, image or tenant's request that the released version refused.

use std::fs;

use anyhow::{Context as _, Result, ensure};
use serde_json::{Value, json};
use windlass_tests::{WAIT_DEADLINE, wait_until};

use super::{
    fixture::{CLAIM, ConnectedCluster, ensure_contents, find, succeed, until_data, until_image, with_hubs},
    has_tenant,
};
use crate::fleet::{Hub, same};

/// Checks that a refreshed Application has a blocker, and that its cluster is unchanged.
pub(super) async fn keeps_waiting(hub: &Hub, site: &ConnectedCluster, name: &str, reason: &str) -> Result<()> {
    succeed(hub, &["app", "get", name, "--refresh"]).await?;
    let has_blocker = |application: &Value| {
        let blockers = application["status"]["blockers"].as_array().context("no blockers")?;
        ensure!(blockers.iter().any(|blocker| blocker["reason"] == reason), "{blockers:?}");
        Ok(())
    };
    hub.until(name, has_blocker).await?;
    ensure_contents(&site.cluster, &site.expected)?;
    Ok(())
}

#[test]
fn a_prune_waits_until_the_broken_application_is_fixed() -> Result<()> {
    with_hubs("hub", has_tenant, async |hub, archive| {
        let site = ConnectedCluster::start(hub, archive, "agent").await?;
        let has_claim = || find(&site.cluster, CLAIM, "pruning").is_some();
        keeps_waiting(hub, &site, "pruning", "UnknownReceiver").await?;
        ensure!(has_claim(), "the upgrade has pruned the claim");
        succeed(hub, &["app", "set", "receiver", "--path", "plain"]).await?;
        wait_until(WAIT_DEADLINE, "the prune", async || Ok((!has_claim()).then_some(()))).await?;
        site.agent.stop().await
    })
}

/// Removes the fields that a release did not print. A new field breaks no script.
fn drop_new_fields(current: &mut Value, released: &Value) {
    match (current, released) {
        (Value::Object(fields), Value::Object(known)) => {
            fields.retain(|name, value| known.get(name).map(|known| drop_new_fields(value, known)).is_some());
        }
        (Value::Array(items), Value::Array(known)) => {
            items.iter_mut().zip(known).for_each(|(item, known)| drop_new_fields(item, known));
        }
        _ => {}
    }
}

#[test]
fn images_keep_their_states_and_an_unverified_one_needs_an_approval() -> Result<()> {
    with_hubs("hub", has_tenant, async |hub, archive| {
        let site = ConnectedCluster::start(hub, archive, "agent").await?;
        keeps_waiting(hub, &site, "promoted-fleet", "UnverifiedImage").await?;
        let archived: Value = serde_json::from_slice(&fs::read(archive.join("images.json"))?)?;
        wait_until(WAIT_DEADLINE, "the states of the images", async || {
            let listed = succeed(hub, &["image", "list", "promoted", "-o", "json"]).await?;
            let mut listed: Value = serde_json::from_str(&listed)?;
            drop_new_fields(&mut listed, &archived);
            same(&listed, "", archived.clone()).map(Some)
        })
        .await?;
        succeed(hub, &["rollout", "approve", "promoted"]).await?;
        until_image(&site.cluster, "promoted-fleet", 3).await?;
        site.agent.stop().await
    })
}

#[test]
fn a_tenants_token_reaches_only_its_own_application() -> Result<()> {
    with_hubs("hub", has_tenant, async |hub, archive| {
        let site = ConnectedCluster::start(hub, archive, "agent").await?;
        let token = fs::read_to_string(archive.join("tenant.token"))?;
        let as_tenant = async |words: &[&str]| succeed(hub, &[words, &["--token", token.trim()]].concat()).await;
        let listed = as_tenant(&["app", "list", "-A", "-o", "name"]).await?;
        ensure!(listed.trim() == "florist/bouquets", "{listed}");
        ensure!(as_tenant(&["app", "sync", "argocd/by-hand"]).await.is_err(), "the tenant has synced another project");
        ensure_contents(&site.cluster, &site.expected)?;
        as_tenant(&["app", "sync", "florist/bouquets"]).await?;
        until_data(&site.cluster, "florist-web", "settings", json!({"color": "green"})).await?;
        site.agent.stop().await
    })
}
