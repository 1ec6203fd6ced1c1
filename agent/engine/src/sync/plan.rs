//! The tasks of one attempt of an operation, in order. Built once everything that matters is known; the cluster may move on.

use std::collections::{BTreeMap, BTreeSet};

use serde_json::{Value, json};
use windlass_protocol::{
    json::at,
    manifest::{self, ResourceKey},
    message::{Operation as Asked, SyncResultResource},
    time::Millis,
};

use super::{
    compare::{Comparison, Verdict},
    succession::Looked,
    world::{Known, World},
};
use crate::{
    action::ActionId,
    diff::{self, IGNORE_FAILED, IgnoreRules},
    discovery::GroupKind,
    hook,
    metadata::Metadata as _,
    options::SyncOptions,
    order::{self, Phase},
    packed::Packed,
    pair::{self, Owner},
    prune::{self, Verdict as PruneVerdict},
    settings::Settings,
    takeover,
};

/// One step of an operation.
#[derive(Clone, Debug)]
pub(super) struct Task {
    pub(super) key: ResourceKey,
    pub(super) version: String,
    pub(super) phase: Phase,
    pub(super) wave: i64,
    /// Place of its kind: each step of an operation compares all tasks by it.
    rank: usize,
    pub(super) work: TaskWork,
    pub(super) state: TaskState,
    pub(super) message: String,
    /// How often the object had to be looked at again.
    pub(super) attempts: u32,
    /// Not before this time.
    pub(super) not_before: Millis,
    /// Since when the task waits for something that comes by itself.
    pub(super) waiting_since: Option<Millis>,
    /// The API server took it: a failure is one of health or of a hook's work.
    pub(super) was_written: bool,
    /// The uid of an earlier object that has to go first.
    pub(super) replacing: Option<String>,
    /// The object is there, as it should be and known to be ours.
    pub(super) is_settled: bool,
    /// This operation changes the object, now or in an attempt before.
    pub(super) changes: bool,
    /// It changes more than the marks by which we know our objects: the health of the object can fail the operation.
    pub(super) is_judged: bool,
    /// A hook that was deleted after its work, or could not be.
    pub(super) is_tidy: bool,
    /// A rule of ours forbids it: then nothing of the sync happens, as in Argo CD.
    pub(super) is_refused: bool,
    /// The cluster refused it when it was tried, and nothing says that this will pass.
    pub(super) is_doubtful: bool,
    /// Uid and version of the live object when the task was issued; `None` where there was none.
    pub(super) before: Option<(String, String)>,
    /// Whether a running hook has begun.
    pub(super) looked: Option<Looked>,
}

/// Tasks of one stage have nothing to wait for among themselves but the order of kinds.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Stage {
    pub(super) phase: Phase,
    pub(super) wave: i64,
}

impl Stage {
    /// Before everything: namespaces.
    pub(super) const FIRST: Self = Self { phase: Phase::PreSync, wave: i64::MIN };
}

/// What a task does.
#[derive(Clone, Debug)]
pub(super) enum TaskWork {
    /// Make the namespace of `CreateNamespace=true`.
    Namespace(Packed),
    /// Apply a manifest; `in_sync`: it need not be written.
    Apply {
        manifest: Packed,
        in_sync: bool,
    },
    Hook {
        manifest: Packed,
        run: String,
    },
    /// Delete what is no longer desired.
    Prune,
}

/// How far a task is.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum TaskState {
    Pending,
    /// An action is under way.
    InFlight(ActionId),
    /// Written; may still have to become healthy, complete, or gone.
    Applied,
    /// Nothing more to wait for.
    Done,
    /// Will not be done in this attempt.
    Failed,
    /// Left out on purpose.
    Skipped,
}

impl Task {
    fn new(key: ResourceKey, version: &str, phase: Phase, wave: i64, work: TaskWork) -> Self {
        Self {
            rank: order::kind_rank(&key.kind),
            key,
            version: version.to_owned(),
            phase,
            wave,
            work,
            state: TaskState::Pending,
            message: String::new(),
            attempts: 0,
            not_before: Millis(0),
            waiting_since: None,
            was_written: false,
            replacing: None,
            is_settled: false,
            changes: false,
            is_judged: false,
            is_tidy: false,
            is_refused: false,
            is_doubtful: false,
            before: None,
            looked: None,
        }
    }

    pub(super) const fn is_hook(&self) -> bool {
        matches!(self.work, TaskWork::Hook { .. })
    }

    pub(super) const fn is_prune(&self) -> bool {
        matches!(self.work, TaskWork::Prune)
    }

    pub(super) const fn is_final(&self) -> bool {
        matches!(self.state, TaskState::Done | TaskState::Failed | TaskState::Skipped)
    }

    /// Whether the task has been issued: nothing of it remains but to wait.
    pub(super) const fn is_issued(&self) -> bool {
        !matches!(self.state, TaskState::Pending | TaskState::InFlight(_))
    }

    pub(super) const fn stage(&self) -> Stage {
        Stage { phase: self.phase, wave: self.wave }
    }

    /// Whether anything is written or deleted for it.
    pub(super) const fn acts(&self) -> bool {
        matches!(self.state, TaskState::Pending) && !matches!(self.work, TaskWork::Apply { in_sync: true, .. })
    }

    /// Tasks of one group run side by side; a group starts when the one before is issued.
    pub(super) fn group(&self) -> (bool, usize, &str) {
        (!self.is_prune(), self.rank, &self.key.kind)
    }

    /// The line of the operation's result.
    pub(super) fn result(&self) -> SyncResultResource {
        let status = match (&self.work, self.state) {
            (TaskWork::Prune, TaskState::Skipped) => "PruneSkipped",
            (TaskWork::Prune, TaskState::Applied | TaskState::Done) => "Pruned",
            (TaskWork::Hook { .. }, _) | (_, TaskState::Pending | TaskState::InFlight(_)) => "",
            (_, TaskState::Failed) => "SyncFailed",
            (_, TaskState::Applied | TaskState::Done | TaskState::Skipped) => "Synced",
        };
        // A Namespace that was brought forward is still a part of the sync.
        let phase = if matches!(self.work, TaskWork::Apply { .. }) { Phase::Sync } else { self.phase };
        let hook_phase = match self.state {
            TaskState::Pending => "",
            // A dry run made it to nothing.
            TaskState::Skipped if self.is_hook() => "",
            TaskState::InFlight(_) | TaskState::Applied => "Running",
            TaskState::Done | TaskState::Skipped => "Succeeded",
            TaskState::Failed => "Failed",
        };
        SyncResultResource {
            group: self.key.group.clone(),
            version: self.version.clone(),
            kind: self.key.kind.clone(),
            namespace: self.key.namespace.clone(),
            name: self.key.name.clone(),
            status: status.to_owned(),
            message: self.message.clone(),
            sync_phase: phase.as_str().to_owned(),
            hook_phase: hook_phase.to_owned(),
        }
    }
}

/// Has everything that goes wait for everything that comes.
pub(super) fn prune_last(tasks: &mut [Task]) {
    let last = tasks.iter().filter(|task| task.phase == Phase::Sync).map(|task| task.wave).max().unwrap_or(0);
    for task in tasks.iter_mut().filter(|task| task.is_prune()) {
        task.wave = last.saturating_add(1);
    }
    tasks.sort_by_key(Task::stage);
}

/// Which hooks an attempt has.
#[derive(Clone, Copy, Debug)]
pub(super) enum Hooks {
    All,
    /// Those that run nothing.
    Passive,
    None,
}

/// What an attempt is to do.
pub(super) struct Scheme<'a> {
    pub(super) comparison: &'a Comparison,
    pub(super) world: &'a World,
    pub(super) options: &'a SyncOptions,
    pub(super) settings: &'a Settings,
    pub(super) ignore: &'a IgnoreRules,
    /// Delete what is no longer desired.
    pub(super) prune: bool,
    /// What is left all the same: see [`super::Reconciler::is_spared`].
    pub(super) spares: &'a dyn Fn(&ResourceKey) -> bool,
    /// What goes also without `prune`, and beyond the budget: see [`super::Reconciler::undoes`].
    pub(super) undoes: &'a dyn Fn(&ResourceKey) -> bool,
    /// What is given back, whatever `prune` says, and never deleted.
    pub(super) adopted: &'a BTreeSet<ResourceKey>,
    /// Only these; all when `None`. A partial sync runs no hooks.
    pub(super) only: Option<&'a BTreeSet<ResourceKey>>,
    /// Somebody asks for it, for the first time.
    pub(super) asked: Option<&'a Asked>,
    /// What the operation has set out to change before.
    pub(super) changes: &'a BTreeSet<ResourceKey>,
    /// The brake was lifted for this bundle.
    pub(super) approved: bool,
    /// What goes waits until everything else is there.
    pub(super) prunes_last: bool,
    pub(super) hooks: Hooks,
    /// Names the attempt in the names of hooks.
    pub(super) run: &'a str,
    /// Namespace to make, with labels and annotations.
    pub(super) namespace: Option<NewNamespace<'a>>,
}

/// The namespace of `CreateNamespace=true`.
pub(super) struct NewNamespace<'a> {
    pub(super) name: &'a str,
    pub(super) labels: &'a [(String, String)],
    pub(super) annotations: &'a [(String, String)],
    /// Why the project does not permit it, as for one in Git.
    pub(super) denied: Option<String>,
}

impl NewNamespace<'_> {
    /// The object to apply, with the metadata that the Application asks for.
    pub(super) fn object(&self) -> Value {
        let mut object = json!({"apiVersion": "v1", "kind": "Namespace", "metadata": {"name": self.name}});
        for (field, pairs) in [("labels", self.labels), ("annotations", self.annotations)] {
            for (key, value) in pairs {
                windlass_protocol::json::set(&mut object, &["metadata", field, key], Value::from(value.as_str()));
            }
        }
        object
    }
}

impl Scheme<'_> {
    /// The tasks in order.
    pub(super) fn tasks(&self) -> Vec<Task> {
        let mut tasks = self.applies();
        match (self.only, self.hooks) {
            (None, Hooks::All) => tasks.extend(hooks(self.comparison, self.run, Phase::is_of_sync)),
            (None, Hooks::Passive) => tasks.extend(self.passive_hooks()),
            (None, Hooks::None) | (Some(_), _) => {}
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

    /// Each once, and before everything else: nothing has to be healthy for them. Nobody reads one whose name is generated.
    fn passive_hooks(&self) -> Vec<Task> {
        let mut seen = BTreeSet::new();
        let all = hooks(self.comparison, self.run, |phase| phase.is_of_sync() && phase != Phase::SyncFail);
        all.into_iter()
            .filter(|task| matches!(&task.work, TaskWork::Hook { manifest, .. } if hook::is_passive(manifest)))
            .filter(|task| self.comparison.has(&task.key) && seen.insert(task.key.clone()))
            .map(|task| Task { phase: Phase::PreSync, ..task })
            .collect()
    }

    fn includes(&self, key: &ResourceKey) -> bool {
        self.only.is_none_or(|only| {
            only.contains(key) || only.contains(&ResourceKey { namespace: String::new(), ..key.clone() })
        })
    }

    fn applies(&self) -> Vec<Task> {
        let items = &self.comparison.placed.items;
        let compared = self.comparison.items().zip(self.world.find_all(items.keys()));
        compared
            .filter(|((item, _), _)| self.includes(&item.key))
            .map(|((item, verdict), known)| {
                let key = &item.key;
                let synced = *verdict == Verdict::Synced;
                let in_sync = synced && !self.rewrites(key, &item.manifest) && !self.takes_over(&known, &item.manifest);
                let work = TaskWork::Apply { manifest: item.manifest.clone(), in_sync };
                let wave = order::wave(&item.manifest);
                let mut task = Task::new(key.clone(), &item.version, Phase::Sync, wave, work);
                task.is_settled = in_sync && matches!(known, Known::Live(live) if live.owner == Owner::Ours);
                let was_changed = self.changes.contains(key);
                task.changes = !synced || was_changed;
                task.is_judged = was_changed || !synced && !verdict.only_marks();
                object_to(&mut task, item.denied.as_deref());
                if let Verdict::Unknown(reason) = verdict
                    && reason.starts_with(IGNORE_FAILED)
                {
                    // What it was to leave alone would be overwritten.
                    object_to(&mut task, Some(reason));
                }
                self.object_to_sharing(&mut task, &item.manifest, verdict);
                task
            })
            .collect()
    }

    /// Whether an object that is in sync is written all the same: somebody asks for a sync that replaces it, makes it anew, or also
    /// sets what the comparison ignores.
    fn rewrites(&self, key: &ResourceKey, manifest: &Packed) -> bool {
        let Some(asked) = self.asked.filter(|_| !self.options.is(manifest, "ApplyOutOfSyncOnly", "true")) else {
            return false;
        };
        let is = |option: &str| self.options.is(manifest, option, "true");
        asked.force || is("Replace") || (!is("RespectIgnoreDifferences") && !self.ignore.of(key).is_empty())
    }

    /// Whether an object that is in sync is written all the same, because another tool wrote it and it becomes ours.
    fn takes_over(&self, known: &Known<'_>, manifest: &Packed) -> bool {
        let Known::Live(live) = known else { return false };
        let is = |option: &str, value: &str| self.options.is(manifest, option, value);
        let applies = !is("Replace", "true") && !is("ServerSideApply", "false") && !is("ApplyOutOfSyncOnly", "true");
        applies
            && live.facts.can_be_taken_over
            && takeover::migrates(manifest, self.options)
            && diff::doubled_keys(&manifest.parse()).is_empty()
    }

    /// `FailOnSharedResource=true`: what another application has is not taken.
    fn object_to_sharing(&self, task: &mut Task, manifest: &Packed, verdict: &Verdict) {
        if self.options.is(manifest, "FailOnSharedResource", "true")
            && let Verdict::Shared(other) = verdict
        {
            task.state = TaskState::Failed;
            task.is_refused = true;
            task.message = format!("{SHARED}: {} is part of application {other}", task.key);
        }
    }

    fn prunes(&self, others: &[Task]) -> Vec<Task> {
        let orphans = self.world.orphans(self.comparison);
        let orphans: Vec<_> = orphans.filter(|(key, _)| self.includes(key)).collect();
        let (count, managed) = (orphans.len(), self.world.ours().count());
        let over = prune::is_over_budget(self.settings, count, managed) && !self.approved;
        let mirrored = mirror(orphans.iter().map(|(_, live)| order::wave(&live.object)));
        let applied = others.iter().filter(|task| task.phase == Phase::Sync).map(|task| task.wave);
        // After everything else of the sync, other deletions included.
        let last_wave = applied.chain(mirrored.keys().copied()).max().unwrap_or(0).max(0) + 1;
        let mut tasks = Vec::new();
        for (key, live) in orphans {
            let wave = order::wave(&live.object);
            let wave = if self.prunes_last || prune::is_last(&live.object, self.options) || is_application(key) {
                last_wave
            } else {
                mirrored.get(&wave).copied().unwrap_or(wave)
            };
            let (_, version) = live.object.group_version();
            let mut task = Task::new(key.clone(), version, Phase::Sync, wave, TaskWork::Prune);
            let verdict = prune::verdict(&live.object, self.options);
            let reason = match verdict {
                _ if self.adopted.contains(key) && self.comparison.placed.complete => None,
                PruneVerdict::Kept => Some("ignored (no prune)".to_owned()),
                _ if (self.undoes)(key) && self.comparison.placed.complete => None,
                _ if !self.prune => Some("ignored (requires pruning)".to_owned()),
                _ if (self.spares)(key) => Some(
                    "ignored (the newest commit has it, or a rollout may go back to it; --prune deletes it)".to_owned(),
                ),
                _ if !self.comparison.placed.complete => Some("ignored (bundle is incomplete)".to_owned()),
                _ if over => {
                    Some(format!("ignored (pruning {count} of {managed} objects at once needs --approve-prune)"))
                }
                PruneVerdict::NeedsConfirmation | PruneVerdict::Allowed => None,
            };
            if let Some(reason) = reason {
                task.state = TaskState::Skipped;
                task.message = reason;
            }
            tasks.push(task);
        }
        tasks
    }

    /// `CreateNamespace=true`: before everything else, unless the bundle or another application has the namespace, or it is there as
    /// wanted.
    fn new_namespace(&self) -> Option<Task> {
        let wanted = self.namespace.as_ref()?;
        let key = namespace_key(wanted.name);
        if self.comparison.desires(&key) {
            return None;
        }
        let live = self.world.object(&key).filter(|live| !pair::is_terminating(live));
        if live.is_some() && self.world.is_others(&key) {
            return None;
        }
        if live.is_some_and(|live| has_metadata(&live.parse(), wanted.labels, wanted.annotations)) {
            return None;
        }
        let work = TaskWork::Namespace(Packed::of(&wanted.object()));
        let mut task = Task::new(key, "v1", Stage::FIRST.phase, Stage::FIRST.wave, work);
        object_to(&mut task, wanted.denied.as_deref());
        Some(task)
    }
}

/// Whether a live namespace has what `managedNamespaceMetadata` says, and nothing that it said before.
pub(super) fn has_metadata(live: &Value, labels: &[(String, String)], annotations: &[(String, String)]) -> bool {
    let entries = at(live, &["metadata", "managedFields"]).and_then(Value::as_array);
    let ours = |entry: &&Value| windlass_protocol::json::text(entry, &["manager"]) == manifest::FIELD_MANAGER;
    // Of a time when the bundle had the namespace itself.
    let is_mark = |key: &str| [manifest::TRACKING_ANNOTATION, manifest::OWNER_LABEL].contains(&key);
    let was_said = |field: &str, wanted: &[(String, String)]| {
        let set = entries
            .into_iter()
            .flatten()
            .filter(ours)
            .filter_map(|entry| at(entry, &["fieldsV1", "f:metadata", field]));
        let mut keys =
            set.filter_map(Value::as_object).flat_map(|fields| fields.keys()).filter_map(|key| key.strip_prefix("f:"));
        keys.any(|key| !is_mark(key) && !wanted.iter().any(|(name, _)| name == key))
    };
    if was_said("f:labels", labels) || was_said("f:annotations", annotations) {
        return false;
    }
    let has = |field: &str, wanted: &[(String, String)]| {
        wanted
            .iter()
            .all(|(key, value)| at(live, &["metadata", field, key]).and_then(Value::as_str) == Some(value.as_str()))
    };
    has("labels", labels) && has("annotations", annotations)
}

/// The hooks of a bundle in these phases. `run` names the attempt.
pub(super) fn hooks(comparison: &Comparison, run: &str, is_due: impl Fn(Phase) -> bool) -> Vec<Task> {
    let mut tasks = Vec::new();
    for (index, (item, phases)) in comparison.placed.hooks.iter().enumerate() {
        for phase in phases.iter().filter(|phase| is_due(**phase)) {
            let run = format!("{run}/{}/{index}", phase.as_str());
            let manifest = Packed::of(&hook::instance(&item.manifest.parse(), &run));
            let key = ResourceKey { name: manifest.name().to_owned(), ..item.key.clone() };
            let wave = order::wave(&manifest);
            let mut task = Task::new(key, &item.version, *phase, wave, TaskWork::Hook { manifest, run });
            object_to(&mut task, item.denied.as_deref());
            tasks.push(task);
        }
    }
    tasks
}

/// What an Application runs goes with it, unless another one wants it: that one must be there before.
pub(super) fn is_application(key: &ResourceKey) -> bool {
    key.group == "argoproj.io" && matches!(&*key.kind, "Application" | "ApplicationSet")
}

/// Fails a task that the project does not permit.
fn object_to(task: &mut Task, denied: Option<&str>) {
    if let Some(denied) = denied {
        task.state = TaskState::Failed;
        task.is_refused = true;
        task.message = denied.to_owned();
    }
}

/// Argo CD's words for an object that is not taken from another application.
pub(super) const SHARED: &str = "Shared resource found";

/// The key of a namespace.
pub(super) fn namespace_key(name: &str) -> ResourceKey {
    ResourceKey { kind: "Namespace".to_owned(), name: name.to_owned(), ..ResourceKey::default() }
}

/// Kinds that the tasks of a bundle need to know about, with their objects and the version of the manifests.
pub(super) fn needs<'a>(
    items: impl Iterator<Item = (&'a ResourceKey, &'a str)>,
    into: &mut BTreeMap<GroupKind, (Option<String>, BTreeSet<ResourceKey>)>,
) {
    for (key, version) in items {
        let entry = into.entry(GroupKind::of(key)).or_default();
        if !version.is_empty() {
            entry.0 = Some(version.to_owned());
        }
        entry.1.insert(key.clone());
    }
}

/// Pruning runs from the high waves to the low ones: the lowest wave takes the place of the highest and so on.
fn mirror(waves: impl Iterator<Item = i64>) -> BTreeMap<i64, i64> {
    let waves: BTreeSet<i64> = waves.collect();
    waves.iter().copied().zip(waves.iter().rev().copied()).collect()
}
