//! Asks agents whether they are still there, without delaying the passes of the rollout controller.

use std::{collections::BTreeSet, future::pending, sync::Arc};

use futures::future::BoxFuture;
use tokio::task::JoinSet;
use windlass_formats::time::Millis;

/// The function that asks the agent of the Cluster with a UID, and returns whether it has answered.
pub type RollCall = Arc<dyn Fn(String) -> BoxFuture<'static, bool> + Send + Sync>;

/// The questions that have not been answered yet, at most one for each cluster.
#[derive(Default)]
pub(super) struct Calls {
    asked: BTreeSet<String>,
    running: JoinSet<(String, Millis, bool)>,
}

impl Calls {
    pub(super) fn ask(&mut self, is_there: &RollCall, clusters: BTreeSet<String>, now: Millis) {
        for cluster in clusters {
            if self.asked.insert(cluster.clone()) {
                let answer = is_there(cluster.clone());
                self.running.spawn(async move { (cluster, now, answer.await) });
            }
        }
    }

    /// Waits for an answer, and returns all that have arrived, each with the time of its question. Cancel-safe.
    pub(super) async fn next_answers(&mut self) -> Vec<(String, Millis)> {
        let mut answers = Vec::new();
        while answers.is_empty() {
            let Some(first) = self.running.join_next().await else { return pending().await };
            let ended = std::iter::once(first).chain(std::iter::from_fn(|| self.running.try_join_next()));
            for (cluster, asked_at, has_answered) in ended.flatten() {
                self.asked.remove(&cluster);
                if has_answered {
                    answers.push((cluster, asked_at));
                }
            }
        }
        answers
    }
}
