//! Brings into the audit what is no command of its own: refusals, sign-ins, reads of Secrets, what agents are told to do.
//!
//! Refusals are rationed, or anybody could push older records out by knocking; those beyond a ration are counted. Without a majority of
//! the hubs, records wait here.

use std::{
    collections::{BTreeMap, VecDeque},
    sync::{Arc, Mutex, MutexGuard, PoisonError, Weak},
    time::{Duration, Instant},
};

use windlass_hub_core::{
    Command,
    audit::{Deed, Verdict},
};
use windlass_hub_state::replica::{CommandError, Replica};

/// Records that wait; of more, only the number is recorded.
const WAITING_MAX: usize = 10_000;
/// Records in one command: each may take 20 KB.
const BATCH: usize = 40;
/// A request waits so long for its record, and is answered all the same: people need their Secrets most when hubs are down.
const PATIENCE: Duration = Duration::from_secs(2);
/// While records wait for a majority, or refusals are counted.
const RETRY_EVERY: Duration = Duration::from_secs(1);
const RATION_TIME: Duration = Duration::from_secs(600);
/// Refusals of one subject in that time, and of all who could not sign in together.
const RATION: u64 = 100;
const STRANGERS_RATION: u64 = 20;
/// Subjects with a ration of their own; more share that of strangers.
const RATIONS_MAX: usize = 1_000;
pub(crate) const SIGN_IN: &str = "sign-in";

#[derive(Debug)]
pub(crate) struct Recorder {
    replica: Replica,
    queue: Mutex<Queue>,
    writing: tokio::sync::Mutex<()>,
}

#[derive(Debug, Default)]
struct Queue {
    /// Each with the time at which it happened.
    waiting: VecDeque<(Instant, Deed)>,
    lost: u64,
    /// By subject: since when refusals are counted, and how many there were.
    refusals: BTreeMap<String, (Instant, u64)>,
    is_tended: bool,
}

impl Recorder {
    pub(crate) fn new(replica: Replica) -> Arc<Self> {
        Arc::new(Self { replica, queue: Mutex::default(), writing: tokio::sync::Mutex::default() })
    }

    /// Without waiting for it.
    pub(crate) fn note(self: &Arc<Self>, deed: Deed) {
        let mut queue = self.queue();
        queue.offer(deed.bounded(), Instant::now());
        if !std::mem::replace(&mut queue.is_tended, true) {
            tokio::spawn(tend(Arc::downgrade(self)));
        }
    }

    pub(crate) async fn record(self: &Arc<Self>, deed: Deed) {
        self.note(deed);
        self.settle().await;
    }

    /// Waits a while until what was noted is in the state.
    pub(crate) async fn settle(self: &Arc<Self>) {
        let recorder = Arc::clone(self);
        // A task of its own: a write that is given up half-way would be made twice.
        let writing = tokio::spawn(async move { recorder.write().await });
        let _ = tokio::time::timeout(PATIENCE, writing).await;
    }

    async fn write(&self) {
        let Ok(_alone) = tokio::time::timeout(PATIENCE, self.writing.lock()).await else { return };
        for _ in 0..WAITING_MAX / BATCH {
            let deeds: Vec<Deed> = self.queue().waiting.iter().take(BATCH).map(dated).collect();
            let count = deeds.len();
            if count == 0 {
                return;
            }
            match self.replica.propose("hub", "audit", Vec::new(), Command::Audit { deeds }).await {
                // Refused while the group has hubs that keep no audit.
                Ok(_) | Err(CommandError::Rejected(_) | CommandError::Encoding(_)) => {
                    drop(self.queue().waiting.drain(..count))
                }
                Err(CommandError::Unavailable(_) | CommandError::Random) => return,
            }
        }
    }

    fn queue(&self) -> MutexGuard<'_, Queue> {
        self.queue.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// A record has the time at which it is written: one that had to wait says for how long.
fn dated((at, deed): &(Instant, Deed)) -> Deed {
    let waited = at.elapsed();
    if waited <= PATIENCE {
        return deed.clone();
    }
    let detail = format!("({} s before this record) {}", waited.as_secs(), deed.detail);
    Deed { detail: detail.trim_end().to_owned(), ..deed.clone() }
}

/// Runs while anything waits or is counted.
async fn tend(recorder: Weak<Recorder>) {
    while let Some(recorder) = recorder.upgrade() {
        recorder.write().await;
        if !recorder.queue().sum_up(Instant::now()) {
            return;
        }
        drop(recorder);
        tokio::time::sleep(RETRY_EVERY).await;
    }
}

impl Queue {
    fn offer(&mut self, deed: Deed, now: Instant) {
        if deed.verdict == Verdict::Denied {
            let has_own = deed.verb != SIGN_IN
                && (self.refusals.len() < RATIONS_MAX || self.refusals.contains_key(&deed.subject));
            let subject = if has_own { deed.subject.as_str() } else { "" };
            let (_, count) = self.refusals.entry(subject.to_owned()).or_insert((now, 0));
            *count += 1;
            if *count > ration(subject) {
                return;
            }
        }
        let Deed { subject, address, verb, object, verdict, detail } = &deed;
        tracing::info!(subject, address, verb, object, ?verdict, detail, "audit");
        if self.waiting.len() < WAITING_MAX {
            self.waiting.push_back((now, deed));
        } else {
            self.lost += 1;
        }
    }

    /// Makes records of what was only counted; says whether anything is left to do.
    fn sum_up(&mut self, now: Instant) -> bool {
        let sum = |subject: &str, verdict, detail| {
            (
                now,
                Deed {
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
                self.refusals.extract_if(.., |_, (since, _)| now.duration_since(*since) >= RATION_TIME)
            {
                let more = count.saturating_sub(ration(&subject));
                self.waiting
                    .extend((more > 0).then(|| sum(&subject, Verdict::Denied, format!("{more} more refusals"))));
            }
            let lost = std::mem::take(&mut self.lost);
            let detail = format!("{lost} requests stand only in the log of a hub that had no majority");
            self.waiting.extend((lost > 0).then(|| sum("hub", Verdict::Allowed, detail)));
        }
        self.is_tended = !self.waiting.is_empty() || !self.refusals.is_empty();
        self.is_tended
    }
}

const fn ration(subject: &str) -> u64 {
    if subject.is_empty() { STRANGERS_RATION } else { RATION }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn refusals_beyond_a_ration_are_counted() {
        let (mut queue, start) = (Queue::default(), Instant::now());
        let refusal = |subject: String, verb: &str| Deed {
            subject,
            address: String::new(),
            verb: verb.to_owned(),
            object: String::new(),
            verdict: Verdict::Denied,
            detail: String::new(),
        };
        for number in 0..500 {
            queue.offer(refusal("ann".to_owned(), "get"), start);
            queue.offer(refusal(format!("guess-{number}"), SIGN_IN), start);
        }
        queue.offer(refusal("bob".to_owned(), "get"), start);
        assert_eq!(queue.waiting.drain(..).count(), 121);
        assert!(queue.sum_up(start + RATION_TIME));
        let sums: Vec<String> =
            queue.waiting.drain(..).map(|(_, deed)| format!("{}: {}", deed.subject, deed.detail)).collect();
        assert_eq!(sums, [": 480 more refusals", "ann: 400 more refusals"]);
        assert!(!queue.sum_up(start + RATION_TIME));
    }
}
