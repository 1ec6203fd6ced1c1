//! The problems of the hubs, as `hub status`, `hub operator-key` and the web UI receive them.

use std::time::Duration;

use bytes::Bytes;
use futures::stream::{self, Stream};
use serde_json::json;
use windlass_decide::fitness::{HubProblem, ProblemReason};

use crate::server::context::ApiContext;

/// The interval at which the problems are checked for a client that watches them.
const CHECK_PERIOD: Duration = Duration::from_secs(1);

impl ApiContext {
    /// Returns the problems that make `hub status` fail without `--strict`.
    pub(crate) fn critical_problems(&self) -> Vec<HubProblem> {
        let this = self.replica.raft().identity().node;
        self.fitness.problems().into_iter().filter(|problem| problem.is_critical_for(this)).collect()
    }

    pub(crate) fn key_file_problems(&self) -> Vec<HubProblem> {
        self.fitness.problems().into_iter().filter(|problem| problem.reason == ProblemReason::OperatorKeyFile).collect()
    }

    /// Returns a stream of `HUB` watch events: one immediately, and one whenever the critical problems change.
    pub(crate) fn follow_problems(self) -> impl Stream<Item = Bytes> + Send {
        stream::unfold((self, None), |(context, sent): (Self, Option<Vec<HubProblem>>)| async move {
            let mut problems = context.critical_problems();
            while sent.as_ref() == Some(&problems) {
                tokio::time::sleep(CHECK_PERIOD).await;
                problems = context.critical_problems();
            }
            let event = json!({"type": "HUB", "object": {"problems": problems}});
            Some((Bytes::from(format!("{event}\n")), (context, Some(problems))))
        })
    }
}
