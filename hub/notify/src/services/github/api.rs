//! Requests to one repository in GitHub's REST API, with the token of an app's installation.

use serde_json::Value;

use super::Github;
use crate::services::{
    exchange::{Failure, Request, Response, Transport, limit_wait},
    fields::Fields as _,
    message::hash,
};

/// An authenticated client for one repository.
pub(super) struct Api<'a, T> {
    transport: &'a mut T,
    repository_url: String,
    token: String,
    /// The cache key of the token, if the token came from the cache.
    cached_as: Option<String>,
}

impl<'a, T: Transport> Api<'a, T> {
    /// Returns a client for `repository`, which is `OWNER/NAME`. Requests a token unless one is cached.
    pub(super) async fn authenticate(app: &Github, repository: String, transport: &'a mut T) -> Result<Self, Failure> {
        let Github { api_url, app_id, installation_id, private_key } = app;
        let repository_url = format!("{api_url}/repos/{repository}");
        // The private key is part of the cache key, so that knowing an app's IDs is not enough to use its token.
        let key = hash(&format!("{api_url:?} {app_id} {installation_id} {private_key}"));
        if let Some(token) = transport.cached_token(&key) {
            return Ok(Self { transport, repository_url, token, cached_as: Some(key) });
        }
        let url = format!("{api_url}/app/installations/{installation_id}/access_tokens");
        // An empty JSON body, exactly as Argo CD sends it.
        let request = Request::new("POST", url, "null\n".to_owned())
            .header("content-type", "application/json")
            .header("authorization", transport.authorize_github_app(&app_id.to_string(), private_key)?);
        let response = transport.request(request).await?;
        let token = check(&response, transport, "GitHub's token endpoint")?.text("token").to_owned();
        if token.is_empty() {
            return Err(Failure::permanent("GitHub returned no installation token; check enterpriseBaseURL"));
        }
        transport.cache_token(&key, Some(&token));
        Ok(Self { transport, repository_url, token, cached_as: None })
    }

    pub(super) async fn list(&mut self, path: &str) -> Result<Vec<Value>, Failure> {
        match self.call(Request::new("GET", format!("{}/{path}", self.repository_url), String::new())).await? {
            Value::Array(items) => Ok(items),
            _ => Err(Failure::permanent("GitHub's response is not a list; check enterpriseBaseURL")),
        }
    }

    pub(super) async fn write(&mut self, method: &str, path: &str, body: &Value) -> Result<Value, Failure> {
        self.call(Request::json(method, format!("{}/{path}", self.repository_url), body)).await
    }

    async fn call(&mut self, request: Request) -> Result<Value, Failure> {
        let response = self.transport.request(request.header("authorization", format!("token {}", self.token))).await?;
        if let Some(key) = self.cached_as.as_ref().filter(|_| response.status == 401) {
            self.transport.cache_token(key, None);
            return Err(Failure::temporary("GitHub no longer accepts the installation token"));
        }
        check(&response, &*self.transport, "GitHub")
    }
}

/// GitHub reports an exceeded rate limit with HTTP 403 as well as 429.
fn check(response: &Response, transport: &impl Transport, server: &str) -> Result<Value, Failure> {
    let reset = response.header("x-ratelimit-reset").filter(|_| response.header("x-ratelimit-remaining") == Some("0"));
    let reset = reset.and_then(|time| time.parse::<u64>().ok());
    let until_reset = reset.map(|time| limit_wait(time.saturating_sub(transport.now().as_secs())));
    match response.retry_after().or(until_reset) {
        Some(wait) if matches!(response.status, 403 | 429) => {
            Err(Failure::Temporary { reason: response.describe(server), retry_after: Some(wait) })
        }
        _ => response.success(server),
    }
}
