//! Lints an external sample repository, read from `$WINDLASS_TEST_INPUTS/showcase`, and checks that each
//! known misconfiguration is reported in the right file. `rules.rs` does the same for a repository in this crate.

#![allow(clippy::unwrap_used, reason = "a test fails by panicking")]

use std::{fs, path::Path};

use windlass_lint::{Limits, Report, lint};
use windlass_render::MemoryTree;

use crate::{clock, skip};

fn read(root: &Path, directory: &Path, files: &mut Vec<(String, Vec<u8>)>) {
    for entry in fs::read_dir(directory).unwrap() {
        let path = entry.unwrap().path();
        if path.is_dir() {
            read(root, &path, files);
        } else {
            files.push((path.strip_prefix(root).unwrap().to_str().unwrap().to_owned(), fs::read(&path).unwrap()));
        }
    }
}

fn showcase() -> Option<Report> {
    let root = skip::shared("showcase")?;
    let mut files = Vec::new();
    read(&root, &root, &mut files);
    Some(lint(&MemoryTree::new(files), &Limits::default(), clock::moment()))
}

/// The expected findings, as (rule ID, file, part of the message).
const EXPECTED: &[(&str, &str, &str)] = &[
    ("applicationset/handlebars", "applicationsets/chatgpt-mcp-multi-cluster.yaml", "{{#if"),
    ("yaml/duplicate-key", "applicationsets/chatgpt-mcp-multi-cluster.as-in-guide.yaml", "syncPolicy"),
    ("yaml/duplicate-key", "apps/chatgpt-platform/applications/mcp-server-app.as-in-guide.yaml", "metadata"),
    ("application/missing-project", "applications/chatgpt-mcp-server.yaml", "default"),
    ("application/namespace-override", "applicationsets/chatgpt-tenant-generator.yaml", "chatgpt-tenant-acme"),
    ("application/build-options", "applications/chatgpt-mcp-server.yaml", "buildOptions"),
    ("kustomize/deprecated-field", "apps/mcp-server/overlays/production/kustomization.yaml", "bases"),
    ("kustomize/deprecated-field", "apps/mcp-server/overlays/production/kustomization.yaml", "commonLabels"),
    ("kustomize/deprecated-field", "apps/mcp-server/overlays/production/kustomization.yaml", "patchesStrategicMerge"),
    ("kustomize/deprecated-field", "apps/mcp-server/overlays/production/kustomization.yaml", "patchesJson6902"),
    ("kustomize/image-matches-nothing", "apps/mcp-server/overlays/production/kustomization.yaml", "v1.2.3"),
    ("application/overlay-clash", "applications/chatgpt-mcp-server.yaml", "managed-by"),
    ("project/destination", "applicationsets/chatgpt-mcp-multi-cluster.yaml", "prod-us-east"),
    ("project/destination", "applicationsets/chatgpt-mcp-multi-cluster.yaml", "prod-eu-west"),
    ("project/destination", "applicationsets/chatgpt-mcp-multi-cluster.yaml", "staging-us-east"),
    ("project/destination", "apps/chatgpt-platform/app-of-apps.yaml", "namespace 'argocd'"),
    ("project/kind", "apps/chatgpt-platform/app-of-apps.yaml", "argoproj.io:Application"),
    ("project/deny-without-effect", "projects/chatgpt-apps.yaml", "ResourceQuota"),
    ("workload/no-service-account", "apps/mcp-server/base/deployment.yaml", "chatgpt-mcp-server"),
    ("workload/shared-object", "apps/chatgpt-platform/applications/mcp-server-app.yaml", "selectors differ"),
    ("workload/replicas-and-autoscaler", "apps/chatgpt-platform/applications/mcp-server-app.yaml", "replicas"),
    ("workload/replicas-and-autoscaler", "applicationsets/chatgpt-mcp-multi-cluster.yaml", "replicas"),
    ("ignore/nothing-to-respect", "applicationsets/chatgpt-mcp-multi-cluster.yaml", ""),
    ("ignore/too-wide", "applications/chatgpt-mcp-server.yaml", "Secret"),
    ("ignore/no-filter", "applications/chatgpt-mcp-server.yaml", "Secret"),
    ("ignore/core-group", "config/argocd-cm.yaml", "core"),
    ("ignore/never-live", "config/argocd-cm.yaml", "stringData"),
    ("health/first-condition", "config/argocd-cm.yaml", ""),
    ("health/observed-generation", "config/argocd-cm.yaml", ""),
    ("sync/child-waves", "apps/chatgpt-platform/applications/mcp-server-app.yaml", "postgres-db"),
    ("project/role-policy", "projects/chatgpt-apps.yaml", "list"),
    ("project/redundant-policy", "projects/chatgpt-apps.yaml", "*"),
    ("notifications/webhook-recipient", "config/argocd-notifications-cm.yaml", "chatgpt-ops"),
    ("notifications/empty-request", "config/argocd-notifications-cm.yaml", "chatgpt-ops"),
    ("notifications/unused-service", "config/argocd-notifications-cm.yaml", "gmail"),
    ("notifications/no-value", "config/argocd-notifications-cm.yaml", "argocdUrl"),
    ("notifications/no-value", "config/argocd-notifications-cm.yaml", "environment"),
    ("notifications/no-value", "config/argocd-notifications-cm.yaml", "health message"),
    ("notifications/deployed-too-early", "config/argocd-notifications-cm.yaml", ""),
    ("notifications/not-selected", "config/argocd-notifications-cm.yaml", "mcp-server"),
    ("monitoring/unknown-metric", "monitoring/prometheus-rules.yaml", "argocd_app_reconcile_timestamp"),
    ("secrets/plain", "apps/mcp-server/overlays/production/kustomization.yaml", "mcp-server-secrets"),
    ("secrets/plain", "config/argocd-notifications-secret.yaml", ""),
    ("sync/production-by-itself", "applications/chatgpt-mcp-server.yaml", "production"),
    ("application/no-finalizer", "apps/chatgpt-platform/applications/redis-cache-app.yaml", "redis-cache"),
    ("sync/default-option", "applications/chatgpt-mcp-server.yaml", "Replace=false"),
];

#[test]
fn every_known_misconfiguration_is_reported() {
    let Some(report) = showcase() else { return };
    let missing: Vec<_> = EXPECTED
        .iter()
        .filter(|(rule, file, words)| {
            !report.findings.iter().any(|one| one.rule.id == *rule && one.file == *file && one.message.contains(words))
        })
        .collect();
    assert!(missing.is_empty(), "{missing:#?}");
    assert_eq!(report.notes, Vec::<String>::new());
}

#[test]
fn valid_files_cause_no_false_errors() {
    let Some(report) = showcase() else { return };
    // The guide's repository builds, is valid YAML and satisfies its schemas.
    let wrong = [
        "yaml/syntax",
        "schema/invalid",
        "schema/unknown-field",
        "kustomize/does-not-build",
        "applicationset/no-applications",
    ];
    let found: Vec<_> = report.findings.iter().filter(|finding| wrong.contains(&finding.rule.id)).collect();
    assert!(found.is_empty(), "{found:#?}");
}
