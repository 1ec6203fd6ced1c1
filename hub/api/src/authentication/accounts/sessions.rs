//! Sign-in sessions, each stored as a Secret until sign-out or expiry. Clients get tickets: signed strings with a
//! session ID and an expiry time.
//!
//! Issuing a ticket needs no write. A ticket never outlives its session, and a session never outlives the credential
//! that created it. Times are Unix seconds.

mod refresh;

use serde::{Deserialize, Serialize};
use serde_json::json;
use windlass_decide::access::{Identity, Origin};
use windlass_hub_core::{ObjectKey, State};
use windlass_hub_state::sealing::SealError;
use windlass_model::resource::Kind;

use super::{
    jwt::{Claims, Jwt},
    oidc::{Grant, Provider},
    settings::Settings,
    tokens::TokenHash,
    vault::{Author, Vault, VaultError, secret_key, short_digest},
};

const SECRET_PREFIX: &str = "windlass-session-";
const PREFIX: &str = "wls_";
/// The `kid` of a ticket in the form of a JWT, and the purpose for which its signing key is derived.
const JWT_KEY: &str = "windlass-session";
/// The label that identifies a session's owner. Labels let the hub count and expire sessions without decrypting them.
const OWNER: &str = "windlass.io/session-of";
const ENDS: &str = "windlass.io/session-ends";
/// The maximum total number of sessions. Every hub keeps all of them in memory, at a few KiB each.
pub(crate) const SESSIONS_MAX: usize = 10_000;
/// The maximum number of sessions per user. A further sign-in ends that user's oldest session, so a script that signs
/// in on every run cannot crowd out other users.
const SESSIONS_PER_OWNER: usize = 100;
/// The lifetime of a renewable session ticket.
const TICKET_SECONDS: u64 = 15 * 60;
/// How long a session's tickets stay valid after the identity provider last confirmed the user.
const UNCONFIRMED_SECONDS_MAX: u64 = 20 * 60;

#[derive(Clone, Serialize, Deserialize)]
pub(crate) struct Session {
    pub(crate) id: String,
    pub(crate) basis: SessionCredential,
    pub(crate) ends_at: u64,
    owner: String,
    /// The time of the sign-in. Zero for a session that an earlier Windlass version has stored.
    #[serde(default)]
    began_at_millis: u64,
}

/// The credential with which a session was created.
#[derive(Clone, Serialize, Deserialize)]
pub(crate) enum SessionCredential {
    Password { account: String, fingerprint: String },
    Token(TokenHash),
    Provider(Box<Grant>),
}

/// A credential that has just been verified, with its identity and expiry time.
pub(crate) struct VerifiedCredential {
    pub(crate) identity: Identity,
    pub(crate) basis: SessionCredential,
    pub(crate) expires_at: Option<u64>,
}

impl VerifiedCredential {
    pub(crate) fn by_provider(provider: &Provider, grant: Grant) -> Option<Self> {
        let (identity, expires_at) = (provider.identity(&grant)?, grant.ends_at());
        Some(Self { identity, expires_at, basis: SessionCredential::Provider(Box::new(grant)) })
    }

    pub(crate) fn needs_consent(&self) -> bool {
        matches!(&self.basis, SessionCredential::Provider(grant) if grant.needs_consent)
    }

    /// Returns how long a removed user keeps access, if the identity provider has issued no refresh token.
    pub(crate) fn renewal_warning(&self, now: u64) -> Option<String> {
        let end = self.expires_at.filter(|_| matches!(self.basis, SessionCredential::Provider(_)))?;
        Some(format!(
            "the identity provider issued no refresh token, so a user who is removed there keeps access for up to {} \
             minutes, and the session then ends: allow refresh tokens for this client, and request the scope \
             offline_access if the provider lists it",
            end.saturating_sub(now).div_ceil(60)
        ))
    }
}

impl Session {
    /// Creates and stores a session. Returns `None` if the total session limit is reached.
    pub(crate) async fn begin(
        vault: &Vault,
        settings: &Settings,
        proven: VerifiedCredential,
    ) -> Result<Option<Self>, VaultError> {
        let (state, owner) = (vault.replica.state(), owner(&proven.identity));
        let mut own: Vec<_> = all(&state).filter(|(_, _, of)| *of == owner).collect();
        own.sort_unstable();
        if own.len() < SESSIONS_PER_OWNER && all(&state).count() >= SESSIONS_MAX {
            return Ok(None);
        }
        for (_, key, _) in own.into_iter().rev().skip(SESSIONS_PER_OWNER - 1) {
            vault.remove(key.clone(), Vec::new()).await?;
        }
        let ends_at = (vault.now() + settings.session_seconds).min(proven.expires_at.unwrap_or(u64::MAX));
        let began_at_millis = vault.replica.time_of_day().0;
        let session = Self { id: vault.new_id()?, basis: proven.basis, ends_at, owner, began_at_millis };
        session.save(vault, &state).await?;
        Ok(Some(session))
    }

    pub(crate) fn find(vault: &Vault, state: &State, id: &str) -> Option<Self> {
        let name = secret_name(id);
        // A session that is being deleted is invalid, so that a finalizer cannot keep a user signed in.
        state.object(&secret_key(state, &name)).filter(|record| !record.deleting)?;
        vault.get(state, &name).filter(|session: &Self| vault.now() < session.ends_at)
    }

    /// Returns the session's user, or `None` if the credential that created the session is no longer valid.
    pub(crate) fn identity(&self, vault: &Vault, state: &State, settings: &Settings) -> Option<Identity> {
        match &self.basis {
            SessionCredential::Password { account, fingerprint } => {
                (settings.password(account)?.fingerprint() == *fingerprint).then(|| Identity::account(account))
            }
            SessionCredential::Token(hash) => hash.check(vault, state, settings).map(|(identity, _)| identity),
            SessionCredential::Provider(grant)
                if grant.bearer.as_ref().is_some_and(|it| it.is_revoked(vault, state)) =>
            {
                None
            }
            SessionCredential::Provider(grant) => settings.provider.as_ref().ok()?.identity(grant),
        }
    }

    async fn end(vault: &Vault, id: &str) -> Result<(), VaultError> {
        let key = secret_key(&vault.replica.state(), &secret_name(id));
        vault.remove(key, Vec::new()).await
    }

    /// Returns a short-lived ticket for this session, which the client has to renew.
    pub(crate) fn short_ticket(&self, purpose: Purpose, now: u64) -> Ticket {
        let confirmed_until = self.renewable_grant().map_or(u64::MAX, confirmed_until);
        let until = (now + TICKET_SECONDS).min(confirmed_until).min(self.ends_at);
        Ticket { session: self.id.clone(), purpose, until }
    }

    /// Returns a ticket that is valid until the session ends.
    pub(crate) fn long_ticket(&self, purpose: Purpose) -> Ticket {
        Ticket { session: self.id.clone(), purpose, until: self.ends_at }
    }

    async fn save(&self, vault: &Vault, state: &State) -> Result<(), VaultError> {
        let metadata = json!({"labels": {OWNER: self.owner, ENDS: self.ends_at.to_string()}});
        vault.put(Author::HUB, state, &secret_name(&self.id), metadata, self).await
    }
}

/// The signed credential that a client presents for a session, encoded as `wls_<session>.<until>.<proof>`.
pub(crate) struct Ticket {
    pub(crate) session: String,
    pub(crate) purpose: Purpose,
    pub(crate) until: u64,
}

/// The use that a session ticket is signed for. A ticket is invalid for any other use.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Purpose {
    Cookie,
    Bearer,
    /// A refresh token, which is exchanged for new bearer tickets.
    Renewal,
}

impl Purpose {
    const fn name(self) -> &'static str {
        match self {
            Self::Cookie => "cookie",
            Self::Bearer => "bearer",
            Self::Renewal => "renewal",
        }
    }
}

impl Ticket {
    /// Parses a ticket and verifies that a hub signed it for `purpose`. Does not check its expiry time.
    pub(crate) fn read(vault: &Vault, purpose: Purpose, text: &str) -> Option<Self> {
        let Some(rest) = text.strip_prefix(PREFIX) else { return Self::read_jwt(vault, purpose, text) };
        let (content, proof) = rest.rsplit_once('.')?;
        let (session, until) = content.split_once('.')?;
        let ticket = Self { session: session.to_owned(), purpose, until: until.parse().ok()? };
        vault.verify_mac(purpose.name(), content, proof).then_some(ticket)
    }

    fn read_jwt(vault: &Vault, purpose: Purpose, text: &str) -> Option<Self> {
        let token = Jwt::parse(text).filter(|token| token.key_id() == JWT_KEY)?;
        let (session, until) = (token.claims.get("jti")?.as_str()?.to_owned(), token.claims.get("exp")?.as_u64()?);
        let key = vault.mac(JWT_KEY, purpose.name()).ok()?;
        token.is_signed_with(key.as_bytes()).then_some(Self { session, purpose, until })
    }

    /// Returns the ticket as a JWT for Argo CD's clients, which read the user and the expiry time from it.
    pub(crate) fn write_jwt(&self, vault: &Vault, who: &Identity) -> Result<String, SealError> {
        let subject =
            if who.origin == Origin::Account { format!("{}:login", who.subject) } else { who.subject.clone() };
        let claims =
            Claims { subject: &subject, id: &self.session, issued_at: vault.now(), expires_at: Some(self.until) };
        Ok(claims.sign(JWT_KEY, vault.mac(JWT_KEY, self.purpose.name())?.as_bytes()))
    }

    pub(crate) fn write(&self, vault: &Vault) -> Result<String, SealError> {
        let content = format!("{}.{}", self.session, self.until);
        Ok(format!("{PREFIX}{content}.{}", vault.mac(self.purpose.name(), &content)?))
    }
}

/// Returns the time until which a grant with a refresh token is valid without another refresh. If no refresh has ever
/// worked, the grant is as good as one without a refresh token.
fn confirmed_until(grant: &Grant) -> u64 {
    (grant.confirmed_at + UNCONFIRMED_SECONDS_MAX).max(grant.unrefreshed_until().unwrap_or_default())
}

/// Returns the expiry time, Secret key and owner label of every session.
pub(super) fn all(state: &State) -> impl Iterator<Item = (u64, &ObjectKey, &str)> {
    let secrets = state.objects(Kind::Secret, Some(state.control_namespace()));
    // A Secret with additional labels is a user's repository or cluster Secret, not a session.
    let ours = secrets.filter(|(key, record)| key.name.name.starts_with(SECRET_PREFIX) && record.labels.len() == 2);
    ours.filter(|(_, record)| !record.deleting).filter_map(|(key, record)| {
        Some((record.labels.get(ENDS)?.parse().ok()?, key, record.labels.get(OWNER)?.as_str()))
    })
}

fn secret_name(id: &str) -> String {
    format!("{SECRET_PREFIX}{id}")
}

/// Returns the owner label by which a user's sessions are counted. All roles of a project share one label, because a
/// tenant can create any number of roles.
fn owner(identity: &Identity) -> String {
    let project = identity.subject.rsplit_once(':').filter(|_| identity.origin == Origin::ProjectRole);
    let name = project.map_or(identity.subject.as_str(), |(project, _)| project);
    short_digest(format!("{:?}/{name}", identity.origin).as_bytes())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn failed_refreshes_end_a_session_early_only_if_one_has_worked() {
        let valid_until = |history: &str, has_failed: bool| {
            let stored = json!({
                "claims": {"exp": 2_000}, "frontend": "Web", "refresh_token": "r", "history": history,
                "confirmed_at": 0, "refresh_at": 300,
            });
            let mut grant: Grant = serde_json::from_value(stored).unwrap();
            if has_failed {
                grant.note_failed_refresh();
            }
            let basis = SessionCredential::Provider(Box::new(grant));
            let session =
                Session { id: String::new(), basis, ends_at: 9_000, owner: String::new(), began_at_millis: 0 };
            session.short_ticket(Purpose::Cookie, 1_500).until
        };
        assert_eq!(valid_until("Untried", true), 2_000);
        assert_eq!(valid_until("Untried", false), UNCONFIRMED_SECONDS_MAX);
        assert_eq!(valid_until("HasWorked", true), UNCONFIRMED_SECONDS_MAX);
    }
}
