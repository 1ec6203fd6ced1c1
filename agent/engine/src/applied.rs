//! The record of the last apply, which Windlass stores on each object as the annotation [`APPLIED_ANNOTATION`].
//!
//! Invariant: a resource whose manifest differs from the one in its record is OutOfSync, and the next sync writes it.
//!
//! The annotation is `KEY.MANIFEST.SELECTOR…`: a check value of the key, the digest of the manifest, and a short digest of each of
//! its selector keys. A manifest can contain decrypted values, so every digest is keyed.

use std::fmt;

use serde::{Deserialize, Serialize};
use serde_json::Value;
use windlass_formats::json;
use windlass_model::{
    ids::Digest,
    manifest::{self, APPLIED_ANNOTATION},
};

use crate::metadata::Metadata;

/// The annotation whose value `false` keeps the record off an object. Some operators copy all annotations to their Pods, which
/// a new record would restart.
pub const RECORD_ANNOTATION: &str = "windlass.io/record-applied";

/// Returns whether the object of this manifest gets a record.
pub(crate) fn is_recorded(manifest: &impl Metadata) -> bool {
    manifest.control_annotation(RECORD_ANNOTATION) != Some("false")
}

/// The number of hexadecimal digits that identify the key, or one of an object's few selector keys.
const SHORT_DIGITS: usize = 6;

/// The secret with which one cluster's records are made. It must survive the replacement of the agent's Pod.
#[derive(Clone, Copy, Default, PartialEq, Eq)]
pub struct RecordKey(pub [u8; 32]);

impl fmt::Debug for RecordKey {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("RecordKey").finish_non_exhaustive()
    }
}

/// A keyed 64-bit digest. That length is enough, because only a holder of the key can search for a collision.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct Fingerprint(u64);

impl Fingerprint {
    /// Parses the hexadecimal form that `Display` writes.
    pub(crate) fn parse(text: &str) -> Option<Self> {
        u64::from_str_radix(text, 16).ok().map(Self)
    }
}

impl fmt::Display for Fingerprint {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:016x}", self.0)
    }
}

/// The record on a live object.
#[derive(Clone, Debug)]
pub(crate) struct AppliedRecord {
    pub(crate) manifest: Fingerprint,
    selector_keys: Vec<String>,
    key: RecordKey,
}

impl AppliedRecord {
    /// Returns whether the applied manifest had this selector key.
    pub(crate) fn has_selector_key(&self, id: &str) -> bool {
        self.selector_keys.contains(&self.key.short(id))
    }
}

impl RecordKey {
    pub(crate) fn fingerprint(&self, content: impl AsRef<[u8]>) -> Fingerprint {
        let digest = Digest::keyed(&self.0, content.as_ref());
        Fingerprint(digest.0.first_chunk().copied().map_or(0, u64::from_be_bytes))
    }

    /// Adds the record of a manifest to the object that is sent for it.
    pub(crate) fn stamp(&self, object: &mut Value, manifest: Fingerprint, selector_keys: &[String]) {
        let mut parts = vec![self.short(APPLIED_ANNOTATION), manifest.to_string()];
        parts.extend(selector_keys.iter().map(|id| self.short(id)));
        json::set(object, &["metadata", "annotations", APPLIED_ANNOTATION], Value::from(parts.join(".")));
    }

    /// Returns a live object's record, or `None` if it has none that was made with this key.
    pub(crate) fn record(&self, live: &Value) -> Option<AppliedRecord> {
        let mut parts = manifest::annotation(live, APPLIED_ANNOTATION)?.split('.');
        parts.next().filter(|check| *check == self.short(APPLIED_ANNOTATION))?;
        let manifest = Fingerprint::parse(parts.next()?)?;
        Some(AppliedRecord { manifest, selector_keys: parts.map(str::to_owned).collect(), key: *self })
    }

    fn short(&self, text: &str) -> String {
        let mut digits = self.fingerprint(text).to_string();
        digits.truncate(SHORT_DIGITS);
        digits
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn only_the_same_key_reads_a_record() {
        let (key, other) = (RecordKey([1; 32]), RecordKey([2; 32]));
        let mut object = json!({"spec": {"selector": {"app": "web"}}});
        key.stamp(&mut object, key.fingerprint("password"), &["app".to_owned()]);
        let record = key.record(&object).unwrap();
        assert_eq!(record.manifest, key.fingerprint("password"));
        assert!(record.has_selector_key("app") && !record.has_selector_key("tier"));
        assert!(other.record(&object).is_none());
        assert_ne!(key.fingerprint("password"), other.fingerprint("password"));
    }

    proptest::proptest! {
        #[test]
        fn a_damaged_annotation_is_no_record_of_the_manifest(text in "[0-9a-fé.+-]{0,30}") {
            let key = RecordKey::default();
            let annotation = format!("{}.{text}", key.short(APPLIED_ANNOTATION));
            let record = key.record(&json!({"metadata": {"annotations": {APPLIED_ANNOTATION: annotation}}}));
            proptest::prop_assert!(record.is_none_or(|record| record.manifest != key.fingerprint("manifest")));
        }
    }
}
