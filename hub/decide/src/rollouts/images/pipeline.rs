//! Arranges the Applications that one policy orders into steps, and checks a change against the earlier steps.

use std::{
    cell::{OnceCell, RefCell},
    collections::{BTreeMap, BTreeSet},
    rc::Rc,
};

use serde_json::Value;
use windlass_hub_core::{
    ObjectKey, State,
    gating::{PolicyIndex, named_by},
    state::Owner,
};
use windlass_model::{
    ids::NamespacedName,
    manifest,
    resource::{Kind, REQUIRE_VERIFIED_IMAGES},
};
use windlass_rollout::{RolloutId, ScopeId, Step, Version};

use super::{
    EquivalentRepositories, Image, ImageFinding, ImageGap, ImageReader, ImageState, RepositoriesError,
    evidence::StepEvidence, repositories::EQUIVALENT_REPOSITORIES_ANNOTATION,
};

/// The pipelines of one state. Each is built when it is first needed.
pub(crate) struct Pipelines<'a> {
    state: &'a State,
    policies: &'a PolicyIndex,
    reader: &'a ImageReader<'a>,
    /// For a plan, the new versions of Applications, which may have no track yet.
    pub(crate) planned: BTreeMap<&'a NamespacedName, &'a Version>,
    built: RefCell<BTreeMap<ObjectKey, Option<Rc<Pipeline<'a>>>>>,
    /// The policies with `requireVerifiedImages`.
    requirements: OnceCell<BTreeMap<&'a NamespacedName, ImageRequirement>>,
}

/// The steps of one policy with their Applications. A canary belongs to the step that it is drawn from.
pub(crate) struct Pipeline<'a> {
    pub(super) state: &'a State,
    pub(super) reader: &'a ImageReader<'a>,
    pub(super) repositories: Result<EquivalentRepositories, RepositoriesError>,
    pub(super) steps: Vec<(Step, OnceCell<StepEvidence<'a>>)>,
    /// The index of each Application's step.
    pub(super) places: BTreeMap<&'a NamespacedName, usize>,
}

/// A new version of one Application.
pub(crate) struct ImageChange<'a> {
    pub(crate) application: &'a NamespacedName,
    pub(crate) from: Option<&'a Version>,
    pub(crate) to: &'a Version,
    /// Whether the Application may be updated before the steps that precede its own.
    pub(crate) is_canary: bool,
}

/// A new image of a change, with the index of its step.
type NewImage<'c, 'a> = (&'c ImageChange<'a>, usize, Image);

impl<'a> Pipelines<'a> {
    pub(crate) fn new(state: &'a State, policies: &'a PolicyIndex, reader: &'a ImageReader<'a>) -> Self {
        Self {
            state,
            policies,
            reader,
            planned: BTreeMap::new(),
            built: RefCell::default(),
            requirements: OnceCell::new(),
        }
    }

    /// Returns the strictest requirement among the policies of these Applications, including those that add gates.
    pub(crate) fn requirement<'n>(&self, applications: impl Iterator<Item = &'n NamespacedName>) -> ImageRequirement {
        let state = self.state;
        let requirements = self.requirements.get_or_init(|| {
            let of = |spec: Option<Value>| match spec.and_then(|spec| spec.get(REQUIRE_VERIFIED_IMAGES)?.as_bool()) {
                Some(true) => ImageRequirement::Strict,
                None => ImageRequirement::Verified,
                Some(false) => ImageRequirement::NotFailed,
            };
            state.objects(Kind::RolloutPolicy, None).map(|(key, it)| (&key.name, of(it.spec()))).collect()
        });
        let Some(strictest) = requirements.values().max() else { return ImageRequirement::None };
        let (mut seen, mut found) = (BTreeSet::new(), ImageRequirement::None);
        for name in applications {
            let Some(record) = state.object(&ObjectKey::application(name)) else { continue };
            let keys = [ObjectKey::application(name), state.control_key(Kind::AppProject, record.project())];
            let keys = keys.into_iter().chain(self.scope_owner(name)).filter(|key| seen.insert(key.clone()));
            let named = keys.filter_map(|key| requirements.get(&named_by(&key, state.object(&key)?)?));
            found = named.fold(found, |found, requirement| found.max(*requirement));
            if found == *strictest {
                break;
            }
        }
        found
    }

    fn scope_owner(&self, name: &NamespacedName) -> Option<ObjectKey> {
        let tracked = self.state.ledger().track(name).map(|(id, ..)| Owner::from(id));
        tracked.or_else(|| Some(self.policies.of_application(self.state, name)?.0)).map(|owner| owner.key)
    }

    /// Returns an Application's project if that has a policy with steps, and otherwise the owner of its rollouts.
    pub(crate) fn owner(&self, name: &NamespacedName) -> Option<ObjectKey> {
        let state = self.state;
        let project = state.control_key(Kind::AppProject, state.object(&ObjectKey::application(name))?.project());
        let has_steps = || {
            let name = named_by(&project, state.object(&project)?)?;
            let spec = state.object(&ObjectKey { kind: Kind::RolloutPolicy, name })?.spec()?;
            spec.get("steps")?.get(0).map(drop)
        };
        if has_steps().is_some() { Some(project) } else { self.scope_owner(name) }
    }

    /// Returns the pipeline of an Application, or `None` if its policy is missing or invalid.
    pub(crate) fn of(&self, name: &NamespacedName) -> Option<Rc<Pipeline<'a>>> {
        let mut built = self.built.borrow_mut();
        built.entry(self.owner(name)?).or_insert_with_key(|owner| self.build(owner, name).map(Rc::new)).clone()
    }

    fn build(&self, owner: &ObjectKey, example: &NamespacedName) -> Option<Pipeline<'a>> {
        let (state, none) = (self.state, BTreeMap::new());
        let policy = self.policies.policy_for(state, example).ok()?;
        let is_in_project = |name: &NamespacedName| {
            owner.kind == Kind::AppProject
                && state.object(&ObjectKey::application(name)).is_some_and(|it| it.project() == owner.name.name)
        };
        let scopes = state.ledger().scopes();
        let scopes =
            scopes.filter(|(id, it)| Owner::from(*id).key == *owner || it.tracks().any(|it| is_in_project(it.0)));
        let tracks = scopes.flat_map(|(_, scope)| scope.tracks());
        let mut members: BTreeMap<&'a NamespacedName, &Version> = tracks
            .filter_map(|(name, it)| Some((name, &**it.target.as_ref().or_else(|| Some(&it.running()?.version))?)))
            .collect();
        let is_own = |name: &NamespacedName| is_in_project(name) || self.scope_owner(name).as_ref() == Some(owner);
        members.extend(self.planned.iter().filter(|(name, _)| is_own(name)));
        let labels = |key: ObjectKey| state.object(&key).map_or(&none, |record| &*record.labels);
        let selected = members.iter().map(|(name, version)| {
            let cluster = state.cluster(&version.placement.cluster).map_or("", |cluster| cluster.name.as_str());
            (labels(ObjectKey::new(Kind::Cluster, "", cluster)), labels(ObjectKey::application(name)))
        });
        let plan = policy.plan(&selected.collect::<Vec<_>>(), &|_| true);
        let places = members.into_keys().zip(&plan.selections).filter_map(|(name, it)| Some((name, *it.last()?)));
        let steps = plan.steps.into_iter().map(|step| (step, OnceCell::new())).collect();
        let repositories = self.repositories(owner, example);
        Some(Pipeline { state, reader: self.reader, repositories, steps, places: places.collect() })
    }

    /// Reads the annotation of the owner's policy, or else that of the project's, which adds gates to it.
    fn repositories(
        &self,
        owner: &ObjectKey,
        example: &NamespacedName,
    ) -> Result<EquivalentRepositories, RepositoriesError> {
        let state = self.state;
        let application = state.object(&ObjectKey::application(example));
        let project = application.map(|it| state.control_key(Kind::AppProject, it.project()));
        let text = std::iter::once(owner).chain(&project).find_map(|key| {
            let name = named_by(key, state.object(key)?)?;
            let policy = state.object(&ObjectKey { kind: Kind::RolloutPolicy, name })?.value();
            manifest::annotation(&policy, EQUIVALENT_REPOSITORIES_ANNOTATION).map(str::to_owned)
        });
        EquivalentRepositories::parse(&text.unwrap_or_default())
    }
}

impl<'a> Pipeline<'a> {
    pub(super) fn applications(&self, step: usize) -> impl Iterator<Item = &'a NamespacedName> {
        self.places.iter().filter(move |(_, place)| **place == step).map(|(name, _)| *name)
    }

    /// Returns the name and the whole evidence of a step.
    fn evidence(&self, index: usize, gap: &mut Option<ImageGap>) -> Option<(&String, &StepEvidence<'a>)> {
        let (step, known) = self.steps.get(index)?;
        let known = known.get_or_init(|| self.collect(index, &|_| true));
        *gap = (*gap).max(known.gap);
        Some((&step.name, known))
    }

    /// Returns the evidence of the wanted Applications of a step.
    pub(super) fn collect(&self, step: usize, is_wanted: &dyn Fn(&NamespacedName) -> bool) -> StepEvidence<'a> {
        // Plain RollingSync waits for failed Applications instead of tolerating them.
        let tolerated = self.steps.get(step).map(|(it, _)| it.rules.max_failures).filter(|most| *most < usize::MAX);
        let repositories = self.repositories.clone().unwrap_or_default();
        let mut evidence = StepEvidence::new(tolerated.unwrap_or_default(), repositories);
        for name in self.applications(step).filter(|name| is_wanted(name)) {
            evidence.add(self.state, self.reader, name);
        }
        evidence
    }

    /// Returns the new images of each change, with the index of its step.
    pub(crate) fn new_images<'c>(&self, changes: &'c [ImageChange<'a>]) -> Result<Vec<NewImage<'c, 'a>>, ImageGap> {
        let (mut new, mut gap, first) = (Vec::new(), None, self.places.values().min());
        // The first step has nothing to be compared with, so no manifests are read for it alone.
        if changes.iter().all(|change| self.places.get(change.application) <= first) {
            return Ok(new);
        }
        for (change, step) in changes.iter().filter_map(|it| Some((it, *self.places.get(it.application)?))) {
            let old = change.from.map(|from| self.reader.images(from, &mut gap)).unwrap_or_default();
            let images = self.reader.images(change.to, &mut gap).into_iter();
            new.extend(images.filter(|it| !old.iter().any(|old| it.refers_to(old))).map(|it| (change, step, it)));
        }
        gap.map_or(Ok(new), Err)
    }

    /// Returns the results of [`Self::new_images`] that the nearest earlier step with their repository has not verified,
    /// and does not get first with the same change. The releases of the rollout `ignored` are treated as not made yet.
    /// Without `reads_history`, only a recent verification is accepted.
    pub(crate) fn check(
        &self,
        new: &[NewImage<'_, 'a>],
        ignored: Option<(&ScopeId, RolloutId)>,
        reads_history: bool,
    ) -> Result<Vec<(&'a NamespacedName, ImageFinding)>, ImageGap> {
        let Ok(repositories) = &self.repositories else {
            return if new.is_empty() { Ok(Vec::new()) } else { Err(ImageGap::Unreadable) };
        };
        let coming: BTreeSet<(usize, &Image)> = new.iter().map(|(_, step, image)| (*step, image)).collect();
        let mut gap = None;
        let mut find = |step: usize, image: &Image, is_canary: bool| {
            for earlier in (0..step).rev() {
                match coming.iter().any(|(at, other)| *at == earlier && repositories.is_same(image, other)) {
                    true if is_canary => continue,
                    true => return None,
                    false => {}
                }
                let Some((source, there)) = self.source((earlier, step), image, &mut gap) else { continue };
                let state = match there.state(image) {
                    ImageState::Verified if reads_history || there.is_recently_verified(image) => return None,
                    ImageState::Verified => ImageState::Unverified,
                    state => state,
                };
                let (step, here) = self.evidence(step, &mut gap)?;
                let has_run = here.uses_of(image).iter().flat_map(|it| &it.releases).any(|it| Some(*it) != ignored);
                let (step, source) = (step.clone(), source.clone());
                return (!has_run).then(|| ImageFinding { step, image: image.clone(), source, state });
            }
            None
        };
        let (mut known, mut findings) = (BTreeMap::new(), Vec::new());
        for (change, step, image) in new {
            let is_canary = change.is_canary;
            let finding = known.entry((step, image, is_canary)).or_insert_with(|| find(*step, image, is_canary));
            findings.extend(finding.clone().map(|finding| (change.application, finding)));
        }
        gap.map_or(Ok(findings), Err)
    }

    /// Returns whether one of these changes has offered the image of a finding to the step that has not verified it.
    pub(crate) fn has_offered(&self, changes: &[(&NamespacedName, &Version)], finding: &ImageFinding) -> bool {
        let step = self.steps.iter().position(|(step, _)| step.name == finding.source);
        let is_same = |image: &Image| self.repositories.as_ref().is_ok_and(|all| all.is_same(image, &finding.image));
        let mut of_step = changes.iter().filter(|(name, _)| self.places.get(name).copied() == step);
        of_step.any(|(_, version)| self.reader.images(version, &mut None).iter().any(is_same))
    }

    /// Returns the step `earlier` if it is a source of an image that `step` gets.
    fn source(
        &self,
        (earlier, step): (usize, usize),
        image: &Image,
        gap: &mut Option<ImageGap>,
    ) -> Option<(&String, &StepEvidence<'a>)> {
        let (name, there) = self.evidence(earlier, gap)?;
        let is_source = there.uses_repository(image)
            || (!image.digest.is_empty() && there.supplies(self.evidence(step, gap)?.1, image));
        is_source.then_some((name, there))
    }

    /// Returns a warning for each result of [`Self::new_images`] that undoes a user's decision in its own step. With
    /// `is_strict`, it also warns of those that no earlier step can verify.
    pub(crate) fn cautions(
        &self,
        new: &[NewImage<'_, 'a>],
        is_strict: bool,
    ) -> Result<Vec<(&'a NamespacedName, String)>, ImageGap> {
        let (mut warnings, mut gap, mut hotfixes) = (Vec::new(), None, BTreeMap::new());
        let first = self.places.values().min();
        for (change, step, image) in new.iter().filter(|(_, step, _)| Some(step) > first) {
            let Some((name, here)) = self.evidence(*step, &mut gap) else { continue };
            let earlier = Vec::from_iter((0..*step).filter_map(|index| Some(self.evidence(index, &mut gap)?.1)));
            let hotfixes = hotfixes.entry(*step).or_insert_with(|| self.hotfixes(*step, &earlier));
            let [old, all] = [change.from, Some(change.to)]
                .map(|version| version.map(|it| self.reader.images(it, &mut gap)).unwrap_or_default());
            let replaced = old.iter().filter(|it| it.has_repository_of(image) && !all.contains(it));
            let mut clauses = Vec::from_iter(
                replaced
                    .filter(|it| hotfixes.contains(*it))
                    .map(|hotfix| format!("which replaces the hotfix {hotfix} that no earlier step has had")),
            );
            let state = here.state(image);
            clauses.extend(state.is_withdrawn().then(|| format!("which {} in that step before", state.predicate())));
            let is_coming = |(_, at, other): &NewImage<'_, 'a>| at < step && other.has_repository_of(image);
            let is_checked = earlier.iter().any(|it| it.uses_repository(image) || it.supplies(here, image));
            if is_strict && !is_checked && !new.iter().any(is_coming) {
                clauses.push("which is not checked, because no earlier step uses its repository".to_owned());
            }
            let subject = format!("step {name} gets the {} {image}", image.kind());
            warnings.extend(clauses.into_iter().map(|clause| (change.application, format!("{subject}, {clause}"))));
        }
        gap.map_or(Ok(warnings), Err)
    }
}

/// The images for which a step needs an approval, with the strictest last.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum ImageRequirement {
    /// No RolloutPolicy applies.
    None,
    /// Those that have failed in an earlier step, or were rolled back there.
    NotFailed,
    /// Also those that an earlier step with their repository has not verified. This is the default.
    Verified,
    /// Also those that the hub cannot check.
    Strict,
}

impl ImageRequirement {
    pub(crate) fn blocks(self, state: ImageState) -> bool {
        self >= Self::Verified || (self == Self::NotFailed && state.is_withdrawn())
    }
}
