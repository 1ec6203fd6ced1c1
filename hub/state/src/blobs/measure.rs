//! Measures the manifests and Secrets that count against the quotas of projects, and the conditions that agents report.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::PoisonError,
};

use windlass_decide::{quotas::StoredContent, settings};
use windlass_hub_core::ObjectRecord;
use windlass_model::{ids::Digest, status::conditions};
use windlass_protocol::message::Detail;
use windlass_store::blobs::BlobDigest;

use super::Bundles;

/// The maximum number of remembered bundle sizes: two for each Application of the largest supported fleet.
const SIZES_CACHED_MAX: usize = 200_000;
/// The types of conditions that are read from status reports. They become label values, so an agent cannot add others.
const REPORTED_CONDITIONS: [&str; 18] = [
    conditions::AGENT_VERSION_WARNING,
    conditions::COMPARISON_ERROR,
    conditions::DELETION_ERROR,
    conditions::DELETION_PENDING,
    conditions::EXCLUDED_RESOURCE_WARNING,
    conditions::INVALID_SPEC_ERROR,
    conditions::ORPHANED_RESOURCE_WARNING,
    conditions::PRUNE_BLOCKED,
    conditions::PRUNE_PENDING,
    conditions::REPEATED_RESOURCE_WARNING,
    conditions::ROLLED_BACK_AT_SITE,
    conditions::SETTINGS_WARNING,
    conditions::SHARED_RESOURCE_WARNING,
    conditions::SOURCE_WARNING,
    conditions::SYNC_ERROR,
    conditions::SYNC_PENDING,
    conditions::UNSUPPORTED_WARNING,
    conditions::WRITE_DENIED_WARNING,
];

impl Bundles {
    /// Returns the types of the conditions in a detailed status report, or `None` if this hub lacks the report.
    fn read_conditions(&self, detail: &Digest) -> Option<Vec<&'static str>> {
        let content = self.cached_detail(detail).or_else(|| self.read(&BlobDigest(detail.0)).ok().flatten())?;
        let text = String::from_utf8_lossy(&content);
        // Most reports have no condition, and need not be parsed.
        if text.contains(r#""conditions":[]"#) {
            return Some(Vec::new());
        }
        let reported = serde_json::from_str::<Detail>(&text).unwrap_or_default().conditions;
        Some(REPORTED_CONDITIONS.into_iter().filter(|kind| reported.iter().any(|it| it.kind == *kind)).collect())
    }
}

impl StoredContent for Bundles {
    fn bundle_bytes(&self, bundle: &Digest) -> usize {
        let sizes = || self.shared.sizes.lock().unwrap_or_else(PoisonError::into_inner);
        let known = sizes().get(bundle).copied();
        if let Some(bytes) = known {
            return bytes;
        }
        let Ok(Some(index)) = self.index(bundle) else { return 0 };
        let bytes = index.iter().filter_map(|resource| usize::try_from(resource.size).ok()).sum();
        let mut sizes = sizes();
        if sizes.len() >= SIZES_CACHED_MAX {
            sizes.clear();
        }
        sizes.insert(*bundle, bytes);
        bytes
    }

    fn secret_project(&self, secret: &ObjectRecord) -> String {
        let mut value = secret.value();
        let is_open = secret.sealed.as_ref().is_some_and(|sealed| self.sealer.join_secret(&mut value, sealed).is_ok());
        let project = value.pointer("/data/project").filter(|_| is_open).map(settings::decode);
        project.unwrap_or_default().trim().to_owned()
    }

    fn reported_conditions(&self, details: &BTreeSet<Digest>) -> BTreeMap<Digest, Vec<&'static str>> {
        let mut known = self.shared.reported_conditions.lock().unwrap_or_else(PoisonError::into_inner);
        let mut earlier = std::mem::take(&mut *known);
        for detail in details {
            known.extend(earlier.remove(detail).or_else(|| self.read_conditions(detail)).map(|kinds| (*detail, kinds)));
        }
        known.iter().filter(|(_, kinds)| !kinds.is_empty()).map(|(detail, kinds)| (*detail, kinds.clone())).collect()
    }
}
