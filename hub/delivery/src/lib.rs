//! Sends notifications over HTTP and SMTP.
//!
//! `windlass-notify` decides which requests deliver a message and what their responses mean. This crate sends those
//! requests within limits on time, size and addresses. It has no queue, and it stores nothing but connections and
//! GitHub's installation tokens.

mod http;
mod smtp;
#[cfg(test)]
mod tests;

use std::{
    collections::BTreeMap,
    fmt,
    sync::{Mutex, MutexGuard, PoisonError},
    time::Duration,
};

use tokio::time::{Instant, sleep, timeout_at};
use windlass_formats::time::Millis;
use windlass_notify::services::{
    self, Delivery, Failure, HttpOptions, Mail, MailServer, Outcome, Request, Response, RetryPolicy, ServiceKind,
    Transport,
};
pub use windlass_outgoing::Addresses;
use windlass_outgoing::github_app;
use windlass_transport::clock::system_time;

/// The time limit of one call of [`Sender::send`], including all requests and immediate retries.
pub const SEND_TIME_MAX: Duration = Duration::from_secs(60);
/// The time limit for opening a connection.
const CONNECT_TIME_MAX: Duration = Duration::from_secs(10);
/// How long an installation token is reused. GitHub's tokens expire after an hour.
const TOKEN_TTL: Duration = Duration::from_secs(45 * 60);
/// The maximum number of cached tokens.
const TOKENS_MAX: usize = 1000;

/// The PEM certificates that are trusted for each host name, in addition to the system's: the data of
/// `argocd-tls-certs-cm`.
pub type Certificates = BTreeMap<String, String>;

/// Sends messages to notification services. One sender serves any number of concurrent deliveries.
pub struct Sender {
    addresses: Addresses,
    clients: http::Clients,
    /// The cached tokens, each with the time at which it was issued.
    tokens: Mutex<BTreeMap<String, (Instant, String)>>,
}

impl fmt::Debug for Sender {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Sender").field("addresses", &self.addresses).finish_non_exhaustive()
    }
}

impl Sender {
    /// Returns a sender that connects only to the allowed `addresses`.
    #[must_use]
    pub fn new(addresses: Addresses) -> Self {
        windlass_transport::install_crypto_provider();
        Self { clients: http::Clients::new(addresses.clone()), addresses, tokens: Mutex::default() }
    }

    /// Sends one message to one destination. It makes a single attempt, unless the service's settings specify retries.
    pub async fn send(&self, delivery: &Delivery<'_>, certificates: &Certificates) -> Outcome {
        self.send_by_policy(delivery, certificates, delivery.service.retry_policy()).await
    }

    /// Like [`Self::send`], but with Argo CD's immediate retries, for callers that do not try again later.
    pub async fn send_with_retries(&self, delivery: &Delivery<'_>, certificates: &Certificates) -> Outcome {
        let policy = delivery.service.retry_policy().unwrap_or(RetryPolicy::DEFAULT);
        self.send_by_policy(delivery, certificates, Some(policy)).await
    }

    async fn send_by_policy(
        &self,
        delivery: &Delivery<'_>,
        certificates: &Certificates,
        policy: Option<RetryPolicy>,
    ) -> Outcome {
        let deadline = Instant::now() + SEND_TIME_MAX;
        let mut retried = 0;
        loop {
            let options = delivery.service.http_options();
            let mut attempt = Attempt { sender: self, certificates, options, last_status: None };
            let Ok(outcome) = timeout_at(deadline, Box::pin(services::deliver(delivery, &mut attempt))).await else {
                let reason = format!("the delivery did not finish within {} s", SEND_TIME_MAX.as_secs());
                return Outcome::Retry { reason, retry_after: None };
            };
            let Outcome::Retry { retry_after, .. } = &outcome else { return outcome };
            let policy = policy.filter(|_| is_retried_immediately(delivery.service.kind(), attempt.last_status));
            match policy.and_then(|policy| policy.wait(retried, *retry_after)) {
                Some(wait) if wait < deadline.saturating_duration_since(Instant::now()) => sleep(wait).await,
                _ => return outcome,
            }
            retried += 1;
        }
    }

    fn fresh_tokens(&self) -> MutexGuard<'_, BTreeMap<String, (Instant, String)>> {
        let mut tokens = self.tokens.lock().unwrap_or_else(PoisonError::into_inner);
        tokens.retain(|_, (issued, _)| issued.elapsed() < TOKEN_TTL);
        tokens
    }
}

/// Returns whether Argo CD repeats a failed request immediately. `status` is `None` if there was no response.
fn is_retried_immediately(kind: ServiceKind, status: Option<u16>) -> bool {
    match kind {
        ServiceKind::Webhook | ServiceKind::Opsgenie => matches!(status, None | Some(429 | 500 | 502..)),
        ServiceKind::Slack => status == Some(429),
        _ => false,
    }
}

/// The I/O of one attempt.
struct Attempt<'a> {
    sender: &'a Sender,
    certificates: &'a Certificates,
    options: HttpOptions,
    last_status: Option<u16>,
}

impl Transport for Attempt<'_> {
    async fn request(&mut self, request: Request) -> Result<Response, Failure> {
        let response = self.sender.clients.send(request, self.options, self.certificates).await;
        self.last_status = response.as_ref().ok().map(|response| response.status);
        response
    }

    async fn send_mail(&mut self, server: &MailServer, mail: &Mail) -> Result<(), Failure> {
        Box::pin(smtp::send(server, mail, &self.sender.addresses, self.certificates)).await
    }

    fn now(&self) -> Millis {
        system_time()
    }

    fn authorize_github_app(&self, app_id: &str, private_key: &str) -> Result<String, Failure> {
        let bearer = github_app::bearer(app_id, private_key, self.now());
        bearer.map_err(|error| Failure::permanent(format!("the service's privateKey {error}")))
    }

    fn cached_token(&self, key: &str) -> Option<String> {
        self.sender.fresh_tokens().get(key).map(|(_, token)| token.clone())
    }

    fn cache_token(&mut self, key: &str, token: Option<&str>) {
        let mut tokens = self.sender.fresh_tokens();
        tokens.remove(key);
        if let Some(token) = token.filter(|_| tokens.len() < TOKENS_MAX) {
            tokens.insert(key.to_owned(), (Instant::now(), token.to_owned()));
        }
    }
}

/// Returns the advice for a server whose certificate is signed by an unknown CA.
fn trust_advice(host: &str) -> String {
    format!("if you trust the server's CA, add it with `windlass cert add-tls {host} --from ca.pem`")
}
