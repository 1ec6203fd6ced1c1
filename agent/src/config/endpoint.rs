//! The configuration of an endpoint for checks: its URL, credentials and extra headers.

use std::{collections::BTreeMap, fmt, net::IpAddr, path::PathBuf, time::Duration};

use reqwest::{
    Url,
    header::{AUTHORIZATION, HeaderName, HeaderValue},
};
use serde::Deserialize;
use windlass_transport::outgoing;

/// The default timeout for one request, including connecting and reading the body.
const TIMEOUT_SECONDS: u64 = 10;
/// The longest timeout. A slower result would be stale before the next one arrives.
const TIMEOUT_SECONDS_MAX: u64 = 45;

/// The cloud whose identity authorizes the requests to an endpoint.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum Cloud {
    Aws,
    Gcp,
}

/// A cloud identity with the settings that it needs.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum EndpointIdentity {
    Aws { region: String },
    Gcp,
}

/// The configuration of one endpoint. Files are read for each round of checks, so that rotated credentials take effect.
#[derive(Clone, Default, PartialEq, Eq, Deserialize)]
#[serde(deny_unknown_fields, default)]
pub struct EndpointConfig {
    /// The `http` or `https` URL. Its path prefixes every request, and its query parameters are added to every request.
    pub url: String,
    /// The file with the bearer token.
    pub token_file: Option<PathBuf>,
    /// The user name for Basic authentication.
    pub username: Option<String>,
    /// The file with the password for Basic authentication.
    pub password_file: Option<PathBuf>,
    /// Extra request headers, by name.
    pub headers: BTreeMap<String, String>,
    /// Extra request headers whose values are secret: the file with the value, by header name.
    pub header_files: BTreeMap<String, PathBuf>,
    /// The file with certificates (PEM) to trust in addition to those of the system.
    pub ca_file: Option<PathBuf>,
    /// The cloud identity of the agent. Without other credentials, the host of a managed Prometheus selects it.
    pub identity: Option<Cloud>,
    /// The AWS region, if the host does not contain it.
    pub region: Option<String>,
    /// The timeout for one request.
    pub timeout_seconds: Option<u64>,
}

impl fmt::Debug for EndpointConfig {
    /// Omits the URL's parameters and the header values, which may be credentials.
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let host = Url::parse(&self.url).ok().and_then(|url| url.host_str().map(str::to_owned));
        f.debug_struct("EndpointConfig").field("host", &host).finish_non_exhaustive()
    }
}

/// A mistake in the configuration of an endpoint. No message quotes the URL or a header value, which may contain credentials.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum EndpointConfigError {
    #[error("url is not an HTTP or HTTPS URL; expected a value such as http://prometheus.monitoring:9090")]
    NotHttp,
    #[error("url contains credentials; set username and password_file, or token_file, instead")]
    CredentialsInUrl,
    #[error("url has a fragment (#), which is never sent; remove it")]
    Fragment,
    #[error("url must not contain the parameter `query`, because each rollout check adds its own; remove it")]
    QueryParameter,
    #[error("{0}")]
    ForbiddenHost(String),
    #[error("Basic authentication needs both username and password_file")]
    IncompleteBasicAuth,
    #[error(
        "more than one form of authorization is set; keep only one of token_file, username, identity and the \
         Authorization header"
    )]
    SeveralAuthorizations,
    #[error("identity needs an https URL, because the agent's cloud credentials must be encrypted")]
    IdentityWithoutTls,
    #[error("identity = \"aws\" needs the region of the workspace; set region to a value such as eu-west-1")]
    MissingRegion,
    #[error("region has no effect without identity = \"aws\"; remove it")]
    UnusedRegion,
    #[error("timeout_seconds must be between 1 and {TIMEOUT_SECONDS_MAX}")]
    Timeout,
    #[error("{0:?} is not a valid header name")]
    HeaderName(String),
    #[error("the value of the header {0} has a line break or another control character")]
    HeaderValue(String),
    #[error("the header {0} is set twice; keep one entry in headers or header_files")]
    DuplicateHeader(String),
}

impl EndpointConfig {
    /// Validates the configuration and returns the URL.
    ///
    /// # Errors
    /// The first mistake in the configuration.
    pub fn validate(&self) -> Result<Url, EndpointConfigError> {
        let url = self.parse_url()?;
        if self.username.is_some() != self.password_file.is_some() {
            return Err(EndpointConfigError::IncompleteBasicAuth);
        }
        let mut names: Vec<HeaderName> = Vec::new();
        for written in self.headers.keys().chain(self.header_files.keys()) {
            let name = header_name(written)?;
            if names.contains(&name) {
                return Err(EndpointConfigError::DuplicateHeader(written.clone()));
            }
            names.push(name);
        }
        for (name, value) in &self.headers {
            header_value(name, value)?;
        }
        if self.authorizations() > 1 {
            return Err(EndpointConfigError::SeveralAuthorizations);
        }
        if !(1..=TIMEOUT_SECONDS_MAX).contains(&self.timeout().as_secs()) {
            return Err(EndpointConfigError::Timeout);
        }
        self.cloud_identity()?;
        Ok(url)
    }

    pub(crate) fn timeout(&self) -> Duration {
        Duration::from_secs(self.timeout_seconds.unwrap_or(TIMEOUT_SECONDS))
    }

    /// Returns the cloud identity that authorizes the requests, if any.
    pub(crate) fn cloud_identity(&self) -> Result<Option<EndpointIdentity>, EndpointConfigError> {
        let url = self.parse_url()?;
        let host = url.host_str().unwrap_or_default();
        let host_region = workspace_region(host);
        let cloud = match (self.identity, host_region) {
            (Some(cloud), _) => Some(cloud),
            _ if self.authorizations() > 0 || url.scheme() != "https" => None,
            (None, Some(_)) => Some(Cloud::Aws),
            (None, None) => (host == "monitoring.googleapis.com").then_some(Cloud::Gcp),
        };
        let is_loopback = host.trim_matches(['[', ']']).parse::<IpAddr>().is_ok_and(|address| address.is_loopback());
        match cloud {
            Some(_) if url.scheme() != "https" && !is_loopback => Err(EndpointConfigError::IdentityWithoutTls),
            Some(Cloud::Aws) => match self.region.as_deref().or(host_region).filter(|region| is_region(region)) {
                Some(region) => Ok(Some(EndpointIdentity::Aws { region: region.to_owned() })),
                None => Err(EndpointConfigError::MissingRegion),
            },
            Some(Cloud::Gcp) | None if self.region.is_some() => Err(EndpointConfigError::UnusedRegion),
            Some(Cloud::Gcp) => Ok(Some(EndpointIdentity::Gcp)),
            None => Ok(None),
        }
    }

    /// Returns the number of settings that set the `Authorization` header.
    fn authorizations(&self) -> usize {
        let mut names = self.headers.keys().chain(self.header_files.keys());
        let has_header = names.any(|name| name.eq_ignore_ascii_case(AUTHORIZATION.as_str()));
        let settings = [self.token_file.is_some(), self.username.is_some(), self.identity.is_some(), has_header];
        settings.into_iter().filter(|is_set| *is_set).count()
    }

    fn parse_url(&self) -> Result<Url, EndpointConfigError> {
        let url = Url::parse(&self.url).map_err(|_| EndpointConfigError::NotHttp)?;
        let host = url.host_str().filter(|_| matches!(url.scheme(), "http" | "https"));
        let host = host.ok_or(EndpointConfigError::NotHttp)?;
        if !url.username().is_empty() || url.password().is_some() {
            return Err(EndpointConfigError::CredentialsInUrl);
        }
        if url.fragment().is_some() {
            return Err(EndpointConfigError::Fragment);
        }
        if url.query_pairs().any(|(name, _)| name == "query") {
            return Err(EndpointConfigError::QueryParameter);
        }
        match outgoing::host_refusal(host) {
            Some(reason) => Err(EndpointConfigError::ForbiddenHost(reason)),
            None => Ok(url),
        }
    }
}

/// Returns the region in the host of a workspace of Amazon Managed Service for Prometheus.
fn workspace_region(host: &str) -> Option<&str> {
    let (service, rest) = host.split_once('.')?;
    let (region, domain) = rest.split_once('.')?;
    let is_workspace = matches!(service, "aps-workspaces" | "aps-workspaces-fips")
        && matches!(domain, "amazonaws.com" | "amazonaws.com.cn" | "api.aws");
    (is_workspace && is_region(region)).then_some(region)
}

/// Returns whether `text` has the form of an AWS region. Customers can choose hosts below other labels, such as `s3`.
fn is_region(text: &str) -> bool {
    let area = text.split_once('-').unwrap_or_default().0;
    area.len() >= 2
        && area.bytes().all(|byte| byte.is_ascii_lowercase())
        && text.bytes().all(|byte| byte.is_ascii_alphanumeric() || byte == b'-')
}

pub(crate) fn header_name(name: &str) -> Result<HeaderName, EndpointConfigError> {
    HeaderName::try_from(name).map_err(|_| EndpointConfigError::HeaderName(name.to_owned()))
}

/// Returns the value for the header `name`, marked as sensitive so that it is never logged.
pub(crate) fn header_value(name: &str, value: &str) -> Result<HeaderValue, EndpointConfigError> {
    let mut value = HeaderValue::try_from(value).map_err(|_| EndpointConfigError::HeaderValue(name.to_owned()))?;
    value.set_sensitive(true);
    Ok(value)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn validate(text: &str) -> Result<Url, EndpointConfigError> {
        let config: EndpointConfig = toml::from_str(text).unwrap();
        assert!(!format!("{config:?}").contains("s3cret"), "{config:?}");
        config.validate()
    }

    #[test]
    fn an_endpoint_accepts_parameters_headers_and_basic_authentication() {
        let text = "url = 'https://thanos/prefix?partial_response=false'\nusername = 'u'\npassword_file = '/p'\n\
                    headers = {X-Scope-OrgID = 'shop'}\nheader_files = {X-Api-Key = '/k'}";
        assert_eq!(validate(text).unwrap().query(), Some("partial_response=false"));
    }

    #[test]
    fn the_host_of_a_managed_prometheus_selects_its_identity() {
        let aws = |region: &str| Some(EndpointIdentity::Aws { region: region.to_owned() });
        for (text, expected) in [
            ("url = 'https://aps-workspaces.eu-west-1.amazonaws.com/workspaces/ws-1'", aws("eu-west-1")),
            ("url = 'https://vpce.example'\nidentity = 'aws'\nregion = 'us-east-2'", aws("us-east-2")),
            ("url = 'https://monitoring.googleapis.com/v1/projects/p'", Some(EndpointIdentity::Gcp)),
            ("url = 'https://monitoring.googleapis.com'\ntoken_file = '/t'", None),
            ("url = 'http://monitoring.googleapis.com'", None),
            ("url = 'https://aps-workspaces.s3-eu-west-1.amazonaws.com'", None),
            ("url = 'https://aps-workspaces.eu-west-1.amazonaws.com.example'", None),
        ] {
            assert_eq!(toml::from_str::<EndpointConfig>(text).unwrap().cloud_identity(), Ok(expected), "{text}");
        }
    }

    #[test]
    fn errors_name_the_mistake_and_omit_secrets() {
        for (text, expected) in [
            ("url = 'prometheus:9090?key=s3cret'", "not an HTTP or HTTPS URL"),
            ("url = 'file:///s3cret'", "not an HTTP or HTTPS URL"),
            ("token_file = '/t'", "not an HTTP or HTTPS URL"),
            ("url = 'http://me:s3cret@prometheus'", "password_file"),
            ("url = 'http://prometheus/#s3cret'", "fragment"),
            ("url = 'http://prometheus/?query=s3cret'", "`query`"),
            ("url = 'http://169.254.169.254/latest'", "not allowed"),
            ("url = 'http://[fe80::1]/'", "not allowed"),
            ("url = 'http://p'\nidentity = 'gcp'", "needs an https URL"),
            ("url = 'https://p'\nidentity = 'gcp'\ntoken_file = '/t'", "more than one"),
            ("url = 'https://p'\nidentity = 'aws'", "set region"),
            ("url = 'https://p'\nregion = 'eu-west-1'", "no effect"),
            ("url = 'http://p'\ntimeout_seconds = 0", "between 1 and 45"),
            ("url = 'http://p'\nusername = 'u'", "both username and password_file"),
            ("url = 'http://p'\ntoken_file = '/t'\nheaders = {authorization = 's3cret'}", "more than one"),
            ("url = 'http://p'\nheaders = {'a b' = 's3cret'}", "not a valid header name"),
            ("url = 'http://p'\nheaders = {a = \"s3cret\\n\"}", "line break"),
            ("url = 'http://p'\nheaders = {a = 's3cret'}\nheader_files = {A = '/k'}", "set twice"),
        ] {
            let error = validate(text).unwrap_err().to_string();
            assert!(error.contains(expected) && !error.contains("s3cret"), "{text}: {error}");
        }
    }
}
