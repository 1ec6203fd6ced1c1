//! Delays the targets of agents before 0.4.0 while a receiver is being evaluated. Remove it with the support for them.
//!
//! The sync of such an agent does not await a [delayed prune](super::delayed_prunes), so a manual sync would lose it.

use std::{collections::BTreeSet, time::Duration};

use tokio::time::Instant;
use windlass_decide::{
    agents::rules::older_agents::has_own_move_guard,
    planner::{Applications, PreparedApplication},
};
use windlass_hub_core::{ObjectKey, State};
use windlass_hub_state::repositories::Repositories;
use windlass_model::ids::NamespacedName;

use super::{Planner, applications::PlanResult};
use crate::rendering::SourceRef;

/// The time within which all pollers of a repository are expected to have read a shared reference listing.
const SHARED_WITHIN: Duration = Duration::from_millis(150);

/// Returns whether an Application's agent is from before 0.4.0. No other Application reaches these delays.
pub(super) fn has_older_agent(state: &State, name: &NamespacedName) -> bool {
    state.on_agent(name).is_some_and(|known| has_own_move_guard(state, &known.cluster))
}

impl Planner {
    /// Removes from `wanted` and returns the Applications that must wait for a poll.
    pub(super) async fn defer_for_older_agents(
        &mut self,
        state: &State,
        applications: &Applications,
        wanted: &mut BTreeSet<NamespacedName>,
        repositories: &Repositories,
    ) -> BTreeSet<NamespacedName> {
        if !wanted.iter().any(|name| has_older_agent(state, name)) {
            return BTreeSet::new();
        }
        let mut deferred = self.defer_for_new_applications(state, applications, wanted, repositories).await;
        deferred.extend(self.defer_for_stale_references(state, wanted, repositories).await);
        deferred
    }

    /// Removes the results that must wait for work in the background, and returns their Applications.
    pub(super) async fn delay_for_older_agents(
        &mut self,
        (state, applications): (&State, &Applications),
        results: &mut Vec<PlanResult>,
        pass: u64,
    ) -> BTreeSet<NamespacedName> {
        if self.background.backlog.is_empty() {
            return BTreeSet::new();
        }
        let mut removals = Vec::new();
        for PlanResult { outcome, .. } in results.iter() {
            if let Some((change, _)) = &outcome.change
                && has_older_agent(state, &outcome.name)
                && let Some(removal) = self.removal(state, change, pass).await
            {
                removals.push((outcome.name.clone(), removal));
            } else {
                self.background.backlog.release(&outcome.name);
            }
        }
        let delayed = self.background.backlog.hold(state, applications, removals);
        results.retain(|result| !delayed.contains(&result.outcome.name));
        delayed
    }

    /// Removes from `wanted` and returns the existing Applications that use a repository for which a new Application
    /// still awaits a poll. If a commit moves resources to the new Application, the old one must not prune them first.
    async fn defer_for_new_applications(
        &mut self,
        state: &State,
        applications: &Applications,
        wanted: &mut BTreeSet<NamespacedName>,
        repositories: &Repositories,
    ) -> BTreeSet<NamespacedName> {
        let is_known = |name: &NamespacedName| state.assignment(name).is_some();
        let new: Vec<NamespacedName> = wanted.iter().filter(|name| !is_known(name)).cloned().collect();
        if new.len() == wanted.len() {
            return BTreeSet::new();
        }
        let mut awaited = BTreeSet::new();
        for name in new {
            let Some(record) = state.object(&ObjectKey::application(&name)) else { continue };
            let Some(since) = self.tracker.fresh_since(&name, record, Instant::now()) else { continue };
            let PreparedApplication::Render(render) = applications.prepare(&name, record) else { continue };
            for source in SourceRef::followed(&render, repositories) {
                if self.read_source(record, &source, Some(since)).await.is_none() {
                    awaited.insert(source.repository.url);
                }
            }
        }
        self.tracker.defer(wanted, &awaited, |name| has_older_agent(state, name))
    }

    /// Removes from `wanted` and returns the Applications that use a repository in which one reference has moved since
    /// another was last polled. If resources move from one branch to another, they must not be pruned before the other
    /// branch is planned.
    async fn defer_for_stale_references(
        &mut self,
        state: &State,
        wanted: &mut BTreeSet<NamespacedName>,
        repositories: &Repositories,
    ) -> BTreeSet<NamespacedName> {
        let mut early = BTreeSet::new();
        for url in self.tracker.repositories_of(wanted) {
            let Some((since, older)) = self.older_references(&url) else { continue };
            tracing::debug!(
                url,
                older = older.len(),
                elapsed_ms = since.elapsed().as_millis(),
                "a branch or tag has a new commit; polling the repository's other branches and tags too"
            );
            // Their pollers normally reuse the same listing. Trigger a poll only if they have missed it.
            if since.elapsed() > SHARED_WITHIN {
                for (origin, reference) in older {
                    self.watches.read_since(&repositories.at(&origin), &reference, since).await;
                }
            }
            early.insert(url);
        }
        if !early.is_empty() {
            self.watches.schedule_pass();
        }
        self.tracker.defer(wanted, &early, |name| has_older_agent(state, name))
    }
}
