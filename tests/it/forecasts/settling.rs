//! Waits until the hub and the agents have nothing left to do.

use std::{collections::BTreeSet, sync::Arc, time::Duration};

use anyhow::{Context as _, Result, ensure};
use serde_json::{Value, json};
use tokio::time::Instant;
use windlass_formats::json;
use windlass_hub_core::state::AssignmentRecord;
use windlass_model::{
    ids::NamespacedName,
    resource::{HELD_FINALIZER, Kind, REFRESH_ANNOTATION},
};
use windlass_test_support::poll_every;
use windlass_tests::WAIT_DEADLINE;

use super::fleet::{FLAKY, OWN, PROBE, UntidyFleet, items, name_of};
use crate::plan::ARGO;

const POLL: Duration = Duration::from_millis(10);
/// The number of polls without a change after which the test asks whether the fleet has settled.
const QUIET_POLLS: usize = 4;
/// The time without any change after which a wait counts as lasting, although its status says that it ends by itself.
const LASTING: Duration = Duration::from_secs(2);
/// The same for a running sync. An agent waits 5 s before it prunes what may have moved.
const LASTING_SYNC: Duration = Duration::from_secs(10);
/// The passes that this time must include, so that a busy machine does not look like a fleet at rest.
const LASTING_PASSES: usize = 8;

impl UntidyFleet {
    /// Waits until a pass of the planner has changed nothing, and no status shows work in progress.
    pub(super) async fn settle(&mut self) -> Result<()> {
        self.await_commit().await?;
        let (began, mut activity) = (Instant::now(), self.await_quiet().await?);
        // An agent that retries a blocked deletion stays active, so a lasting wait is recognized by its results.
        let (mut results, mut changed_at, mut passes) = (None, began, 0);
        loop {
            self.await_pass().await?;
            let waits = self.work_in_progress().await?;
            let new = Vec::from_iter(waits.difference(&self.lasting_waits));
            let limit = if new.iter().any(|it| it.contains("SyncRunning")) { LASTING_SYNC } else { LASTING };
            let is_idle = new.is_empty() && self.activity() == activity;
            if !is_idle {
                let current = Some((self.snapshot(), waits.clone()));
                if results != current {
                    (results, changed_at, passes) = (current, Instant::now(), 0);
                }
                passes += 1;
            }
            if is_idle || (changed_at.elapsed() >= limit && passes >= LASTING_PASSES) {
                self.lasting_waits = waits;
                return Ok(());
            }
            ensure!(began.elapsed() < 2 * WAIT_DEADLINE, "the fleet does not settle: {waits:?}");
            let is_active = async || Ok((self.activity() != activity).then_some(()));
            if poll_every(POLL, limit / 16, "a change", is_active).await.is_ok() {
                activity = self.await_quiet().await?;
            }
        }
    }

    /// Waits until the hub has read the newest commit.
    async fn await_commit(&self) -> Result<()> {
        let has_commit =
            || self.probe().is_ok_and(|it| it.target.as_ref().is_some_and(|it| it.revision == self.repository.head));
        if !has_commit() {
            self.hub.change(PROBE, |it| it["metadata"]["annotations"][REFRESH_ANNOTATION] = json!("normal")).await?;
        }
        poll_every(POLL, WAIT_DEADLINE, "the hub to read the commit", async || Ok(has_commit().then_some(()))).await
    }

    /// Waits until the planner has evaluated the changes that were made before the call.
    async fn await_pass(&self) -> Result<()> {
        let before = self.probe()?;
        let edit = |it: &mut Value| {
            let limit = &mut it["spec"]["syncPolicy"]["retry"]["limit"];
            *limit = json!(limit.as_u64().unwrap() + 1);
        };
        self.hub.change(PROBE, edit).await?;
        let is_planned = async || Ok((self.probe()?.policy != before.policy).then_some(()));
        poll_every(POLL, WAIT_DEADLINE, "a pass of the planner", is_planned).await
    }

    fn probe(&self) -> Result<Arc<AssignmentRecord>> {
        let state = self.hub.node.replica.state();
        state.assignment(&NamespacedName::new("argocd", PROBE)).cloned().context("the probe has no assignment")
    }

    /// Waits for a short pause in the fleet's activity, and returns that activity.
    async fn await_quiet(&self) -> Result<Vec<String>> {
        let (mut last, mut polls) = (Vec::new(), 0);
        poll_every(POLL, WAIT_DEADLINE, "a pause", async || {
            let earlier = std::mem::replace(&mut last, self.activity());
            polls = if earlier == last { polls + 1 } else { 0 };
            Ok((polls >= QUIET_POLLS).then_some(earlier))
        })
        .await
    }

    /// Returns the versions of everything that changes while the fleet is at work.
    fn activity(&self) -> Vec<String> {
        let state = self.hub.node.replica.state();
        let kinds = [Kind::Application, Kind::ApplicationSet, Kind::Rollout];
        let objects = kinds.into_iter().flat_map(|kind| state.objects(kind, None));
        let objects = objects.filter(|(key, _)| !key.name.name.starts_with(PROBE));
        let mut versions = Vec::from_iter(objects.map(|(_, record)| record.revision.to_string()));
        for (_, cluster) in state.clusters().filter(|(_, it)| it.name != PROBE) {
            versions.push(format!("{:?} {:?}", cluster.generation, cluster.receipts));
        }
        for agent in self.agents.values() {
            let version = |live: &Arc<Value>| json::text(live, &["metadata", "resourceVersion"]).to_owned();
            agent.cluster.with(|cluster| versions.extend(cluster.iter().map(|(_, live)| version(live))));
        }
        versions
    }

    /// Describes the work that the hub's state and the statuses show as unfinished.
    async fn work_in_progress(&self) -> Result<BTreeSet<String>> {
        let mut found = BTreeSet::new();
        for application in self.list(&format!("{ARGO}/applications")).await? {
            let is_reachable = !self.is_offline || application["spec"]["destination"]["name"] != FLAKY;
            let name = name_of(&application);
            if application.get("operation").is_some() {
                found.insert(format!("{name} has a request"));
            }
            if is_reachable && name != PROBE {
                found.extend(self.waits_of(&application).into_iter().map(|wait| format!("{name} {wait}")));
            }
        }
        for rollout in self.list(&format!("{OWN}/namespaces/argocd/rollouts")).await? {
            let (name, status) = (name_of(&rollout), &rollout["status"]);
            if matches!(status["phase"].as_str(), Some("Progressing" | "Pending")) && !name.starts_with(PROBE) {
                found.insert(format!("rollout {name} {} {}", status["step"], status["waitingFor"]));
            }
        }
        let state = self.hub.node.replica.state();
        let is_connected = |uid: &str| state.cluster(uid).is_none_or(|it| it.session.is_some());
        for (_, cluster) in state.clusters().filter(|(uid, _)| is_connected(uid)) {
            if cluster.acknowledged != cluster.generation {
                found.insert(format!("{} lacks {:?}", cluster.name, cluster.generation));
            }
        }
        for (name, it) in state.assignments().filter(|(name, it)| name.name != PROBE && is_connected(&it.cluster)) {
            let sent = (it.ordinal, it.target.as_ref().map(|bundle| bundle.digest));
            if it.operation.is_some() || it.receipt.as_ref().map(|report| (report.ordinal, report.target)) != Some(sent)
            {
                found.insert(format!("{name} has not reported on {sent:?} {:?}", it.last_operation));
            }
        }
        Ok(found)
    }

    fn waits_of(&self, application: &Value) -> Vec<String> {
        let (status, blockers) = (&application["status"], items(&application["status"]["blockers"]));
        if items(&application["metadata"]["finalizers"]).contains(&json!(HELD_FINALIZER)) {
            return Vec::new();
        }
        let automatic = blockers.iter().filter(|it| it["ends"] != "Manually");
        let mut waits = Vec::from_iter(automatic.map(|it| format!("{} {}", it["reason"], it["resources"])));
        let is_current = status["sync"]["status"] == "Synced" && status["sync"]["revision"] == self.repository.head;
        if blockers.is_empty() && !is_current {
            waits.push(format!("is behind without a cause: {}", status["sync"]["status"]));
        }
        waits
    }
}
