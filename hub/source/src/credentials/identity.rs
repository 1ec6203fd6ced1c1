//! Obtains registry credentials with the hub's own cloud identity, for Amazon ECR, Google Artifact Registry, Azure
//! Container Registry and Azure Repos.
//!
//! Such a token opens more than one repository. It is therefore sent only to the cloud provider's own hosts over
//! verified TLS, or to a host that the hub's environment lists. No repository Secret can change that, or name the
//! services that issue tokens.
//!
//! A repository can also have a service account of its own. Its token is requested under the address rules for users.

mod aws;
mod azure;
mod gcp;
mod issuer;

use std::{
    collections::BTreeMap,
    fmt,
    sync::{Arc, Mutex, MutexGuard, PoisonError},
    time::Duration,
};

use tokio::time::Instant;
use windlass_model::repository_settings::IDENTITY_FIELDS;
use windlass_outgoing::{Cause, Failure, Method, Purpose, Request, Url};

use super::repository::{Remote, RepositoryLocation};
use crate::{Credentials, ServiceAccount, SourceError, network::http::Client};

/// The variable that lists further hosts that may receive a token, such as private endpoints.
const HOSTS_VARIABLE: &str = "WINDLASS_IDENTITY_HOSTS";
/// The longest time for which credentials are reused. ECR's are valid for twelve hours and ACR's for three.
const REUSE_TIME_MAX: Duration = Duration::from_secs(3600);
/// The maximum number of servers whose credentials are cached.
const CACHED_MAX: usize = 1_000;

/// The cloud provider whose identity the hub uses for a repository.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum CloudIdentity {
    Aws,
    Gcp,
    Azure,
}

impl CloudIdentity {
    pub const ALL: [Self; 3] = [Self::Aws, Self::Gcp, Self::Azure];

    /// Returns the field of a repository Secret that selects this identity.
    #[must_use]
    pub const fn field(self) -> &'static str {
        let [aws, gcp, azure] = IDENTITY_FIELDS;
        match self {
            Self::Aws => aws,
            Self::Gcp => gcp,
            Self::Azure => azure,
        }
    }

    /// Returns whether `host` is one of the provider's registries, or one of its Git servers.
    fn owns(self, host: &str, is_git: bool) -> bool {
        let is_in = |domains: &[&str]| {
            domains
                .iter()
                .filter_map(|domain| host.strip_suffix(*domain))
                .any(|rest| rest.is_empty() || rest.ends_with('.'))
        };
        match self {
            Self::Aws => aws::Endpoints::of_registry(host).is_some(),
            Self::Gcp => is_in(&["pkg.dev", "gcr.io"]),
            Self::Azure if is_git => is_in(&["dev.azure.com", "visualstudio.com"]),
            Self::Azure => is_in(&["azurecr.io", "azurecr.cn", "azurecr.us"]),
        }
    }
}

/// The environment variables that describe the hub's cloud identities. `Debug` omits them, because some are secret.
#[derive(Clone, Default)]
pub struct IdentityEnvironment(Arc<BTreeMap<String, String>>);

impl fmt::Debug for IdentityEnvironment {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("IdentityEnvironment").finish_non_exhaustive()
    }
}

impl IdentityEnvironment {
    /// Returns the variables of this process.
    #[must_use]
    pub fn of_process() -> Self {
        Self::new(
            std::env::vars_os().filter_map(|(name, value)| Some((name.into_string().ok()?, value.into_string().ok()?))),
        )
    }

    #[must_use]
    pub fn new(variables: impl IntoIterator<Item = (String, String)>) -> Self {
        Self(Arc::new(variables.into_iter().filter(|(_, value)| !value.is_empty()).collect()))
    }

    fn get(&self, name: &str) -> Option<&str> {
        self.0.get(name).map(String::as_str)
    }

    /// Checks that a repository with an identity may receive its token, and removes the CA certificates that users
    /// added for one of the provider's hosts.
    pub(crate) fn confine(&self, remote: &mut Remote) -> Result<(), SourceError> {
        let Some(identity) = remote.access.identity else { return Ok(()) };
        let refuse = |reason: &str| SourceError::Unauthorized {
            repository: remote.label.clone(),
            reason: format!("{} cannot be used: {reason}", identity.field()),
        };
        let is_suitable = remote.chart.as_ref().map_or(identity == CloudIdentity::Azure, |chart| chart.is_oci);
        let (RepositoryLocation::Http(url), true) = (&remote.location, is_suitable) else {
            return Err(refuse("it applies only to OCI registries and to Azure Repos over HTTPS"));
        };
        let host = remote.location.host();
        if self
            .get(HOSTS_VARIABLE)
            .unwrap_or_default()
            .split(',')
            .any(|listed| listed.trim().eq_ignore_ascii_case(host))
        {
            return Ok(());
        }
        if !identity.owns(host, remote.chart.is_none()) {
            return Err(refuse(&format!(
                "{host} is not a host of that cloud provider; if it may receive the hub's token, add it to the hub's \
                 environment variable {HOSTS_VARIABLE}"
            )));
        }
        if url.scheme() != "https" || remote.access.tls.is_unverified {
            return Err(refuse("the hub's token needs verified TLS; remove insecure and insecureOCIForceHttp"));
        }
        remote.access.roots = Arc::default();
        remote.access.host_roots = Arc::default();
        Ok(())
    }
}

/// The key of cached credentials: the hash of the repository's settings, the server, and whether they are for Git.
type CacheKey = ([u8; 32], String, bool);
/// Credentials that a token service has issued, with their lifetime if it is known.
type Issued = (Credentials, Option<Duration>);

/// The credentials that the hub's identities have obtained, each with the end of its reuse.
#[derive(Debug)]
pub(crate) struct Identities {
    environment: IdentityEnvironment,
    /// The client for the token services that the environment names.
    client: windlass_outgoing::Client,
    cached: Mutex<BTreeMap<CacheKey, (Instant, Credentials)>>,
}

impl Identities {
    pub(crate) fn new(environment: IdentityEnvironment) -> Self {
        let client = windlass_outgoing::Client::new(Purpose::Operator).for_account("identity");
        Self { environment, client, cached: Mutex::default() }
    }

    /// Removes the credentials of a repository after its server has rejected them.
    pub(crate) fn forget(&self, remote: &Remote) {
        if let Some((key, _)) = cache_key(remote) {
            self.fresh().remove(&key);
        }
    }

    fn fresh(&self) -> MutexGuard<'_, BTreeMap<CacheKey, (Instant, Credentials)>> {
        let mut cached = self.cached.lock().unwrap_or_else(PoisonError::into_inner);
        let now = Instant::now();
        cached.retain(|_, (end, _)| *end > now);
        cached
    }
}

fn cache_key(remote: &Remote) -> Option<(CacheKey, &Url)> {
    let RepositoryLocation::Http(url) = &remote.location else { return None };
    let has_issuer = remote.access.identity.is_some() || remote.access.service_account.is_some();
    has_issuer.then(|| ((remote.access.digest(), url.origin().ascii_serialization(), remote.chart.is_none()), url))
}

/// Returns a request to a token service that a repository Secret names. It must use HTTPS if the repository does.
fn token_request(url: &str, repository: &Url) -> Result<Request, Failure> {
    let request = Request::parse(Method::POST, url)?;
    if ![repository.scheme(), "https"].contains(&request.url().scheme()) {
        return Err(Failure::new(Cause::Settings, "the URL of the token service must use HTTPS"));
    }
    Ok(request)
}

/// Converts the failure of a token service to an error. `settings` names what to check after a refusal.
pub(super) fn token_error(label: &str, failure: &Failure, settings: &str) -> SourceError {
    let (repository, reason) = (label.to_owned(), failure.with_advice(settings));
    if failure.is_transient() {
        SourceError::Unreachable { repository, reason }
    } else {
        SourceError::Unauthorized { repository, reason }
    }
}

impl Client {
    /// Returns the credentials of the repository's cloud identity or service account, or else the repository's own.
    pub(crate) async fn credentials(&self, remote: &Remote) -> Result<Option<Credentials>, SourceError> {
        let Some((key, url)) = cache_key(remote) else { return Ok(remote.credentials.clone()) };
        let known = self.identities.fresh().get(&key).map(|(_, known)| known.clone());
        if known.is_some() {
            return Ok(known);
        }
        let (identities, client, is_git) = (&self.identities, self.of(remote)?, remote.chart.is_none());
        let is_index = remote.chart.as_ref().is_some_and(|chart| !chart.is_oci);
        let (field, issued) = match (remote.access.identity, remote.access.service_account.as_deref()) {
            (Some(identity), _) => {
                let issued = match identity {
                    CloudIdentity::Aws => Box::pin(aws::registry_login(identities, remote.location.host())).await,
                    CloudIdentity::Gcp => Box::pin(gcp::registry_login(&identities.environment)).await,
                    CloudIdentity::Azure if is_git => Box::pin(azure::git_login(identities)).await,
                    CloudIdentity::Azure => Box::pin(azure::registry_login(identities, &client, url)).await,
                };
                (identity.field(), issued)
            }
            (None, Some(ServiceAccount::Google(account))) if !is_index => {
                ("gcpServiceAccountKey", Box::pin(gcp::key_login(&client, account, url, is_git)).await)
            }
            (None, Some(ServiceAccount::Azure(principal))) if is_git => {
                ("azureServicePrincipalClientSecret", Box::pin(azure::principal_login(&client, principal, url)).await)
            }
            (None, _) => return Ok(remote.credentials.clone()),
        };
        let (credentials, lifetime) = issued.map_err(|failure| {
            token_error(&remote.label, &failure.of_service(field), "the identity and its permissions")
        })?;
        // Half of the lifetime leaves time for the operations that start with these credentials.
        let reuse = lifetime.map_or(REUSE_TIME_MAX, |lifetime: Duration| (lifetime / 2).min(REUSE_TIME_MAX));
        let mut cached = self.identities.fresh();
        if cached.len() >= CACHED_MAX {
            cached.pop_first();
        }
        cached.insert(key, (Instant::now() + reuse, credentials.clone()));
        Ok(Some(credentials))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{Chart, Repository};

    #[test]
    fn a_token_goes_only_to_the_providers_hosts_over_verified_tls() {
        let is_allowed = |identity, url: &str, change: fn(&mut Repository)| {
            let mut repository = Repository::new(url);
            repository.chart = url.starts_with("oci://").then(Chart::default);
            repository.access.identity = Some(identity);
            change(&mut repository);
            IdentityEnvironment::default().confine(&mut repository.parse().unwrap()).is_ok()
        };
        for (owner, scheme, host) in [
            (CloudIdentity::Aws, "oci", "123456789012.dkr.ecr.eu-west-1.amazonaws.com"),
            (CloudIdentity::Aws, "oci", "123456789012.dkr-ecr.eu-west-1.on.aws"),
            (CloudIdentity::Gcp, "oci", "europe-docker.pkg.dev"),
            (CloudIdentity::Azure, "oci", "acme.azurecr.io"),
            (CloudIdentity::Azure, "https", "dev.azure.com"),
        ] {
            let url = format!("{scheme}://{host}/a");
            for identity in CloudIdentity::ALL {
                assert_eq!(is_allowed(identity, &url, |_| ()), identity == owner, "{identity:?} {url}");
            }
            assert!(!is_allowed(owner, &url, |repository| repository.access.tls.is_unverified = true));
            for other in [format!("{host}.example.com"), format!("{host}@example.com"), host.replace('.', "-")] {
                assert!(!is_allowed(owner, &format!("{scheme}://{other}/a"), |_| ()), "{other}");
            }
        }
        assert!(!is_allowed(CloudIdentity::Gcp, "oci://notgcr.io/a", |_| ()));
        assert!(!is_allowed(CloudIdentity::Azure, "http://dev.azure.com/a", |_| ()));
        assert!(!is_allowed(CloudIdentity::Aws, "oci://1.dkr.ecr.x.s3.amazonaws.com/a", |_| ()));
    }
}
