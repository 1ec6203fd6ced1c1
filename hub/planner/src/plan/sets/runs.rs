//! Carries out one run of an ApplicationSet: generates, creates the new Applications, then deletes and updates the others.
//!
//! Each step is a task that continues in the background once the project's turn is over. The run keeps the inputs with
//! which it began, so it ends however often they change. Its Applications are not planned meanwhile.

use std::{collections::BTreeMap, sync::Arc};

use tokio::{task::spawn_blocking, time::Instant};
use windlass_decide::{
    access::{self, SetLimits},
    planner::{
        GeneratedApplications, SetOutcome, SetRender, WrittenApplication, previews,
        regeneration::{self, SetInputs},
        sets::{self, SetPlan},
        turns::{self, Throttling},
    },
    settings::quotas,
};
use windlass_formats::time::Millis;
use windlass_generate::{ClusterView, GenerateError, GeneratorRun};
use windlass_hub_core::{Command, ObjectKey, ObjectRecord, Precondition, Rejection, State, command::Write};
use windlass_hub_state::{
    clock::time_of_day,
    replica::{CommandError, Replica},
    repositories::{Reader, Repositories},
};
use windlass_model::{ids::Digest, resource::ApplicationSetSpec};

use super::{ReadCommits, SetCache};
use crate::{
    generator_trees::{ROUNDS_MAX, RequestedInputs, Trees},
    plan::{
        Planner,
        tracked_refs::snapshot,
        turns::{Progress, Work},
    },
};

type SetRef<'a> = (&'a ObjectKey, &'a Arc<ObjectRecord>);
/// The names of the Applications that are known to be up to date, by the digest of their parameters.
type Settled = BTreeMap<Digest, String>;
/// The running step. Its result is `None` if a thread has ended abnormally.
type StepWork = Work<Option<RunStep>>;

pub(super) struct SetRun {
    pub(super) context: RunContext,
    pub(super) work: StepWork,
}

/// The inputs with which a run began, and its progress.
pub(super) struct RunContext {
    pub(super) set: Arc<ObjectRecord>,
    pub(super) project: String,
    pub(super) limits: SetLimits,
    /// The reason why the generators must not run yet.
    pub(super) wait: Option<GenerateError>,
    pub(super) state: Arc<State>,
    pub(super) spec: Arc<ApplicationSetSpec>,
    pub(super) clusters: Arc<Vec<ClusterView>>,
    pub(super) inputs: SetInputs,
    /// The fingerprint of the ApplicationSet's Applications.
    pub(super) owned: u64,
    pub(super) commits: ReadCommits,
    pub(super) reader: Reader,
    /// The time after which the polls must have started, for a new or modified ApplicationSet.
    pub(super) since: Option<Instant>,
    /// The number of generator runs that have ended.
    pub(super) rounds: usize,
    /// Whether the generators have finished.
    pub(super) is_writing: bool,
    /// Whether the pass that began the run has ended.
    pub(super) is_late: bool,
}

/// The result of one step.
pub(super) enum RunStep {
    Generated(Box<(GeneratorRun, Trees, Settled)>),
    Authorized(Box<AuthorizedRun>),
    Created(Box<SetChanges>),
    Updated(Box<SetChanges>),
}

/// A generator run that has been checked against the rights of its author. Its changes are computed from the same state.
pub(super) struct AuthorizedRun {
    state: Arc<State>,
    set: Arc<ObjectRecord>,
    run: GeneratorRun,
    denied: Option<ObjectKey>,
}

/// The changes that a generator run calls for, and the part of them that is committed.
pub(super) struct SetChanges {
    key: ObjectKey,
    /// The ApplicationSet from which the plan was computed.
    set: Arc<ObjectRecord>,
    run: GeneratorRun,
    plan: SetPlan,
    wall: Millis,
    written: Vec<WrittenApplication>,
    /// Whether a proposal has failed.
    has_failed: bool,
    /// Whether a deletion waits for a possible receiver of its data.
    is_awaiting: bool,
}

/// Returns the digest of all inputs of a run. `owned` is the fingerprint of the ApplicationSet's Applications.
pub(super) fn fingerprint(
    (state, inputs, owned): (&State, &SetInputs, u64),
    commits: &ReadCommits,
    asked: &RequestedInputs,
) -> Digest {
    inputs.digest(state, owned, &commits.text, &asked.kinds, &asked.queries.values().copied().collect::<Vec<_>>())
}

impl SetChanges {
    /// Proposes Application writes in batches, each of which can fail separately.
    async fn write(&mut self, replica: &Replica, writes: Vec<Write>) {
        for writes in regeneration::batches(writes) {
            let command = Command::Write { writes: writes.clone() };
            match replica.propose("hub", "applicationset", Vec::new(), command).await {
                Ok(reply) => {
                    let stored = writes.iter().zip(&reply.bodies);
                    self.written.extend(stored.map(|(write, body)| WrittenApplication::of(write, body)));
                }
                Err(error) => {
                    tracing::warn!(applicationset = %self.key.name, %error, "failed to write generated Applications; will retry");
                    self.has_failed = true;
                }
            }
        }
    }

    async fn update(&mut self, replica: &Replica) {
        for command in std::mem::take(&mut self.plan.first) {
            if !propose_for(replica, "hub", (&self.key, &self.set), command).await {
                // The result is incomplete, whatever the plan was.
                (self.has_failed, self.plan.is_applied) = (true, true);
                return;
            }
        }
        let (changed, writes) = (std::mem::take(&mut self.plan.writes), std::mem::take(&mut self.plan.report));
        self.write(replica, changed).await;
        if !writes.is_empty() {
            let subject = if self.plan.approves_previews { previews::APPROVER } else { "hub" };
            self.has_failed |= !propose_for(replica, subject, (&self.key, &self.set), Command::Write { writes }).await;
        }
    }
}

/// Proposes a command on condition that the ApplicationSet is unchanged, so that no deletion rests on an outdated spec.
async fn propose_for(replica: &Replica, subject: &str, (key, set): SetRef<'_>, command: Command) -> bool {
    // A change of the computed status raises the resource version, and leaves the stored content as it is.
    let equal_revision = || replica.state().object(key).filter(|it| it.has_content_of(set)).map(|it| it.revision);
    let propose = |revision, command| {
        let unchanged = Precondition::Object { key: key.clone(), uid: set.uid.clone(), revision: Some(revision) };
        replica.propose(subject, "applicationset", vec![unchanged], command)
    };
    let revision = equal_revision().unwrap_or(set.revision);
    let mut proposed = propose(revision, command.clone()).await;
    if matches!(proposed, Err(CommandError::Rejected(Rejection::Conflict { .. })))
        && let Some(newer) = equal_revision().filter(|newer| *newer != revision)
    {
        proposed = propose(newer, command).await;
    }
    if let Err(error) = &proposed {
        tracing::info!(%error, "failed to store the result of an ApplicationSet's generators; they will run again");
    }
    proposed.is_ok()
}

impl Planner {
    /// Returns the run that an earlier pass has left in the background, unless its spec or its author's rights have changed.
    pub(super) fn resume_run(&mut self, (key, record): SetRef<'_>, seen: &mut SetCache) -> Option<Box<SetRun>> {
        let run = seen.run.take()?;
        let RunContext { set, limits, commits, .. } = &run.context;
        if set.uid != record.uid || set.generation != record.generation || *limits != seen.limits {
            self.background.backlog.cancel(key.clone());
            self.watches.schedule_pass();
            return None;
        }
        commits.states.keys().for_each(|reference| self.watches.keep(reference));
        if commits.states.iter().any(|(reference, read)| self.watches.snapshot(reference) != snapshot(read)) {
            self.background.backlog.wait(key.clone());
        }
        Some(run)
    }

    /// Continues a run until it ends or its turn is over. Returns whether it has ended and may have changed Applications.
    pub(super) async fn continue_run(
        &mut self,
        (state, repositories): (&Arc<State>, &Repositories),
        (key, record): SetRef<'_>,
        mut run: Box<SetRun>,
        seen: &mut SetCache,
    ) -> bool {
        // The loop ends because the rounds are limited, and each other step follows once.
        loop {
            let SetRun { context, work } = &mut *run;
            // The owners in a move must see each other's writes.
            let progress = if context.is_writing && seen.moves.involve(key) {
                work.finish().await
            } else {
                self.await_turn(&context.project, work).await
            };
            let next = match progress {
                Progress::Running => {
                    // The writes assume that the ApplicationSet is unchanged.
                    if work.is_slow() && !context.is_writing {
                        self.report_set(state, (key, record), Throttling::Generating).await;
                    }
                    (context.is_late, seen.fingerprint) = (true, None);
                    self.background.backlog.start(key.clone());
                    seen.run = Some(run);
                    return false;
                }
                Progress::Done(Some(RunStep::Generated(generated))) => {
                    self.after_generation(state, (key, record), context, *generated, seen).await
                }
                Progress::Done(Some(RunStep::Authorized(authorized))) => {
                    Some(self.create(key, context, *authorized, seen))
                }
                Progress::Done(Some(RunStep::Created(changes))) => Some(self.update(repositories, changes, seen).await),
                Progress::Done(Some(RunStep::Updated(changes))) => return self.finish_run(context, *changes, seen),
                Progress::Done(None) | Progress::Lost => {
                    tracing::error!(applicationset = %key.name, "the ApplicationSet generator task ended abnormally");
                    None
                }
            };
            let Some(next) = next else {
                if context.is_late {
                    seen.is_waiting = true;
                    self.background.backlog.cancel(key.clone());
                    self.watches.schedule_pass();
                }
                return false;
            };
            *work = next;
        }
    }

    /// Gives an ApplicationSet the condition `Throttled`. Clear its fingerprint too, since only a run removes it.
    pub(super) async fn report_set(&self, state: &State, (key, record): SetRef<'_>, reason: Throttling) {
        let Some(write) = turns::report_set(key, record, reason, time_of_day(state)) else { return };
        propose_for(&self.replica, "hub", (key, record), Command::Write { writes: vec![write] }).await;
    }

    /// Stores whether an ApplicationSet waits after an upgrade. The next pass runs it accordingly.
    pub(super) async fn record_upgrade(&mut self, (key, record): SetRef<'_>, write: Write, seen: &mut SetCache) {
        seen.fingerprint = None;
        self.background.backlog.keep_waiting(key.clone());
        if propose_for(&self.replica, "hub", (key, record), Command::Write { writes: vec![write] }).await {
            self.watches.schedule_pass();
        }
    }

    pub(super) fn generate(
        &self,
        key: &ObjectKey,
        context: &RunContext,
        mut trees: Trees,
        settled: Settled,
    ) -> StepWork {
        let (name, spec, clusters) = (key.name.clone(), Arc::clone(&context.spec), Arc::clone(&context.clusters));
        let (limits, of_parent, renderer) = (self.set_limits, context.limits.clone(), self.renderer.clone());
        let (wait, state, set) = (context.wait.clone(), Arc::clone(&context.state), Arc::clone(&context.set));
        trees.cancellation = tokio_util::sync::CancellationToken::new();
        let cancel_on_drop = trees.cancellation.clone().drop_guard();
        Work::spawn(self.watches.signal(), async move {
            let _cancel_on_drop = cancel_on_drop;
            let generating = spawn_blocking(move || {
                let started = Instant::now();
                let visible = access::sets::without_private_clusters(&state, &set.value(), &clusters);
                let clusters = visible.map_or(clusters, Arc::new);
                let run = of_parent.run(|| match wait {
                    Some(error) => Err(error).into(),
                    None => windlass_generate::generate_again(&name, &spec, &clusters, &trees, &limits, &settled),
                });
                renderer.metrics().generations.observe([&name.namespace, &name.name], started.elapsed());
                RunStep::Generated(Box::new((run, trees, settled)))
            });
            generating.await.ok()
        })
    }

    /// Returns the step after the generators, or `None` if the run must start again in a later pass.
    async fn after_generation(
        &mut self,
        state: &Arc<State>,
        (key, record): SetRef<'_>,
        context: &mut RunContext,
        (mut run, mut trees, settled): (GeneratorRun, Trees, Settled),
        seen: &mut SetCache,
    ) -> Option<StepWork> {
        context.rounds += 1;
        seen.requested = trees.take_requested();
        let missing = trees.missing(&seen.requested);
        if !missing.is_empty() {
            let RunContext { since, commits, reader, .. } = context;
            if !self.add_trees(missing, *since, &mut trees, commits, reader).await {
                return None;
            }
            if context.rounds < ROUNDS_MAX {
                return Some(self.generate(key, context, trees, settled));
            }
            tracing::error!(applicationset = %key.name, "the ApplicationSet was not generated: its generators kept \
                requesting further Git revisions, and the hub reached its limit of fetch attempts");
            return None;
        }
        // The run has skipped the Applications that were up to date when it began.
        let is_outdated = !settled.is_empty() && self.application_index.owned(&record.uid) != context.owned;
        if seen.requested.is_pending || is_outdated {
            return None;
        }
        context.is_writing = true;
        let (key, set, state, spec) = (key.clone(), Arc::clone(record), Arc::clone(state), Arc::clone(&context.spec));
        let authorize = move || {
            let denied = access::authorize_run(&state, (&key, &set), &spec, &mut run);
            RunStep::Authorized(Box::new(AuthorizedRun { state, set, run, denied }))
        };
        Some(Work::spawn(self.watches.signal(), async move { spawn_blocking(authorize).await.ok() }))
    }

    /// Starts to compare the generated Applications with the stored ones, and to create the new ones.
    fn create(
        &mut self,
        key: &ObjectKey,
        context: &RunContext,
        authorized: AuthorizedRun,
        seen: &mut SetCache,
    ) -> StepWork {
        let AuthorizedRun { state, set, mut run, denied } = authorized;
        let content = self.renderer.stored_content();
        seen.awaited_quota = quotas::enforce_on_run(&self.replica.state(), content, (key, &set), &mut run);
        seen.awaited_bytes = self.reserve_room(key, &mut run);
        let (wall, spec) = (time_of_day(&state), Arc::clone(&context.spec));
        let (key, replica, moves) = (key.clone(), self.replica.clone(), Arc::clone(&seen.moves));
        Work::spawn(self.watches.signal(), async move {
            let uids = replica.clone();
            // Comparing thousands of Applications is slow, so keep it off the threads that serve the API.
            let planning = spawn_blocking(move || {
                let mut plan =
                    sets::plan(&state, (&key, &set), &moves, &spec, &run, wall, || uids.new_uid().unwrap_or_default());
                plan.taken.extend(denied);
                Box::new(SetChanges {
                    key,
                    set,
                    run,
                    plan,
                    wall,
                    written: Vec::new(),
                    has_failed: false,
                    is_awaiting: false,
                })
            });
            let mut changes = planning.await.ok()?;
            // Create before deleting, because a renamed Application or its resources may have moved to a new Application.
            let new = changes.plan.writes.extract_if(.., |write| matches!(write, Write::Create { .. })).collect();
            changes.write(&replica, new).await;
            Some(RunStep::Created(changes))
        })
    }

    /// Starts the deletions that need not wait, the updates, and the write of the ApplicationSet's status.
    async fn update(
        &mut self,
        repositories: &Repositories,
        mut changes: Box<SetChanges>,
        seen: &mut SetCache,
    ) -> StepWork {
        let SetChanges { key, set, run, plan, wall, is_awaiting, .. } = &mut *changes;
        let (removed, changes_others) = (plan.removed(key), !plan.writes.is_empty());
        let awaited = self.awaited_by_withdrawals(repositories, key, removed, changes_others, seen).await;
        if let Some(awaited) = &awaited {
            plan.await_receiver((key, set), run, *wall, awaited);
            *is_awaiting = true;
        }
        let replica = self.replica.clone();
        Work::spawn(self.watches.signal(), async move {
            changes.update(&replica).await;
            Some(RunStep::Updated(changes))
        })
    }

    /// Records the result of a run. Returns whether Applications may have changed.
    fn finish_run(&mut self, context: &mut RunContext, changes: SetChanges, seen: &mut SetCache) -> bool {
        let SetChanges { key, set, run, mut plan, written, has_failed, is_awaiting, .. } = changes;
        let (index, state) = (&self.application_index, self.replica.state());
        if index.owned(&set.uid) != context.owned {
            // These Applications may have been edited since they were compared.
            plan.settled.clear();
        }
        let has_written = !written.is_empty();
        let mut made = GeneratedApplications::of(index, &key, &set, &mut plan);
        let more = written.into_iter().map(|it| made.record_write(index, &plan.written, it)).fold(0, u64::wrapping_add);
        let outcome = match (has_failed, plan.is_applied) {
            _ if context.reader.is_incomplete() => SetOutcome::Incomplete,
            (_, false) => SetOutcome::NotApplied,
            (false, true) => SetOutcome::Applied,
            (true, true) => SetOutcome::Incomplete,
        };
        let result = SetRender::of(&key, &set, &run, self.note_revisions(context, seen));
        self.tracker.renders.record_set(&state, result.dropping(plan.dropped).claiming(plan.claimed), outcome);
        (seen.taken, seen.has_refused) = (plan.taken, !run.refused.is_empty());
        seen.last_run = Some((set.uid.clone(), set.generation, outcome));
        let is_committed = !has_failed && !is_awaiting;
        let inputs = (&*context.state, &context.inputs, context.owned.wrapping_add(more));
        seen.fingerprint = (is_committed && !context.reader.is_incomplete())
            .then(|| fingerprint(inputs, &context.commits, &seen.requested));
        if is_committed {
            (seen.generation, seen.fresh, seen.generated) = (Some(set.generation), None, made);
        }
        let owned = state.applications_owned_by(&set.uid, &key.name.namespace);
        self.background.backlog.finish(&key, owned.map(|(key, _)| key.clone()));
        if context.is_late {
            let states = std::mem::take(&mut context.commits.states);
            seen.pinned = self.background.busy.contains(&context.project).then(|| states.clone());
            self.background.pinned.insert(set.uid.clone(), states);
            self.watches.schedule_pass();
        }
        has_written || !is_committed
    }
}
