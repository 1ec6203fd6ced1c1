//! Plans the ordered tasks of one sync attempt. The plan is built once, from the cluster state at that time.

use std::{collections::BTreeSet, sync::Arc};

use windlass_model::{
    manifest::ResourceKey,
    resource::FROM_WAVE_OPTION,
    status::{HealthStatus, blocker::Blocker},
};
use windlass_protocol::message::Operation as RequestedOperation;

use super::task::{Stage, Task, TaskState, TaskWork};
use crate::{
    diff::{self, IgnoreRules},
    helm::hooks::HelmEvent,
    hook,
    metadata::Metadata as _,
    options::{self, SyncOptions},
    order::{self, Phase},
    packed::Packed,
    recreate::{runs_in_every_sync, runs_once},
    resume::JobEnd,
    sync::{
        comparison::{
            compare::Comparison,
            findings::{Remark, ResourceComparison, UnknownReason},
            namespace::{self, NewNamespace},
        },
        decision::large_prune::LargePrune,
        inputs::live_cache::{CacheLookup, LiveCache},
    },
    tracking::{self, Owner},
};

/// The hooks that a sync attempt runs.
#[derive(Clone, Copy, Debug)]
pub(super) enum Hooks {
    All,
    /// Only hooks that are configuration and run no code, such as ConfigMaps.
    Passive,
    None,
}

/// The inputs from which the tasks of a sync attempt are planned.
pub(super) struct TaskPlanner<'a> {
    pub(super) comparison: &'a Comparison,
    pub(super) cache: &'a LiveCache,
    pub(super) options: &'a SyncOptions,
    pub(super) ignore: &'a IgnoreRules,
    /// Returns the first blocker of a prune, given whether the resource is part of an unapproved large prune.
    pub(super) keeps: &'a dyn Fn(&ResourceKey, bool) -> Option<Blocker>,
    /// The resources of a partial sync, which runs no hooks. `None` selects all resources.
    pub(super) only: Option<&'a BTreeSet<ResourceKey>>,
    /// The requested operation, if this is its first attempt.
    pub(super) requested: Option<&'a RequestedOperation>,
    /// Whether the attempt had already started, for example before the agent restarted.
    pub(super) is_continued: bool,
    pub(super) is_retry: bool,
    /// Whether a user has requested the sync, which then writes unapplied edits too.
    pub(super) is_manual: bool,
    /// The resources that earlier attempts of this operation changed or tried to change.
    pub(super) changes: &'a BTreeSet<ResourceKey>,
    /// The resources whose prune lacks an approval.
    pub(super) unapproved: LargePrune,
    /// Whether pruning is postponed until all resources are applied.
    pub(super) prunes_last: bool,
    pub(super) hooks: Hooks,
    /// Whether the cluster runs the bundle already. Helm's hooks run once for each revision.
    pub(super) is_deployed: bool,
    /// Whether a changed hook waits for a sync that runs hooks. Its revision stays pending until then.
    pub(super) has_skipped_hooks: bool,
    /// The ID of this attempt, from which generated hook names are derived.
    pub(super) run: &'a str,
    /// The namespace to create, if `CreateNamespace=true` is set.
    pub(super) namespace: Option<NewNamespace<'a>>,
}

impl TaskPlanner<'_> {
    /// Returns the attempt's tasks in execution order.
    pub(super) fn tasks(&self) -> Vec<Task> {
        let mut tasks = self.applies();
        if self.only.is_none() {
            tasks.extend(hooks(self.comparison, self.run, Phase::is_of_sync).into_iter().filter(|it| self.runs(it)));
            if matches!(self.hooks, Hooks::Passive) {
                tasks.extend(self.passive_hooks());
            }
        }
        let prunes = self.prunes(&tasks);
        tasks.extend(prunes);
        tasks.extend(self.new_namespace());
        tasks.sort_by(|a, b| {
            let rank = |task: &Task| (task.phase, task.wave, !task.is_prune(), task.rank);
            rank(a).cmp(&rank(b)).then_with(|| order::names(&a.key).cmp(&order::names(&b.key)))
        });
        tasks
    }

    fn runs(&self, hook: &Task) -> bool {
        match (hook.helm_event(), self.hooks) {
            (None, Hooks::All) | (Some(HelmEvent::Rollback), Hooks::Passive) => true,
            (Some(HelmEvent::Record), Hooks::None) if self.has_skipped_hooks && hook.phase == Phase::PostSync => false,
            (Some(HelmEvent::Release), Hooks::All) | (Some(HelmEvent::Record), _) => !self.is_deployed,
            _ => false,
        }
    }

    /// Returns the tasks for configuration-only hooks. Each is applied once, in the PreSync phase, because it depends
    /// on no resource's health. Hooks with generated names are skipped, because nothing can refer to them.
    fn passive_hooks(&self) -> Vec<Task> {
        let mut seen = BTreeSet::new();
        let all = hooks(self.comparison, self.run, |phase| phase.is_of_sync() && phase != Phase::SyncFail);
        all.into_iter()
            .filter(
                |task| matches!(&task.work, TaskWork::Hook { manifest, .. } if hook::is_configuration_only(manifest)),
            )
            .filter(|task| task.helm_event().is_none())
            .filter(|task| self.comparison.has(&task.key) && seen.insert(task.key.clone()))
            .map(|task| Task { phase: Phase::PreSync, ..task })
            .collect()
    }

    pub(super) fn includes(&self, key: &ResourceKey) -> bool {
        self.only.is_none_or(|only| {
            only.contains(key) || only.contains(&ResourceKey { namespace: String::new(), ..key.clone() })
        })
    }

    fn applies(&self) -> Vec<Task> {
        let compared = self.comparison.items().zip(self.cache.find_all(self.comparison.placed.keys()));
        let jobs = &self.comparison.jobs;
        let is_unseen = |key: &ResourceKey| jobs.removed.get(key) == Some(&JobEnd::Unseen);
        let is_planned = |key: &ResourceKey| self.includes(key) && (jobs.stops_sync || !is_unseen(key));
        let applies = compared.filter(|((item, _), _)| is_planned(&item.key)).map(|((item, verdict), known)| {
            let key: &ResourceKey = &item.key;
            let remark = self.comparison.remarks().get(key);
            let is_applied_now = self.is_manual && matches!(remark, Some(Remark::Unapplied(..)));
            let runs_again = !remark.is_some_and(Remark::needs_manual_sync) && self.runs_again(key, &item.manifest);
            let synced = *verdict == ResourceComparison::Synced && !is_applied_now && !runs_again;
            let is_rewritten = match remark {
                Some(remark) if remark.needs_manual_sync() => self.is_manual,
                // The cause of the difference may have ended since the last check.
                Some(Remark::Accepted(..) | Remark::Approximate(_)) if self.is_manual && !runs_once(key) => true,
                Some(_) | None => self.rewrites(key, &item.manifest) || self.takes_over(key, &known, &item.manifest),
            };
            let in_sync = synced && !is_rewritten;
            let work = TaskWork::Apply { manifest: item.manifest.clone(), in_sync };
            let mut task = Task::new(Arc::clone(&item.key), Arc::clone(&item.version), Phase::Sync, item.wave, work);
            task.images = item.images.to_vec();
            task.keeps_unapplied_edits =
                !self.is_manual && matches!(verdict, ResourceComparison::Different(it) if it.keeps_unapplied_edits);
            task.is_settled = in_sync && matches!(known, CacheLookup::Live(live) if live.owner == Owner::Ours);
            let was_changed = self.changes.contains(key);
            task.changes = !synced || was_changed;
            task.is_left_out = in_sync && !was_changed && self.options.is(&item.manifest, "ApplyOutOfSyncOnly", "true");
            task.affects_result = was_changed || (!synced && !verdict.differs_only_in_tracking());
            deny_task(&mut task, is_unseen(key).then(|| JobEnd::Unseen.describe()));
            deny_task(&mut task, self.cache.denial(item));
            if let ResourceComparison::Unknown(UnknownReason::IgnoreFailed, message) = verdict {
                // Without the jq result, the apply could overwrite fields that must be ignored.
                deny_task(&mut task, Some(message));
            }
            self.deny_if_shared(&mut task, &item.manifest, verdict);
            task
        });
        // The filter hides the count, and growing the list would copy the large tasks several times.
        let mut tasks = Vec::with_capacity(self.only.map_or(self.comparison.placed.items.len(), BTreeSet::len));
        tasks.extend(applies);
        tasks
    }

    /// Returns whether this attempt repeats a Job that runs in every sync.
    fn runs_again(&self, key: &ResourceKey, manifest: &Packed) -> bool {
        runs_in_every_sync(key, manifest, self.options)
            && matches!((self.only, self.hooks), (None, Hooks::All))
            && !self.is_continued
            && self.may_rewrite(manifest)
            // The failure of another resource must not interrupt a migration.
            && !(self.is_retry && self.is_running(key))
    }

    fn is_running(&self, key: &ResourceKey) -> bool {
        let health = self.cache.get(key).and_then(|live| live.health.as_ref());
        health.is_some_and(|(health, _)| health.status == HealthStatus::Progressing)
    }

    /// Returns whether the options let a sync write a resource that is in sync.
    fn may_rewrite(&self, manifest: &Packed) -> bool {
        let first = self.options.value(FROM_WAVE_OPTION).and_then(|wave| wave.parse::<i64>().ok());
        !self.options.is(manifest, "ApplyOutOfSyncOnly", "true")
            && first.is_none_or(|first| order::wave(manifest) >= first)
    }

    /// Returns whether a requested sync writes a resource that is already in sync. It does so with `--force` or
    /// `Replace=true`, or to reset ignored fields.
    fn rewrites(&self, key: &ResourceKey, manifest: &Packed) -> bool {
        let Some(requested) = self.requested else { return false };
        if !self.may_rewrite(manifest) {
            return false;
        }
        let is = |option: &str| self.options.is(manifest, option, "true");
        requested.force || is("Replace") || (!is("RespectIgnoreDifferences") && !self.ignore.of(key).is_empty())
    }

    /// Returns whether a resource that is in sync must be written anyway, to track it or to take over another tool's fields.
    fn takes_over(&self, key: &ResourceKey, known: &CacheLookup<'_>, manifest: &Packed) -> bool {
        let CacheLookup::Live(live) = known else { return false };
        let is = |option: &str, value: &str| self.options.is(manifest, option, value);
        let applies = || !is("Replace", "true") && !is("ServerSideApply", "false") && !is("ApplyOutOfSyncOnly", "true");
        tracking::tracked_by(&live.object).is_none()
            || (live.facts.can_be_taken_over
                && !runs_once(key)
                && applies()
                && options::migrates(manifest, self.options)
                && diff::duplicate_keys(&manifest.parse()).is_empty())
    }

    /// Fails the task if another Application tracks the resource and `FailOnSharedResource=true` is set.
    fn deny_if_shared(&self, task: &mut Task, manifest: &Packed, verdict: &ResourceComparison) {
        if let ResourceComparison::Shared(other) = verdict
            && self.options.is(manifest, "FailOnSharedResource", "true")
        {
            task.state = TaskState::Failed;
            task.is_refused = true;
            task.message = format!("{SHARED}: {} is part of application {other}", task.key);
        }
    }

    /// Returns the task that creates or updates the namespace for `CreateNamespace=true`. Returns `None` if the
    /// namespace is in the bundle, belongs to another Application, or is up to date.
    fn new_namespace(&self) -> Option<Task> {
        let wanted = self.namespace.as_ref()?;
        let key = namespace::key(wanted.name);
        if self.comparison.desires(&key) {
            return None;
        }
        let live = self.cache.object(&key).filter(|live| !tracking::is_terminating(live));
        if live.is_some() && self.cache.is_others(&key) {
            return None;
        }
        if live.is_some_and(|live| namespace::has_metadata(&live.parse(), wanted.labels, wanted.annotations)) {
            return None;
        }
        let work = TaskWork::Namespace(Packed::of(&wanted.object()));
        let mut task = Task::new(key.into(), "v1".into(), Stage::FIRST.phase, Stage::FIRST.wave, work);
        deny_task(&mut task, wanted.denied.as_deref());
        Some(task)
    }
}

/// Returns the tasks for the bundle's hooks in the phases that `is_due` selects. `run` identifies the attempt.
pub(super) fn hooks(comparison: &Comparison, run: &str, is_due: impl Fn(Phase) -> bool) -> Vec<Task> {
    let mut tasks = Vec::new();
    for (index, (item, phases)) in comparison.placed.hooks.iter().enumerate() {
        for phase in phases.iter().filter(|phase| is_due(**phase)) {
            let run = format!("{run}/{}/{index}", phase.as_str());
            let manifest = Packed::of(&hook::instance(&item.manifest.parse(), &run));
            let key = ResourceKey { name: manifest.name().to_owned(), ..ResourceKey::clone(&item.key) };
            let wave = order::wave(&manifest);
            let work = TaskWork::Hook { manifest, run };
            let mut task = Task::new(key.into(), Arc::clone(&item.version), *phase, wave, work);
            task.images = item.images.to_vec();
            deny_task(&mut task, item.denied.as_deref());
            tasks.push(task);
        }
    }
    tasks
}

/// Fails the task with the message `denied`, if there is one.
pub(super) fn deny_task(task: &mut Task, denied: Option<&str>) {
    if let Some(denied) = denied {
        task.state = TaskState::Failed;
        task.is_refused = true;
        task.message = denied.to_owned();
    }
}

/// Argo CD's message for a resource that `FailOnSharedResource=true` rejects.
const SHARED: &str = "Shared resource found";
