//! Keeps the render cache across an orderly restart.
//!
//! The file is encrypted and authenticated with the operator key, and bound to the content of the executable and to the
//! render limits. Any other build therefore renders everything itself. A loaded result is validated against Git and the
//! stored blobs before each use, like every other. Results from decrypted Helm values are never written.

use std::{fs, io, path::PathBuf, sync::Arc};

use serde::{Deserialize, Serialize};
use windlass_decide::planner::RenderedSources;
use windlass_hub_core::app_of_apps::ApplyTargets;
use windlass_model::ids::Digest;
use windlass_protocol::message::BundleRef;
use windlass_render::EnvironmentReads;
use windlass_rollout::Input;
use windlass_store::disk;

use super::{ReadPaths, Renderer, cache::CachedRender};

/// The number of results from which the cache is saved. Fewer are rendered again in about a second.
const RESULTS_MIN: usize = 100;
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
    has_charts: bool,
    unreadable: Vec<Vec<String>>,
    bundle: BundleRef,
    source_type: String,
    images: Vec<String>,
    kinds: Vec<(String, String, String)>,
    shares: (bool, bool),
    warnings: Vec<String>,
}

impl SavedRender {
    fn of(digest: Digest, result: &CachedRender) -> Self {
        let RenderedSources { bundle, source_type, images, kinds, shares, warnings } = result.observed.clone();
        Self {
            digest,
            common: result.common,
            inputs: result.inputs.to_vec(),
            read: result.read.to_vec(),
            environment_reads: result.environment_reads,
            has_charts: result.has_charts,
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
            has_charts: self.has_charts,
            has_keys: false,
            observed: RenderedSources {
                bundle,
                source_type,
                images,
                kinds,
                shares: ApplyTargets { hub, agent },
                warnings,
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

    fn context(&self, build: ReadBuild) -> io::Result<Vec<u8>> {
        Ok(format!("render cache {} {:?}", build()?, self.renderer.limits).into_bytes())
    }

    pub(super) fn load(&self, build: ReadBuild) -> io::Result<()> {
        let sealed = match fs::read(&self.path) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(()),
            other => other?,
        };
        fs::remove_file(&self.path)?;
        let opened = self.renderer.surroundings.sealer.open(&self.context(build)?, &sealed);
        let lines = opened.map_err(|_| io::Error::other("it was written by another build or with other settings"))?;
        for saved in serde_json::Deserializer::from_slice(&lines).into_iter::<SavedRender>() {
            let (digest, result) = saved?.into_result();
            self.renderer.cache.insert_at(digest, Arc::new(result));
        }
        Ok(())
    }

    pub(super) fn save(&self, build: ReadBuild) -> io::Result<()> {
        let (results, mut lines) = (self.renderer.cache.results(), Vec::new());
        if results.len() < RESULTS_MIN {
            return Ok(());
        }
        for (digest, result) in results.iter().filter(|(_, result)| !result.has_keys) {
            let line = serde_json::to_vec(&SavedRender::of(*digest, result))?;
            if lines.len() + line.len() >= FILE_BYTES_MAX {
                break;
            }
            lines.extend(line);
            lines.push(b'\n');
        }
        let sealed = self.renderer.surroundings.sealer.seal(&self.context(build)?, &lines).map_err(io::Error::other)?;
        // The last free space is reserved for the Raft log and snapshots.
        let free = disk::available_bytes(self.path.parent().unwrap_or(&self.path)).map_err(io::Error::other)?;
        if usize::try_from(free).is_ok_and(|free| free < sealed.len()) {
            return Err(io::ErrorKind::StorageFull.into());
        }
        fs::write(&self.path, sealed).inspect_err(|_| drop(fs::remove_file(&self.path)))
    }
}

/// A function that identifies the running build.
type ReadBuild = fn() -> io::Result<Digest>;

/// Returns the digest of the running executable, even if an upgrade has already replaced its file.
fn executable_digest() -> io::Result<Digest> {
    let mut hasher = blake3::Hasher::new();
    hasher.update_reader(fs::File::open("/proc/self/exe")?)?;
    Ok(Digest(*hasher.finalize().as_bytes()))
}
