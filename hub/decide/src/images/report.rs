//! The images of an ApplicationSet or a project by step, as the API sends them in JSON.

use std::collections::BTreeSet;

use serde::{Deserialize, Serialize};
use windlass_hub_core::{ObjectKey, State, gating::PolicyIndex, state::Owner};
use windlass_model::{ids::NamespacedName, resource::Kind};

use super::{Image, ImageReader, ImageState, Pipelines, evidence::StepEvidence};

/// The steps that have Applications, in the order of the policy.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct ImageReport {
    pub require_verified_images: bool,
    pub steps: Vec<StepImages>,
}

/// The versions that one step runs, should run or has run.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct StepImages {
    pub name: String,
    /// The name in the policy, which the steps of one `groupBy` share.
    pub policy_step: String,
    pub images: Vec<StepImage>,
}

/// One version in one step.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct StepImage {
    #[serde(flatten)]
    pub image: Image,
    pub state: ImageState,
    /// The number of clusters to which the version is rolled out.
    pub clusters: usize,
    /// The Applications for which Git specifies the version, each as `NAMESPACE/NAME`.
    pub desired_by: Vec<String>,
}

/// The reason why there is no report.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum ReportError {
    #[error(
        "name an ApplicationSet with a rollout policy, or a project whose policy has steps. It needs an Application that you \
         may read"
    )]
    NotFound,
    #[error("its RolloutPolicy is missing or invalid: run `windlass lint` on the policy")]
    InvalidPolicy,
    #[error("the hub cannot read the manifests of some Applications: run `windlass hub status`")]
    Unreadable,
}

impl ImageReport {
    /// Returns the report for an ApplicationSet or a project, from the Applications that the caller may read. In a step
    /// without Applications of the ApplicationSet, it shows those of the project that use the same repositories.
    ///
    /// # Errors
    /// Returns [`ReportError`]. The result is valid only if `reader` has no unread bundles afterwards.
    pub fn of(
        state: &State,
        reader: &ImageReader<'_>,
        subject: &ObjectKey,
        may_read: &dyn Fn(&NamespacedName) -> bool,
    ) -> Result<Self, ReportError> {
        let policies = PolicyIndex::of(state);
        let (pipelines, is_project) = (Pipelines::new(state, &policies, reader), subject.kind == Kind::AppProject);
        let own = state.ledger().applications().filter(|(name, scope)| {
            state.object(&ObjectKey::application(name)).is_some_and(|record| match is_project {
                true => record.project() == subject.name.name,
                false => Owner::from(*scope).key == *subject,
            })
        });
        let own: BTreeSet<&NamespacedName> = own.map(|(name, _)| name).filter(|name| may_read(name)).collect();
        let first = own.first().filter(|name| !is_project || pipelines.owner(name).as_ref() == Some(subject));
        let pipeline = pipelines.of(first.ok_or(ReportError::NotFound)?).ok_or(ReportError::InvalidPolicy)?;
        let is_visible =
            |name: &NamespacedName| state.object(&ObjectKey::application(name)).is_some() && may_read(name);
        let all: Vec<_> = (0..pipeline.steps.len()).map(|step| pipeline.collect(step, &is_visible)).collect();
        if all.iter().any(|evidence| evidence.gap.is_some()) {
            return Err(ReportError::Unreadable);
        }
        let uses = all.iter().flat_map(|evidence| &evidence.uses);
        let uses = uses.filter(|(_, it)| it.running.keys().chain(&it.desired).any(|name| own.contains(name)));
        let repositories: BTreeSet<&String> = uses.map(|(image, _)| &image.repository).collect();
        let mut steps = Vec::new();
        for (index, ((step, _), evidence)) in pipeline.steps.iter().zip(&all).enumerate() {
            let has_own = own.iter().any(|name| pipeline.places.get(name) == Some(&index));
            let mut images = step_images(evidence, &|name| !has_own || own.contains(name));
            images.retain(|it| repositories.contains(&it.image.repository));
            let group = pipeline.steps.iter().filter(|(it, _)| it.origin == step.origin).map(|(it, _)| &it.name);
            let policy_step = group.min_by_key(|name| name.len()).cloned().unwrap_or_default();
            if has_own || !images.is_empty() {
                steps.push(StepImages { name: step.name.clone(), policy_step, images });
            }
        }
        Ok(Self { require_verified_images: pipelines.is_required(own.into_iter()), steps })
    }
}

fn step_images(evidence: &StepEvidence<'_>, is_shown: &dyn Fn(&NamespacedName) -> bool) -> Vec<StepImage> {
    let images = evidence.uses.iter().map(|(image, it)| {
        let clusters: BTreeSet<_> = it.running.iter().filter(|(name, _)| is_shown(name)).map(|(_, uid)| uid).collect();
        let desired_by = it.desired.iter().filter(|name| is_shown(name)).map(ToString::to_string).collect();
        StepImage { image: image.clone(), state: evidence.state(image), clusters: clusters.len(), desired_by }
    });
    images.collect()
}
