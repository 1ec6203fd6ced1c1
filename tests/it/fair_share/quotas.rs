//! Tests that the API, ApplicationSets and the planner enforce quotas, and continue once there is room.

use anyhow::{Result, ensure};
use serde_json::json;
use windlass_model::status::conditions::COMPARISON_ERROR;
use windlass_tests::scenario;

use super::{application, condition, config_map, has_in_target, set, two_projects, until_in_target};

#[test]
fn every_writer_stays_within_the_quota() -> Result<()> {
    scenario(async {
        let fleet = two_projects().await?;
        let (hub, repository, large) = (&fleet.hub, fleet.repository("shop")?, "x".repeat(20_000));
        let limit = |quota: &str| config_map("argocd", "argocd-cm", &json!({"windlass.project-quotas": quota}));
        hub.apply(&limit("shop: {applications: 1, storedBytes: 10000}")).await?;
        repository.write("web/map.json", &config_map("web", "small", &json!({})).to_string())?;
        repository.commit_and_push("start")?;
        let web = application("shop", "web", &repository);
        hub.apply(&web).await?;
        until_in_target(&fleet, "web", "small").await?;

        let secret = json!({
            "apiVersion": "v1", "kind": "Secret",
            "metadata": {"namespace": "argocd", "name": "git", "labels": {"argocd.argoproj.io/secret-type": "repository"}},
            "stringData": {"url": "https://git.example.com/a", "project": "shop", "username": "a", "password": large},
        });
        for object in
            [application("shop", "second", &repository), config_map("shop", "notes", &json!({"a": large})), secret]
        {
            let refusal = hub.apply(&object).await.err().map(|error| format!("{error:#}")).unwrap_or_default();
            ensure!(refusal.contains("exceeded quota"), "{}: {refusal}", object["kind"]);
        }

        let is_over = |message: &str| {
            ensure!(message.contains("exceeded quota"), "{message}");
            Ok(())
        };
        hub.apply(&set(1, &json!({}), &web["spec"])).await?;
        hub.look.until("applicationsets", "shop", "many", |it| is_over(condition(it, "ErrorOccurred")?)).await?;
        repository.write("web/large.json", &config_map("web", "large", &json!({"a": large})).to_string())?;
        hub.push_event(repository.url(), &repository.commit_and_push("grow")?).await?;
        hub.until("web", |it| is_over(condition(it, COMPARISON_ERROR)?)).await?;
        ensure!(!has_in_target(&fleet, "web", &large).await?);

        hub.apply(&limit("shop: {applications: 2, storedBytes: 100000}")).await?;
        until_in_target(&fleet, "web", "large").await?;
        hub.look.until("applications", "shop", "a0", |_| Ok(())).await.map(drop)
    })
}
