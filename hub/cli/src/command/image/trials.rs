//! Finds the places that set a version, by letting the hub plan trial edits.
//!
//! Each place gets a version of its own, so one plan shows which of them reach an image. A trial that breaks a render is
//! split. Invariant: an edit is kept only if it changes the promoted image of an intended Application.

use std::collections::BTreeSet;

use anyhow::{Result, bail, ensure};
use base64::{Engine as _, engine::general_purpose::STANDARD};
use windlass_decide::{
    change_plan::{ApplicationAction, ChangePlan, ChangedApplication, PlanRequest, ProblemType, ResourceAction},
    images::Image,
};
use windlass_model::resource::Kind;

use super::{
    checkout::{Checkout, Files, VersionPlace},
    listed,
    selection::{ApplicationImages, Promotion},
};
use crate::{client::Client, command::plan};

/// The maximum number of trial plans for one version.
const TRIALS_MAX: usize = 200;

/// A promotion in progress.
pub(super) struct Trials<'a> {
    client: &'a Client,
    /// The request with the checkout's own changes.
    request: PlanRequest,
    pub(super) checkout: Checkout,
    /// The plan with the edits so far.
    pub(super) plan: ChangePlan,
    /// The images of the target steps on the hub.
    pub(super) stored: ApplicationImages,
    /// The Applications that are not promoted, because they cannot be rendered.
    pub(super) left_out: BTreeSet<String>,
}

/// The error for a version that no edit of the checkout changes.
#[derive(Debug, thiserror::Error)]
#[error("no file in the checkout sets {0} for {1}. {NOT_FOUND}")]
pub(super) struct VersionNotFound(Image, String);

impl<'a> Trials<'a> {
    pub(super) async fn start(client: &'a Client, request: PlanRequest, checkout: Checkout) -> Result<Self> {
        let plan = plan::parse(&plan::request(client, &request).await?)?;
        ensure!(
            !plan.base_unused,
            "no Application tracks the branch {}: name the deployed branch with --base",
            plan.base
        );
        if let Some(problem) = problem(&plan) {
            bail!("cannot render the checkout's own changes: {problem}. See `windlass plan --local .`");
        }
        Ok(Self { client, request, checkout, plan, stored: ApplicationImages::new(), left_out: BTreeSet::new() })
    }

    /// Returns the images of the target steps after the edits so far.
    pub(super) fn images(&self) -> ApplicationImages {
        self.images_in(&self.plan)
    }

    fn images_in(&self, plan: &ChangePlan) -> ApplicationImages {
        let mut all = self.stored.clone();
        for application in plan.applications.iter().filter(|it| self.stored.contains_key(&it.name)) {
            if application.action == ApplicationAction::Delete {
                all.remove(&application.name);
            } else if let Some(images) = &application.images {
                all.insert(application.name.clone(), images.iter().cloned().collect());
            }
        }
        all
    }

    async fn render(&self, files: &Files) -> Result<ChangePlan> {
        let mut request = self.request.clone();
        request.files.extend(files.iter().map(|(path, text)| (path.clone(), Some(STANDARD.encode(text)))));
        plan::parse(&plan::request(self.client, &request).await?)
    }

    /// Makes the edits for one promotion, unless an earlier edit has had that effect.
    pub(super) async fn promote(&mut self, Promotion { from, to, .. }: &Promotion) -> Result<()> {
        let users = |images: ApplicationImages| -> BTreeSet<String> {
            images.into_iter().filter(|(_, images)| images.contains(from)).map(|(name, _)| name).collect()
        };
        let intended = users(self.images());
        for (old, new) in replacements(from, to)?.into_iter().filter(|(old, new)| old != new && !intended.is_empty()) {
            let candidates = self.checkout.find(&old)?;
            let places = self.locate(&candidates, (from, &intended), (&old, &new)).await?;
            let edited = self.checkout.with(&places, &old, |_| new.clone());
            // Both plans must upload the same files at the same time, or another commit would look like an effect of the edit.
            let baseline = self.render(&self.checkout.before(&edited)).await?;
            let plan = self.render(&edited).await?;
            let files = listed(BTreeSet::from_iter(places.iter().map(|place| &place.path)));
            if let Some(problem) = problem(&plan) {
                bail!("the edit of {files} cannot be rendered: {problem}");
            }
            let others = unintended(&baseline, &plan, &intended);
            ensure!(
                others.is_empty(),
                "{files} is shared: the edit would also change {}. Set the version in a file of the target step, or name \
                 all steps that share it with --to",
                listed(others)
            );
            (self.checkout.edited, self.plan) = (edited, plan);
        }
        let left = users(self.images());
        ensure!(left.is_empty(), "no file in the checkout sets {from} for {}. {NOT_FOUND}", listed(left));
        Ok(())
    }

    /// Returns those of `candidates` that set the version of `image` in an intended Application.
    async fn locate(
        &self,
        candidates: &[VersionPlace],
        (image, intended): (&Image, &BTreeSet<String>),
        (old, new): (&str, &str),
    ) -> Result<Vec<VersionPlace>> {
        let versions = |plan: &ChangePlan| -> BTreeSet<(String, String)> {
            let all = self.images_in(plan).into_iter().filter(|(name, _)| intended.contains(name));
            let all = all.flat_map(|(name, images)| images.into_iter().map(move |it| (name.clone(), it)));
            all.filter(|(_, it)| it.has_repository_of(image)).map(|(name, it)| (name, it.version())).collect()
        };
        let marker = |index: usize| match new.split('@').next().unwrap_or_default() {
            digest if digest.contains(':') => format!("sha256:{index:064x}"),
            tag => format!("{tag}-w{index}w"),
        };
        // A chart must exist to be rendered, so each of its places is tried alone, with the real version.
        let mut open = Vec::from_iter(candidates.chunks(if image.chart { 1 } else { usize::MAX }));
        let (before, mut found, mut obstacle) = (versions(&self.plan), Vec::new(), None);
        for _ in 0..TRIALS_MAX {
            let Some(batch) = open.pop() else { break };
            let is_single = batch.len() == 1;
            let files = self.checkout.with(batch, old, |index| if is_single { new.to_owned() } else { marker(index) });
            let plan = self.render(&files).await;
            let is_intact = |it: &ChangePlan| problem(it).is_none() && it.summary.deleted == self.plan.summary.deleted;
            if is_single {
                let plan = plan?;
                obstacle = batch.first().zip(problem(&plan)).or(obstacle);
                found.extend(batch.iter().filter(|_| versions(&plan) != before).cloned());
            } else if let Some(plan) = plan.ok().filter(is_intact) {
                let after = versions(&plan);
                let is_reached = |marker: String| after.iter().any(|(_, version)| version.contains(&marker));
                found.extend(batch.iter().enumerate().filter(|(at, _)| is_reached(marker(*at))).map(|it| it.1.clone()));
            } else {
                open.extend(batch.chunks(batch.len().div_ceil(2)));
            }
        }
        let left = BTreeSet::from_iter(open.into_iter().flatten().map(|place| &place.path));
        ensure!(
            left.is_empty(),
            "{old} is ambiguous: after {TRIALS_MAX} trials, it may still be set in {}. Edit the files manually",
            listed(left)
        );
        if let Some((place, problem)) = obstacle.filter(|_| found.is_empty()) {
            bail!("the edit of {} cannot be rendered: {problem}", place.path);
        }
        ensure!(!found.is_empty(), VersionNotFound(image.clone(), listed(intended)));
        found.sort();
        Ok(found)
    }
}

/// Returns the Applications that differ between two plans, other than by an intended update.
fn unintended<'p>(old: &'p ChangePlan, new: &'p ChangePlan, intended: &BTreeSet<String>) -> BTreeSet<&'p String> {
    let is_allowed = |it: &ChangedApplication| {
        let is_child = |kind: &str| [Kind::Application, Kind::ApplicationSet].iter().any(|it| it.info().name == kind);
        // A parent only passes the version on, and the plan lists its children separately.
        let is_parent = !it.resources.is_empty()
            && it.resources.iter().all(|it| it.action == ResourceAction::Update && is_child(&it.key.kind));
        it.action == ApplicationAction::Update
            && it.previous_cluster.is_none()
            && (intended.contains(&it.name) || is_parent)
    };
    let is_in = |plan: &ChangePlan, one: &ChangedApplication| {
        plan.applications
            .iter()
            .any(|it| it.name == one.name && it.resources == one.resources && it.images == one.images)
    };
    let all = new.applications.iter().chain(&old.applications).filter(|it| !is_allowed(it));
    all.filter(|it| !is_in(new, it) || !is_in(old, it)).map(|it| &it.name).collect()
}

const NOT_FOUND: &str = "Pull the branch that the step deploys, and name it with --base. If a template or a chart's dependency \
                         sets the version, edit that manually, and promote the other images with --image";

/// Returns the strings to replace. A tag and its digest can be in separate fields.
fn replacements(from: &Image, to: &Image) -> Result<Vec<(String, String)>> {
    ensure!(
        from.tag.is_empty() == to.tag.is_empty(),
        "only one of {from} and {to} has a tag, so they need different fields. Edit the file manually this time"
    );
    let is_plain = |c: char| c.is_ascii_alphanumeric() || "._-+:@".contains(c);
    ensure!(to.version().chars().all(is_plain), "{to} has no valid version");
    Ok(match (from.digest.is_empty(), to.digest.is_empty()) {
        (false, false) => vec![(from.digest.clone(), to.digest.clone()), (from.tag.clone(), to.tag.clone())],
        (false, true) => bail!("{from} is pinned by digest, and {to} is not. Pin the digest in the earlier step too"),
        (true, _) => vec![(from.version(), to.version())],
    })
}

/// Returns why a plan does not show the whole effect of a valid change.
fn problem(plan: &ChangePlan) -> Option<String> {
    let problem = plan.problems.iter().find(|it| it.kind <= ProblemType::NotPlanned);
    let is_cut = plan.omitted.applications > 0;
    let problem = problem.map(|it| format!("{}: {}", listed(&it.objects), it.message));
    problem.or_else(|| is_cut.then(|| "more Applications change than a plan can list".to_owned()))
}
