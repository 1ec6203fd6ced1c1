//! Runs the jq expressions of Applications in the background, so that those of one project delay no other.
//!
//! The caller polls its reconcilers in rounds. In each round it waits only briefly for one project's expressions. A
//! result that takes longer is postponed, and the reconciler finds it when it repeats the same work in a later round.

use std::{
    collections::{BTreeMap, BTreeSet, VecDeque},
    fmt,
    pin::pin,
    sync::{Arc, Mutex, MutexGuard, PoisonError, mpsc},
    task::{Context, Poll, Wake, Waker},
    thread::{self, Thread},
    time::{Duration, Instant},
};

use serde_json::Value;
use windlass_engine::{Environment, Extension};
use windlass_formats::{fair::FairPool, time::Millis};
use windlass_model::{ids::Digest, status::Health};

use crate::{Interpreter, Scripts};

/// The number of child processes. A project uses one at a time, so the second is free for other projects.
const PROCESSES: usize = 2;
/// The time for which one round waits for one project. A typical expression takes less than a millisecond.
const ROUND_TIME_MAX: Duration = Duration::from_millis(10);
/// The size of the results that one Application keeps while it waits. It needs only those of one resource.
const RESULTS_BYTES_MAX: usize = 1024 * 1024;
/// The memory of a result or a pointer, in addition to its text.
const ENTRY_BYTES: usize = 160;
/// The time for which an Application that waits for results keeps its last status. It is then reported as Unknown.
const REPORT_DELAY_MAX: Millis = Millis::from_secs(15);
const POSTPONED: &str = "the expression has not been evaluated yet";

type Paths = Result<Vec<String>, String>;
/// The digests of an expression and an object.
type Input = (Digest, Digest);

/// Shares the jq interpreters of a process between projects.
pub struct JqScheduler {
    processes: FairPool,
    idle: Mutex<Vec<Interpreter>>,
    round: Mutex<Round>,
    wake: Box<dyn Fn() + Send + Sync>,
}

#[derive(Default)]
struct Round {
    /// The time for which this round has waited for each project.
    waited: BTreeMap<String, Duration>,
    /// The projects that have an expression running.
    running: BTreeSet<String>,
}

/// The scripts of one Application.
pub struct ScheduledScripts {
    scheduler: Arc<JqScheduler>,
    turn: Arc<Mutex<Turn>>,
}

#[derive(Default)]
struct Turn {
    scripts: Scripts,
    project: String,
    has_postponed: bool,
    /// The time since which every turn has ended with a postponed result.
    waiting_since: Option<Millis>,
    /// The results since the Application last finished a turn without waiting.
    results: BTreeMap<Input, Paths>,
    /// The keys of `results` with their sizes, oldest first.
    order: VecDeque<(Input, usize)>,
    bytes: usize,
}

fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}

struct Unpark(Thread);

impl Wake for Unpark {
    fn wake(self: Arc<Self>) {
        self.0.unpark();
    }
}

fn block_on<T>(future: impl Future<Output = T>) -> T {
    let waker = Waker::from(Arc::new(Unpark(thread::current())));
    let mut future = pin!(future);
    loop {
        match future.as_mut().poll(&mut Context::from_waker(&waker)) {
            Poll::Ready(output) => return output,
            Poll::Pending => thread::park(),
        }
    }
}

impl JqScheduler {
    /// Creates a scheduler that calls `wake` when the Applications with postponed results should be polled again.
    pub fn new(wake: impl Fn() + Send + Sync + 'static) -> Arc<Self> {
        let (processes, wake) = (FairPool::new(PROCESSES), Box::new(wake));
        Arc::new(Self { processes, idle: Mutex::default(), round: Mutex::default(), wake })
    }

    /// Gives every project new time. Call this before polling the reconcilers.
    pub fn begin_round(&self) {
        lock(&self.round).waited.clear();
    }

    /// Returns the scripts of one Application, and a copy of `shared` that uses them.
    pub fn environment(
        self: &Arc<Self>,
        shared: &Environment,
        scripts: Scripts,
    ) -> (Arc<ScheduledScripts>, Arc<Environment>) {
        let scripts = self.scripts(scripts);
        (Arc::clone(&scripts), Arc::new(Environment { extension: scripts, ..shared.clone() }))
    }

    /// Returns the extension for the reconciler of one Application. `scripts` runs its health checks.
    pub fn scripts(self: &Arc<Self>, scripts: Scripts) -> Arc<ScheduledScripts> {
        let turn = Arc::new(Mutex::new(Turn { scripts, ..Turn::default() }));
        Arc::new(ScheduledScripts { scheduler: Arc::clone(self), turn })
    }

    /// Returns the time for which the caller may wait for a new evaluation, or `None` if it must not start one.
    fn admit(&self, project: &str) -> Option<Duration> {
        let mut round = lock(&self.round);
        let left = ROUND_TIME_MAX.saturating_sub(round.waited.get(project).copied().unwrap_or_default());
        if round.running.contains(project) {
            return None;
        }
        if left.is_zero() {
            (self.wake)();
            return None;
        }
        round.running.insert(project.to_owned());
        Some(left)
    }

    fn evaluate(&self, project: &str, expression: &str, object: &Value) -> Paths {
        let _process = block_on(self.processes.acquire(project));
        let interpreter = lock(&self.idle).pop().unwrap_or_default();
        let paths = interpreter.paths(expression, object).map_err(|error| error.to_string());
        lock(&self.idle).push(interpreter);
        paths
    }

    fn finish(&self, project: &str) {
        lock(&self.round).running.remove(project);
        (self.wake)();
    }
}

impl ScheduledScripts {
    /// Lets postponed work continue. Call this before polling the Application's reconciler.
    pub fn begin_turn(&self, project: &str) {
        let mut turn = lock(&self.turn);
        project.clone_into(&mut turn.project);
        // A failure must not outlive the comparison that needed it.
        if !std::mem::take(&mut turn.has_postponed) {
            (turn.results, turn.order, turn.bytes) = Default::default();
        }
    }

    /// Ends a poll. If the reconciler waits for a result, returns the earliest time at which to report its status.
    pub fn end_turn(&self, now: Millis) -> Option<Millis> {
        let mut turn = lock(&self.turn);
        let since = turn.waiting_since.unwrap_or(now);
        turn.waiting_since = turn.has_postponed.then_some(since);
        turn.waiting_since.map(|since| since.plus(REPORT_DELAY_MAX))
    }

    /// Starts an evaluation, and returns its result unless that is postponed.
    fn start(&self, project: &str, input: Input, expression: &str, object: &Value) -> Option<Paths> {
        let left = self.scheduler.admit(project)?;
        let (scheduler, turn, (sender, receiver)) =
            (Arc::clone(&self.scheduler), Arc::clone(&self.turn), mpsc::channel());
        let (tenant, expression, object) = (project.to_owned(), expression.to_owned(), object.clone());
        let spawned = thread::Builder::new().name("jq".to_owned()).spawn(move || {
            let paths = scheduler.evaluate(&tenant, &expression, &object);
            lock(&turn).remember(input, paths.clone());
            scheduler.finish(&tenant);
            // The caller may have stopped waiting.
            let _ = sender.send(paths);
        });
        if spawned.is_err() {
            // A later round tries again. An error instead could make a sync overwrite an ignored field.
            self.scheduler.finish(project);
        }
        receiver.recv_timeout(left).ok()
    }
}

impl Turn {
    fn remember(&mut self, input: Input, paths: Paths) {
        let text = paths.as_ref().map_or_else(String::len, |all| all.iter().map(|it| it.len() + ENTRY_BYTES).sum());
        // The child's limits bound a large result. Counting all of it would evict the others of the same resource.
        let bytes = (text + ENTRY_BYTES).min(RESULTS_BYTES_MAX / 16);
        while self.bytes + bytes > RESULTS_BYTES_MAX
            && let Some((oldest, size)) = self.order.pop_front()
        {
            self.results.remove(&oldest);
            self.bytes -= size;
        }
        self.results.insert(input, paths);
        self.order.push_back((input, bytes));
        self.bytes += bytes;
    }
}

impl Extension for ScheduledScripts {
    fn health(&self, live: &Value) -> Option<Health> {
        let scripts = lock(&self.turn).scripts.clone();
        scripts.health(live)
    }

    fn paths(&self, expression: &str, object: &Value) -> Paths {
        if self.has_postponed() {
            return Err(POSTPONED.to_owned());
        }
        let began = Instant::now();
        let input = (Digest::of(expression.as_bytes()), Digest::of(&serde_json::to_vec(object).unwrap_or_default()));
        let (project, known) = {
            let turn = lock(&self.turn);
            (turn.project.clone(), turn.results.get(&input).cloned())
        };
        // Known results are free, so that every round makes progress.
        let paths = known.or_else(|| {
            let paths = self.start(&project, input, expression, object);
            *lock(&self.scheduler.round).waited.entry(project).or_default() += began.elapsed();
            paths
        });
        lock(&self.turn).has_postponed = paths.is_none();
        paths.unwrap_or_else(|| Err(POSTPONED.to_owned()))
    }

    fn has_postponed(&self) -> bool {
        lock(&self.turn).has_postponed
    }
}

impl fmt::Debug for JqScheduler {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("JqScheduler").finish_non_exhaustive()
    }
}

impl fmt::Debug for ScheduledScripts {
    /// Omits the results, which may quote Secrets.
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("ScheduledScripts").finish_non_exhaustive()
    }
}
