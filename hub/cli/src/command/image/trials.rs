//! Finds the places that set a version, by letting the hub plan trial edits.
//!
//! Each place gets a version of its own, so one plan shows which of them reach an image. A trial that breaks a render is
//! split. Invariant: an edit is kept only if it changes the promoted image of an intended Application.

mod digest_keys;
mod inherited;
mod together;
mod uploads;

use std::collections::{BTreeMap, BTreeSet};

use anyhow::{Result, bail, ensure};
use base64::{Engine as _, engine::general_purpose::STANDARD};
use windlass_decide::{
    change_plan::{ApplicationAction, ChangePlan, ChangedApplication, PlanRequest, ProblemType, ResourceAction},
    rollouts::images::Image,
};
use windlass_formats::command;
use windlass_model::resource::Kind;

use self::uploads::Uploads;
use super::{
    checkout::{Checkout, Files, VersionPlace},
    comments::update_comments,
    layout::Layout,
    listed,
    overrides::HelmValues,
    selection::{ApplicationImages, Promotion},
    tags::written_forms,
    yaml_edit::keyed_scalars,
};
use crate::{
    client::{ApiError, Client},
    command::plan,
};

/// The maximum number of trial plans for one version.
const TRIALS_MAX: usize = 200;
/// The maximum number of times that the plans before and after an edit are compared.
const COMPARISONS_MAX: usize = 4;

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
    pub(super) layout: Layout,
    /// The Applications that get a new version of a chart's dependency.
    upgraded: BTreeSet<String>,
    uploads: Uploads,
}

/// The replacement of one version in some Applications. Both images have the same repository.
#[derive(Clone)]
struct VersionChange<'a> {
    from: &'a Image,
    to: &'a Image,
    applications: BTreeSet<String>,
    /// The Applications that an edit may change: these, and those in which another image has the same two versions.
    permitted: BTreeSet<String>,
}

/// The edits at one point of a promotion.
#[derive(Clone)]
pub(super) struct SavedEdits {
    files: Files,
    plan: ChangePlan,
    upgraded: BTreeSet<String>,
    uploads: Uploads,
}

/// The places of a version that were not edited.
#[derive(Default)]
struct SkippedPlaces {
    /// The files from which the version is inherited, with the Helm values that would replace it.
    inherited: BTreeMap<String, HelmValues>,
    /// The error of an edit that cannot be rendered.
    obstacle: Option<String>,
}

/// The error for a version that no edit of the checkout changes.
#[derive(Debug, thiserror::Error)]
#[error("no file in the checkout sets {0} for {1}. {NOT_FOUND}")]
pub(super) struct VersionNotFound(Image, String);

/// An error or a limit that prevents an edit. Unlike a refusal, it fails the command even if other images are promoted.
#[derive(Debug, thiserror::Error)]
#[error("{0}")]
pub(super) struct TrialFailure(String);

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
        let (stored, left_out, layout, upgraded, uploads) = Default::default();
        Ok(Self { client, request, checkout, plan, stored, left_out, layout, upgraded, uploads })
    }

    pub(super) fn save(&self) -> SavedEdits {
        let (upgraded, uploads) = (self.upgraded.clone(), self.uploads.clone());
        SavedEdits { files: self.checkout.edited.clone(), plan: self.plan.clone(), upgraded, uploads }
    }

    pub(super) fn restore(&mut self, SavedEdits { files, plan, upgraded, uploads }: SavedEdits) {
        (self.checkout.edited, self.plan, self.upgraded, self.uploads) = (files, plan, upgraded, uploads);
    }

    /// Returns a warning if the checkout lacks the commit that the hub now has for the base branch.
    pub(super) async fn lag_warning(&self) -> Result<Option<String>> {
        let ChangePlan { base, base_commit, .. } = self.render(&Files::new()).await?;
        Ok((!self.checkout.contains_commit(&base_commit)).then(|| {
            format!(
                "Warning: the checkout is behind the hub, which has commit {base_commit:.7} of {base}, so its files \
                 may have other versions. Run `{}`.",
                command!("git pull origin {}", base)
            )
        }))
    }

    /// Returns the images before and after the edits, without the repositories that a new dependency adds or drops.
    pub(super) fn compared_with(&self, mut before: ApplicationImages) -> (ApplicationImages, ApplicationImages) {
        let mut after = self.images();
        for name in &self.upgraded {
            if let Some((old, new)) = before.get_mut(name).zip(after.get_mut(name)) {
                old.retain(|image| new.iter().any(|it| it.has_repository_of(image)));
                new.retain(|image| old.iter().any(|it| it.has_repository_of(image)));
            }
        }
        (before, after)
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
        all.extend(self.uploads.known.clone());
        all
    }

    /// Records that the edits since `before` may affect those of the `permitted` Applications that the plan changes.
    pub(super) fn record_edits(&mut self, before: &Files, permitted: &BTreeSet<String>) {
        let changed = self.plan.applications.iter().map(|it| &it.name);
        let affected = changed.filter(|name| permitted.contains(*name)).cloned().collect();
        for (path, ..) in self.checkout.changes_since(before) {
            self.uploads.record(path, &affected);
        }
    }

    async fn render(&self, files: &Files) -> Result<ChangePlan> {
        self.upload(&self.uploads.of(files)).await
    }

    async fn upload(&self, files: &Files) -> Result<ChangePlan> {
        let mut request = self.request.clone();
        request.files.extend(files.iter().map(|(path, text)| (path.clone(), Some(STANDARD.encode(text)))));
        let plan = plan::request(self.client, &request).await.and_then(|response| plan::parse(&response));
        let plan = plan
            .map_err(|error| if error.is::<ApiError>() { error } else { TrialFailure(format!("{error:#}")).into() })?;
        ensure!(plan.omitted.applications == 0, TrialFailure(CUT.to_owned()));
        Ok(plan)
    }

    /// Returns the plans before and after an edit. Both upload the same files, or a commit to one of those would look like
    /// an effect of the edit.
    async fn render_both(&self, edited: &Files) -> Result<(ChangePlan, ChangePlan)> {
        let edited = self.uploads.of(edited);
        let baseline = self.upload(&self.checkout.before(&edited)).await?;
        Ok((baseline, self.upload(&edited).await?))
    }

    /// Makes the edits for one promotion, unless an earlier edit has had that effect.
    pub(super) async fn promote(&mut self, promotion: &Promotion, permitted: BTreeSet<String>) -> Result<()> {
        let Promotion { from, to, applications, .. } = promotion;
        let images = self.images();
        if self.uploads.choose(&self.checkout.edited, applications, images) {
            self.plan = self.render(&self.checkout.edited).await?;
        }
        let users =
            self.images().into_iter().filter(|(name, images)| applications.contains(name) && images.contains(from));
        let change = VersionChange { from, to, applications: users.map(|(name, _)| name).collect(), permitted };
        if change.applications.is_empty() {
            return Ok(());
        }
        let before = self.checkout.edited.clone();
        self.set_version(change.clone(), &before).await?;
        if !to.digest.is_empty() {
            if from.digest.is_empty() {
                self.move_digests(&change, &before).await?;
            }
            update_comments(&mut self.checkout, &before, (from, to));
        }
        Ok(())
    }

    /// Gives all Applications of a change the new version, in the place of the old one or with an override.
    async fn set_version(&mut self, mut change: VersionChange<'_>, before: &Files) -> Result<()> {
        let from = change.from;
        if from.digest.is_empty() && change.to.tag.is_empty() {
            // Many charts ignore the tag once their key for a digest is set.
            self.add_overrides(&change, &BTreeMap::new()).await?;
            if self.unfinished(&change).is_empty() {
                return Ok(());
            }
        }
        let (mut skipped, mut archive) = (self.replace(&change).await?, None);
        if !from.chart && !self.unfinished(&change).is_empty() {
            archive = self.add_overrides(&change, &skipped.inherited).await?;
        }
        let unfinished = self.unfinished(&change);
        if !unfinished.is_empty() && unfinished != change.applications && !skipped.inherited.is_empty() {
            // The other Applications may have no file of their own.
            change.applications = unfinished;
            skipped = self.replace(&change).await?;
        }
        let unfinished = self.unfinished(&change);
        if unfinished.is_empty() {
            return Ok(());
        }
        let names = listed(unfinished);
        ensure!(
            skipped.inherited.is_empty(),
            "{from} is inherited from {}, and no key or `images` entry in a file of {names} overrides only that image. \
             Set the version in the step's own file manually this time",
            listed(skipped.inherited.keys())
        );
        match (skipped.obstacle, archive) {
            (Some(obstacle), None) => bail!(TrialFailure(obstacle)),
            (obstacle, Some(archive)) => bail!(obstacle.unwrap_or(archive)),
            (None, None) => {}
        }
        ensure!(self.checkout.edited != *before, VersionNotFound(from.clone(), names));
        bail!("no file in the checkout sets {from} for {names}. {NOT_FOUND}")
    }

    /// Returns the Applications that still have the old version, or lack the new one.
    fn unfinished(&self, VersionChange { from, to, applications, .. }: &VersionChange<'_>) -> BTreeSet<String> {
        let all = self.images().into_iter().filter(|(name, _)| applications.contains(name));
        all.filter(|(_, images)| images.contains(from) || !images.contains(to)).map(|(name, _)| name).collect()
    }

    /// Replaces the version in the places that set it, unless the Applications inherit it from there.
    async fn replace(&mut self, change: &VersionChange<'_>) -> Result<SkippedPlaces> {
        let (from, mut skipped) = (change.from, SkippedPlaces::default());
        for (whole, new) in replacements(from, change.to)?.into_iter().filter(|(old, new)| old != new) {
            let is_old = |it: &Image| it.has_repository_of(from) && (it.tag == whole || it.digest == whole);
            for (old, new) in written_forms(&whole, &new) {
                if !self.images().iter().any(|(name, all)| change.applications.contains(name) && all.iter().any(is_old))
                {
                    break;
                }
                let candidates = self.checkout.find(&old)?;
                let (places, obstacle) = self.locate(&candidates, (from, &change.applications), (&old, &new)).await?;
                skipped.obstacle = skipped.obstacle.or(obstacle);
                let (inherited, own): (Vec<_>, Vec<_>) = places
                    .into_iter()
                    .partition(|it| !from.chart && self.layout.is_inherited(&it.path, &change.applications));
                let is_inherited = !inherited.is_empty();
                for VersionPlace { path, offset } in inherited {
                    let scalars = keyed_scalars(&self.checkout.text(&path).unwrap_or_default());
                    let scalar = scalars.into_iter().rfind(|it| it.offset <= offset);
                    let scalar = scalar.filter(|it| offset <= it.offset + it.text.len());
                    let value = scalar.and_then(|it| {
                        let (start, end) = it.text.rsplit_once(&old)?;
                        Some((it.keys, format!("{start}{new}{end}")))
                    });
                    skipped.inherited.entry(path).or_default().extend(value);
                }
                if !own.is_empty() {
                    self.keep(&own, (&old, &new), &change.permitted).await?;
                }
                if is_inherited {
                    break;
                }
            }
        }
        Ok(skipped)
    }

    /// Edits these places. Fails if that changes an Application other than the intended ones.
    async fn keep(
        &mut self,
        places: &[VersionPlace],
        (old, new): (&str, &str),
        intended: &BTreeSet<String>,
    ) -> Result<()> {
        let edited = self.checkout.with(places, old, |_| new.to_owned());
        let (plan, others) = compare_plans(|| self.render_both(&edited), intended).await?;
        let files = listed(BTreeSet::from_iter(places.iter().map(|place| &place.path)));
        if let Some(problem) = problem(&plan) {
            bail!(TrialFailure(format!("the edit of {files} cannot be rendered: {problem}")));
        }
        ensure!(
            others.is_empty(),
            "{files} is shared: the edit would also change {}. Set the version in a file of the target step, or name \
             all steps that share it with --to",
            listed(others)
        );
        (self.checkout.edited, self.plan) = (edited, plan);
        Ok(())
    }

    /// Returns those of `candidates` that set the version of `image` in an intended Application, and the error of a
    /// candidate whose edit cannot be rendered.
    async fn locate(
        &self,
        candidates: &[VersionPlace],
        (image, intended): (&Image, &BTreeSet<String>),
        (old, new): (&str, &str),
    ) -> Result<(Vec<VersionPlace>, Option<String>)> {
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
            TrialFailure(format!(
                "{old} is ambiguous: after {TRIALS_MAX} trials, it may still be set in {}. Edit the files manually",
                listed(&left)
            ))
        );
        found.sort();
        Ok((
            found,
            obstacle.map(|(place, problem)| format!("the edit of {} cannot be rendered: {problem}", place.path)),
        ))
    }
}

/// Returns the plan of an edit, and the Applications that the edit changes although they are not intended.
///
/// A plan also lists the Applications of a commit that the hub has yet to render, so only a difference that repeats is an
/// effect of the edit.
async fn compare_plans<F: Future<Output = Result<(ChangePlan, ChangePlan)>>>(
    render_both: impl Fn() -> F,
    intended: &BTreeSet<String>,
) -> Result<(ChangePlan, BTreeSet<String>)> {
    let mut comparisons = 0;
    loop {
        let (baseline, plan) = render_both().await?;
        let others = BTreeSet::from_iter(unintended(&baseline, &plan, intended).into_iter().cloned());
        comparisons += 1;
        if others.is_empty() || comparisons == COMPARISONS_MAX {
            return Ok((plan, others));
        }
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

const CUT: &str = "more Applications change than a plan can list";
const NOT_FOUND: &str = "Name the branch that the step deploys with --base. If a template computes the version, edit that \
                         manually, and promote the other images with --image";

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
    problem.or_else(|| is_cut.then(|| CUT.to_owned()))
}

#[cfg(test)]
mod tests {
    use std::cell::Cell;

    use serde_json::json;

    use super::*;

    fn plan_of(names: &[&str]) -> ChangePlan {
        let applications = Vec::from_iter(names.iter().map(|name| {
            json!({
                "name": name, "action": "Update", "project": "", "cluster": "", "namespace": "", "manualSync": false,
                "resources": [],
            })
        }));
        serde_json::from_value(json!({"applications": applications})).unwrap()
    }

    #[tokio::test]
    async fn a_commit_between_two_plans_is_no_effect_of_the_edit() {
        let intended = BTreeSet::from(["production".to_owned()]);
        for (plans_with_staging, is_shared) in [(0, false), (1, false), (usize::MAX, true)] {
            let requests = Cell::new(0_usize);
            let render_both = || {
                let has_staging = requests.replace(requests.get() + 1) < plans_with_staging;
                let names: &[&str] = if has_staging { &["production", "staging"] } else { &["production"] };
                std::future::ready(Ok((plan_of(&[]), plan_of(names))))
            };
            let (_, others) = compare_plans(render_both, &intended).await.unwrap();
            assert_eq!(others.contains("staging"), is_shared, "{plans_with_staging}");
        }
    }
}
