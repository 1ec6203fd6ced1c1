//! Asks the checks that the hub wants to know of, in this cluster, as long as it wants to.
//!
//! Decides nothing: whether a value is good, and what follows, is the hub's. Without a hub nobody waits for an answer, so that only the
//! newest one of each check is kept for it.

mod config;
mod endpoint;
mod prometheus;

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
    time::Duration,
};

use futures::{StreamExt as _, stream};
use tokio::time::{Instant, sleep_until};
use tokio_util::sync::CancellationToken;
use windlass_protocol::{
    checks::{CHECK_INTERVAL, CheckAnswer, Question},
    ids::{NamespacedName, Ordinal},
    message::Receipt,
    rules::ClusterRules,
};

pub use self::config::{EndpointConfig, EndpointConfigError};
use self::endpoint::Endpoint;
use crate::executor::Shared;

/// Requests at a time: they must not load what they watch.
const AT_ONCE: usize = 4;

/// A release of an Application that the hub wants checks of.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Subject {
    application: NamespacedName,
    uid: String,
    ordinal: Ordinal,
}

/// What is to be asked at present.
pub(crate) type Wanted = BTreeMap<Subject, Vec<Question>>;

/// What the hub's rules say is to be asked.
pub(crate) fn wanted(rules: &ClusterRules) -> Wanted {
    let asked = rules.applications.iter().filter_map(|(name, said)| {
        let (asked, (namespace, name)) = (said.asked.as_ref()?, name.split_once('/')?);
        let (application, uid) = (NamespacedName::new(namespace, name), said.uid.clone());
        Some((Subject { application, uid, ordinal: asked.ordinal }, rules.checks.get(&asked.questions)?.clone()))
    });
    asked.collect()
}

/// Asks until told to stop.
pub(crate) async fn run(endpoints: BTreeMap<String, EndpointConfig>, shared: Arc<Shared>, shutdown: CancellationToken) {
    let mut asker = Asker { endpoints, due: BTreeMap::new() };
    let mut news = shared.wanted.subscribe();
    loop {
        let wanted = news.borrow_and_update().clone();
        let next = asker.plan(&wanted, Instant::now());
        tokio::select! {
            () = shutdown.cancelled() => return,
            changed = news.changed() => if changed.is_err() { return },
            () = sleep_until(next.unwrap_or_else(Instant::now)), if next.is_some() => {
                let receipts = asker.round(&wanted).await;
                shared.reporter().checked(receipts);
                shared.reports.notify_one();
            }
        }
    }
}

struct Asker {
    endpoints: BTreeMap<String, EndpointConfig>,
    /// When each of them is asked for again.
    due: BTreeMap<Subject, Instant>,
}

impl Asker {
    /// Forgets what nobody wants any more; says when something is due.
    fn plan(&mut self, wanted: &Wanted, now: Instant) -> Option<Instant> {
        self.due.retain(|subject, _| wanted.contains_key(subject));
        for subject in wanted.keys().filter(|subject| !self.due.contains_key(*subject)).cloned().collect::<Vec<_>>() {
            self.due.insert(subject, now);
        }
        self.due.values().min().copied()
    }

    /// Asks everything that is due; what many want to know is asked once.
    async fn round(&mut self, wanted: &Wanted) -> Vec<Receipt> {
        let now = Instant::now();
        let due: Vec<Subject> = self.due.iter().filter(|(_, at)| **at <= now).map(|(it, _)| it.clone()).collect();
        let questions: BTreeSet<&Question> = due.iter().filter_map(|subject| wanted.get(subject)).flatten().collect();
        let names: BTreeSet<&str> = questions.iter().map(|question| question.endpoint.as_str()).collect();
        let mut endpoints = BTreeMap::new();
        for name in names {
            // Created for each round, because certificates and credentials may have been rotated.
            endpoints.insert(name, self.endpoint(name).await);
        }
        let asked: Vec<_> = questions.into_iter().map(|question| answer(&endpoints, question)).collect();
        let answers: BTreeMap<&Question, CheckAnswer> = stream::iter(asked).buffer_unordered(AT_ONCE).collect().await;
        let next = now + Duration::from_millis(CHECK_INTERVAL.0);
        self.due.extend(due.iter().map(|subject| (subject.clone(), next)));
        let pairs =
            due.iter().flat_map(|subject| wanted.get(subject).into_iter().flatten().map(move |it| (subject, it)));
        let told = pairs.filter_map(|(subject, question)| {
            let Subject { application, uid, ordinal } = subject.clone();
            let (check, answer) = (question.name.clone(), answers.get(question)?.clone());
            Some(Receipt::Checked { application, uid, ordinal, check, answer })
        });
        told.collect()
    }

    async fn endpoint(&self, name: &str) -> Result<Endpoint, String> {
        let Some(config) = self.endpoints.get(name) else {
            return Err(format!("the agent has no endpoint {name:?} in its configuration"));
        };
        Endpoint::new(config).await.map_err(|why| format!("endpoint {name}: {why}"))
    }
}

async fn answer<'a>(
    endpoints: &BTreeMap<&str, Result<Endpoint, String>>,
    question: &'a Question,
) -> (&'a Question, CheckAnswer) {
    let answer = match endpoints.get(question.endpoint.as_str()) {
        Some(Ok(endpoint)) => endpoint.ask(question).await,
        Some(Err(why)) => CheckAnswer::unanswered(why),
        None => CheckAnswer::unanswered("nobody to ask"),
    };
    (question, answer)
}

#[cfg(test)]
mod tests;
