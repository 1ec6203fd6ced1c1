//! Invariant: data is deleted only if a commit or a user has named it. The reference is what users did, not the log, so
//! a deletion that the hub invents is found too.

use std::collections::BTreeSet;

use windlass_model::manifest::ResourceKey;

use super::InvariantViolation;
use crate::sim::Key;

/// The deletions that users have requested, whether or not a hub has accepted them.
#[derive(Debug, Default)]
pub(crate) struct NamedData {
    /// The names of the claims that a commit has removed. No commit adds them again.
    claims: BTreeSet<String>,
    /// The UIDs of the Applications that a user has deleted.
    deleted: BTreeSet<String>,
    /// The names of the Applications that a user's edit or deletion of their ApplicationSet has dropped.
    dropped: BTreeSet<String>,
}

impl NamedData {
    pub(crate) fn remove_claim(&mut self, name: String) {
        self.claims.insert(name);
    }

    pub(crate) fn delete_application(&mut self, uid: String) {
        self.deleted.insert(uid);
    }

    pub(crate) fn drop_application(&mut self, name: String) {
        self.dropped.insert(name);
    }

    /// Checks an agent's deletion of a claim for an assignment.
    pub(crate) fn check(&self, (application, uid): &Key, claim: &ResourceKey) -> Result<(), InvariantViolation> {
        if self.claims.contains(&claim.name) || self.deleted.contains(uid) || self.dropped.contains(&application.name) {
            return Ok(());
        }
        Err(InvariantViolation {
            invariant: "deleted data was named",
            rule: "a claim is deleted only if a commit has removed it, or a user has removed its Application",
            message: format!("Application {application} ({uid}) deleted {claim}, which Git still has"),
        })
    }
}
