//! A large set of lightweight agents and their shared statistics.

use std::{
    collections::BTreeMap,
    sync::{
        Arc, Mutex, PoisonError,
        atomic::{AtomicU64, Ordering},
    },
    time::Duration,
};

use anyhow::{Context as _, Result, bail};
use futures::{StreamExt as _, TryStreamExt as _, stream};
use reqwest::Method;
use serde_json::{Value, json};
use tokio::{sync::watch, task::JoinSet};
use windlass_transport::endpoint::{Connection, Dialer, Tuning};

use super::agent::Agent;
use crate::cluster::group::Group;

/// The number of concurrent enrolments. It stays below a hub's limit of 256 unauthenticated connections.
const CONCURRENT_ENROLMENTS: usize = 48;
/// The number of agents that share a UDP socket. Its buffers can absorb a burst from this many.
const AGENTS_PER_SOCKET: usize = 250;
const CLUSTERS: &str = "/apis/windlass.io/v1alpha1/clusters";

/// Statistics of all load-test agents. Clones share the same data.
#[derive(Clone, Debug)]
pub struct AgentStatistics {
    connected: Arc<watch::Sender<usize>>,
    /// Each agent's latest connection since [`AgentStatistics::begin`].
    connections: Arc<Mutex<BTreeMap<u64, Connection>>>,
    failures: Arc<AtomicU64>,
    last_failure: Arc<Mutex<String>>,
    /// The last commit that each agent received.
    commits: Arc<watch::Sender<BTreeMap<u64, String>>>,
}

/// A guard that counts a session as connected until it is dropped.
#[derive(Debug)]
pub struct SessionGuard {
    connected: Arc<watch::Sender<usize>>,
}

impl Drop for SessionGuard {
    fn drop(&mut self) {
        self.connected.send_modify(|count| *count = count.saturating_sub(1));
    }
}

impl Default for AgentStatistics {
    fn default() -> Self {
        Self {
            connected: Arc::new(watch::Sender::new(0)),
            connections: Arc::default(),
            failures: Arc::default(),
            last_failure: Arc::default(),
            commits: Arc::default(),
        }
    }
}

impl AgentStatistics {
    /// Records that `agent` has established a session on `connection`.
    #[must_use]
    pub fn connected(&self, agent: u64, connection: &Connection) -> SessionGuard {
        self.connections.lock().unwrap_or_else(PoisonError::into_inner).insert(agent, connection.clone());
        self.connected.send_modify(|count| *count += 1);
        SessionGuard { connected: Arc::clone(&self.connected) }
    }

    /// Records a failed connection attempt or session.
    pub fn failed(&self, error: &anyhow::Error) {
        self.failures.fetch_add(1, Ordering::Relaxed);
        *self.last_failure.lock().unwrap_or_else(PoisonError::into_inner) = format!("{error:#}");
    }

    /// Returns the number of failed attempts and sessions, and the last error message.
    #[must_use]
    pub fn failures(&self) -> (u64, String) {
        let last = self.last_failure.lock().unwrap_or_else(PoisonError::into_inner).clone();
        (self.failures.load(Ordering::Relaxed), last)
    }

    /// Waits until `count` sessions are open and `count` agents have connected since [`Self::begin`].
    ///
    /// # Errors
    /// Fails on timeout.
    pub async fn wait(&self, count: usize, within: Duration) -> Result<()> {
        let mut connected = self.connected.subscribe();
        let agents = || self.connections.lock().unwrap_or_else(PoisonError::into_inner).len();
        let waiting = connected.wait_for(|connected| *connected >= count && agents() >= count);
        let waited = tokio::time::timeout(within, waiting).await.map(|found| found.is_ok());
        if waited == Ok(true) {
            return Ok(());
        }
        let (failures, last) = self.failures();
        bail!(
            "timed out with {} of {count} sessions open and {} agents seen; {failures} failures, last error: {last}",
            *self.connected.borrow(),
            agents()
        )
    }

    /// Records that `agent` has received `commit`.
    pub fn has(&self, agent: u64, commit: &str) {
        self.commits.send_if_modified(|commits| commits.insert(agent, commit.to_owned()).as_deref() != Some(commit));
    }

    /// Waits until `count` agents have received `commit`.
    ///
    /// # Errors
    /// Fails on timeout.
    pub async fn delivered(&self, count: usize, commit: &str, within: Duration) -> Result<()> {
        let having = |commits: &BTreeMap<u64, String>| commits.values().filter(|known| *known == commit).count();
        let mut commits = self.commits.subscribe();
        let waiting = commits.wait_for(|commits| having(commits) >= count);
        let waited = tokio::time::timeout(within, waiting).await.map(|found| found.is_ok());
        if waited == Ok(true) {
            Ok(())
        } else {
            bail!("timed out: only {} of {count} agents received commit {commit}", having(&self.commits.borrow()))
        }
    }

    /// Starts a new measurement by clearing the recorded connections and the failure count.
    pub fn begin(&self) {
        self.connections.lock().unwrap_or_else(PoisonError::into_inner).clear();
        self.failures.store(0, Ordering::Relaxed);
    }

    /// Returns the UDP payload bytes that agents sent and received on the connections opened since [`Self::begin`].
    #[must_use]
    pub fn traffic(&self) -> (u64, u64) {
        let connections = self.connections.lock().unwrap_or_else(PoisonError::into_inner);
        connections.values().map(Connection::traffic).fold((0, 0), |sum, one| (sum.0 + one.0, sum.1 + one.1))
    }
}

/// A set of enrolled agents, which [`AgentPool::start`] runs.
#[derive(Debug)]
pub struct AgentPool {
    agents: Vec<Agent>,
    dialers: Vec<Dialer>,
}

impl AgentPool {
    /// Registers `count` clusters and enrols an agent for each.
    ///
    /// # Errors
    /// Fails if a registration or enrolment fails.
    pub async fn enrol(group: &Group, count: usize) -> Result<Self> {
        let sockets = count.div_ceil(AGENTS_PER_SOCKET).max(1);
        let dialers = (0..sockets).map(|_| Ok(Dialer::bind(Tuning::default())?)).collect::<Result<Vec<_>>>()?;
        let agents = stream::iter(0..count)
            .map(|number| {
                let dialer = dialers.get(number / AGENTS_PER_SOCKET).cloned();
                async move { enrol(group, dialer.context("no socket was allocated for the agent")?, number).await }
            })
            .buffered(CONCURRENT_ENROLMENTS)
            .try_collect()
            .await?;
        Ok(Self { agents, dialers })
    }

    /// Runs all agents until the result is dropped.
    #[must_use]
    pub fn start(self, seen: &AgentStatistics) -> JoinSet<()> {
        let mut running = JoinSet::new();
        for (number, agent) in self.agents.into_iter().enumerate() {
            if let Some(dialer) = self.dialers.get(number / AGENTS_PER_SOCKET) {
                running.spawn(agent.run(dialer.clone(), seen.clone()));
            }
        }
        running
    }
}

async fn enrol(group: &Group, dialer: Dialer, number: usize) -> Result<Agent> {
    let name = format!("load-{number}");
    let cluster = json!({"apiVersion": "windlass.io/v1alpha1", "kind": "Cluster", "metadata": {"name": name}});
    group.request_until_accepted(Method::POST, CLUSTERS, Some(&cluster)).await?;
    let token =
        group.request_until_accepted(Method::POST, &format!("{CLUSTERS}/{name}/token"), Some(&json!({}))).await?;
    let text = |pointer: &str| {
        token.pointer(pointer).and_then(Value::as_str).context("the join token response lacks a required field")
    };
    let pin = text("/status/rootPin")?.parse()?;
    let number = u64::try_from(number).unwrap_or(u64::MAX);
    Agent::enrol(&dialer, group.agents(), text("/status/token")?, pin, number).await
}
