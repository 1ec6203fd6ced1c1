//! The metrics of Applications: one series each, and their sums.

use std::{
    cell::LazyCell,
    collections::{BTreeMap, HashMap},
    fmt,
};

use windlass_decide::settings::quotas::StoredContent;
use windlass_formats::time::Millis;
use windlass_hub_core::{ObjectRecord, State, status_inputs::StatusSummary};
use windlass_metrics::Exposition;
use windlass_model::{
    ids::NamespacedName,
    resource::Kind,
    status::{HealthStatus, SyncStatus},
};
use windlass_rollout::{MemberState, Scope, Track};

use crate::{
    clusters::{AssignedCluster, Clusters},
    fields::ApplicationFields,
    sets::Sets,
    settings::LabelKeys,
    syncs::ExportedCounters,
};

/// The reason why an Application's status is expected and needs no alert of its own.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
enum AlertSuppression {
    None,
    Rollout,
    Disconnected,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
struct Status {
    sync: SyncStatus,
    health: HealthStatus,
    hold: AlertSuppression,
}

impl Status {
    fn of(name: &NamespacedName, summary: &StatusSummary<'_>, scope: Option<&Scope>) -> Self {
        let sync = summary.sync();
        let is_waiting = |(scope, track)| waits_for_step(name, scope, track);
        let hold = if summary.unreachable_since.is_some() {
            AlertSuppression::Disconnected
        } else if sync == SyncStatus::OutOfSync && scope.zip(summary.track).is_some_and(is_waiting) {
            AlertSuppression::Rollout
        } else {
            AlertSuppression::None
        };
        Self { sync, health: summary.health(), hold }
    }

    fn labels(self) -> [(&'static str, &'static str); 3] {
        let held = match self.hold {
            AlertSuppression::None => "",
            AlertSuppression::Rollout => "rollout",
            AlertSuppression::Disconnected => "disconnected",
        };
        [("sync_status", self.sync.as_str()), ("health_status", self.health.as_str()), ("held", held)]
    }
}

/// Returns whether a rollout will deploy the Application's change later. That is not so after a rollback, a skip or an abort.
fn waits_for_step(name: &NamespacedName, scope: &Scope, track: &Track) -> bool {
    let Some(target) = track.pending().filter(|_| track.block.is_none()) else { return false };
    match scope.member(track.last, name).filter(|member| member.deploys(target)) {
        Some(member) if member.state == MemberState::Waiting => {
            scope.rollout(track.last).is_some_and(|it| it.is_open())
        }
        Some(member) => member.state == MemberState::Deferred,
        None => scope.pause().is_some() || scope.header().gathering_since.is_some(),
    }
}

/// The label values of one Application, borrowed from the state.
struct Row<'a> {
    name: &'a NamespacedName,
    object: &'a ObjectRecord,
    fields: &'a ApplicationFields,
    cluster: Option<&'a AssignedCluster<'a>>,
    set: Option<&'a NamespacedName>,
    status: Status,
    is_syncing: bool,
    /// The time up to which an agent has kept the status current, or `None` if no agent does.
    watched_until: Option<Millis>,
}

impl<'a> Row<'a> {
    fn identity(&self) -> [(&'static str, &'a str); 3] {
        [("namespace", &self.name.namespace), ("name", &self.name.name), ("project", &self.fields.project)]
    }

    /// Returns the cluster's name and URL. Those of an unassigned Application are as its spec has them.
    fn destination(&self) -> (&'a str, &'a str) {
        let written = &self.fields.destination;
        self.cluster.map_or((&written.name, &written.server), |cluster| (cluster.name, cluster.server))
    }

    fn info(&self) -> [(&'static str, &'a str); 12] {
        let ([namespace, name, project], [sync, health, held]) = (self.identity(), self.status.labels());
        let (dest_name, dest_server) = self.destination();
        let operation = match (self.object.deleting, self.is_syncing) {
            (true, _) => "delete",
            (false, true) => "sync",
            (false, false) => "",
        };
        [
            namespace,
            name,
            project,
            ("autosync_enabled", if self.fields.is_automated { "true" } else { "false" }),
            ("repo", &self.fields.repo),
            ("dest_server", dest_server),
            ("dest_name", dest_name),
            ("dest_namespace", &self.fields.destination.namespace),
            sync,
            health,
            ("operation", operation),
            held,
        ]
    }
}

/// The numbers of Applications in the groups that have a limit.
pub(crate) struct GroupSizes<'a> {
    pub(crate) by_set: BTreeMap<&'a NamespacedName, u64>,
    pub(crate) largest_cluster: u64,
}

/// The label values of all Applications. The format needs the samples of one metric together, so they are read several times.
pub(crate) struct Applications<'a>(Vec<Row<'a>>);

impl<'a> Applications<'a> {
    pub(crate) fn of(
        state: &'a State,
        content: &dyn StoredContent,
        clusters: &'a Clusters<'a>,
        sets: &Sets<'a>,
        now: Millis,
    ) -> Self {
        let reports = LazyCell::new(|| crate::waiting::reports(state, content));
        let rows = state.status_summaries().filter_map(|(key, object, summary, scope)| {
            let (fields, assignment) = (ApplicationFields::of(object)?, summary.assignment);
            let is_watched =
                assignment.is_some_and(|it| it.receipt.is_some()) && !summary.is_failing && !fields.is_skipped;
            let mut status = Status::of(&key.name, &summary, scope);
            if status.health == HealthStatus::Missing {
                let detail = assignment.and_then(|it| it.receipt.as_ref()?.detail);
                status.health = detail.and_then(|it| reports.get(&it)?.health_of_existing).unwrap_or(status.health);
            }
            Some(Row {
                name: &key.name,
                object,
                fields,
                cluster: assignment.and_then(|it| clusters.destination(&it.cluster)),
                set: sets.owner(object),
                status,
                is_syncing: fields.has_operation
                    || assignment.is_some_and(|it| it.operation.is_some() && !it.has_ended()),
                watched_until: is_watched.then(|| summary.unreachable_since.unwrap_or(now)),
            })
        });
        // A vector that grows by doubling would touch more than twice this memory.
        let mut all = Vec::with_capacity(state.objects(Kind::Application, None).count());
        all.extend(rows);
        Self(all)
    }

    /// Writes the series of each Application.
    pub(crate) fn write_each(
        &self,
        out: &mut Exposition<'_>,
        keys: &LabelKeys,
        counters: &ExportedCounters,
    ) -> fmt::Result {
        let mut samples = out.gauges("argocd_app_info", "Information about an Application.")?;
        self.0.iter().try_for_each(|row| samples.add(&row.info(), true))?;
        if !keys.is_empty() {
            let mut samples = out.gauges("argocd_app_labels", "The labels of an Application.")?;
            self.0.iter().try_for_each(|row| keys.write(&mut samples, &row.identity(), row.object))?;
        }
        let mut samples = out.counters("argocd_app_sync_total", "The finished syncs of an Application.")?;
        let mut counts_of = counters.in_order();
        for row in &self.0 {
            let ([namespace, name, project], server) = (row.identity(), ("dest_server", row.destination().1));
            let (syncs, dry_runs) = counts_of(row.name, &row.object.uid);
            for (dry_run, counts) in std::iter::once(("false", syncs)).chain(dry_runs.map(|counts| ("true", counts))) {
                for (phase, count) in counts.by_phase() {
                    samples.add(
                        &[namespace, name, project, server, ("phase", phase.as_str()), ("dry_run", dry_run)],
                        count,
                    )?;
                }
            }
        }
        let help = "The Unix time at which an Application's status was last known to be current.";
        let mut samples = out.gauges("argocd_app_reconcile_timestamp", help)?;
        self.0.iter().try_for_each(|row| {
            let time = row.watched_until.unwrap_or_else(|| row.fields.reconciled_at(row.object));
            samples.add(&row.identity(), time.as_secs())
        })
    }

    /// Writes the numbers of Applications by project, ApplicationSet and cluster.
    pub(crate) fn write_aggregates(&self, out: &mut Exposition<'_>) -> Result<GroupSizes<'a>, fmt::Error> {
        let (mut by_owner, mut by_cluster) =
            (HashMap::<_, u64>::new(), BTreeMap::<_, (_, BTreeMap<Status, u64>)>::new());
        for row in &self.0 {
            *by_owner.entry((row.set, &*row.fields.project, row.name.namespace.as_str(), row.status)).or_default() += 1;
            if let Some(cluster) = row.cluster {
                let (_, counts) = by_cluster.entry(cluster.index).or_insert_with(|| (cluster.name, BTreeMap::new()));
                *counts.entry(row.status).or_default() += 1;
            }
        }
        let mut sizes = GroupSizes { by_set: BTreeMap::new(), largest_cluster: 0 };
        let mut samples = out.gauges("windlass_applications", "The number of Applications.")?;
        for ((set, project, namespace, status), count) in BTreeMap::from_iter(by_owner) {
            let ([sync, health, held], appset) = (status.labels(), set.map_or("", |set| set.name.as_str()));
            samples.add(
                &[("namespace", namespace), ("project", project), ("appset", appset), sync, health, held],
                count,
            )?;
            if let Some(set) = set {
                *sizes.by_set.entry(set).or_default() += count;
            }
        }
        let mut samples = out.gauges("windlass_cluster_applications", "The number of Applications on a cluster.")?;
        for (cluster, counts) in by_cluster.into_values() {
            sizes.largest_cluster = sizes.largest_cluster.max(counts.values().sum());
            for (status, count) in counts {
                let [sync, health, held] = status.labels();
                samples.add(&[("name", cluster), sync, health, held], count)?;
            }
        }
        Ok(sizes)
    }
}
