//! Remembers recent requests, so that a retried request gets its original response and is not applied twice.

use std::sync::Arc;

use windlass_formats::time::Millis;

use super::applications::sets::application_key_in;
use crate::{
    command::{Command, Envelope, REQUEST_MEMORY, REQUESTS_MAX, Rejection, Reply},
    feature::Feature,
    state::{ObjectKey, RequestRecord, State},
};

impl State {
    /// Returns the original response if this request has been applied before.
    pub(super) fn remembered_result(&self, envelope: &Envelope) -> Option<Result<Reply, Rejection>> {
        let known = self.requests.get(&envelope.request)?;
        Some(known.result.clone().map(|reply| match reply.bodies.is_empty() {
            true => Reply { bodies: self.bodies(&envelope.command), ..reply },
            false => reply,
        }))
    }

    /// Returns the current JSON of each object that a command wrote, or an empty string for an object that no longer
    /// exists.
    pub(super) fn bodies(&self, command: &Command) -> Vec<String> {
        let body =
            |key: &ObjectKey| self.object(key).map(|record| record.body.serialized().to_owned()).unwrap_or_default();
        match command {
            Command::Write { writes } => writes.iter().map(|write| body(write.key())).collect(),
            Command::Undelete { set, applications, .. } => {
                applications.iter().map(|one| body(&application_key_in(set, &one.name))).collect()
            }
            Command::Bootstrap { .. }
            | Command::Tick { .. }
            | Command::RaiseVersion { .. }
            | Command::SetControlNamespace { .. }
            | Command::AddToken { .. }
            | Command::RedeemToken { .. }
            | Command::Fleet { .. }
            | Command::AirGap { .. }
            | Command::Deletion { .. }
            | Command::Freeze { .. }
            | Command::Hold { .. }
            | Command::RenewCertificate { .. }
            | Command::Reserved7
            | Command::Reserved8
            | Command::Operate { .. }
            | Command::RefuseOperation { .. }
            | Command::Refreshed { .. }
            | Command::Receipts { .. }
            | Command::AddHubToken { .. }
            | Command::AdmitHub { .. }
            | Command::AnnounceHub { .. }
            | Command::RemoveHub { .. }
            | Command::SetTrust { .. }
            | Command::StateHash { .. }
            | Command::Restored { .. }
            | Command::Batch { .. }
            | Command::Withdraw { .. }
            | Command::KeepParent { .. }
            | Command::AssignPart { .. }
            | Command::FollowPart { .. }
            | Command::StoreAuthors { .. }
            | Command::Stage { .. }
            | Command::Activate { .. }
            | Command::Proceed { .. }
            | Command::Tried { .. }
            | Command::AdvanceRevisions { .. }
            | Command::Rerendered { .. }
            | Command::PluginRun { .. }
            | Command::PluginRunWithRemotes { .. }
            | Command::Dependencies { .. }
            | Command::StageTransition { .. }
            | Command::Transition { .. }
            | Command::ContinueTransition { .. }
            | Command::Notifications { .. }
            | Command::Silence { .. }
            | Command::Clock { .. }
            | Command::Begin { .. }
            | Command::Advance { .. }
            | Command::ReportKeys { .. }
            | Command::ChangeKey { .. }
            | Command::Reseal { .. }
            | Command::Opening { .. }
            | Command::Closed { .. }
            | Command::Compared { .. }
            | Command::Join { .. }
            | Command::Audit { .. } => Vec::new(),
        }
    }

    pub(super) fn remember_result(&mut self, envelope: &Envelope, result: &Result<Reply, Rejection>) {
        let at = self.meta.now;
        let result = match result {
            // Drop the bodies: ten minutes of writes could use more memory than the objects themselves.
            Ok(reply) if self.has(Feature::ShortAnswers) => {
                Ok(Reply { bodies: Vec::new(), cluster: reply.cluster.clone(), ..*reply })
            }
            other => other.clone(),
        };
        self.requests.insert_mut(envelope.request, Arc::new(RequestRecord { at, result }));
        self.requests_by_time.insert_mut((at, envelope.request), Arc::new(()));
        let forget_before = Millis(at.0.saturating_sub(REQUEST_MEMORY.0));
        while let Some(((time, request), _)) = self.requests_by_time.first() {
            if *time >= forget_before && self.requests_by_time.size() <= REQUESTS_MAX {
                break;
            }
            let (time, request) = (*time, *request);
            self.requests.remove_mut(&request);
            self.requests_by_time.remove_mut(&(time, request));
        }
    }
}
