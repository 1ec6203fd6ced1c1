//! Records in an Application's stored status which bundles have passed the signature verification, and under which
//! requirement of its project. The API does not show the record.

use serde_json::{Value, json};
use windlass_formats::json;
use windlass_model::ids::Digest;

use super::version8::{is_unverified, notes};
use crate::command::TargetChange;

pub(crate) const FIELD: &str = "verifiedBundles";
/// The field with the bundle of the last requested sync of another revision. A refusal of the target does not remove it.
const REQUEST_FIELD: &str = "verifiedRequest";
const REQUIREMENT: &str = "requirement";
/// The field of the record with the digests, oldest first.
const BUNDLES: &str = "bundles";
/// The number of digests. A rollout that is further behind the target is blocked until a newer one replaces it.
const BUNDLES_MAX: usize = 64;

/// Records in a `status` that the bundle of a requested sync was verified.
pub(crate) fn record_request(status: &mut Value, requirement: Digest, bundle: Digest) {
    json::set(status, &[REQUEST_FIELD], json!({REQUIREMENT: requirement.to_string(), BUNDLES: [bundle.to_string()]}));
}

/// Returns the requirement of a change, and the digest of its target.
fn planned(change: &TargetChange) -> Option<(String, Digest)> {
    Some((notes(change).requirement?.to_string(), change.target.as_ref()?.digest))
}

fn listed<'a>(status: &'a Value, field: &str, requirement: &str) -> impl Iterator<Item = &'a str> + use<'a> {
    let record = status.get(field).filter(|record| json::text(record, &[REQUIREMENT]) == requirement);
    record.and_then(|record| record.get(BUNDLES)?.as_array()).into_iter().flatten().filter_map(Value::as_str)
}

/// Records the target of a change in a `status`. A refusal that is not limited to its revision removes the whole record,
/// because its cause, such as an expired key, may apply to the earlier bundles too.
pub(super) fn write(status: &mut Value, change: &TargetChange) {
    if let Some((requirement, bundle)) = planned(change) {
        let bundle = bundle.to_string();
        let mut all: Vec<String> =
            listed(status, FIELD, &requirement).filter(|it| *it != bundle).map(str::to_owned).collect();
        all.drain(..all.len().saturating_sub(BUNDLES_MAX - 1));
        all.push(bundle);
        json::set(status, &[FIELD], json!({REQUIREMENT: requirement, BUNDLES: all}));
    } else if is_unverified(change) && notes(change).refused_revision.is_none() {
        json::remove(status, &[FIELD]);
    }
}

/// Returns whether a `status` records that a bundle was verified under this requirement.
#[must_use]
pub fn contains(status: &Value, requirement: Digest, bundle: Digest) -> bool {
    let (requirement, bundle) = (requirement.to_string(), bundle.to_string());
    [FIELD, REQUEST_FIELD].into_iter().any(|field| listed(status, field, &requirement).any(|it| it == bundle))
}

/// Returns whether a `status` already records the verification of a change, if the change has one.
#[must_use]
pub fn is_current(status: &Value, change: &TargetChange) -> bool {
    planned(change).is_none_or(|(requirement, bundle)| {
        let bundle = bundle.to_string();
        listed(status, FIELD, &requirement).any(|it| it == bundle)
    })
}

/// Removes the record from an Application that is about to be shown.
pub fn hide(application: &mut Value) {
    json::remove(application, &["status", FIELD]);
    json::remove(application, &["status", REQUEST_FIELD]);
}
