//! The simulated Git history, and the renderer. Each input renders one object, so a digest can be decoded again.

use std::{collections::BTreeMap, fmt, sync::Arc};

use windlass_model::ids::Digest;
use windlass_protocol::message::BundleRef;
use windlass_rollout::{Comparison, Input, Placement, Repetition, Version};

use crate::specs::{self, Permissions};

/// A kind of input. The first [`OBJECTS`] kinds render an object, and the next two the placement.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Kind {
    /// A file on the branch that all Applications read.
    Base,
    /// The chart version of one matrix element.
    Chart,
    /// The tag that one environment follows.
    Tag,
    Template,
    /// The generator file of one cluster.
    Generator,
    /// A file that one Application reads.
    Private,
    /// One matrix element, which generates an Application on each cluster.
    Element,
    Hook,
    Namespace,
    Metadata,
    /// A file that all Applications read and that changes no manifest.
    Comment,
}

use Kind::{Base, Chart, Comment, Element, Generator, Hook, Metadata, Namespace, Private, Tag, Template};

pub(crate) const KINDS: [Kind; 11] =
    [Base, Chart, Tag, Template, Generator, Private, Element, Hook, Namespace, Metadata, Comment];
pub(crate) const OBJECTS: usize = 8;
pub(crate) const HOOK: usize = 7;
pub(crate) const ELEMENTS_MAX: usize = 3;

/// The position of an Application in the fleet.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Place {
    pub(crate) cluster: usize,
    pub(crate) environment: usize,
    pub(crate) element: usize,
}

/// One input: its kind, and the element, environment, cluster or Application that it belongs to.
pub(crate) type Slot = (Kind, usize);

impl Place {
    pub(crate) const fn slot(self, kind: Kind) -> Slot {
        match kind {
            Chart | Element => (kind, self.element),
            Tag => (kind, self.environment),
            Generator => (kind, self.cluster),
            Private => (kind, self.cluster * ELEMENTS_MAX + self.element),
            _ => (kind, 0),
        }
    }
}

/// The way in which a value breaks an Application.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Fault {
    Degraded,
    DegradedOn(usize),
    /// The Application is healthy for this many seconds, then Degraded.
    After(u64),
    NeverReady,
    Sync,
    Check,
    Render,
    RenderOn(usize),
}

/// One edit of an input. Values are numbered, and zero is the first value of every input.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Value {
    pub(crate) slot: Slot,
    pub(crate) commit: usize,
    pub(crate) fault: Option<Fault>,
}

/// The values that one version of an Application was rendered from, in the order of [`KINDS`].
#[derive(Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Content(pub(crate) [usize; 10]);

impl fmt::Debug for Content {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:?}", self.values().collect::<Vec<_>>())
    }
}

impl Content {
    pub(crate) fn of(version: &Version) -> Self {
        let mut content = Self::of_bundle(version.bundle.digest);
        content.0[OBJECTS] = version.placement.namespace.parse().unwrap_or(0);
        content.0[OBJECTS + 1] = version.placement.labels.first().map_or(0, |(_, it)| it.parse().unwrap_or(0));
        content
    }

    fn of_bundle(digest: Digest) -> Self {
        let mut content = Self::default();
        for (value, bytes) in content.0.iter_mut().zip(digest.0.as_chunks::<4>().0) {
            *value = usize::from(u16::from_le_bytes([bytes[0], bytes[1]]));
        }
        content
    }

    /// Returns the values other than the first ones.
    pub(crate) fn values(self) -> impl Iterator<Item = usize> {
        self.0.into_iter().filter(|value| *value != 0)
    }

    pub(crate) fn has(self, value: usize) -> bool {
        self.0.contains(&value)
    }

    pub(crate) fn differs_only_in_hook(self, other: Self) -> bool {
        self != other && (0..self.0.len()).all(|kind| kind == HOOK || self.0[kind] == other.0[kind])
    }

    /// Returns the version without inputs.
    pub(crate) fn version(self, place: Place, commit: usize) -> Version {
        let mut digest = Digest([0; 32]);
        for (bytes, value) in digest.0.as_chunks_mut::<4>().0.iter_mut().zip(self.0) {
            bytes[..2].copy_from_slice(&u16::try_from(value).expect("runs are short").to_le_bytes());
        }
        let [.., namespace, label] = self.0;
        let placement = Placement {
            cluster: place.cluster.to_string(),
            namespace: namespace.to_string(),
            labels: (label != 0).then(|| ("a".to_owned(), label.to_string())).into_iter().collect(),
            annotations: Vec::new(),
        };
        Version::new(BundleRef::new(digest, commit.to_string()), placement)
    }
}

pub(crate) type Tree = BTreeMap<Slot, usize>;

#[derive(Debug)]
pub(crate) struct Git {
    pub(crate) commits: Vec<Tree>,
    pub(crate) values: Vec<Value>,
    /// The number of matrix elements in the first commit.
    pub(crate) elements: usize,
    /// The permissions in the spec from each commit on. Without any, versions have no sync rules.
    pub(crate) permissions: BTreeMap<usize, Permissions>,
}

impl Git {
    pub(crate) fn new(elements: usize) -> Self {
        let values = vec![Value { slot: (Base, 0), commit: 0, fault: None }];
        Self { commits: vec![Tree::new()], values, elements, permissions: BTreeMap::new() }
    }

    pub(crate) const fn head(&self) -> usize {
        self.commits.len() - 1
    }

    pub(crate) fn commit(&mut self, edits: &[(Slot, Option<Fault>)]) {
        let (mut tree, commit) = (self.commits[self.head()].clone(), self.commits.len());
        for (slot, fault) in edits.iter().copied() {
            tree.insert(slot, self.values.len());
            self.values.push(Value { slot, commit, fault });
        }
        self.commits.push(tree);
    }

    /// Restores the inputs that a commit changed, as `git revert` does.
    pub(crate) fn revert(&mut self, commit: usize) {
        let mut tree = self.commits[self.head()].clone();
        for (slot, value) in &self.commits[commit] {
            let before = self.commits[commit - 1].get(slot).copied().unwrap_or(0);
            if before != *value {
                tree.insert(*slot, before);
            }
        }
        self.commits.push(tree);
    }

    pub(crate) fn generates(&self, commit: usize, element: usize) -> bool {
        element < self.elements || self.commits[commit].get(&(Element, element)).is_some_and(|value| *value != 0)
    }

    pub(crate) fn content(&self, commit: usize, place: Place) -> Content {
        content(&self.commits[commit], place)
    }

    pub(crate) fn faults(&self, content: Content) -> impl Iterator<Item = Fault> {
        content.values().filter_map(|value| self.values[value].fault)
    }

    /// Returns an Application's version in a tree, or `None` if it cannot be rendered.
    pub(crate) fn render(&self, tree: &Tree, commit: usize, place: Place) -> Option<Arc<Version>> {
        let content = content(tree, place);
        if self.faults(content).any(|fault| fault == Fault::Render || fault == Fault::RenderOn(place.cluster)) {
            return None;
        }
        let input = |(index, kind): (usize, Kind)| {
            let slot = place.slot(kind);
            let number = index * 1_000_000 + slot.1 * 10_000 + tree.get(&slot).copied().unwrap_or(0);
            Input(u64::try_from(number).expect("the number is small"))
        };
        let inputs = KINDS.into_iter().enumerate().map(input).collect();
        let version = Version { inputs, ..content.version(place, commit) };
        Some(Arc::new(match self.permissions_at(commit) {
            Some(permissions) => version.with_rules(specs::rules(permissions)),
            None => version,
        }))
    }

    pub(crate) fn permissions_at(&self, commit: usize) -> Option<Permissions> {
        self.permissions.range(..=commit).next_back().map(|(_, permissions)| *permissions)
    }
}

fn content(tree: &Tree, place: Place) -> Content {
    Content(std::array::from_fn(|kind| tree.get(&place.slot(KINDS[kind])).copied().unwrap_or(0)))
}

pub(crate) fn compare(comparison: &Comparison) -> Repetition {
    let good = comparison.good.map(Content::of_bundle);
    let (failed, candidate) = (Content::of_bundle(comparison.failed), Content::of_bundle(comparison.candidate));
    let changed = || (0..OBJECTS).filter(|kind| good.is_none_or(|good| good.0[*kind] != failed.0[*kind]));
    let is_kept = |kind: usize| failed.0[kind] == candidate.0[kind];
    if changed().any(is_kept) && changed().all(is_kept) {
        Repetition::All
    } else if changed().any(is_kept) {
        Repetition::Part
    } else {
        Repetition::Nothing
    }
}
