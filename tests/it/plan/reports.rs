//! Tests what a plan reports about rollouts, errors and dangerous deletions, in each output format.

use anyhow::{Result, ensure};
use pulldown_cmark::{Event, Options, Parser, Tag, TagEnd};
use reqwest::Method;
use serde_json::{Value, json};
use windlass_tests::{WAIT_DEADLINE, scenario, wait_until};

use super::{ARGO, CLUSTERS, Fixture, config_map, has_problem, items};
use crate::embedded;

const CHANGE: [&str; 2] = ["--revision", "change"];
/// Text that would be a link, an image, a mention and a GitLab quick action if it left its code block.
const MARKUP: &str = "INJECTED ``` ` </details> ![x](https://example.com/x) @team\n```\n/approve INJECTED";

#[test]
fn every_hub_predicts_the_canary_that_the_rollout_updates() -> Result<()> {
    scenario(async {
        let fixture = Fixture::start(3).await?;
        let mut set = fixture.set();
        fixture.write("services/web/map.yaml", &config_map("web", "one"))?;
        let commit = fixture.push("main")?;
        let steps = json!([{"name": "canary", "take": 1, "soak": "1h"}, {"name": "fleet", "soak": "1s"}]);
        let policy = json!({"apiVersion": "windlass.io/v1alpha1", "kind": "RolloutPolicy", "metadata": {"name": "careful"}, "spec": {"steps": steps}});
        fixture.create(&format!("{ARGO}/applicationsets"), &set).await?;
        fixture.settle(&commit, 2).await?;
        fixture.create("/apis/windlass.io/v1alpha1/namespaces/argocd/rolloutpolicies", &policy).await?;
        let path = format!("{ARGO}/applicationsets/services");
        wait_until(WAIT_DEADLINE, "the policy to be attached", async || {
            set = fixture.group.api().get(0, &path).await?;
            set["metadata"]["annotations"]["windlass.io/rollout-policy"] = json!("careful");
            fixture.group.api().send(0, Method::PUT, &path, Some(&set)).await.ok().map(Some)
        })
        .await?;

        fixture.write("services/web/map.yaml", &config_map("web", "two"))?;
        fixture.push("change")?;
        let (code, plan) = fixture.plan(&CHANGE).await?;
        let request = json!({"spec": {"repoURL": fixture.repository.url(), "revision": "change"}});
        for hub in 0..3 {
            let other = fixture
                .group
                .api()
                .send(hub, Method::POST, "/apis/windlass.io/v1alpha1/plans", Some(&request))
                .await
                .ok()?;
            ensure!(other["status"] == plan, "hub {hub} has {other:#}, not {plan:#}");
        }
        let steps = &plan["rollouts"][0]["steps"];
        ensure!(code == 1 && plan["groups"][0]["clusters"] == 2 && steps[1]["name"] == "fleet", "{plan:#}");
        ensure!(steps[0]["gates"] == json!(["soak 3600 s"]) && steps[1]["applications"] == 1, "{plan:#}");

        fixture.merge("main")?;
        let updated = wait_until(WAIT_DEADLINE, "the canary", async || {
            let key = embedded::config_map("web", "web");
            let mut sites = fixture.sites.iter().zip(CLUSTERS);
            Ok(sites
                .find(|(site, _)| {
                    site.cluster().with(|it| it.get(&key).is_some_and(|map| map["data"]["value"] == "two"))
                })
                .map(|(_, name)| name))
        })
        .await?;
        ensure!(steps[0]["canaries"] == json!([format!("argocd/web-{updated}")]), "{updated} was first: {plan:#}");
        // The change that still waits for its step is no part of another plan.
        fixture.repository.write("README.md", "text")?;
        fixture.push("change")?;
        wait_until(WAIT_DEADLINE, "an empty plan", async || Ok((fixture.plan(&CHANGE).await?.0 == 0).then_some(())))
            .await
    })
}

#[test]
fn a_plan_reports_errors_deletions_and_the_safeguard() -> Result<()> {
    scenario(async {
        let fixture = Fixture::start(1).await?;
        let secret = |value: &str| json!({"apiVersion": "v1", "kind": "Secret", "metadata": {"name": "login"}, "stringData": {"password": value}});
        let claim = json!({
            "apiVersion": "v1", "kind": "PersistentVolumeClaim", "metadata": {"name": "orders"},
            "spec": {"accessModes": ["ReadWriteOnce"], "resources": {"requests": {"storage": "1Gi"}}},
        });
        fixture.write("apps/set.yaml", &fixture.set())?;
        fixture.write("services/db/claim.yaml", &claim)?;
        fixture.write("services/web/secret.yaml", &secret("first-password"))?;
        let commit = fixture.push("main")?;
        fixture.create_root().await?;
        fixture.settle(&commit, 5).await?;
        // This Application has no directory, with or without a change.
        fixture.create(&format!("{ARGO}/applications"), &fixture.application("broken")).await?;

        fixture.repository.write("README.md", "text")?;
        fixture.propose()?;
        let (code, plan) = fixture.plan(&CHANGE).await?;
        ensure!(code == 0 && plan["applications"] == json!([]), "{plan:#}");
        has_problem(&plan, "Existing", "broken", "")?;
        let (code, _, errors) = fixture.run_plan(&["--revision", "missing"]).await?;
        ensure!(code == 20 && errors.contains("missing"), "{code}: {errors}");

        fixture.repository.git(&["rm", "-r", "--quiet", "services/db"])?;
        fixture.write("services/web/secret.yaml", &secret("second-password"))?;
        fixture.write("services/web/map.yaml", &config_map("notes", MARKUP))?;
        fixture.propose()?;
        let (code, plan) = fixture.plan(&CHANGE).await?;
        has_problem(&plan, "ApprovalRequired", "services", "db-east")?;
        ensure!(code == 1 && plan["summary"]["deleted"] == 2 && plan["summary"]["dataDeletions"] == 2, "{plan:#}");
        ensure!(items(&plan["groups"]).map(|group| &group["applications"]).eq([&json!(2)]), "{plan:#}");
        for format in ["text", "markdown", "json"] {
            let (_, output, _) = fixture.run_plan(&[&CHANGE[..], &["-o", format]].concat()).await?;
            ensure!(output.contains("orders") && output.contains("login") && !output.contains("-password"), "{output}");
        }
        check_markdown(&fixture).await?;

        fixture.write("services/web/kustomization.yaml", &json!({"resources": [MARKUP]}))?;
        let mut denied = fixture.application("denied");
        denied["spec"]["destination"]["name"] = json!("nowhere");
        fixture.write("apps/denied.yaml", &denied)?;
        denied["spec"]["project"] = json!("other");
        denied["metadata"]["name"] = json!("foreign");
        fixture.write("apps/foreign.yaml", &denied)?;
        fixture.propose()?;
        let (code, plan): (i32, Value) = fixture.plan(&CHANGE).await?;
        ensure!(code == 20, "{plan:#}");
        has_problem(&plan, "Error", "web-east", "INJECTED")?;
        has_problem(&plan, "Denied", "denied", "nowhere")?;
        has_problem(&plan, "Denied", "apps", "foreign")?;
        check_markdown(&fixture).await
    })
}

/// Parses the Markdown plan, and checks that [`MARKUP`] only appears as code.
async fn check_markdown(fixture: &Fixture) -> Result<()> {
    let (_, markdown, _) = fixture.run_plan(&[&CHANGE[..], &["-o", "markdown"]].concat()).await?;
    let (mut is_code, mut quoted) = (false, 0);
    for event in Parser::new_ext(&markdown, Options::all()) {
        match event {
            Event::Start(Tag::CodeBlock(_)) => is_code = true,
            Event::End(TagEnd::CodeBlock) => is_code = false,
            Event::Code(text) => quoted += text.matches("INJECTED").count(),
            Event::Text(text) if is_code => quoted += text.matches("INJECTED").count(),
            Event::Start(Tag::Link { .. } | Tag::Image { .. }) => anyhow::bail!("a link in {markdown}"),
            _ => {}
        }
    }
    ensure!(quoted > 0 && quoted == markdown.matches("INJECTED").count(), "{markdown}");
    Ok(())
}
