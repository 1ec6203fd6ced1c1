//! Decides which kinds of resources may contain data that Git cannot restore.

use serde_json::Value;
use windlass_formats::{
    glob::{self, Dialect},
    json,
};

use crate::manifest::{ResourceKey, kinds::is_custom_group};

/// The `argocd-cm` key that adds custom kinds to the stateless ones, or removes them with `!`.
pub const STATELESS_KINDS_SETTING: &str = "windlass.stateless-kinds";

const EXTERNAL_SECRET: &str = "ExternalSecret";

/// The well-known custom kinds without data, by group. An empty list stands for all kinds of the group.
const STATELESS: &[(&str, &[&str])] = &[
    ("aquasecurity.github.io", &[]),
    ("argoproj.io", &["AnalysisTemplate", "ClusterAnalysisTemplate", "ClusterWorkflowTemplate", "Rollout"]),
    ("argoproj.io", &["CronWorkflow", "WorkflowTemplate"]),
    ("autoscaling.k8s.io", &["VerticalPodAutoscaler"]),
    ("cert-manager.io", &["Certificate", "ClusterIssuer", "Issuer"]),
    ("cilium.io", &["CiliumClusterwideNetworkPolicy", "CiliumNetworkPolicy"]),
    ("configuration.konghq.com", &["KongClusterPlugin", "KongIngress", "KongPlugin"]),
    ("constraints.gatekeeper.sh", &[]),
    ("crd.projectcalico.org", &["GlobalNetworkPolicy", "NetworkPolicy"]),
    ("external-secrets.io", &["ClusterSecretStore", EXTERNAL_SECRET, "SecretStore"]),
    ("externaldns.k8s.io", &["DNSEndpoint"]),
    ("flagger.app", &["AlertProvider", "MetricTemplate"]),
    ("gateway.envoyproxy.io", &[]),
    ("gateway.networking.k8s.io", &[]),
    ("groupsnapshot.storage.k8s.io", &["VolumeGroupSnapshotClass"]),
    ("keda.sh", &[]),
    ("kyverno.io", &["ClusterPolicy", "Policy", "PolicyException"]),
    ("kyverno.io", &["AdmissionReport", "BackgroundScanReport", "UpdateRequest"]),
    ("linkerd.io", &["ServiceProfile"]),
    ("monitoring.coreos.com", &["AlertmanagerConfig", "PodMonitor", "Probe", "PrometheusRule", "ScrapeConfig"]),
    ("monitoring.coreos.com", &["ServiceMonitor"]),
    ("monitoring.googleapis.com", &["ClusterPodMonitoring", "ClusterRules", "PodMonitoring", "Rules"]),
    ("networking.istio.io", &[]),
    ("openreports.io", &[]),
    ("operator.victoriametrics.com", &["VMPodScrape", "VMProbe", "VMRule", "VMServiceScrape"]),
    ("policies.kyverno.io", &[]),
    ("policy.linkerd.io", &[]),
    ("policy.networking.k8s.io", &[]),
    ("projectcalico.org", &["GlobalNetworkPolicy", "NetworkPolicy"]),
    ("projectcontour.io", &["HTTPProxy"]),
    ("reports.kyverno.io", &[]),
    ("route.openshift.io", &["Route"]),
    ("security.istio.io", &[]),
    ("snapshot.storage.k8s.io", &["VolumeSnapshotClass"]),
    ("telemetry.istio.io", &[]),
    ("traefik.containo.us", &[]),
    ("traefik.io", &[]),
    ("wgpolicyk8s.io", &[]),
];

/// The kinds that may contain data: volumes, claims, Namespaces, CRDs, and all custom kinds but the stateless ones.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct DataKinds {
    /// The `GROUP/KIND` patterns of the setting, each with whether it names stateless kinds. The last match decides.
    patterns: Vec<(String, bool)>,
}

/// The error for an entry of [`STATELESS_KINDS_SETTING`] that names no custom kind.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{0:?} is not a custom kind: write GROUP/KIND, such as example.com/Route, or !GROUP/KIND for a kind with data")]
pub struct InvalidKindPattern(String);

impl DataKinds {
    /// Parses the value of [`STATELESS_KINDS_SETTING`], whose entries are separated by commas or white space.
    ///
    /// # Errors
    /// Fails for an entry that is not `GROUP/KIND` with a custom group. Use [`Self::all_custom`] in that case.
    pub fn parse(setting: &str) -> Result<Self, InvalidKindPattern> {
        let entries = setting.split(|it: char| it == ',' || it.is_whitespace()).filter(|entry| !entry.is_empty());
        let patterns = entries.map(|entry| {
            let pattern = entry.strip_prefix('!').unwrap_or(entry);
            match pattern.split_once('/') {
                Some((group, kind))
                    if (group == "*" || is_custom_group(group)) && !kind.is_empty() && !kind.contains('/') =>
                {
                    Ok((pattern.to_owned(), pattern == entry))
                }
                _ => Err(InvalidKindPattern(entry.to_owned())),
            }
        });
        Ok(Self { patterns: patterns.collect::<Result<_, _>>()? })
    }

    /// Returns the kinds without any stateless one. They include the kinds with data of every setting.
    #[must_use]
    pub fn all_custom() -> Self {
        Self { patterns: vec![("*/*".to_owned(), false)] }
    }

    /// Returns whether deleting the resource may destroy data. `spec_has_data` is the result of [`spec_has_data`].
    #[must_use]
    pub fn is_data(&self, resource: &ResourceKey, spec_has_data: bool) -> bool {
        let (group, kind) = (resource.group.as_str(), resource.kind.as_str());
        if !is_custom_group(group) {
            return spec_has_data || is_claim(resource) || is_volume(resource) || is_container(resource);
        }
        // These own other resources, so no setting makes them stateless.
        if group == "argoproj.io" && matches!(kind, "Application" | "ApplicationSet") {
            return true;
        }
        let matches = |pattern: &str| glob::matches(pattern, &format!("{group}/{kind}"), Dialect::Text);
        if let Some((_, is_stateless)) = self.patterns.iter().rev().find(|(pattern, _)| matches(pattern)) {
            return !is_stateless;
        }
        let is_listed =
            |(known, kinds): &(&str, &[&str])| *known == group && (kinds.is_empty() || kinds.contains(&kind));
        spec_has_data || !STATELESS.iter().any(is_listed)
    }

    /// Returns whether the resource is data, whatever its spec is.
    #[must_use]
    pub fn contains(&self, resource: &ResourceKey) -> bool {
        self.is_data(resource, false)
    }

    /// Returns whether the resource may be data, if only its key is known.
    #[must_use]
    pub fn may_own(&self, resource: &ResourceKey) -> bool {
        self.is_data(resource, matches!(resource.kind.as_str(), "StatefulSet" | EXTERNAL_SECRET))
    }
}

/// Returns whether an object is data because of its spec: a workload that deletes its claims, or an ExternalSecret whose
/// generator would make another value.
#[must_use]
pub fn spec_has_data(object: &Value) -> bool {
    if json::text(object, &["kind"]) != EXTERNAL_SECRET {
        return json::text(object, &["spec", "persistentVolumeClaimRetentionPolicy", "whenDeleted"]) == "Delete";
    }
    let lists = ["data", "dataFrom"].into_iter().filter_map(|field| json::at(object, &["spec", field])?.as_array());
    lists.flatten().any(|source| json::at(source, &["sourceRef", "generatorRef"]).is_some())
}

/// Returns whether the resource may own data under any setting.
#[must_use]
pub fn may_own_data(resource: &ResourceKey) -> bool {
    is_custom_group(&resource.group) || DataKinds::default().may_own(resource)
}

/// Returns whether Kubernetes deletes other objects with this resource: the contents of a Namespace, or those of a CRD.
#[must_use]
pub fn is_container(resource: &ResourceKey) -> bool {
    matches!(
        (resource.group.as_str(), resource.kind.as_str()),
        ("", "Namespace") | ("apiextensions.k8s.io", "CustomResourceDefinition")
    )
}

/// Returns whether the resource is a PersistentVolumeClaim.
#[must_use]
pub fn is_claim(resource: &ResourceKey) -> bool {
    resource.group.is_empty() && resource.kind == "PersistentVolumeClaim"
}

/// Returns whether the resource is a PersistentVolume.
#[must_use]
pub fn is_volume(resource: &ResourceKey) -> bool {
    resource.group.is_empty() && resource.kind == "PersistentVolume"
}

#[cfg(test)]
mod tests {
    use super::*;

    fn key(kind: &str) -> ResourceKey {
        let (group, kind) = kind.split_once('/').unwrap();
        ResourceKey { group: group.to_owned(), kind: kind.to_owned(), ..ResourceKey::default() }
    }

    #[test]
    fn the_setting_changes_only_custom_kinds() {
        for (setting, kind, has_data) in [
            ("", "/PersistentVolumeClaim", true),
            ("", "/ConfigMap", false),
            ("", "monitoring.coreos.com/ServiceMonitor", false),
            ("", "monitoring.coreos.com/Prometheus", true),
            ("", "networking.istio.io/VirtualService", false),
            ("", "cert-manager.io/Certificate", false),
            ("", "wgpolicyk8s.io/PolicyReport", false),
            ("", "networking.k8s.io/Ingress", false),
            ("", "gateway.networking.k8s.io/HTTPRoute", false),
            ("", "snapshot.storage.k8s.io/VolumeSnapshot", true),
            ("snapshot.storage.k8s.io/*", "snapshot.storage.k8s.io/VolumeSnapshot", false),
            ("", "example.com/Route", true),
            ("example.com/Route", "example.com/Route", false),
            ("example.com/*, !example.com/Database", "example.com/Database", true),
            ("example.com/*\n!example.com/Database", "example.com/Route", false),
            ("!keda.sh/*", "keda.sh/ScaledObject", true),
            ("*/*", "/Namespace", true),
            ("*/*", "argoproj.io/Application", true),
        ] {
            let resource = key(kind);
            assert_eq!(DataKinds::parse(setting).unwrap().contains(&resource), has_data, "{setting:?} {kind}");
            assert!(!has_data || (may_own_data(&resource) && DataKinds::all_custom().contains(&resource)), "{kind}");
        }
    }

    #[test]
    fn an_external_secret_is_data_only_with_a_generator() {
        let resource = key("external-secrets.io/ExternalSecret");
        let is_data = |setting, source: Value| {
            let object = serde_json::json!({"kind": EXTERNAL_SECRET, "spec": {"dataFrom": [source]}});
            DataKinds::parse(setting).unwrap().is_data(&resource, spec_has_data(&object))
        };
        let generated = serde_json::json!({"sourceRef": {"generatorRef": {"kind": "Password"}}});
        assert!(!is_data("", serde_json::json!({"extract": {"key": "database"}})));
        assert!(is_data("", generated.clone()) && DataKinds::default().may_own(&resource));
        assert!(!is_data("external-secrets.io/*", generated));
    }

    #[test]
    fn an_entry_that_would_have_no_effect_is_refused() {
        for entry in ["Route", "/ConfigMap", "!apps/Deployment", "example.com/", "example.com/v1/Route", "-"] {
            assert_eq!(DataKinds::parse(&format!("keda.sh/* {entry}")), Err(InvalidKindPattern(entry.to_owned())));
        }
    }
}
