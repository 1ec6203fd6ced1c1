//! The tokens with which a GitHub App reads repositories.

use std::{
    collections::BTreeMap,
    sync::{Mutex, MutexGuard, PoisonError},
    time::{Duration, Instant},
};

use http::{Method, header};
use reqwest::Url;
use serde_json::Value;
use windlass_protocol::{json, percent};

use super::github_app;
use crate::{Credentials, Installation, SourceError, git::fetch::Server, normalize_url};

/// They last an hour, and a fetch that begins with one must be able to end.
const KEPT: Duration = Duration::from_secs(45 * 60);

/// By the digest of the access, the app's key included, and the owner of the repository.
type Key = ([u8; 32], String);

/// Those that were made lately.
#[derive(Debug, Default)]
pub(crate) struct Tokens(Mutex<BTreeMap<Key, (Instant, Credentials)>>);

impl Tokens {
    fn fresh(&self) -> MutexGuard<'_, BTreeMap<Key, (Instant, Credentials)>> {
        let mut tokens = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        tokens.retain(|_, (made, _)| made.elapsed() < KEPT);
        tokens
    }
}

impl Server<'_> {
    /// What is shown to the server over HTTP.
    pub(crate) fn credentials(self) -> Result<Option<Credentials>, SourceError> {
        let (None, Some(installation)) = (&self.remote.credentials, &self.remote.access.installation) else {
            return Ok(self.remote.credentials.clone());
        };
        if let Some((_, known)) = self.client.tokens.fresh().get(&self.token_key()) {
            return Ok(Some(known.clone()));
        }
        let mut id = installation.id.clone();
        if id.is_empty() {
            let url = normalize_url(&self.remote.label);
            let name = url.split_once('/').unwrap_or_default().1;
            let found = self.ask_github(installation, Method::GET, &format!("repos/{name}/installation"))?;
            id = found.get("id").ok_or_else(|| self.strange("GitHub names no installation of the app"))?.to_string();
        }
        let path = format!("app/installations/{}/access_tokens", percent::encode(&id));
        let password = json::text(&self.ask_github(installation, Method::POST, &path)?, &["token"]).to_owned();
        if password.is_empty() {
            return Err(self.strange("GitHub's answer to the app holds no token"));
        }
        let credentials = Credentials::Basic { username: "x-access-token".to_owned(), password };
        self.client.tokens.fresh().insert(self.token_key(), (Instant::now(), credentials.clone()));
        Ok(Some(credentials))
    }

    /// It was refused.
    pub(crate) fn forget_token(self) {
        self.client.tokens.fresh().remove(&self.token_key());
    }

    fn token_key(self) -> Key {
        (self.remote.access.digest(), self.remote.label.rsplit_once('/').unwrap_or_default().0.to_owned())
    }

    fn ask_github(self, installation: &Installation, method: Method, path: &str) -> Result<Value, SourceError> {
        let Installation { app, api, .. } = installation;
        let url = Url::parse(&format!("{}/{path}", api.trim_end_matches('/')));
        let url = url.map_err(|error| self.refused(format!("githubAppEnterpriseBaseUrl: {error}")))?;
        let now = github_app::now();
        let bearer = github_app::bearer(app, now).map_err(|reason| self.refused(reason))?;
        let request = self.request(method, &url)?.header(header::AUTHORIZATION, bearer);
        let response = self.send(request.header(header::ACCEPT, "application/vnd.github+json").body(""))?;
        match response.status() {
            status if status.is_success() => self.json(response),
            status if status.is_server_error() => Err(self.unreachable(format!("GitHub's API answered {status}"))),
            status => Err(self.refused(format!(
                "GitHub gives app {} no token ({status}): check githubAppID, githubAppPrivateKey and where it is installed",
                app.id
            ))),
        }
    }
}
