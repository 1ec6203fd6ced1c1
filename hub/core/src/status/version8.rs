//! Reads the facts that commands of state version 8 carry in other fields: in a planned change as conditions that are never
//! stored, and in an operation as sync options that no agent receives.

use std::borrow::Cow;

use windlass_model::status::{Condition, blocker::Reason, conditions::COMPARISON_ERROR};
use windlass_protocol::message::Operation;

use crate::command::{BundleNotes, TargetChange};

/// The start of the sync options that carry a fact. A user's request cannot set them.
pub(crate) const NOTE_PREFIX: &str = "windlass.io/bundle-";
const FEATURES: &str = "NeededAgentFeatures";
const VALUES: &str = "RenderedClusterValues";
const REQUIREMENT: &str = "VerifiedRequirement";
const UNVERIFIED: &str = "UnverifiedSignature";
/// The types that stand for a `ComparisonError` with that reason.
const CODES: [&str; 2] = [UNVERIFIED, "SourceFailure"];

fn carried<'a>(change: &'a TargetChange, kind: &str) -> Option<&'a str> {
    change.conditions.iter().find(|condition| condition.kind == kind).map(|it| it.message.as_str())
}

/// Returns the names of the agent features that the target uses, separated by commas.
pub(super) fn features(change: &TargetChange) -> &str {
    carried(change, FEATURES).unwrap_or_default()
}

/// Returns the notes of a change of any state version.
pub(super) fn notes(change: &TargetChange) -> Cow<'_, BundleNotes> {
    let (values, verification) = (carried(change, VALUES), carried(change, REQUIREMENT));
    if values.is_none() && verification.is_none() {
        return Cow::Borrowed(&change.notes);
    }
    Cow::Owned(BundleNotes { refused_revision: verification.map(str::to_owned), ..parse(values, verification) })
}

fn parse(values: Option<&str>, requirement: Option<&str>) -> BundleNotes {
    let cluster_values = values.map(|text| serde_json::from_str(text).unwrap_or_default());
    BundleNotes { cluster_values, requirement: requirement.and_then(|text| text.parse().ok()), ..Default::default() }
}

/// Returns whether a change of any state version reports a failed signature verification.
pub(super) fn is_unverified(change: &TargetChange) -> bool {
    change.blockers.iter().any(|it| it.reason == Reason::UnverifiedSignature) || carried(change, UNVERIFIED).is_some()
}

/// Returns the real conditions of a change, each with the code that is stored with it.
pub(super) fn conditions(change: &TargetChange) -> impl Iterator<Item = (Condition, Option<&str>)> {
    let real = change.conditions.iter().filter(|it| ![FEATURES, VALUES, REQUIREMENT].contains(&it.kind.as_str()));
    real.map(|condition| match CODES.into_iter().find(|code| *code == condition.kind) {
        Some(code) => (Condition::new(COMPARISON_ERROR, condition.message.clone()), Some(code)),
        None => (condition.clone(), None),
    })
}

/// Removes the facts from an operation. Returns the names of its agent features, and its notes.
pub(crate) fn take_notes(operation: &mut Operation) -> (Option<String>, BundleNotes) {
    let mut take = |name: &str| {
        let prefix = format!("{NOTE_PREFIX}{name}=");
        let index = operation.sync_options.iter().position(|option| option.starts_with(&prefix))?;
        operation.sync_options.remove(index).strip_prefix(&prefix).map(str::to_owned)
    };
    (take(FEATURES), parse(take(VALUES).as_deref(), take(REQUIREMENT).as_deref()))
}
