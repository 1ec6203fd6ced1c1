//! The HTTP client for one check endpoint. It limits time and response size, and never connects to cloud metadata
//! addresses.

use std::{path::Path, sync::Arc, time::Duration};

use base64::{Engine as _, engine::general_purpose::STANDARD};
use reqwest::{
    Certificate, Url,
    dns::{Addrs, Name, Resolve, Resolving},
    header::{AUTHORIZATION, HeaderMap},
    redirect::Policy,
};
use windlass_protocol::checks::{CheckDefinition, CheckResult};
use windlass_transport::{outgoing, servers};

use super::{identity::CloudCredentials, prometheus, redaction::Secrets};
use crate::config::endpoint::{EndpointConfig, EndpointConfigError, header_name, header_value};

/// The maximum size of a response body. It allows thousands of Prometheus series.
const BODY_BYTES_MAX: usize = 1 << 20;
/// The maximum size of a credential or certificate file.
const FILE_BYTES_MAX: usize = 1 << 20;

/// An HTTP client for one configured check endpoint.
pub(super) struct Endpoint {
    url: Url,
    client: reqwest::Client,
    timeout: Duration,
    credentials: Option<CloudCredentials>,
    secrets: Secrets,
}

impl Endpoint {
    pub(super) async fn new(config: &EndpointConfig) -> Result<Self, String> {
        let url = config.validate().map_err(|error| error.to_string())?;
        let mut secrets = Secrets::default();
        url.query_pairs().for_each(|(_, value)| secrets.add_setting(&value));
        let headers = read_headers(config, &mut secrets).await?;
        let mut builder = servers::http_client()
            .user_agent("windlass-agent")
            .default_headers(headers)
            .timeout(config.timeout())
            // Redirects and proxies could both bypass the check for forbidden addresses.
            .redirect(Policy::none())
            .no_proxy()
            .dns_resolver(Arc::new(Addresses));
        if let Some(path) = &config.ca_file {
            let roots = Certificate::from_pem_bundle(&read(path).await?);
            builder = builder.tls_certs_merge(
                roots.map_err(|error| format!("invalid certificates in ca_file {}: {error}", path.display()))?,
            );
        }
        let client = builder.build().map_err(describe)?;
        Ok(Self { url, client, timeout: config.timeout(), credentials: None, secrets })
    }

    pub(super) fn with_credentials(self, credentials: CloudCredentials) -> Self {
        Self { credentials: Some(credentials), ..self }
    }

    pub(super) async fn check(&self, question: &CheckDefinition) -> CheckResult {
        self.try_check(question).await.unwrap_or_else(|why| CheckResult::unanswered(&why))
    }

    async fn try_check(&self, question: &CheckDefinition) -> Result<CheckResult, String> {
        let mut url = address(&self.url, question)?;
        let headers = self.credentials.as_ref().map(|credentials| credentials.authorize(&mut url));
        let mut request = self.client.get(url);
        let mut secrets = self.secrets.clone();
        for (name, value) in headers.unwrap_or_default() {
            secrets.add_header(&value);
            request = request.header(name, header_value(name, &value).map_err(|error| error.to_string())?);
        }
        let failed = |error: reqwest::Error| {
            if !error.is_timeout() {
                return describe(error);
            }
            format!("the endpoint did not respond within {} s, its timeout_seconds", self.timeout.as_secs())
        };
        let mut response = request.send().await.map_err(failed)?;
        let status = response.status().as_u16();
        if question.query.is_empty() {
            return Ok(CheckResult::Status(status));
        }
        let mut body = Vec::new();
        while let Some(part) = response.chunk().await.map_err(failed)? {
            if body.len().saturating_add(part.len()) > BODY_BYTES_MAX {
                return Err(format!("the response is larger than the limit of {BODY_BYTES_MAX} bytes"));
            }
            body.extend_from_slice(&part);
        }
        Ok(prometheus::read(status, &body, &secrets))
    }
}

/// Returns the URL for a check. Fails if the check's path would lead outside the endpoint's origin or base path.
fn address(endpoint: &Url, question: &CheckDefinition) -> Result<Url, String> {
    let mut base = endpoint.clone();
    base.set_query(None);
    let base = base.as_str().trim_end_matches('/');
    let path = if question.query.is_empty() { question.path.as_str() } else { "/api/v1/query" };
    let mut url =
        Url::parse(&format!("{base}{path}")).map_err(|error| format!("invalid check path {path:?}: {error}"))?;
    let own = endpoint.path().trim_end_matches('/');
    let is_below = url.path().strip_prefix(own).is_some_and(|rest| rest.starts_with('/'));
    if url.origin() != endpoint.origin() || !is_below {
        return Err(format!("the rollout check path {path:?} points outside the endpoint's URL"));
    }
    // A policy must not override a parameter of the endpoint, such as its tenant.
    if let Some((name, _)) = url.query_pairs().find(|(name, _)| endpoint.query_pairs().any(|(own, _)| own == *name)) {
        return Err(format!(
            "the rollout check path {path:?} sets the query parameter {name}, which the endpoint already sets"
        ));
    }
    if endpoint.query().is_some() {
        url.query_pairs_mut().extend_pairs(endpoint.query_pairs());
    }
    if !question.query.is_empty() {
        url.query_pairs_mut().append_pair("query", &question.query);
    }
    Ok(url)
}

/// Returns the configured headers, including the authorization, and adds their credentials to `secrets`.
async fn read_headers(config: &EndpointConfig, secrets: &mut Secrets) -> Result<HeaderMap, String> {
    let mut values: Vec<(String, String)> = config.headers.clone().into_iter().collect();
    config.headers.values().for_each(|value| secrets.add_setting(value));
    for (name, path) in &config.header_files {
        let value = read_line(path).await?;
        secrets.add_header(&value);
        values.push((name.clone(), value));
    }
    if let Some(path) = &config.token_file {
        let token = read_line(path).await?;
        secrets.add(&token);
        values.push((AUTHORIZATION.to_string(), format!("Bearer {}", token.trim())));
    }
    if let (Some(username), Some(path)) = (&config.username, &config.password_file) {
        let password = read_line(path).await?;
        let credentials = STANDARD.encode(format!("{username}:{password}"));
        secrets.add(&password);
        secrets.add(&credentials);
        values.push((AUTHORIZATION.to_string(), format!("Basic {credentials}")));
    }
    let headers = values.iter().map(|(name, value)| Ok((header_name(name)?, header_value(name, value)?)));
    headers.collect::<Result<HeaderMap, EndpointConfigError>>().map_err(|error| error.to_string())
}

/// Returns the content of a secret file without its final line break.
async fn read_line(path: &Path) -> Result<String, String> {
    let secret = path.to_owned();
    drop(tokio::task::spawn_blocking(move || windlass_transport::secret_files::protect(&secret)).await);
    let text = String::from_utf8(read(path).await?).map_err(|_| format!("{} is not UTF-8", path.display()))?;
    Ok(text.trim_end_matches(['\r', '\n']).to_owned())
}

async fn read(path: &Path) -> Result<Vec<u8>, String> {
    let content = tokio::fs::read(path).await.map_err(|error| format!("cannot read {}: {error}", path.display()))?;
    if content.len() > FILE_BYTES_MAX {
        return Err(format!("{} is larger than the limit of {FILE_BYTES_MAX} bytes", path.display()));
    }
    Ok(content)
}

/// Returns the innermost cause, never the URL: its parameters may be credentials.
fn describe(error: reqwest::Error) -> String {
    let error = error.without_url();
    let mut cause: &dyn std::error::Error = &error;
    while let Some(source) = cause.source() {
        cause = source;
    }
    cause.to_string()
}

/// A DNS resolver that uses the system resolver and drops forbidden addresses, such as those of cloud metadata
/// services.
struct Addresses;

impl Resolve for Addresses {
    fn resolve(&self, name: Name) -> Resolving {
        Box::pin(async move {
            let found: Vec<_> = tokio::net::lookup_host((name.as_str(), 0)).await?.collect();
            let refusal = found.iter().find_map(|address| outgoing::refusal(address.ip()));
            let usable: Vec<_> = found.into_iter().filter(|it| outgoing::refusal(it.ip()).is_none()).collect();
            match refusal {
                Some(why) if usable.is_empty() => Err(format!("{}: {why}", name.as_str()).into()),
                _ => Ok(Box::new(usable.into_iter()) as Addrs),
            }
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn check_urls_stay_within_their_endpoint() {
        let at = |endpoint: &str, path: &str| {
            let question = CheckDefinition { path: path.to_owned(), ..CheckDefinition::default() };
            address(&Url::parse(endpoint).unwrap(), &question).map(String::from)
        };
        assert_eq!(at("http://shop", "/healthz?full=1").unwrap(), "http://shop/healthz?full=1");
        assert_eq!(at("http://shop/api/", "/healthz").unwrap(), "http://shop/api/healthz");
        assert_eq!(at("http://shop/api?tenant=a", "/ok?full=1").unwrap(), "http://shop/api/ok?full=1&tenant=a");
        assert!(at("http://shop?tenant=a", "/ok?tenant=b").unwrap_err().contains("already sets"));
        assert_eq!(at("http://shop", "//other/x").unwrap(), "http://shop//other/x");
        for path in ["/../admin", "/%2e%2e/admin", "@other/", ":81/x", "x"] {
            assert!(at("http://shop/api", path).unwrap_err().contains("outside the endpoint"), "{path}");
        }
        let question = CheckDefinition { query: "sum(rate(a[5m])) / 2".to_owned(), ..CheckDefinition::default() };
        let url = address(&Url::parse("http://p:9090/prefix").unwrap(), &question).unwrap();
        assert_eq!(url.path(), "/prefix/api/v1/query");
        assert_eq!(url.query_pairs().next().unwrap().1, "sum(rate(a[5m])) / 2");
    }
}
