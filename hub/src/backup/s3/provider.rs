//! Passes the hub's AWS credentials to the S3 client library.
//!
//! The library has providers of its own, but they use the proxy of the environment for metadata services, and they
//! panic on a token file that ends with a newline.

use std::{
    fmt,
    sync::Arc,
    time::{Duration, Instant},
};

use futures::future::BoxFuture;
use object_store::{CredentialProvider, aws::AwsCredential};
use tokio::sync::Mutex;
use windlass_outgoing::{
    Failure,
    aws::{AccessKey, Environment, Source, Sts},
};

use super::{ATTEMPTS, variable};

/// The time for which fetched credentials are reused. AWS replaces them at least five minutes before they expire.
const REUSE_TIME: Duration = Duration::from_secs(60);

/// A provider of the credentials of one source.
pub(super) struct Provider {
    source: Source,
    sts: Sts,
    cached: Mutex<Option<(Instant, Arc<AwsCredential>)>>,
}

impl Provider {
    pub(super) fn new(source: Source, sts: Sts) -> Self {
        Self { source, sts, cached: Mutex::default() }
    }

    /// Fetches credentials, and tries again after a failure that can be temporary.
    pub(super) async fn fetch(&self, environment: Environment<'_>) -> Result<AccessKey, Failure> {
        let mut attempts = ATTEMPTS;
        loop {
            let failure = match self.source.fetch(environment, &self.sts).await {
                Ok(key) => return Ok(key),
                Err(failure) => failure,
            };
            if !attempts.wait_after(&failure).await {
                return Err(failure);
            }
        }
    }

    async fn current(&self) -> Result<Arc<AwsCredential>, Failure> {
        let mut cached = self.cached.lock().await;
        if let Some((_, credential)) = cached.as_ref().filter(|(fetched, _)| fetched.elapsed() < REUSE_TIME) {
            return Ok(Arc::clone(credential));
        }
        let AccessKey { id, secret, session } = self.fetch(&variable).await?;
        let credential = Arc::new(AwsCredential { key_id: id, secret_key: secret, token: session });
        *cached = Some((Instant::now(), Arc::clone(&credential)));
        Ok(credential)
    }
}

impl CredentialProvider for Provider {
    type Credential = AwsCredential;

    // This is the signature that `async_trait` generates.
    fn get_credential<'this, 'future>(&'this self) -> BoxFuture<'future, object_store::Result<Arc<AwsCredential>>>
    where
        'this: 'future,
        Self: 'future,
    {
        let failed = |error: Failure| object_store::Error::Generic { store: "S3", source: error.into() };
        Box::pin(async move { self.current().await.map_err(failed) })
    }
}

impl fmt::Debug for Provider {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Provider").field("source", &self.source.description()).finish_non_exhaustive()
    }
}
