//! Runs the rollout checks that the hub requests, by querying endpoints in this cluster at regular intervals.
//!
//! The agent only reports the results; the hub compares them with the limits and acts on them. While no hub is
//! connected, only the newest result of each check is kept.

mod endpoint;
mod identity;
mod prometheus;
mod redaction;

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
    time::Duration,
};

use futures::{
    StreamExt as _,
    stream::{self, FuturesUnordered},
};
use tokio::time::{Instant, sleep_until};
use tokio_util::sync::CancellationToken;
use windlass_outgoing::aws::Environment;
use windlass_protocol::{
    checks::{CHECK_INTERVAL, CheckDefinition, CheckResult},
    message::Receipt,
};

use self::{endpoint::Endpoint, identity::CredentialCache};
pub use crate::config::EndpointConfig;
use crate::executor::{
    Command, ExecutorShared,
    requested_checks::{CheckSubject, RequestedChecks},
    site_commands::SiteCommand,
};

/// The maximum number of concurrent requests to one endpoint. It is low so that checks do not overload the services
/// that they monitor.
const CONCURRENT_CHECKS: usize = 4;

/// Runs the requested checks periodically and queues their results for the hub, until `shutdown` is cancelled. An
/// air-gapped agent also sends them to its `executor`, which rolls back a release whose check fails.
///
/// Each endpoint has its own rounds, so that a slow one cannot make the results of the others expire.
pub(crate) async fn run(
    endpoints: BTreeMap<String, EndpointConfig>,
    shared: Arc<ExecutorShared>,
    executor: Option<tokio::sync::mpsc::Sender<Command>>,
    shutdown: CancellationToken,
) {
    let mut idle: BTreeMap<String, CheckRunner> = BTreeMap::new();
    let mut busy: BTreeSet<String> = BTreeSet::new();
    let mut rounds = FuturesUnordered::new();
    let mut news = shared.wanted.subscribe();
    loop {
        let by_endpoint = group_by_endpoint(&news.borrow_and_update());
        let (mut known, now) = (std::mem::take(&mut idle), Instant::now());
        for (name, wanted) in by_endpoint {
            if busy.contains(&name) {
                continue;
            }
            let mut runner = known.remove(&name).unwrap_or_else(|| CheckRunner::new(&name, endpoints.get(&name)));
            runner.plan(&wanted, now);
            if runner.next_due().is_some_and(|due| due <= now) {
                busy.insert(name);
                rounds.push(runner.round(wanted));
            } else {
                idle.insert(name, runner);
            }
        }
        let next = idle.values().filter_map(CheckRunner::next_due).min();
        tokio::select! {
            () = shutdown.cancelled() => return,
            changed = news.changed() => if changed.is_err() { return },
            () = sleep_until(next.unwrap_or(now)), if next.is_some() => {}
            Some((runner, receipts)) = rounds.next() => {
                busy.remove(&runner.name);
                idle.insert(runner.name.clone(), runner);
                let local = executor.as_ref().map(|executor| (executor, receipts.clone()));
                shared.reporter().checked(receipts);
                shared.reports.notify_one();
                if let Some((executor, results)) = local {
                    // Sending fails only if the term has ended.
                    let _ = executor.send(Command::Site(SiteCommand::Checked(results))).await;
                }
            }
        }
    }
}

fn group_by_endpoint(wanted: &RequestedChecks) -> BTreeMap<String, RequestedChecks> {
    let mut groups: BTreeMap<String, RequestedChecks> = BTreeMap::new();
    for (subject, checks) in wanted {
        for check in checks {
            groups.entry(check.endpoint.clone()).or_default().entry(subject.clone()).or_default().push(check.clone());
        }
    }
    groups
}

/// The schedule and the credentials of one endpoint.
struct CheckRunner {
    name: String,
    config: Option<EndpointConfig>,
    /// The time at which each Application's checks run next.
    due: BTreeMap<CheckSubject, Instant>,
    credentials: CredentialCache,
}

impl CheckRunner {
    fn new(name: &str, config: Option<&EndpointConfig>) -> Self {
        let (name, config) = (name.to_owned(), config.cloned());
        Self { name, config, due: BTreeMap::new(), credentials: CredentialCache::default() }
    }

    /// Updates the schedule to match `wanted`.
    fn plan(&mut self, wanted: &RequestedChecks, now: Instant) {
        self.due.retain(|subject, _| wanted.contains_key(subject));
        for subject in wanted.keys().filter(|subject| !self.due.contains_key(*subject)).cloned().collect::<Vec<_>>() {
            self.due.insert(subject, now);
        }
    }

    fn next_due(&self) -> Option<Instant> {
        self.due.values().min().copied()
    }

    /// Runs all checks that are due and returns their results. A check that several Applications share runs only once.
    async fn round(mut self, wanted: RequestedChecks) -> (Self, Vec<Receipt>) {
        let now = Instant::now();
        let due: Vec<CheckSubject> = self.due.iter().filter(|(_, at)| **at <= now).map(|(it, _)| it.clone()).collect();
        let questions: BTreeSet<&CheckDefinition> =
            due.iter().filter_map(|subject| wanted.get(subject)).flatten().collect();
        // Created for each round, because certificates and credentials may have been rotated.
        let endpoint = self.endpoint(&variable).await;
        let asked: Vec<_> = questions.into_iter().map(|question| run_check(&endpoint, question)).collect();
        let answers: BTreeMap<&CheckDefinition, CheckResult> =
            stream::iter(asked).buffer_unordered(CONCURRENT_CHECKS).collect().await;
        let next = now + Duration::from_millis(CHECK_INTERVAL.0);
        self.due.extend(due.iter().map(|subject| (subject.clone(), next)));
        let pairs =
            due.iter().flat_map(|subject| wanted.get(subject).into_iter().flatten().map(move |it| (subject, it)));
        let told = pairs.filter_map(|(subject, question)| {
            let CheckSubject { application, uid, ordinal } = subject.clone();
            let (check, answer) = (question.name.clone(), answers.get(question)?.clone());
            Some(Receipt::Checked { application, uid, ordinal, check, answer })
        });
        (self, told.collect())
    }

    async fn endpoint(&mut self, environment: Environment<'_>) -> Result<Endpoint, String> {
        let name = &self.name;
        let Some(config) = &self.config else {
            return Err(format!(
                "the agent has no endpoint {name:?} in its configuration; add it with --endpoint {name}=URL"
            ));
        };
        let failed = |why: String| format!("endpoint {name}: {why}");
        let endpoint = Endpoint::new(config).await.map_err(failed)?;
        let Some(identity) = config.cloud_identity().map_err(|error| failed(error.to_string()))? else {
            return Ok(endpoint);
        };
        let credentials = self.credentials.get(&identity, environment).await;
        Ok(endpoint.with_credentials(credentials.map_err(|failure| failed(failure.to_string()))?))
    }
}

/// Returns the value of an environment variable, unless it is empty.
fn variable(name: &str) -> Option<String> {
    std::env::var(name).ok().filter(|value| !value.is_empty())
}

async fn run_check<'a>(
    endpoint: &Result<Endpoint, String>,
    question: &'a CheckDefinition,
) -> (&'a CheckDefinition, CheckResult) {
    let answer = match endpoint {
        Ok(endpoint) => endpoint.check(question).await,
        Err(why) => CheckResult::unanswered(why),
    };
    (question, answer)
}

#[cfg(test)]
mod tests;
