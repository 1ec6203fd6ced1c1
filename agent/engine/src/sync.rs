//! The state machine of one assignment.
//!
//! ```text
//! new ──► handle_kinds, handle_desired (each of missing_bundles), handle_live, handle_outcome, handle_assignment, end
//!            │ after each of them:
//!            ├─► poll_action until None; perform side by side
//!            ├─► poll_timeout: call poll_action again at that time
//!            └─► status: make receipts; acknowledge_report when one is acknowledged
//! ```
//!
//! Level-triggered: each poll looks at everything that is known and decides afresh. What must not be repeated is in the
//! [`ResumePoint`], which is on the disk before the actions that depend on it.
//!
//! | file | part |
//! |---|---|
//! | `world` | live objects, observation, inventory |
//! | `facts` | facts about a live object that are read without parsing it |
//! | `oversized` | bundles that exceed the memory of the shell |
//! | `compare` | verdict of each object against a bundle |
//! | `observe` | which kinds and bundles are needed |
//! | `decide`, `succession` | whether an operation begins, stops, or makes way |
//! | `build`, `plan`, `trial` | the tasks of an attempt, and what is tried before the first change |
//! | `run`, `outcome`, `hooks` | their order, what became of them, and how hooks are cleaned up |
//! | `back` | what is kept for the way back of a rollout, and what that undoes |
//! | `sickness` | what was sick before a release, and what the release answers for |
//! | `time_of_day` | sync windows, and the times in reports |
//! | `end` | tombstones |
//! | `report` | status |
//! | `pods`, `endpoints` | why workloads do not start, and whether anything answers behind Services |
//! | `managed` | objects to look at |

mod back;
mod build;
mod compare;
mod decide;
mod end;
mod endpoints;
mod facts;
mod hooks;
mod managed;
mod observe;
mod outcome;
mod oversized;
mod plan;
mod pods;
mod recall;
mod report;
mod run;
mod shown;
mod sickness;
mod succession;
mod time_of_day;
mod trial;
mod walk;
mod world;

use std::{
    collections::{BTreeMap, BTreeSet},
    fmt,
    sync::Arc,
};

use serde_json::Value;
use windlass_protocol::{
    ids::Digest,
    manifest::ResourceKey,
    message::{Assignment, Cascade, OperationReport, SyncResultResource},
    rules::ApplicationRules,
    status::{Condition, HealthStatus},
    time::Millis,
};

use self::{
    compare::Comparison,
    end::{EndStep, Ending},
    outcome::Purpose,
    run::Operation,
    world::World,
};
pub use self::{
    managed::{DesiredManifest, Managed},
    run::RETRYING,
    time_of_day::TimeOfDay,
};
use crate::{
    action::{Action, ActionId, LiveChange, Outcome, Work},
    diff::IgnoreRules,
    discovery::Kinds,
    drift::Heals,
    metadata::Metadata as _,
    packed::Packed,
    pair,
    resume::{Baseline, Cause, EndStage, InventoryItem, RESULTS_KEPT_MAX, ResumePoint},
    settings::Environment,
};

/// Reconciles one assignment. Every `now` comes from one monotonic clock of the shell; [`TimeOfDay`] converts it for sync windows
/// and reports.
pub struct Reconciler {
    environment: Arc<Environment>,
    assignment: Assignment,
    rules: ApplicationRules,
    ignore: IgnoreRules,
    kinds: Option<Arc<Kinds>>,
    bundles: BTreeMap<Digest, Result<Vec<Packed>, String>>,
    /// The object keys of the bundles that exceed the memory of the shell.
    oversized: BTreeMap<Digest, Vec<ResourceKey>>,
    is_observation_deferred: bool,
    comparisons: BTreeMap<Digest, Comparison>,
    world: World,
    /// Without inventory and baselines, which are in the world.
    record: ResumePoint,
    record_changed: bool,
    /// It has to be written, too, before the running operation changes anything; one that changes nothing ends before that.
    record_ahead: bool,
    record_retry: Millis,
    operation: Option<Operation>,
    /// It remembers nothing.
    is_blank: bool,
    /// Operations that were asked for and have ended since the last report.
    ended: Vec<OperationReport>,
    /// Of the newest operation, once it is over.
    results: Vec<SyncResultResource>,
    heals: Heals,
    /// Objects that were in sync with the released bundle: only these are healed after a failed attempt.
    settled: BTreeSet<ResourceKey>,
    /// The bundle for which that is complete.
    settled_with: Option<Digest>,
    /// Hooks that could not be let go yet: attempts, and when to try again.
    letting_go: BTreeMap<ResourceKey, (u32, Millis)>,
    /// When what was kept for a way back may go.
    spared_until: Option<Millis>,
    ending: Option<Ending>,
    guard: Option<Condition>,
    /// What a sync window says, while it holds what would begin by itself.
    withheld: Option<String>,
    /// What the Pods of workloads say that do not become ready.
    pods: BTreeMap<ResourceKey, pods::Seen>,
    /// What stands behind Services.
    behind: BTreeMap<ResourceKey, endpoints::Behind>,
    /// When the machine was polled last.
    seen_at: Millis,
    time: TimeOfDay,
    /// The monotonic time at which the newest operation began.
    began_at: Option<Millis>,
    in_flight: BTreeMap<ActionId, Purpose>,
    next_action: u64,
    unavailable: Unavailable,
    refresh: Refresh,
    /// The version of the world for which nothing was left to ask for.
    looked: Option<u64>,
    look_at: Option<Millis>,
    worst: Option<HealthStatus>,
    /// The same of what the release answers for, where that is not everything.
    worst_of_release: Option<HealthStatus>,
    /// The hub remembers that this bundle had made nothing sick.
    blameless: Option<Digest>,
    timeout: Option<Millis>,
}

/// Backoff while the API server does not answer.
#[derive(Debug, Default)]
struct Unavailable {
    failures: u32,
    until: Millis,
    message: String,
}

/// When discovery may be asked again.
#[derive(Debug, Default)]
struct Refresh {
    wanted: bool,
    attempts: u32,
    not_before: Millis,
}

impl Reconciler {
    /// Starts with what the checkpoint holds. A resume point of another Application uid is ignored.
    #[must_use]
    pub fn new(assignment: Assignment, resume: Option<ResumePoint>, environment: Arc<Environment>) -> Self {
        let resume = resume.filter(|point| point.uid == assignment.uid);
        let is_blank = resume.is_none();
        let mut record = resume.unwrap_or_default();
        record.uid.clone_from(&assignment.uid);
        let inventory = std::mem::take(&mut record.inventory).into_iter().map(|item| (item.key, item.uid));
        let world = World::new(inventory, std::mem::take(&mut record.baselines));
        let results = std::mem::take(&mut record.results);
        let ignore = ignore_rules(&assignment, &environment);
        let operation = record.running.as_ref().map(|_| Operation::resumed());
        let ending = record.ending.map(Ending::new);
        Self {
            environment,
            assignment,
            rules: ApplicationRules::default(),
            ignore,
            kinds: None,
            bundles: BTreeMap::new(),
            oversized: BTreeMap::new(),
            is_observation_deferred: false,
            comparisons: BTreeMap::new(),
            world,
            record,
            record_changed: false,
            record_ahead: false,
            record_retry: Millis(0),
            operation,
            results,
            ended: Vec::new(),
            is_blank,
            heals: Heals::default(),
            settled: BTreeSet::new(),
            settled_with: None,
            letting_go: BTreeMap::new(),
            spared_until: None,
            ending,
            guard: None,
            withheld: None,
            pods: BTreeMap::new(),
            behind: BTreeMap::new(),
            seen_at: Millis(0),
            time: TimeOfDay::default(),
            began_at: None,
            in_flight: BTreeMap::new(),
            next_action: 0,
            unavailable: Unavailable::default(),
            refresh: Refresh::default(),
            looked: None,
            look_at: None,
            worst: None,
            worst_of_release: None,
            blameless: None,
            timeout: None,
        }
    }

    /// The assignment that is worked on.
    #[must_use]
    pub const fn assignment(&self) -> &Assignment {
        &self.assignment
    }

    /// A newer desired state. Same uid; another uid is another assignment (end this one, make a new machine).
    pub fn handle_assignment(&mut self, assignment: Assignment) {
        let placed_otherwise = assignment.namespace != self.assignment.namespace
            || assignment.policy.permitted != self.assignment.policy.permitted
            || assignment.policy.ignore_differences != self.assignment.policy.ignore_differences
            || assignment.policy.sync_options != self.assignment.policy.sync_options
            || assignment.tracking_name != self.assignment.tracking_name;
        if assignment.released.as_ref().map(|it| it.digest) != self.assignment.released.as_ref().map(|it| it.digest) {
            self.settled.clear();
            self.settled_with = None;
        }
        self.ignore = ignore_rules(&assignment, &self.environment);
        let made_its_namespace = self.creates_namespace();
        self.assignment = assignment;
        if placed_otherwise || self.creates_namespace() != made_its_namespace {
            self.looked = None;
        }
        if placed_otherwise {
            self.comparisons.clear();
        }
        let needed = self.needed_bundles();
        self.bundles.retain(|digest, _| needed.contains(digest));
        self.oversized.retain(|digest, _| needed.contains(digest));
        self.comparisons.retain(|digest, _| needed.contains(digest));
    }

    /// Whether its target, or what was released to it, has such an object; `None` while they are not all read.
    #[must_use]
    pub fn desires(&self, is_such: &dyn Fn(&ResourceKey) -> bool) -> Option<bool> {
        let bundles = [self.assignment.target.as_ref(), self.assignment.released.as_ref()];
        let mut is_read = true;
        for bundle in bundles.into_iter().flatten() {
            match self.comparisons.get(&bundle.digest) {
                Some(comparison) if comparison.placed.items.keys().any(is_such) => return Some(true),
                Some(_) => {}
                None => match self.oversized_has(bundle.digest, is_such) {
                    Some(true) => return Some(true),
                    Some(false) => {}
                    None => is_read = false,
                },
            }
        }
        is_read.then_some(false)
    }

    /// Whether what was released to it has this very object in any role, also as a hook.
    #[must_use]
    pub fn has_own(&self, key: &ResourceKey) -> bool {
        let released = self.assignment.released.as_ref().and_then(|bundle| self.comparisons.get(&bundle.digest));
        released.is_some_and(|comparison| comparison.has(key))
    }

    /// Whether an operation runs.
    #[must_use]
    pub const fn is_operating(&self) -> bool {
        self.operation.is_some()
    }

    /// Whether an operation that somebody waits for is over, and that is on the disk.
    #[must_use]
    pub fn has_answer(&self) -> bool {
        !self.ended.is_empty() && !self.record_changed && !self.is_persisting()
    }

    /// Whether what it deletes now was asked for by somebody: an operation, or the end of the application.
    #[must_use]
    pub fn is_asked_for(&self) -> bool {
        self.ending.is_some()
            || self.record.running.as_ref().is_some_and(|running| matches!(running.cause, Cause::Asked(_)))
    }

    /// What else the hub says of the Application. Before the first poll, so that nothing is begun that a rule forbids.
    /// Says whether they are others than before.
    pub fn handle_rules(&mut self, mut rules: ApplicationRules) -> bool {
        let last = rules.last.take().filter(|_| std::mem::take(&mut self.is_blank));
        let is_new = self.rules != rules;
        self.rules = rules;
        if let Some(last) = last {
            self.recall(*last);
        }
        is_new
    }

    /// Other settings or interpreters: everything is judged anew.
    pub fn handle_environment(&mut self, environment: Arc<Environment>) {
        self.environment = environment;
        self.ignore = ignore_rules(&self.assignment, &self.environment);
        self.comparisons.clear();
        self.looked = None;
        self.with_world(World::assess_again);
        self.note_health();
    }

    /// Whether the Application is left alone: nothing is done, and what was last reported of it stays.
    #[must_use]
    pub const fn is_skipped(&self) -> bool {
        self.rules.skip_reconcile
    }

    /// Digests of the bundles whose content is needed and was not given yet.
    #[must_use]
    pub fn missing_bundles(&self) -> Vec<Digest> {
        self.needed_bundles().into_iter().filter(|digest| !self.bundles.contains_key(digest)).collect()
    }

    /// The content of a bundle: all of its manifests, or why it cannot be had (reported; may be given again later).
    pub fn handle_desired(&mut self, digest: Digest, manifests: Result<Vec<Value>, String>) {
        self.handle_packed_desired(digest, manifests.map(|manifests| manifests.iter().map(Packed::of).collect()));
    }

    /// Takes the content of a bundle without parsing it; see [`Self::handle_desired`].
    pub fn handle_packed_desired(&mut self, digest: Digest, manifests: Result<Vec<Packed>, String>) {
        if self.needed_bundles().contains(&digest) {
            self.comparisons.remove(&digest);
            self.oversized.remove(&digest);
            self.bundles.insert(digest, manifests);
        }
    }

    /// Content has arrived: bundles that could not be had are missing again.
    pub fn retry_bundles(&mut self) {
        self.bundles.retain(|digest, manifests| manifests.is_ok() || self.oversized.contains_key(digest));
    }

    /// What the API server serves; at start, and whenever it changed. Shared by all machines of a shell.
    pub fn handle_kinds(&mut self, kinds: Arc<Kinds>) {
        if self.kinds.as_ref() != Some(&kinds) {
            self.comparisons.clear();
        }
        self.kinds = Some(kinds);
        self.looked = None;
    }

    /// Whether changes of this object concern this assignment: desired, managed, or tracked by it. `tracking` is the value of
    /// the tracking annotation. A shell may give more to [`Self::handle_live`] than is wanted.
    #[must_use]
    pub fn wants(&self, key: &ResourceKey, tracking: Option<&str>) -> bool {
        let tracked = tracking.and_then(|tracking| pair::names_itself(tracking, key));
        tracked == Some(&self.assignment.tracking_name)
            || self.world.asked(key)
            || self.world.get(key).is_some()
            || self.world.inventory().contains_key(key)
    }

    /// One change from a watch. Older versions than the known one are ignored.
    pub fn handle_live(&mut self, change: LiveChange) {
        self.handle_packed_live(change.pack());
    }

    /// Takes a change whose object is already packed; see [`Self::handle_live`].
    pub fn handle_packed_live(&mut self, change: LiveChange<Packed>) {
        let key = match &change {
            LiveChange::Present(object) => object.key(),
            LiveChange::Gone { key, .. } => key.clone(),
        };
        match change {
            LiveChange::Present(object) => {
                let tracking = pair::tracked_by(&object).is_some_and(|name| name == self.assignment.tracking_name);
                if tracking || self.wants(&key, None) {
                    self.with_world(|world, lens| world.insert(object, lens));
                }
            }
            LiveChange::Gone { key, uid } => self.with_world(|world, lens| world.gone(&key, Some(&uid), lens)),
        }
        self.note_health_of(&key);
    }

    /// Compare everything again: observed kinds are asked for anew.
    pub fn handle_refresh(&mut self) {
        self.world.forget(None);
        self.behind.clear();
    }

    /// Ends the assignment as its tombstone says; [`crate::StatusView::end`] becomes `Done` when nothing is left. Final; only the
    /// cascade may change.
    pub fn end(&mut self, cascade: Cascade) {
        if self.record.ending != Some(cascade) {
            if self.record.ending.is_none() {
                self.record.end_stage = EndStage::PreDelete;
            }
            self.record.ending = Some(cascade);
            self.record_changed = true;
            self.ending = Some(Ending::new(cascade));
            self.looked = None;
        }
    }

    /// The next thing to do, if any may be begun now. Call until `None`.
    pub fn poll_action(&mut self, now: Millis) -> Option<Action> {
        self.timeout = None;
        self.seen_at = now;
        self.is_blank = false;
        if self.is_skipped() {
            // Others have to know what it wants.
            self.bring_up_to_date();
            // What came of earlier actions is still kept.
            return if self.record_changed && !self.is_persisting() { self.persist(now) } else { None };
        }
        self.bring_up_to_date();
        // Each turn either acts, waits, or moves an operation forward by an event of its life; a handful are enough.
        for _ in 0..TURNS_MAX {
            if self.is_persisting() {
                return None;
            }
            if self.record_changed || (self.record_ahead && self.may_change_something()) {
                return self.persist(now);
            }
            if let Some(action) = self.poll_observe(now) {
                return Some(action);
            }
            if self.in_flight.len() >= self.environment.settings.concurrency || self.awaits_time_of_day() {
                return None;
            }
            if now < self.unavailable.until {
                self.wake(self.unavailable.until);
                return None;
            }
            if let Some(action) = self.poll_letting_go(now) {
                return Some(action);
            }
            if self.ending.is_some() {
                match self.poll_end(now) {
                    EndStep::Act(action) => return Some(action),
                    EndStep::Wait => return None,
                    EndStep::Operate => {}
                }
            } else {
                self.note_sickness();
                self.decide(now);
            }
            match self.step(now) {
                run::Step::Act(work, purpose) => return Some(self.act(*work, purpose)),
                run::Step::Wait if self.record_changed => {}
                run::Step::Wait => return self.poll_pods(now),
                run::Step::Again => {}
            }
        }
        self.wake(now);
        None
    }

    /// When [`Self::poll_action`] is worth calling although nothing was handled.
    #[must_use]
    pub const fn poll_timeout(&self) -> Option<Millis> {
        self.timeout
    }

    /// The last reported status is acknowledged by the hub: `worst_health` starts anew from the current health.
    pub fn acknowledge_report(&mut self) {
        self.ended.clear();
        (self.worst, self.worst_of_release) = (None, None);
        self.note_health();
    }

    /// What has to be on the disk for a new machine to continue where this one is. The machine asks for it by
    /// [`Work::Persist`] itself; for inspection and tests.
    #[must_use]
    pub fn resume_point(&self) -> ResumePoint {
        let inventory = self.world.inventory().iter();
        let baselines = self.world.baselines.iter();
        ResumePoint {
            inventory: inventory.map(|(key, uid)| InventoryItem { key: key.clone(), uid: uid.clone() }).collect(),
            baselines: baselines
                .map(|(key, (sent, fields))| Baseline { key: key.clone(), sent: *sent, fields: fields.clone() })
                .collect(),
            results: self.results.iter().take(RESULTS_KEPT_MAX).cloned().collect(),
            ..self.record.clone()
        }
    }

    /// Whether the running operation has something to write or to delete, as far as its tasks are known.
    fn may_change_something(&self) -> bool {
        let tasks = self.operation.as_ref().and_then(|operation| operation.tasks.as_ref());
        tasks.is_some_and(|tasks| tasks.iter().any(|task| task.acts() || task.is_hook()))
    }

    fn is_persisting(&self) -> bool {
        self.in_flight.values().any(|purpose| matches!(purpose, Purpose::Persist))
    }

    fn persist(&mut self, now: Millis) -> Option<Action> {
        if now < self.record_retry {
            self.wake(self.record_retry);
            return None;
        }
        (self.record_changed, self.record_ahead) = (false, false);
        let point = Box::new(self.resume_point());
        Some(self.act(Work::Persist(point), Purpose::Persist))
    }

    fn act(&mut self, work: Work, purpose: Purpose) -> Action {
        let id = self.next_id();
        self.register(id, purpose);
        Action { id, work }
    }

    const fn next_id(&mut self) -> ActionId {
        self.next_action += 1;
        ActionId(self.next_action)
    }

    fn register(&mut self, id: ActionId, purpose: Purpose) {
        if let Purpose::Task { index, .. } = &purpose
            && let Some(task) = self.operation.as_mut().and_then(|operation| operation.task_mut(*index))
        {
            task.state = plan::TaskState::InFlight(id);
            task.before = self
                .world
                .object(&task.key)
                .map(|live| (pair::uid(live).to_owned(), live.resource_version().to_owned()));
        }
        self.in_flight.insert(id, purpose);
    }

    /// Asks to be polled again at a time; the earliest counts.
    fn wake(&mut self, at: Millis) {
        self.timeout = Some(self.timeout.map_or(at, |known| known.min(at)));
    }
}

/// Turns of one poll.
const TURNS_MAX: usize = 64;

fn ignore_rules(assignment: &Assignment, environment: &Environment) -> IgnoreRules {
    let own = assignment.policy.ignore_differences.iter().map(|json| &json.0);
    IgnoreRules::new(own.chain(environment.customizations.ignored()))
}

impl fmt::Debug for Reconciler {
    /// Without manifests: some are secrets.
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Reconciler")
            .field("application", &self.assignment.application)
            .field("sequence", &self.record.sequence)
            .field("in_flight", &self.in_flight)
            .field("timeout", &self.timeout)
            .finish_non_exhaustive()
    }
}

/// One outcome enters through the file that knows what it belongs to.
impl Reconciler {
    /// The outcome of an action, once. Unknown ids are ignored.
    pub fn handle_outcome(&mut self, action: ActionId, outcome: Outcome, now: Millis) {
        self.handle_packed_outcome(action, outcome.pack(), now);
    }

    /// Takes an outcome whose objects are already packed; see [`Self::handle_outcome`].
    pub fn handle_packed_outcome(&mut self, action: ActionId, outcome: Outcome<Packed>, now: Millis) {
        let applied = match &outcome {
            Outcome::Applied(object) => Some(object.key()),
            _ => None,
        };
        self.settle(action, outcome, now);
        match applied {
            Some(key) => self.note_health_of(&key),
            None => self.note_health(),
        }
    }
}
