//! Verifies that a chart or an OCI artifact is signed as its project requires.
//!
//! The caches of archives and of renders are shared by all projects, and say nothing about signatures. A project gets the
//! files of an archive only from [`Backend::trusted_chart`], which verifies the digest of the very files that it returns.
//! Results are cached by repository, credentials, version, digest and keys, and only in memory.

use std::{
    collections::BTreeMap,
    sync::{Arc, Mutex, PoisonError},
    time::Duration,
};

use tokio::time::Instant;
use windlass_model::{
    chart_signatures::{ChartPolicy, ChartPolicyError, ChartSigners},
    ids::Digest,
};
use windlass_outgoing::Url;
use windlass_render::Tree;
use windlass_transport::clock::system_time;

use super::{
    Archive, ArchiveDigest, CACHED_VERSIONS_MAX, VersionKey, archive::ChartTree, cosign, provenance,
    registry::Registry, source::ChartClient, version_key,
};
use crate::{
    Chart, CommitId, Keyring, Repository, SourceError, Sources,
    credentials::repository::{Remote, RepositoryLocation},
    git::backend::Backend,
};

/// How long a failure is reused, so that the Applications of one pass need one lookup. Publishers sign after they push.
const FAILURE_TTL: Duration = Duration::from_secs(10);
/// The maximum number of cached results for one version. There is one for each set of keys that projects require.
const RESULTS_PER_VERSION_MAX: usize = 64;

/// A project's rules for charts and artifacts, with the OpenPGP keys that they can refer to.
#[derive(Clone, Debug)]
pub struct ChartTrust {
    pub policy: Arc<Result<ChartPolicy, ChartPolicyError>>,
    pub keyring: Arc<Keyring>,
}

/// A successful verification.
#[derive(Clone, Copy, Debug)]
struct Approval {
    /// The Unix time at which the signature or its key expires.
    until: u64,
}

/// The reason why a version is not accepted.
#[derive(Debug)]
pub(super) enum Rejection {
    /// The version lacks the required signature. The message follows the name of the version.
    Unsigned(String),
    /// The signatures cannot be read.
    Unread(SourceError),
}

impl From<SourceError> for Rejection {
    fn from(error: SourceError) -> Self {
        Self::Unread(error)
    }
}

/// The results of verifications, for each version with the time at which it was last resolved.
#[derive(Debug, Default)]
pub(super) struct Verifications(Mutex<BTreeMap<VersionKey, (Instant, SharedResults)>>);

/// Each result has the time of the verification.
type SharedResults = Arc<tokio::sync::Mutex<BTreeMap<Question, (Result<Approval, SourceError>, Instant)>>>;

#[derive(Debug, PartialEq, Eq, PartialOrd, Ord)]
struct Question {
    archive: Archive,
    signers: ChartSigners,
    keyring: Digest,
}

impl Verifications {
    /// Outdates the failures of a version, so that a refresh finds a new signature.
    pub(super) fn note_resolved(&self, version: &VersionKey) {
        if let Some((resolved, _)) = self.0.lock().unwrap_or_else(PoisonError::into_inner).get_mut(version) {
            *resolved = Instant::now();
        }
    }

    fn of(&self, version: VersionKey) -> (Instant, SharedResults) {
        let mut all = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        if all.len() >= CACHED_VERSIONS_MAX && !all.contains_key(&version) {
            all.pop_first();
        }
        all.entry(version).or_insert_with(|| (Instant::now(), Arc::default())).clone()
    }
}

impl Sources {
    /// Returns the files of a chart version or an artifact, if they are signed as `trust` requires.
    ///
    /// # Errors
    /// Returns [`SourceError::Unverified`] if they are not, and other errors if the repository cannot be read.
    pub async fn trusted_chart(
        &self,
        repository: &Repository,
        version: &CommitId,
        trust: &ChartTrust,
    ) -> Result<Arc<dyn Tree>, SourceError> {
        let backend = self.backend();
        let remote = backend.admit(repository)?;
        let tree: Arc<dyn Tree> = Box::pin(backend.trusted_chart(&remote, version, Some(trust))).await?;
        Ok(tree)
    }
}

impl Backend {
    /// Returns the files of a version. `trust` is `None` for a project that requires no signatures.
    pub(crate) async fn trusted_chart(
        &self,
        remote: &Remote,
        version: &CommitId,
        trust: Option<&ChartTrust>,
    ) -> Result<Arc<ChartTree>, SourceError> {
        let chart = remote.chart.as_ref().ok_or_else(|| SourceError::NotFound { repository: remote.label.clone() })?;
        // If the archive was evicted and the version republished, this is another archive than that of `version`.
        let tree = self.chart_tree(remote, chart, version).await?;
        let Some(ChartTrust { policy, keyring }) = trust else { return Ok(tree) };
        let refuse = |error: &ChartPolicyError| unverified(remote, error.to_string());
        let policy = Result::as_ref(policy).map_err(refuse)?;
        let place = Box::pin(self.place_of(remote, chart, version)).await?;
        let port = place.port().map(|port| format!(":{port}")).unwrap_or_default();
        let address = format!("{}{port}{}", place.host_str().unwrap_or_default(), place.path());
        if let Some(signers) = policy.signers(&address).map_err(|error| refuse(&error))? {
            let question = Question { archive: tree.id, signers: signers.clone(), keyring: keyring.digest() };
            let subject = Subject { remote, chart, version: version.as_str(), place, keyring };
            Box::pin(self.verify_chart(&subject, question)).await?;
        }
        Ok(tree)
    }

    /// Returns the URL of a Helm repository, or that of the registry's repository in which a chart was found.
    async fn place_of(&self, remote: &Remote, chart: &Chart, version: &CommitId) -> Result<Url, SourceError> {
        let absent = || SourceError::NotFound { repository: remote.label.clone() };
        let RepositoryLocation::Http(base) = &remote.location else { return Err(absent()) };
        if !chart.is_oci || chart.is_artifact() {
            return Ok(base.clone());
        }
        if !chart.is_always_below(base) {
            let key = version_key(remote, chart, "");
            if self.charts().is_at_url(&key).is_none() {
                self.resolve_chart(remote, chart, &chart.parse_revision(version.as_str())?, Instant::now()).await?;
            }
            if self.charts().is_at_url(&key).ok_or_else(absent)? {
                return Ok(base.clone());
            }
        }
        Ok(chart.below(base))
    }

    async fn verify_chart(&self, subject: &Subject<'_>, question: Question) -> Result<Approval, SourceError> {
        let (remote, chart, version) = (subject.remote, subject.chart, subject.version);
        let (resolved, results) = self.charts().verifications.of(version_key(remote, chart, version));
        let mut results = results.lock().await;
        match results.get(&question) {
            Some((Ok(approval), _)) if approval.until > system_time().as_secs() => return Ok(*approval),
            Some((Err(error), at)) if *at > resolved && at.elapsed() < FAILURE_TTL => return Err(error.clone()),
            _ => {}
        }
        let limit = self.config().operation_timeout;
        let examined = tokio::time::timeout(limit, Box::pin(self.examine(subject, &question))).await;
        let late = || SourceError::TimedOut { repository: remote.label.clone(), seconds: limit.as_secs() };
        let name = if chart.is_artifact() { "artifact".to_owned() } else { format!("chart {}", chart.name) };
        let was_judged = results.values().any(|(it, _)| matches!(it, Ok(_) | Err(SourceError::Unverified { .. })));
        let result = examined.unwrap_or_else(|_| Err(late().into())).map_err(|rejection| match rejection {
            Rejection::Unsigned(reason) => unverified(remote, format!("{name} {version} {reason}")),
            // Only `Unverified` stops a release that is under way, so an outage must not hide a refusal or a removed key.
            Rejection::Unread(error) if was_judged => {
                unverified(remote, format!("the signatures of {name} {version} cannot be read: {error}"))
            }
            Rejection::Unread(error) => error,
        });
        if results.len() >= RESULTS_PER_VERSION_MAX {
            results.pop_first();
        }
        results.insert(question, (result.clone(), Instant::now()));
        result
    }

    /// Downloads and checks the signatures.
    async fn examine(&self, subject: &Subject<'_>, question: &Question) -> Result<Approval, Rejection> {
        let client = self.source(subject.remote, subject.chart).await?;
        if subject.chart.is_oci {
            return question
                .ask_registry(&client, client.registry(subject.place.clone()), subject.version, subject)
                .await;
        }
        let key = version_key(subject.remote, subject.chart, subject.version);
        if self.charts().cached_version(&key).is_none() {
            let wanted = subject.chart.parse_revision(subject.version)?;
            self.resolve_chart(subject.remote, subject.chart, &wanted, Instant::now()).await?;
        }
        let absent = || SourceError::NotFound { repository: subject.remote.label.clone() };
        let release = self.charts().cached_version(&key).ok_or_else(absent)?.release;
        let url = client.archive_url(&release)?;
        if url.scheme() == "oci" {
            let (registry, tag) = client.listed_registry(&release)?;
            return question.ask_registry(&client, registry, tag, subject).await;
        }
        let expected = provenance::Expected {
            chart: Some((&subject.chart.name, subject.version)),
            archive: question.archive.digest(),
        };
        let until = provenance::verify(&client, url, expected, &question.signers.provenance, subject.keyring).await?;
        Ok(Approval { until })
    }
}

/// The version that is being verified.
struct Subject<'a> {
    remote: &'a Remote,
    chart: &'a Chart,
    version: &'a str,
    place: Url,
    keyring: &'a Arc<Keyring>,
}

impl Question {
    /// Verifies that `reference` names a manifest with the archive, and that either kind of key has signed it.
    async fn ask_registry(
        &self,
        client: &ChartClient<'_>,
        mut registry: Registry<'_>,
        reference: &str,
        subject: &Subject<'_>,
    ) -> Result<Approval, Rejection> {
        let _permits = client.backend.permits(client.remote).await;
        let (archive, manifest) = (self.archive.digest(), registry.manifest(reference).await?);
        let manifest =
            manifest.filter(|(_, all)| all.iter().any(|it| ArchiveDigest::parse(&it.digest) == Some(archive)));
        let replaced = "was replaced or deleted in the registry after the hub downloaded it; refresh the Application";
        let (digest, layers) = manifest.ok_or_else(|| Rejection::Unsigned(replaced.to_owned()))?;
        let mut cosign_refusal = String::new();
        if !self.signers.cosign.is_empty() {
            match cosign::verify(&mut registry, digest, &self.signers.cosign).await {
                Err(Rejection::Unsigned(reason)) if !self.signers.provenance.is_empty() => {
                    cosign_refusal = reason + ", and "
                }
                // Cosign has no expiry: a key is revoked by removing it from the project.
                result => return result.map(|()| Approval { until: u64::MAX }),
            }
        }
        let name = subject.chart.name.rsplit('/').next().filter(|_| !subject.chart.is_artifact());
        let expected = provenance::Expected { chart: name.map(|name| (name, subject.version)), archive };
        match provenance::verify_layer(&mut registry, &layers, expected, &self.signers.provenance, subject.keyring)
            .await
        {
            Err(Rejection::Unsigned(reason)) => Err(Rejection::Unsigned(cosign_refusal + &reason)),
            result => result.map(|until| Approval { until }),
        }
    }
}

fn unverified(remote: &Remote, reason: String) -> SourceError {
    SourceError::Unverified { repository: remote.label.clone(), reason }
}
