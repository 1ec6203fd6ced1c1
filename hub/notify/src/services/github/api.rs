//! Requests to one repository in GitHub's REST API, with the token of an app's installation.

use serde_json::Value;

use super::GithubApp;
use crate::services::exchange::{EXTRA_WRITE, Failure, Request, Transport};

/// An authenticated client for one repository.
pub(super) struct Api<'a, T> {
    transport: &'a mut T,
    app: &'a GithubApp,
    repository_url: String,
    token: String,
}

impl<'a, T: Transport> Api<'a, T> {
    /// Returns a client for `repository`, which is `OWNER/NAME`.
    pub(super) async fn authenticate(
        app: &'a GithubApp,
        repository: String,
        transport: &'a mut T,
    ) -> Result<Self, Failure> {
        let token = transport.github_token(app).await?;
        Ok(Self { transport, app, repository_url: format!("{}/repos/{repository}", app.api_url), token })
    }

    pub(super) fn has_delivered(&mut self, part: &str) -> bool {
        self.transport.delivered_parts().contains(part)
    }

    /// Returns the ID of the object that an earlier attempt has created for one part of a message.
    pub(super) fn created(&mut self, part: &str) -> Option<u64> {
        let parts = self.transport.delivered_parts();
        parts.iter().find_map(|it| it.strip_prefix(part)?.strip_prefix('#')?.parse().ok())
    }

    /// Records that an object is about to be created, which can succeed without a response.
    pub(super) fn note_attempt(&mut self, name: &str) {
        self.transport.delivered_parts().insert(name.to_owned());
    }

    /// Records requests that count as one more write than the message usually needs.
    pub(super) fn note_extra_write(&mut self) {
        let parts = self.transport.delivered_parts();
        let entry = format!("{EXTRA_WRITE}{}", parts.len());
        parts.insert(entry);
    }

    pub(super) fn note_delivered(&mut self, part: &str) {
        self.transport.delivered_parts().insert(part.to_owned());
    }

    pub(super) fn note_created(&mut self, part: &str, id: u64) {
        self.transport.delivered_parts().insert(format!("{part}#{id}"));
    }

    /// Sends the request that completes one part of a message, unless an earlier attempt has done so.
    pub(super) async fn deliver(&mut self, part: &str, method: &str, path: &str, body: &Value) -> Result<(), Failure> {
        if !self.has_delivered(part) {
            self.write(method, path, body).await?;
            self.note_delivered(part);
        }
        Ok(())
    }

    pub(super) async fn read(&mut self, path: &str) -> Result<Value, Failure> {
        self.call(Request::new("GET", format!("{}/{path}", self.repository_url), String::new())).await
    }

    pub(super) async fn list(&mut self, path: &str) -> Result<Vec<Value>, Failure> {
        match self.read(path).await? {
            Value::Array(items) => Ok(items),
            _ => Err(Failure::permanent("GitHub's response is not a list; check enterpriseBaseURL")),
        }
    }

    pub(super) async fn write(&mut self, method: &str, path: &str, body: &Value) -> Result<Value, Failure> {
        self.call(Request::json(method, format!("{}/{path}", self.repository_url), body)).await
    }

    async fn call(&mut self, request: Request) -> Result<Value, Failure> {
        let response = self.transport.request(request.header("authorization", format!("token {}", self.token))).await?;
        if response.status == 401 {
            self.transport.forget_github_token(self.app);
            return Err(Failure::temporary("GitHub no longer accepts the installation token"));
        }
        // GitHub's own 404 concerns one repository, and its retries would delay the messages about all others.
        if response.status == 404 && response.json().get("message").is_some() {
            let reason = response.describe("GitHub");
            return Err(Failure::permanent(format!("{reason}; check that the app is installed for the repository")));
        }
        response.success("GitHub")
    }
}
