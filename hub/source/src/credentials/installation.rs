//! Selects the credentials for a Git server, which can be the token of a GitHub App's installation.

use windlass_model::repository_url::RepositoryUrl;
use windlass_outgoing::github::{self, InstallationId};

use super::identity::token_error;
use crate::{Credentials, SourceError, git::fetch::Server};

impl Server<'_> {
    /// Returns the credentials for HTTP requests: those of the hub's cloud identity, the repository's own, or a token
    /// of its GitHub App or service account.
    pub(crate) fn credentials(self) -> Result<Option<Credentials>, SourceError> {
        let has_other = self.remote.access.identity.is_some() || self.remote.credentials.is_some();
        let name = RepositoryUrl::new(&self.remote.label).identity();
        let Some(installation) = self.installation(&name).filter(|_| !has_other) else {
            return self.guard.wait(self.client.credentials(self.remote))?;
        };
        let client = self.client.of(self.remote)?;
        let password = self.guard.wait(self.client.tokens.get(&client, &installation))?.map_err(|failure| {
            let settings = "githubAppID and githubAppPrivateKey, and that the app is installed for this repository";
            token_error(&self.remote.label, &failure, settings)
        })?;
        Ok(Some(Credentials::Basic { username: "x-access-token".to_owned(), password }))
    }

    /// Removes the cached token after the server has rejected it.
    pub(crate) fn forget_token(self) {
        self.client.identities.forget(self.remote);
        if let Some(installation) = self.installation(&RepositoryUrl::new(&self.remote.label).identity()) {
            self.client.tokens.forget(&installation);
        }
    }

    /// Returns the repository's GitHub App installation. `name` is the repository's host and path.
    fn installation<'a>(&'a self, name: &'a str) -> Option<github::Installation<'a>> {
        let installation = self.remote.access.installation.as_deref()?;
        Some(github::Installation {
            api: &installation.api,
            app_id: &installation.app.id,
            private_key: &installation.app.private_key,
            key_setting: "githubAppPrivateKey",
            id: match installation.id.as_str() {
                "" => InstallationId::OfRepository(name.split_once('/').unwrap_or_default().1),
                id => InstallationId::Known(id),
            },
        })
    }
}
