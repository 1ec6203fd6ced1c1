//! ApplicationSets: resolves what their generators read, generates off the async threads, proposes the difference.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
    time::Duration,
};

use tokio::time::Instant;
use windlass_generate::{ClusterView, GeneratorRun};
use windlass_hub_core::{
    Command, ObjectKey, ObjectRecord, Precondition, State, access, brake,
    command::{ENVELOPE_BYTES_MAX, Part, Write},
    planner::sets::{self, capacity},
};
use windlass_hub_state::{
    replica::wall_clock,
    repositories::{Reader, Repositories},
};
use windlass_protocol::{
    ids::{Digest, NamespacedName},
    json,
    resource::{APPROVED_ANNOTATION, ApplicationSetSpec, Kind, WITHHELD_ANNOTATION, parse},
};

use super::{Planner, made::Made};
use crate::generator_trees::{self, Asked, Reference, Trees};

/// Writes in one command.
const WRITES_PER_COMMAND_MAX: usize = 100;
/// A run of the generators may ask for what only its result names: once per level of nesting, and once more.
const ROUNDS_MAX: usize = 4;

const REFRESH_POINTER: &str = "/metadata/annotations/argocd.argoproj.io~1application-set-refresh";

/// What is remembered of a set between two passes.
#[derive(Debug, Default)]
pub(super) struct SetSeen {
    /// Of everything that went into the last run whose result was taken.
    fingerprint: Option<Digest>,
    /// What the last run read.
    asked: Asked,
    /// The shortest `requeueAfterSeconds` of its git generators.
    pub(super) period: Option<Duration>,
    /// When its sources were last polled because of it.
    looked: Option<Instant>,
    /// Since when a person waits for a refresh; also in milliseconds of wall time.
    refreshing: Option<(Instant, u64)>,
    made: Made,
    /// `metadata.generation` of the set in the last run.
    generation: Option<u64>,
    /// Since when one that is new waits for Git.
    fresh: Option<Instant>,
    /// Applications that it cannot make while somebody else has them.
    taken: Vec<ObjectKey>,
    /// Bytes that the last run would have added, if the hub had no room for them.
    awaited_bytes: Option<usize>,
}

impl Planner {
    /// Says whether there may be other Applications now.
    pub(super) async fn plan_sets(&mut self, state: &Arc<State>, repositories: &Repositories) -> bool {
        let sets: Vec<(ObjectKey, Arc<ObjectRecord>)> = state
            .objects(Kind::ApplicationSet, None)
            .filter(|(_, record)| !record.deleting)
            .map(|(key, record)| (key.clone(), Arc::clone(record)))
            .collect();
        if sets.is_empty() {
            self.sets.clear();
            self.providers.retain(&BTreeSet::new());
            return false;
        }
        let mut wrote = false;
        self.generated_bytes = self.noticed.generated_bytes();
        let (clusters, version) = self.known.views();
        let known: BTreeSet<&ObjectKey> = sets.iter().map(|(key, _)| key).collect();
        self.sets.retain(|key, _| known.contains(key));
        // They say which submodules can be read.
        let access = format!("{} {}", repositories.version, versions(state, Kind::AppProject));
        for (key, record) in &sets {
            let mut seen = self.sets.remove(key).unwrap_or_default();
            let owned = self.noticed.owned(&record.uid);
            let value = record.value();
            let brake = brake_fingerprint(state, &value);
            let own = access::sets::own_clusters(state, &value, &clusters);
            let names = own.as_ref().map(|own| own.iter().map(|cluster| &cluster.name).collect::<Vec<_>>());
            // It may take over what is being deleted, or make it once that is gone.
            let stands =
                |key: &ObjectKey| state.object(key).map_or('-', |record| if record.deleting { 'd' } else { 't' });
            let free: String = seen.taken.iter().map(stands).collect();
            let fits = seen.awaited_bytes.is_some_and(|bytes| self.has_room(bytes));
            let text =
                format!("{} {} {version} {brake} {free} {names:?} {access} {fits}", record.uid, record.generation);
            let clusters = own.map_or_else(|| Arc::clone(&clusters), Arc::new);
            wrote |= self.plan_set(state, (key, record), (&clusters, &text, owned), &mut seen, repositories).await;
            self.sets.insert(key.clone(), seen);
        }
        self.providers.retain(&self.sets.values().flat_map(|seen| seen.asked.questions.keys()).collect());
        wrote
    }

    /// Generates a set again if anything that it depends on is new; says whether anything was proposed.
    async fn plan_set(
        &mut self,
        state: &Arc<State>,
        (key, record): (&ObjectKey, &Arc<ObjectRecord>),
        (clusters, text, owned): (&Arc<Vec<ClusterView>>, &str, u64),
        seen: &mut SetSeen,
        repositories: &Repositories,
    ) -> bool {
        let Ok(mut trees) = Trees::new(Arc::clone(state), self.providers.clone()) else { return false };
        let value = record.value();
        let reader = repositories.reader_for_set(&self.sources, state, &value);
        let mut commits = String::new();
        let references: Vec<Reference> = seen.asked.references.iter().cloned().collect();
        self.look(key, record, seen, &reader).await;
        let is_new = seen.generation != Some(record.generation) && self.is_recent(record);
        let since = is_new.then(|| *seen.fresh.get_or_insert_with(Instant::now));
        if !self.add_trees(references, since, &mut trees, &mut commits, &reader).await {
            return false;
        }
        self.providers.update(&mut seen.asked.questions);
        let fingerprint = |commits: &str, asked: &Asked, owned: u64| {
            let kinds: Vec<String> = asked.kinds.iter().map(|kind| versions(state, *kind)).collect();
            let answers: Vec<u64> = asked.questions.values().copied().collect();
            Digest::of(format!("{text} {owned} {commits} {} {answers:?}", kinds.join(" ")).as_bytes())
        };
        if seen.fingerprint == Some(fingerprint(&commits, &seen.asked, owned)) {
            return false;
        }
        let spec = parse::<ApplicationSetSpec>("spec", value.get("spec").unwrap_or(&serde_json::Value::Null));
        // Objects are checked when they are written; only an older build could have let this through.
        let Ok(spec) = spec.map(|parsed| Arc::new(parsed.value)) else { return false };
        seen.period = windlass_generate::polling_seconds(&spec).map(Duration::from_secs);
        let mut settled = seen.made.settled(&self.noticed, record);
        for _ in 0..ROUNDS_MAX {
            let (name, shared, clusters) = (key.name.clone(), Arc::clone(&spec), Arc::clone(clusters));
            let limits = self.set_limits;
            let generating = tokio::task::spawn_blocking(move || {
                let run = windlass_generate::generate_again(&name, &shared, &clusters, &trees, &limits, &settled);
                (run, trees, settled)
            });
            let Ok((mut run, back, still)) = generating.await else {
                tracing::error!(set = %key, "the generator ended");
                return false;
            };
            (trees, settled) = (back, still);
            seen.asked = trees.take_asked();
            let missing = trees.missing(&seen.asked);
            if missing.is_empty() && seen.asked.is_pending {
                return false;
            }
            if missing.is_empty() {
                seen.awaited_bytes = self.reserve_room(key, &mut run);
                let taken = self.propose_set(state, (key, record), &spec, run, &mut seen.taken).await;
                seen.fingerprint =
                    taken.as_ref().map(|(_, more)| fingerprint(&commits, &seen.asked, owned.wrapping_add(*more)));
                seen.fingerprint.take_if(|_| reader.is_incomplete());
                let wrote = !matches!(taken, Some((_, 0)));
                if taken.is_some() {
                    (seen.generation, seen.fresh) = (Some(record.generation), None);
                }
                seen.made = taken.map(|(made, _)| made).unwrap_or_default();
                return wrote;
            }
            if !self.add_trees(missing, since, &mut trees, &mut commits, &reader).await {
                return false;
            }
        }
        tracing::error!(set = %key, "the generators name new sources each time");
        false
    }

    fn has_room(&self, bytes: usize) -> bool {
        capacity::has_room(self.generated_bytes, bytes, &self.set_limits)
    }

    /// Fails a run whose Applications do not fit into the state. Returns the bytes that it needs if other sets could free them.
    fn reserve_room(&mut self, set: &ObjectKey, run: &mut GeneratorRun) -> Option<usize> {
        let stored = |name: &str| self.noticed.stored_bytes(&NamespacedName::new(set.name.namespace.as_str(), name));
        let growth = capacity::enforce(run, self.generated_bytes, stored, &self.set_limits);
        if run.result.is_err() {
            return Some(growth).filter(|growth| !self.has_room(*growth));
        }
        self.generated_bytes += growth;
        None
    }

    /// Proposes the difference; if everything was taken, gives what was made, and by how much that changes [`Noticed::owned`].
    ///
    /// [`Noticed::owned`]: super::noticed::Noticed::owned
    async fn propose_set(
        &self,
        state: &Arc<State>,
        (key, record): (&ObjectKey, &Arc<ObjectRecord>),
        spec: &Arc<ApplicationSetSpec>,
        run: GeneratorRun,
        taken_by_others: &mut Vec<ObjectKey>,
    ) -> Option<(Made, u64)> {
        let (state, spec, set) = (Arc::clone(state), Arc::clone(spec), Arc::clone(record));
        let (name, replica) = (key.clone(), self.replica.clone());
        // Thousands of Applications are compared: not on a thread that answers the API.
        let planning = tokio::task::spawn_blocking(move || {
            let new_uid = || replica.new_uid().unwrap_or_default();
            sets::plan(&state, &name, &set, &spec, &run, state.time_by(wall_clock()), new_uid)
        });
        let mut plan = planning.await.ok()?;
        *taken_by_others = std::mem::take(&mut plan.taken);
        let mut made = Made::of(&self.noticed, key, record, &mut plan);
        // A set that changed meanwhile is generated again: nothing is taken away for what it said before.
        let (uid, revision) = (record.uid.clone(), Some(record.revision));
        let seen = Precondition::Object { key: key.clone(), uid, revision };
        // What is new comes before anything is taken away: an Application that was renamed, or what it runs, may have moved to it.
        let is_new = |write: &Write| matches!(write, Write::Create { .. });
        let (new, changed): (Vec<Write>, Vec<Write>) = std::mem::take(&mut plan.writes).into_iter().partition(is_new);
        let (mut taken, mut more) = (true, 0_u64);
        self.write_applications(key, new, &plan.written, &mut made, (&mut taken, &mut more)).await;
        for command in std::mem::take(&mut plan.first) {
            if !self.propose_for(&seen, command).await {
                return None;
            }
        }
        self.write_applications(key, changed, &plan.written, &mut made, (&mut taken, &mut more)).await;
        if !plan.report.is_empty() {
            taken &= self.propose_for(&seen, Command::Write { writes: plan.report }).await;
        }
        taken.then_some((made, more))
    }

    /// Each command may be refused alone; counts what it changes of [`Noticed::owned`].
    ///
    /// [`Noticed::owned`]: super::noticed::Noticed::owned
    async fn write_applications(
        &self,
        set: &ObjectKey,
        writes: Vec<Write>,
        written: &BTreeMap<String, Digest>,
        made: &mut Made,
        (taken, more): (&mut bool, &mut u64),
    ) {
        for writes in chunks(writes.into_iter()) {
            let command = Command::Write { writes: writes.clone() };
            match self.replica.propose("hub", "applicationset", Vec::new(), command).await {
                Ok(reply) => {
                    for (write, body) in writes.iter().zip(&reply.bodies) {
                        *more = more.wrapping_add(made.wrote(&self.noticed, written, write, body));
                    }
                }
                Err(error) => {
                    tracing::warn!(%set, %error, "some Applications are not written; the next pass tries again");
                    *taken = false;
                }
            }
        }
    }

    async fn propose_for(&self, seen: &Precondition, command: Command) -> bool {
        let proposed = self.replica.propose("hub", "applicationset", vec![seen.clone()], command).await;
        if let Err(error) = &proposed {
            tracing::info!(%error, "a set has to be generated again");
        }
        proposed.is_ok()
    }

    /// Adds the trees of references and their commits; says whether each is resolved, or known to be wrong.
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
            // Each is watched in every pass, also when another one holds the set up.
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

    /// Has the sources of a set polled when its generators or a person ask for it, and says when they have answered a person.
    async fn look(&mut self, key: &ObjectKey, record: &ObjectRecord, seen: &mut SetSeen, reader: &Reader) {
        let asked = record.value().pointer(REFRESH_POINTER).is_some();
        let due = seen.period.is_some_and(|period| seen.looked.is_none_or(|looked| looked.elapsed() >= period));
        if due || asked && seen.refreshing.is_none() {
            seen.looked = Some(Instant::now());
            for (url, revision) in &seen.asked.references {
                self.sources.refresh(url, Some(generator_trees::reference(revision))).await;
            }
            if asked {
                self.providers.wake(seen.asked.questions.keys());
            }
        }
        if !asked {
            seen.refreshing = None;
            return;
        }
        let (since, began) = *seen.refreshing.get_or_insert_with(|| (Instant::now(), wall_clock().0));
        let mut answered = true;
        for (url, revision) in &seen.asked.references {
            let reference = generator_trees::reference(revision);
            answered &= self.watches.read_since(&reader.repository(url), reference, since).await.is_some();
        }
        answered &= seen.asked.questions.keys().all(|key| self.providers.is_answered_since(key, began));
        if answered || self.waiting.is_over(since) {
            let mut value = record.value();
            json::remove(&mut value, &["metadata", "annotations", access::sets::REFRESH_ANNOTATION]);
            let write = Write::Replace { key: key.clone(), part: Part::Main, body: value.to_string(), sealed: None };
            self.propose("refresh", Command::Write { writes: vec![write] }).await;
            let (asked, generation) = (std::mem::take(&mut seen.asked), seen.generation);
            *seen = SetSeen { asked, generation, ..SetSeen::default() };
        } else {
            self.watches.look_again();
        }
    }
}

/// What the brake says may change while the set and its sources stay: an approval, another allowance, the budget of another hour.
fn brake_fingerprint(state: &State, set: &serde_json::Value) -> String {
    let annotation = |name: &str| json::text(set, &["metadata", "annotations", name]).to_owned();
    let withheld = annotation(WITHHELD_ANNOTATION);
    let hour = if withheld.is_empty() { 0 } else { state.meta().now.as_secs() / 3_600 };
    // A pause holds moves.
    let paused: Vec<_> = state.paused().take_while(|_| !withheld.is_empty()).map(|(name, _)| name).collect();
    format!("{:?} {withheld} {} {hour} {paused:?}", brake::Allowance::of(state, set), annotation(APPROVED_ANNOTATION))
}

/// What of the objects of a kind a run may have read.
fn versions(state: &State, kind: Kind) -> String {
    let newest = state.objects(kind, None).map(|(_, record)| record.revision.0).max().unwrap_or_default();
    format!("{kind:?} {} {newest}", state.objects(kind, None).count())
}

/// Groups writes so that each command stays within an entry.
fn chunks(writes: impl Iterator<Item = Write>) -> Vec<Vec<Write>> {
    let mut chunks: Vec<Vec<Write>> = Vec::new();
    let mut bytes = 0;
    for write in writes {
        let size = match &write {
            Write::Create { body, .. } | Write::Replace { body, .. } => body.len() + 512,
            Write::Delete { .. } => 512,
        };
        let full = chunks
            .last()
            .is_none_or(|chunk| chunk.len() >= WRITES_PER_COMMAND_MAX || bytes + size > ENVELOPE_BYTES_MAX / 2);
        if full {
            chunks.push(Vec::new());
            bytes = 0;
        }
        bytes += size;
        if let Some(chunk) = chunks.last_mut() {
            chunk.push(write);
        }
    }
    chunks
}
