//! Finds a few resources in an encoded bundle index, without allocating the keys of the others.

use std::collections::BTreeMap;

use serde::Deserialize;
use windlass_model::{ids::Digest, manifest::ResourceKey};

use super::{BundleIndex, ResourceRef};
use crate::codec::{self, CodecError};

/// A [`BundleIndex`] that refers to its encoding.
#[derive(Deserialize)]
enum BorrowedIndex<'a> {
    V1 {
        #[serde(borrow)]
        resources: Vec<BorrowedResource<'a>>,
    },
}

/// A [`ResourceRef`] with the fields of its key inline, which has the same encoding.
#[derive(Deserialize)]
struct BorrowedResource<'a> {
    group: &'a str,
    kind: &'a str,
    namespace: &'a str,
    name: &'a str,
    digest: Digest,
    size: u32,
    sealed: bool,
}

impl BundleIndex {
    /// Returns the resources of an encoded index that have one of `keys`, in rendering order.
    ///
    /// # Errors
    /// Fails if `content` is not an index, or has more than `limit` bytes.
    pub fn find(content: &[u8], limit: usize, keys: &[&ResourceKey]) -> Result<Vec<ResourceRef>, CodecError> {
        // The name comes first, because it decides most comparisons.
        let keys: BTreeMap<[&str; 4], &ResourceKey> = keys
            .iter()
            .map(|key| ([key.name.as_str(), key.namespace.as_str(), key.kind.as_str(), key.group.as_str()], *key))
            .collect();
        let BorrowedIndex::V1 { resources } = codec::from_borrowed_bytes::<BorrowedIndex<'_>>(content, limit)?;
        let found = resources.iter().filter_map(|it| {
            let key = keys.get(&[it.name, it.namespace, it.kind, it.group])?;
            Some(ResourceRef { key: ResourceKey::clone(key), digest: it.digest, size: it.size, sealed: it.sealed })
        });
        Ok(found.collect())
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    const LIMIT: usize = 1 << 20;

    proptest! {
        #[test]
        fn a_search_finds_the_entries_of_the_decoded_index(
            entries in prop::collection::vec((prop::array::uniform4("[aé]?"), any::<u32>(), any::<bool>()), 0..20),
        ) {
            let resource = |([group, kind, namespace, name], size, sealed): ([String; 4], u32, bool)| {
                let key = ResourceKey { group, kind, namespace, name };
                ResourceRef { key, digest: Digest::of(&size.to_le_bytes()), size, sealed }
            };
            let resources: Vec<ResourceRef> = entries.into_iter().map(resource).collect();
            let keys: Vec<&ResourceKey> = resources.iter().step_by(3).map(|it| &it.key).collect();
            let expected: Vec<ResourceRef> = resources.iter().filter(|it| keys.contains(&&it.key)).cloned().collect();
            let index = BundleIndex::V1 { resources: resources.clone() };
            let content = codec::to_bytes(&index, LIMIT).unwrap();
            prop_assert_eq!(BundleIndex::find(&content, LIMIT, &keys).unwrap(), expected);
            prop_assert!(BundleIndex::find(&content[..content.len() - 1], LIMIT, &keys).is_err());
        }
    }
}
