//! Writes audit records for events that are not Raft commands: denied requests, sign-ins, reads of Secrets and changes
//! made through agents.
//!
//! Denials are rate-limited, because a flood of them could otherwise push older records out of the audit log. Denials
//! beyond the limit are only counted. Records are queued here while the hubs have no majority.

use std::{
    borrow::Cow,
    collections::{BTreeMap, VecDeque},
    sync::{Arc, Mutex, MutexGuard, PoisonError, Weak},
    time::{Duration, Instant},
};

use windlass_formats::percent;
use windlass_hub_core::{
    Command,
    audit::{AuditEvent, AuditOutcome},
};
use windlass_hub_state::replica::{CommandError, Replica};
use windlass_model::repository_url::mask_passwords;

/// The maximum number of queued audit records. Further records are only logged and counted.
const WAITING_MAX: usize = 10_000;
/// The maximum number of audit records in one Raft command. Each record can be 20 KB.
const BATCH: usize = 40;
/// How long a request waits for its audit record to be committed. The request then proceeds anyway, so that users can
/// still read Secrets during a hub outage.
const COMMIT_WAIT_MAX: Duration = Duration::from_secs(2);
/// The interval of the background task that retries queued records and summarizes unrecorded denials.
const RETRY_EVERY: Duration = Duration::from_secs(1);
const DENIAL_WINDOW: Duration = Duration::from_secs(600);
/// The number of denials that are recorded per subject within `DENIAL_WINDOW`. Failed sign-ins all share
/// `SHARED_DENIALS_MAX`.
const DENIALS_PER_SUBJECT: u64 = 100;
const SHARED_DENIALS_MAX: u64 = 20;
/// The maximum number of subjects with their own denial quota. Further subjects share the quota for failed sign-ins.
const QUOTAS_MAX: usize = 1_000;
pub(crate) const SIGN_IN: &str = "sign-in";

#[derive(Debug)]
pub(crate) struct AuditRecorder {
    replica: Replica,
    queue: Mutex<AuditQueue>,
    writing: tokio::sync::Mutex<()>,
}

#[derive(Debug, Default)]
struct AuditQueue {
    /// The audit records that are not yet committed, each with the time of its event.
    waiting: VecDeque<(Instant, AuditEvent)>,
    lost: u64,
    /// For each subject, the start of the current rate-limit window and the number of denials in it.
    denials: BTreeMap<String, (Instant, u64)>,
    has_writer_task: bool,
}

impl AuditRecorder {
    pub(crate) fn new(replica: Replica) -> Arc<Self> {
        Arc::new(Self { replica, queue: Mutex::default(), writing: tokio::sync::Mutex::default() })
    }

    /// Queues an audit record without waiting for it to be committed.
    pub(crate) fn enqueue(self: &Arc<Self>, mut deed: AuditEvent) {
        // A request's path contains a repository's URL in encoded form.
        for text in [&mut deed.object, &mut deed.detail] {
            if let Cow::Owned(masked) = mask_passwords(&percent::decode(text)) {
                *text = masked;
            }
        }
        let mut queue = self.queue();
        queue.offer(deed.sanitized(), Instant::now());
        if !std::mem::replace(&mut queue.has_writer_task, true) {
            tokio::spawn(write_in_background(Arc::downgrade(self)));
        }
    }

    pub(crate) async fn record(self: &Arc<Self>, deed: AuditEvent) {
        self.enqueue(deed);
        self.flush().await;
    }

    /// Waits up to `COMMIT_WAIT_MAX` for the queued audit records to be committed.
    pub(crate) async fn flush(self: &Arc<Self>) {
        let recorder = Arc::clone(self);
        // Write in a separate task: a write that is cancelled halfway would be repeated and duplicate its records.
        let writing = tokio::spawn(async move { recorder.write().await });
        let _ = tokio::time::timeout(COMMIT_WAIT_MAX, writing).await;
    }

    async fn write(&self) {
        let Ok(_alone) = tokio::time::timeout(COMMIT_WAIT_MAX, self.writing.lock()).await else { return };
        for _ in 0..WAITING_MAX / BATCH {
            let deeds: Vec<AuditEvent> = self.queue().waiting.iter().take(BATCH).map(with_delay_noted).collect();
            let count = deeds.len();
            if count == 0 {
                return;
            }
            match self.replica.propose("hub", "audit", Vec::new(), Command::Audit { deeds }).await {
                // The command is rejected while some hubs are too old to keep an audit log, so a retry would not help.
                Ok(_) | Err(CommandError::Rejected(_) | CommandError::Encoding(_)) => {
                    drop(self.queue().waiting.drain(..count))
                }
                Err(CommandError::Unavailable(_) | CommandError::Random) => return,
            }
        }
    }

    fn queue(&self) -> MutexGuard<'_, AuditQueue> {
        self.queue.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// Returns the audit event with its queueing delay, if significant, added to the detail. A record's timestamp is the
/// time of writing, not of the event.
fn with_delay_noted((at, deed): &(Instant, AuditEvent)) -> AuditEvent {
    let waited = at.elapsed();
    if waited <= COMMIT_WAIT_MAX {
        return deed.clone();
    }
    let detail =
        format!("(the event happened {} s before this audit record was written) {}", waited.as_secs(), deed.detail);
    AuditEvent { detail: detail.trim_end().to_owned(), ..deed.clone() }
}

/// Writes queued audit records in the background until the queue is empty and all rate-limit windows have ended.
async fn write_in_background(recorder: Weak<AuditRecorder>) {
    while let Some(recorder) = recorder.upgrade() {
        recorder.write().await;
        if !recorder.queue().queue_summaries(Instant::now()) {
            return;
        }
        drop(recorder);
        tokio::time::sleep(RETRY_EVERY).await;
    }
}

impl AuditQueue {
    fn offer(&mut self, deed: AuditEvent, now: Instant) {
        if deed.verdict == AuditOutcome::Denied {
            let has_own =
                deed.verb != SIGN_IN && (self.denials.len() < QUOTAS_MAX || self.denials.contains_key(&deed.subject));
            let subject = if has_own { deed.subject.as_str() } else { "" };
            let (_, count) = self.denials.entry(subject.to_owned()).or_insert((now, 0));
            *count += 1;
            if *count > denial_quota(subject) {
                return;
            }
        }
        let AuditEvent { subject, address, verb, object, verdict, detail } = &deed;
        tracing::info!(subject, address, verb, object, ?verdict, detail, "audit");
        if self.waiting.len() < WAITING_MAX {
            self.waiting.push_back((now, deed));
        } else {
            self.lost += 1;
        }
    }

    /// Queues summary records for events that were only counted. Returns whether records or open rate-limit windows
    /// remain.
    fn queue_summaries(&mut self, now: Instant) -> bool {
        let sum = |subject: &str, verdict, detail| {
            (
                now,
                AuditEvent {
                    subject: subject.to_owned(),
                    address: String::new(),
                    verb: "more".to_owned(),
                    object: String::new(),
                    verdict,
                    detail,
                },
            )
        };
        if self.waiting.is_empty() {
            for (subject, (_, count)) in
                self.denials.extract_if(.., |_, (since, _)| now.duration_since(*since) >= DENIAL_WINDOW)
            {
                let more = count.saturating_sub(denial_quota(&subject));
                self.waiting.extend((more > 0).then(|| {
                    sum(
                        &subject,
                        AuditOutcome::Denied,
                        format!("{more} more denied requests were not recorded individually in the audit log"),
                    )
                }));
            }
            let lost = std::mem::take(&mut self.lost);
            let detail = format!(
                "{lost} requests are missing from the audit log because the hubs had no majority; see the log \
                     of the hub that served them"
            );
            self.waiting.extend((lost > 0).then(|| sum("hub", AuditOutcome::Allowed, detail)));
        }
        self.has_writer_task = !self.waiting.is_empty() || !self.denials.is_empty();
        self.has_writer_task
    }
}

const fn denial_quota(subject: &str) -> u64 {
    if subject.is_empty() { SHARED_DENIALS_MAX } else { DENIALS_PER_SUBJECT }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn denials_beyond_the_quota_are_only_counted() {
        let (mut queue, start) = (AuditQueue::default(), Instant::now());
        let refusal = |subject: String, verb: &str| AuditEvent {
            subject,
            address: String::new(),
            verb: verb.to_owned(),
            object: String::new(),
            verdict: AuditOutcome::Denied,
            detail: String::new(),
        };
        for number in 0..500 {
            queue.offer(refusal("ann".to_owned(), "get"), start);
            queue.offer(refusal(format!("guess-{number}"), SIGN_IN), start);
        }
        queue.offer(refusal("bob".to_owned(), "get"), start);
        assert_eq!(queue.waiting.drain(..).count(), 121);
        assert!(queue.queue_summaries(start + DENIAL_WINDOW));
        let sums: Vec<String> = queue
            .waiting
            .drain(..)
            .map(|(_, event)| format!("{}: {}", event.subject, event.detail.split(' ').next().unwrap()))
            .collect();
        assert_eq!(sums, [": 480", "ann: 400"]);
        assert!(!queue.queue_summaries(start + DENIAL_WINDOW));
    }
}
