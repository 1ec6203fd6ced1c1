//! The stored form of the ledger's records.
//!
//! The fields that state version 8 added are in each record's `extension`, which follows the other fields as JSON. A
//! record whose extensions are all empty has the bytes of state version 7.

use std::{collections::BTreeMap, sync::Arc};

use serde::{Deserialize, Serialize, de::DeserializeOwned};
use windlass_model::ids::NamespacedName;

use crate::{
    Deploy, IgnoreRule, Member, MemberExtension, Recipe, Rollout, RolloutExtension, RolloutId, ScopeHeader, Track,
    TrackExtension, Version, VersionExtension, Write,
};

/// A [`Write`] as it is stored. Only append variants.
#[derive(Serialize, Deserialize)]
pub(crate) enum StoredWrite {
    Header(ScopeHeader),
    Consumed(usize),
    Track(NamespacedName, Arc<Track>, Option<Deploy>),
    RemoveTrack(NamespacedName),
    Rollout(RolloutId, Arc<Rollout>),
    RemoveRollout(RolloutId),
    Member(RolloutId, NamespacedName, Arc<Member>),
    Recipe(RolloutId, Arc<Recipe>),
    ExtendedTrack(NamespacedName, Arc<Track>, Option<Deploy>, Named<Box<Extensions<TrackExtension>>>),
    ExtendedRollout(RolloutId, Arc<Rollout>, Named<RolloutExtension>),
    ExtendedMember(RolloutId, NamespacedName, Arc<Member>, Named<Extensions<MemberExtension>>),
}

/// A value that is stored as JSON text, so that it can gain fields.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Named<T>(pub T);

impl<T: Serialize> Serialize for Named<T> {
    fn serialize<S: serde::Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        serde_json::to_string(&self.0).map_err(serde::ser::Error::custom)?.serialize(serializer)
    }
}

impl<'de, T: DeserializeOwned> Deserialize<'de> for Named<T> {
    fn deserialize<D: serde::Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        serde_json::from_str(&String::deserialize(deserializer)?).map(Self).map_err(serde::de::Error::custom)
    }
}

/// The extensions of a record and of the versions in it.
#[derive(Serialize, Deserialize)]
pub(crate) struct Extensions<T> {
    record: T,
    /// Runs of consecutive versions with the same extension. Most commits leave the spec as it is.
    versions: Vec<(usize, VersionExtension)>,
    /// The ignore rules of those runs, each with one bit for every run that has it. They can be large, and an edit that
    /// adds one adds it to all versions.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    ignored: Vec<(IgnoreRule, u32)>,
}

/// Returns the bit of each run. A record has fewer runs than there are bits.
fn run_bits() -> impl Iterator<Item = u32> {
    (0..u32::BITS).map(|run| 1 << run)
}

impl<T: Clone + Default + PartialEq> Extensions<T> {
    /// Returns `None` if all extensions are empty.
    fn of<'a>(record: &T, versions: impl Iterator<Item = &'a Arc<Version>>) -> Option<Self> {
        let mut runs: Vec<(usize, VersionExtension)> = Vec::new();
        for version in versions {
            match runs.last_mut() {
                Some((count, last)) if *last == version.extension => *count += 1,
                _ => runs.push((1, version.extension.clone())),
            }
        }
        let is_empty = *record == T::default() && runs.iter().all(|(_, it)| *it == VersionExtension::default());
        let mut ignored: BTreeMap<IgnoreRule, u32> = BTreeMap::new();
        for ((_, extension), bit) in runs.iter_mut().zip(run_bits()) {
            let spec = extension.spec.as_mut().filter(|spec| !spec.rules.ignored.is_empty());
            for rule in spec.map(|spec| std::mem::take(&mut Arc::make_mut(spec).rules.ignored)).unwrap_or_default() {
                *ignored.entry(rule).or_default() |= bit;
            }
        }
        (!is_empty).then(|| Self { record: record.clone(), versions: runs, ignored: ignored.into_iter().collect() })
    }

    fn empty() -> Self {
        Self { record: T::default(), versions: vec![(usize::MAX, VersionExtension::default())], ignored: Vec::new() }
    }

    /// Gives the versions their extensions, and returns that of the record.
    fn attach<'a>(mut self, versions: impl Iterator<Item = &'a mut Arc<Version>>) -> T {
        for ((_, extension), bit) in self.versions.iter_mut().zip(run_bits()) {
            let Some(spec) = extension.spec.as_mut() else { continue };
            let own = self.ignored.iter().filter(|(_, runs)| runs & bit != 0);
            Arc::make_mut(spec).rules.ignored.extend(own.map(|(rule, _)| rule.clone()));
        }
        let extensions = self.versions.into_iter().flat_map(|(count, it)| std::iter::repeat_n(it, count));
        for (version, extension) in versions.zip(extensions) {
            Arc::make_mut(version).extension = extension;
        }
        self.record
    }
}

fn track_extensions(track: &Track) -> Option<Extensions<TrackExtension>> {
    Extensions::of(&track.extension, track.history.iter().map(|entry| &entry.version).chain(&track.target))
}

fn extend_track(mut track: Arc<Track>, extensions: Extensions<TrackExtension>) -> Arc<Track> {
    let Track { history, target, extension, .. } = Arc::make_mut(&mut track);
    *extension = extensions.attach(history.iter_mut().map(|entry| &mut entry.version).chain(target));
    track
}

fn extend_member(mut member: Arc<Member>, extensions: Extensions<MemberExtension>) -> Arc<Member> {
    let Member { version, extension, .. } = Arc::make_mut(&mut member);
    *extension = extensions.attach(version.iter_mut());
    member
}

impl From<Write> for StoredWrite {
    fn from(write: Write) -> Self {
        match write {
            Write::Header(header) => Self::Header(header),
            Write::Consumed(count) => Self::Consumed(count),
            Write::Track(name, track, deploy) => match track_extensions(&track) {
                Some(extensions) => Self::ExtendedTrack(name, track, deploy, Named(Box::new(extensions))),
                None => Self::Track(name, track, deploy),
            },
            Write::RemoveTrack(name) => Self::RemoveTrack(name),
            Write::Rollout(id, rollout) if rollout.extension == RolloutExtension::default() => {
                Self::Rollout(id, rollout)
            }
            Write::Rollout(id, rollout) => {
                let extension = Named(rollout.extension.clone());
                Self::ExtendedRollout(id, rollout, extension)
            }
            Write::RemoveRollout(id) => Self::RemoveRollout(id),
            Write::Member(id, name, member) => match Extensions::of(&member.extension, member.version.iter()) {
                Some(extensions) => Self::ExtendedMember(id, name, member, Named(extensions)),
                None => Self::Member(id, name, member),
            },
            Write::Recipe(id, recipe) => Self::Recipe(id, recipe),
        }
    }
}

impl From<StoredWrite> for Write {
    fn from(write: StoredWrite) -> Self {
        match write {
            StoredWrite::Header(header) => Self::Header(header),
            StoredWrite::Consumed(count) => Self::Consumed(count),
            StoredWrite::Track(name, track, deploy) => Self::Track(name, track, deploy),
            StoredWrite::RemoveTrack(name) => Self::RemoveTrack(name),
            StoredWrite::Rollout(id, rollout) => Self::Rollout(id, rollout),
            StoredWrite::RemoveRollout(id) => Self::RemoveRollout(id),
            StoredWrite::Member(id, name, member) => Self::Member(id, name, member),
            StoredWrite::Recipe(id, recipe) => Self::Recipe(id, recipe),
            StoredWrite::ExtendedTrack(name, track, deploy, Named(extensions)) => {
                Self::Track(name, extend_track(track, *extensions), deploy)
            }
            StoredWrite::ExtendedRollout(id, mut rollout, Named(extension)) => {
                Arc::make_mut(&mut rollout).extension = extension;
                Self::Rollout(id, rollout)
            }
            StoredWrite::ExtendedMember(id, name, member, Named(extensions)) => {
                Self::Member(id, name, extend_member(member, extensions))
            }
        }
    }
}

impl Write {
    /// Returns whether a hub of state version 7 can decode the record.
    #[must_use]
    pub fn is_positional(&self) -> bool {
        match self {
            Self::Track(_, track, _) if track_extensions(track).is_some() => false,
            _ => self.clone().positional() == *self,
        }
    }

    /// Returns the closest record that state version 7 can store. An enum variant that it lacks must be replaced here.
    pub fn positional(self) -> Self {
        match self {
            Self::Track(name, track, deploy) => Self::Track(name, extend_track(track, Extensions::empty()), deploy),
            Self::Rollout(id, mut rollout) => {
                let record = Arc::make_mut(&mut rollout);
                record.extension = RolloutExtension::default();
                if matches!(record.wait, crate::Wait::Peer | crate::Wait::PeerStopped) {
                    record.wait = crate::Wait::EarlierStep;
                }
                Self::Rollout(id, rollout)
            }
            Self::Member(id, name, member) => Self::Member(id, name, extend_member(member, Extensions::empty())),
            Self::Header(_) | Self::Consumed(_) | Self::RemoveTrack(_) | Self::RemoveRollout(_) | Self::Recipe(..) => {
                self
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use windlass_model::ids::Digest;
    use windlass_protocol::{codec, message::BundleRef};
    use windlass_test_support::Random;

    use super::*;
    use crate::{Entry, HISTORY_MAX, IgnoredField, OversizedRules, Placement, SyncRules};

    #[test]
    fn a_full_track_with_the_largest_ignore_rules_fits_into_a_log_entry_and_is_read_back() {
        let rule = |number: usize| IgnoreRule {
            group: "apps".to_owned(),
            kind: "Deployment".to_owned(),
            namespace: String::new(),
            name: String::new(),
            field: IgnoredField::JsonPointer(format!("/spec/{number:0>200}")),
        };
        let rules = |count| SyncRules { ignored: (0..count).map(rule).collect(), ..SyncRules::default() };
        assert_eq!(OversizedRules::of([&rules(1_300), &rules(1_200)]), None);
        assert!(matches!(OversizedRules::of([&rules(1_400)]), Some(OversizedRules::Ignored(_))));
        for seed in 0..3 {
            let random = &mut Random::new(seed);
            let mut version = || {
                let mut own = rules(1_300);
                own.ignored.retain(|_| random.chance(90));
                let bundle = BundleRef::new(Digest::of(b""), String::new());
                Arc::new(Version::new(bundle, Placement::default()).with_rules(own))
            };
            let entry = |version| Entry {
                version,
                rollout: RolloutId::default(),
                is_healthy: true,
                is_settled: true,
                is_manual: false,
            };
            let history = (0..HISTORY_MAX).map(|_| entry(version())).collect();
            let track = Track { history, target: Some(version()), ..Track::default() };
            let write = Write::Track(NamespacedName::new("argocd", "shop"), Arc::new(track), None);
            let bytes = codec::to_bytes(&write, 512 * 1024).unwrap();
            assert!(codec::from_bytes::<Write>(&bytes, bytes.len()).unwrap() == write, "seed {seed}");
        }
    }
}
