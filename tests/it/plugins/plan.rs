//! Tests that a plan runs a plugin only if the project allows that for plans.

use std::fs;

use anyhow::{Result, ensure};
use serde_json::json;
use windlass_tests::scenario;

use super::{Sidecars, named, script};
use crate::plan::{ARGO, Fixture, has_problem};

#[test]
fn a_plan_runs_a_plugin_only_where_the_project_allows_it() -> Result<()> {
    scenario(async {
        let Some(sidecars) = Sidecars::start().await? else { return Ok(()) };
        let mut fixture = Fixture::start(1).await?;
        let config = fixture.group.config(0)?.to_owned();
        let plugins = format!("\n[plugins]\nsocket_directory = {:?}\n", sidecars.home.path());
        fs::write(&config, fs::read_to_string(&config)? + &plugins)?;
        fixture.group.terminate(0).await?;
        fixture.group.restart(0)?;
        fixture.group.ready(0).await?;
        let everything = json!([{"group": "*", "kind": "*"}]);
        let spec = json!({"sourceRepos": ["*"], "destinations": [{"name": "*", "namespace": "*"}], "clusterResourceWhitelist": everything});
        for (name, allowed) in [("open", "script-*"), ("closed", "")] {
            let metadata = json!({"name": name, "annotations": {"windlass.io/plan-plugins": allowed}});
            let project =
                json!({"apiVersion": "argoproj.io/v1alpha1", "kind": "AppProject", "metadata": metadata, "spec": spec});
            fixture.create(&format!("{ARGO}/appprojects"), &project).await?;
            let mut application = fixture.application(name);
            (application["spec"]["project"], application["spec"]["source"]["plugin"]) = (json!(name), named());
            fixture.create(&format!("{ARGO}/applications"), &application).await?;
            fixture.repository.write(&format!("{name}/generate.sh"), &script("one"))?;
        }
        fixture.settle(&fixture.push("main")?, 2).await?;

        for name in ["open", "closed"] {
            fixture
                .repository
                .write(&format!("{name}/generate.sh"), &script(&format!("two$(touch $SHARED/{name}.ran)")))?;
        }
        fixture.propose()?;
        let (code, plan) = fixture.plan(&["--revision", "change"]).await?;
        has_problem(&plan, "NotPlanned", "closed", "script-v1")?;
        ensure!(code == 1 && plan["groups"][0]["diffs"][0]["after"]["data"]["content"] == "two", "{plan:#}");
        ensure!(sidecars.home.join("open.ran").exists() && !sidecars.home.join("closed.ran").exists(), "{plan:#}");
        Ok(())
    })
}
