//! The ID tokens whose users have logged out. The identity provider considers them valid until they expire.
//!
//! Each user has one list of limited length. A full list drops its oldest token, and from then on matches every token of
//! that age, so no revocation is ever lost. Times are Unix seconds.

use serde::{Deserialize, Serialize};
use serde_json::json;
use windlass_hub_core::{ObjectKey, ObjectRecord, State};
use windlass_model::resource::Kind;

use super::{
    revocations::SECRET_PREFIX,
    vault::{Author, Vault, VaultError, secret_key, short_digest},
};

/// The label with the time at which the last token of a list expires.
const ENDS: &str = "windlass.io/revocations-end";
/// The maximum number of single tokens in one user's list.
const TOKENS_PER_USER: usize = 100;
/// The maximum number of lists. Every hub keeps all of them in memory.
pub(crate) const USERS_MAX: usize = 10_000;

/// An ID token that a client has sent as a bearer token.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub(crate) struct BearerIdToken {
    issued_at: u64,
    expires_at: u64,
    /// A hash of the header and the claims. Signatures are left out, because one token can have several valid ones.
    digest: String,
    /// A hash of the issuer and the subject.
    user: String,
}

/// The revoked tokens of one user.
#[derive(Default, Serialize, Deserialize)]
struct LogoutList {
    tokens: Vec<BearerIdToken>,
    /// The time up to which all of the user's tokens are revoked.
    all_issued_until: Option<u64>,
    ends_at: u64,
}

impl LogoutList {
    fn contains(&self, token: &BearerIdToken) -> bool {
        self.all_issued_until.is_some_and(|until| token.issued_at <= until) || self.tokens.contains(token)
    }

    fn add(&mut self, token: &BearerIdToken, now: u64) {
        self.tokens.retain(|known| now < known.expires_at);
        self.tokens.push(token.clone());
        self.tokens.sort_unstable();
        self.ends_at = self.ends_at.max(token.expires_at);
        if self.tokens.len() > TOKENS_PER_USER {
            self.all_issued_until = self.all_issued_until.max(Some(self.tokens.remove(0).issued_at));
        }
    }
}

impl BearerIdToken {
    /// Describes a verified token. `signed` is the part that its signature covers.
    pub(super) fn new(signed: &str, [issuer, subject]: [&str; 2], issued_at: u64, expires_at: u64) -> Self {
        let user = short_digest(format!("{issuer}\n{subject}").as_bytes());
        Self { issued_at, expires_at, digest: short_digest(signed.as_bytes()), user }
    }

    fn secret_name(&self) -> String {
        format!("{SECRET_PREFIX}sso-{}", self.user)
    }

    /// Returns whether the token is revoked. A list that cannot be read matches every token of its user.
    pub(crate) fn is_revoked(&self, vault: &Vault, state: &State) -> bool {
        let name = self.secret_name();
        state.object(&secret_key(state, &name)).is_some()
            && vault.get(state, &name).is_none_or(|list: LogoutList| list.contains(self))
    }

    /// Revokes the token. Returns `false` if too many users have a list. Fails if the list has changed since `state`.
    pub(crate) async fn revoke(&self, vault: &Vault, state: &State) -> Result<bool, VaultError> {
        let name = self.secret_name();
        let stored: Option<LogoutList> = vault.get(state, &name);
        if stored.is_none() && all(state).count() >= USERS_MAX {
            return Ok(false);
        }
        let mut list = stored.unwrap_or_default();
        list.add(self, vault.now());
        let metadata = json!({"labels": {ENDS: list.ends_at.to_string()}});
        vault.put(Author::HUB, state, &name, metadata, &list).await.map(|()| true)
    }
}

/// Returns the Secret of each list, after the time at which its last token expires.
pub(super) fn all(state: &State) -> impl Iterator<Item = (u64, &ObjectKey, &ObjectRecord)> {
    let secrets = state.objects(Kind::Secret, Some(state.control_namespace()));
    // A Secret with additional labels is a user's repository or cluster Secret.
    let ours = secrets.filter(|(key, record)| key.name.name.starts_with(SECRET_PREFIX) && record.labels.len() == 1);
    ours.filter(|(_, record)| !record.deleting)
        .filter_map(|(key, record)| Some((record.labels.get(ENDS)?.parse().ok()?, key, record.as_ref())))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_full_list_loses_no_revocation_and_matches_no_newer_token() {
        let token = |time: u64| BearerIdToken::new(&time.to_string(), ["issuer", "ann"], time, time + 1_000);
        let mut list = LogoutList::default();
        for time in 1..=150 {
            list.add(&token(time * 2), 300);
        }
        assert_eq!((list.tokens.len(), list.ends_at), (TOKENS_PER_USER, 1_300));
        assert!((1..=150).all(|time| list.contains(&token(time * 2))));
        assert!(!list.contains(&token(101)) && !list.contains(&token(301)));
    }
}
