//! The messages and conditions that explain the result of a comparison.

use windlass_formats::command;
use windlass_model::status::{
    Condition,
    blocker::{Blocker, Reason},
    conditions,
};

use crate::sync::comparison::{
    compare::Comparison,
    findings::{Difference, Doubt, Remark},
};

/// The maximum number of resources that one condition names.
const NAMED_MAX: usize = 3;

pub(super) fn describe_difference(difference: &Difference) -> String {
    match &difference.fields {
        fields if fields.is_empty() => "the manifest has changed since it was applied".to_owned(),
        fields if difference.has_survived_write => {
            format!("differs: {fields}. Applying the manifest did not remove this difference: edit the live resource")
        }
        fields => format!("differs: {fields}"),
    }
}

/// Returns the message for a resource that has no other one.
pub(super) fn describe(remark: &Remark) -> String {
    match remark {
        Remark::Unapplied(_, edits) => format!("differs: {}. These edits wait for a manual sync", edits.fields),
        Remark::Accepted(acceptance, dropped) if acceptance.has_dropped_field => format!(
            "the API server drops these fields: {}. Upgrade the CRD or the cluster, or remove them from Git",
            dropped.fields
        ),
        Remark::Accepted(acceptance, dropped) if acceptance.lacks_value => format!(
            "the API server or a webhook drops these fields: {}. Remove them from Git, add them to ignoreDifferences, or sync \
             after you have changed the feature gate or the webhook",
            dropped.fields
        ),
        Remark::Headless => {
            "the Service keeps clusterIP: None, which Git does not have. To give it an address, delete it and sync"
                .to_owned()
        }
        Remark::Accepted(_, altered) if altered.fields.is_empty() => String::new(),
        Remark::Accepted(_, altered) => {
            format!("the API server or a webhook stores other values than the manifest has: {}", altered.fields)
        }
        // The Application's condition has the reason, which keeps the status of many resources short.
        Remark::Approximate(_) => String::new(),
    }
}

/// Returns the blocker of an Application that is OutOfSync only for differences that no write removes. The hub would promise
/// self-heal instead.
pub(super) fn lasting_difference(comparison: &Comparison) -> Option<Blocker> {
    if !comparison.is_synced() {
        return None;
    }
    let mut remarks = comparison.remarks().iter();
    let (key, remark) = remarks.find(|(_, remark)| remark.is_out_of_sync() && !remark.needs_manual_sync())?;
    Some(Blocker::new(Reason::Drift, format!("{key}: {}", describe(remark))))
}

/// Returns the fingerprint of a manifest that has or may have unapplied edits, from which a replaced agent recognizes it.
pub(super) fn unapplied_manifest(remark: &Remark) -> Option<Box<str>> {
    match remark {
        Remark::Unapplied(manifest, _) | Remark::Approximate(Doubt::Failed(_, Some(manifest))) => {
            Some(manifest.to_string().into())
        }
        Remark::Accepted(..) | Remark::Headless | Remark::Approximate(_) => None,
    }
}

/// Returns the blocker of the resources that lack edits from Git, for the Application with this name.
pub(super) fn unapplied_edits(comparison: &Comparison, name: &str) -> Option<Blocker> {
    let mut edited = comparison.remarks().iter().filter(|(_, remark)| matches!(remark, Remark::Unapplied(..)));
    let named: Vec<String> = edited.by_ref().take(NAMED_MAX).map(|(key, _)| key.to_string()).collect();
    let more =
        Some(edited.count()).filter(|more| *more > 0).map(|more| format!(" and {more} more")).unwrap_or_default();
    let unapplied = (!named.is_empty()).then(|| {
        format!(
            "Git has edits that were never applied to {}{more}. Review them with `{}`, and deploy them with `{}`. \
             The next commit that changes such a resource deploys its edits too",
            named.join(", "),
            command!("windlass app diff {}", name),
            command!("windlass app sync {}", name)
        )
    });
    Some(Blocker::new(Reason::UnappliedEdits, unapplied?))
}

/// Returns the warning that some resources were compared without a dry run.
pub(super) fn approximation(comparison: &Comparison) -> Option<Condition> {
    let doubts = comparison.remarks().iter().filter_map(|(key, remark)| match remark {
        Remark::Approximate(doubt) => Some((key, doubt)),
        Remark::Unapplied(..) | Remark::Accepted(..) | Remark::Headless => None,
    });
    let approximate =
        doubts.min_by_key(|(_, doubt)| !matches!(doubt, Doubt::Failed(..))).map(|(key, doubt)| match doubt {
            Doubt::Observed => {
                "the comparison is approximate, because the agent makes no dry runs in observe mode".to_owned()
            }
            Doubt::Queued => {
                "the comparison is approximate until the agent has checked each resource with a dry run".to_owned()
            }
            Doubt::Failed(error, _) => {
                format!("the comparison is approximate, because the dry run of {key} failed: {error}")
            }
        });
    Some(Condition::new(conditions::APPROXIMATE_COMPARISON, approximate?))
}
