//! Problems of the hubs that need an operator's attention: a lost majority, operator key files that would prevent a
//! hub from restarting, and a custom TLS certificate that cannot be reloaded.
//!
//! `hub status`, `hub operator-key` and the web UI all show this list.

use std::time::Duration;

use bytes::Bytes;
use futures::stream::{self, Stream};
use serde::Serialize;
use serde_json::json;
use windlass_hub_state::sealing::KeyFileProblem;
use windlass_raft::Majority;

use crate::server::context::ApiContext;

/// The interval at which the problems are checked for a client that watches them.
const CHECK_PERIOD: Duration = Duration::from_secs(1);

/// The message for a lost Raft majority. It is also the body of `/readyz` in that case.
pub(crate) const MAJORITY_LOST: &str = "this hub cannot reach a majority of the voting hubs: writes fail, nothing \
     new is deployed, and the data that it serves is stale. Start the stopped hubs or repair the network between \
     them (`windlass hub members`). If the other hubs are lost for good, run `windlass-hub recover` on this hub's \
     machine or in its Pod. That command checks the other hubs, and changes nothing without a confirmation";

/// The state version from which a hub stores the previous operator key itself while its disk needs that key.
const KEEPS_PREVIOUS_KEY: u32 = 7;

/// A problem of one hub that needs an operator's attention.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub(crate) struct HubProblem {
    reason: ProblemReason,
    node: u64,
    /// The cause and the next step.
    message: String,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize)]
enum ProblemReason {
    MajorityLost,
    OperatorKeyFile,
    TlsCertificate,
}

impl ApiContext {
    /// Returns the current problems of the hubs, without reading a file or sending a request.
    pub(crate) fn problems(&self) -> Vec<HubProblem> {
        let raft = self.replica.raft();
        let lost = (raft.majority() == Majority::Lost).then(|| HubProblem {
            reason: ProblemReason::MajorityLost,
            node: raft.identity().node,
            message: MAJORITY_LOST.to_owned(),
        });
        let certificate = self.backend.certificate_problem().map(|problem| {
            let node = raft.identity().node;
            HubProblem { reason: ProblemReason::TlsCertificate, node, message: format!("hub {node}: {problem}") }
        });
        lost.into_iter().chain(self.key_file_problems()).chain(certificate).collect()
    }

    /// Returns the problems with operator key files. It uses this hub's file as last read, and the keys that the other
    /// hubs have reported.
    pub(crate) fn key_file_problems(&self) -> Vec<HubProblem> {
        let (state, this) = (self.replica.state(), self.replica.raft().identity().node);
        let sealing = state.group_key().map(|key| key.id).or_else(|| self.sealer.key_id().ok());
        let Some(sealing) = sealing else { return Vec::new() };
        let own = self.sealer.file_problem(sealing);
        let others = state.hubs().filter(|(node, _)| *node != this).filter_map(|(node, hub)| {
            let keys = state.held_keys(node)?;
            let disk = (hub.state_version < KEEPS_PREVIOUS_KEY).then_some(keys.disk);
            Some((node, KeyFileProblem::find(&keys.held, sealing, disk)?))
        });
        let describe = |(node, problem): (u64, KeyFileProblem)| HubProblem {
            reason: ProblemReason::OperatorKeyFile,
            node,
            message: format!("hub {node}: {problem}"),
        };
        own.map(|problem| (this, problem)).into_iter().chain(others).map(describe).collect()
    }

    /// Returns a stream of `HUB` watch events: one immediately, and one whenever the list of problems changes.
    pub(crate) fn follow_problems(self) -> impl Stream<Item = Bytes> + Send {
        stream::unfold((self, None), |(context, sent): (Self, Option<Vec<HubProblem>>)| async move {
            let mut problems = context.problems();
            while sent.as_ref() == Some(&problems) {
                tokio::time::sleep(CHECK_PERIOD).await;
                problems = context.problems();
            }
            let event = json!({"type": "HUB", "object": {"problems": problems}});
            Some((Bytes::from(format!("{event}\n")), (context, Some(problems))))
        })
    }
}
