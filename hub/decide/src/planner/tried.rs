//! Records revisions that did not change an Application's target, because they failed to render or produced the same
//! manifests.

use windlass_hub_core::{
    command::TargetChange,
    state::{State, TriedOutcome, TriedRecord},
};
use windlass_model::ids::NamespacedName;

/// The result of resolving an Application's source to a revision.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum SourceResolution {
    /// The source resolved to this revision, and rendering has either succeeded or failed.
    Commit(String),
    /// There is definitely no revision to render, because of the spec, the project or the repository's contents.
    Nothing,
    /// The source could not be fetched, so its newest revision is unknown.
    Unread,
}

/// Returns the record to store after planning an Application, or `None` if the target or the stored record already
/// describes the result.
#[must_use]
pub fn tried(state: &State, change: &TargetChange, found: &SourceResolution) -> Option<TriedRecord> {
    let assignment = state.assignment(&change.application).filter(|record| record.uid == change.uid);
    let known = state.tried(&change.application).filter(|record| record.uid == change.uid);
    let target = assignment.and_then(|record| record.target.as_ref());
    let (revision, outcome) = match (found, &change.target) {
        _ if crate::rollouts::oversized_rules_message(state, change).is_some() => ("", TriedOutcome::Failed),
        // The target came from a different source, so it does not describe this one.
        (SourceResolution::Unread, _)
            if assignment
                .is_some_and(|it| state.requested_parameters(&change.application, it) != change.policy.parameters) =>
        {
            ("", TriedOutcome::Failed)
        }
        (SourceResolution::Unread, _) => return None,
        (SourceResolution::Nothing, _) => ("", TriedOutcome::Failed),
        (SourceResolution::Commit(revision), None) => (revision.as_str(), TriedOutcome::Failed),
        (SourceResolution::Commit(revision), Some(bundle)) => {
            // A fix may produce the same manifests as an earlier revision.
            let was_failing = known.is_some_and(|known| known.outcome == TriedOutcome::Failed);
            let is_target = target.is_some_and(|target| target.digest == bundle.digest);
            if !was_failing || !is_target {
                return None;
            }
            (revision.as_str(), TriedOutcome::Same)
        }
    };
    let tried = TriedRecord { uid: change.uid.clone(), revision: revision.to_owned(), outcome };
    (known != Some(&tried)).then_some(tried)
}

/// Returns a record that makes the status show `revision`, after a refresh found that it renders to the current target.
/// Returns `None` if no update is needed.
#[must_use]
pub fn refreshed_revision(
    state: &State,
    application: &NamespacedName,
    uid: &str,
    revision: &str,
) -> Option<TriedRecord> {
    let standing = state.status_inputs(application, uid);
    let has_target = standing.assignment.is_some_and(|record| record.target.is_some());
    let is_news = has_target && !standing.is_failing() && standing.revision() != Some(revision);
    is_news.then(|| TriedRecord { uid: uid.to_owned(), revision: revision.to_owned(), outcome: TriedOutcome::Same })
}
