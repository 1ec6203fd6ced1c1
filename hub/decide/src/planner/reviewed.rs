//! Keeps a manual sync to the revision and the spec that its user reviewed.
//!
//! The API compares both when it accepts the request, and records them in `operation.info`. The planner compares them
//! again after its poll of Git. It then names the bundle in the operation, so that an agent that starts the sync much
//! later still applies the reviewed manifests.

use windlass_hub_core::{state::ObjectRecord, status_inputs::StatusInputs};
use windlass_model::resource::{APPROVE_PRUNE_OPTION, ApplicationOperation};
use windlass_protocol::message::{BundleRef, Operation};

/// The entry of `operation.info` with the only revision that the sync may apply.
pub const REVISION_INFO: &str = "windlass.io/expected-revision";
/// The entry of `operation.info` with the `metadata.generation` that the Application has after the request.
pub const GENERATION_INFO: &str = "windlass.io/expected-generation";

/// A difference between the Application that a user reviewed and the current one.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum ReviewMismatch {
    #[error("the Application was recreated after you reviewed it: review the new Application, then try again")]
    Recreated,
    #[error("the Application was edited or synced after you reviewed it: review the changes, then try again")]
    Modified,
    #[error("the target revision changed from {expected} to {found}: review the new revision, then try again")]
    Revision { expected: String, found: String },
    #[error(
        "the sync would not apply the manifests of revision {expected}: see the Application's conditions, and sync without \
         ApprovePrune if that revision has not been rolled out yet"
    )]
    OtherManifests { expected: String },
}

impl ReviewMismatch {
    /// Compares the reviewed revision with the current one.
    ///
    /// # Errors
    /// The revisions differ.
    pub fn compare_revisions(expected: &str, found: &str) -> Result<(), Self> {
        let found = if found.is_empty() { "an unknown revision" } else { found };
        if expected == found {
            return Ok(());
        }
        Err(Self::Revision { expected: expected.to_owned(), found: found.to_owned() })
    }
}

/// Restricts `operation` to the manifests that the user reviewed, if the request records a review. `polled` is the
/// revision from a poll since the request, if the sync made one.
///
/// # Errors
/// The sync would apply other manifests.
pub fn pin(
    (record, status): (&ObjectRecord, &StatusInputs<'_>),
    asked: &ApplicationOperation,
    polled: Option<&str>,
    operation: &mut Operation,
) -> Result<(), ReviewMismatch> {
    let info = |name: &str| asked.info.iter().find(|info| info.name == name).map(|info| info.value.as_str());
    if info(GENERATION_INFO).is_some_and(|expected| expected != record.generation.to_string()) {
        return Err(ReviewMismatch::Modified);
    }
    let Some(expected) = info(REVISION_INFO) else { return Ok(()) };
    ReviewMismatch::compare_revisions(expected, polled.or_else(|| status.revision()).unwrap_or_default())?;
    let is_chosen = |target: &&BundleRef| operation.bundle.as_ref().is_none_or(|it| it.digest == target.digest);
    let target = status.assignment.and_then(|it| it.target.as_ref()).filter(|_| !status.is_failing());
    let Some(target) = target.filter(is_chosen) else {
        return Err(ReviewMismatch::OtherManifests { expected: expected.to_owned() });
    };
    // Automated sync deploys later revisions anyway, and only an operation without a bundle gives way to a fix or a rollback.
    let is_automated = status.assignment.is_some_and(|it| it.policy.automated.is_some());
    if !is_automated || is_destructive(operation) {
        operation.bundle = Some(BundleRef { revision: expected.to_owned(), ..target.clone() });
    }
    Ok(())
}

fn is_destructive(operation: &Operation) -> bool {
    let has = |wanted: &str| operation.sync_options.iter().any(|option| option == wanted);
    operation.prune || operation.force || has("Replace=true") || has(APPROVE_PRUNE_OPTION)
}
