//! Suspends the credentials that a restore brings back, until an administrator confirms them.
//!
//! A backup cannot show which of its credentials were revoked later. Only the primary token of `admin` stays valid, so
//! that an administrator can confirm the others. The same applies to a reverted data directory.

use std::sync::Arc;

use windlass_formats::time::Millis;
use windlass_hub_core::{
    Command, State,
    command::{ENVELOPE_OBJECTS_MAX, Write},
    holds::Succession,
};
use windlass_hub_state::{
    replica::Replica,
    sealing::{SealError, Sealer},
};
use windlass_model::ids::Digest;
use windlass_source::Addresses;

use super::{
    ADMIN_ACCOUNT,
    fingerprints::{self, Fingerprint, Fingerprints},
    inventory::{Credential, CredentialSecret, credential_secrets, credentials},
    password,
    settings::{SUSPENDED, SUSPENSIONS_CONFIG_MAP, Settings},
    vault::{Author, Vault, VaultError},
};

/// The message for the holder of a suspended credential.
pub const SUSPENSION_MESSAGE: &str = "the hub was restored from a backup or a snapshot, and has suspended this credential: unless \
    it was revoked, an administrator can confirm it with `windlass recovery resume`. The primary token of admin stays valid";

fn suspended(state: &State) -> Fingerprints {
    fingerprints::read(state, SUSPENSIONS_CONFIG_MAP, SUSPENDED)
}

/// Returns the commands that suspend all credentials but the primary token of `admin`, and end all sessions. No
/// administrator could tell which sessions to confirm, and their users only have to log in again.
///
/// Notifications are suspended if the hub `may_be_copy` of hubs that still run, whose incidents it would resolve.
///
/// # Errors
/// Returns an error if a Secret with credentials cannot be decrypted.
pub fn suspend_credentials(
    state: &State,
    sealer: &Sealer,
    now: Millis,
    may_be_copy: bool,
) -> Result<Vec<Command>, SealError> {
    let mut all = credentials(state, sealer, now)?;
    all.retain(|(credential, _)| !matches!(credential, Credential::PrimaryToken(account) if account == ADMIN_ACCOUNT));
    all.retain(|(credential, _)| may_be_copy || !matches!(credential, Credential::Notifications));
    let list: Fingerprints = all.into_iter().map(|(_, fingerprint)| fingerprint).collect();
    let uid = Digest(sealer.random()?).to_string();
    let mut writes = Vec::from_iter(fingerprints::write(state, SUSPENSIONS_CONFIG_MAP, uid, &[(SUSPENDED, &list)]));
    let sessions = credential_secrets(state).into_iter().filter(|(_, secret)| *secret == CredentialSecret::Session);
    writes.extend(sessions.map(|(key, _)| Write::Delete { key }));
    Ok(writes.chunks(ENVELOPE_OBJECTS_MAX).map(|writes| Command::Write { writes: writes.to_vec() }).collect())
}

/// Returns whether the hub must send no notifications. It ends their suspension once an agent of the earlier hubs has returned,
/// which shows that this hub is no copy.
///
/// # Errors
/// Returns an error if the end of the suspension cannot be stored.
pub async fn review_notifications(replica: Replica, sealer: Arc<Sealer>) -> Result<bool, VaultError> {
    let (state, vault) = (replica.state(), Vault { replica, sealer });
    let mut list = suspended(&state);
    if !list.remove(&Fingerprint::of_notifications()) {
        return Ok(false);
    }
    if state.succession() == Succession::Unconfirmed {
        return Ok(true);
    }
    vault.put_fingerprints(Author::HUB, &state, SUSPENSIONS_CONFIG_MAP, &[(SUSPENDED, &list)]).await?;
    Ok(false)
}

/// Returns whether the join token or fleet token with this hash is suspended.
#[must_use]
pub fn is_enrolment_suspended(state: &State, hash: &Digest) -> bool {
    if let Some(token) = state.token(hash) {
        return token.redeemed_by.is_none() && suspended(state).contains(&Fingerprint::of_join_token(token));
    }
    state.fleet_tokens().any(|(_, token)| token.hash == *hash)
        && suspended(state).contains(&Fingerprint::of_token(&hash.to_string()))
}

/// The suspended credentials that have not expired, and were not deleted or replaced since the restore.
pub(crate) struct Suspensions(Vec<(String, Fingerprint)>);

impl Suspensions {
    pub(crate) fn read(state: &State, sealer: &Sealer, now: Millis) -> Result<Self, SealError> {
        let list = suspended(state);
        let all = credentials(state, sealer, now)?.into_iter().filter(|(_, fingerprint)| list.contains(fingerprint));
        Ok(Self(all.map(|(credential, fingerprint)| (credential.to_string(), fingerprint)).collect()))
    }

    pub(crate) fn names(&self) -> impl Iterator<Item = &String> {
        self.0.iter().map(|(name, _)| name)
    }

    /// Ends the suspension of the credentials with these names. Fails if the suspensions have changed since `state`.
    pub(crate) async fn confirm(
        &self,
        vault: &Vault,
        author: Author<'_>,
        state: &State,
        names: &[String],
    ) -> Result<(), VaultError> {
        let left: Fingerprints =
            self.0.iter().filter(|(name, _)| !names.contains(name)).map(|(_, it)| it.clone()).collect();
        vault.put_fingerprints(author, state, SUSPENSIONS_CONFIG_MAP, &[(SUSPENDED, &left)]).await
    }
}

/// Returns whether any credential may be suspended.
#[must_use]
pub fn has_suspensions(state: &State) -> bool {
    !suspended(state).is_empty()
}

/// Confirms the suspended password of `admin` if it is `given`, which the operator of the hubs must have supplied.
///
/// # Errors
/// Returns an error if the credentials cannot be decrypted, or the confirmation cannot be stored.
pub async fn confirm_admin_password(replica: Replica, sealer: Arc<Sealer>, given: String) -> Result<(), VaultError> {
    let (state, vault) = (replica.state(), Vault { replica, sealer });
    let settings = Settings::read(&state, &vault.sealer, &Addresses::default(), None)?;
    let Some(hash) = settings.password(ADMIN_ACCOUNT).cloned() else { return Ok(()) };
    if !settings.suspended.contains(&Fingerprint::of_password(ADMIN_ACCOUNT, &hash)) {
        return Ok(());
    }
    let check = tokio::task::spawn_blocking(move || password::verify(&given, Some(&hash), std::iter::once(&hash)));
    if !check.await.unwrap_or(false) {
        return Ok(());
    }
    let suspensions = Suspensions::read(&state, &vault.sealer, vault.replica.time_of_day())?;
    let names = [Credential::Password(ADMIN_ACCOUNT.to_owned()).to_string()];
    suspensions.confirm(&vault, Author::HUB, &state, &names).await
}
