//! The rule for Prometheus alerts that use nonexistent Argo CD metrics.

use std::sync::LazyLock;

use regex::Regex;
use serde_json::Value;

use crate::{
    finding::{Finding, Findings, Rule, Severity},
    repository::Repository,
};

static UNKNOWN_METRIC: Rule = Rule::new(
    "monitoring/unknown-metric",
    Severity::Warning,
    "An alert on a metric that does not exist never fires. Prometheus reports no error, because it treats the \
     metric as having no samples.",
);
pub(super) static RULES: &[&Rule] = &[&UNKNOWN_METRIC];

/// The Application, ApplicationSet and cluster metrics of Argo CD 3, from the "Metrics" page of its operator manual.
const METRICS: [&str; 19] = [
    "argocd_app_condition",
    "argocd_app_info",
    "argocd_app_k8s_request_total",
    "argocd_app_labels",
    "argocd_app_orphaned_resources_count",
    "argocd_app_reconcile",
    "argocd_app_sync_duration_seconds_total",
    "argocd_app_sync_total",
    "argocd_appset_info",
    "argocd_appset_labels",
    "argocd_appset_owned_applications",
    "argocd_appset_reconcile",
    "argocd_cluster_api_resource_objects",
    "argocd_cluster_api_resources",
    "argocd_cluster_cache_age_seconds",
    "argocd_cluster_connection_status",
    "argocd_cluster_events_total",
    "argocd_cluster_info",
    "argocd_cluster_labels",
];
/// A metric that Windlass exports but Argo CD does not.
const WINDLASS_ONLY_METRIC: &str = "argocd_app_reconcile_timestamp";

static NAME: LazyLock<Option<Regex>> = LazyLock::new(|| Regex::new(r"\bargocd_(?:app|appset|cluster)_\w+").ok());

pub(super) fn check(repository: &Repository<'_>, findings: &mut Findings) {
    for rules in repository.of_kind("monitoring.coreos.com", "PrometheusRule") {
        let groups = rules.value.pointer("/spec/groups").and_then(Value::as_array).into_iter().flatten();
        for (group, content) in groups.enumerate() {
            let list = content.get("rules").and_then(Value::as_array).into_iter().flatten();
            for (index, rule) in list.enumerate() {
                let expression = rule.get("expr").and_then(Value::as_str).unwrap_or_default();
                let path = ["spec", "groups", &group.to_string(), "rules", &index.to_string(), "expr"];
                let line = rules.at(&path).value.place.line;
                for name in NAME.iter().flat_map(|pattern| pattern.find_iter(expression)).map(|found| found.as_str()) {
                    let ends = ["_bucket", "_sum", "_count"];
                    let plain = ends.iter().find_map(|end| name.strip_suffix(end)).unwrap_or(name);
                    if METRICS.contains(&plain) || METRICS.contains(&name) {
                        continue;
                    }
                    let message = if name == WINDLASS_ONLY_METRIC {
                        format!("only Windlass exports the metric `{name}`, so this alert never fires with Argo CD")
                    } else {
                        format!("the metric `{name}` does not exist, so this alert never fires")
                    };
                    let finding = Finding::new(&UNKNOWN_METRIC, rules.file, rules.file.find(name, line), message);
                    findings.push(if name.contains("reconcile") {
                        finding.help(
                            "use Argo CD's histogram `argocd_app_reconcile`, for example \
                             `increase(argocd_app_reconcile_count[24h]) == 0`",
                        )
                    } else {
                        finding
                    });
                }
            }
        }
    }
}
