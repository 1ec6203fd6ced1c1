//! Problems of the hubs that need an operator: a lost majority, and operator key files that would not let a hub start again.
//!
//! `hub status`, `hub operator-key` and the web UI all show this one list.

use std::time::Duration;

use bytes::Bytes;
use futures::stream::{self, Stream};
use serde::Serialize;
use serde_json::json;
use windlass_hub_state::sealing::KeyFileProblem;
use windlass_raft::Majority;

use crate::server::context::ApiContext;

/// Time between two checks for a client that follows the problems.
const CHECK_PERIOD: Duration = Duration::from_secs(1);

/// The message of a lost majority, also the body of `/readyz`.
pub(crate) const MAJORITY_LOST: &str = "this hub cannot reach a majority of the voting hubs: writes fail, nothing new is \
    deployed, and the data that it serves is stale. Start the stopped hubs or repair the network between them (`windlass hub \
    members`). If they are lost for good, run `windlass admin backup` on this hub and restore that backup";

/// One problem of one hub.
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
}

impl ApiContext {
    /// Returns the current problems. It reads no file and sends no request.
    pub(crate) fn problems(&self) -> Vec<HubProblem> {
        let raft = self.replica.raft();
        let lost = (raft.majority() == Majority::Lost).then(|| HubProblem {
            reason: ProblemReason::MajorityLost,
            node: raft.identity().node,
            message: MAJORITY_LOST.to_owned(),
        });
        lost.into_iter().chain(self.key_file_problems()).collect()
    }

    /// Returns the problems of key files: this hub's as it was last read, and those of other hubs as they have reported them.
    pub(crate) fn key_file_problems(&self) -> Vec<HubProblem> {
        let (state, this) = (self.replica.state(), self.replica.raft().identity().node);
        let sealing = state.group_key().map(|key| key.id).or_else(|| self.sealer.key_id().ok());
        let Some(sealing) = sealing else { return Vec::new() };
        let own = self.sealer.file_problem(sealing, state.held_keys(this).map(|keys| keys.disk));
        let others = state.hubs().filter(|(node, _)| *node != this).filter_map(|(node, _)| {
            let keys = state.held_keys(node)?;
            Some((node, KeyFileProblem::find(&keys.held, sealing, Some(keys.disk))?))
        });
        let describe = |(node, problem): (u64, KeyFileProblem)| HubProblem {
            reason: ProblemReason::OperatorKeyFile,
            node,
            message: format!("hub {node}: {problem}"),
        };
        own.map(|problem| (this, problem)).into_iter().chain(others).map(describe).collect()
    }

    /// Returns watch events of the type `HUB`: one at once, and one whenever the problems change.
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
