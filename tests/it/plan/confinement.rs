//! Tests that an unreviewed branch reaches nothing beyond the live project and the caller's permissions.

use anyhow::{Result, ensure};
use serde_json::{Value, json};
use windlass_tests::scenario;

use super::{ARGO, Fixture, config_map, has_problem, items};
use crate::embedded;

const CHANGE: [&str; 2] = ["--revision", "change"];

fn project(fixture: &Fixture) -> Value {
    let role = |name: &str, actions: &[&str]| {
        let policies =
            actions.iter().map(|action| format!("p, proj:shop:{name}, applications, {action}, shop/*, allow"));
        json!({"name": name, "policies": policies.collect::<Vec<_>>()})
    };
    json!({
        "apiVersion": "argoproj.io/v1alpha1", "kind": "AppProject", "metadata": {"name": "shop"},
        "spec": {
            "sourceRepos": [fixture.repository.url()], "destinations": [{"name": "*", "namespace": "*"}],
            "clusterResourceWhitelist": [{"group": "*", "kind": "*"}],
            "roles": [role("ci", &["get", "plan"]), role("viewer", &["get"])],
        },
    })
}

fn in_shop(fixture: &Fixture, name: &str) -> Value {
    let mut application = fixture.application(name);
    application["spec"]["project"] = json!("shop");
    application
}

#[test]
fn a_plan_needs_its_permission_and_shows_only_readable_applications() -> Result<()> {
    scenario(async {
        let fixture = Fixture::start(1).await?;
        let write = |value: &str| {
            ["web", "hidden"].iter().try_for_each(|it| fixture.write(&format!("{it}/map.yaml"), &config_map(it, value)))
        };
        write("one")?;
        let commit = fixture.push("main")?;
        fixture.create(&format!("{ARGO}/appprojects"), &project(&fixture)).await?;
        for application in [in_shop(&fixture, "web"), fixture.application("hidden")] {
            fixture.create(&format!("{ARGO}/applications"), &application).await?;
        }
        fixture.settle(&commit, 2).await?;
        write("two")?;
        fixture.propose()?;
        let token =
            async |role: &str| fixture.windlass(&["proj", "role", "create-token", "shop", role, "--token-only"]).await;
        let ((_, viewer, _), (_, ci, _)) = (token("viewer").await?, token("ci").await?);

        let (code, _, errors) = fixture.run_plan(&["--revision", "change", "--token", viewer.trim()]).await?;
        ensure!(code == 20 && errors.contains("applications, plan"), "{code}: {errors}");
        let (code, plan) = fixture.plan(&["--revision", "change", "--token", ci.trim()]).await?;
        ensure!(code == 1 && plan["partial"] == true && plan["summary"]["updated"] == 1, "{plan:#}");
        ensure!(!plan.to_string().contains("hidden"), "{plan:#}");
        let (_, plan) = fixture.plan(&CHANGE).await?;
        ensure!(plan["partial"] == false && plan["summary"]["updated"] == 2, "{plan:#}");

        let unused = fixture.git.repository_url("unused");
        let (code, _, errors) = fixture.windlass(&["plan", "--repo", &unused, "--revision", "main"]).await?;
        ensure!(code == 20 && !fixture.git.requests()?.iter().any(|it| it.contains("unused")), "{code}: {errors}");
        Ok(())
    })
}

#[test]
fn uploaded_files_reveal_only_what_the_callers_applications_read() -> Result<()> {
    scenario(async {
        let fixture = Fixture::start(1).await?;
        for name in ["web", "api", "hidden"] {
            fixture.write(&format!("{name}/map.yaml"), &config_map(name, format!("value-of-{name}")))?;
            fixture.write(&format!("{name}/kustomization.yaml"), &json!({"resources": ["map.yaml"]}))?;
        }
        let commit = fixture.push("main")?;
        fixture.create(&format!("{ARGO}/appprojects"), &project(&fixture)).await?;
        for application in [in_shop(&fixture, "web"), in_shop(&fixture, "api"), fixture.application("hidden")] {
            fixture.create(&format!("{ARGO}/applications"), &application).await?;
        }
        fixture.settle(&commit, 3).await?;
        let (_, token, _) = fixture.windlass(&["proj", "role", "create-token", "shop", "ci", "--token-only"]).await?;
        let local = ["--local", fixture.repository.path().to_str().unwrap(), "--token", token.trim()];
        let include = async |resource: &str| {
            fixture.write("web/kustomization.yaml", &json!({"resources": ["map.yaml", resource]}))?;
            fixture.plan(&local).await.map(|(_, plan)| plan)
        };

        let plan = include("../api").await?;
        ensure!(plan["problems"] == json!([]) && plan.to_string().contains("value-of-api"), "{plan:#}");
        for resource in ["../hidden".to_owned(), format!("{}//hidden?ref=main", fixture.repository.url())] {
            let plan = include(&resource).await?;
            has_problem(&plan, "NotPlanned", "web", "applications, override")?;
            ensure!(!plan.to_string().contains("value-of-hidden"), "{plan:#}");
        }
        let [existing, missing] =
            [include("../hidden").await?, include("../absent").await?].map(|plan| plan["problems"].to_string());
        ensure!(existing.replace("hidden", "absent") == missing, "{existing} differs from {missing}");
        Ok(())
    })
}

#[test]
fn a_branch_reaches_no_repository_plugin_or_provider_that_the_live_project_lacks() -> Result<()> {
    scenario(async {
        let fixture = Fixture::start(1).await?;
        fixture.git.import(
            "outside",
            "main",
            [("map.yaml".to_owned(), config_map("outside", "x").to_string().into_bytes())],
        )?;
        let outside = fixture.git.repository_url("outside");
        let mut shop = project(&fixture);
        fixture.write("apps/project.yaml", &shop)?;
        fixture.write("apps/web.yaml", &in_shop(&fixture, "web"))?;
        fixture.write("web/map.yaml", &config_map("web", "one"))?;
        let commit = fixture.push("main")?;
        ensure!(fixture.windlass(&["proj", "trust", "default"]).await?.0 == 0, "the project is not trusted");
        fixture.create_root().await?;
        fixture.settle(&commit, 2).await?;

        shop["spec"]["sourceRepos"] = json!(["*"]);
        shop["metadata"]["annotations"] = json!({"windlass.io/plan-plugins": "*"});
        fixture.write("apps/project.yaml", &shop)?;
        fixture.write("web/kustomization.yaml", &json!({"resources": [format!("{outside}?ref=main")]}))?;
        let (mut direct, mut plugin) = (in_shop(&fixture, "direct"), in_shop(&fixture, "plugin"));
        direct["spec"]["source"] = json!({"repoURL": outside, "path": "."});
        plugin["spec"]["source"]["plugin"] = json!({"name": "script"});
        fixture.write("apps/direct.yaml", &direct)?;
        fixture.write("apps/plugin.yaml", &plugin)?;
        let git = json!({"git": {"repoURL": outside, "revision": "main", "files": [{"path": "*.yaml"}]}});
        let pulls = json!({"pullRequest": {"gitea": {"api": format!("{}/outside", fixture.git.url()), "owner": "a", "repo": "b"}}});
        for (name, generator) in [("files", git), ("pulls", pulls)] {
            let mut set = fixture.set();
            (set["metadata"]["name"], set["spec"]["generators"]) = (json!(name), json!([generator]));
            set["spec"]["template"]["spec"]["project"] = json!("shop");
            fixture.write(&format!("apps/{name}.yaml"), &set)?;
        }
        fixture.propose()?;

        let (code, plan) = fixture.plan(&CHANGE).await?;
        let reasons = [
            ("web", "sourceRepos"),
            ("direct", "merge that change first"),
            ("plugin", "windlass.io/plan-plugins"),
            ("files", "outside its project"),
            ("pulls", "SCM provider"),
        ];
        reasons.iter().try_for_each(|(object, text)| has_problem(&plan, "NotPlanned", object, text))?;
        let requests = fixture.git.requests()?;
        ensure!(code == 1 && !requests.iter().any(|it| it.contains("outside")), "{code}: {requests:#?}");
        Ok(())
    })
}

#[test]
fn a_chart_cannot_print_the_deployed_random_values() -> Result<()> {
    scenario(async {
        let fixture = Fixture::start(1).await?;
        fixture.write("web/Chart.yaml", &json!({"apiVersion": "v2", "name": "web", "version": "1.0.0"}))?;
        fixture.write("web/templates/random.yaml", &config_map("random", "{{ randAlphaNum 24 }}"))?;
        let commit = fixture.push("main")?;
        fixture.create(&format!("{ARGO}/applications"), &fixture.application("web")).await?;
        fixture.settle(&commit, 1).await?;
        let key = embedded::config_map("web", "random");
        let deployed =
            fixture.sites[0].cluster().with(|it| it.get(&key).unwrap()["data"]["value"].as_str().unwrap().to_owned());

        fixture.repository.write("web/values.yaml", "unused: true")?;
        fixture.propose()?;
        let (code, plan) = fixture.plan(&CHANGE).await?;
        ensure!(code == 0, "the random value is reported as a change: {plan:#}");
        fixture.write("web/templates/random.yaml", &config_map("random", "copy of {{ randAlphaNum 24 }}"))?;
        fixture.propose()?;
        let (code, plan) = fixture.plan(&CHANGE).await?;
        ensure!(code == 1 && items(&plan["groups"]).count() == 1 && !plan.to_string().contains(&deployed), "{plan:#}");
        Ok(())
    })
}
