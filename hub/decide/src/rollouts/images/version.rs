//! One version of a container image or of a Helm chart.

use std::{collections::BTreeSet, fmt, sync::Arc};

use serde::{Deserialize, Serialize};
use serde_json::Value;
use windlass_formats::json;
use windlass_model::{
    images,
    manifest::{self, ResourceKey},
    sources,
    status::{HealthStatus, ResourceStatus},
};
use windlass_rollout::{Sources, Version};

use crate::projects::without_password;

/// The maximum length of an image name. Registries accept no longer ones, and statuses store them.
const NAME_BYTES_MAX: usize = 1_024;

/// A repository with a tag, a digest or both. A chart's version is its tag.
#[derive(Clone, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(default)]
pub struct Image {
    pub repository: String,
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub chart: bool,
    #[serde(skip_serializing_if = "String::is_empty")]
    pub tag: String,
    #[serde(skip_serializing_if = "String::is_empty")]
    pub digest: String,
}

impl Image {
    /// Parses `REPOSITORY[:TAG][@DIGEST]`. All spellings of a repository on Docker Hub become the shortest one.
    #[must_use]
    pub fn parse(text: &str) -> Self {
        let (name, digest) = text.split_once('@').unwrap_or((text, ""));
        let (mut repository, tag) = name.rsplit_once(':').filter(|(_, tag)| !tag.contains('/')).unwrap_or((name, ""));
        for prefix in ["index.docker.io/", "docker.io/", "library/"] {
            repository = repository.strip_prefix(prefix).unwrap_or(repository);
        }
        Self { repository: repository.to_owned(), chart: false, tag: tag.to_owned(), digest: digest.to_owned() }
    }

    /// Returns the distinct container images of manifests.
    #[must_use]
    pub fn in_manifests<'m>(manifests: impl IntoIterator<Item = &'m Value>) -> Arc<[Self]> {
        let names = manifests.into_iter().flat_map(images::find).filter(|name| name.len() <= NAME_BYTES_MAX);
        let or_latest = |it: Self| if it.version().is_empty() { Self { tag: "latest".to_owned(), ..it } } else { it };
        names.map(|name| or_latest(Self::parse(&name))).collect::<BTreeSet<_>>().into_iter().collect()
    }

    /// Returns the images of the manifests whose resources are Degraded. A failed nightly Job says nothing about an image.
    #[must_use]
    pub fn of_degraded_workloads(manifests: &[Value], resources: &[ResourceStatus]) -> Arc<[Self]> {
        let is_degraded = |it: &&ResourceStatus| {
            it.health.as_ref().is_some_and(|health| health.status == HealthStatus::Degraded)
                && !it.hook
                && !matches!(it.kind.as_str(), "Job" | "CronJob" | "CronWorkflow")
        };
        let degraded = Vec::from_iter(resources.iter().filter(is_degraded).map(ResourceStatus::key));
        Self::in_manifests(manifests.iter().filter(|manifest| {
            let key = ResourceKey::of(manifest);
            degraded.iter().any(|live| may_declare(&key, live))
        }))
    }

    /// Returns the images that no Pod runs after a sync: those that only a CronJob or a workload without replicas has.
    #[must_use]
    pub fn without_pods(manifests: &[Value]) -> Arc<[Self]> {
        let (idle, active): (Vec<&Value>, Vec<&Value>) = manifests.iter().partition(|manifest| {
            let spec = |field: &str| json::at(manifest, &["spec", field]);
            match manifest::kind(manifest) {
                "CronJob" | "CronWorkflow" | "ScaledJob" => true,
                "Job" => spec("suspend") == Some(&Value::Bool(true)),
                _ => spec("replicas").and_then(Value::as_u64) == Some(0),
            }
        });
        let active = Self::in_manifests(active);
        Self::in_manifests(idle).iter().filter(|image| !active.contains(image)).cloned().collect()
    }

    /// Returns the charts that are sources of a version, each with the version that its range was resolved to.
    #[must_use]
    pub fn charts_of(version: &Version) -> Vec<Self> {
        let spec = version.sources().map(Sources::to_value).unwrap_or_default();
        let resolved = sources::of(&spec).iter().zip(sources::split(&version.bundle.revision));
        let charts = resolved.filter(|(source, _)| !json::text(source, &["chart"]).is_empty()).map(|(source, tag)| {
            let url = without_password(json::text(source, &["repoURL"]));
            let place = url.rsplit("://").next().unwrap_or_default().trim_end_matches('/');
            let repository = format!("{place}/{}", json::text(source, &["chart"]));
            Self { repository, chart: true, tag: tag.to_owned(), digest: String::new() }
        });
        charts.collect()
    }

    /// Returns the tag and the digest as they follow the repository, without the first separator.
    #[must_use]
    pub fn version(&self) -> String {
        let separator = if self.tag.is_empty() || self.digest.is_empty() { "" } else { "@" };
        format!("{}{separator}{}", self.tag, self.digest)
    }

    pub(super) const fn kind(&self) -> &'static str {
        if self.chart { "chart" } else { "image" }
    }

    #[must_use]
    pub fn has_repository_of(&self, other: &Self) -> bool {
        self.repository == other.repository && self.chart == other.chart
    }

    /// Returns whether this version names `known`: by digest if it has one, and otherwise by the text of its tag.
    #[must_use]
    pub fn refers_to(&self, known: &Self) -> bool {
        self.has_repository_of(known)
            && if self.digest.is_empty() { self.tag == known.tag } else { self.digest == known.digest }
    }
}

/// Returns whether a manifest can be that of a live resource. A manifest need not name its namespace.
pub(crate) fn may_declare(manifest: &ResourceKey, live: &ResourceKey) -> bool {
    (&manifest.group, &manifest.kind, &manifest.name) == (&live.group, &live.kind, &live.name)
        && (manifest.namespace.is_empty() || live.namespace.is_empty() || manifest.namespace == live.namespace)
}

impl fmt::Display for Image {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}{}{}", self.repository, if self.tag.is_empty() { '@' } else { ':' }, self.version())
    }
}

#[cfg(test)]
mod tests {
    use proptest::{prelude::*, test_runner::RngSeed};

    use super::*;

    proptest! {
        #![proptest_config(ProptestConfig { rng_seed: RngSeed::Fixed(1), ..ProptestConfig::with_cases(64) })]
        #[test]
        fn a_printed_image_is_parsed_again(
            repository in "([a-c.]{3}(:5000)?/)?[a-c/]{1,6}",
            (tag, digest) in prop_oneof![("[v0-9._-]{1,5}", "(sha256:[0-9a-f]{8})?"), ("", "sha256:[0-9a-f]{8}")],
        ) {
            let image = Image { repository, chart: false, tag, digest };
            prop_assert_eq!(Image::parse(&image.to_string()), image);
        }
    }

    #[test]
    fn only_the_images_of_degraded_workloads_are_blamed() {
        let all = [("Deployment", "web", false), ("Deployment", "legacy", true), ("CronJob", "nightly", true)];
        let manifests = all.map(|(kind, name, _)| {
            let containers = [serde_json::json!({"image": format!("{name}:1")})];
            serde_json::json!({"kind": kind, "metadata": {"name": name}, "spec": {"containers": containers}})
        });
        let resources = all.map(|(kind, name, is_degraded)| {
            let status = if is_degraded { HealthStatus::Degraded } else { HealthStatus::Healthy };
            let health = Some(windlass_model::status::Health::new(status, ""));
            ResourceStatus {
                kind: kind.into(),
                namespace: "shop".into(),
                name: name.into(),
                health,
                ..Default::default()
            }
        });
        assert_eq!(*Image::of_degraded_workloads(&manifests, &resources), [Image::parse("legacy:1")]);
    }

    #[test]
    fn an_image_has_no_pod_unless_some_workload_starts_one() {
        let all =
            [("CronJob", "nightly", 1), ("CronJob", "web", 1), ("Deployment", "web", 2), ("Deployment", "off", 0)];
        let manifests = all.map(|(kind, name, replicas)| {
            let containers = [serde_json::json!({"image": format!("{name}:1")})];
            serde_json::json!({"kind": kind, "spec": {"replicas": replicas, "containers": containers}})
        });
        assert_eq!(*Image::without_pods(&manifests), ["nightly:1", "off:1"].map(Image::parse));
    }

    #[test]
    fn a_digest_takes_precedence_over_the_tag() {
        let refers = |new, known| Image::parse(new).refers_to(&Image::parse(known));
        assert!(refers("web:1@sha256:a", "docker.io/library/web:2@sha256:a") && refers("web:1", "web:1@sha256:a"));
        assert!(!refers("web:1@sha256:a", "web:1@sha256:b") && !refers("web:1@sha256:a", "web:1"));
        assert!(!refers("web:1", "mirror.test/web:1"));
    }
}
