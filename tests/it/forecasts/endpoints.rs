//! Tests what the endpoints for forecasts and actions refuse, hide and leave unchanged.

use anyhow::{Context as _, Result, ensure};
use reqwest::Method;
use serde_json::{Value, json};
use windlass_chaos::cluster::api::Api;
use windlass_decide::change_plan::{ActionRequest, ChangedResource, Forecast, ResourceAction};
use windlass_model::resource::Kind;
use windlass_tests::scenario;

use super::{
    fleet::{FLAKY, OWN, PROBE, UntidyFleet, act, connect, delete, forecast, items, name_of, patch, post, sync},
    oracle::{self, Snapshot},
    repository::GATED,
};
use crate::plan::ARGO;

/// Starts a fleet with these Applications, and syncs them.
async fn deployed(names: &[&str]) -> Result<UntidyFleet> {
    let mut fleet = UntidyFleet::start().await?;
    for name in names {
        fleet.send(&fleet.creation(name)).await?;
        fleet.settle().await?;
        fleet.send(&sync(name, json!({}))).await?;
    }
    fleet.settle().await?;
    Ok(fleet)
}

async fn remove(fleet: &mut UntidyFleet, directory: &'static str, names: &[&str]) -> Result<()> {
    names.iter().try_for_each(|name| fleet.repository.remove(directory, name))?;
    fleet.repository.commit()?;
    fleet.settle().await
}

/// Returns the changes since a snapshot, once the fleet has settled.
async fn changes_since(fleet: &mut UntidyFleet, before: &Snapshot) -> Result<Vec<String>> {
    fleet.settle().await?;
    Ok(oracle::changes(before, &fleet.snapshot()).iter().map(|(place, it)| format!("{it:?} {place}")).collect())
}

#[test]
fn a_forecast_changes_nothing() -> Result<()> {
    scenario(async {
        let mut fleet = deployed(&["manual", "auto"]).await?;
        remove(&mut fleet, "manual", &["one"]).await?;
        let stored = |fleet: &UntidyFleet| {
            let state = fleet.hub.node.replica.state();
            let objects = state.all_objects().filter(|(key, _)| key.kind != Kind::Event && key.name.name != PROBE);
            let objects =
                objects.map(|(key, it)| (key.clone(), it.value()["spec"].take(), it.deleting, it.has_operation()));
            let agents = Vec::from_iter(state.clusters().map(|(_, it)| (it.key, it.serial, it.session)));
            (Vec::from_iter(objects), agents, state.freezes().count())
        };
        let (records, before) = (stored(&fleet), fleet.snapshot());
        let requests = [
            sync("manual", json!({"prune": true})),
            delete("/api/v1/applications/auto?cascade=true".to_owned()),
            fleet.creation("lazy"),
            post(format!("{OWN}/clusters/{FLAKY}/token"), json!({})),
            post(format!("{OWN}/freezes"), json!({"reason": "sale", "selector": "tier=web", "allowEmpty": true})),
        ];
        let body = json!({"spec": {"requests": requests}});
        let response = fleet.api.send(0, Method::POST, &format!("{OWN}/forecasts"), Some(&body)).await.ok()?;
        let shown: Forecast = serde_json::from_value(response["status"].clone())?;
        ensure!(shown.refusals.is_empty() && shown.revocations.len() == 1 && shown.summary.deleted == 1, "{shown:#?}");
        ensure!(!response.to_string().contains("wlj_"), "the forecast has a join token");
        assert_eq!(changes_since(&mut fleet, &before).await?, [""; 0]);
        assert_eq!(stored(&fleet), records);
        Ok(())
    })
}

#[test]
fn an_action_deletes_only_what_was_confirmed() -> Result<()> {
    scenario(async {
        let mut fleet = deployed(&["field"]).await?;
        let prune = [sync("field", json!({"prune": true}))];
        remove(&mut fleet, "field", &["one"]).await?;
        let (first, before) = (forecast(&fleet.api, &prune).await?, fleet.snapshot());
        remove(&mut fleet, "field", &["two"]).await?;
        for confirmation in ["", &first.confirmation] {
            let result = act(&fleet.api, &prune, confirmation).await?;
            ensure!(
                result.responses.is_empty() && oracle::warnings(&result.changed.context("not refused")?).len() == 2
            );
        }
        assert_eq!(changes_since(&mut fleet, &before).await?, [""; 0]);

        // The agent acts only after a further commit.
        fleet.set_offline(true).await?;
        let second = forecast(&fleet.api, &prune).await?;
        ensure!(second.groups.iter().all(|group| !group.wait.is_empty()) && !second.unknowns.is_empty(), "{second:#?}");
        remove(&mut fleet, "manual", &["one"]).await?;
        ensure!(
            act(&fleet.api, &prune, &second.confirmation).await?.changed.is_none(),
            "an unrelated commit refuses it"
        );
        remove(&mut fleet, "field", &["three"]).await?;
        fleet.set_offline(false).await?;
        assert_eq!(changes_since(&mut fleet, &before).await?, ["Delete west:field/one", "Delete west:field/two"]);
        Ok(())
    })
}

#[test]
fn the_oracle_rejects_a_tampered_forecast() -> Result<()> {
    scenario(async {
        let mut fleet = deployed(&["manual"]).await?;
        fleet.repository.put("manual", "two")?;
        fleet.repository.put("manual", "new")?;
        remove(&mut fleet, "manual", &["one", "archive"]).await?;
        let (prune, before) = ([sync("manual", json!({"prune": true}))], fleet.snapshot());
        let shown = forecast(&fleet.api, &prune).await?;
        act(&fleet.api, &prune, &shown.confirmation).await?;
        assert_eq!(changes_since(&mut fleet, &before).await?.len(), 3);
        let after = fleet.snapshot();
        assert_eq!(oracle::differences(&shown, &before, &after), [""; 0]);
        assert_eq!(shown.groups[0].resources.len(), 4);

        let is_rejected = |edit: &dyn Fn(&mut Forecast)| {
            let mut tampered = shown.clone();
            edit(&mut tampered);
            !oracle::differences(&tampered, &before, &after).is_empty()
        };
        ensure!(is_rejected(&|it| it.harmful = false));
        for (index, resource) in shown.groups[0].resources.iter().enumerate() {
            use ResourceAction::{Create, Delete, Keep, Recreate, Update};
            for action in [Create, Update, Recreate, Delete, Keep].into_iter().filter(|it| *it != resource.action) {
                let forged = ChangedResource { action, reason: String::new(), ..resource.clone() };
                ensure!(is_rejected(&|it| it.groups[0].resources[index] = forged.clone()), "{forged:?}");
            }
            let is_missed = is_rejected(&|it| drop(it.groups[0].resources.remove(index)));
            ensure!(is_missed || resource.action == Keep, "without {resource:?}");
        }
        Ok(())
    })
}

/// Returns a client for a role of the new project `tenant`, which has these actions on its Applications.
async fn tenant(fleet: &UntidyFleet, actions: &[&str]) -> Result<Api> {
    let policies = actions.iter().map(|action| format!("p, proj:tenant:ci, applications, {action}, tenant/*, allow"));
    let project = json!({
        "apiVersion": "argoproj.io/v1alpha1", "kind": "AppProject", "metadata": {"name": "tenant"},
        "spec": {
            "sourceRepos": ["*"], "destinations": [{"server": "*", "name": "*", "namespace": "*"}],
            "roles": [{"name": "ci", "policies": Vec::from_iter(policies)}],
        },
    });
    fleet.send(&post(format!("{ARGO}/appprojects"), project)).await?;
    let token =
        fleet.api.send(0, Method::POST, "/api/v1/projects/tenant/roles/ci/token", Some(&json!({}))).await.ok()?;
    connect(&fleet.hub, Some(token["token"].as_str().context("no token")?))
}

fn move_to_tenant(name: &str) -> ActionRequest {
    patch(format!("{ARGO}/applications/{name}"), json!({"spec": {"project": "tenant"}}))
}

#[test]
fn a_forecast_needs_the_permission_of_its_action() -> Result<()> {
    scenario(async {
        let mut fleet = deployed(&["manual", "auto"]).await?;
        let viewer = tenant(&fleet, &["get"]).await?;
        fleet.send(&move_to_tenant("manual")).await?;
        remove(&mut fleet, "manual", &["one"]).await?;
        let before = fleet.snapshot();
        let requests = [
            sync("manual", json!({"prune": true})),
            delete("/api/v1/applications/manual".to_owned()),
            delete(format!("{ARGO}/applications/auto")),
            post(format!("{OWN}/clusters/north/token"), json!({})),
        ];
        let shown = forecast(&viewer, &requests).await?;
        assert_eq!(Vec::from_iter(shown.refusals.iter().map(|it| it.code)), [403; 4]);
        assert_eq!(Forecast { refusals: Vec::new(), confirmation: String::new(), ..shown }, Forecast::default());

        let of_admin = forecast(&fleet.api, &requests).await?.confirmation;
        let result = act(&viewer, &requests, &of_admin).await?;
        assert_eq!(Vec::from_iter(result.responses.iter().map(|it| it.code)), [403; 4]);
        assert_eq!(changes_since(&mut fleet, &before).await?, [""; 0]);
        Ok(())
    })
}

#[test]
fn effects_that_a_tenant_may_not_read_are_counted_without_names() -> Result<()> {
    scenario(async {
        let mut fleet = deployed(&["root"]).await?;
        let owner = tenant(&fleet, &["get", "delete"]).await?;
        fleet.send(&move_to_tenant("root")).await?;
        fleet.settle().await?;
        let requests = [delete("/api/v1/applications/root?cascade=true".to_owned())];
        let (whole, shown) = (forecast(&fleet.api, &requests).await?, forecast(&owner, &requests).await?);
        ensure!(whole.summary.deleted == 4 && whole.hidden.applications == 0, "{whole:#?}");
        ensure!(shown.refusals.is_empty() && shown.summary == whole.summary, "{shown:#?}");
        let hidden = shown.hidden;
        ensure!((hidden.deleted_applications, hidden.data_deletions) == (3, 1), "{shown:#?}");
        // The children are the parent's own resources, but their resources and their cluster are not.
        let text = serde_json::to_string(&shown)?;
        ensure!(["south", "ConfigMap", "PersistentVolumeClaim"].iter().all(|it| !text.contains(it)), "{text}");
        Ok(())
    })
}

#[test]
fn an_unsupported_request_is_refused_and_not_carried_out() -> Result<()> {
    scenario(async {
        let mut fleet = deployed(&["manual"]).await?;
        let before = fleet.snapshot();
        let resource =
            "/api/v1/applications/manual/resource?kind=ConfigMap&version=v1&namespace=manual&resourceName=one";
        let inner = json!({"spec": {"requests": [delete(format!("{ARGO}/applications/manual"))]}});
        let requests = [
            delete(resource.to_owned()),
            post(format!("{OWN}/actions"), inner),
            post("/api/v1/nothing".to_owned(), Value::Null),
        ];
        let shown = forecast(&fleet.api, &requests).await?;
        assert_eq!(Vec::from_iter(shown.refusals.iter().map(|it| it.code)), [400; 3]);
        let result = act(&fleet.api, &requests, &shown.confirmation).await?;
        assert_eq!(Vec::from_iter(result.responses.iter().map(|it| it.code)), [400; 3]);
        assert_eq!(changes_since(&mut fleet, &before).await?, [""; 0]);
        Ok(())
    })
}

#[test]
fn the_deletion_of_a_live_resource_is_forecast_and_bound() -> Result<()> {
    scenario(async {
        let mut fleet = deployed(&["manual"]).await?;
        let viewer = tenant(&fleet, &["get"]).await?;
        fleet.send(&move_to_tenant("manual")).await?;
        fleet.settle().await?;
        let deletion = |kind: &str, name: &str| {
            let query = format!("kind={kind}&namespace=manual&resourceName={name}");
            [delete(format!("{ARGO}/applications/manual/managedresources?{query}"))]
        };
        let (map, claim) = (deletion("ConfigMap", "one"), deletion("PersistentVolumeClaim", "data"));
        let before = fleet.snapshot();
        let (of_map, of_claim) = (forecast(&fleet.api, &map).await?, forecast(&fleet.api, &claim).await?);
        ensure!(of_map.harmful && of_map.summary.data_deletions == 0 && of_map.unknowns.is_empty(), "{of_map:#?}");
        assert_eq!(of_claim.summary.data_deletions, 1, "{of_claim:#?}");
        let denied = forecast(&viewer, &claim).await?;
        ensure!(denied.groups.is_empty() && denied.refusals[0].code == 403, "{denied:#?}");
        for confirmation in ["", &of_map.confirmation] {
            ensure!(act(&fleet.api, &claim, confirmation).await?.changed.is_some());
        }
        assert_eq!(changes_since(&mut fleet, &before).await?, [""; 0]);
        assert_eq!(act(&fleet.api, &map, &of_map.confirmation).await?.responses[0].code, 200);
        assert_eq!(changes_since(&mut fleet, &before).await?, ["Delete north:manual/one"]);
        assert_eq!(oracle::differences(&of_map, &before, &fleet.snapshot()), [""; 0]);

        // The resource that a sync creates again is another one.
        fleet.send(&sync("manual", json!({}))).await?;
        fleet.settle().await?;
        ensure!(act(&fleet.api, &map, &of_map.confirmation).await?.changed.is_some());
        Ok(())
    })
}

#[test]
fn the_revocation_of_a_token_is_forecast_and_bound() -> Result<()> {
    scenario(async {
        let fleet = UntidyFleet::start().await?;
        let role = tenant(&fleet, &["get"]).await?;
        let tokens = format!("{ARGO}/appprojects/tenant/roles/ci/tokens");
        let id = fleet.list(&tokens).await?[0]["id"].as_str().context("no ID")?.to_owned();
        let revocation = [delete(format!("{tokens}/{id}"))];
        let shown = forecast(&fleet.api, &revocation).await?;
        ensure!(shown.harmful && shown.revocations[0].message.contains(&id) && shown.objects.is_empty(), "{shown:#?}");
        assert_eq!(shown.revocations[0].objects, ["Role proj:tenant:ci"]);
        ensure!(act(&fleet.api, &revocation, "").await?.changed.is_some());
        // The token still works, but may not revoke itself.
        assert_eq!(forecast(&role, &revocation).await?.refusals[0].code, 403);
        assert_eq!(act(&fleet.api, &revocation, &shown.confirmation).await?.responses[0].code, 200);
        ensure!(forecast(&role, &revocation).await.is_err());
        assert_eq!(forecast(&fleet.api, &revocation).await?.refusals[0].code, 404);
        Ok(())
    })
}

#[test]
fn a_sync_that_the_planner_would_refuse_is_a_refusal() -> Result<()> {
    scenario(async {
        let mut fleet = deployed(&["manual", "field"]).await?;
        let window = json!({"kind": "deny", "schedule": "* * * * *", "duration": "1h", "applications": ["manual"]});
        fleet.send(&patch(format!("{ARGO}/appprojects/default"), json!({"spec": {"syncWindows": [window]}}))).await?;
        fleet.settle().await?;
        let request = |name| patch(format!("{ARGO}/applications/{name}"), json!({"operation": {"sync": {}}}));
        let requests = ["field", "manual"].map(request);
        let shown = forecast(&fleet.api, &requests).await?;
        assert_eq!(Vec::from_iter(shown.refusals.iter().map(|it| it.request)), [1], "{shown:#?}");
        ensure!(shown.problems.is_empty() && shown.summary.errors == 0, "{shown:#?}");
        let result = act(&fleet.api, &requests, &shown.confirmation).await?;
        assert_eq!(Vec::from_iter(result.responses.iter().map(|it| it.code)), [200, 400]);
        fleet.settle().await?;
        let status = fleet.get(&format!("{ARGO}/applications/manual")).await?["status"].take();
        assert_eq!(status["operationState"]["phase"], "Succeeded", "the result of the last sync stays");
        Ok(())
    })
}

#[test]
fn a_rolled_back_application_offers_no_prune_of_the_newest_resources() -> Result<()> {
    scenario(async {
        let mut fleet = deployed(&["lazy"]).await?;
        let good = fleet.repository.head.clone();
        fleet.repository.put("lazy", "new")?;
        fleet.repository.put("lazy", "two")?;
        remove(&mut fleet, "lazy", &[]).await?;
        let rollback = json!({"revision": good, "keepResources": true});
        fleet.send(&post("/api/v1/applications/lazy/rollback".to_owned(), rollback)).await?;
        fleet.settle().await?;
        let blockers = fleet.get(&format!("{ARGO}/applications/lazy")).await?["status"]["blockers"].take();
        let reasons = Vec::from_iter(items(&blockers).iter().map(|it| &it["reason"]));
        ensure!(reasons == ["Quarantined", "StillInGit"] && blockers[1].get("override").is_none(), "{blockers:#}");
        Ok(())
    })
}

#[test]
fn a_rollback_that_keeps_resources_is_not_followed_by_an_automated_prune() -> Result<()> {
    scenario(async {
        let mut fleet = deployed(&["auto"]).await?;
        let good = fleet.repository.head.clone();
        fleet.repository.put("auto", "new")?;
        remove(&mut fleet, "auto", &["one"]).await?;
        let rollback = |keeps: bool| {
            [post("/api/v1/applications/auto/rollback".to_owned(), json!({"revision": good, "keepResources": keeps}))]
        };
        ensure!(forecast(&fleet.api, &rollback(false)).await?.harmful);
        let (shown, before) = (forecast(&fleet.api, &rollback(true)).await?, fleet.snapshot());
        ensure!(!shown.harmful && shown.refusals.is_empty(), "{shown:#?}");
        fleet.send(&rollback(true)[0]).await?;
        assert_eq!(changes_since(&mut fleet, &before).await?, ["Create south:auto/one"]);
        assert_eq!(oracle::differences(&shown, &before, &fleet.snapshot()), [""; 0]);
        Ok(())
    })
}

#[test]
fn a_rollback_ends_a_waiting_sync_that_never_reached_the_history() -> Result<()> {
    scenario(async {
        let mut fleet = deployed(&["manual"]).await?;
        let good = fleet.repository.head.clone();
        remove(&mut fleet, "manual", &["one", "confirmed"]).await?;
        fleet.send(&sync("manual", json!({"prune": true}))).await?;
        fleet.settle().await?;
        let rollback = |ends: bool| {
            let body = json!({"revision": good, "terminateOperation": ends});
            [post("/api/v1/applications/manual/rollback".to_owned(), body)]
        };
        assert_eq!(forecast(&fleet.api, &rollback(false)).await?.refusals.len(), 1);
        let (shown, before) = (forecast(&fleet.api, &rollback(true)).await?, fleet.snapshot());
        act(&fleet.api, &rollback(true), &shown.confirmation).await?;
        assert_eq!(changes_since(&mut fleet, &before).await?, ["Create north:manual/one"]);
        assert_eq!(oracle::differences(&shown, &before, &fleet.snapshot()), [""; 0]);
        let status = fleet.get(&format!("{ARGO}/applications/manual")).await?["status"].take();
        assert_eq!(status["operationState"]["phase"], "Succeeded");
        Ok(())
    })
}

#[test]
fn an_approval_names_the_data_that_the_canary_keeps_for_a_rollback() -> Result<()> {
    scenario(async {
        let mut fleet = UntidyFleet::start().await?;
        fleet.populate().await?;
        let approvals = async |fleet: &UntidyFleet| {
            let (path, body) =
                (format!("{OWN}/namespaces/argocd/rollouts"), json!({"windlass.io/decision": "approve"}));
            let mut rollouts = fleet.list(&path).await?;
            rollouts.retain(|it| name_of(it).starts_with(GATED) && it["status"]["phase"] != "Succeeded");
            let approve = |it| patch(format!("{path}/{}", name_of(it)), json!({"metadata": {"annotations": body}}));
            anyhow::Ok(Vec::from_iter(rollouts.iter().map(approve)))
        };
        for approval in approvals(&fleet).await? {
            fleet.send(&approval).await?;
        }
        fleet.settle().await?;
        remove(&mut fleet, GATED, &["data"]).await?;
        let shown = forecast(&fleet.api, &approvals(&fleet).await?).await?;
        let deleted = Vec::from_iter(oracle::warnings(&shown).iter().map(ToString::to_string));
        assert_eq!(deleted, ["north:shop/data", "south:shop/data", "west:shop/data"], "{shown:#?}");
        Ok(())
    })
}
