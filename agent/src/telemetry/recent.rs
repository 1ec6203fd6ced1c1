//! Keeps the agent's latest log records in memory, so that a support bundle has them wherever the log itself goes.

use std::{
    collections::VecDeque,
    fmt,
    sync::{Mutex, PoisonError},
};

use tracing::{Event, Level, Subscriber, field::Field};
use tracing_subscriber::{Layer, layer::Context};
use windlass_formats::printable;

use crate::clock;

/// The number of records that are kept, and the length of each. Together they use about 300 KiB at most.
const RECORDS_MAX: usize = 300;
const RECORD_CHARS_MAX: usize = 1000;

static RECORDS: Mutex<VecDeque<String>> = Mutex::new(VecDeque::new());

/// The log layer that keeps the records.
pub(super) struct RecentRecords;

impl<S: Subscriber> Layer<S> for RecentRecords {
    fn on_event(&self, event: &Event<'_>, _: Context<'_, S>) {
        let (level, target) = (*event.metadata().level(), event.metadata().target());
        // Libraries and debug records may quote requests, with their credentials.
        if level > Level::INFO || !target.starts_with("windlass_") {
            return;
        }
        let mut line = format!("{} {level}", clock::wall().rfc3339());
        event.record(&mut |field: &Field, value: &dyn fmt::Debug| match field.name() {
            "message" => line.push_str(&format!(" {value:?}")),
            name => line.push_str(&format!(" {name}={value:?}")),
        });
        let line = shorten(&printable::escaped(&line));
        let mut records = RECORDS.lock().unwrap_or_else(PoisonError::into_inner);
        if records.len() >= RECORDS_MAX {
            records.pop_front();
        }
        records.push_back(line);
    }
}

/// Cuts a record between two words, because the rest of a URL shows whether its start is a login that must be masked.
fn shorten(line: &str) -> String {
    let Some((end, _)) = line.char_indices().nth(RECORD_CHARS_MAX) else { return line.to_owned() };
    let words = line.get(..end).and_then(|start| start.rsplit_once(' ')).map_or("", |(words, _)| words);
    format!("{words} ...")
}

/// Returns the latest log records of this process, oldest first.
pub(crate) fn recent_records() -> Vec<String> {
    RECORDS.lock().unwrap_or_else(PoisonError::into_inner).iter().cloned().collect()
}

#[cfg(test)]
mod tests {
    use tracing_subscriber::layer::SubscriberExt as _;

    use super::*;

    #[test]
    fn only_the_latest_records_of_windlass_are_kept() {
        tracing::subscriber::with_default(tracing_subscriber::registry().with(RecentRecords), || {
            for number in 0..=RECORDS_MAX {
                tracing::info!(number, "counted");
            }
            tracing::debug!("a detail");
            tracing::warn!(target: "kube_client", "a request");
            tracing::warn!("long https://user:{}@host", "x".repeat(RECORD_CHARS_MAX));
        });
        let records = recent_records();
        assert_eq!(records.len(), RECORDS_MAX);
        assert!(records[0].ends_with(" INFO counted number=2"), "{}", records[0]);
        assert!(records[RECORDS_MAX - 1].ends_with(" WARN long ..."), "{}", records[RECORDS_MAX - 1]);
    }
}
