//! Tests the plans of changes to Applications whose clusters do not run the base branch, or whose spec passes gates.

use anyhow::{Result, ensure};
use serde_json::{Value, json};
use windlass_tests::{WAIT_DEADLINE, scenario, wait_until};

use super::{ARGO, Fixture};

const CHANGE: [&str; 2] = ["--revision", "change"];

/// Plans the working tree until `is_expected` accepts the plan, because it depends on the reports of agents.
async fn expect_plan(fixture: &Fixture, what: &str, is_expected: impl Fn(&Value) -> bool) -> Result<()> {
    fixture.propose()?;
    wait_until(WAIT_DEADLINE, what.to_owned(), async || {
        let (_, plan) = fixture.plan(&CHANGE).await?;
        ensure!(is_expected(&plan), "{plan:#}");
        Ok(Some(()))
    })
    .await
}

#[test]
fn a_plan_starts_from_what_the_clusters_run() -> Result<()> {
    scenario(async {
        let fixture = Fixture::start(1).await?;
        let policy = json!({
            "apiVersion": "windlass.io/v1alpha1", "kind": "RolloutPolicy", "metadata": {"name": "careful"},
            "spec": {"steps": [{"name": "production", "approval": true}]},
        });
        fixture.create("/apis/windlass.io/v1alpha1/namespaces/argocd/rolloutpolicies", &policy).await?;
        let claim = json!({
            "apiVersion": "v1", "kind": "PersistentVolumeClaim", "metadata": {"name": "orders"},
            "spec": {"accessModes": ["ReadWriteOnce"], "resources": {"requests": {"storage": "1Gi"}}},
        });
        let map = |one: &str, two: &str| json!({"apiVersion": "v1", "kind": "ConfigMap", "metadata": {"name": "web"}, "data": {"one": one, "two": two}});
        let mut web = fixture.application("web");
        web["spec"]["syncPolicy"]["automated"]["prune"] = json!(false);
        fixture.write("apps/web.yaml", &web)?;
        fixture.write("apps/other.yaml", &fixture.application("other"))?;
        fixture.write("other/map.yaml", &map("other", "other"))?;
        fixture.write("web/claim.yaml", &claim)?;
        fixture.write("web/map.yaml", &map("old", "old"))?;
        let commit = fixture.push("main")?;
        fixture.create_root().await?;
        fixture.settle(&commit, 3).await?;

        // Without pruning, the claim outlives its manifest until an edit of the spec deletes it.
        fixture.repository.git(&["rm", "--quiet", "web/claim.yaml"])?;
        fixture.push("main")?;
        let mut pruning = web.clone();
        pruning["spec"]["syncPolicy"]["automated"]["prune"] = json!(true);
        let path = format!("{ARGO}/applications/web");
        let has = async |text: &str| {
            wait_until(WAIT_DEADLINE, text.to_owned(), async || {
                Ok(fixture.group.api().get(0, &path).await?.to_string().contains(text).then_some(()))
            })
            .await
        };
        has("requiresPruning").await?;
        fixture.write("apps/web.yaml", &pruning)?;
        expect_plan(&fixture, "the claim's deletion", |plan| plan["summary"]["dataDeletions"] == 1).await?;

        for application in [&mut web, &mut pruning] {
            application["metadata"]["annotations"]["windlass.io/rollout-policy"] = json!("careful");
        }
        fixture.write("apps/web.yaml", &web)?;
        fixture.push("main")?;
        has("careful").await?;
        let step = |plan: &Value| plan["rollouts"][0]["steps"][0].clone();
        fixture.write("apps/web.yaml", &pruning)?;
        let is_gated = |plan: &Value| plan["summary"]["dataDeletions"] == 1 && step(plan)["gates"][0] == "approval";
        expect_plan(&fixture, "the gated edit", is_gated).await?;
        fixture.repository.git(&["rm", "--quiet", "apps/web.yaml"])?;
        expect_plan(&fixture, "the gated deletion", |plan| {
            step(plan)["deletions"] == 1
                && step(plan)["gates"][0] == "approval"
                && plan["summary"]["dataDeletions"] == 2
        })
        .await?;

        fixture.write("web/map.yaml", &map("new", "old"))?;
        fixture.push("main")?;
        has("waits for an approval").await?;
        fixture.write("web/map.yaml", &map("new", "new"))?;
        expect_plan(&fixture, "both changes", |plan| {
            plan["groups"][0]["diffs"][0]["before"]["data"] == json!({"one": "old", "two": "old"})
        })
        .await
    })
}
