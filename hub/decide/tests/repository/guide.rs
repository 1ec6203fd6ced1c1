//! A sample repository's ApplicationSets and projects, read from `$WINDLASS_TEST_INPUTS/showcase`.

use serde_json::Value;
use windlass_decide::projects::{ResolvedDestination, permitted};
use windlass_formats::yaml;
use windlass_generate::GeneratedApplication;
use windlass_model::{
    manifest::{self, Scope},
    resource::AppProjectSpec,
};

use super::folder::Folder;
use crate::skip;

fn showcase() -> Option<Folder> {
    skip::shared("showcase").map(Folder)
}

fn limits_of(one: &GeneratedApplication) -> Value {
    let patch = one.spec["source"]["kustomize"]["patches"][0]["patch"].as_str().unwrap();
    assert!(!patch.contains("{{"), "{patch}");
    let patch = yaml::value(patch).unwrap();
    patch["spec"]["template"]["spec"]["containers"][0]["resources"]["limits"].clone()
}

#[test]
fn the_multi_cluster_set_makes_four_applications_with_their_profiles() {
    let Some(showcase) = showcase() else { return };
    // The guide's file has `syncPolicy` twice. The two are merged, so both files generate the same Applications.
    let made = showcase.generate("applicationsets/chatgpt-mcp-multi-cluster.yaml");
    let as_in_guide = showcase.generate("applicationsets/chatgpt-mcp-multi-cluster.as-in-guide.yaml");
    assert_eq!(made, as_in_guide);
    let expect = [
        ("chatgpt-mcp-production-us-east", "production", "us-east-1", "5", "4000m", "8Gi"),
        ("chatgpt-mcp-production-eu-west", "production", "eu-west-1", "5", "4000m", "8Gi"),
        ("chatgpt-mcp-staging-us-east", "staging", "us-east-1", "2", "2000m", "4Gi"),
        ("chatgpt-mcp-development", "development", "us-east-1", "1", "500m", "1Gi"),
    ];
    assert_eq!(made.len(), expect.len());
    for (one, (name, environment, region, replicas, cpu, memory)) in made.iter().zip(expect) {
        assert_eq!(one.name, name);
        assert_eq!(one.labels["environment"], environment);
        assert_eq!(one.labels["region"], region);
        assert_eq!(one.spec["source"]["path"], format!("apps/mcp-server/overlays/{environment}"));
        assert_eq!(one.spec["source"]["kustomize"]["replicas"][0]["count"], replicas);
        assert_eq!(one.spec["destination"]["namespace"], format!("chatgpt-{environment}"));
        assert_eq!(limits_of(one), serde_json::json!({"cpu": cpu, "memory": memory}), "{name}");
        assert_eq!(one.project, "chatgpt-apps");
        assert_eq!(one.spec["syncPolicy"]["syncOptions"].as_array().map(Vec::len), Some(4));
    }
}

#[test]
fn the_tenant_set_makes_an_application_per_file() {
    let Some(showcase) = showcase() else { return };
    let made = showcase.generate("applicationsets/chatgpt-tenant-generator.yaml");
    let names: Vec<_> = made.iter().map(|one| one.name.as_str()).collect();
    assert_eq!(names, ["chatgpt-tenant-acme", "chatgpt-tenant-globex", "chatgpt-tenant-initech"]);
    assert_eq!(made[0].labels["tier"], "enterprise");
    let patch = made[0].spec["source"]["kustomize"]["patches"][0]["patch"].as_str().unwrap();
    let data = yaml::value(patch).unwrap()["data"].clone();
    let expect = serde_json::json!({"TENANT_ID": "tenant-001", "TENANT_NAME": "acme", "API_RATE_LIMIT": "6000", "MAX_CONNECTIONS": "500"});
    assert_eq!(data, expect);
}

#[test]
fn the_guides_project_lacks_three_destinations() {
    let Some(showcase) = showcase() else { return };
    let found = showcase.denied("applicationsets/chatgpt-mcp-multi-cluster.yaml", "projects/chatgpt-apps.yaml");
    let expect = [
        ("chatgpt-mcp-production-us-east", "https://prod-us-east.company.com", "chatgpt-production"),
        ("chatgpt-mcp-production-eu-west", "https://prod-eu-west.company.com", "chatgpt-production"),
        ("chatgpt-mcp-staging-us-east", "https://staging-us-east.company.com", "chatgpt-staging"),
    ];
    let sentence = |(name, server, namespace): (&str, &str, &str)| {
        let text = format!(
            "application destination server '{server}' and namespace '{namespace}' do not match any of the allowed destinations in \
             project 'chatgpt-apps'"
        );
        (name.to_owned(), text)
    };
    assert_eq!(found, expect.map(sentence));
}

#[test]
fn the_guides_project_lacks_kinds_that_it_needs() {
    let Some(showcase) = showcase() else { return };
    let project: AppProjectSpec = showcase.spec("projects/chatgpt-apps.yaml");
    let destination =
        ResolvedDestination { server: "https://kubernetes.default.svc".into(), ..ResolvedDestination::default() };
    let permitted = permitted("chatgpt-apps", &project, &destination);
    let check = |group: &str, kind: &str| {
        let scope = manifest::scope(group, kind).unwrap_or(Scope::Namespaced);
        permitted.check(group, kind, scope, "chatgpt-production")
    };
    assert_eq!(check("apps", "Deployment"), Ok(()));
    assert_eq!(check("", "Namespace"), Ok(()));
    let sentence = "resource argoproj.io:Application is not permitted in project chatgpt-apps";
    assert_eq!(check("argoproj.io", "Application").unwrap_err().to_string(), sentence);
    for (group, kind) in [
        ("", "ServiceAccount"),
        ("bitnami.com", "SealedSecret"),
        ("", "PersistentVolumeClaim"),
        ("policy", "PodDisruptionBudget"),
        ("batch", "Job"),
        ("", "ResourceQuota"),
    ] {
        assert!(check(group, kind).is_err(), "{kind}");
    }
}

#[test]
fn the_tenants_fit_their_project() {
    let Some(showcase) = showcase() else { return };
    let denied = showcase.denied("applicationsets/chatgpt-tenant-generator.yaml", "projects/chatgpt-tenants.yaml");
    assert_eq!(denied, []);
}

#[test]
fn every_object_of_the_api_fits_its_schema() {
    let Some(showcase) = showcase() else { return };
    let folders = ["applications", "applicationsets", "projects", "config", "apps/chatgpt-platform/applications"];
    let seen = showcase.check_schemas(&folders);
    assert!(seen > 10, "{seen}");
}
