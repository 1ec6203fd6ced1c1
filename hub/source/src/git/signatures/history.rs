//! Verifies the signatures of a tag, a commit, or a commit's whole history.

use std::collections::{BTreeMap, BTreeSet, VecDeque};

use gix::{
    ObjectId,
    bstr::ByteSlice as _,
    hash::Kind::Sha1,
    objs::{CommitRefIter, TagRefIter},
};

use super::openpgp::{SignatureError, Signers};
use crate::{SourceError, network::guard::Guard};

/// The trailer of an Argo CD seal commit. A signed commit with this trailer vouches for all its ancestors.
const SEAL: &str = "Argocd-gpg-seal:";
/// The maximum number of commits that one history walk visits.
const COMMITS_MAX: usize = 1_000_000;

/// The reason why signature verification did not succeed.
pub(super) enum VerifyError {
    Refused(String),
    /// This commit is needed but is not in the shallow mirror.
    Missing(ObjectId),
    Failed(SourceError),
}

/// Verifies the signatures of tags and commits. On success, its methods return the Unix time at which the result
/// expires.
pub(super) struct SignatureVerifier<'a> {
    pub(super) repositories: Vec<gix::Repository>,
    pub(super) signers: Signers<'a>,
    pub(super) guard: &'a Guard,
}

impl SignatureVerifier<'_> {
    pub(super) fn tag(&self, tag: &[u8], commit: ObjectId) -> Result<u64, VerifyError> {
        let refuse = |what: &dyn std::fmt::Display| VerifyError::Refused(format!("the tag of commit {commit} {what}"));
        let (signature, signed) = TagRefIter::signature(tag).ok_or_else(|| refuse(&SignatureError::Unsigned))?;
        let signed = signed.to_bstring();
        // The signed text must name the commit. Otherwise only the server's listing would link the tag to it.
        if !signed.starts_with(format!("object {commit}\ntype commit\n").as_bytes()) {
            return Err(refuse(&"does not point directly to that commit"));
        }
        self.signers.verify(signature.data, &signed).map_err(|flaw| refuse(&flaw))
    }

    pub(super) fn commit(&self, id: ObjectId) -> Result<u64, VerifyError> {
        self.verify(&self.read(id, 0)?).map_err(|flaw| VerifyError::Refused(format!("commit {id} {flaw}")))
    }

    /// Verifies `head` and its ancestors, stopping at seal commits. `known` returns the expiry time for a commit whose
    /// history is already verified.
    pub(super) fn history(&self, head: ObjectId, known: impl Fn(ObjectId) -> Option<u64>) -> Result<u64, VerifyError> {
        let (mut open, mut seen) = (VecDeque::from([head]), BTreeSet::new());
        let (mut until, mut sealed, mut flawed) = (u64::MAX, VecDeque::new(), BTreeMap::new());
        while let Some(id) = open.pop_front() {
            let commit = self.read(id, seen.len())?;
            let before = known(id);
            match before.map_or_else(|| self.verify(&commit), Ok) {
                Ok(good) => until = until.min(good),
                Err(flaw) => {
                    flawed.insert(id, flaw);
                    continue;
                }
            }
            if before.is_some() || is_seal(&commit) {
                sealed.push_back(id);
            } else {
                open.extend(parents(&commit).filter(|parent| seen.insert(*parent)));
            }
        }
        // A branch that forked before a seal commit and was merged after it bypasses the seal and reaches sealed
        // ancestors. Those need no signature.
        seen.clear();
        while let Some((first, flaw)) = flawed.first_key_value() {
            let Some(id) = sealed.pop_front() else {
                let place = if *first == head { String::new() } else { format!(", in the history of {head},") };
                return Err(VerifyError::Refused(format!("commit {first}{place} {flaw}")));
            };
            flawed.remove(&id);
            let commit = self.read(id, seen.len())?;
            sealed.extend(parents(&commit).filter(|parent| seen.insert(*parent)));
        }
        Ok(until)
    }

    fn verify(&self, commit: &[u8]) -> Result<u64, SignatureError> {
        let (signature, signed) = CommitRefIter::signature(commit, Sha1)
            .map_err(|_| SignatureError::Unreadable)?
            .ok_or(SignatureError::Unsigned)?;
        self.signers.verify(&signature, &signed.to_bstring())
    }

    fn read(&self, id: ObjectId, count: usize) -> Result<Vec<u8>, VerifyError> {
        self.guard.check().map_err(VerifyError::Failed)?;
        if count > COMMITS_MAX {
            return Err(VerifyError::Refused(format!(
                "verifying the commit history would take more than {COMMITS_MAX} signature checks; add a \
                     signed commit with an Argocd-gpg-seal trailer, so that the commits before it are not verified"
            )));
        }
        let mut found =
            self.repositories.iter().filter_map(|repository| Some(repository.find_commit(id).ok()?.detach().data));
        // A local repository can substitute one commit for another (`git replace`), so check the hash.
        let is_it =
            |data: &Vec<u8>| gix::objs::compute_hash(Sha1, gix::objs::Kind::Commit, data).is_ok_and(|hash| hash == id);
        found.find(is_it).ok_or(VerifyError::Missing(id))
    }
}

fn parents(commit: &[u8]) -> impl Iterator<Item = ObjectId> {
    CommitRefIter::from_bytes(commit, Sha1).parent_ids()
}

/// Returns whether the commit has the seal trailer. Trailers are the last paragraph of the message, unless that is the
/// subject.
fn is_seal(commit: &[u8]) -> bool {
    let trailers =
        commit.split_once_str("\n\n").and_then(|(_, message)| message.trim_ascii_end().rsplit_once_str("\n\n"));
    trailers.is_some_and(|(_, trailers)| trailers.lines().any(|line| line.starts_with(SEAL.as_bytes())))
}
