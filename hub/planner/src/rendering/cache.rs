//! The cache of render results, which Applications share if they agree on everything that a render has read.
//!
//! A result is stored under two digests: one of the inputs that always count (sources, project, settings), and one of
//! the Application-specific values that its render read. Before it is used, the object IDs of its files are compared
//! with those in the Application's own trees, so an Application gets only manifests of files that it may read itself.
//!
//! The second digest covers all APIs of the cluster, because that needs no blob. If it finds nothing, a chart's result
//! for other APIs is used, provided that they give the same answers to the chart's queries.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::{Arc, Mutex},
};

use serde::{Deserialize, Serialize};
use tokio::sync::watch;
use windlass_decide::planner::RenderedSources;
use windlass_model::ids::Digest;
use windlass_render::{ApiQueries, BuildEnvironment, EnvironmentReads};
use windlass_rollout::Input;

use super::{ReadPaths, STRING_OVERHEAD, memo::Memo, plugin_jobs::lock};

/// The number of different sets of read values that are remembered for one source. A source normally has one, and a
/// second one if some Applications have their own override file.
const READ_SETS_MAX: usize = 4;
/// The number of results that are remembered for inputs that differ only in the cluster's APIs.
const API_VARIANTS_MAX: usize = 4;

/// The part of a render's result that does not depend on the Application's name, unless the render read that name.
#[derive(Debug)]
pub(super) struct CachedRender {
    /// The digest of the inputs that count whatever the render reads.
    pub(super) common: Digest,
    pub(super) inputs: Arc<[Input]>,
    pub(super) read: Arc<[ReadPaths]>,
    pub(super) environment_reads: EnvironmentReads,
    /// The APIs that the result depends on, or `None` if it depends on all of them or on no capabilities.
    pub(super) api_answers: Option<ApiAnswers>,
    pub(super) has_charts: bool,
    /// Whether the render had the project's keys for Helm value files.
    pub(super) has_keys: bool,
    pub(super) observed: RenderedSources,
    /// See [`super::Rendering::unmarked`].
    pub(super) unmarked: Option<super::Unmarked>,
    pub(super) unreadable: Arc<[Vec<String>]>,
}

/// The part of a cluster's APIs that a render has read.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(super) struct ApiAnswers {
    /// The digest of the render's inputs other than its files and the APIs.
    other_inputs: Digest,
    queries: ApiQueries,
    answers: Digest,
}

impl CachedRender {
    /// Returns the estimated memory use of this cache entry.
    fn bytes(&self) -> usize {
        let RenderedSources { images, kinds, warnings, .. } = &self.observed;
        let paths = self.read.iter().flatten().flat_map(|(path, id)| std::iter::once(path).chain(id));
        let kinds = kinds.iter().flat_map(|it| [&it.group, &it.kind, &it.namespace]);
        let strings = paths.chain(kinds).chain(images).chain(warnings).chain(self.unreadable.iter().flatten());
        let queries = self.api_answers.as_ref().map_or(0, |known| known.queries.bytes());
        strings.map(|string| string.len() + STRING_OVERHEAD).sum::<usize>() + size_of_val(&*self.inputs) + queries
    }
}

/// The inputs of a render other than its files.
pub(super) struct CacheKey<'a> {
    /// The digest of the inputs that count whatever the render reads.
    pub(super) common: Digest,
    /// The build environment of each source.
    pub(super) environments: Vec<&'a BuildEnvironment>,
}

impl CacheKey<'_> {
    fn digest(&self, reads: EnvironmentReads) -> Digest {
        if reads == EnvironmentReads::NONE {
            return self.common;
        }
        self.combine(|environment| environment.digest_of_reads(reads))
    }

    fn combine(&self, digest: impl Fn(&BuildEnvironment) -> Digest) -> Digest {
        let values = self.environments.iter().flat_map(|environment| digest(environment).0);
        Digest::of(&self.common.0.into_iter().chain(values).collect::<Vec<u8>>())
    }

    fn digest_without_apis(&self, reads: EnvironmentReads) -> Digest {
        self.combine(|environment| environment.digest_without_apis(reads))
    }

    /// Returns the digest of the cluster's answers, or `None` if its APIs cannot be read. It may block to read a blob.
    fn answer(&self, queries: &ApiQueries) -> Option<Digest> {
        if *queries == ApiQueries::default() {
            return Some(self.common);
        }
        let answers = self.combine(|environment| queries.digest_of_answers(environment.capabilities.api_versions()));
        let is_unreadable = self.environments.iter().any(|environment| environment.capabilities.is_unreadable());
        (!is_unreadable).then_some(answers)
    }

    /// Returns the value of [`CachedRender::api_answers`] for a render with this key. It may block to read a blob.
    pub(super) fn api_answers(&self, reads: EnvironmentReads, queries: ApiQueries) -> Option<ApiAnswers> {
        if !reads.has_any(EnvironmentReads::CAPABILITIES) || queries == ApiQueries::All {
            return None;
        }
        Some(ApiAnswers { other_inputs: self.digest_without_apis(reads), answers: self.answer(&queries)?, queries })
    }
}

#[derive(Debug)]
pub(super) struct RenderCache {
    results: Mutex<Memo<CachedRender>>,
    /// By common digest, the non-empty sets of values that its renders have read, with the newest first.
    read_sets: Mutex<Memo<Vec<EnvironmentReads>>>,
    /// By [`ApiAnswers::other_inputs`], the digests of the results, with the newest first.
    api_variants: Mutex<Memo<Vec<Digest>>>,
    /// The renders in progress. Each channel closes when its render has ended.
    running: Mutex<BTreeMap<Digest, watch::Receiver<()>>>,
}

/// The mark of a render in progress. Dropping it releases the renders that wait for its result.
pub(super) struct RunningRender {
    cache: Arc<RenderCache>,
    keys: Vec<Digest>,
    _ended: watch::Sender<()>,
}

impl Drop for RunningRender {
    fn drop(&mut self) {
        let mut running = lock(&self.cache.running);
        for key in &self.keys {
            running.remove(key);
        }
    }
}

impl RenderCache {
    pub(super) const fn new() -> Self {
        Self {
            results: Mutex::new(Memo::new()),
            read_sets: Mutex::new(Memo::new()),
            api_variants: Mutex::new(Memo::new()),
            running: Mutex::new(BTreeMap::new()),
        }
    }

    /// Returns the digests under which a result for `key` can be stored.
    fn digests(&self, key: &CacheKey<'_>) -> Vec<Digest> {
        let known = lock(&self.read_sets).get(&key.common).unwrap_or_default();
        std::iter::once(key.common).chain(known.iter().map(|reads| key.digest(*reads))).collect()
    }

    /// Returns the results that were rendered from the same values as `key`. The caller must compare their files.
    pub(super) fn candidates(&self, key: &CacheKey<'_>) -> Vec<Arc<CachedRender>> {
        let digests = self.digests(key);
        let results = lock(&self.results);
        digests.iter().filter_map(|digest| results.get(digest)).collect()
    }

    /// Returns the results for other APIs that answer a chart's queries as those of `key` do. The caller must compare
    /// their files. It may block to read a blob.
    pub(super) fn candidates_for_other_apis(&self, key: &CacheKey<'_>) -> Vec<Arc<CachedRender>> {
        let read_sets = lock(&self.read_sets).get(&key.common).unwrap_or_default();
        let mut found = Vec::new();
        for reads in read_sets.iter().filter(|reads| reads.has_any(EnvironmentReads::CAPABILITIES)) {
            let other_inputs = key.digest_without_apis(*reads);
            let digests = lock(&self.api_variants).get(&other_inputs).unwrap_or_default();
            for digest in digests.iter() {
                let Some(result) = lock(&self.results).get(digest) else { continue };
                if let Some(known) = &result.api_answers
                    && known.other_inputs == other_inputs
                    && key.answer(&known.queries) == Some(known.answers)
                {
                    found.push(result);
                }
            }
        }
        found
    }

    pub(super) fn insert(&self, key: &CacheKey<'_>, result: Arc<CachedRender>) {
        self.insert_at(key.digest(result.environment_reads), result);
    }

    /// Returns all results, each with the digest for [`Self::insert_at`].
    pub(super) fn results(&self) -> Vec<(Digest, Arc<CachedRender>)> {
        lock(&self.results).entries().collect()
    }

    /// Applies [`Memo::fit`].
    pub(super) fn fit(&self, applications: usize) {
        lock(&self.results).fit(applications);
        lock(&self.read_sets).fit(applications);
        lock(&self.api_variants).fit(applications);
    }

    pub(super) fn count(&self) -> usize {
        lock(&self.results).count()
    }

    /// Returns the results as [`Memo::inserted_after`] does.
    pub(super) fn results_after(&self, after: u64, count: usize) -> Vec<(u64, Digest, Arc<CachedRender>)> {
        lock(&self.results).inserted_after(after, count)
    }

    pub(super) fn insert_at(&self, digest: Digest, result: Arc<CachedRender>) {
        let (common, reads, bytes) = (result.common, result.environment_reads, result.bytes());
        if let Some(known) = &result.api_answers {
            put_first(&mut lock(&self.api_variants), known.other_inputs, digest, API_VARIANTS_MAX);
        }
        lock(&self.results).insert(digest, result, bytes);
        if reads != EnvironmentReads::NONE {
            put_first(&mut lock(&self.read_sets), common, reads, READ_SETS_MAX);
        }
    }

    /// Waits for the renders in progress whose result may fit `key`, then marks the caller's render as in progress.
    /// `files` identifies the trees. Waiting only saves work: a result is always validated before it is used.
    ///
    /// The caller waits at most once for each digest, so renders that fail or cannot be shared still run in parallel.
    pub(super) async fn start(self: &Arc<Self>, key: &CacheKey<'_>, files: Digest) -> RunningRender {
        let (ended, receiver) = watch::channel(());
        let mut awaited: BTreeSet<Digest> = BTreeSet::new();
        loop {
            let with_files = |digest: Digest| Digest::keyed(&digest.0, &files.0);
            let mut keys: Vec<Digest> = self.digests(key).into_iter().map(with_files).collect();
            let (busy, mut other) = {
                let mut running = lock(&self.running);
                let new = keys.iter().filter(|key| awaited.len() <= READ_SETS_MAX && !awaited.contains(*key));
                let busy = new.copied().find_map(|key| Some((key, running.get(&key)?.clone())));
                let Some(busy) = busy else {
                    keys.retain(|key| !running.contains_key(key));
                    running.extend(keys.iter().map(|key| (*key, receiver.clone())));
                    return RunningRender { cache: Arc::clone(self), keys, _ended: ended };
                };
                busy
            };
            awaited.insert(busy);
            // Nothing is ever sent, so this returns when the other render has ended.
            let _ = other.changed().await;
        }
    }
}

/// Makes `item` the first of the list under `key`, and shortens the list to `count_max` items.
fn put_first<T: Copy + PartialEq>(lists: &mut Memo<Vec<T>>, key: Digest, item: T, count_max: usize) {
    let known = lists.get(&key).unwrap_or_default();
    let others = known.iter().copied().filter(|other| *other != item);
    let all: Vec<T> = std::iter::once(item).chain(others).take(count_max).collect();
    let bytes = size_of_val(all.as_slice()) + STRING_OVERHEAD;
    lists.insert(key, all, bytes);
}
