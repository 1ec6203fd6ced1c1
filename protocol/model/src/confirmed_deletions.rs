//! The resources that a user has allowed one sync or rollback to delete or recreate.
//!
//! The list is part of the Application, of the Raft log and of the agent's checkpoint, so it has only a hash of each key:
//! 3,000 resources take 32 kB.

use std::{fmt, str::FromStr, sync::Arc};

use base64::{Engine as _, engine::general_purpose::STANDARD_NO_PAD};
use serde::{Deserialize, Deserializer, Serialize, Serializer};

use crate::{
    ids::Digest,
    manifest::{ResourceKey, WAVE_KIND},
    resource::ApplicationOperation,
};

/// The length of a key's hash. Finding another name with the same hash takes about 2^64 attempts per listed resource.
const HASH_BYTES: usize = 8;

const DELETE: &str = "delete";
const MOVE: &str = "move";

type KeyHash = [u8; HASH_BYTES];

/// The only resources that an operation may delete or recreate. The default permits none.
#[derive(Clone, Default, PartialEq, Eq)]
pub struct ConfirmedDeletions(Arc<[KeyHash]>);

/// The error for a value that [`ConfirmedDeletions::to_info_value`] has not written.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error(
    "the entry {} of operation.info is malformed, so the confirmed deletions are unknown: request the sync again",
    ConfirmedDeletions::INFO
)]
pub struct MalformedDeletions;

impl ConfirmedDeletions {
    /// The name of the entry in `operation.info`.
    pub const INFO: &str = "windlass.io/confirmed-deletions";

    #[must_use]
    pub fn of<'a>(keys: impl IntoIterator<Item = &'a ResourceKey>) -> Self {
        Self::sorted(keys.into_iter().map(|key| hash(DELETE, key)).collect())
    }

    /// Also lets the operation give up these resources without deleting them, because another Application needs them.
    #[must_use]
    pub fn with_moves<'a>(self, keys: impl IntoIterator<Item = &'a ResourceKey>) -> Self {
        Self::sorted(keys.into_iter().map(|key| hash(MOVE, key)).chain(self.0.iter().copied()).collect())
    }

    /// Returns the limit of a requested operation, or `None` if it has none. Several entries permit what all of them permit.
    ///
    /// # Errors
    /// An entry is malformed.
    pub fn of_request(request: &ApplicationOperation) -> Result<Option<Self>, MalformedDeletions> {
        let mut limit: Option<Self> = None;
        for info in request.info.iter().filter(|info| info.name == Self::INFO) {
            let listed: Self = info.value.parse()?;
            limit = Some(match limit {
                Some(earlier) => Self(earlier.0.iter().copied().filter(|it| listed.has(*it)).collect()),
                None => listed,
            });
        }
        Ok(limit)
    }

    /// Returns the value of the entry in `operation.info`: the number of resources, a colon, and their hashes.
    #[must_use]
    pub fn to_info_value(&self) -> String {
        format!("{}:{}", self.0.len(), STANDARD_NO_PAD.encode(self.0.as_flattened()))
    }

    /// Returns whether the operation may delete a resource. A parent's sync waves are no resources, and always may go.
    #[must_use]
    pub fn contains(&self, key: &ResourceKey) -> bool {
        self.has(hash(DELETE, key)) || (key.group.as_str(), key.kind.as_str()) == WAVE_KIND
    }

    /// Returns whether the operation gives up a resource without deleting it.
    #[must_use]
    pub fn is_moved(&self, key: &ResourceKey) -> bool {
        self.has(hash(MOVE, key))
    }

    fn has(&self, hash: KeyHash) -> bool {
        self.0.binary_search(&hash).is_ok()
    }

    fn sorted(mut hashes: Vec<KeyHash>) -> Self {
        hashes.sort_unstable();
        hashes.dedup();
        Self(hashes.into())
    }
}

fn hash(action: &str, key: &ResourceKey) -> KeyHash {
    let ResourceKey { group, kind, namespace, name } = key;
    let Digest(digest) = Digest::of(format!("{action}\0{group}\0{kind}\0{namespace}\0{name}").as_bytes());
    digest.first_chunk().copied().unwrap_or_default()
}

impl FromStr for ConfirmedDeletions {
    type Err = MalformedDeletions;

    fn from_str(value: &str) -> Result<Self, Self::Err> {
        let (count, encoded) = value.split_once(':').ok_or(MalformedDeletions)?;
        let bytes = STANDARD_NO_PAD.decode(encoded).map_err(|_| MalformedDeletions)?;
        match bytes.as_chunks() {
            (hashes, []) if count.parse() == Ok(hashes.len()) => Ok(Self::sorted(hashes.to_vec())),
            _ => Err(MalformedDeletions),
        }
    }
}

impl fmt::Debug for ConfirmedDeletions {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "ConfirmedDeletions({})", self.0.len())
    }
}

impl Serialize for ConfirmedDeletions {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.serialize_str(&self.to_info_value())
    }
}

impl<'de> Deserialize<'de> for ConfirmedDeletions {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        String::deserialize(deserializer)?.parse().map_err(serde::de::Error::custom)
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    fn key(number: usize) -> ResourceKey {
        ResourceKey::from_selector(&format!(":ConfigMap:shop/settings-{number}")).unwrap()
    }

    #[test]
    fn a_value_permits_exactly_its_resources_and_is_compact() {
        let keys: Vec<ResourceKey> = (0..3_000).map(key).collect();
        let value = ConfirmedDeletions::of(&keys).to_info_value();
        assert!(value.len() < 33_000, "{}", value.len());
        let parsed: ConfirmedDeletions = value.parse().unwrap();
        assert!(keys.iter().all(|key| parsed.contains(key)));
        assert!(!parsed.contains(&key(3_000)) && !parsed.contains(&ResourceKey { namespace: "b".into(), ..key(0) }));
    }

    #[test]
    fn a_move_permits_no_deletion() {
        let limit = ConfirmedDeletions::of(&[key(1)]).with_moves(&[key(2)]);
        assert_eq!(
            [1, 2].map(|it| (limit.contains(&key(it)), limit.is_moved(&key(it)))),
            [(true, false), (false, true)]
        );
    }

    #[test]
    fn a_damaged_value_is_refused() {
        let value = ConfirmedDeletions::of(&[key(1), key(2), key(3)]).to_info_value();
        for damaged in ["", "all", "1:", "0:!", &value.replacen('3', "2", 1), &value[..value.len() - 4]] {
            assert_eq!(damaged.parse::<ConfirmedDeletions>(), Err(MalformedDeletions), "{damaged}");
        }
        assert_eq!("0:".parse(), Ok(ConfirmedDeletions::default()));
    }

    #[test]
    fn a_second_entry_cannot_widen_the_limit() {
        let entry = |keys: &[ResourceKey]| json!({"name": ConfirmedDeletions::INFO, "value": ConfirmedDeletions::of(keys).to_info_value()});
        let request = json!({"info": [entry(&[key(1), key(2)]), entry(&[key(2), key(3)])]});
        let limit = ConfirmedDeletions::of_request(&ApplicationOperation::deserialize(request).unwrap());
        assert_eq!(limit, Ok(Some(ConfirmedDeletions::of(&[key(2)]))));
    }
}
