//! Loads the API's custom certificate from its files, and loads it again when they change.
//!
//! The files are compared by content. That also detects the kubelet's way of updating a Secret volume, which replaces
//! a symbolic link to the directory and leaves the links to the files unchanged.

use std::{
    fs, io,
    path::Path,
    sync::{Arc, Mutex, MutexGuard, PoisonError},
    time::Duration,
};

use anyhow::{Context as _, anyhow};
use tokio_util::sync::CancellationToken;
use windlass_hub_state::{replica::Replica, wake};
use windlass_transport::{
    https::{CustomCertificate, HttpsControl},
    secret_files,
};

use crate::config::CertificatePaths;

/// The interval at which the files are read.
const PERIOD: Duration = Duration::from_secs(2);

/// The custom certificate of a running hub.
#[derive(Debug)]
pub(crate) struct CertificateKeeper {
    paths: CertificatePaths,
    listener: HttpsControl,
    served: Mutex<ServedCertificate>,
}

#[derive(Debug)]
struct ServedCertificate {
    /// The digests of the two files that the certificate was loaded from.
    digests: [blake3::Hash; 2],
    not_after_unix: u64,
    /// Whether the previous read failed. One failure is not reported, because a renewal can be in progress.
    has_failed: bool,
    problem: Option<String>,
}

/// The contents of the certificate file and the key file.
struct PemPair([Vec<u8>; 2]);

impl PemPair {
    fn read(paths: &CertificatePaths) -> anyhow::Result<Self> {
        let read = |path: &Path| fs::read(path).map_err(|error: io::Error| anyhow!("{}: {error}", path.display()));
        Ok(Self([read(&paths.chain)?, read(&paths.key)?]))
    }

    fn digests(&self) -> [blake3::Hash; 2] {
        self.0.each_ref().map(|content| blake3::hash(content))
    }

    fn parse(&self) -> anyhow::Result<CustomCertificate> {
        let [chain, key] = &self.0;
        Ok(CustomCertificate::from_pem(chain, key)?)
    }
}

impl CertificateKeeper {
    /// Loads the certificate into `listener`. An expired certificate is accepted and reported later, because it must
    /// not prevent the hub from serving its agents.
    pub(crate) fn load(paths: &CertificatePaths, listener: HttpsControl) -> anyhow::Result<Self> {
        let (chain, key) = (paths.chain.display(), paths.key.display());
        let failed = || format!("cannot use tls_certificate_file {chain} and tls_key_file {key}");
        let pair = PemPair::read(paths).with_context(failed)?;
        let served = install(paths, &listener, &pair, pair.parse().with_context(failed)?);
        Ok(Self { paths: paths.clone(), listener, served: Mutex::new(served) })
    }

    /// Returns the expiry of the certificate that is being served, in Unix seconds.
    pub(crate) fn expiry(&self) -> u64 {
        self.served().not_after_unix
    }

    /// Returns the cause and the next step if the files cannot be used or the certificate has expired.
    pub(crate) fn problem(&self) -> Option<String> {
        self.served().problem.clone()
    }

    /// Follows the files until `shutdown` is cancelled.
    pub(crate) async fn run(self: Arc<Self>, replica: Replica, shutdown: CancellationToken) {
        while shutdown.run_until_cancelled(wake::beat(&replica, PERIOD)).await.is_some() {
            let (keeper, now) = (Arc::clone(&self), replica.time_of_day());
            let refreshing = tokio::task::spawn_blocking(move || keeper.refresh(now.as_secs()));
            shutdown.run_until_cancelled(refreshing).await;
        }
    }

    fn refresh(&self, now: u64) {
        let failure = self.reload(now).err();
        let mut served = self.served();
        let had_failed = std::mem::replace(&mut served.has_failed, failure.is_some());
        let problem = match failure {
            Some(_) if !had_failed => return,
            Some(error) => Some(format!(
                "cannot reload tls_certificate_file and tls_key_file: {error}. The hub still serves the previous \
                 certificate. Repair the files before you restart the hub"
            )),
            None if served.not_after_unix < now => {
                Some("the certificate in tls_certificate_file has expired: renew it".to_owned())
            }
            None => None,
        };
        if let Some(reason) = problem.as_ref().filter(|_| problem != served.problem) {
            tracing::error!(reason, "the API's custom TLS certificate needs attention");
        }
        served.problem = problem;
    }

    fn reload(&self, now: u64) -> anyhow::Result<()> {
        let pair = PemPair::read(&self.paths)?;
        if pair.digests() != self.served().digests {
            let certificate = pair.parse()?;
            anyhow::ensure!(certificate.not_after_unix() >= now, "the new certificate has expired");
            *self.served() = install(&self.paths, &self.listener, &pair, certificate);
        }
        Ok(())
    }

    fn served(&self) -> MutexGuard<'_, ServedCertificate> {
        self.served.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

fn install(
    paths: &CertificatePaths,
    listener: &HttpsControl,
    pair: &PemPair,
    certificate: CustomCertificate,
) -> ServedCertificate {
    secret_files::protect(&paths.key);
    let (hosts, not_after_unix) = (certificate.names().join(", "), certificate.not_after_unix());
    listener.set_custom_certificate(certificate);
    tracing::info!(hosts, not_after_unix, "loaded the API's custom TLS certificate");
    ServedCertificate { digests: pair.digests(), not_after_unix, has_failed: false, problem: None }
}
