//! Requests and caches the installation access tokens with which a GitHub App reads repositories.

use std::{
    collections::BTreeMap,
    sync::{Mutex, MutexGuard, PoisonError},
    time::{Duration, Instant},
};

use http::{Method, header};
use reqwest::Url;
use serde_json::Value;
use windlass_formats::{json, percent};
use windlass_model::repository_url::RepositoryUrl;
use windlass_outgoing::github_app;
use windlass_transport::clock::system_time;

use crate::{Credentials, Installation, SourceError, git::fetch::Server};

/// How long an installation token is reused. Tokens expire after an hour, and the remainder lets a running fetch
/// finish.
const TOKEN_TTL: Duration = Duration::from_secs(45 * 60);

/// The cache key of a token: the hash of the connection settings (including the app's key), and the URL of the
/// repository's owner.
type TokenKey = ([u8; 32], String);

/// A cache of GitHub App installation tokens, each with the time at which it was issued.
#[derive(Debug, Default)]
pub(crate) struct TokenCache(Mutex<BTreeMap<TokenKey, (Instant, Credentials)>>);

impl TokenCache {
    fn fresh(&self) -> MutexGuard<'_, BTreeMap<TokenKey, (Instant, Credentials)>> {
        let mut tokens = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        tokens.retain(|_, (made, _)| made.elapsed() < TOKEN_TTL);
        tokens
    }
}

impl Server<'_> {
    /// Returns the credentials for HTTP requests: those of the hub's cloud identity, the repository's own, or a GitHub
    /// App installation token.
    pub(crate) fn credentials(self) -> Result<Option<Credentials>, SourceError> {
        if self.remote.access.identity.is_some() {
            return self.guard.wait(self.client.credentials(self.remote))?;
        }
        let (None, Some(installation)) = (&self.remote.credentials, &self.remote.access.installation) else {
            return Ok(self.remote.credentials.clone());
        };
        if let Some((_, known)) = self.client.tokens.fresh().get(&self.token_key()) {
            return Ok(Some(known.clone()));
        }
        let mut id = installation.id.clone();
        if id.is_empty() {
            let url = RepositoryUrl::new(&self.remote.label).identity();
            let name = url.split_once('/').unwrap_or_default().1;
            let found = self.call_github(installation, Method::GET, &format!("repos/{name}/installation"))?;
            id = found
                .get("id")
                .ok_or_else(|| self.protocol_error("GitHub's API returned no installation ID for the GitHub App"))?
                .to_string();
        }
        let path = format!("app/installations/{}/access_tokens", percent::encode(&id));
        let password = json::text(&self.call_github(installation, Method::POST, &path)?, &["token"]).to_owned();
        if password.is_empty() {
            return Err(self.protocol_error("GitHub's API returned no installation token for the GitHub App"));
        }
        let credentials = Credentials::Basic { username: "x-access-token".to_owned(), password };
        self.client.tokens.fresh().insert(self.token_key(), (Instant::now(), credentials.clone()));
        Ok(Some(credentials))
    }

    /// Removes the cached installation token after the server has rejected it.
    pub(crate) fn forget_token(self) {
        self.client.identities.forget(self.remote);
        self.client.tokens.fresh().remove(&self.token_key());
    }

    fn token_key(self) -> TokenKey {
        (self.remote.access.digest(), self.remote.label.rsplit_once('/').unwrap_or_default().0.to_owned())
    }

    fn call_github(self, installation: &Installation, method: Method, path: &str) -> Result<Value, SourceError> {
        let Installation { app, api, .. } = installation;
        let url = Url::parse(&format!("{}/{path}", api.trim_end_matches('/')));
        let url =
            url.map_err(|error| self.unauthorized(format!("githubAppEnterpriseBaseUrl is not a valid URL: {error}")))?;
        let now = system_time();
        let bearer = github_app::bearer(&app.id, &app.private_key, now)
            .map_err(|error| self.unauthorized(format!("githubAppPrivateKey {error}")))?;
        let request = self.request(method, &url)?.header(header::AUTHORIZATION, bearer);
        let response = self.send(request.header(header::ACCEPT, "application/vnd.github+json").body(""))?;
        match response.status() {
            status if status.is_success() => self.json(response),
            status if status.is_server_error() => Err(self.unreachable(format!("GitHub's API returned HTTP {status}"))),
            status => Err(self.unauthorized(format!(
                "GitHub refused a token for app {} ({status}); check githubAppID and githubAppPrivateKey, and \
                 that the app is installed for this repository",
                app.id
            ))),
        }
    }
}
