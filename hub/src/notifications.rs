//! Sends notifications while this hub is the leader.
//!
//! ```text
//! object changes ── Evaluator ──> Outbox ── one Raft command ──> replicated queue ── Pacer ──> Courier ──> service
//!                                   ^                                                            │
//!                                   └──────────────────── result of the attempt ─────────────────┘
//! ```
//!
//! An event is marked as announced in the same command that queues its message, and a message leaves the queue only
//! after the service has accepted it. A message is therefore repeated only if the leader changes between those two steps.
//!
//! Incidents also have records, which `incidents.rs` compares with their problems. After a restore,
//! `evaluator/review.rs` recovers the lost ones.

mod counters;
mod courier;
mod evaluator;
mod fleet;
mod hubs;
mod incidents;
mod outbox;
mod pacing;
mod repetitions;
mod searches;
mod settings;
mod sources;
#[cfg(test)]
mod tests;

use std::{collections::BTreeMap, sync::Arc, time::Duration};

use tokio::{
    task::{self, JoinSet},
    time::{Instant, sleep},
};
use tokio_util::sync::CancellationToken;
use windlass_delivery::{Addresses, Sender};
use windlass_formats::time::Millis;
use windlass_hub_api::accounts::review_notifications;
use windlass_hub_core::{
    State,
    notifications::{Destination, Subject},
};
use windlass_hub_state::{
    fitness::Fitness,
    replica::{CommandError, Replica, millis},
    sealing::Sealer,
    wake,
};
use windlass_model::resource::Kind;
use windlass_notify::services::ServiceKind;

pub(crate) use self::counters::NotificationCounters;
use self::{
    courier::Courier,
    evaluator::{Evaluator, Inputs, RecentChanges},
    hubs::HubWatch,
    outbox::{Attempt, AttemptEffects, AttemptResult, Outbox},
    pacing::Pacer,
    repetitions::Repetitions,
    searches::SearchResult,
    sources::HubSources,
};
use crate::api_backend::NodeBackend;

/// The longest pause between two passes. It is the resolution of retries and rate limits.
const PERIOD: Duration = Duration::from_millis(100);
/// The longest pause between two passes while no message is queued.
const IDLE_PERIOD: Duration = Duration::from_secs(1);
/// The time for which changes are collected into one batch.
const BATCH_DELAY: Duration = Duration::from_millis(50);
/// The name in place of a trigger, under which failed repetitions of alerts are counted.
const REPETITION: &str = "incident-repeated";

/// The task that evaluates triggers and delivers their messages.
#[derive(Debug)]
pub(crate) struct Notifier {
    replica: Replica,
    sealer: Arc<Sealer>,
    fitness: Fitness,
    sources: Arc<HubSources>,
    courier: Courier,
    counters: NotificationCounters,
    /// The time after which a problem of a hub is announced, including that the hub is down.
    hub_timeout: Duration,
}

/// The attempts of one leadership term. Dropping them cancels the requests in progress.
#[derive(Default)]
struct Attempts {
    pacer: Pacer,
    tasks: JoinSet<(AttemptResult, AttemptEffects)>,
    running: BTreeMap<task::Id, Attempt>,
    /// The attempts whose results are not stored yet.
    finished: Vec<(Attempt, AttemptResult, AttemptEffects)>,
    repetitions: Repetitions,
    /// The repetitions in progress. Each returns the reason of its failure, and a requested pause.
    repetition_tasks: JoinSet<Option<(String, Option<Duration>)>>,
    repeated: BTreeMap<task::Id, Destination>,
    /// The searches for the incidents of a lost history.
    searches: JoinSet<SearchResult>,
}

impl Notifier {
    pub(crate) fn new(
        backend: Arc<NodeBackend>,
        addresses: Addresses,
        hub_timeout: Duration,
        counters: NotificationCounters,
    ) -> Self {
        let (fitness, sealer) = (backend.fitness.clone(), Arc::clone(&backend.sealer));
        let (replica, sources) = (backend.replica.clone(), Arc::new(HubSources::new(backend)));
        let courier = Courier { sender: Arc::new(Sender::new(addresses)), repository: Arc::clone(&sources) as _ };
        Self { replica, sealer, fitness, sources, courier, counters, hub_timeout }
    }

    /// Runs until shutdown.
    pub(crate) async fn run(self, shutdown: CancellationToken) {
        let mut leadership = self.replica.raft().leadership();
        let terms = async {
            loop {
                let leading = leadership.wait_for(|now| now.is_leader).await.map(|now| now.term);
                let Ok(term) = leading else { return };
                tokio::select! {
                    _ = leadership.wait_for(|now| !now.is_leader || now.term != term) => {}
                    () = Box::pin(self.lead()) => {}
                }
            }
        };
        shutdown.run_until_cancelled(terms).await;
    }

    async fn lead(&self) {
        // The previous leader's last batch must be applied, or its deliveries would be repeated.
        while self.replica.read_barrier().await.is_err() {
            sleep(IDLE_PERIOD).await;
        }
        // Only a restore suspends notifications, so that cannot begin during a term.
        while !matches!(review_notifications(self.replica.clone(), Arc::clone(&self.sealer)).await, Ok(false)) {
            sleep(IDLE_PERIOD).await;
        }
        let (start, mut revisions) = (Instant::now(), self.replica.live().revision());
        let (mut attempts, mut hubs) = (Attempts::default(), HubWatch::new(millis(self.hub_timeout)));
        let mut evaluator = None;
        loop {
            revisions.mark_unchanged();
            evaluator = self.pass(evaluator, &mut attempts, &hubs, start).await;
            let Some(current) = &mut evaluator else {
                // The next evaluator starts its own.
                attempts.searches = JoinSet::new();
                sleep(IDLE_PERIOD).await;
                continue;
            };
            let state = self.replica.state();
            self.start_attempts(&state, current, &mut attempts, start);
            while let Some(Ok(result)) = attempts.searches.try_join_next() {
                current.finish_search(result);
            }
            for search in current.start_searches(state.notifications(), millis(start.elapsed())) {
                attempts.searches.spawn(self.courier.clone().search(Arc::clone(&state), search));
            }
            if current.is_subscribed() {
                hubs.update(millis(start.elapsed()), &state, &self.fitness.facts());
            } else {
                hubs = HubWatch::new(millis(self.hub_timeout));
            }
            if current.is_behind() || !attempts.finished.is_empty() {
                continue;
            }
            let changed = async {
                if revisions.changed().await.is_ok() { sleep(BATCH_DELAY).await } else { sleep(IDLE_PERIOD).await }
            };
            tokio::select! {
                () = changed => {}
                () = sleep(PERIOD), if state.notifications().pending() > 0 || !attempts.repetitions.is_empty() => {}
                () = wake::pause(&self.replica, IDLE_PERIOD) => {}
                Some(joined) = attempts.tasks.join_next_with_id() => self.collect(&mut attempts, joined),
                Some(Ok(result)) = attempts.searches.join_next() => current.finish_search(result),
            }
        }
    }

    /// Stores one batch of results and evaluations. Returns `None` if it may not have been stored, so that the next pass
    /// starts again from the replicated records.
    async fn pass(
        &self,
        evaluator: Option<Evaluator>,
        attempts: &mut Attempts,
        hubs: &HubWatch,
        start: Instant,
    ) -> Option<Evaluator> {
        while let Some(joined) = attempts.tasks.try_join_next_with_id() {
            self.collect(attempts, joined);
        }
        let state = self.replica.state();
        let mut outbox = Outbox::new(state.notifications(), state.meta().now, self.replica.time_of_day());
        let exists = |subject: &Subject, uid: &str| match subject {
            Subject::Object(key) => key.kind == Kind::Application && state.object(key).is_some_and(|it| it.uid == uid),
            Subject::Hub(_) | Subject::Backup | Subject::HubProblem { .. } | Subject::Freeze(_) => false,
        };
        let mut recorded = 0;
        while let Some((attempt, result, effects)) = attempts.finished.get(recorded).filter(|_| !outbox.is_full()) {
            outbox.note(attempt, effects);
            outbox.finish(attempt, result, &exists);
            recorded += 1;
        }
        if let Some(settings) = evaluator.as_ref().map(Evaluator::settings) {
            let takes_statuses = |to: &Destination| settings.kind(to).is_none_or(|kind| kind == ServiceKind::Github);
            outbox.expire(|to, project| attempts.pacer.is_busy(to, project), takes_statuses, &exists);
        }
        let mut evaluator = evaluator.unwrap_or_else(|| Evaluator::new(&state, self.counters.clone()));
        let inputs = Inputs {
            changes: self.replica.live().with_events(|ring| RecentChanges::read(ring, evaluator.cursor(), &state)),
            state: Arc::clone(&state),
            sources: Arc::clone(&self.sources) as _,
            hubs: hubs.incidents(),
            now: millis(start.elapsed()),
        };
        let evaluating = task::spawn_blocking(move || {
            evaluator.run(&inputs, &mut outbox);
            (evaluator, outbox.abandoned(), outbox.into_command())
        });
        let (mut evaluator, abandoned, command) =
            evaluating.await.inspect_err(|error| tracing::error!(%error, "failed to evaluate notifications")).ok()?;
        if let Some(command) = command {
            match self.replica.propose("hub", "notifications", Vec::new(), command).await {
                Ok(_) => self.counters.count_abandoned(abandoned),
                // The same batch would fail again and block all later notifications.
                Err(error @ CommandError::Encoding(_)) => tracing::error!(%error, "dropped a batch of notifications"),
                Err(error) => {
                    tracing::debug!(%error, "failed to store a batch of notifications; will retry");
                    return None;
                }
            }
        }
        attempts.repetitions.add(evaluator.take_due_alerts());
        for (attempt, result, effects) in attempts.finished.drain(..recorded) {
            attempts.pacer.count_github_writes(&attempt, effects.github_writes, millis(start.elapsed()));
            attempts.pacer.release(&attempt, &result, millis(start.elapsed()));
        }
        Some(evaluator)
    }

    fn start_attempts(&self, state: &Arc<State>, evaluator: &Evaluator, attempts: &mut Attempts, start: Instant) {
        let settings = evaluator.settings();
        let now = millis(start.elapsed());
        attempts.pacer.follow_settings(|to| settings.of(to)?.service(&to.service).cloned());
        self.repeat_alerts(state, evaluator, attempts, now);
        let audience = |to: &Destination| (!attempts.repetitions.reserves(to, now)).then(|| settings.audience(to));
        for attempt in attempts.pacer.start(state.notifications(), now, audience) {
            let sending = self.courier.clone().send(
                Arc::clone(state),
                settings.of(&attempt.destination).cloned(),
                attempt.clone(),
            );
            attempts.running.insert(attempts.tasks.spawn(sending).id(), attempt);
        }
    }

    /// Ends the repetitions that have finished, and starts those that are due.
    fn repeat_alerts(&self, state: &Arc<State>, evaluator: &Evaluator, attempts: &mut Attempts, now: Millis) {
        while let Some(joined) = attempts.repetition_tasks.try_join_next_with_id() {
            let (id, failure) = joined.unwrap_or_else(|error| (error.id(), Some((error.to_string(), None))));
            let Some(to) = attempts.repeated.remove(&id) else { continue };
            attempts.repetitions.finish(&to, now);
            if let Some((reason, pause)) = failure {
                attempts.pacer.pause(&to, now.plus(millis(pause.unwrap_or_default())));
                self.counters.count_delivery(REPETITION, &to.service, false);
                tracing::warn!(recipient = %to, reason, "failed to repeat alerts");
            }
        }
        for repetition in attempts.repetitions.start(state.notifications(), now, |to| attempts.pacer.is_idle(to, now)) {
            let (to, replica) = (repetition.destination.clone(), self.replica.clone());
            let sending =
                self.courier.clone().repeat(Arc::clone(state), evaluator.settings().of(&to).cloned(), repetition);
            let task = attempts.repetition_tasks.spawn(async move {
                // A leader that is cut off would fire the alerts that its successor has resolved.
                replica.read_barrier().await.ok()?;
                sending.await
            });
            attempts.repeated.insert(task.id(), to);
        }
    }

    fn collect(
        &self,
        attempts: &mut Attempts,
        joined: Result<(task::Id, (AttemptResult, AttemptEffects)), task::JoinError>,
    ) {
        let (id, (result, effects)) = joined.unwrap_or_else(|error| {
            let reason = "the hub failed while sending the message".to_owned();
            (error.id(), (AttemptResult::Rejected { reason }, AttemptEffects::default()))
        });
        let Some(attempt) = attempts.running.remove(&id) else { return };
        let state = self.replica.state();
        let (to, is_sent) =
            (&attempt.destination, matches!(result, AttemptResult::Sent { .. } | AttemptResult::Adjusted { .. }));
        let headers = || attempt.queued(state.notifications()).map(|(_, message)| &message.header);
        if !matches!(result, AttemptResult::Replaced | AttemptResult::Identified { .. }) {
            headers().for_each(|header| self.counters.count_delivery(&header.trigger, &to.service, is_sent));
        }
        if let (Some(header), AttemptResult::Unavailable { reason, .. } | AttemptResult::Rejected { reason }) =
            (headers().next(), &result)
        {
            let application = match &header.subject {
                Subject::Object(key) if key.kind == Kind::Application => Some(key.name.to_string()),
                _ => None,
            };
            let (trigger, attempt) = (&header.trigger, attempt.earlier + 1);
            tracing::warn!(application, trigger, recipient = %to, attempt, reason, "failed to deliver a notification");
        }
        if let AttemptResult::Adjusted { warning, .. } = &result {
            tracing::warn!(recipient = %to, warning, "delivered a notification with a warning");
        }
        attempts.finished.push((attempt, result, effects));
    }
}
