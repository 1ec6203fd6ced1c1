//! Reconciles ApplicationSets: fetches their generators' inputs, runs the generators on a blocking thread, and proposes
//! the changes to their Applications.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
    time::Duration,
};

use tokio::time::Instant;
use windlass_decide::{
    access,
    planner::{
        GeneratedApplications, SetOutcome, SetRender,
        receivers::{Awaited, Delay},
        references::SourceTypes as _,
        regeneration::{self, SetInputs, SharedInputs},
        sets::{self, Moves, capacity},
    },
    quotas,
};
use windlass_formats::json;
use windlass_generate::{ClusterView, GeneratorRun};
use windlass_hub_core::{
    Command, ObjectKey, ObjectRecord, Precondition, State,
    command::{Part, Withdrawal, Write},
};
use windlass_hub_state::{
    clock::time_of_day,
    repositories::{Reader, Repositories},
};
use windlass_model::{
    ids::{Digest, NamespacedName},
    resource::{ApplicationSetSpec, Kind, parse},
};
use windlass_rollout::PinnedRevision;

use super::{
    Planner,
    data_moves::{have_data, with_descendants},
    receivers::ReceiverSearch,
    tracked_refs::Polled,
    watch::RefKey,
};
use crate::generator_trees::{self, ROUNDS_MAX, Reference, RequestedInputs, Trees};

/// The time for which a deletion that waits for a poll causes passes of its own. A healthy poll ends much sooner.
const EAGER_WAIT_MAX: Duration = Duration::from_secs(5);
const REFRESH_POINTER: &str = "/metadata/annotations/argocd.argoproj.io~1application-set-refresh";

/// The planner's cached state for one ApplicationSet, kept between passes.
#[derive(Debug, Default)]
pub(super) struct SetCache {
    /// The digest of all inputs of the last generator run whose result was committed.
    fingerprint: Option<Digest>,
    /// The inputs that the last generator run requested.
    requested: RequestedInputs,
    /// The shortest `requeueAfterSeconds` of the ApplicationSet's Git generators.
    pub(super) period: Option<Duration>,
    /// The time at which this ApplicationSet last triggered a poll of its repositories.
    polled_at: Option<Instant>,
    /// The start of a pending refresh request.
    refreshing: Option<Instant>,
    generated: GeneratedApplications,
    /// The ApplicationSet's `metadata.generation` in the last committed run.
    generation: Option<u64>,
    /// The time at which a new or modified ApplicationSet started waiting for a fresh Git poll.
    fresh: Option<Instant>,
    /// The Applications that the ApplicationSet cannot create because another owner has an Application of that name.
    taken: Vec<ObjectKey>,
    /// The Applications that the last run no longer generated, until they are recorded with its result.
    dropped: Option<Vec<Withdrawal>>,
    /// The Applications that the last run claimed, until they are recorded with its result.
    claimed: Vec<ObjectKey>,
    /// The moves of the current pass, if they involve this ApplicationSet.
    moves: Arc<Moves>,
    /// The Applications that the last run wanted to delete, and the time at which a run first found them.
    deleting: Option<(Vec<ObjectKey>, Instant)>,
    /// The UID and generation of the ApplicationSet in the last run, and its outcome.
    last_run: Option<(String, u64, SetOutcome)>,
    /// Whether the last run generated an invalid Application, which was not written.
    has_refused: bool,
    /// The bytes that the last run would have added, if it failed on the hub-wide size limit.
    awaited_bytes: Option<usize>,
    /// The growth of the last run, if a quota refused it.
    awaited_quota: Option<quotas::Growth>,
    /// The commits that the generators read in the last run.
    revisions: BTreeMap<RefKey, PinnedRevision>,
    /// The limits from the project of the ApplicationSet's parent, in the current pass.
    limits: access::SetLimits,
}

impl SetCache {
    /// Returns the reason why the stored Applications do not match the last run of the current spec.
    pub(super) fn delay(&self, set: &ObjectRecord) -> Option<Delay> {
        match self.last_run.as_ref().filter(|(uid, generation, _)| *uid == set.uid && *generation == set.generation) {
            Some((_, _, SetOutcome::Applied)) if !self.has_refused => None,
            Some((_, _, SetOutcome::Applied | SetOutcome::NotApplied)) => Some(Delay::Stopped),
            Some((_, _, SetOutcome::Incomplete)) | None => Some(Delay::Evaluating),
        }
    }

    /// Returns the references that the generators read.
    pub(super) fn references(&self) -> Vec<&Reference> {
        self.requested.references.iter().collect()
    }

    /// Returns the commit at which the last run read a reference.
    pub(super) fn revision(&self, reference: &RefKey) -> Option<&PinnedRevision> {
        self.revisions.get(reference)
    }
}

impl Planner {
    /// Reconciles all ApplicationSets. Returns whether any Application may have been created, changed or deleted.
    pub(super) async fn plan_sets(&mut self, state: &Arc<State>, repositories: &Repositories) -> bool {
        let sets: Vec<(ObjectKey, Arc<ObjectRecord>)> = state
            .objects(Kind::ApplicationSet, None)
            .filter(|(_, record)| !record.deleting)
            .map(|(key, record)| (key.clone(), Arc::clone(record)))
            .collect();
        self.tracker.renders.remove_deleted_sets(state);
        if sets.is_empty() {
            self.sets.clear();
            self.providers.retain(&BTreeSet::new());
            return false;
        }
        let mut wrote = false;
        self.generated_bytes = self.application_index.generated_bytes();
        let (clusters, version) = self.cluster_cache.views();
        let known: BTreeSet<&ObjectKey> = sets.iter().map(|(key, _)| key).collect();
        self.sets.retain(|key, _| known.contains(key));
        let shared = SharedInputs::new(state, (&clusters, version), repositories.version);
        let (moves, no_moves, mut state) = (self.moves(state), Arc::new(Moves::default()), Arc::clone(state));
        for (key, record) in &sets {
            let mut seen = self.sets.remove(key).unwrap_or_default();
            let is_involved = moves.involve(key);
            let own_moves = if is_involved { Arc::clone(&moves) } else { Arc::clone(&no_moves) };
            seen.fingerprint.take_if(|_| own_moves != seen.moves);
            seen.moves = own_moves;
            let owned = self.application_index.owned(&record.uid);
            let has_room = seen.awaited_bytes.is_some_and(|bytes| self.has_room(bytes))
                || seen.awaited_quota.as_ref().is_some_and(|growth| growth.check(&state).is_ok());
            let mut inputs = shared.of_set(record, &seen.taken, has_room);
            seen.limits = access::SetLimits::of(&state, key, &record.value(), &clusters);
            inputs.include(&(&seen.limits, record.has_annotation(access::ADOPTION_ANNOTATION)));
            let clusters = inputs.own_clusters.take().map_or_else(|| Arc::clone(&clusters), Arc::new);
            wrote |= self.plan_set(&state, (key, record), (&clusters, &inputs, owned), &mut seen, repositories).await;
            if is_involved {
                // The previous owner must not write an adopted Application as its own.
                state = self.replica.state();
            }
            self.sets.insert(key.clone(), seen);
        }
        self.providers.retain(&self.sets.values().flat_map(|seen| seen.requested.queries.keys()).collect());
        wrote
    }

    /// Runs an ApplicationSet's generators if any of their inputs has changed. Returns whether Applications may have
    /// changed.
    async fn plan_set(
        &mut self,
        state: &Arc<State>,
        (key, record): (&ObjectKey, &Arc<ObjectRecord>),
        (clusters, inputs, owned): (&Arc<Vec<ClusterView>>, &SetInputs, u64),
        seen: &mut SetCache,
        repositories: &Repositories,
    ) -> bool {
        let Ok(mut trees) = Trees::new(Arc::clone(state), self.providers.clone()) else { return false };
        let mut value = record.value();
        seen.limits.restrict(&mut value);
        let reader = repositories.reader_for_set(&self.sources, state, &value);
        let mut commits = String::new();
        let references: Vec<Reference> = seen.requested.references.iter().cloned().collect();
        self.refresh_set_sources(key, record, seen, &reader).await;
        let is_new = seen.generation != Some(record.generation) && self.tracker.is_recent(record);
        let since = is_new.then(|| *seen.fresh.get_or_insert_with(Instant::now));
        if !self.add_trees(references, since, &mut trees, &mut commits, &reader).await {
            return false;
        }
        self.providers.update(&mut seen.requested.queries);
        let fingerprint = |commits: &str, asked: &RequestedInputs, owned: u64| {
            inputs.digest(state, owned, commits, &asked.kinds, &asked.queries.values().copied().collect::<Vec<_>>())
        };
        if seen.fingerprint == Some(fingerprint(&commits, &seen.requested, owned)) {
            return false;
        }
        let spec = parse::<ApplicationSetSpec>("spec", value.get("spec").unwrap_or(&serde_json::Value::Null));
        // Specs are validated on write, so only an older Windlass version could have stored an invalid one.
        let Ok(spec) = spec.map(|parsed| Arc::new(parsed.value)) else { return false };
        seen.period = windlass_generate::polling_seconds(&spec).map(Duration::from_secs);
        let mut settled = seen.generated.settled(&self.application_index, record);
        for _ in 0..ROUNDS_MAX {
            let (set, shared, clusters) = ((key.clone(), Arc::clone(record)), Arc::clone(&spec), Arc::clone(clusters));
            let current = Arc::clone(state);
            let (limits, of_parent, started) = (self.set_limits, seen.limits.clone(), Instant::now());
            let generating = tokio::task::spawn_blocking(move || {
                let name = &set.0.name;
                let mut run = of_parent
                    .run(|| windlass_generate::generate_again(name, &shared, &clusters, &trees, &limits, &settled));
                let denied = access::authorize_run(&current, (&set.0, &set.1), &shared, &mut run);
                (run, denied, trees, settled)
            });
            let Ok((mut run, denied, back, still)) = generating.await else {
                tracing::error!(applicationset = %key.name, "the ApplicationSet generator task ended abnormally");
                return false;
            };
            (trees, settled) = (back, still);
            self.renderer.metrics().generations.observe([&key.name.namespace, &key.name.name], started.elapsed());
            seen.requested = trees.take_requested();
            let missing = trees.missing(&seen.requested);
            if missing.is_empty() && seen.requested.is_pending {
                return false;
            }
            if missing.is_empty() {
                seen.awaited_quota = quotas::enforce_on_run(&self.replica.state(), &key.name.namespace, &mut run);
                seen.awaited_bytes = self.reserve_room(key, &mut run);
                let result = SetRender::of(key, record, &run, self.note_revisions(record, seen, &reader));
                let (taken, outcome) = self.propose_set((state, repositories), (key, record), &spec, run, seen).await;
                seen.taken.extend(denied);
                let result = result.dropping(seen.dropped.take()).claiming(std::mem::take(&mut seen.claimed));
                let outcome = if reader.is_incomplete() { SetOutcome::Incomplete } else { outcome };
                seen.last_run = Some((record.uid.clone(), record.generation, outcome));
                self.tracker.renders.record_set(&self.replica.state(), result, outcome);
                seen.fingerprint =
                    taken.as_ref().map(|(_, more)| fingerprint(&commits, &seen.requested, owned.wrapping_add(*more)));
                seen.fingerprint.take_if(|_| reader.is_incomplete());
                let wrote = !matches!(taken, Some((_, 0)));
                if taken.is_some() {
                    (seen.generation, seen.fresh) = (Some(record.generation), None);
                }
                seen.generated = taken.map(|(made, _)| made).unwrap_or_default();
                return wrote;
            }
            if !self.add_trees(missing, since, &mut trees, &mut commits, &reader).await {
                return false;
            }
        }
        tracing::error!(applicationset = %key.name, "the ApplicationSet was not generated: its generators kept \
            requesting further Git revisions, and the hub reached its limit of fetch attempts");
        false
    }

    /// Returns the commits that a generator run has read, and records which of them are new since the previous run.
    fn note_revisions(&mut self, set: &ObjectRecord, seen: &mut SetCache, reader: &Reader) -> Vec<PinnedRevision> {
        let read = seen.requested.references.iter().filter_map(|(url, revision)| {
            let key = (reader.repository(url).origin(), generator_trees::reference(revision).to_owned());
            let revision = self.watches.snapshot(&key).pinned(Polled::name(&key))?;
            Some((key, revision))
        });
        let read: BTreeMap<RefKey, PinnedRevision> = read.collect();
        let moved = read.iter().filter(|(key, now)| seen.revisions.get(*key).is_some_and(|before| before != *now));
        self.tracker.note_generated(set, moved.map(|(key, _)| key.clone()).collect());
        seen.revisions = read;
        seen.revisions.values().cloned().collect()
    }

    fn has_room(&self, bytes: usize) -> bool {
        capacity::has_room(self.generated_bytes, bytes, &self.set_limits)
    }

    /// Marks a generator run as failed if its Applications would exceed the hub-wide size limit. In that case, returns
    /// the bytes that it needs, which other ApplicationSets could free.
    fn reserve_room(&mut self, set: &ObjectKey, run: &mut GeneratorRun) -> Option<usize> {
        let stored =
            |name: &str| self.application_index.stored_bytes(&NamespacedName::new(set.name.namespace.as_str(), name));
        self.renderer.metrics().peaks.applicationset_bytes.observe(capacity::set_bytes(run, stored));
        let growth = capacity::enforce(run, self.generated_bytes, stored, &self.set_limits);
        if run.result.is_err() {
            return Some(growth).filter(|growth| !self.has_room(*growth));
        }
        self.generated_bytes += growth;
        None
    }

    /// Proposes the changes from a generator run. If all were committed, returns the up-to-date Applications and the
    /// wrapping difference that the writes make to [`ApplicationIndex::owned`].
    ///
    /// [`ApplicationIndex::owned`]: windlass_decide::planner::ApplicationIndex::owned
    async fn propose_set(
        &mut self,
        (state, repositories): (&Arc<State>, &Repositories),
        (key, record): (&ObjectKey, &Arc<ObjectRecord>),
        spec: &Arc<ApplicationSetSpec>,
        run: GeneratorRun,
        cache: &mut SetCache,
    ) -> (Option<(GeneratedApplications, u64)>, SetOutcome) {
        let wall = time_of_day(state);
        let (state, spec, set) = (Arc::clone(state), Arc::clone(spec), Arc::clone(record));
        let (name, replica, moves) = (key.clone(), self.replica.clone(), Arc::clone(&cache.moves));
        // Comparing thousands of Applications is slow, so keep it off the threads that serve the API.
        let planning = tokio::task::spawn_blocking(move || {
            let new_uid = || replica.new_uid().unwrap_or_default();
            (sets::plan(&state, (&name, &set), &moves, &spec, &run, wall, new_uid), run)
        });
        let Ok((mut plan, run)) = planning.await else { return (None, SetOutcome::Incomplete) };
        (cache.taken, cache.dropped) = (std::mem::take(&mut plan.taken), plan.dropped.take());
        cache.has_refused = !run.refused.is_empty();
        cache.claimed = std::mem::take(&mut plan.claimed);
        let mut made = GeneratedApplications::of(&self.application_index, key, record, &mut plan);
        // The precondition prevents deletions that are based on an outdated spec. A changed ApplicationSet is generated
        // again.
        let (uid, revision) = (record.uid.clone(), Some(record.revision));
        let seen = Precondition::Object { key: key.clone(), uid, revision };
        // Create before deleting, because a renamed Application or its resources may have moved to a new Application.
        let is_new = |write: &Write| matches!(write, Write::Create { .. });
        let (new, changed): (Vec<Write>, Vec<Write>) = std::mem::take(&mut plan.writes).into_iter().partition(is_new);
        let (mut taken, mut more) = (true, 0_u64);
        self.write_applications(key, new, &plan.written, &mut made, (&mut taken, &mut more)).await;
        let awaited = self.awaited_by_withdrawals(repositories, key, &plan.first, !changed.is_empty(), cache).await;
        if let Some(awaited) = &awaited {
            plan.first.retain(|command| !matches!(command, Command::Withdraw { .. }));
            plan.report = sets::report_awaited_receiver((key, record), &run, wall, awaited);
        }
        for command in std::mem::take(&mut plan.first) {
            if !self.propose_for(&seen, command).await {
                return (None, SetOutcome::Incomplete);
            }
        }
        self.write_applications(key, changed, &plan.written, &mut made, (&mut taken, &mut more)).await;
        if !plan.report.is_empty() {
            taken &= self.propose_for(&seen, Command::Write { writes: plan.report }).await;
        }
        let outcome = match (taken, plan.is_applied) {
            (_, false) => SetOutcome::NotApplied,
            (true, true) => SetOutcome::Applied,
            (false, true) => SetOutcome::Incomplete,
        };
        ((taken && awaited.is_none()).then_some((made, more)), outcome)
    }

    /// Returns the event that the deletions among `commands` wait for. `changes_others` is whether the same run has yet to
    /// write other Applications.
    async fn awaited_by_withdrawals(
        &mut self,
        repositories: &Repositories,
        set: &ObjectKey,
        commands: &[Command],
        changes_others: bool,
        cache: &mut SetCache,
    ) -> Option<Awaited> {
        let mut removed = Vec::new();
        for command in commands {
            if let Command::Withdraw { changes, .. } = command {
                let deleted = changes.iter().filter(|change| change.body.is_none());
                let namespace = set.name.namespace.as_str();
                removed.extend(deleted.map(|it| ObjectKey::new(Kind::Application, namespace, it.name.as_str())));
            }
        }
        let (state, earlier) = (self.replica.state(), cache.deleting.take());
        let mut givers = with_descendants(&state, removed.clone());
        if removed.is_empty() || !have_data(&self.renderer, &state, &givers).await {
            return None;
        }
        let known = earlier.as_ref().filter(|(known, _)| *known == removed).map(|(_, found)| *found);
        let found = known.unwrap_or_else(Instant::now);
        givers.insert(set.clone());
        let awaited =
            ReceiverSearch::new(self, &state, repositories).awaited(&givers, &BTreeSet::new(), None, found).await;
        let awaited = awaited.or_else(|| (known.is_none() && changes_others).then_some(Awaited::Others))?;
        if found.elapsed() < EAGER_WAIT_MAX {
            self.watches.schedule_pass();
        }
        cache.deleting = Some((removed, found));
        Some(awaited)
    }

    /// Proposes Application writes in batches, each of which can fail separately. Clears `taken` on a failure, and adds
    /// the change in [`ApplicationIndex::owned`] to `more`.
    ///
    /// [`ApplicationIndex::owned`]: windlass_decide::planner::ApplicationIndex::owned
    async fn write_applications(
        &self,
        set: &ObjectKey,
        writes: Vec<Write>,
        written: &BTreeMap<String, Digest>,
        made: &mut GeneratedApplications,
        (taken, more): (&mut bool, &mut u64),
    ) {
        for writes in regeneration::batches(writes) {
            let command = Command::Write { writes: writes.clone() };
            match self.replica.propose("hub", "applicationset", Vec::new(), command).await {
                Ok(reply) => {
                    for (write, body) in writes.iter().zip(&reply.bodies) {
                        *more = more.wrapping_add(made.record_write(&self.application_index, written, write, body));
                    }
                }
                Err(error) => {
                    tracing::warn!(applicationset = %set.name, %error, "failed to write generated Applications; will retry");
                    *taken = false;
                }
            }
        }
    }

    async fn propose_for(&self, seen: &Precondition, command: Command) -> bool {
        let proposed = self.replica.propose("hub", "applicationset", vec![seen.clone()], command).await;
        if let Err(error) = &proposed {
            tracing::info!(%error, "failed to store the result of an ApplicationSet's generators; they will run again");
        }
        proposed.is_ok()
    }

    /// Adds the trees of `references` to `trees`, and appends their commits or errors to `commits`. Returns `false` if
    /// a poll is still pending.
    async fn add_trees(
        &mut self,
        references: Vec<Reference>,
        since: Option<Instant>,
        trees: &mut Trees,
        commits: &mut String,
        reader: &Reader,
    ) -> bool {
        let mut complete = true;
        for reference in references {
            let repository = reader.repository(&reference.0);
            // Continue past a pending reference: each must be used in every pass, or its watch is dropped.
            let named = generator_trees::reference(&reference.1);
            let state = match since {
                Some(since) => self.read_fresh(&repository, named, since).await.unwrap_or_default(),
                None => self.watches.watch_ref(&repository, named).await,
            };
            let tree = match (&state.commit, &state.error) {
                (Some(commit), _) => {
                    commits.push_str(commit.as_str());
                    reader.tree(&repository, named, commit).await.map_err(|error| error.to_string())
                }
                (None, Some(error)) => Err(error.to_string()),
                (None, None) => {
                    complete = false;
                    continue;
                }
            };
            if let Err(error) = &tree {
                commits.push_str(error);
            }
            trees.insert(reference, tree);
        }
        complete
    }

    /// Triggers a poll of an ApplicationSet's sources when `requeueAfterSeconds` has passed or a refresh is requested.
    /// Removes the refresh annotation once all sources have responded or the wait has timed out.
    async fn refresh_set_sources(
        &mut self,
        key: &ObjectKey,
        record: &ObjectRecord,
        seen: &mut SetCache,
        reader: &Reader,
    ) {
        let asked = record.value().pointer(REFRESH_POINTER).is_some();
        let due = seen.period.is_some_and(|period| seen.polled_at.is_none_or(|looked| looked.elapsed() >= period));
        if due || (asked && seen.refreshing.is_none()) {
            seen.polled_at = Some(Instant::now());
            for (url, revision) in &seen.requested.references {
                self.sources.refresh(url, Some(generator_trees::reference(revision))).await;
            }
            if asked {
                self.providers.wake(seen.requested.queries.keys());
            }
        }
        if !asked {
            seen.refreshing = None;
            return;
        }
        let since = *seen.refreshing.get_or_insert_with(Instant::now);
        let mut answered = true;
        for (url, revision) in &seen.requested.references {
            let reference = generator_trees::reference(revision);
            answered &= self.watches.read_since(&reader.repository(url), reference, since).await.is_some();
        }
        answered &= seen.requested.queries.keys().all(|key| self.providers.has_completed_since(key, since));
        if answered || self.waiting.is_over(since) {
            let mut value = record.value();
            json::remove(&mut value, &["metadata", "annotations", access::sets::REFRESH_ANNOTATION]);
            let write = Write::Replace { key: key.clone(), part: Part::Main, body: value.to_string(), sealed: None };
            self.propose("refresh", Command::Write { writes: vec![write] }).await;
            let (asked, generation) = (std::mem::take(&mut seen.requested), seen.generation);
            *seen = SetCache { requested: asked, generation, ..SetCache::default() };
        } else {
            self.watches.schedule_pass();
        }
    }
}
