//! The images of an ApplicationSet or a project by step, as the API sends them in JSON.

use std::collections::{BTreeMap, BTreeSet};

use serde::{Deserialize, Serialize};
use windlass_hub_core::{ObjectKey, State, gating::PolicyIndex, state::Owner};
use windlass_model::{ids::NamespacedName, resource::Kind};

use super::{
    ApplicationImages, EquivalentRepositories, Image, ImageHistory, ImageQuery, ImageReader, ImageState, Pipelines,
    RepositoriesError, evidence::StepEvidence, pipeline::Pipeline, repositories::EQUIVALENT_REPOSITORIES_ANNOTATION,
};

/// The steps that have Applications, in the order of the policy.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct ImageReport {
    pub require_verified_images: bool,
    #[serde(skip_serializing_if = "EquivalentRepositories::is_empty")]
    pub equivalent_repositories: EquivalentRepositories,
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
    pub histories: Vec<ImageHistory>,
}

impl StepImages {
    /// Returns the images that Git specifies for each Application, as far as the hub has read it.
    #[must_use]
    pub fn desired_images(&self) -> ApplicationImages {
        let mut all = ApplicationImages::new();
        for it in &self.images {
            it.desired_by.iter().for_each(|name| _ = all.entry(name.clone()).or_default().insert(it.image.clone()));
        }
        all
    }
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
    /// Whether the version is `Pending` because an Application has received it, and is not healthy with it yet.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub starting: bool,
    /// Whether the step has the version only in workloads without a Pod.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub not_run: bool,
    /// Whether there are earlier steps, and none of them uses the repository.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub not_checked: bool,
    /// Whether the version has arrived in the step although no earlier step had it.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub hotfix: bool,
}

impl StepImage {
    /// Returns a version that no Application has.
    #[must_use]
    pub const fn new(image: Image, state: ImageState) -> Self {
        let desired_by = Vec::new();
        Self {
            image,
            state,
            clusters: 0,
            desired_by,
            starting: false,
            not_run: false,
            not_checked: false,
            hotfix: false,
        }
    }
}

/// The reason why there is no report.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum ReportError {
    #[error(
        "name an ApplicationSet with a rollout policy, or a project whose policy has steps. It needs an Application that you \
         may read"
    )]
    NotFound,
    #[error("its RolloutPolicy is missing or invalid: run `windlass lint` on the policy")]
    InvalidPolicy,
    #[error("the annotation {name} of its RolloutPolicy is invalid: {0}", name = EQUIVALENT_REPOSITORIES_ANNOTATION)]
    InvalidRepositories(RepositoriesError),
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
        let equivalent_repositories = pipeline.repositories.clone().map_err(ReportError::InvalidRepositories)?;
        let all: Vec<_> = (0..pipeline.steps.len()).map(|step| pipeline.collect(step, &is_visible)).collect();
        let mut steps = Vec::new();
        let repositories = related_repositories(&all, &own, &equivalent_repositories);
        for (index, (step, _)) in pipeline.steps.iter().enumerate() {
            let has_own = own.iter().any(|name| pipeline.places.get(name) == Some(&index));
            let is_shown = |name: &NamespacedName| if has_own { own.contains(name) } else { is_visible(name) };
            let mut images = step_images(&pipeline, (&all, index), &is_shown);
            images.retain(|it| repositories.contains(&it.image.repository));
            let mut histories = pipeline.histories(index, &is_shown);
            histories.retain(|it| it.changes.iter().flatten().any(|image| repositories.contains(&image.repository)));
            let group = pipeline.steps.iter().filter(|(it, _)| it.origin == step.origin).map(|(it, _)| &it.name);
            let policy_step = group.min_by_key(|name| name.len()).cloned().unwrap_or_default();
            if has_own || !images.is_empty() {
                steps.push(StepImages { name: step.name.clone(), policy_step, images, histories });
            }
        }
        // This comes last, so that one attempt names all images that the report needs.
        if all.iter().any(|evidence| evidence.gap.is_some()) {
            return Err(ReportError::Unreadable);
        }
        let require_verified_images = pipelines.requirement(own.into_iter()) >= super::ImageRequirement::Verified;
        Ok(Self { require_verified_images, equivalent_repositories, steps })
    }
}

/// Returns the repositories of the Applications `own`, with their equivalents and those that have the same digests.
fn related_repositories(
    all: &[StepEvidence<'_>],
    own: &BTreeSet<&NamespacedName>,
    declared: &EquivalentRepositories,
) -> BTreeSet<String> {
    let uses = || all.iter().flat_map(|evidence| &evidence.uses);
    let current = uses().filter(|(_, it)| it.running.keys().chain(&it.desired).any(|name| own.contains(name)));
    let mut names = BTreeSet::from_iter(current.flat_map(|(image, _)| declared.names_of(&image.repository)));
    let pinned = || uses().map(|(image, _)| image).filter(|image| !image.digest.is_empty());
    let digests = BTreeSet::from_iter(pinned().filter(|it| names.contains(&it.repository)).map(|it| &it.digest));
    names.extend(pinned().filter(|it| digests.contains(&it.digest)).map(|it| it.repository.clone()));
    names
}

fn step_images(
    pipeline: &Pipeline<'_>,
    (all, index): (&[StepEvidence<'_>], usize),
    is_shown: &dyn Fn(&NamespacedName) -> bool,
) -> Vec<StepImage> {
    let Some(evidence) = all.get(index) else { return Vec::new() };
    let earlier = Vec::from_iter(all.iter().take(index).filter(|it| !it.uses.is_empty()));
    let hotfixes = pipeline.hotfixes(index, &earlier);
    let without_pods = pipeline.applications(index).filter(|name| is_shown(name)).filter_map(|name| {
        let bundle = pipeline.state.ledger().track(name)?.2.running()?.version.bundle.digest;
        Some((name, pipeline.reader.read(ImageQuery { without_pods: true, ..bundle.into() }).ok()?))
    });
    let without_pods = BTreeMap::from_iter(without_pods);
    let images = evidence.uses.iter().map(|(image, it)| {
        let running = || it.running.iter().filter(|(name, _)| is_shown(name));
        let clusters = BTreeSet::from_iter(running().map(|(_, uid)| uid)).len();
        let is_idle = |name: &NamespacedName| without_pods.get(name).is_some_and(|idle| idle.contains(image));
        let is_checked = earlier.iter().any(|it| it.uses_repository(image) || it.supplies(evidence, image));
        StepImage {
            clusters,
            desired_by: it.desired.iter().filter(|name| is_shown(name)).map(ToString::to_string).collect(),
            starting: evidence.is_starting(image),
            not_run: clusters > 0 && running().all(|(name, _)| is_idle(name)),
            not_checked: !earlier.is_empty() && !is_checked,
            hotfix: is_checked && hotfixes.contains(image),
            ..StepImage::new(image.clone(), evidence.state(image))
        }
    });
    images.collect()
}
