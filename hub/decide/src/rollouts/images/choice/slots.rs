//! Matches each image of a target Application with its versions in the same service of the earlier step.

use std::collections::{BTreeMap, BTreeSet};

use super::{ChoiceError, ChoiceRequest};
use crate::rollouts::images::{
    Image, ImageHistory, ImageState,
    tags::{has_same_major, is_higher},
};

/// A version of the earlier step, in the repository of the target.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Offer {
    pub(super) image: Image,
    pub(super) state: ImageState,
}

/// One image of a target Application.
#[derive(Debug)]
pub(super) struct Slot<'a> {
    pub(super) from: &'a Image,
    /// The index of the history that the offers come from, or `None` if the user has named the version.
    history: Option<usize>,
    pub(super) is_named: bool,
    /// The version in each change of that history.
    pub(super) offers: Vec<Option<Offer>>,
    /// The newest versions, if it is not clear which of them replaces `from`.
    pub(super) ambiguous: Vec<Offer>,
}

impl Slot<'_> {
    pub(super) fn offer(&self, index: usize) -> Option<&Offer> {
        self.offers.get(index)?.as_ref()
    }

    /// Returns the indexes of the changes with a version.
    fn places<'s>(&'s self, image: &'s Image) -> impl Iterator<Item = usize> {
        (0..self.offers.len()).filter(move |index| self.offer(*index).is_some_and(|it| is_same(&it.image, image)))
    }

    fn is_ahead(&self, index: usize) -> bool {
        self.places(self.from).last().is_none_or(|own| own < index)
    }

    /// Returns the version of a change, if it is newer than the target's. The earlier step's return to an older version
    /// is not.
    pub(super) fn step_forward(&self, index: usize) -> Option<&Offer> {
        let offer = self.offer(index).filter(|_| self.is_ahead(index))?;
        let is_return = self.places(&offer.image).next() < self.places(self.from).next();
        (!is_return || is_higher(&offer.image, self.from)).then_some(offer)
    }

    /// Returns whether a change that the target has yet to get brought a new version.
    fn arrives_at(&self, index: usize) -> bool {
        index > 0 && self.is_ahead(index) && self.offer(index) != self.offer(index - 1)
    }
}

fn is_same(offered: &Image, own: &Image) -> bool {
    offered == own || (!own.digest.is_empty() && offered.digest == own.digest)
}

/// Groups the slots whose new versions reached one Application together.
pub(super) fn groups<'s>(slots: &[&'s Slot<'s>]) -> Vec<Vec<&'s Slot<'s>>> {
    let mut groups: Vec<Vec<&'s Slot<'s>>> = Vec::new();
    for &slot in slots {
        let is_coupled = |other: &&Slot<'_>| {
            slot.history == other.history
                && (0..slot.offers.len()).any(|it| slot.arrives_at(it) && other.arrives_at(it))
        };
        let (coupled, others): (Vec<_>, Vec<_>) = groups.into_iter().partition(|group| group.iter().any(is_coupled));
        groups = others;
        groups.push(coupled.into_iter().flatten().chain([slot]).collect());
    }
    groups
}

/// The indexes of the histories that may be the source of each image of an Application.
pub(super) type Candidates<'i> = Vec<(&'i Image, Vec<usize>)>;

/// The earlier step.
pub(super) struct Sources<'a> {
    histories: Vec<ImageHistory>,
    states: BTreeMap<&'a Image, ImageState>,
    /// The earlier step's repositories for each repository of the targets.
    repositories: BTreeMap<&'a str, BTreeSet<&'a str>>,
    /// The images of the targets that may be promoted, each with the versions that the user has named for it.
    selected: BTreeMap<&'a Image, BTreeSet<Image>>,
}

impl<'a> Sources<'a> {
    pub(super) fn new(request: &ChoiceRequest<'a>) -> Result<Self, ChoiceError> {
        let (source, used) = (request.source, BTreeSet::from_iter(request.images.values().flatten()));
        let known = BTreeSet::from_iter(source.images.iter().map(|it| it.image.repository.as_str()));
        let mut repositories = BTreeMap::new();
        for repository in BTreeSet::from_iter(used.iter().copied().map(|it| it.repository.as_str())) {
            let declared = request.report.equivalent_repositories.names_of(repository);
            let mut found = BTreeSet::from_iter(declared.iter().filter_map(|it| known.get(it.as_str()).copied()));
            if found.is_empty() {
                // Two repositories that have had the same digest contain the same service.
                let own = request.targets.iter().flat_map(|step| &step.images).map(|it| &it.image);
                let own = own.filter(|it| it.repository == repository && !it.digest.is_empty());
                let digests = BTreeSet::from_iter(own.map(|it| &it.digest));
                let copies = source.images.iter().filter(|it| digests.contains(&it.image.digest));
                found.extend(copies.map(|it| it.image.repository.as_str()));
            }
            repositories.insert(repository, found);
        }
        let mut histories = source.histories.clone();
        if histories.is_empty() {
            // An older hub reports only the versions in Git.
            let current = source.desired_images().into_iter();
            histories.extend(current.map(|(name, it)| ImageHistory { applications: vec![name], changes: vec![it] }));
        }
        let states = source.images.iter().map(|it| (&it.image, it.state)).collect();
        let mut sources = Self { histories, states, repositories, selected: BTreeMap::new() };
        if request.named.is_empty() {
            sources.selected = used.iter().map(|image| (*image, BTreeSet::new())).collect();
        }
        for text in request.named {
            sources.select(text, &used, &source.name)?;
        }
        Ok(sources)
    }

    /// Adds the images that a value of `--image` selects. It may name the repository of either step.
    fn select(&mut self, text: &str, used: &BTreeSet<&'a Image>, step: &str) -> Result<(), ChoiceError> {
        let wanted = Image::parse(text);
        let has_version = !wanted.version().is_empty();
        let is_wanted = |it: &&Image| {
            let is_equivalent = self.sources_of(&wanted.repository).any(|name| name == it.repository);
            (it.repository == wanted.repository || is_equivalent)
                && (!has_version || in_repository(&wanted, it).refers_to(it))
        };
        let found = Vec::from_iter(self.states.keys().copied().filter(is_wanted));
        let Some(first) = found.first() else {
            return Err(ChoiceError::NotInSource { image: text.to_owned(), step: step.to_owned() });
        };
        let own = Vec::from_iter(used.iter().copied().filter(|it| found.iter().any(|one| self.is_source(one, it))));
        if own.is_empty() {
            return Err(ChoiceError::NotInTarget(text.to_owned()));
        }
        // Two services can use different major versions of one image, such as a database.
        let is_update = |it: &Image| has_same_major(it, first) && it.version() != first.version();
        let has_update = has_version && own.iter().any(|it| is_update(it));
        for image in own.into_iter().filter(|it| !has_update || has_same_major(it, first)) {
            let versions = found.iter().filter(|_| has_version).map(|it| (*it).clone());
            self.selected.entry(image).or_default().extend(versions);
        }
        Ok(())
    }

    fn sources_of(&self, repository: &str) -> impl Iterator<Item = &'a str> {
        self.repositories.get(repository).into_iter().flatten().copied()
    }

    fn is_source(&self, offered: &Image, own: &Image) -> bool {
        offered.chart == own.chart && self.sources_of(&own.repository).any(|name| name == offered.repository)
    }

    /// Returns, for each selected image of an Application, the histories that have it and most of the others.
    pub(super) fn candidates<'i>(&self, images: &'i BTreeSet<Image>) -> Candidates<'i> {
        let mut related = Vec::new();
        for (index, last) in self.histories.iter().enumerate().filter_map(|(at, it)| Some((at, it.changes.last()?))) {
            let shared = last.iter().filter(|it| images.iter().any(|own| self.is_source(it, own))).count();
            related.extend((shared > 0).then_some((index, last, shared)));
        }
        let of_image = |from: &'i Image| {
            let users = related.iter().filter(|(_, last, _)| last.iter().any(|it| self.is_source(it, from)));
            let best = highest(users.collect(), |(_, last, shared)| (*shared, std::cmp::Reverse(last.len())));
            (from, best.into_iter().map(|(index, ..)| *index).collect())
        };
        images.iter().filter(|it| self.selected.contains_key(*it)).map(of_image).collect()
    }

    pub(super) fn slots<'i>(&self, name: &str, images: &BTreeSet<Image>, candidates: &Candidates<'i>) -> Vec<Slot<'i>> {
        candidates.iter().filter_map(|(from, indexes)| self.slot(name, (*from, images), indexes)).collect()
    }

    fn slot<'i>(&self, name: &str, own: (&'i Image, &BTreeSet<Image>), indexes: &[usize]) -> Option<Slot<'i>> {
        let from = own.0;
        let only = |offers: Vec<Offer>| <[Offer; 1]>::try_from(offers).ok().map(|[offer]| offer);
        let if_several = |offers: Vec<Offer>| if offers.len() > 1 { offers } else { Vec::new() };
        if let Some(named) = self.selected.get(from).filter(|named| !named.is_empty()) {
            let offers = self.offers(own, named);
            let (offers, ambiguous) = (vec![only(offers.clone())], if_several(offers));
            return Some(Slot { from, history: None, is_named: true, offers, ambiguous });
        }
        let mut left = Vec::from_iter(indexes.iter().filter_map(|index| Some((*index, self.histories.get(*index)?))));
        let newest = |histories: &[(usize, &ImageHistory)]| {
            self.offers(own, histories.iter().filter_map(|(_, it)| it.changes.last()).flatten())
        };
        let is_disputed = |histories: &[(usize, &ImageHistory)]| {
            BTreeSet::from_iter(histories.iter().map(|it| newest(std::slice::from_ref(it)))).len() > 1
        };
        // Several services can use one repository, as a server and its worker do.
        if is_disputed(&left) {
            left = highest(left, |(_, it)| it.applications.iter().map(|other| shared_words(name, other)).max());
        }
        let offers = newest(&left);
        left.retain(|it| newest(std::slice::from_ref(it)).iter().any(|offer| offers.contains(offer)));
        let (index, history) = left.into_iter().max_by_key(|(_, it)| it.changes.len())?;
        let all = history.changes.iter().map(|change| only(self.offers(own, change))).collect();
        Some(Slot { from, history: Some(index), is_named: false, offers: all, ambiguous: if_several(offers) })
    }

    /// Returns those of `offered` that may take the place of `from` among an Application's `images`.
    fn offers<'o>(
        &self,
        (from, images): (&Image, &BTreeSet<Image>),
        offered: impl IntoIterator<Item = &'o Image>,
    ) -> Vec<Offer> {
        let mut all = BTreeMap::new();
        for image in offered.into_iter().filter(|it| self.is_source(it, from)) {
            all.insert(in_repository(image, from), self.states.get(image).copied().unwrap_or(ImageState::Unverified));
        }
        let all = all.into_iter().map(|(image, state)| Offer { image, state }).collect();
        highest(all, |it| (is_same(&it.image, from), has_same_major(&it.image, from), !images.contains(&it.image)))
    }
}

fn in_repository(version: &Image, of: &Image) -> Image {
    Image { tag: version.tag.clone(), digest: version.digest.clone(), ..of.clone() }
}

/// Returns the items with the highest key.
fn highest<T, K: Ord>(mut items: Vec<T>, key: impl Fn(&T) -> K) -> Vec<T> {
    let best = items.iter().map(&key).max();
    items.retain(|it| Some(key(it)) == best);
    items
}

fn shared_words(one: &str, other: &str) -> usize {
    let [one, other] = [one, other].map(|name| BTreeSet::from_iter(name.split(['/', '-', '.'])));
    one.intersection(&other).count()
}
