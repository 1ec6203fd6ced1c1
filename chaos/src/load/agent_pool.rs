//! A large set of light agents and their shared statistics.

use std::{
    collections::BTreeMap,
    sync::{Arc, Mutex, MutexGuard, PoisonError},
    time::Duration,
};

use anyhow::{Context as _, Result, ensure};
use futures::{StreamExt as _, TryStreamExt as _, stream};
use tokio::{sync::Semaphore, task::JoinSet, time::sleep};
use windlass_transport::{
    endpoint::{CloseCode, Connection, Dialer, Tuning},
    identity::KeyMaterial,
};

use super::{
    agent::LightAgent,
    fixture::{LoadFixture, PHASE_TIMEOUT},
};
use crate::host::{WAIT_DEADLINE, wait_until};

/// The number of concurrent enrolments. It stays below a hub's limit of 256 unauthenticated connections.
pub(super) const CONCURRENT_ENROLMENTS: usize = 48;
/// The number of agents that share a UDP socket. Its buffers can absorb a burst from this many.
const AGENTS_PER_SOCKET: usize = 100;
/// The time between the starts of two agents. `load connect` measures agents that all connect at once.
const START_INTERVAL: Duration = Duration::from_millis(4);
/// The number of connection attempts that start in one round of this process's scheduler.
const DIALS_PER_ROUND: usize = 4;

/// The way in which light agents start their connection attempts.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Pacing {
    /// The agents start one after the other, and a [`DialPacer`] limits their attempts.
    Gradual,
    /// All agents start at the same moment, and only their own backoff delays an attempt.
    AtOnce,
}

/// A limit on the rate of connection attempts, which follows the load of this process and ignores that of the hubs.
///
/// Real agents do not share a CPU. Light agents do, so without this limit their own attempts would delay each other's
/// packets until all of them time out, even if the hubs respond immediately.
#[derive(Clone, Debug)]
pub(super) struct DialPacer(Arc<Semaphore>);

impl DialPacer {
    fn new() -> Self {
        Self(Arc::new(Semaphore::new(DIALS_PER_ROUND)))
    }

    /// Waits until an agent may start a connection attempt.
    pub(super) async fn wait(&self) {
        let _turn = self.0.acquire().await;
        // A task that a timer wakes runs after the tasks that are already runnable.
        sleep(Duration::from_millis(1)).await;
    }
}

/// The statistics of all light agents. Clones share the same data.
#[derive(Clone, Debug, Default)]
pub(super) struct AgentStatistics(Arc<Mutex<SessionRecords>>);

#[derive(Debug, Default)]
struct SessionRecords {
    open: usize,
    /// Each agent's latest connection since [`AgentStatistics::reset`].
    connections: BTreeMap<u64, Connection>,
    /// The bytes sent and received on the connections that those replaced.
    earlier_traffic: (u64, u64),
    /// The number of failed attempts and sessions, by error message without its digits.
    failures: BTreeMap<String, u64>,
}

/// A guard that counts a session as open until it is dropped.
#[derive(Debug)]
pub(super) struct SessionGuard(AgentStatistics);

impl Drop for SessionGuard {
    fn drop(&mut self) {
        let mut records = self.0.lock();
        records.open = records.open.saturating_sub(1);
    }
}

impl AgentStatistics {
    fn lock(&self) -> MutexGuard<'_, SessionRecords> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Records that `agent` has established a session on `connection`.
    #[must_use]
    pub(super) fn record_session(&self, agent: u64, connection: &Connection) -> SessionGuard {
        let mut records = self.lock();
        if let Some(replaced) = records.connections.insert(agent, connection.clone()) {
            records.earlier_traffic = add_traffic(records.earlier_traffic, &replaced);
        }
        records.open += 1;
        SessionGuard(self.clone())
    }

    /// Records a failed connection attempt or session.
    pub(super) fn record_failure(&self, error: &anyhow::Error) {
        let message: String = format!("{error:#}").chars().filter(|it| !it.is_ascii_digit()).collect();
        *self.lock().failures.entry(message).or_default() += 1;
    }

    /// Returns the numbers of failed attempts and sessions by cause, and starts counting again.
    pub(super) fn take_failures(&self) -> String {
        let failures = std::mem::take(&mut self.lock().failures);
        let lines = failures.iter().map(|(message, count)| format!("\n  {count} times: {message}"));
        format!("failed or lost connections: {}{}", failures.values().sum::<u64>(), lines.collect::<String>())
    }

    /// Waits until `count` sessions are open and `count` agents have connected since [`Self::reset`].
    pub(super) async fn wait_for_sessions(&self, count: usize) -> Result<()> {
        wait_until(PHASE_TIMEOUT, format!("{count} agents to connect"), async || {
            let (open, agents) = {
                let records = self.lock();
                (records.open, records.connections.len())
            };
            ensure!(open.min(agents) >= count, "{open} sessions are open");
            Ok(Some(()))
        })
        .await
    }

    /// Starts a new measurement by clearing the recorded connections and failures.
    pub(super) fn reset(&self) {
        let mut records = self.lock();
        records.connections.clear();
        records.earlier_traffic = (0, 0);
        records.failures.clear();
    }

    /// Closes the connections of `count` agents, starting with the agent at position `first`. They reconnect.
    pub(super) fn disconnect(&self, first: usize, count: usize) {
        let records = self.lock();
        let chosen = records.connections.values().cycle().skip(first).take(count);
        chosen.for_each(|connection| connection.close(CloseCode::DONE, "the load test closed the connection"));
    }

    /// Returns the UDP payload bytes that agents have sent and received in all sessions since [`Self::reset`].
    pub(super) fn traffic(&self) -> (u64, u64) {
        let records = self.lock();
        records.connections.values().fold(records.earlier_traffic, add_traffic)
    }
}

fn add_traffic(total: (u64, u64), connection: &Connection) -> (u64, u64) {
    let (sent, received) = connection.traffic();
    (total.0 + sent, total.1 + received)
}

/// A set of enrolled light agents, which [`AgentPool::start`] runs.
#[derive(Debug)]
pub(super) struct AgentPool(Vec<(LightAgent, Dialer)>);

impl AgentPool {
    /// Registers `count` clusters and enrols an agent for each.
    pub(super) async fn enrol(fixture: &LoadFixture, count: usize) -> Result<Self> {
        let sockets = count.div_ceil(AGENTS_PER_SOCKET);
        let dialers = (0..sockets).map(|_| Ok(Dialer::bind(Tuning::default())?)).collect::<Result<Vec<Dialer>>>()?;
        let enrol = async |number: usize| {
            let dialer = dialers.get(number / AGENTS_PER_SOCKET).context("no socket was allocated for the agent")?;
            let token = fixture.register(number).await?;
            let (key, index) = (KeyMaterial::generate()?, u64::try_from(number)?);
            // Like a real agent, it tries again with the same key if a hub is busy.
            let agent = wait_until(WAIT_DEADLINE, format!("agent {number} to enrol"), async || {
                LightAgent::enrol(dialer, fixture.group.agents(), (&token, key.clone()), index).await.map(Some)
            })
            .await?;
            anyhow::Ok((agent, dialer.clone()))
        };
        Ok(Self(stream::iter(0..count).map(enrol).buffered(CONCURRENT_ENROLMENTS).try_collect().await?))
    }

    /// Removes and returns the last `count` agents.
    pub(super) fn split_off(&mut self, count: usize) -> Self {
        Self(self.0.split_off(self.0.len().saturating_sub(count)))
    }

    /// Starts the agents, and runs them until the result is dropped.
    #[must_use]
    pub(super) fn start(self, statistics: &AgentStatistics, pacing: Pacing) -> JoinSet<()> {
        let pacer = (pacing == Pacing::Gradual).then(DialPacer::new);
        let run = |(number, (agent, dialer)): (u32, (LightAgent, Dialer))| {
            let (pacer, statistics) = (pacer.clone(), statistics.clone());
            async move {
                if pacer.is_some() {
                    sleep(START_INTERVAL * number).await;
                }
                agent.run(dialer, pacer, statistics).await;
            }
        };
        (0..).zip(self.0).map(run).collect()
    }
}
