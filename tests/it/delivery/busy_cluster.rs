//! Tests that data is pruned in a cluster where the hub is always evaluating some unrelated Application.

use anyhow::{Result, ensure};
use serde_json::{Value, json};
use tokio::net::TcpListener;
use windlass_model::{
    application_status::ApplicationStatus,
    status::{blocker::Reason, conditions},
};

use super::late_poll::CLAIM;
use crate::fleet::{Fleet, automated};

fn has_condition(application: &Value, kind: &str) -> bool {
    ApplicationStatus::of(application).conditions().any(|it| it.kind() == kind)
}

pub(super) async fn check(fleet: &Fleet) -> Result<()> {
    let (hub, repository) = (&fleet.hub, fleet.repository("busy")?);
    repository.write("map.yaml", "apiVersion: v1\nkind: ConfigMap\nmetadata: {name: map}\n")?;
    repository.write("claim.yaml", &CLAIM.replace("giver", "busy"))?;
    let first = repository.commit_and_push("first")?;
    hub.apply(&fleet.application("busy", &repository, ".", automated(true, true))?).await?;
    hub.settled("busy", &first).await?;
    // The hub evaluates such an Application until its server, which never responds, is dropped.
    let add_slow = async |name: &str| {
        let silent = TcpListener::bind("127.0.0.1:0").await?;
        let mut application = fleet.application(name, &repository, ".", json!({}))?;
        application["spec"]["source"]["repoURL"] = json!(format!("http://{}/{name}.git", silent.local_addr()?));
        hub.apply(&application).await?;
        anyhow::Ok(silent)
    };

    let earlier = add_slow("busy-earlier").await?;
    repository.remove("claim.yaml")?;
    repository.commit_and_push("remove the claim")?;
    hub.until("busy", |it| {
        let blockers = ApplicationStatus::of(it).blockers().into_iter();
        let mut receivers = blockers.filter(|it| it.reason == Reason::UnknownReceiver).filter_map(|it| it.object);
        ensure!(receivers.any(|it| it.name == "busy-earlier"), "the prune does not wait");
        Ok(())
    })
    .await?;

    let _later = add_slow("busy-later").await?;
    drop(earlier);
    hub.until("busy", |it| {
        ensure!(!has_condition(it, conditions::PRUNE_PENDING), "the prune still waits");
        Ok(())
    })
    .await?;
    let later = hub.look.get("applications", "argocd", "busy-later").await?;
    ensure!(!has_condition(&later, conditions::COMPARISON_ERROR), "the prune waited for a later Application");
    fleet.first()?.look.until_gone("persistentvolumeclaims", "busy", "data").await
}
