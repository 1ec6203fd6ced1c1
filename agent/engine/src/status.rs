//! The status of one Application, from which the short status report and the detailed report for the hub are built.

mod list;

use std::borrow::Cow;

use windlass_formats::time::Millis;
use windlass_model::{
    ids::{Digest, NamespacedName, Ordinal},
    status::{
        Condition, DRY_RUN, HealthStatus, ResourceStatus, SyncStatus,
        blocker::{Blocker, Reason, reported_conditions},
    },
};
use windlass_protocol::message::{
    Assignment, AssignmentReceipt, ComparisonState, LongMessage, OPERATION_MESSAGE_MAX, OperationReport,
    RECEIPT_MESSAGE_MAX, Receipt, ReleaseHealth, ReportedFacts, SyncResultResource,
};

use self::list::write_field;
pub(crate) use self::list::{ListEntry, resource_name, unchanged_message};
pub use self::list::{ResourceEntry, ResourceList};

/// The expected size of one resource's entry in a detailed report.
const ENTRY_BYTES: usize = 160;

/// A snapshot of one Application's status. Times come from the caller's clock.
#[derive(Clone, Debug, PartialEq)]
pub struct StatusView {
    /// The Application's namespace and name.
    pub application: NamespacedName,
    pub uid: String,
    /// The sequence number of the released bundle that this status refers to.
    pub ordinal: Ordinal,
    /// The bundle that was compared with the cluster, or `None` while its manifests are not loaded.
    pub target: Option<Digest>,
    /// The bundle of the last successful full sync.
    pub applied: Option<Digest>,
    /// The result of comparing the cluster with the target bundle.
    pub sync: SyncStatus,
    /// The worst current health of all resources.
    pub health: HealthStatus,
    /// The worst health since the last call to [`crate::Reconciler::acknowledge_report`].
    pub worst_health: HealthStatus,
    /// The explanation of the health or sync status, not truncated.
    pub message: String,
    /// The health that a rollout evaluates, or `None` if that is simply `health`.
    pub release: Option<ReleaseHealth>,
    /// The running or most recent operation.
    pub operation: Option<OperationReport>,
    /// Whether an attempt of the running operation has failed, and another one is scheduled or running.
    pub is_retrying: bool,
    /// The requested operations and site rollbacks that have finished since
    /// [`crate::Reconciler::acknowledge_report`], oldest first.
    pub ended: Vec<OperationReport>,
    /// The status of every desired or managed resource, sorted by key.
    pub resources: ResourceList<ResourceStatus>,
    /// The per-resource results of the running or most recent operation.
    pub sync_result: ResourceList<SyncResultResource>,
    /// The findings that block nothing, sorted.
    pub warnings: Vec<Condition>,
    /// The waits and failures of the comparison, the sync and the prunes.
    pub blockers: Vec<Blocker>,
    /// The container images of the live resources, sorted.
    pub images: Vec<String>,
    /// The state that the hub returns to an agent that has lost its checkpoint.
    pub comparison: ComparisonState,
    /// The facts with which the hub forecasts deletions.
    pub resource_facts: ReportedFacts,
    /// The progress of the Application's deletion, or `None` if it is not being deleted.
    pub end: Option<DeletionProgress>,
}

/// The progress of an Application's deletion.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum DeletionProgress {
    /// The deletion is in progress. The message names the resource or hook that it is waiting for.
    Pending(String),
    /// The deletion is blocked and is retried with backoff. The message gives the reason.
    Failing(String),
    /// The deletion is complete, and the caller may drop the reconciler.
    Done,
}

impl StatusView {
    /// Returns an Unknown status for an Application that is not being reconciled, with `reason` as its message and
    /// blocker.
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
            is_retrying: false,
            ended: Vec::new(),
            resources: ResourceList::default(),
            sync_result: ResourceList::default(),
            warnings: Vec::new(),
            blockers: vec![Blocker::new(Reason::ComparisonFailed, reason)],
            images: Vec::new(),
            comparison: ComparisonState::default(),
            resource_facts: Vec::new(),
            end: None,
        }
    }

    /// Returns the conditions under which users see the warnings and the blockers.
    #[must_use]
    pub fn conditions(&self) -> Vec<Condition> {
        reported_conditions(&self.blockers, &self.warnings)
    }

    /// Replaces the operation with an earlier one that has not been reported. `reported` is the previous status report.
    ///
    /// The bundle of a later sync is left for the next report. The hub would otherwise take that sync for a self-heal, and
    /// omit it from the history.
    pub fn show_ended(&mut self, ended: OperationReport, reported: Option<&AssignmentReceipt>) {
        if let Some(reported) = reported.filter(|_| self.applied != Some(ended.bundle)) {
            self.applied = reported.applied;
        }
        self.operation = Some(ended);
    }

    /// Returns the short status report for the hub, with long messages truncated.
    #[must_use]
    pub fn receipt(&self, observed_at: Millis, detail: Option<Digest>) -> Receipt {
        let release = self
            .release
            .clone()
            .map(|release| ReleaseHealth { message: truncate_message(&release.message), ..release });
        let receipt = AssignmentReceipt {
            application: self.application.clone(),
            uid: self.uid.clone(),
            ordinal: self.ordinal,
            target: self.target,
            applied: self.applied,
            sync: self.sync,
            health: self.health,
            worst_health: self.worst_health,
            message: truncate_message(&self.message),
            operation: self
                .operation
                .clone()
                .map(|operation| OperationReport { message: truncate_message(&operation.message), ..operation }),
            detail,
            observed_at,
            health_of_existing: None,
        };
        Receipt::of(receipt, release)
    }

    /// Returns the operation's message for the detailed report, or `None` if the short status report has all of it.
    #[must_use]
    pub fn long_message(&self) -> Option<LongMessage> {
        let message = &self.operation.as_ref()?.message;
        let count = message.chars().count();
        if count <= RECEIPT_MESSAGE_MAX {
            return None;
        }
        let whole = if count <= OPERATION_MESSAGE_MAX {
            message.clone()
        } else {
            // The end gives the cause, or announces a retry.
            let kept = (OPERATION_MESSAGE_MAX - ELLIPSIS_CHARS) / 2;
            message.chars().take(kept).chain(" … ".chars()).chain(message.chars().skip(count - kept)).collect()
        };
        Some(LongMessage { short: truncate_message(message), whole })
    }

    /// Returns the detailed report, which is the JSON of a [`windlass_protocol::message::Detail`].
    ///
    /// # Errors
    /// Returns the error of the serializer.
    pub fn detail_json(&self) -> serde_json::Result<Vec<u8>> {
        let mut json = Vec::with_capacity((self.resources.count() + self.sync_result.count()) * ENTRY_BYTES);
        json.extend_from_slice(br#"{"resources":"#);
        self.resources.write_json(&mut json)?;
        json.extend_from_slice(br#","syncResult":"#);
        self.sync_result.write_json(&mut json)?;
        if let Some(operation) = &self.operation {
            write_field(&mut json, r#","syncStartedAt":"#, &operation.started_at.rfc3339())?;
        }
        if let Some(message) = self.long_message() {
            write_field(&mut json, r#","syncMessage":"#, &message)?;
        }
        write_field(&mut json, r#","conditions":"#, &self.warnings)?;
        if !self.blockers.is_empty() {
            write_field(&mut json, r#","blockers":"#, &self.blockers)?;
        }
        write_field(&mut json, r#","images":"#, &self.images)?;
        if !self.comparison.is_empty() {
            write_field(&mut json, r#","comparison":"#, &self.comparison)?;
        }
        if !self.resource_facts.is_empty() {
            write_field(&mut json, r#","resourceFacts":"#, &self.resource_facts)?;
        }
        json.push(b'}');
        Ok(json)
    }
}

/// The number of characters kept from the start of a truncated message, where the resource is named.
const HEAD_CHARS: usize = 92;
/// The most characters that are kept from the start for the sake of a long name. The rest fits the announcement of a retry.
const HEAD_CHARS_MAX: usize = 125;
/// The length of " … ".
const ELLIPSIS_CHARS: usize = 3;
/// The number of words at the start of a message in which its object is named.
const NAME_WORDS_MAX: usize = 8;
/// The start of the sentence that announces a retry.
const RETRYING: &str = ". Retrying attempt #";

/// The separator between the summary and the cause in Argo CD's sync failure messages.
const REASON: &str = ", reason: ";
/// The length above which a word is abbreviated. API server errors can quote a whole Pod template as one word.
const WORD_CHARS: usize = 60;
/// The number of characters kept at each end of an abbreviated word.
const VALUE_CHARS: usize = 10;

/// Shortens a message to fit a status report. It keeps the start, which names the resource, and the end, which gives
/// the cause or the next step.
fn truncate_message(text: &str) -> String {
    if text.chars().count() <= RECEIPT_MESSAGE_MAX {
        return text.to_owned();
    }
    // Drop Argo CD's summary, which only repeats the operation phase, but keep its "(dry run)" marker.
    let (head, reason) = text.split_once(REASON).unwrap_or(("", text));
    let before = head.ends_with(DRY_RUN).then_some(DRY_RUN);
    let name = object_name(reason);
    let abbreviate = |word| if Some(word) == name { Cow::Borrowed(word) } else { shortened(word) };
    let words: Vec<Cow<'_, str>> = before.into_iter().chain(reason.split(' ')).map(abbreviate).collect();
    let text = words.join(" ");
    if text.chars().count() <= RECEIPT_MESSAGE_MAX {
        return text;
    }
    let name_end = name.and_then(|name| Some(text.split_once(name)?.0.chars().count() + name.chars().count() + 1));
    let name_end = name_end.unwrap_or_default().min(HEAD_CHARS_MAX);
    let room = RECEIPT_MESSAGE_MAX - ELLIPSIS_CHARS;
    let remedy = remedy(&text, name_end).filter(|remedy| remedy.chars().count() + name_end <= room);
    let head_chars = remedy.as_ref().map_or_else(|| HEAD_CHARS.max(name_end), |remedy| room - remedy.chars().count());
    let head: String = text.chars().take(head_chars).collect();
    // Drop partial words, which are misleading, unless the word is the name.
    let whole = head.rsplit_once(' ').map(|(whole, _)| whole).filter(|whole| whole.chars().count() + 1 >= name_end);
    let head = whole.unwrap_or(&head);
    if let Some(remedy) = remedy {
        return format!("{head} … {remedy}");
    }
    let end: String = text.chars().skip(text.chars().count() - (room - head_chars)).collect();
    // Keep a partial word that ends in a comma, because clients match on `HOOK_STUCK`, which starts with that comma.
    let half = end.split_once(' ').filter(|(half, _)| !half.ends_with(','));
    format!("{head} … {}", half.map_or(&*end, |(_, whole)| whole))
}

/// Returns the first word of a message that has the form of `NAMESPACE/NAME` or of a quoted name.
fn object_name(text: &str) -> Option<&str> {
    let is_plain = |word: &str| word.bytes().all(|byte| byte.is_ascii_alphanumeric() || b"-._/:,'\"".contains(&byte));
    text.split(' ').take(NAME_WORDS_MAX).find(|word| word.contains(['/', '"', '\'']) && is_plain(word))
}

/// Returns the first `windlass` command that a message recommends after its first `skipped` characters, followed by the
/// announcement of a retry. Returns `None` if shortening the message in its middle would keep the command.
fn remedy(text: &str, skipped: usize) -> Option<String> {
    let (before, rest) = text.split_once("`windlass ")?;
    let (arguments, after) = rest.split_once('`')?;
    let start = before.chars().count();
    let is_in_end = text.chars().count() - start < RECEIPT_MESSAGE_MAX - HEAD_CHARS.max(skipped) - ELLIPSIS_CHARS;
    let retry = after.rfind(RETRYING).and_then(|at| after.get(at..)).unwrap_or_default();
    (start >= skipped && !is_in_end).then(|| format!("run `windlass {arguments}`{retry}"))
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
    use windlass_model::status::{HOOK_AWAITED, HOOK_STUCK};

    use super::*;

    #[test]
    fn long_messages_keep_their_end() {
        let long = "ü ".repeat(RECEIPT_MESSAGE_MAX / 2);
        assert_eq!(truncate_message(&long), long);
        let retried = truncate_message(&format!("{long}{RETRYING}2 in 10s."));
        assert!(retried.contains(" … ") && retried.ends_with(&format!("{RETRYING}2 in 10s.")), "{retried}");
        let stuck = truncate_message(&format!("{HOOK_AWAITED} batch/Job/{long}{HOOK_STUCK}"));
        assert!(stuck.starts_with(HOOK_AWAITED) && stuck.ends_with(HOOK_STUCK), "{stuck}");
        for text in [retried, stuck, truncate_message(&format!("{long}more"))] {
            assert!(text.chars().count() <= RECEIPT_MESSAGE_MAX, "{text}");
        }
    }

    #[test]
    fn a_shortened_message_keeps_the_name_and_the_command() {
        let filler = "is protected for a reason that takes many words to explain, and then some more";
        for length in 1..=70 {
            let (name, command) = (format!("argocd/{}", "n".repeat(length)), "`windlass proj trust platform`");
            for end in ["", ", or list it in the annotation windlass.io/hub-objects of AppProject 'platform'"] {
                for retry in [String::new(), format!("{RETRYING}2 in 10s.")] {
                    let short =
                        truncate_message(&format!("ConfigMap {name} {filler}: {filler}: run {command}{end}{retry}"));
                    assert!(short.contains(&name) && short.contains(command) && short.ends_with(&retry), "{short}");
                    assert!(short.chars().count() <= RECEIPT_MESSAGE_MAX, "{short}");
                }
            }
        }
    }

    #[test]
    fn long_values_are_abbreviated_and_the_field_name_is_kept() {
        let template = format!("{{\"labels\":{{\"{}\":null}}}}", "x".repeat(3_000));
        let refused =
            format!("Job.batch \"migrate\" is invalid: spec.template: Invalid value: {template}: field is immutable");
        let expected = "Job.batch \"migrate\" is invalid: spec.template: Invalid value: {\"labels\":…x\":null}}: field is immutable";
        assert_eq!(truncate_message(&refused), expected);
    }
}
