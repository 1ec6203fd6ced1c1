//! Runs the rollout controller on the Raft leader. It is separate from the planner, so that a slow render cannot delay
//! a rollback or a user's decision.
//!
//! A pass reads the state, the planner's renders, the results of its own comparisons and renders, and the time. Each of
//! them starts a pass, except the time while nothing waits for it, and statuses while no Application is gated or held.

mod pace;
mod roll_call;

use std::{collections::BTreeSet, time::Duration};

use futures::{StreamExt as _, stream};
use tokio::{sync::watch::Receiver, task::JoinSet, time::Instant};
use tokio_util::sync::CancellationToken;
use windlass_decide::{
    planner::{Renders, timers::awaits_time},
    rollouts::{Controller, HealthQuestion, JoinWork, Work},
};
use windlass_hub_core::{
    Command, ObjectKey,
    rollouts::{JoinRender, RolloutId},
};
use windlass_hub_state::{
    calendar::CronCalendar,
    replica::Replica,
    wake::{FALLBACK, Input, Wakeup},
};
use windlass_model::ids::NamespacedName;
use windlass_rollout::{Comparison, KeptFields};

use self::pace::{PassPace, REST_MIN};
use crate::{joins::JoinRenderer, rendering::Renderer};

use self::roll_call::Calls;
pub use self::roll_call::RollCall;

/// The delay before a pass is repeated if its commands were not applied, or if it ended abnormally.
const RETRY: Duration = Duration::from_secs(1);
/// The maximum number of scopes whose transitions are being proposed at the same time.
const SCOPES_IN_FLIGHT: usize = 32;
/// The maximum number of comparisons whose manifests are in memory at the same time.
const COMPARISONS_IN_FLIGHT: usize = 4;
/// The time after which the next pass runs, although more bundles must be read for their images.
const IMAGE_READING_MAX: Duration = Duration::from_millis(250);

type Joined = (JoinWork, Vec<(NamespacedName, JoinRender)>);

/// The loop that drives gated rollouts.
pub struct RolloutLoop {
    pub(crate) replica: Replica,
    pub(crate) renderer: Renderer,
    pub(crate) joins: JoinRenderer,
    pub(crate) renders: Receiver<Renders>,
}

impl std::fmt::Debug for RolloutLoop {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("RolloutLoop").finish_non_exhaustive()
    }
}

impl RolloutLoop {
    /// Drives rollouts while this hub is the leader, until shutdown.
    pub async fn run(mut self, is_there: RollCall, shutdown: CancellationToken) {
        let work = async {
            let mut wakeup = Wakeup::new(&self.replica);
            loop {
                wakeup.until(|leadership| leadership.is_leader).await;
                self.lead(&mut wakeup, &is_there).await;
                let pause = if self.replica.is_leader() { RETRY } else { REST_MIN };
                tokio::time::sleep(pause).await;
            }
        };
        // Cancelling is as safe as a crash: the next leader continues from the committed state.
        shutdown.run_until_cancelled(work).await;
    }

    async fn lead(&mut self, wakeup: &mut Wakeup, is_there: &RollCall) {
        let mut calls = Calls::default();
        let mut controller = Controller::new(&self.replica.state());
        let mut pace = PassPace::new();
        let (mut joining, mut rendering) = (BTreeSet::<(ObjectKey, RolloutId)>::new(), JoinSet::<Joined>::new());
        while self.replica.is_leader() {
            let (state, renders) = (self.replica.state(), self.renders.borrow_and_update().clone());
            let (replica, now) = (self.replica.clone(), state.meta().now);
            let pass = tokio::task::spawn_blocking(move || {
                let began = Instant::now();
                let work = controller.pass(&state, &renders, &CronCalendar, &|| replica.new_uid().unwrap_or_default());
                (controller, work, began.elapsed())
            });
            let Ok((back, Work { commands, comparisons, joins, questions, roll_call }, took)) = pass.await else {
                return tracing::error!("the rollout controller ended abnormally; restarting it");
            };
            controller = back;
            calls.ask(is_there, roll_call, now);
            for work in joins.into_iter().filter(|work| joining.insert((work.set.clone(), work.rollout))) {
                rendering.spawn(render(self.joins.clone(), work));
            }
            let unread = controller.images.take_unread();
            let is_complete = comparisons.is_empty() && questions.is_empty() && unread.is_empty();
            let delay = if is_complete { (!commands.is_empty()).then_some(RETRY) } else { Some(Duration::ZERO) };
            stream::iter(commands).for_each_concurrent(SCOPES_IN_FLIGHT, |it| propose(&self.replica, it)).await;
            self.compare(&mut controller, comparisons).await;
            let began = Instant::now();
            for query in unread {
                controller.images.remember(query, self.renderer.images(query).await);
                if began.elapsed() >= IMAGE_READING_MAX {
                    break;
                }
            }
            let renderer = self.renderer.clone();
            let answers = stream::iter(questions).map(move |question| answer(renderer.clone(), question));
            let answers: Vec<_> = answers.buffer_unordered(COMPARISONS_IN_FLIGHT).collect().await;
            answers.into_iter().for_each(|(question, is_changed)| controller.answered(question, is_changed));
            pace.rest(took, || wakeup.changed_at()).await;
            let deadline = delay.map(|delay| Instant::now() + delay);
            tokio::select! {
                            biased;
                            Some(joined) = rendering.join_next() => {
                                let Ok((work, results)) = joined else {
                                    return tracing::error!("the task that renders Applications for a new cluster ended abnormally; restarting \
                                         the rollout controller");
                                };
                                joining.remove(&(work.set.clone(), work.rollout));
                                controller.joined(&work, results);
                            }
                            answers = calls.next_answers() => {
                                for (cluster, asked_at) in answers {
                                    controller.reached(cluster, asked_at);
                                }
                            }

            () = self.wait_for_input(wakeup, &controller, deadline) => {}
                        }
        }
    }

    async fn compare(&self, controller: &mut Controller, comparisons: Vec<Comparison>) {
        let renderer = self.renderer.clone();
        let compare = move |comparison| compare_fields(renderer.clone(), comparison);
        let results: Vec<_> =
            stream::iter(comparisons).map(compare).buffer_unordered(COMPARISONS_IN_FLIGHT).collect().await;
        results.into_iter().for_each(|(comparison, result)| controller.remember(comparison, result));
    }

    /// Waits until something has changed that a pass reads, or until `deadline`.
    async fn wait_for_input(&mut self, wakeup: &mut Wakeup, controller: &Controller, deadline: Option<Instant>) {
        let due = deadline.unwrap_or_else(|| wakeup.next_beat(FALLBACK));
        loop {
            let input = if awaits_time(&self.replica.state()) { Input::Ticks } else { Input::Changes };
            let changed = tokio::select! {
                biased;
                changed = wakeup.wait(input, Some(due)) => changed,
                Ok(()) = self.renders.changed() => Some(Input::Changes),
            };
            if matches!(changed, None | Some(Input::Definitions)) || controller.reads_statuses(&self.replica.state()) {
                return;
            }
        }
    }
}

async fn compare_fields(renderer: Renderer, comparison: Comparison) -> (Comparison, KeptFields) {
    let mut manifests = Vec::new();
    for bundle in Controller::bundles(&comparison) {
        match renderer.manifests(&bundle).await {
            Ok(read) => manifests.push(read),
            Err(error) => tracing::warn!(%error, "cannot read manifests to compare them with a rolled-back change"),
        }
    }
    let result = tokio::task::spawn_blocking(move || Controller::compare_manifests(&comparison, &manifests)).await;
    (comparison, result.unwrap_or_else(|_| KeptFields::unknown()))
}

/// Answers a question about unhealthy resources. The release is blamed if the report or a bundle cannot be read.
async fn answer(renderer: Renderer, question: HealthQuestion) -> (HealthQuestion, bool) {
    let bundles = renderer.indexes(vec![question.good, question.released]).await;
    let is_changed = match (bundles.as_deref(), renderer.reported_detail(question.detail).await) {
        (Some([good, released]), Some(detail)) => question.answer(good, released, &detail.resources),
        _ => true,
    };
    (question, is_changed)
}

async fn render(joins: JoinRenderer, work: JoinWork) -> Joined {
    let applications: Vec<NamespacedName> = work.applications.keys().cloned().collect();
    let results = joins.render(&work.set, &work.recipe, &applications).await;
    (work, results)
}

/// Proposes the commands of one scope in order, until one fails.
async fn propose(replica: &Replica, commands: Vec<Command>) {
    for command in commands {
        if let Err(error) = replica.propose("hub", "rollout", Vec::new(), command).await {
            return tracing::info!(%error, "failed to store the progress of a rollout; it will be evaluated again");
        }
    }
}
