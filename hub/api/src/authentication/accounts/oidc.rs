//! Single sign-on with OpenID Connect: the authorization code flow with PKCE, token refresh, and ID tokens as bearer
//! tokens.
//!
//! The hub is the OIDC client for both the web UI and the CLI, so users never receive the client secret or the
//! provider's refresh tokens. Times are Unix seconds.

mod config;
mod consent;
mod exchange;
mod groups;
mod http;

use std::{
    sync::{Arc, Mutex, OnceLock, PoisonError},
    time::{Duration, Instant},
};

use openidconnect::{
    ClientId, CsrfToken, HttpRequest, HttpResponse, IssuerUrl, JsonWebKey as _, Nonce, PkceCodeChallenge,
    ProviderMetadataWithLogout, RedirectUrl, RefreshToken, Scope,
    core::{CoreAuthenticationFlow, CoreClient, CoreJwsSigningAlgorithm as Algorithm},
};
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};
use windlass_decide::access::{Identity, Origin};
use windlass_formats::{json, percent};
use windlass_source::Addresses;

pub(crate) use self::config::{DEX_PATH, OidcConfig};
use self::{
    consent::{ConsentNeed, OfflineRequest},
    http::{Http, unavailable},
};
use super::{jwt::Jwt, logouts::BearerIdToken};

/// How long the provider's metadata and signing keys are cached. A withdrawn key is still accepted for this long.
const DISCOVERY_AGE_MAX: Duration = Duration::from_secs(600);
/// The minimum interval between discovery requests. Without it, unauthenticated clients could trigger a request with
/// every token that has an unknown key.
const DISCOVERY_PAUSE: Duration = Duration::from_secs(10);
/// The interval at which an active session is refreshed with the identity provider.
const REFRESH_SECONDS: u64 = 5 * 60;
/// The tolerated clock difference between the hub and the identity provider.
const SKEW_SECONDS: u64 = 60;
/// The nonce prefix that identifies ID tokens issued for Windlass's own sessions.
const NONCE_PREFIX: &str = "windlass-";
const OFFLINE: &str = "offline_access";
/// The accepted signature algorithms of ID tokens. All use a public key, which excludes `none` and shared secrets.
const ALGORITHMS: [Algorithm; 9] = [
    Algorithm::RsaSsaPkcs1V15Sha256,
    Algorithm::RsaSsaPkcs1V15Sha384,
    Algorithm::RsaSsaPkcs1V15Sha512,
    Algorithm::RsaSsaPssSha256,
    Algorithm::RsaSsaPssSha384,
    Algorithm::RsaSsaPssSha512,
    Algorithm::EcdsaP256Sha256,
    Algorithm::EcdsaP384Sha384,
    Algorithm::EdDsa,
];

/// A client of the OIDC identity provider. A new one is created whenever the sign-in settings change.
pub(crate) struct Provider {
    pub(crate) config: OidcConfig,
    /// The claims that contain a user's groups, from `scopes` in `argocd-rbac-cm`.
    group_claims: Vec<String>,
    addresses: Addresses,
    /// The result of the last successful OIDC discovery.
    known: Mutex<Option<Arc<ProviderDiscovery>>>,
    /// The time and error of the last failed discovery. The lock is held during discovery, so that concurrent requests
    /// share one attempt.
    asking: tokio::sync::Mutex<Option<(Instant, OidcError)>>,
    /// The HTTP client for the requests that are forwarded to Dex.
    dex_client: OnceLock<Result<Http, OidcError>>,
    consent: Mutex<ConsentNeed>,
}

struct ProviderDiscovery {
    at: Instant,
    http: Http,
    metadata: ProviderMetadataWithLogout,
}

#[derive(Clone, Debug, thiserror::Error)]
pub(crate) enum OidcError {
    #[error("single sign-on is not set up: argocd-cm has no oidc.config")]
    NotSetUp,
    #[error("{0}")]
    Settings(String),
    #[error("the identity provider is unavailable or misconfigured: {0}")]
    Unavailable(String),
    #[error("single sign-on failed: {0}")]
    Refused(String),
    /// Dex's response for a token that another sign-in has replaced.
    #[error(
        "the identity provider returned invalid_request for the refresh token: it has lost or replaced the token, or \
         clientID and clientSecret in oidc.config are wrong"
    )]
    UnknownRefreshToken,
    /// Entra ID's response if the client has a scope of its own API, and a request does not name it.
    #[error("the identity provider returned AADSTS90009: check the scopes of the client's own API in requestedScopes")]
    ScopeRequired,
}

/// The client with which a user signs in: the web UI or the CLI.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) enum Frontend {
    Web,
    CommandLine,
}

/// The state of an authorization code flow, which is kept while the user signs in at the identity provider.
#[derive(Serialize, Deserialize)]
pub(crate) struct Flow {
    pub(crate) frontend: Frontend,
    pub(crate) state: String,
    redirect: RedirectUrl,
    nonce: String,
    verifier: String,
    #[serde(default)]
    offline: OfflineRequest,
}

/// The results of the refreshes of a grant.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
enum RefreshHistory {
    Untried,
    /// Every refresh has failed, so a failure reveals nothing about the user.
    NeverWorked,
    #[default]
    HasWorked,
}

/// The claims and tokens that the identity provider issued for a user.
#[derive(Clone, Serialize, Deserialize)]
pub(crate) struct Grant {
    claims: Value,
    frontend: Frontend,
    /// The ID token from the initial sign-in. At sign-out, it identifies the session to the provider.
    id_token: Option<String>,
    refresh_token: Option<RefreshToken>,
    /// The refresh token of a newer session that has signed out. It is used only if it has replaced `refresh_token`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    inherited_token: Option<RefreshToken>,
    #[serde(default)]
    history: RefreshHistory,
    /// The ID token of this grant, if a client has sent it as a bearer token.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) bearer: Option<BearerIdToken>,
    pub(super) confirmed_at: u64,
    pub(super) refresh_at: u64,
    /// Whether another sign-in, with the user's consent, may yield the refresh token that this grant lacks.
    #[serde(skip)]
    pub(super) needs_consent: bool,
}

impl Grant {
    fn new(claims: Value, frontend: Frontend, now: u64) -> Self {
        let refresh_at = (now + REFRESH_SECONDS).min(time(&claims, "exp").saturating_sub(SKEW_SECONDS));
        Self {
            claims,
            frontend,
            id_token: None,
            refresh_token: None,
            inherited_token: None,
            history: RefreshHistory::Untried,
            bearer: None,
            confirmed_at: now,
            refresh_at,
            needs_consent: false,
        }
    }

    /// Returns the time at which the grant expires, or `None` if it has a refresh token.
    pub(super) fn ends_at(&self) -> Option<u64> {
        self.refresh_token.is_none().then(|| time(&self.claims, "exp"))
    }

    /// Records a failed refresh. Returns whether that changes the grant.
    pub(super) fn note_failed_refresh(&mut self) -> bool {
        let is_first = self.history == RefreshHistory::Untried;
        if is_first {
            self.history = RefreshHistory::NeverWorked;
        }
        is_first
    }

    /// Returns the time at which the ID token expires, if every refresh has failed.
    pub(super) fn unrefreshed_until(&self) -> Option<u64> {
        (self.history == RefreshHistory::NeverWorked).then(|| time(&self.claims, "exp"))
    }

    pub(super) fn has_user_and_client_of(&self, other: &Self) -> bool {
        ["iss", "sub", "aud"].iter().all(|claim| self.claims.get(claim) == other.claims.get(claim))
    }

    /// Takes the claims of a newer grant for the same user and client, unless the provider has confirmed them earlier.
    pub(super) fn follow(&mut self, newer: &Self) {
        if newer.confirmed_at >= self.confirmed_at {
            self.claims.clone_from(&newer.claims);
            (self.confirmed_at, self.refresh_at) = (newer.confirmed_at, newer.refresh_at);
        }
        if newer.history == RefreshHistory::HasWorked {
            self.history = RefreshHistory::HasWorked;
        }
    }

    pub(super) fn inherit_token(&mut self, newer: &Self) {
        self.inherited_token = newer.inherited_token.as_ref().or(newer.refresh_token.as_ref()).cloned();
    }
}

impl Provider {
    pub(super) fn new(config: OidcConfig, group_claims: Vec<String>, addresses: Addresses) -> Self {
        Self {
            config,
            group_claims,
            addresses,
            known: Mutex::default(),
            asking: tokio::sync::Mutex::default(),
            dex_client: OnceLock::new(),
            consent: Mutex::default(),
        }
    }

    /// Returns the user identity in a grant, or `None` if the grant is from another issuer or has no subject.
    pub(super) fn identity(&self, Grant { claims, .. }: &Grant) -> Option<Identity> {
        let subject = json::text(claims, &["sub"]);
        if json::text(claims, &["iss"]) != self.config.issuer || subject.is_empty() {
            return None;
        }
        // Ignore an unverified email address, because a user can enter any address in their profile.
        let is_unverified = claims.get("email_verified").is_some_and(|value| *value == false || *value == "false");
        let believed = |claim: &str| claims.get(claim).filter(|_| claim != "email" || !is_unverified);
        let email = believed("email").and_then(Value::as_str).filter(|email| email.contains('@'));
        let groups = self.group_claims.iter().filter_map(|claim| believed(claim)).flat_map(texts);
        // Dex encodes the connector and the user in `sub`, and Argo CD's policies name the plain user ID.
        let alias = Some(json::text(claims, &["federated_claims", "user_id"])).filter(|id| !id.is_empty());
        Some(Identity {
            origin: Origin::Provider,
            subject: subject.to_owned(),
            alias: alias.map(str::to_owned),
            name: email.or(alias).unwrap_or(subject).to_owned(),
            groups: groups.map(str::to_owned).collect(),
        })
    }

    /// Starts an authorization code flow. Returns the provider URL to send the user to, and the state for finishing the
    /// flow. The provider sends the user back to `redirect`.
    /// `is_repeated` is whether the previous attempt needed consent.
    pub(crate) async fn begin(
        &self,
        frontend: Frontend,
        redirect: String,
        is_repeated: bool,
    ) -> Result<(String, Flow), OidcError> {
        let wrong =
            |_| OidcError::Settings("argocd-cm: url must be the hub's address, starting with https://".to_owned());
        let redirect = RedirectUrl::new(redirect).map_err(wrong)?;
        let discovered = self.cached_discovery(DISCOVERY_AGE_MAX).await?;
        let client_id = ClientId::new(self.config.client_of(frontend).to_owned());
        let client = CoreClient::from_provider_metadata(discovered.metadata.clone(), client_id, None)
            .set_redirect_uri(redirect.clone());
        let mut scopes: Vec<&str> = self.config.scopes.iter().map(String::as_str).collect();
        let offers_offline =
            discovered.metadata.scopes_supported().into_iter().flatten().any(|it| it.as_str() == OFFLINE);
        if self.config.adds_offline_access && offers_offline {
            scopes.push(OFFLINE);
        }
        // Google issues a refresh token only together with a consent page.
        let offline = match scopes.contains(&OFFLINE) || self.config.is_google() {
            true => self.consent.lock().unwrap_or_else(PoisonError::into_inner).request(is_repeated),
            false => OfflineRequest::None,
        };
        let (challenge, verifier) = PkceCodeChallenge::new_random_sha256();
        let nonce = || Nonce::new(format!("{NONCE_PREFIX}{}", Nonce::new_random().secret()));
        let mut request = client
            .authorize_url(CoreAuthenticationFlow::AuthorizationCode, CsrfToken::new_random, nonce)
            .add_scopes(scopes.into_iter().filter(|scope| *scope != "openid").map(|scope| Scope::new(scope.to_owned())))
            .set_pkce_challenge(challenge);
        if let Some(claims) = &self.config.claims {
            request = request.add_extra_param("claims", json!({"id_token": claims}).to_string());
        }
        // This is Google's replacement for the scope. Other providers must ignore an unknown parameter.
        if !offers_offline {
            request = request.add_extra_param("access_type", "offline");
        }
        if offline == OfflineRequest::WithConsent {
            request = request.add_extra_param("prompt", "consent");
        }
        if let Some(hint) = &self.config.domain_hint {
            request = request.add_extra_param("domain_hint", hint.as_str());
        }
        let (url, state, nonce) = request.url();
        if !http::is_protected(&url) {
            return Err(OidcError::Unavailable("the provider's authorization_endpoint does not use HTTPS".to_owned()));
        }
        let (state, nonce, verifier) = (state.into_secret(), nonce.secret().clone(), verifier.into_secret());
        Ok((url.into(), Flow { frontend, state, redirect, nonce, verifier, offline }))
    }

    /// Exchanges an authorization code for tokens and verifies the ID token.
    pub(crate) async fn finish(&self, flow: Flow, code: &str, now: u64) -> Result<Grant, OidcError> {
        let discovered = self.cached_discovery(DISCOVERY_AGE_MAX).await?;
        let parameters = [
            ("grant_type", "authorization_code"),
            ("code", code),
            ("redirect_uri", flow.redirect.as_str()),
            ("code_verifier", flow.verifier.as_str()),
        ];
        let tokens = exchange::request_tokens(&self.config, &discovered, flow.frontend, &parameters).await?;
        let id_token = tokens.id.ok_or_else(|| refused("the identity provider returned no ID token"))?;
        let mut claims = self.verify(&id_token, &[self.config.client_of(flow.frontend).to_owned()], now).await?;
        if json::text(&claims, &["nonce"]) != flow.nonce {
            return Err(refused("the nonce of the ID token does not match this sign-in attempt"));
        }
        groups::complete(&self.config, &discovered, tokens.access.as_deref(), &mut claims).await?;
        let refresh_token = tokens.refresh.map(RefreshToken::new);
        let needs_consent =
            self.consent.lock().unwrap_or_else(PoisonError::into_inner).learn(flow.offline, refresh_token.is_some());
        Ok(Grant { id_token: Some(id_token), refresh_token, needs_consent, ..Grant::new(claims, flow.frontend, now) })
    }

    pub(super) async fn refresh(&self, old: &Grant, now: u64) -> Result<Grant, OidcError> {
        let token = old.refresh_token.as_ref().ok_or_else(|| refused("there is no refresh token for this session"))?;
        match (self.refresh_with(token, old, now).await, &old.inherited_token) {
            (Err(OidcError::UnknownRefreshToken), Some(inherited)) => self.refresh_with(inherited, old, now).await,
            (result, _) => result,
        }
    }

    async fn refresh_with(&self, token: &RefreshToken, old: &Grant, now: u64) -> Result<Grant, OidcError> {
        let discovered = self.cached_discovery(DISCOVERY_AGE_MAX).await?;
        let tokens = exchange::refresh_tokens(&self.config, &discovered, old.frontend, token.secret()).await?;
        let mut new = match &tokens.id {
            Some(token) => {
                let audiences = [self.config.client_of(old.frontend).to_owned()];
                Grant::new(self.verify(token, &audiences, now).await?, old.frontend, now)
            }
            None => Grant { confirmed_at: now, refresh_at: now + REFRESH_SECONDS, ..old.clone() },
        };
        if new.claims.get("sub") != old.claims.get("sub") {
            return Err(refused("the refreshed ID token belongs to a different user"));
        }
        match groups::complete(&self.config, &discovered, tokens.access.as_deref(), &mut new.claims).await {
            Ok(()) => {}
            Err(error @ OidcError::Refused(_)) => return Err(error),
            // The provider may have used up the old refresh token, so keep the new one without confirming the user.
            Err(error) => {
                tracing::warn!(%error, "failed to refresh the groups of a session");
                new = old.clone();
            }
        }
        let refresh_token = Some(tokens.refresh.map_or_else(|| token.clone(), RefreshToken::new));
        let history = RefreshHistory::HasWorked;
        Ok(Grant { id_token: old.id_token.clone(), refresh_token, inherited_token: None, history, ..new })
    }

    /// Sends a client's request to the Dex server.
    pub(crate) async fn send_to_dex(&self, request: HttpRequest) -> Result<HttpResponse, OidcError> {
        let client = self.dex_client.get_or_init(|| Http::new(&self.config, self.addresses.clone()));
        client.as_ref().map_err(Clone::clone)?.send(request).await.map_err(|error| unavailable(&error))
    }

    /// Verifies an ID token that a client obtained directly from the provider and uses as a bearer token.
    pub(crate) async fn accept(&self, token: &str, now: u64) -> Result<Grant, OidcError> {
        let claims = self.verify(token, &self.config.audiences, now).await?;
        // A session's ID token appears in the sign-out URL, and so in the browser history. It must not work as a
        // credential.
        if json::text(&claims, &["nonce"]).starts_with(NONCE_PREFIX) {
            return Err(refused(
                "this ID token was issued for a browser or CLI login to Windlass, and cannot be used \
                 as a bearer token",
            ));
        }
        let signed = token.rsplit_once('.').map_or(token, |(signed, _)| signed);
        let user = ["iss", "sub"].map(|claim| json::text(&claims, &[claim]));
        let bearer = Some(BearerIdToken::new(signed, user, time(&claims, "iat"), time(&claims, "exp")));
        Ok(Grant { bearer, ..Grant::new(claims, Frontend::Web, now) })
    }

    /// Returns the URL at which a browser ends its session with the identity provider, if there is one. `home` is the
    /// URL of the web UI.
    pub(crate) async fn logout_url(&self, grant: &Grant, home: &str) -> Option<String> {
        let token = grant.id_token.as_ref()?;
        if let Some(url) = &self.config.logout_url {
            return Some(url.replace("{{token}}", token).replace("{{logoutRedirectURL}}", &percent::encode(home)));
        }
        let discovered = self.cached_discovery(DISCOVERY_AGE_MAX).await.ok()?;
        let mut url = discovered.metadata.additional_metadata().end_session_endpoint.as_ref()?.url().clone();
        url.query_pairs_mut().extend_pairs(self.config.logout_parameters(grant.frontend, token, home));
        http::is_protected(&url).then(|| url.into())
    }

    /// Verifies that an ID token is signed by the provider, currently valid and issued for one of `audiences`. Returns
    /// its claims.
    async fn verify(&self, text: &str, audiences: &[String], now: u64) -> Result<Value, OidcError> {
        let token = Jwt::parse(text).ok_or_else(|| refused("the token is not a well-formed ID token"))?;
        let claims = &token.claims;
        if !claims.get("aud").into_iter().flat_map(texts).any(|one| audiences.iter().any(|ours| ours == one)) {
            return Err(refused("the audience (aud) of the ID token is not an allowed audience"));
        }
        if json::text(claims, &["iss"]) != self.config.issuer {
            return Err(refused("the issuer (iss) of the ID token is not the configured issuer"));
        }
        if time(claims, "nbf") > now + SKEW_SECONDS || time(claims, "exp") <= now {
            return Err(refused(
                "the ID token has expired or is not valid yet: check the clocks of the hub and the identity provider",
            ));
        }
        // The second attempt is for a provider that has rotated its signing key.
        for age_max in [DISCOVERY_AGE_MAX, DISCOVERY_PAUSE] {
            if self.cached_discovery(age_max).await?.has_signed(&token) {
                return Ok(token.claims);
            }
        }
        Err(refused("the token is not an ID token that is signed with a key of the identity provider"))
    }

    /// Returns the provider's endpoints and keys, and fetches them again if they are older than `age_max`. If the
    /// provider is unreachable, the cached ones are returned.
    async fn cached_discovery(&self, age_max: Duration) -> Result<Arc<ProviderDiscovery>, OidcError> {
        let known = || self.known.lock().unwrap_or_else(PoisonError::into_inner).clone();
        let fresh = || known().filter(|known| known.at.elapsed() < age_max);
        if let Some(fresh) = fresh() {
            return Ok(fresh);
        }
        let mut failed = self.asking.lock().await;
        if let Some(fresh) = fresh() {
            return Ok(fresh);
        }
        if let Some((_, error)) = failed.as_ref().filter(|(at, _)| at.elapsed() < DISCOVERY_PAUSE) {
            return known().ok_or_else(|| error.clone());
        }
        match self.discover().await.map(Arc::new) {
            Ok(found) => Ok(Arc::clone(self.known.lock().unwrap_or_else(PoisonError::into_inner).insert(found))),
            Err(error) => {
                tracing::warn!(%error, issuer = self.config.issuer, "OIDC discovery failed");
                *failed = Some((Instant::now(), error.clone()));
                known().ok_or(error)
            }
        }
    }

    async fn discover(&self) -> Result<ProviderDiscovery, OidcError> {
        let http = Http::new(&self.config, self.addresses.clone())?;
        let issuer = IssuerUrl::new(self.config.issuer.clone()).map_err(|error| unavailable(&error))?;
        let metadata = ProviderMetadataWithLogout::discover_async(issuer, &http).await;
        Ok(ProviderDiscovery { at: Instant::now(), metadata: metadata.map_err(|error| unavailable(&error))?, http })
    }
}

impl ProviderDiscovery {
    /// Returns whether a token is signed with one of the provider's keys. Claims are not parsed into types, because
    /// providers deviate from the standard in claims that the hub does not use.
    fn has_signed(&self, token: &Jwt<'_>) -> bool {
        let algorithm = token.header.get("alg").and_then(|name| Algorithm::deserialize(name).ok());
        let Some(algorithm) = algorithm.filter(|algorithm| ALGORITHMS.contains(algorithm)) else { return false };
        // Access tokens and logout tokens have the same signer, and are marked by their type.
        let kind = json::text(&token.header, &["typ"]).to_ascii_lowercase();
        let is_plain = ["", "jwt", "jose"].contains(&kind.trim_start_matches("application/"));
        let is_named = |id: Option<&str>| token.key_id().is_empty() || id == Some(token.key_id());
        let mut keys = self.metadata.jwks().keys().iter().filter(|key| is_named(key.key_id().map(|id| id.as_str())));
        is_plain
            && token.header.get("crit").is_none()
            && keys.any(|key| key.verify_signature(&algorithm, token.signed.as_bytes(), &token.signature).is_ok())
    }
}

fn refused(why: &str) -> OidcError {
    OidcError::Refused(why.to_owned())
}

/// Returns the strings of a claim that is either one string or a list of strings.
fn texts(claim: &Value) -> impl Iterator<Item = &str> {
    claim.as_array().map_or_else(|| std::slice::from_ref(claim), Vec::as_slice).iter().filter_map(Value::as_str)
}

/// Returns a time claim as Unix seconds, or zero if the claim is missing.
fn time(claims: &Value, claim: &str) -> u64 {
    let seconds = claims.get(claim).and_then(Value::as_f64).unwrap_or_default();
    Duration::try_from_secs_f64(seconds.max(0.0)).map_or(u64::MAX, |time| time.as_secs())
}
