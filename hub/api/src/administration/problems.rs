//! The problems of the hubs, as `hub status`, `hub operator-key` and the web UI receive them.

use std::time::Duration;

use bytes::Bytes;
use futures::stream::{self, Stream};
use serde_json::{Value, json};
use windlass_decide::hubs::fitness::{HubProblem, ProblemReason};

use crate::server::{context::ApiContext, response};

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

    /// Returns the `HUB` watch event with the problems that every view of the web UI shows.
    fn banner_event(&self) -> Value {
        let mut object = json!({"problems": self.critical_problems()});
        if let Some(held) = self.fitness.problems().iter().find(|it| it.reason == ProblemReason::HeldApplications) {
            response::put(&mut object, "held", json!(held));
        }
        json!({"type": "HUB", "object": object})
    }

    /// Returns a stream of `HUB` watch events: one immediately, and one whenever those problems change.
    pub(crate) fn follow_problems(self) -> impl Stream<Item = Bytes> + Send {
        stream::unfold((self, Value::Null), |(context, sent): (Self, Value)| async move {
            let mut event = context.banner_event();
            while sent == event {
                tokio::time::sleep(CHECK_PERIOD).await;
                event = context.banner_event();
            }
            Some((Bytes::from(format!("{event}\n")), (context, event)))
        })
    }
}
