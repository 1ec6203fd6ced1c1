//! Builds the render inputs that do not come from an Application's source: its name and namespace, its cluster's
//! version and APIs, and the time and random seed for charts.

use std::{fmt, sync::Arc};

use windlass_decide::planner::RenderableApplication;
use windlass_hub_core::{ObjectKey, State};
use windlass_hub_state::{blobs::Bundles, sealing::Sealer};
use windlass_interpreter::Jsonnet;
use windlass_model::{ids::Digest, resource::Kind};
use windlass_protocol::message::tracking_name;
use windlass_render::{BuildEnvironment, ClusterCapabilities, ClusterValues, Randomness, TimeAndSeed};

use crate::providers::CurrentState;

/// The interval at which a chart with certificates is rendered again, in milliseconds. It is counted from the Application's
/// creation, so that a fleet's keys are not all generated at once.
const CERTIFICATE_INTERVAL: u64 = 24 * 60 * 60 * 1_000;

pub struct EnvironmentBuilder {
    pub now: CurrentState,
    pub sealer: Arc<Sealer>,
}

impl fmt::Debug for EnvironmentBuilder {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Surroundings").finish_non_exhaustive()
    }
}

impl EnvironmentBuilder {
    pub(super) fn of(&self, application: &RenderableApplication, bundles: &Bundles) -> BuildEnvironment {
        let (name, state) = (application.application(), (self.now.0)());
        let cluster = application.cluster().and_then(|uid| state.cluster(uid)).map(|record| record.name.clone());
        let (now_millis, certificate_millis) = times(&state, name);
        let chance = match self.sealer.templates() {
            Err(_) => Randomness::None,
            Ok(secret) => {
                // Seed by cluster and namespace, so that an Application that takes over these resources generates the
                // same passwords.
                let place = format!("charts in {} {}", cluster.unwrap_or_default(), application.namespace());
                let Digest(seed) = Digest::keyed(&secret, place.as_bytes());
                Randomness::Kept(TimeAndSeed { now_millis, seed })
            }
        };
        BuildEnvironment {
            app_name: name.name.clone(),
            tracking_name: tracking_name(name, state.control_namespace()),
            app_namespace: application.namespace().to_owned(),
            project_name: application.project.clone(),
            kustomize_build_options: application.build_options.to_string(),
            capabilities: capabilities(&state, application, bundles).unwrap_or_default(),
            chance,
            certificate_millis: Some(certificate_millis),
            key_renewals: state.group_key().map_or(0, |key| key.renewals),
            helm_lifecycle: application.helm_lifecycle,
            cluster_values: cluster_values(&state, application).unwrap_or_default(),
            jsonnet: Some(&Jsonnet::BOUNDED),
            is_listed_source: application.has_listed_sources,
            allows_unresolved_secrets: application.allows_unresolved_secrets,
            sops: super::sops::options(&state, &self.sealer, application),
            ..BuildEnvironment::default()
        }
    }
}

fn cluster_values(state: &State, application: &RenderableApplication) -> Option<ClusterValues> {
    let published = application.cluster_values.clone()?;
    // The status records the render as checked if `has_site_values` is set, even if the Cluster has changed since.
    let is_air_gapped =
        application.has_site_values || application.cluster().is_some_and(|uid| state.is_air_gapped(uid));
    Some(ClusterValues { published, is_air_gapped })
}

/// Returns the Kubernetes version and APIs that a cluster's agent has reported.
fn capabilities(state: &State, application: &RenderableApplication, bundles: &Bundles) -> Option<ClusterCapabilities> {
    let record = state.cluster(application.cluster()?)?;
    let cluster = Arc::clone(state.object(&ObjectKey::new(Kind::Cluster, "", record.name.as_str()))?);
    let bundles = bundles.clone();
    let read_blob = move |digest| serde_json::from_str(&bundles.await_detail_text(digest)?).ok();
    Some(ClusterCapabilities::from_facts(move || cluster.facts().unwrap_or_default(), read_blob))
}

/// Returns the result of `now` in an Application's charts, which is its creation time, and the time for their certificates.
fn times(state: &State, application: &windlass_model::ids::NamespacedName) -> (i64, i64) {
    let created = state.object(&ObjectKey::application(application)).and_then(|record| record.created_at());
    let now = state.meta().wall;
    let created = created.unwrap_or(now).0;
    let begun = now.0.saturating_sub(created) / CERTIFICATE_INTERVAL * CERTIFICATE_INTERVAL;
    [created, created.saturating_add(begun)].map(|millis| i64::try_from(millis).unwrap_or(i64::MAX)).into()
}

/// Returns a digest of the render inputs that only Helm charts use: the Kubernetes version, API versions, time and
/// random seed.
pub(super) fn chart_inputs_digest(environment: &BuildEnvironment) -> Digest {
    let chance = match environment.chance {
        Randomness::None => None,
        Randomness::Fresh(chance) | Randomness::Kept(chance) => Some((chance.now_millis, Digest::of(&chance.seed))),
    };
    let cluster = &environment.capabilities;
    let text = format!("{} {} {chance:?}", cluster.kube_version(), cluster.api_versions().join(" "));
    Digest::of(text.as_bytes())
}
