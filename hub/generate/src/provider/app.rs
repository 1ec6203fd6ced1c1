//! Reads the settings with which the caller obtains the token of a GitHub App for a query.

use std::fmt;

use windlass_model::resource::SecretRef;

use super::{
    Objects, ProviderError, ProviderQuery, SecretChooser,
    service::{ScmProviderKind, Service, segment},
};

/// The credentials of a GitHub App, from an Argo CD repository credentials Secret.
#[derive(Clone, PartialEq, Eq)]
pub struct GithubApp {
    pub id: String,
    /// The RSA private key in PEM format.
    pub private_key: String,
}

impl fmt::Debug for GithubApp {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("GithubApp").field("id", &self.id).finish_non_exhaustive()
    }
}

/// The installation of a GitHub App whose token authorizes every request of a query.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct AppInstallation {
    pub app: GithubApp,
    /// The base URL of GitHub's API.
    pub api: String,
    /// The installation's ID. Without one, the installation of `owner` is used.
    pub id: Option<String>,
    /// The name of the organization or user.
    pub owner: String,
}

impl AppInstallation {
    /// Reads the Secret named `secret`. If `question` has no API URL, it gets the one in the Secret.
    pub(super) fn read(
        question: &mut ProviderQuery,
        secret: &str,
        objects: &dyn Objects,
    ) -> Result<Self, ProviderError> {
        let entry = |key: &str| {
            let reference = SecretRef { secret_name: secret.to_owned(), key: key.to_owned() };
            let value = objects.secret(SecretChooser::ByAdministrator, objects.control_namespace(), &reference)?;
            Ok(value.map(|value| value.trim().to_owned()).filter(|value| !value.is_empty()))
        };
        let required = |key: &str| {
            let missing = || ProviderError::field("github.appSecretName", format!("Secret {secret} has no {key}"));
            entry(key)?.ok_or_else(missing)
        };
        let app = GithubApp { id: required("githubAppID")?, private_key: required("githubAppPrivateKey")? };
        let (api, owner) = match question {
            ProviderQuery::Repositories(spec) => spec.github.as_mut().map(|one| (&mut one.api, &one.organization)),
            ProviderQuery::PullRequests(spec) => spec.github.as_mut().map(|one| (&mut one.api, &one.owner)),
            ProviderQuery::Plugin(..) => None,
        }
        .ok_or(ProviderError::NoProvider)?;
        if api.is_empty() {
            *api = entry("githubAppEnterpriseBaseUrl")?.unwrap_or_default();
        }
        let api = Service::new(ScmProviderKind::Github, api, "github.api", None)?.base;
        let id = entry("githubAppInstallationID")?;
        segment("github.organization", owner)?;
        id.as_deref().map(|id| segment("githubAppInstallationID", id)).transpose()?;
        Ok(Self { app, api, id, owner: owner.clone() })
    }
}
