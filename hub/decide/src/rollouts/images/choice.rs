//! Chooses the versions that a promotion gives to the Applications of the target steps.
//!
//! Invariant: without a version that the user has named, an image only moves forward in the order of the earlier step,
//! and never replaces a hotfix or returns to a version that the target step has left.

mod omission;
mod slots;
#[cfg(test)]
mod tests;
mod waiting;

use std::collections::{BTreeMap, BTreeSet};

use serde::Serialize;

use self::slots::{Offer, Slot, Sources};
pub use self::{
    omission::{Omission, OmissionReason},
    waiting::{AwaitedVersion, VersionWait},
};
use super::{Image, ImageHistory, ImageReport, ImageState, StepImages, tags::TagParts};

/// The images and charts of each Application.
pub type ApplicationImages = BTreeMap<String, BTreeSet<Image>>;

/// The replacement of one version.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub struct Promotion {
    pub from: Image,
    /// The new version, in the repository of `from`.
    pub to: Image,
    /// The state of `to` in the earlier step.
    pub state: ImageState,
    pub applications: BTreeSet<String>,
    /// A number for each Application. The Application must get all promotions with the same number, or none of them.
    #[serde(skip)]
    pub groups: BTreeMap<String, usize>,
}

/// The inputs of a promotion.
#[derive(Clone, Copy, Debug)]
pub struct ChoiceRequest<'a> {
    pub report: &'a ImageReport,
    pub source: &'a StepImages,
    pub targets: &'a [&'a StepImages],
    /// The images that Git specifies for the Applications of `targets`.
    pub images: &'a ApplicationImages,
    /// The values of `--image`. If there are any, only their repositories are promoted.
    pub named: &'a [String],
    /// Whether versions are promoted without a verification.
    pub force: bool,
}

/// The versions to promote, and the newer ones that are left out.
#[derive(Debug, Default)]
pub struct Choice {
    /// The replacements, charts first.
    pub promotions: Vec<Promotion>,
    pub omissions: BTreeSet<Omission>,
    /// The versions that would be promoted if their verification had finished.
    pub awaited: Vec<AwaitedVersion>,
}

/// The reason why a value of `--image` selects nothing.
#[derive(Debug, PartialEq, Eq, thiserror::Error)]
pub enum ChoiceError {
    #[error("--image {image}: step {step} does not have it; see `windlass image list`")]
    NotInSource { image: String, step: String },
    #[error("--image {0}: the target step does not use it; choose another step with --to")]
    NotInTarget(String),
}

/// A slot with the version that one change of the earlier step has for it.
type Replacement<'s> = (&'s Slot<'s>, &'s Offer);

impl ChoiceRequest<'_> {
    /// Returns the newest verified versions of each service.
    ///
    /// # Errors
    /// Returns [`ChoiceError`].
    pub fn choose(&self) -> Result<Choice, ChoiceError> {
        let (sources, targets) = (Sources::new(self)?, Targets::new(self));
        let mut alike: BTreeMap<&BTreeSet<Image>, Vec<&String>> = BTreeMap::new();
        self.images.iter().for_each(|(name, images)| alike.entry(images).or_default().push(name));
        let (mut choice, mut all) = (Choice::default(), BTreeMap::<_, BTreeMap<String, usize>>::new());
        for (images, names) in alike {
            let candidates = sources.candidates(images);
            for name in names {
                let mut chooser = Chooser { request: self, targets: &targets, application: name, choice: &mut choice };
                let slots = sources.slots(name, images, &candidates);
                for (from, offer, group) in chooser.choose(&slots) {
                    all.entry((!from.chart, from, offer.image, offer.state)).or_default().insert(name.clone(), group);
                }
            }
        }
        for ((_, from, to, state), groups) in all {
            let applications = groups.keys().cloned().collect();
            choice.promotions.push(Promotion { from, to, state, applications, groups });
        }
        Ok(choice)
    }
}

/// The decisions that users have made in the target steps.
struct Targets<'a> {
    histories: BTreeMap<&'a str, &'a ImageHistory>,
    /// The versions that Git specifies for any Application.
    current: BTreeSet<&'a Image>,
    /// The versions that Git has specified for any Application.
    past: BTreeSet<&'a Image>,
    /// The hotfixes, and whether each is running.
    hotfixes: BTreeMap<&'a Image, bool>,
}

impl<'a> Targets<'a> {
    fn new(request: &ChoiceRequest<'a>) -> Self {
        let all = || request.targets.iter().flat_map(|step| &step.histories);
        let hotfixes = request.targets.iter().flat_map(|step| &step.images).filter(|it| it.hotfix);
        Self {
            histories: all().flat_map(|it| it.applications.iter().map(move |name| (name.as_str(), it))).collect(),
            current: all().filter_map(|it| it.changes.last()).flatten().collect(),
            past: all().flat_map(|it| &it.changes).flatten().collect(),
            hotfixes: hotfixes.map(|it| (&it.image, it.clusters > 0)).collect(),
        }
    }

    /// Returns whether a version that is newer than an Application's own has been in the step before. Another service
    /// that still uses it, as a sidecar, shows that only some Applications have left it.
    fn has_left(&self, application: &str, image: &Image) -> bool {
        let own = self.histories.get(application).and_then(|it| it.changes.split_last());
        own.is_some_and(|(last, earlier)| !last.contains(image) && earlier.iter().any(|it| it.contains(image)))
            || (self.past.contains(image) && !self.current.contains(image))
    }

    /// Returns the hotfix that a replacement of `from` would overwrite. Git does not have one that a user has synced.
    fn hotfix(&self, from: &Image) -> Option<&'a Image> {
        let is_replaced = |hotfix: &Image, is_running: bool| {
            hotfix == from || (is_running && hotfix.has_repository_of(from) && !self.current.contains(hotfix))
        };
        self.hotfixes.iter().find(|(hotfix, is_running)| is_replaced(hotfix, **is_running)).map(|(hotfix, _)| *hotfix)
    }
}

/// The choice for one Application of a target step.
struct Chooser<'a> {
    request: &'a ChoiceRequest<'a>,
    targets: &'a Targets<'a>,
    application: &'a str,
    choice: &'a mut Choice,
}

impl Chooser<'_> {
    /// Returns the old and new versions, each with its number in [`Promotion::groups`].
    fn choose(&mut self, slots: &[Slot<'_>]) -> Vec<(Image, Offer, usize)> {
        let mut clear = Vec::new();
        for slot in slots {
            match slot.ambiguous.first() {
                Some(offer) => {
                    let versions = slot.ambiguous.iter().map(|it| it.image.version()).collect();
                    self.omit((slot, offer), OmissionReason::Ambiguous(versions), &[]);
                }
                None => clear.push(slot),
            }
        }
        let mut all = Vec::new();
        for (index, group) in slots::groups(&clear).iter().enumerate() {
            let change = self.newest_verified(group);
            // The versions at the start of a history may have arrived together.
            let is_oldest = change.iter().any(|(slot, offer)| slot.offer(0) == Some(*offer));
            all.extend(change.into_iter().map(|(slot, offer)| (slot, offer, if is_oldest { 0 } else { index + 1 })));
        }
        let mut chosen = Vec::new();
        for &(slot, offer, group) in &all {
            // An Application with two versions of one repository needs both.
            let is_merged = all.iter().any(|(other, its, _)| its.image == offer.image && other.from != slot.from);
            if is_merged && !slot.is_named {
                self.omit((slot, offer), OmissionReason::Merged, &[(slot, offer)]);
            } else {
                chosen.push((slot.from.clone(), offer.clone(), group));
            }
        }
        chosen
    }

    /// Returns the replacements from the newest change that the earlier step has verified for all images of a group.
    fn newest_verified<'s>(&mut self, group: &[&'s Slot<'s>]) -> Vec<Replacement<'s>> {
        let (mut is_newest, mut is_awaiting) = (true, false);
        for index in (0..group.first().map_or(0, |slot| slot.offers.len())).rev() {
            let change = Vec::from_iter(group.iter().filter_map(|slot| Some((*slot, slot.step_forward(index)?))));
            let Some(worst) = change.iter().copied().max_by_key(|(_, offer)| severity(offer.state)) else { break };
            let (state, objection) = (worst.1.state, self.objection(&change));
            if let Some((replacement, reason)) = objection {
                // A user who has stopped one version has not agreed to its predecessor.
                let is_final = matches!(reason, OmissionReason::Hotfix(_) | OmissionReason::Left);
                if is_newest || is_final {
                    self.omit(replacement, reason, &change);
                }
                if is_final {
                    break;
                }
            } else if state == ImageState::Verified || self.request.force {
                return change;
            } else {
                if is_newest {
                    self.omit(worst, OmissionReason::Unverified(state), &change);
                }
                if state.is_in_progress() && !is_awaiting {
                    self.choice.awaited.push(AwaitedVersion::new(self.application, worst));
                    is_awaiting = true;
                }
            }
            is_newest = false;
        }
        Vec::new()
    }

    /// Returns why a change must not be promoted, even if it is verified.
    fn objection<'s>(&self, change: &[Replacement<'s>]) -> Option<(Replacement<'s>, OmissionReason)> {
        let first = |test: &dyn Fn(&Image, &Image) -> Option<OmissionReason>| {
            let mut unnamed = change.iter().copied().filter(|(slot, _)| !slot.is_named);
            unnamed.find_map(|(slot, offer)| Some(((slot, offer), test(slot.from, &offer.image)?)))
        };
        first(&|from, _| self.targets.hotfix(from).cloned().map(OmissionReason::Hotfix))
            .or_else(|| first(&|from, to| self.doubt(from, to)))
            .or_else(|| first(&|_, to| self.targets.has_left(self.application, to).then_some(OmissionReason::Left)))
    }

    /// Returns why the tags suggest that a replacement is not meant.
    fn doubt(&self, from: &Image, to: &Image) -> Option<OmissionReason> {
        let (old, new) = TagParts::of(from).zip(TagParts::of(to))?;
        let order = new.order(&old);
        let used = self.request.images.values().flatten().filter(|it| it.has_repository_of(to));
        if order.is_lt() {
            Some(OmissionReason::Lower)
        } else if order.is_eq() && old.changes_variant(&new) {
            Some(OmissionReason::OtherVariant)
        } else {
            let is_used = old.changes_line(&new) && used.filter_map(TagParts::of).any(|it| it.has_line_of(&new));
            is_used.then_some(OmissionReason::OtherLine)
        }
    }

    fn omit(&mut self, (slot, offer): Replacement<'_>, reason: OmissionReason, change: &[Replacement<'_>]) {
        self.choice.omissions.insert(Omission {
            from: slot.from.clone(),
            to: offer.image.clone(),
            reason,
            source: self.request.source.name.clone(),
            change: change.iter().map(|(_, offer)| offer.image.clone()).collect(),
        });
    }
}

/// Orders states by how far they are from a promotion.
const fn severity(state: ImageState) -> u8 {
    match state {
        ImageState::Verified => 0,
        ImageState::Soaking => 1,
        ImageState::Pending => 2,
        ImageState::Unverified => 3,
        ImageState::RolledBack => 4,
        ImageState::Failed => 5,
    }
}
