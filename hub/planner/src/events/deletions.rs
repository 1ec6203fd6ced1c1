//! Finds the resources that finished syncs have deleted. Only an agent's detailed report lists them, with their causes.

use std::collections::VecDeque;

use serde::Deserialize;
use windlass_decide::status::{event_messages, event_objects::EventDraft};
use windlass_formats::time::Millis;
use windlass_hub_core::{Change, ObjectKey, State, status::reported_start};
use windlass_hub_state::blobs::Bundles;
use windlass_model::{application_status::ApplicationStatus, ids::StateRevision};
use windlass_protocol::message::SyncResultResource;

use super::{BATCH_EVENTS, PENDING_MAX};

/// The maximum number of attempts to read one sync's report, which this hub may not have fetched yet.
const ATTEMPTS_MAX: u8 = 5;
/// The field that a report has for each deleted resource.
const CAUSE_FIELD: &str = "\"deletionCause\":";

/// The finished syncs whose reports have not been read.
#[derive(Debug, Default)]
pub(super) struct FinishedSyncs(VecDeque<FinishedSync>);

#[derive(Debug)]
struct FinishedSync {
    application: ObjectKey,
    uid: String,
    revision: StateRevision,
    /// The start time that the agent has reported.
    started_at: String,
    attempts: u8,
}

/// The fields of a detailed report that describe the last sync.
#[derive(Default, Deserialize)]
#[serde(rename_all = "camelCase", default)]
struct ReportedSync {
    sync_result: Vec<SyncResultResource>,
    sync_started_at: String,
}

impl FinishedSyncs {
    pub(super) fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// Returns whether there is room for a sync of the changed Application, and its report may list a deletion.
    pub(super) fn may_add_deletions(&self, state: &State, bundles: &Bundles, change: &Change) -> bool {
        let digest = state.assignment(&change.key.name).and_then(|record| record.receipt.as_ref()?.detail);
        let lacks_causes = |detail: &[u8]| std::str::from_utf8(detail).is_ok_and(|text| !text.contains(CAUSE_FIELD));
        self.0.len() < PENDING_MAX
            && digest.is_some_and(|digest| !bundles.cached_detail(&digest).is_some_and(|detail| lacks_causes(&detail)))
    }

    /// Queues the sync that a change of an Application has finished.
    pub(super) fn add(&mut self, change: &Change) {
        if self.0.len() < PENDING_MAX {
            let value = change.object.brief_status();
            let started_at = reported_start(ApplicationStatus::of(&value).operation_state()).to_owned();
            let (application, uid) = (change.key.clone(), change.object.uid.clone());
            self.0.push_back(FinishedSync { application, uid, revision: change.revision, started_at, attempts: 0 });
        }
    }

    /// Reads the reports of the oldest [`BATCH_EVENTS`] syncs, and returns the Events about their deletions.
    pub(super) async fn deletion_events(&mut self, state: &State, bundles: &Bundles, now: Millis) -> Vec<EventDraft> {
        let mut events = Vec::new();
        for _ in 0..self.0.len().min(BATCH_EVENTS) {
            let Some(sync) = self.0.pop_front() else { break };
            let assignment = state.assignment(&sync.application.name).filter(|record| record.uid == sync.uid);
            let Some(digest) = assignment.and_then(|record| record.receipt.as_ref()?.detail) else { continue };
            let bundles = bundles.clone();
            let read = move || serde_json::from_str::<ReportedSync>(&bundles.detail_text(&digest)?).ok();
            match tokio::task::spawn_blocking(read).await.ok().flatten() {
                Some(report) if report.sync_started_at == sync.started_at => {
                    let event = |it| EventDraft::new(&sync.application, &sync.uid, sync.revision, it, now);
                    events.extend(event_messages::of_deletions(&report.sync_result).into_iter().map(event));
                }
                None if sync.attempts + 1 < ATTEMPTS_MAX => {
                    self.0.push_back(FinishedSync { attempts: sync.attempts + 1, ..sync });
                }
                // A later sync has replaced the result, or the report is lost.
                Some(_) | None => {}
            }
        }
        events
    }
}
