//! Keeps this hub's [`DeploymentLog`] current and on disk. Every hub runs it, so that any leader can roll back without Git.

use std::{
    collections::BTreeSet,
    path::PathBuf,
    sync::{Arc, Mutex, MutexGuard, PoisonError},
    time::Duration,
};

use tokio::{task::spawn_blocking, time::Instant};
use tokio_util::sync::CancellationToken;
use windlass_decide::planner::{RenderableApplication, deployments::DeploymentLog};
use windlass_hub_core::{ObjectRecord, State};
use windlass_hub_state::{
    blobs::Bundles,
    replica::Replica,
    wake::{Input, Wakeup},
};
use windlass_model::{
    ids::{Digest, NamespacedName},
    resource::ApplicationOperation,
};
use windlass_protocol::message::BundleRef;
use windlass_store::disk;

/// The pause after an update, as a multiple of its duration. An update reads every Application.
const REST: u32 = 50;
const REST_MIN: Duration = Duration::from_millis(100);
const REST_MAX: Duration = Duration::from_secs(30);

/// The manifests of earlier deployments.
#[derive(Clone, Debug)]
pub struct DeployedBundles {
    log: Arc<Mutex<DeploymentLog>>,
    bundles: Bundles,
}

impl DeployedBundles {
    #[must_use]
    pub fn new(bundles: Bundles) -> Self {
        Self { log: Arc::default(), bundles }
    }

    fn log(&self) -> MutexGuard<'_, DeploymentLog> {
        self.log.lock().unwrap_or_else(PoisonError::into_inner)
    }

    pub(crate) fn digests(&self) -> BTreeSet<Digest> {
        self.log().bundles()
    }

    /// Loads the log from the data directory, and records deployments until shutdown. A lost file only costs renders.
    pub async fn record(self, replica: Replica, data: PathBuf, shutdown: CancellationToken) {
        let file = data.join("deployments.json");
        let stored = tokio::fs::read(&file).await.ok().and_then(|bytes| serde_json::from_slice(&bytes).ok());
        *self.log() = stored.unwrap_or_default();
        let mut wakeup = Wakeup::new(&replica);
        let changes = async {
            loop {
                // A hub that is replaying its log would forget the Applications that it has not reached yet.
                while wakeup.wait(Input::Changes, None).await.is_none()
                    || replica.raft().status().borrow().leader.is_none()
                {}
                let (this, state, file, began) = (self.clone(), replica.state(), file.clone(), Instant::now());
                let saved = spawn_blocking(move || {
                    let mut log = this.log();
                    let bytes = log.update(&state).then(|| serde_json::to_vec(&*log).unwrap_or_default());
                    drop(log);
                    let took = began.elapsed();
                    (took, bytes.map(|bytes| disk::replace_file(&file, &bytes)))
                });
                let (took, saved) = saved.await.unwrap_or((REST_MAX, None));
                if let Some(Err(error)) = saved {
                    tracing::warn!(%error, "failed to record deployments, so a rollback after a restart may need Git");
                }
                // An update reads every Application, so the pause limits its share of the CPU.
                tokio::time::sleep(took.saturating_mul(REST).clamp(REST_MIN, REST_MAX)).await;
            }
        };
        shutdown.run_until_cancelled(changes).await;
    }

    /// Rejects a rollback that is known to apply other manifests than an earlier Windlass version has deployed.
    pub(crate) fn check_rendering(
        &self,
        application: (&State, &NamespacedName, &ObjectRecord),
        asked: &ApplicationOperation,
        bundle: &BundleRef,
    ) -> Result<(), String> {
        self.log().changed_rendering_message(application, asked, bundle).map_or(Ok(()), Err)
    }

    /// Returns the bundle that a rollback restores, if this hub has recorded it.
    pub(crate) fn recorded(
        &self,
        state: &State,
        record: &ObjectRecord,
        asked: &ApplicationOperation,
        render: &RenderableApplication,
    ) -> Option<BundleRef> {
        self.log().restored((state, record), asked, render)
    }

    /// Returns the bundle that a rollback restores, once a majority of the hubs has it. `None` means that the request must
    /// be rendered.
    pub(crate) async fn restore(
        &self,
        state: &State,
        record: &ObjectRecord,
        asked: &ApplicationOperation,
        render: &RenderableApplication,
    ) -> Option<BundleRef> {
        let bundle = self.recorded(state, record, asked, render)?;
        let bundles = self.bundles.clone();
        let lease = spawn_blocking(move || bundles.lease(&bundle.digest)).await.ok()?.ok()??;
        self.bundles.replicate([&lease]).await.ok()?;
        Some(bundle)
    }
}
