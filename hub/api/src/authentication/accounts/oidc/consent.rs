//! Finds out whether a provider needs `prompt=consent` to issue a refresh token.
//!
//! OpenID Connect requires that parameter with `offline_access`, unless the provider has another basis for the access.
//! Providers that have one would show a consent page at every login, and their metadata does not tell.

use serde::{Deserialize, Serialize};

/// The way in which a sign-in asks for a refresh token.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(super) enum OfflineRequest {
    #[default]
    None,
    /// With the scope `offline_access`, or with the parameter that replaces it at Google.
    ScopeOnly,
    WithConsent,
}

/// Whether the provider needs `prompt=consent`, according to the sign-ins at this hub.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) enum ConsentNeed {
    #[default]
    Unknown,
    Needed,
    /// The provider issues no refresh token, even with consent.
    Useless,
}

impl ConsentNeed {
    pub(super) fn request(self, is_repeated: bool) -> OfflineRequest {
        if is_repeated || self == Self::Needed { OfflineRequest::WithConsent } else { OfflineRequest::ScopeOnly }
    }

    /// Records the result of a sign-in. Returns whether it should be repeated with consent.
    pub(super) fn learn(&mut self, request: OfflineRequest, has_refresh_token: bool) -> bool {
        match (request, has_refresh_token) {
            (OfflineRequest::WithConsent, true) => *self = Self::Needed,
            // Once consent has helped, a missing token is one user's choice.
            (OfflineRequest::WithConsent, false) if *self == Self::Unknown => *self = Self::Useless,
            (OfflineRequest::ScopeOnly, false) => return *self != Self::Useless,
            _ => {}
        }
        false
    }
}
