//! Keeps the render cache across an orderly restart.
//!
//! The file is encrypted and authenticated with the operator key, and bound to the content of the executable and to the
//! render limits. Any other build therefore renders everything itself. A loaded result is validated against Git and the
//! stored blobs before each use, like every other. Results from decrypted Helm values are never written.

use std::{
    fs, io,
    path::PathBuf,
    sync::{Arc, OnceLock},
};

use serde::{Deserialize, Serialize};
use windlass_decide::planner::RenderedSources;
use windlass_hub_core::app_of_apps::ApplyTargets;
use windlass_model::ids::Digest;
use windlass_protocol::message::BundleRef;
use windlass_render::EnvironmentReads;
use windlass_rollout::Input;
use windlass_store::disk;

use super::{
    ReadPaths, Renderer,
    cache::{ApiAnswers, CachedRender},
};

/// The number of results from which the cache is saved. Fewer are rendered again in about a second.
pub(super) const RESULTS_MIN: usize = 100;
/// The maximum size of the saved results, so that writing them fits into a shutdown. Further results are left out.
const FILE_BYTES_MAX: usize = 64 << 20;

/// One line of the file. Only the executable that wrote it reads it, so the format may change freely.
#[derive(Serialize, Deserialize)]
struct SavedRender {
    digest: Digest,
    common: Digest,
    inputs: Vec<Input>,
    read: Vec<ReadPaths>,
    environment_reads: EnvironmentReads,
    api_answers: Option<ApiAnswers>,
    has_charts: bool,
    unreadable: Vec<Vec<String>>,
    bundle: BundleRef,
    unmarked: Option<super::Unmarked>,
    source_type: String,
    images: Vec<String>,
    kinds: Vec<windlass_model::kinds::ManifestKind>,
    shares: (bool, bool),
    warnings: Vec<String>,
}

impl SavedRender {
    fn of(digest: Digest, result: &CachedRender) -> Self {
        let RenderedSources { bundle, source_type, images, kinds, shares, warnings, .. } = result.observed.clone();
        Self {
            digest,
            common: result.common,
            inputs: result.inputs.to_vec(),
            read: result.read.to_vec(),
            environment_reads: result.environment_reads,
            api_answers: result.api_answers.clone(),
            has_charts: result.has_charts,
            unmarked: result.unmarked.clone(),
            unreadable: result.unreadable.to_vec(),
            bundle,
            source_type,
            images,
            kinds,
            shares: (shares.hub, shares.agent),
            warnings,
        }
    }

    fn into_result(self) -> (Digest, CachedRender) {
        let Self { bundle, source_type, images, kinds, shares: (hub, agent), warnings, .. } = self;
        let result = CachedRender {
            common: self.common,
            inputs: self.inputs.into(),
            read: self.read.into(),
            environment_reads: self.environment_reads,
            api_answers: self.api_answers,
            has_charts: self.has_charts,
            has_keys: false,
            unmarked: self.unmarked,
            observed: RenderedSources {
                bundle,
                source_type,
                images,
                kinds,
                shares: ApplyTargets { hub, agent },
                warnings,
                marks: None,
            },
            unreadable: self.unreadable.into(),
        };
        (self.digest, result)
    }
}

/// The file in which a renderer's cache is kept while the hub is stopped.
#[derive(Clone, Debug)]
pub struct RenderCacheFile {
    renderer: Renderer,
    path: PathBuf,
}

impl RenderCacheFile {
    #[must_use]
    pub const fn new(renderer: Renderer, path: PathBuf) -> Self {
        Self { renderer, path }
    }

    /// Loads the cache, runs `planning`, and saves the cache. A failure to load or save only costs renders.
    pub async fn keep_during(self, planning: impl Future<Output = ()>) {
        self.run("load", Self::load).await;
        planning.await;
        self.run("save", Self::save).await;
    }

    async fn run(&self, action: &'static str, step: fn(&Self, ReadBuild) -> io::Result<()>) {
        let file = self.clone();
        let result = tokio::task::spawn_blocking(move || step(&file, executable_digest)).await;
        if let Err(error) = result.map_err(io::Error::other).flatten() {
            tracing::info!(action, %error, "the render cache is not kept across this restart");
        }
    }

    pub(super) fn load(&self, build: ReadBuild) -> io::Result<()> {
        let sealed = match fs::read(&self.path) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(()),
            other => other?,
        };
        fs::remove_file(&self.path)?;
        insert_lines(&self.renderer, &open(&self.renderer, build, &sealed)?)
    }

    pub(super) fn save(&self, build: ReadBuild) -> io::Result<()> {
        let (results, mut lines) = (self.renderer.cache.results(), Vec::new());
        if results.len() < RESULTS_MIN {
            return Ok(());
        }
        for (digest, result) in &results {
            let Some(line) = encode_line(*digest, result)? else { continue };
            if lines.len() + line.len() >= FILE_BYTES_MAX {
                break;
            }
            lines.extend(line);
        }
        let sealed = seal(&self.renderer, build, &lines)?;
        // The last free space is reserved for the Raft log and snapshots.
        let free = disk::available_bytes(self.path.parent().unwrap_or(&self.path)).map_err(io::Error::other)?;
        if usize::try_from(free).is_ok_and(|free| free < sealed.len()) {
            return Err(io::ErrorKind::StorageFull.into());
        }
        fs::write(&self.path, sealed).inspect_err(|_| drop(fs::remove_file(&self.path)))
    }
}

/// Returns a result as one line, or `None` if it must not leave this process.
pub(super) fn encode_line(digest: Digest, result: &CachedRender) -> io::Result<Option<Vec<u8>>> {
    if result.has_keys {
        return Ok(None);
    }
    let mut line = serde_json::to_vec(&SavedRender::of(digest, result))?;
    line.push(b'\n');
    Ok(Some(line))
}

/// Adds the results of [`encode_line`] to the cache.
pub(super) fn insert_lines(renderer: &Renderer, lines: &[u8]) -> io::Result<()> {
    for saved in serde_json::Deserializer::from_slice(lines).into_iter::<SavedRender>() {
        let (digest, result) = saved?.into_result();
        renderer.cache.insert_at(digest, Arc::new(result));
    }
    Ok(())
}

/// Encrypts results so that only the same build with the same render limits can read them.
pub(super) fn seal(renderer: &Renderer, build: ReadBuild, content: &[u8]) -> io::Result<Vec<u8>> {
    renderer.surroundings.sealer.seal(&context(renderer, build)?, content).map_err(io::Error::other)
}

/// Decrypts the output of [`seal`].
pub(super) fn open(renderer: &Renderer, build: ReadBuild, sealed: &[u8]) -> io::Result<Vec<u8>> {
    let opened = renderer.surroundings.sealer.open(&context(renderer, build)?, sealed);
    opened.map_err(|_| io::Error::other("it was written by another build or with other settings"))
}

fn context(renderer: &Renderer, build: ReadBuild) -> io::Result<Vec<u8>> {
    Ok(format!("render cache {} {:?}", build()?, renderer.limits).into_bytes())
}

/// A function that identifies the running build.
pub(super) type ReadBuild = fn() -> io::Result<Digest>;

/// Returns the digest of the running executable, even if an upgrade has already replaced its file.
pub(super) fn executable_digest() -> io::Result<Digest> {
    static KNOWN: OnceLock<Digest> = OnceLock::new();
    if let Some(known) = KNOWN.get() {
        return Ok(*known);
    }
    let mut hasher = blake3::Hasher::new();
    hasher.update_reader(fs::File::open("/proc/self/exe")?)?;
    Ok(*KNOWN.get_or_init(|| Digest(*hasher.finalize().as_bytes())))
}
