//! Refreshes single sign-on sessions with the identity provider.
//!
//! Dex keeps one refresh token for each user and client, so a sign-in replaces the token of all earlier sessions. Such a
//! session takes its claims from the user's newest session.
//!
//! Invariant: a session is only as recently confirmed as the provider's last response for the same user and client. A
//! session whose own token the provider has refused with `invalid_grant` always ends. After any other failure, a session
//! that the provider has never refreshed lasts until its ID token expires.

use windlass_formats::time::Millis;
use windlass_hub_core::State;

use super::{Session, SessionCredential, all, confirmed_until};
use crate::authentication::accounts::{
    oidc::{Grant, OidcError, Provider},
    vault::{Vault, VaultError},
};

/// How long other requests leave a token refresh to the request that started it. It is longer than the refresh can
/// take.
const REFRESH_SECONDS_MAX: u64 = 45;

/// The result of a refresh with a session's own token.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum OwnRefresh {
    /// The session is refreshed, is not due, or will be tried again.
    Continues,
    Refused,
    UnknownToken,
}

impl Session {
    /// Refreshes a single sign-on session if that is due. Stores the new claims, or ends the session if the provider
    /// rejects the refresh.
    pub(crate) async fn refresh(vault: &Vault, provider: &Provider, id: &str) -> Result<(), VaultError> {
        if Self::refresh_own_token(vault, provider, id).await? != OwnRefresh::UnknownToken {
            return Ok(());
        }
        let state = vault.replica.state();
        let Some(session) = Self::find(vault, &state, id) else { return Ok(()) };
        let newest = session.newest_sibling(vault, &state).filter(|it| it.order() > session.order());
        if let Some(newest) = &newest {
            match Self::refresh_own_token(vault, provider, &newest.id).await {
                Ok(OwnRefresh::Refused) => return Self::end(vault, id).await,
                Err(error) if !error.is_conflict() => return Err(error),
                Ok(OwnRefresh::Continues | OwnRefresh::UnknownToken) | Err(_) => {}
            }
        }
        let state = vault.replica.state();
        let Some(mut session) = Self::find(vault, &state, id) else { return Ok(()) };
        let SessionCredential::Provider(grant) = &mut session.basis else { return Ok(()) };
        match newest.and_then(|it| Self::find(vault, &state, &it.id)).as_ref().and_then(Self::renewable_grant) {
            Some(newest) => grant.follow(newest),
            // A later sign-in must not revive a session whose token was revoked.
            None if confirmed_until(grant) <= vault.now() => return Self::end(vault, id).await,
            None => {
                log_failure(grant, &OidcError::UnknownRefreshToken);
                return Ok(());
            }
        }
        session.save(vault, &state).await
    }

    /// Ends the session. If it is the user's newest one, the next newest keeps its refresh token, which may be the only
    /// one that the provider accepts.
    pub(crate) async fn sign_out(&self, vault: &Vault) -> Result<(), VaultError> {
        Self::end(vault, &self.id).await?;
        let state = vault.replica.state();
        if let Some(mut next) = self.newest_sibling(vault, &state).filter(|it| it.order() < self.order())
            && let (Some(own), SessionCredential::Provider(grant)) = (self.renewable_grant(), &mut next.basis)
        {
            grant.inherit_token(own);
            if let Err(error) = next.save(vault, &state).await {
                tracing::warn!(%error, "failed to pass a refresh token to the user's remaining session");
            }
        }
        Ok(())
    }

    async fn refresh_own_token(vault: &Vault, provider: &Provider, id: &str) -> Result<OwnRefresh, VaultError> {
        let (state, now) = (vault.replica.state(), vault.now());
        let Some(mut session) = Self::find(vault, &state, id) else { return Ok(OwnRefresh::Continues) };
        let SessionCredential::Provider(grant) = &mut session.basis else { return Ok(OwnRefresh::Continues) };
        if grant.ends_at().is_some() || now < grant.refresh_at {
            return Ok(OwnRefresh::Continues);
        }
        // Providers treat a reused refresh token as stolen. Only one of the concurrent requests, across all hubs, wins
        // this write and refreshes.
        grant.refresh_at = now + REFRESH_SECONDS_MAX;
        let mut old = grant.clone();
        session.save(vault, &state).await?;
        let mut result = OwnRefresh::Continues;
        match provider.refresh(&old, now).await {
            Ok(grant) => session.basis = SessionCredential::Provider(Box::new(grant)),
            Err(OidcError::Refused(_)) => return Self::end(vault, id).await.map(|()| OwnRefresh::Refused),
            Err(error) => {
                let is_first = old.note_failed_refresh();
                if matches!(error, OidcError::UnknownRefreshToken) {
                    result = OwnRefresh::UnknownToken;
                } else {
                    log_failure(&old, &error);
                }
                if !is_first {
                    return Ok(result);
                }
                session.basis = SessionCredential::Provider(old);
            }
        }
        let state = vault.replica.state();
        // Do not recreate a session whose user has signed out in the meantime.
        if Self::find(vault, &state, id).is_some() {
            session.save(vault, &state).await?;
        }
        Ok(result)
    }

    /// Returns the newest other session that has a refresh token for the same user and client.
    fn newest_sibling(&self, vault: &Vault, state: &State) -> Option<Self> {
        let own = self.renewable_grant()?;
        let keys = all(state).filter(|(_, _, owner)| *owner == self.owner);
        let sessions = keys.filter_map(|(_, key, _)| vault.get::<Self>(state, &key.name.name));
        let is_sibling = |it: &Self| {
            it.id != self.id
                && vault.now() < it.ends_at
                && it.renewable_grant().is_some_and(|grant| grant.has_user_and_client_of(own))
        };
        sessions.filter(is_sibling).max_by_key(Self::order)
    }

    pub(super) fn renewable_grant(&self) -> Option<&Grant> {
        match &self.basis {
            SessionCredential::Provider(grant) => grant.ends_at().is_none().then_some(grant.as_ref()),
            SessionCredential::Password { .. } | SessionCredential::Token(_) => None,
        }
    }

    /// Returns a key that sorts sessions by the time of their sign-in.
    const fn order(&self) -> (u64, u64) {
        (self.began_at_millis, self.ends_at)
    }
}

fn log_failure(grant: &Grant, error: &OidcError) {
    match grant.unrefreshed_until().map(|end| Millis::from_secs(end).rfc3339()) {
        Some(until) => tracing::warn!(
            %error,
            until,
            "failed to refresh a session that the identity provider has never refreshed; it lasts until its ID token \
             expires, even if the user is removed there"
        ),
        None => tracing::warn!(%error, "failed to refresh a session with the identity provider"),
    }
}
