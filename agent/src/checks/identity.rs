//! Authorizes the requests of checks with the agent's cloud identity, for Amazon's and Google's managed Prometheus.

use std::time::Duration;

use reqwest::{Method, Url};
use tokio::time::Instant;
use windlass_formats::json;
use windlass_outgoing::{
    Cause, Client, Failure, Purpose,
    aws::{self, AccessKey, Environment, SignedRequest, Source, Sts},
    gcp,
};
use windlass_transport::clock::system_time;

use crate::config::endpoint::EndpointIdentity;

/// The longest reuse of credentials. Both clouds replace theirs about five minutes before they expire.
const REUSE_TIME_MAX: Duration = Duration::from_secs(120);
/// The signing name of Amazon Managed Service for Prometheus.
const AWS_SERVICE: &str = "aps";

/// The credentials that a cloud has issued to the agent.
#[derive(Clone)]
pub(super) enum CloudCredentials {
    Aws { key: AccessKey, region: String },
    Gcp { token: String },
}

impl CloudCredentials {
    /// Returns the headers that authorize a GET request. For a signature, it also normalizes the query of `url`.
    pub(super) fn authorize(&self, url: &mut Url) -> Vec<(&'static str, String)> {
        match self {
            Self::Aws { key, region } => {
                let query = aws::canonical_query(url);
                url.set_query((!query.is_empty()).then_some(query.as_str()));
                let (service, method) = (AWS_SERVICE, &Method::GET);
                key.sign(&SignedRequest { region, service, method, url, headers: &[], body: "" }, system_time())
            }
            Self::Gcp { token } => vec![("authorization", format!("Bearer {token}"))],
        }
    }
}

/// The credentials of each identity, with the end of their reuse.
#[derive(Default)]
pub(super) struct CredentialCache(Vec<(EndpointIdentity, Instant, CloudCredentials)>);

impl CredentialCache {
    pub(super) async fn get(
        &mut self,
        identity: &EndpointIdentity,
        environment: Environment<'_>,
    ) -> Result<CloudCredentials, Failure> {
        let now = Instant::now();
        self.0.retain(|(_, end, _)| *end > now);
        if let Some((_, _, credentials)) = self.0.iter().find(|(known, ..)| known == identity) {
            return Ok(credentials.clone());
        }
        let (credentials, reuse) = Box::pin(fetch(identity, environment)).await?;
        self.0.push((identity.clone(), now + reuse, credentials.clone()));
        Ok(credentials)
    }
}

/// Returns new credentials, and the time for which they can be reused.
async fn fetch(
    identity: &EndpointIdentity,
    environment: Environment<'_>,
) -> Result<(CloudCredentials, Duration), Failure> {
    match identity {
        EndpointIdentity::Aws { region } => {
            let source = Source::configured(environment)?.map_or_else(|| Source::instance(environment), Ok)?;
            let client = Client::new(Purpose::Operator);
            let sts = Sts { client, url: aws::sts_url(region), session_name: "windlass-agent" };
            let key = source.fetch(environment, &sts).await.map_err(|error| error.of_service(source.description()))?;
            Ok((CloudCredentials::Aws { key, region: region.clone() }, REUSE_TIME_MAX))
        }
        EndpointIdentity::Gcp => {
            let response = gcp::metadata_token(environment).await?;
            let token = json::text(&response, &["access_token"]).to_owned();
            if token.is_empty() {
                return Err(Failure::new(Cause::Malformed, "Google's metadata server returned no access_token"));
            }
            let seconds = response.get("expires_in").and_then(serde_json::Value::as_u64).unwrap_or_default();
            Ok((CloudCredentials::Gcp { token }, Duration::from_secs(seconds / 2).min(REUSE_TIME_MAX)))
        }
    }
}
