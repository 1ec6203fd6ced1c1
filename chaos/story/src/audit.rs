//! An audit on a real API server: it causes one fault at a time, and compares the hub's claims with Git and the cluster.
//!
//! The simulated clusters of an episode have no storage, permissions or API versions that could fail.

mod claims;
mod faults;
mod shop;
mod stage;

use std::path::PathBuf;

use anyhow::{Context as _, Result};
use serde_json::Value;
use windlass_test_host::Programs;
use windlass_test_support::Random;

use self::{faults::Fault, stage::Stage};

/// A Kubernetes cluster that an audit may damage. Pods whose image has the tag `broken` must fail, and all others become ready.
#[expect(async_fn_in_trait, reason = "an audit runs on one task")]
pub trait RealCluster {
    /// Reads an API path as an administrator.
    async fn get(&self, path: &str) -> Result<Value>;
    /// Applies an object on the server's side as an administrator, and takes over its fields.
    async fn apply(&self, object: &Value) -> Result<()>;
    /// Returns a kubeconfig file for a ServiceAccount.
    async fn kubeconfig(&self, namespace: &str, account: &str) -> Result<PathBuf>;
    /// Restarts the API server, which ends all watches.
    async fn restart(&mut self) -> Result<()>;
    /// Saves the data of etcd.
    async fn save(&mut self) -> Result<()>;
    /// Returns etcd to the saved data.
    async fn restore(&mut self) -> Result<()>;
}

/// Causes each kind of fault once, in an order that depends on `seed`. Returns one line for each false claim.
///
/// # Errors
/// Fails if a fault cannot be caused, or if a release does not arrive after the fault has ended.
pub async fn audit(cluster: &mut impl RealCluster, programs: &Programs, seed: u64) -> Result<Vec<String>> {
    let mut stage = Stage::start(cluster, programs).await?;
    let (mut random, mut remaining) = (Random::new(seed), Vec::from(Fault::ALL));
    let mut findings = Vec::new();
    while !remaining.is_empty() {
        let fault = remaining.swap_remove(random.below(remaining.len()));
        let found = fault.play(&mut stage, &mut random).await.with_context(|| format!("failed to play {fault:?}"))?;
        eprintln!("{fault:?}: {}", found.as_deref().unwrap_or("no false claim"));
        if let Some(claim) = found {
            findings.push(format!("{fault:?}: {claim}"));
            // The next finding must not be a consequence of this one.
            stage.restart_agent()?;
        }
        stage.release().await.with_context(|| format!("the release after {fault:?} did not arrive"))?;
    }
    Ok(findings)
}
