//! Tests the plans that could mislead: of moved and renamed Applications, outdated branches and local checkouts.

use anyhow::{Result, ensure};
use serde_json::{Value, json};
use windlass_tests::{WAIT_DEADLINE, scenario, wait_until};

use super::{Fixture, config_map, has_problem};

const CHANGE: [&str; 2] = ["--revision", "change"];

fn claim(size: &str) -> Value {
    let spec = json!({"accessModes": ["ReadWriteOnce"], "resources": {"requests": {"storage": size}}});
    json!({"apiVersion": "v1", "kind": "PersistentVolumeClaim", "metadata": {"name": "data"}, "spec": spec})
}

/// Starts an app-of-apps whose child `db` has a PersistentVolumeClaim and a ConfigMap.
async fn database() -> Result<Fixture> {
    let fixture = Fixture::start(1).await?;
    fixture.write("apps/db.yaml", &fixture.application("db"))?;
    fixture.write("db/claim.yaml", &claim("1Gi"))?;
    fixture.write("db/map.yaml", &config_map("settings", "one"))?;
    let commit = fixture.push("main")?;
    fixture.create_root().await?;
    fixture.settle(&commit, 2).await?;
    Ok(fixture)
}

/// Proposes the Application `db` with one changed field, and returns the exit code and the plan.
async fn plan_edit(fixture: &Fixture, edit: impl FnOnce(&mut Value)) -> Result<(i32, Value)> {
    let mut application = fixture.application("db");
    edit(&mut application);
    fixture.write("apps/db.yaml", &application)?;
    fixture.propose()?;
    fixture.plan(&CHANGE).await
}

#[test]
fn a_plan_explains_moves_renames_duplicates_and_broken_dependencies() -> Result<()> {
    scenario(async {
        let fixture = database().await?;
        plan_edit(&fixture, |it| it["spec"]["destination"]["name"] = json!("west")).await?;
        let (_, text, _) = fixture.run_plan(&CHANGE).await?;
        ensure!(text.contains("PersistentVolumeClaim db/data on east (stays in the cluster)"), "{text}");
        ensure!(text.contains("db/data on west\n") && text.contains("/Destination argocd/db ="), "{text}");

        let (_, plan) = plan_edit(&fixture, |it| it["metadata"]["name"] = json!("renamed")).await?;
        let deleted = plan["applications"].as_array().into_iter().flatten().filter(|it| it["action"] == "Delete");
        let resources = deleted.filter_map(|it| it["resources"].as_array()).flatten();
        ensure!(resources.map(|it| it["action"].as_str()).eq([Some("Move"); 2]), "{plan:#}");
        let (_, text, _) = fixture.run_plan(&CHANGE).await?;
        ensure!(text.contains("(moves to another Application)"), "{text}");

        let dependencies = json!({"windlass.io/depends-on": "db, typo"});
        let (code, plan) = plan_edit(&fixture, |it| it["metadata"]["annotations"] = dependencies).await?;
        has_problem(&plan, "Error", "db", "form a cycle")?;
        has_problem(&plan, "Error", "db", "argocd/typo")?;
        ensure!(code == 20, "{plan:#}");

        fixture.write("db/second.yaml", &config_map("settings", "two"))?;
        fixture.write("db/third.yaml", &config_map("other", "one"))?;
        fixture.propose()?;
        has_problem(&fixture.plan(&CHANGE).await?.1, "Warning", "db", "settings appeared more than once")?;
        let (_, text, _) = fixture.run_plan(&CHANGE).await?;
        ensure!(text.contains("/ConfigMap db/other ="), "{text}");
        Ok(())
    })
}

#[test]
fn a_volume_that_the_sync_recreates_is_a_deletion_of_data() -> Result<()> {
    scenario(async {
        let fixture = database().await?;
        let cases = [
            ("Force=true,Replace=true", "1Gi", 1),
            ("Force=true", "2Gi", 1),
            ("Force=true", "1Gi", 0),
            ("Replace=true", "2Gi", 0),
        ];
        for (options, size, deletions) in cases {
            let mut changed = claim(size);
            changed["metadata"]["annotations"] = json!({"argocd.argoproj.io/sync-options": options});
            fixture.write("db/claim.yaml", &changed)?;
            fixture.propose()?;
            let (code, plan) = fixture.plan(&CHANGE).await?;
            ensure!(code == 1 && plan["summary"]["dataDeletions"] == deletions, "{options}, {size}: {plan:#}");
        }
        Ok(())
    })
}

#[test]
fn a_plan_merges_an_outdated_branch_and_warns_of_a_conflict_and_an_unused_base() -> Result<()> {
    scenario(async {
        let fixture = database().await?;
        fixture.write("db/map.yaml", &config_map("settings", "two"))?;
        fixture.propose()?;
        let (_, plan) = fixture.plan(&CHANGE).await?;
        ensure!(plan["containsBase"] == true && plan["baseUnused"] == false, "{plan:#}");
        let (_, text, _) = fixture.run_plan(&["--revision", "main", "--base", "change"]).await?;
        ensure!(text.contains("tracks the base branch"), "{text}");

        fixture.write("db/newer.yaml", &config_map("newer", "one"))?;
        fixture.push("main")?;
        wait_until(WAIT_DEADLINE, "the merge", async || {
            let (_, text, _) = fixture.run_plan(&CHANGE).await?;
            ensure!(text.contains("merged into") && text.contains("db/settings") && !text.contains("newer"), "{text}");
            Ok(Some(()))
        })
        .await?;

        fixture.write("db/map.yaml", &config_map("settings", "three"))?;
        fixture.push("main")?;
        let (_, text, _) = fixture.run_plan(&CHANGE).await?;
        ensure!(text.contains("the hub cannot merge them"), "{text}");
        Ok(())
    })
}

#[test]
fn a_local_plan_deletes_an_ignored_file_and_names_a_large_one() -> Result<()> {
    scenario(async {
        let fixture = database().await?;
        let local = ["--local", fixture.repository.path().to_str().unwrap()];
        fixture.repository.git(&["rm", "--quiet", "--cached", "db/claim.yaml"])?;
        ensure!(fixture.plan(&local).await?.0 == 0, "an untracked file is part of the change");
        fixture.repository.write(".gitignore", "claim.yaml\n")?;
        let (_, plan) = fixture.plan(&local).await?;
        ensure!(plan["summary"]["dataDeletions"] == 1, "{plan:#}");

        fixture.repository.write("junk.bin", &"x".repeat(2 << 20))?;
        let (code, _, errors) = fixture.run_plan(&local).await?;
        ensure!(code == 20 && errors.contains("junk.bin"), "{code}: {errors}");
        Ok(())
    })
}

#[test]
fn a_denial_of_a_child_that_the_base_branch_has_is_not_an_error() -> Result<()> {
    scenario(async {
        let fixture = database().await?;
        let mut foreign = fixture.application("foreign");
        foreign["spec"]["project"] = json!("other");
        fixture.write("apps/foreign.yaml", &foreign)?;
        fixture.push("main")?;
        foreign["spec"]["destination"]["namespace"] = json!("elsewhere");
        fixture.write("apps/foreign.yaml", &foreign)?;
        fixture.propose()?;
        wait_until(WAIT_DEADLINE, "the hub to render the base branch", async || {
            let (code, plan) = fixture.plan(&CHANGE).await?;
            has_problem(&plan, "Existing", "apps", "foreign")?;
            Ok((code == 1).then_some(()))
        })
        .await
    })
}

#[test]
fn a_plan_shows_the_change_of_a_remote_base_on_the_same_branch() -> Result<()> {
    scenario(async {
        let fixture = database().await?;
        let remote = format!("{}//base?ref=main", fixture.repository.url());
        fixture.write("db/kustomization.yaml", &json!({"resources": ["claim.yaml", "map.yaml", remote]}))?;
        fixture.write("base/kustomization.yaml", &json!({"resources": ["map.yaml"]}))?;
        fixture.write("base/map.yaml", &config_map("base", "deployed-value"))?;
        fixture.settle(&fixture.push("main")?, 2).await?;
        for (path, is_read) in [("base/map.yaml", true), ("base/unused.yaml", false)] {
            fixture.write(path, &config_map("base", "proposed-value"))?;
            fixture.propose()?;
            let (_, plan) = fixture.plan(&CHANGE).await?;
            ensure!(
                plan["problems"] == json!([]) && plan.to_string().contains("proposed-value") == is_read,
                "{plan:#}"
            );
        }
        Ok(())
    })
}
