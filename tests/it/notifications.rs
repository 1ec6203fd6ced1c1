//! Tests that running hubs deliver notifications to a mock service on loopback, also when the leader is killed.

mod fleet_events;
pub(crate) mod mock;

use std::fs;

use anyhow::{Context as _, Result, ensure};
use reqwest::Method;
use serde_json::{Value, json};
use windlass_chaos::cluster::{
    fleet::{Delivery, Site},
    group::Group,
};
use windlass_formats::{json, yaml};
use windlass_tests::{WAIT_DEADLINE, scenario, wait_until};

use self::mock::MockService;
use crate::{backup::run, fleet::group};

const CONTROL: &str = "/api/v1/namespaces/argocd";
const APPLICATIONS: &str = "/apis/argoproj.io/v1alpha1/namespaces/argocd/applications";
const DELIVERIES: &str = "/apis/windlass.io/v1alpha1/notificationdeliveries";

fn config_map(data: &Value) -> Value {
    json!({"apiVersion": "v1", "kind": "ConfigMap", "metadata": {"name": "argocd-notifications-cm"}, "data": data})
}

async fn create(group: &Group, path: &str, object: &Value) -> Result<()> {
    group.request_until_accepted(Method::POST, path, Some(object)).await.map(drop)
}

/// Creates the Application `east` for the repository of a [`Delivery`].
async fn create_application(group: &Group, mut metadata: Value) -> Result<()> {
    metadata["name"] = json!("east");
    let url = format!("file://{}", group.folder().join("repository").display());
    let spec = json!({
        "project": "default", "source": {"repoURL": url, "path": ".", "targetRevision": "main"},
        "destination": {"name": "east", "namespace": "default"},
        "syncPolicy": {"automated": {"prune": true}, "retry": {"limit": 1, "backoff": {"duration": "100ms"}}},
    });
    let object =
        json!({"apiVersion": "argoproj.io/v1alpha1", "kind": "Application", "metadata": metadata, "spec": spec});
    create(group, APPLICATIONS, &object).await
}

/// Waits until the list of deliveries passes `check`.
async fn until_deliveries(group: &Group, check: impl Fn(&[Value]) -> bool) -> Result<()> {
    wait_until(WAIT_DEADLINE, "the list of deliveries", async || {
        let list = group.request_until_accepted(Method::GET, DELIVERIES, None).await?;
        ensure!(check(list["items"].as_array().context("no items")?), "{list}");
        Ok(Some(()))
    })
    .await
}

/// Waits until the hubs have recorded `count` deliveries for a trigger, and nothing else is queued.
async fn until_delivered(group: &Group, trigger: &str, count: usize) -> Result<()> {
    until_deliveries(group, |items| {
        items.iter().all(|item| item["status"] == "Delivered")
            && items.iter().filter(|item| item["trigger"] == trigger).count() == count
    })
    .await
}

/// Kills the leader, and returns its index once another hub leads.
async fn kill_leader(group: &mut Group) -> Result<usize> {
    let leader = group.leader_other_than(None, WAIT_DEADLINE).await?;
    group.kill(leader)?;
    group.leader_other_than(Some(leader), WAIT_DEADLINE).await?;
    Ok(leader)
}

#[test]
fn three_triggers_arrive_once_across_two_killed_leaders() -> Result<()> {
    scenario(async {
        let (mut group, mock) = (group(3).await?, MockService::start().await?);
        let settings =
            config_map(&yaml::value(&include_str!("notifications/settings.yaml").replace("MOCK", &mock.url))?);
        let secret = json!({
            "apiVersion": "v1", "kind": "Secret", "metadata": {"name": "argocd-notifications-secret"},
            "stringData": {"token": "from-the-secret"},
        });
        create(&group, &format!("{CONTROL}/secrets"), &secret).await?;
        create(&group, &format!("{CONTROL}/configmaps"), &settings).await?;
        let (delivery, site) = (Delivery::new(&group, "blue")?, Site::join(&group, "east").await?);
        create_application(&group, json!({"labels": {"environment": "production"}})).await?;
        until_delivered(&group, "on-deployed", 2).await?;

        let killed = kill_leader(&mut group).await?;
        let containers = json!([{"name": "web", "image": "bad"}]);
        let spec = json!({"template": {"spec": {"restartPolicy": "Never", "containers": containers}}});
        let job = json!({"apiVersion": "batch/v1", "kind": "Job", "metadata": {"name": "web"}, "spec": spec});
        fs::write(group.folder().join("repository/job.yaml"), job.to_string())?;
        delivery.commit("blue")?;
        until_delivered(&group, "on-health-degraded", 2).await?;
        until_delivered(&group, "on-deployed", 4).await?;

        group.restart(killed)?;
        group.all_ready().await?;
        kill_leader(&mut group).await?;
        site.cluster().with(|cluster| cluster.faults.reject("ConfigMap", "settings", r#"the "color" is not allowed"#));
        delivery.commit("red")?;
        until_delivered(&group, "on-sync-failed", 2).await?;

        let (slack, hook) = (mock.accepted("/slack/chat.postMessage"), mock.accepted("/hook"));
        let count = |text: &str| slack.iter().filter(|request| request.field("text").contains(text)).count();
        ensure!(["east is live", "east is unhealthy", "east is stuck"].map(count) == [2, 1, 1], "{slack:?}");
        let attachments: Value = serde_json::from_str(&slack.last().context("no message")?.field("attachments"))?;
        ensure!(json::text(&attachments[0]["fields"][0], &["value"]).contains(r#"the "color""#), "{attachments}");
        ensure!(
            hook.len() == 4 && hook.iter().all(|request| request.head.contains("Bearer from-the-secret")),
            "{hook:?}"
        );
        site.stop().await
    })
}

#[test]
fn a_new_leader_continues_the_queue_and_the_thread_and_reports_the_lost_hub() -> Result<()> {
    scenario(async {
        let (mut group, mock) = (group(3).await?, MockService::start().await?);
        for hub in 0..3 {
            let file = group.config(hub)?.to_owned();
            fs::write(&file, format!("agent_silence_seconds = 4\n{}", fs::read_to_string(&file)?))?;
            group.kill(hub)?;
            group.restart(hub)?;
        }
        group.all_ready().await?;
        let message =
            "{{(call .repo.GetCommitMetadata .app.status.operationState.syncResult.revision).Message | trim}}";
        let settings = json!({
            "service.slack": format!("token: secret-token\napiURL: {}/slack/", mock.url),
            "service.webhook.pager": format!("url: {}/pager", mock.url),
            "service.mattermost.gone": format!("token: secret-token\napiURL: {}/gone", mock.url),
            "template.commit": json!({"message": message, "slack": {"groupingKey": "{{.app.metadata.name}}"}}).to_string(),
            "trigger.synced": "- when: app.status.operationState.phase == 'Succeeded'\n  send: [commit]",
            "subscriptions": "- recipients: [pager]\n  triggers: [on-hub-down]",
        });
        mock.answer("/gone", 410);
        create(&group, &format!("{CONTROL}/configmaps"), &config_map(&settings)).await?;
        let (delivery, site) = (Delivery::new(&group, "blue")?, Site::join(&group, "east").await?);
        let subscribe = |name: &str| format!("notifications.argoproj.io/subscribe.{name}");
        let annotations = json!({subscribe("synced.slack"): "shop", subscribe("on-created.gone"): "town"});
        create_application(&group, json!({"annotations": annotations})).await?;
        let has = |status: &'static str, service: &'static str| {
            move |items: &[Value]| {
                items.iter().any(|it| it["status"] == status && it["service"] == service && it["attempts"] != 0)
            }
        };
        until_deliveries(&group, |items| has("Delivered", "slack")(items) && has("Failed", "gone")(items)).await?;
        let application = group.request_until_accepted(Method::GET, &format!("{APPLICATIONS}/east"), None).await?;
        ensure!(application["status"]["conditions"].to_string().contains("NotificationWarning"), "{application}");
        let kubeconfig = group.data(0).join("admin.kubeconfig");
        let failed =
            run("windlass", &kubeconfig, &["notifications", "list", "--status", "failed"])?.expect_success()?;
        ensure!(
            failed.contains("Application argocd/east") && failed.contains("410") && !failed.contains("slack"),
            "{failed}"
        );

        mock.answer("/slack/", 503);
        delivery.commit("green")?;
        until_deliveries(&group, has("Pending", "slack")).await?;
        let killed = kill_leader(&mut group).await?;
        mock.answer("/slack/", 200);
        let slack = mock.until("/slack/", 2).await?;
        let sent: Vec<_> = slack.iter().map(|request| [request.field("text"), request.field("thread_ts")]).collect();
        ensure!(sent == [["blue", ""], ["green", mock::THREAD]], "{slack:?}");

        mock.until("/pager", 1).await?;
        group.restart(killed)?;
        let pager = mock.until("/pager", 2).await?;
        ensure!(pager[0].body.contains("on-hub-down") && pager[1].body.contains("on-hub-recovered"), "{pager:?}");
        site.stop().await
    })
}
