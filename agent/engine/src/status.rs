//! What an assignment reports: the view from which receipts and details are made.

use std::borrow::Cow;

use serde::Serialize;
use windlass_protocol::{
    ids::{Digest, NamespacedName, Ordinal},
    message::{
        Assignment, AssignmentReceipt, OperationReport, RECEIPT_MESSAGE_MAX, Receipt, ReleaseHealth, SyncResultResource,
    },
    status::{Condition, DRY_RUN, HealthStatus, ResourceStatus, SyncStatus, conditions},
    time::Millis,
};

/// State of one assignment. Times are the shell's `now` values.
#[derive(Clone, Debug, PartialEq)]
pub struct StatusView {
    /// Namespace and name of the Application.
    pub application: NamespacedName,
    pub uid: String,
    /// Of what is worked on.
    pub ordinal: Ordinal,
    /// What was compared against; `None` while its content is not here.
    pub target: Option<Digest>,
    /// The bundle of the last successful whole sync.
    pub applied: Option<Digest>,
    /// Compared with the target.
    pub sync: SyncStatus,
    /// Worst of all resources, now.
    pub health: HealthStatus,
    /// Worst since [`crate::Reconciler::acknowledge_report`].
    pub worst_health: HealthStatus,
    /// Why health or comparison is as it is; whole.
    pub message: String,
    /// How it is but for what was sick before its release, if anything was.
    pub release: Option<ReleaseHealth>,
    /// The newest operation.
    pub operation: Option<OperationReport>,
    /// Operations that were asked for and have ended since [`crate::Reconciler::acknowledge_report`], oldest first.
    pub ended: Vec<OperationReport>,
    /// Every desired or managed object, sorted by key.
    pub resources: Vec<ResourceStatus>,
    /// What the newest operation did.
    pub sync_result: Vec<SyncResultResource>,
    /// What is wrong, sorted.
    pub conditions: Vec<Condition>,
    /// Images of what runs, sorted.
    pub images: Vec<String>,
    /// Set once the assignment is being ended.
    pub end: Option<End>,
}

/// How far the end of an assignment is.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum End {
    /// Under way; what it waits for.
    Pending(String),
    /// Something refuses to go; tried again with backoff. Why.
    Failing(String),
    /// Nothing is left: the shell may forget the assignment.
    Done,
}

impl StatusView {
    /// An assignment that nobody works on, and why.
    #[must_use]
    pub fn unattended(assignment: &Assignment, reason: &str) -> Self {
        Self {
            application: assignment.application.clone(),
            uid: assignment.uid.clone(),
            ordinal: assignment.ordinal,
            target: None,
            applied: None,
            sync: SyncStatus::Unknown,
            health: HealthStatus::Unknown,
            worst_health: HealthStatus::Unknown,
            message: reason.to_owned(),
            release: None,
            operation: None,
            ended: Vec::new(),
            resources: Vec::new(),
            sync_result: Vec::new(),
            conditions: vec![Condition::new(conditions::COMPARISON_ERROR, reason)],
            images: Vec::new(),
            end: None,
        }
    }

    /// The receipt for the hub; long messages are cut.
    #[must_use]
    pub fn receipt(&self, observed_at: Millis, detail: Option<Digest>) -> Receipt {
        let release = self.release.clone().map(|release| ReleaseHealth { message: cut(&release.message), ..release });
        let receipt = AssignmentReceipt {
            application: self.application.clone(),
            uid: self.uid.clone(),
            ordinal: self.ordinal,
            target: self.target,
            applied: self.applied,
            sync: self.sync,
            health: self.health,
            worst_health: self.worst_health,
            message: cut(&self.message),
            operation: self
                .operation
                .clone()
                .map(|operation| OperationReport { message: cut(&operation.message), ..operation }),
            detail,
            observed_at,
        };
        Receipt::of(receipt, release)
    }

    /// What the detail blob is made of.
    #[must_use]
    pub fn detail(&self) -> DetailView<'_> {
        let Self { resources, sync_result, conditions, images, operation, .. } = self;
        let sync_started_at = operation.as_ref().map(|operation| operation.started_at.rfc3339()).unwrap_or_default();
        DetailView { resources, sync_result, sync_started_at, conditions, images }
    }
}

/// Serializes as [`windlass_protocol::message::Detail`], without a copy of thousands of lines.
#[derive(Clone, Debug, Serialize)]
#[serde(rename_all = "camelCase")]
pub struct DetailView<'a> {
    resources: &'a [ResourceStatus],
    sync_result: &'a [SyncResultResource],
    #[serde(skip_serializing_if = "String::is_empty")]
    sync_started_at: String,
    conditions: &'a [Condition],
    images: &'a [String],
}

/// Of the beginning of a message: the object, and what is wrong with it.
const HEAD_CHARS: usize = 92;
/// Of its end, which says what comes next. Between them stand three more.
const END_CHARS: usize = RECEIPT_MESSAGE_MAX - HEAD_CHARS - 3;

/// Between what has failed and why.
const REASON: &str = ", reason: ";
/// Longer words are values: API servers print whole pod templates before they say what is wrong with them.
const WORD_CHARS: usize = 60;
/// Of both ends of such a value.
const VALUE_CHARS: usize = 10;

/// A message that fits a receipt: what it speaks of stays, and what is wrong or comes next, which stands at its end.
fn cut(text: &str) -> String {
    if text.chars().count() <= RECEIPT_MESSAGE_MAX {
        return text.to_owned();
    }
    // The phase says as much as Argo CD's words before the reason, unless nothing was changed.
    let (head, reason) = text.split_once(REASON).unwrap_or(("", text));
    let before = head.ends_with(DRY_RUN).then_some(DRY_RUN);
    let words: Vec<Cow<'_, str>> = before.into_iter().chain(reason.split(' ')).map(shortened).collect();
    let text = words.join(" ");
    let count = text.chars().count();
    if count <= RECEIPT_MESSAGE_MAX {
        return text;
    }
    let head: String = text.chars().take(HEAD_CHARS).collect();
    let end: String = text.chars().skip(count - END_CHARS).collect();
    // Half a word reads as another one. What follows a comma belongs to it: others look for `HOOK_STUCK`.
    let head = head.rsplit_once(' ').map_or(&*head, |(whole, _)| whole);
    let half = end.split_once(' ').filter(|(half, _)| !half.ends_with(','));
    let end = half.map_or(&*end, |(_, whole)| whole);
    format!("{head} … {end}")
}

fn shortened(word: &str) -> Cow<'_, str> {
    let count = word.chars().count();
    if count <= WORD_CHARS {
        return Cow::Borrowed(word);
    }
    let head: String = word.chars().take(VALUE_CHARS).collect();
    let end: String = word.chars().skip(count - VALUE_CHARS).collect();
    Cow::Owned(format!("{head}…{end}"))
}

#[cfg(test)]
mod tests {
    use windlass_protocol::{
        message::Detail,
        status::{HOOK_AWAITED, HOOK_STUCK},
    };

    use super::*;
    use crate::sync::RETRYING;

    #[test]
    fn a_borrowed_detail_is_one() {
        let detail = Detail {
            resources: vec![ResourceStatus { name: "a".to_owned(), ..ResourceStatus::default() }],
            sync_result: vec![SyncResultResource { name: "b".to_owned(), ..SyncResultResource::default() }],
            sync_started_at: "2026-01-02T03:04:05Z".to_owned(),
            conditions: vec![Condition::new("SyncError", "c")],
            images: Some(vec!["d".to_owned()]),
        };
        let Detail { resources, sync_result, sync_started_at, conditions, images } = &detail;
        let (sync_started_at, images) = (sync_started_at.clone(), images.as_deref().unwrap_or_default());
        let view = DetailView { resources, sync_result, sync_started_at, conditions, images };
        assert_eq!(serde_json::to_string(&view).unwrap(), serde_json::to_string(&detail).unwrap());
    }

    #[test]
    fn long_messages_keep_their_end() {
        let long = "ü ".repeat(RECEIPT_MESSAGE_MAX / 2);
        assert_eq!(cut(&long), long);
        let retried = cut(&format!("{long}. {RETRYING}2 in 10s."));
        assert!(retried.contains(" … ") && retried.ends_with(&format!("{RETRYING}2 in 10s.")), "{retried}");
        let stuck = cut(&format!("{HOOK_AWAITED} batch/Job/{long}{HOOK_STUCK}"));
        assert!(stuck.starts_with(HOOK_AWAITED) && stuck.ends_with(HOOK_STUCK), "{stuck}");
        for text in [retried, stuck, cut(&format!("{long}more"))] {
            assert!(text.chars().count() <= RECEIPT_MESSAGE_MAX, "{text}");
        }
    }

    #[test]
    fn a_printed_value_does_not_hide_what_it_is_of() {
        let template = format!("{{\"labels\":{{\"{}\":null}}}}", "x".repeat(3_000));
        let refused =
            format!("Job.batch \"migrate\" is invalid: spec.template: Invalid value: {template}: field is immutable");
        let expected = "Job.batch \"migrate\" is invalid: spec.template: Invalid value: {\"labels\":…x\":null}}: field is immutable";
        assert_eq!(cut(&refused), expected);
    }
}
