//! Verifies that a commit is signed as its project requires. Results are cached by commit, tag, policy and keyring, so
//! any number of Applications with the same inputs need one verification.

mod history;
mod openpgp;

use std::{collections::BTreeMap, sync::Arc};

use gix::ObjectId;
use windlass_model::{ids::Digest, repository_settings::gpg_keys::PublicKey as _, sources::SignatureRequirement};
use windlass_transport::clock::system_time;

pub use self::openpgp::{GpgKey, GpgKeyError};
use self::{
    history::{SignatureVerifier, VerifyError},
    openpgp::Signers,
};
use super::{backend::Backend, local::LocalRepository};
use crate::{
    CommitId, Repository, SourceError, Sources,
    credentials::repository::{Remote, RepositoryLocation},
    network::guard::Guard,
};

/// The maximum number of cached verification results per repository. It is no lower than the default limit on polled
/// references.
const CACHED_RESULTS_MAX: usize = 20_000;

/// The OpenPGP public keys that are configured on the hub. They are only parsed when a verification result is not
/// cached.
#[derive(Debug)]
pub struct Keyring {
    armored: Vec<String>,
    digest: Digest,
}

impl Keyring {
    pub fn new(armored: Vec<String>) -> Self {
        Self { digest: Digest::of(armored.join("\0").as_bytes()), armored }
    }

    pub(crate) const fn digest(&self) -> Digest {
        self.digest
    }

    /// Verifies that one of the `listed` keys has signed a cleartext message. Returns the signed text, and the Unix time at
    /// which the result expires. An error message follows the name of the message.
    pub(crate) fn verify_cleartext(&self, message: &[u8], listed: &[String]) -> Result<(String, u64), String> {
        let signers = Signers { keyring: self.keys(), listed, now: system_time().as_secs() };
        signers.verify_cleartext(message).map_err(|error| error.to_string())
    }

    fn keys(&self) -> Vec<GpgKey> {
        self.armored.iter().filter_map(|text| GpgKey::parse(text.as_bytes()).ok()).flatten().collect()
    }
}

#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
struct VerificationKey {
    commit: ObjectId,
    /// The raw annotated tag that points to the commit, if the revision resolved through one.
    tag: Option<Arc<[u8]>>,
    demand: SignatureRequirement,
    keyring: Digest,
}

/// A cache of signature verification results. Each is the Unix time at which a successful result expires, or the reason
/// for the failure, and has the time of the verification.
#[derive(Debug, Default)]
pub(crate) struct VerificationCache(BTreeMap<VerificationKey, (Result<u64, String>, u64)>);

impl VerificationCache {
    fn get(&self, question: &VerificationKey, now: u64) -> Option<Result<u64, String>> {
        // A clock that was ahead may have found a valid key expired.
        let (verdict, _) = self.0.get(question).filter(|(_, verified_at)| *verified_at <= now)?;
        Some(verdict.clone()).filter(|verdict| !verdict.as_ref().is_ok_and(|until| *until <= now))
    }

    fn find(&mut self, question: &VerificationKey, examiner: &SignatureVerifier<'_>) -> Result<u64, VerifyError> {
        let known =
            |commit| self.get(&VerificationKey { commit, tag: None, ..question.clone() }, examiner.signers.now)?.ok();
        let tag = question.tag.as_ref().map(|tag| examiner.tag(tag, question.commit));
        let outcome = match question.demand.is_strict {
            true => {
                tag.unwrap_or(Ok(u64::MAX)).and_then(|until| Ok(until.min(examiner.history(question.commit, known)?)))
            }
            false => tag.unwrap_or_else(|| examiner.commit(question.commit)),
        };
        let verdict = match &outcome {
            Ok(until) => Ok(*until),
            Err(VerifyError::Refused(reason)) => Err(reason.clone()),
            Err(VerifyError::Missing(_) | VerifyError::Failed(_)) => return outcome,
        };
        if self.0.len() >= CACHED_RESULTS_MAX {
            self.0.pop_first();
        }
        self.0.insert(question.clone(), (verdict, examiner.signers.now));
        outcome
    }
}

impl Sources {
    /// Verifies that `commit` is signed as `demand` requires. The commit must already have been opened with these
    /// credentials. `reference` is the revision that resolved to it, which identifies an annotated tag.
    pub async fn verify(
        &self,
        repository: &Repository,
        reference: &str,
        commit: &CommitId,
        demand: SignatureRequirement,
        keyring: &Arc<Keyring>,
    ) -> Result<(), SourceError> {
        let backend = self.backend();
        let remote = Arc::new(backend.admit(repository)?);
        let tag = backend.mirror(&remote).tag(reference.trim(), commit);
        let question = VerificationKey { commit: commit.object_id(), tag, demand, keyring: keyring.digest };
        let mut outcome = backend.verify_locally(&remote, question.clone(), keyring).await;
        if let Err(VerifyError::Missing(missing)) = outcome {
            let (what, head) = (format!("the history of commit {commit}"), commit.clone());
            backend.fetch_on_demand(&remote, what, move |job| job.fetch_history(&head, &missing.into())).await?;
            outcome = backend.verify_locally(&remote, question, keyring).await;
        }
        outcome.map(drop).map_err(|doubt| match doubt {
            VerifyError::Refused(reason) => repository.unverified(reason),
            VerifyError::Missing(id) => {
                SourceError::UnknownCommit { repository: remote.label.clone(), commit: id.into() }
            }
            VerifyError::Failed(error) => error,
        })
    }
}

impl Backend {
    /// Verifies signatures using only local data. Returns the Unix time at which the result expires.
    async fn verify_locally(
        self: &Arc<Self>,
        remote: &Arc<Remote>,
        question: VerificationKey,
        keyring: &Arc<Keyring>,
    ) -> Result<u64, VerifyError> {
        let mirror = self.mirror(remote);
        let mut verdicts = Arc::clone(&mirror.verifications).lock_owned().await;
        let now = system_time().as_secs();
        if let Some(verdict) = verdicts.get(&question, now) {
            return verdict.map_err(VerifyError::Refused);
        }
        let guard = Guard::new(&remote.label, self.config(), self.shutdown().clone());
        let (backend, remote, keyring) = (Arc::clone(self), Arc::clone(remote), Arc::clone(keyring));
        let judging = tokio::task::spawn_blocking(move || {
            let editions = mirror.readable();
            let mut repositories: Vec<_> = editions.iter().map(|edition| edition.repository()).collect();
            // The mirror of a local repository has no history, so read the history from the repository itself.
            if let (RepositoryLocation::Local(path), true) = (&remote.location, question.demand.is_strict) {
                let local = LocalRepository::open(path, backend.config(), &guard).map_err(VerifyError::Failed)?;
                repositories.push(local.repository().clone());
            }
            let signers = Signers { keyring: keyring.keys(), listed: &question.demand.keys, now };
            verdicts.find(&question, &SignatureVerifier { repositories, signers, guard: &guard })
        });
        judging.await.unwrap_or_else(|error| {
            Err(VerifyError::Refused(format!("the commit signature verification ended abnormally: {error}")))
        })
    }
}
