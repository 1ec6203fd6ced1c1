//! Tests that waits are explained, that their commands end them, and that a broken Application stops nothing else.

use anyhow::{Context as _, Result, ensure};
use serde_json::{Value, json};
use windlass_model::{
    application_status::ApplicationStatus,
    resource::ROLLOUT_POLICY_ANNOTATION,
    status::blocker::{Blocker, Ending, Reason},
};
use windlass_tests::{GitRepo, scenario};

use crate::fleet::{Fleet, automated, parts};

#[test]
fn every_wait_has_a_blocker_and_a_way_out() -> Result<()> {
    scenario(async {
        let mut fleet = Fleet::start(["east"]).await?;
        parts(vec![
            ("parent", Box::pin(check_parent(&fleet))),
            ("set", Box::pin(check_set(&fleet))),
            ("immutable", Box::pin(check_immutable_field(&fleet))),
            ("deletion", Box::pin(check_deletion(&fleet))),
        ])
        .await?;
        Box::pin(check_steps(&mut fleet)).await
    })
}

fn write_map(repository: &GitRepo, directory: &str, name: &str) -> Result<()> {
    let map = json!({"apiVersion": "v1", "kind": "ConfigMap", "metadata": {"name": name}});
    repository.write(&format!("{directory}/{name}.json"), &map.to_string())
}

/// Waits until an Application has a blocker with this reason that has a command.
async fn blocker(fleet: &Fleet, name: &str, reason: Reason) -> Result<Blocker> {
    let find = |application: &Value| {
        let all = ApplicationStatus::of(application).blockers();
        let found = all.iter().find(|it| it.reason == reason && it.command.is_some());
        found.cloned().with_context(|| format!("{name} has {all:?}"))
    };
    find(&fleet.hub.until(name, |application| find(application).map(drop)).await?)
}

async fn until_blocked(fleet: &Fleet, name: &str, reason: Reason) -> Result<()> {
    let has_it = |application: &Value| {
        let all = ApplicationStatus::of(application).blockers();
        ensure!(all.iter().any(|it| it.reason == reason), "{name} has {all:?}");
        Ok(())
    };
    fleet.hub.until(name, has_it).await.map(drop)
}

async fn follow(fleet: &Fleet, blocker: &Blocker) -> Result<()> {
    let command = blocker.command.as_deref().unwrap_or_default();
    let (code, _) = fleet.hub.windlass(&Vec::from_iter(command.split(' ').skip(1))).await?;
    ensure!(code == 0, "`{command}` exited with {code}");
    Ok(())
}

/// A child is behind Git until its parent is synced, and that sync prunes a child although another one is broken.
async fn check_parent(fleet: &Fleet) -> Result<()> {
    let repository = fleet.repository("family")?;
    let write_child = |name: &str, path: &str| {
        let child = fleet.application(name, &repository, path, automated(true, true))?;
        repository.write(&format!("apps/{name}.json"), &child.to_string())
    };
    [("one", "one"), ("two", "one"), ("two", "two")]
        .into_iter()
        .try_for_each(|(at, name)| write_map(&repository, at, name))?;
    [("kept", "one"), ("gone", "one"), ("typo", "one")]
        .into_iter()
        .try_for_each(|(name, path)| write_child(name, path))?;
    let first = repository.commit_and_push("first")?;
    let mut parent = fleet.application("family", &repository, "apps", json!({}))?;
    parent["spec"]["destination"] = json!({"server": "https://kubernetes.default.svc", "namespace": "argocd"});
    fleet.hub.apply(&parent).await?;
    follow(fleet, &blocker(fleet, "family", Reason::ManualSync).await?).await?;
    for name in ["kept", "gone", "typo"] {
        fleet.hub.settled(name, &first).await?;
    }

    write_child("kept", "two")?;
    write_child("typo", "missing")?;
    repository.remove("apps/gone.json")?;
    let second = repository.commit_and_push("second")?;
    let found = blocker(fleet, "kept", Reason::OwnerPending).await?;
    ensure!(found.object.is_some_and(|it| it.name == "family"));
    ensure!(fleet.hub.windlass(&["app", "wait", "kept", "--timeout", "2"]).await?.0 != 0, "the wait succeeded");
    let (_, listed) =
        fleet.hub.windlass(&["app", "list", "--waiting", "--sync-status", "synced", "-o", "name"]).await?;
    ensure!(listed.contains("argocd/kept") && !listed.contains("argocd/family"), "{listed}");
    until_blocked(fleet, "gone", Reason::RemovedFromGit).await?;
    ensure!(fleet.hub.windlass(&["app", "wait", "gone", "--timeout", "2"]).await?.0 != 0, "the wait succeeded");
    follow(fleet, &blocker(fleet, "family", Reason::ManualSync).await?).await?;
    fleet.hub.look.until_gone("applications", "argocd", "gone").await?;
    fleet.hub.settled("kept", &second).await?;
    ensure!(fleet.hub.windlass(&["app", "wait", "kept"]).await?.0 == 0);

    write_child("kept", "one")?;
    repository.write("apps/broken.yaml", "kind: [")?;
    repository.commit_and_push("third")?;
    until_blocked(fleet, "kept", Reason::OwnerFailing).await?;
    ensure!(fleet.hub.windlass(&["app", "list"]).await?.1.contains("OwnerFailing"), "the list hides the wait");
    ensure!(fleet.hub.windlass(&["app", "wait", "kept", "--timeout", "2"]).await?.0 != 0, "the wait succeeded");
    ensure!(fleet.hub.windlass(&["app", "wait", "kept", "--health", "--operation"]).await?.0 == 0);
    repository.remove("apps/broken.yaml")?;
    repository.commit_and_push("fourth")?;
    Ok(())
}

/// After a change of an immutable field, the next step is not another sync, and the override ends the wait.
async fn check_immutable_field(fleet: &Fleet) -> Result<()> {
    let repository = fleet.repository("immutable")?;
    let commit = |value: &str| {
        let map = json!({"apiVersion": "v1", "kind": "ConfigMap", "metadata": {"name": "fixed"}, "immutable": true,
            "data": {"key": value}});
        repository.write("fixed/map.json", &map.to_string())?;
        repository.commit_and_push(value)
    };
    let first = commit("first")?;
    let mut policy = automated(true, true);
    policy["retry"] = json!({"limit": 1, "backoff": {"duration": "1s"}});
    fleet.hub.apply(&fleet.application("fixed", &repository, "fixed", policy)?).await?;
    fleet.hub.settled("fixed", &first).await?;
    let second = commit("second")?;
    let find = |application: &Value| {
        let served = &application["status"]["blockers"][0];
        let remedy = json!({"message": "revert the change to the immutable field of ConfigMap fixed/fixed"});
        ensure!(served["remedy"] == remedy, "{served}");
        served["override"]["command"].as_str().map(str::to_owned).context("no override")
    };
    let command = find(&fleet.hub.until("fixed", |application| find(application).map(drop)).await?)?;
    follow(fleet, &Blocker::default().ended_by(command)).await?;
    fleet.hub.settled("fixed", &second).await?;

    // The override for data selects one resource, so the others need a further step.
    write_map(&repository, "fixed", "other")?;
    let third = commit("third")?;
    let command = find(&fleet.hub.until("fixed", |application| find(application).map(drop)).await?)?;
    follow(fleet, &Blocker::default().ended_by(command + " --resource :ConfigMap:fixed/fixed")).await?;
    follow(fleet, &blocker(fleet, "fixed", Reason::ManualSync).await?).await?;
    fleet.hub.settled("fixed", &third).await.map(drop)
}

/// Only the Application whose template fails is behind its ApplicationSet.
async fn check_set(fleet: &Fleet) -> Result<()> {
    let repository = fleet.repository("set")?;
    write_map(&repository, "one", "one")?;
    let commit = repository.commit_and_push("first")?;
    let set = |namespace: &str| {
        let mut template = fleet.application("set-{{name}}", &repository, "one", automated(true, true))?;
        template["spec"]["destination"]["namespace"] = json!("{{namespace}}");
        let elements = json!([{"name": "a", "namespace": "set-a"}, {"name": "b", "namespace": namespace}]);
        let template = json!({"metadata": {"name": "set-{{name}}"}, "spec": template["spec"]});
        anyhow::Ok(json!({"apiVersion": "argoproj.io/v1alpha1", "kind": "ApplicationSet",
            "metadata": {"name": "set", "namespace": "argocd", "annotations": {"windlass.io/deletion-budget": "0"}},
            "spec": {"generators": [{"list": {"elements": elements}}], "template": template}}))
    };
    fleet.hub.apply(&set("set-b")?).await?;
    fleet.hub.settled("set-b", &commit).await?;
    fleet.hub.apply(&set("set-moved")?).await?;
    let found = blocker(fleet, "set-b", Reason::OwnerPending).await?;
    let other = fleet.hub.settled("set-a", &commit).await?;
    ensure!(ApplicationStatus::of(&other).blockers().is_empty(), "{}", other["status"]);
    follow(fleet, &Blocker { command: found.command.map(|command| command + " --yes"), ..found }).await?;
    fleet.first()?.look.until("configmaps", "set-moved", "one", |_| Ok(())).await?;

    let mut smaller = set("set-moved")?;
    smaller["spec"]["generators"][0]["list"]["elements"].as_array_mut().context("the list")?.remove(0);
    fleet.hub.apply(&smaller).await?;
    blocker(fleet, "set-a", Reason::OwnerPending).await.map(drop)
}

/// The deletion of an Application keeps its claim beside a broken one, until a user confirms that it has not moved.
async fn check_deletion(fleet: &Fleet) -> Result<()> {
    let repository = fleet.repository("deletion")?;
    let metadata = json!({"name": "data", "finalizers": ["example.com/keep"]});
    let spec = json!({"accessModes": ["ReadWriteOnce"], "resources": {"requests": {"storage": "1Gi"}}});
    let claim = json!({"apiVersion": "v1", "kind": "PersistentVolumeClaim", "metadata": metadata, "spec": spec});
    repository.write("db/claim.json", &claim.to_string())?;
    repository.commit_and_push("first")?;
    for (name, path) in [("db", "db"), ("db-typo", "missing")] {
        let mut application = fleet.application(name, &repository, path, automated(true, true))?;
        application["spec"]["destination"]["namespace"] = json!("db");
        fleet.hub.apply(&application).await?;
    }
    let look = &fleet.first()?.look;
    look.until("persistentvolumeclaims", "db", "data", |_| Ok(())).await?;
    until_blocked(fleet, "db-typo", Reason::ComparisonFailed).await?;
    ensure!(fleet.hub.windlass(&["app", "delete", "db", "--yes"]).await?.0 == 0);
    let waiting = blocker(fleet, "db", Reason::DeletionBlocked).await?;
    // Every write to a deleted Application removes its stored conditions.
    fleet.hub.patch("db", &json!({"metadata": {"labels": {"written": "again"}}})).await?;
    let (_, explained) = fleet.hub.windlass(&["app", "explain", "db"]).await?;
    ensure!(explained.contains("argocd/db-typo") && explained.contains("--not-moved"), "{explained}");
    follow(fleet, &waiting).await?;
    let is_deleted = |claim: &Value| claim["metadata"].get("deletionTimestamp").map(drop).context("the claim stays");
    look.until("persistentvolumeclaims", "db", "data", is_deleted).await.map(drop)
}

/// Production keeps a resource for as long as staging does, also across a restart of the hub.
async fn check_steps(fleet: &mut Fleet) -> Result<()> {
    let repository = fleet.repository("steps")?;
    [("shop", "stays"), ("shop", "old"), ("blog", "blog")]
        .into_iter()
        .try_for_each(|(at, name)| write_map(&repository, at, name))?;
    let first = repository.commit_and_push("first")?;
    let steps =
        json!([{"name": "staging", "applications": {"matchLabels": {"ring": "staging"}}}, {"name": "production"}]);
    let policy = json!({"apiVersion": "windlass.io/v1alpha1", "kind": "RolloutPolicy",
        "metadata": {"name": "steps", "namespace": "argocd"}, "spec": {"minReady": "0s", "steps": steps}});
    let project = |name: &str, namespace: &str| {
        json!({"apiVersion": "argoproj.io/v1alpha1", "kind": "AppProject", "metadata": {"name": name, "namespace": "argocd"},
            "spec": {"sourceRepos": ["*"], "destinations": [{"name": "*", "server": "*", "namespace": namespace}],
                "clusterResourceWhitelist": [{"group": "", "kind": "Namespace"}]}})
    };
    let mut gated = project("shop", "*");
    gated["metadata"]["annotations"] = json!({ROLLOUT_POLICY_ANNOTATION: "steps"});
    for object in [policy, gated, project("blog", "staging")] {
        fleet.hub.apply(&object).await?;
    }
    // The project of the blog may deploy only the resources of staging.
    for (name, project, namespace) in
        [("staging", "shop", "staging"), ("production", "shop", "production"), ("blog", "blog", "staging")]
    {
        let mut application = fleet.application(name, &repository, project, automated(true, true))?;
        application["metadata"]["labels"] = json!({"ring": name});
        (application["spec"]["project"], application["spec"]["destination"]["namespace"]) =
            (json!(project), json!(namespace));
        fleet.hub.apply(&application).await?;
        fleet.hub.settled(name, &first).await?;
    }

    repository.remove("shop/old.json")?;
    repository.write("blog/typo.yaml", "kind: [")?;
    write_map(&repository, "shop", "new")?;
    let second = repository.commit_and_push("second")?;
    let waiting = blocker(fleet, "staging", Reason::BrokenReceiver).await?;
    ensure!(
        waiting.ends == Ending::AtTime && waiting.object.as_ref().is_some_and(|it| it.name == "blog"),
        "{waiting:?}"
    );
    blocker(fleet, "production", Reason::EarlierStep).await?;

    fleet.hub.restart().await?;
    write_map(&repository, "shop", "newer")?;
    let third = repository.commit_and_push("third")?;
    let look = &fleet.first()?.look;
    look.until("configmaps", "production", "newer", |_| Ok(())).await?;
    ensure!(blocker(fleet, "staging", Reason::BrokenReceiver).await?.until == waiting.until, "since {second}");
    blocker(fleet, "production", Reason::EarlierStep).await?;
    look.get("configmaps", "production", "old").await?;
    let (_, explained) = fleet.hub.windlass(&["app", "explain", "staging"]).await?;
    ensure!(explained.contains("Application argocd/blog") && explained.contains("--approve-prune"), "{explained}");
    let mut approvals = explained.lines().filter(|line| line.contains("--approve-prune") && !line.contains("Message:"));
    ensure!(approvals.all(|line| line.contains("To override:")) && explained.contains("Risk:"), "{explained}");
    follow(fleet, &waiting).await?;
    fleet.hub.settled("production", &third).await?;
    look.until_gone("configmaps", "production", "old").await
}
