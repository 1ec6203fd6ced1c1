//! Scripted histories in which an action has an effect on another Application, or a late one.

use anyhow::{Context as _, Result, ensure};
use serde_json::json;
use windlass_model::resource::{DECISION_ANNOTATION, UNDELETE_HOLD_ANNOTATION};
use windlass_tests::scenario;

use super::{
    actions::annotate,
    fleet::{OWN, delete, name_of, patch, post, sync},
    play::Play,
    repository::{CHILDREN, GATED},
};
use crate::plan::ARGO;

#[test]
fn the_sync_of_a_parent_releases_the_deletion_that_waits_for_its_children() -> Result<()> {
    scenario(async {
        let mut play = Play::start(1).await?;
        play.check(&[annotate(format!("{ARGO}/applicationsets/blog"), UNDELETE_HOLD_ANNOTATION, &json!("0"))]).await?;
        let unlabel = patch(format!("{OWN}/clusters/south"), json!({"metadata": {"labels": {"blog": "off"}}}));
        let effects = play.check(&[unlabel]).await?;
        ensure!(effects.is_empty(), "the deletion has not waited: {effects}");
        let effects = play.check(&[sync(CHILDREN, json!({}))]).await?;
        ensure!(effects.contains("Delete south:blog/data"), "{effects}");
        play.finish().await.map(drop)
    })
}

#[test]
fn the_deletion_of_a_broken_application_releases_the_prunes_that_wait_for_it() -> Result<()> {
    scenario(async {
        let mut play = Play::start(1).await?;
        play.check(&[sync(CHILDREN, json!({}))]).await?;
        play.fleet.repository.remove("auto", "data")?;
        play.fleet.repository.remove("auto", "one")?;
        play.fleet.repository.damage("lazy")?;
        play.fleet.repository.commit()?;
        play.fleet.settle().await?;
        let effects = play.check(&[delete("/api/v1/applications/lazy?cascade=false".to_owned())]).await?;
        ensure!(effects.contains("Delete south:auto/data") && effects.contains("Delete south:auto/one"), "{effects}");
        play.finish().await.map(drop)
    })
}

#[test]
fn a_generated_application_returns_after_its_deletion() -> Result<()> {
    scenario(async {
        let mut play = Play::start(1).await?;
        let effects = play.check(&[delete("/api/v1/applications/blog-north".to_owned())]).await?;
        ensure!(effects.contains("Recreate north:blog/data") && !effects.contains("undeleted"), "{effects}");
        play.finish().await.map(drop)
    })
}

#[test]
fn a_retry_repeats_a_sync_that_has_failed_without_a_change() -> Result<()> {
    scenario(async {
        let mut play = Play::start(1).await?;
        play.fail_commit().await?;
        let path = format!("{OWN}/namespaces/argocd/rollouts");
        let rollouts = play.fleet.list(&path).await?.into_iter().filter(|it| it["spec"]["owner"]["name"] == GATED);
        let failed = rollouts.max_by_key(|it| it["status"]["number"].as_u64()).context("no rollout")?;
        let retry = annotate(format!("{path}/{}", name_of(&failed)), DECISION_ANNOTATION, &json!("retry"));
        let effects = play.check(&[retry]).await?;
        ensure!(effects.contains("Create north:shop/risky"), "{effects}");
        play.finish().await.map(drop)
    })
}

#[test]
fn the_end_of_a_freeze_releases_the_applications_of_a_deleted_set() -> Result<()> {
    scenario(async {
        let mut play = Play::start(1).await?;
        let freezes = format!("{OWN}/freezes");
        play.check(&[post(freezes.clone(), json!({"reason": "sale", "selector": format!("team={GATED}")}))]).await?;
        let effects = play.check(&[delete(format!("{ARGO}/applicationsets/{GATED}"))]).await?;
        ensure!(effects.is_empty(), "the freeze has not stopped the deletion: {effects}");
        let freeze = play.fleet.list(&freezes).await?.pop().context("no freeze")?;
        let effects = play.check(&[delete(format!("{freezes}/{}", freeze["id"].as_str().unwrap()))]).await?;
        ensure!(effects.contains("Delete north:shop/data"), "{effects}");
        play.finish().await.map(drop)
    })
}
