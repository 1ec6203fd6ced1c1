//! The setup that all scenarios share: a hub cluster, client load and the final consistency checks.

use std::{
    sync::atomic::{AtomicUsize, Ordering},
    time::{Duration, Instant},
};

use anyhow::{Context as _, Result, bail, ensure};

use super::{
    group::{Group, GroupOptions},
    history::{Counts, Outcome},
    register::{ReadConsistency, RegisterClient, RegisterKnowledge, RegisterValue},
    workload::{Workload, wait_for_equal_replicas},
};
use crate::host::{WAIT_DEADLINE, wait_until};

/// The number of clients in a scenario: enough to cause write conflicts, few enough for two cores.
const CLIENTS: usize = 4;

#[derive(Debug)]
pub struct ScenarioFixture {
    pub group: Group,
    pub workload: Workload,
}

impl ScenarioFixture {
    /// Starts a hub cluster and its clients. Returns once a write has been acknowledged.
    pub async fn start(options: &GroupOptions) -> Result<Self> {
        let group = Group::start(options.clone()).await?;
        Self::over(group, options.seed).await
    }

    /// Starts clients against an existing hub cluster. Returns once a write has been acknowledged.
    pub async fn over(group: Group, seed: u64) -> Result<Self> {
        let workload = Workload::start(group.access(), CLIENTS, seed)?;
        workload.acknowledged_after(Instant::now()).await?;
        Ok(Self { group, workload })
    }

    /// Waits for a leader and returns its zero-based index.
    ///
    /// # Errors
    /// Fails on timeout.
    pub async fn leader(&self) -> Result<usize> {
        self.group.leader_other_than(None, WAIT_DEADLINE).await
    }

    /// Lets the clients run for `time`, then waits until a write sent since the start of that period is acknowledged.
    pub async fn work_for(&self, time: Duration) -> Result<()> {
        let start = Instant::now();
        tokio::time::sleep(time).await;
        self.workload.acknowledged_after(start).await.map(drop)
    }

    /// Creates an additional client for sending requests to a specific hub.
    ///
    /// # Errors
    /// Fails if TLS cannot be set up.
    pub fn prober(&self) -> Result<Prober> {
        // A unique client number keeps the written values unique.
        let number = PROBERS.fetch_add(1, Ordering::Relaxed);
        Ok(Prober { client: self.workload.client(self.group.access(), number)?, seen: None })
    }

    /// Stops the clients and runs the final checks: all hubs are ready, a write succeeds, all acknowledged writes are
    /// present, the history is linearizable, and the replicas are equal.
    pub async fn run_final_checks(&mut self) -> Result<String> {
        self.group.all_ready().await?;
        self.workload.acknowledged_after(Instant::now()).await?;
        self.workload.finish().await?;
        let operations = self.workload.check_history()?;
        let mut entries = 0;
        for hub in 0..self.group.size() {
            entries = self.workload.check_ledger(self.group.api(), hub).await?;
        }
        wait_for_equal_replicas(&self.group).await?;
        let Counts { writes, unknown, labelled, .. } = self.workload.recorder().counts();
        Ok(format!(
            "history of {operations} operations is linearizable ({writes} writes, {unknown} of unknown outcome, \
             {labelled} reads marked as possibly stale); all {entries} acknowledged entries are present; replicas \
             are equal"
        ))
    }
}

/// A client that sends requests to a specific hub. Its operations are part of the checked history.
#[derive(Debug)]
pub struct Prober {
    client: RegisterClient,
    seen: Option<RegisterValue>,
}

impl Prober {
    /// Reads the prober's register, creating it if needed. Call this before injecting the fault.
    ///
    /// # Errors
    /// Fails if the hub cluster does not respond in time.
    pub async fn prepare(&mut self) -> Result<()> {
        let Self { client, seen } = self;
        wait_until(WAIT_DEADLINE, "the prober's register", async || {
            match client.read(REGISTER).await {
                RegisterKnowledge::Known(None) => drop(client.create(REGISTER).await),
                RegisterKnowledge::Known(found) => {
                    *seen = found;
                    return Ok(Some(()));
                }
                RegisterKnowledge::Lost => {}
            }
            Ok(None)
        })
        .await
    }

    /// Sends a compare-and-swap to `hub`, using the version that [`Self::prepare`] read.
    pub async fn write_at(&mut self, hub: usize) -> Result<Outcome> {
        let seen = self.seen.clone().context("Prober::prepare must be called before writing")?;
        Ok(self.client.swap_at(hub, REGISTER, &seen).await)
    }

    /// Reads the prober's register from `hub` and returns the consistency of the result.
    pub async fn read_at(&mut self, hub: usize) -> ReadConsistency {
        self.client.read_at(hub, REGISTER).await
    }

    /// Sends reads and writes for `time` to a hub that has no quorum. Returns the number of reads that it marked as
    /// possibly stale.
    ///
    /// # Errors
    /// Fails if the hub serves a linearizable read or acknowledges a write.
    pub async fn check_no_quorum(&mut self, hub: usize, time: Duration) -> Result<u32> {
        let (end, mut labelled) = (Instant::now() + time, 0);
        while Instant::now() < end {
            match self.read_at(hub).await {
                ReadConsistency::Linearizable => {
                    bail!("hub {} served a read as linearizable without a quorum", hub + 1)
                }
                ReadConsistency::Labelled => labelled += 1,
                ReadConsistency::Nothing => {}
            }
            let outcome = self.write_at(hub).await?;
            ensure!(outcome != Outcome::Done, "hub {} acknowledged a write without a quorum", hub + 1);
        }
        Ok(labelled)
    }
}

/// The client number of the next prober. It starts far above the numbers of the workload's clients.
static PROBERS: AtomicUsize = AtomicUsize::new(1_000);
const REGISTER: &str = "probed";
