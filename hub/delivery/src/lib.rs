//! Sends notifications over HTTP and SMTP.
//!
//! `windlass-notify` decides which requests deliver a message and what their responses mean. This crate sends those
//! requests with `windlass-outgoing`. It has no queue, and it stores nothing but connections,
//! GitHub's installation tokens, and the replicas that are unreachable.

mod http;
mod smtp;
#[cfg(test)]
mod tests;

use std::{
    collections::BTreeMap,
    fmt,
    sync::{Arc, Mutex, PoisonError},
    time::Duration,
};

use tokio::time::{Instant, sleep, timeout, timeout_at};
use windlass_formats::{command, time::Millis};
use windlass_notify::services::{
    self, DeliveredParts, Delivery, Failure, GithubApp, Listing, Mail, MailServer, Message, Outcome, Request, Response,
    RetryPolicy, Service, ServiceKind, Transport,
};
pub use windlass_outgoing::{Addresses, PrivateHosts};
use windlass_outgoing::{
    Client, Purpose,
    github::{Installation, InstallationId, Tokens},
};
use windlass_transport::clock::system_time;

/// The time limit of one call of [`Sender::send`], including all requests and immediate retries.
pub const SEND_TIME_MAX: Duration = Duration::from_secs(60);
/// The time limit of one call of [`Sender::list_incidents`], which can need a request for each incident.
const LISTING_TIME_MAX: Duration = Duration::from_secs(600);
/// The time for which a replica that has not responded is skipped.
const UNREACHABLE_TIME: Duration = Duration::from_secs(30);

/// The PEM certificates that are trusted for each host name, in addition to the system's: the data of
/// `argocd-tls-certs-cm`.
pub type Certificates = BTreeMap<String, String>;

/// Sends messages to notification services. One sender serves any number of concurrent deliveries.
#[derive(Clone)]
pub struct Sender {
    addresses: Addresses,
    private_hosts: Option<PrivateHosts>,
    client: Client,
    tokens: Arc<Tokens>,
    /// The replicas that have not responded, each with the time of that failure.
    unreachable: Arc<Mutex<BTreeMap<String, Instant>>>,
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
        Self {
            client: Client::new(Purpose::Tenant(addresses.clone())),
            addresses,
            private_hosts: None,
            tokens: Arc::default(),
            unreachable: Arc::default(),
        }
    }

    /// Returns a sender for a tenant's own services. It shares its connections and tokens with this one.
    #[must_use]
    pub fn limited_to(&self, private_hosts: Option<PrivateHosts>) -> Self {
        Self { addresses: self.addresses.limited_to(private_hosts.as_ref()), private_hosts, ..self.clone() }
    }

    /// Sends one message to one destination. It makes a single attempt, unless the service's settings specify retries.
    pub async fn send(&self, delivery: &Delivery<'_>, certificates: &Certificates) -> Outcome {
        self.resume(delivery, certificates, &mut DeliveredParts::new()).await
    }

    /// Like [`Self::send`], but skips the `parts` that earlier attempts have delivered, and adds those of this one.
    pub async fn resume(
        &self,
        delivery: &Delivery<'_>,
        certificates: &Certificates,
        parts: &mut DeliveredParts,
    ) -> Outcome {
        let attempt = Attempt::new(self, delivery.service, certificates, parts);
        attempt.deliver(delivery, delivery.service.retry_policy()).await
    }

    /// Like [`Self::send`], but with Argo CD's immediate retries, for callers that do not try again later.
    pub async fn send_with_retries(&self, delivery: &Delivery<'_>, certificates: &Certificates) -> Outcome {
        let policy = delivery.service.retry_policy().unwrap_or(RetryPolicy::DEFAULT);
        let mut parts = DeliveredParts::new();
        Attempt::new(self, delivery.service, certificates, &mut parts).deliver(delivery, Some(policy)).await
    }

    /// Sends alerts to Alertmanager again. Each has the state that its first delivery has stored.
    pub async fn repeat(
        &self,
        service: &Service,
        alerts: &[(Message, String)],
        certificates: &Certificates,
    ) -> Outcome {
        let mut parts = DeliveredParts::new();
        let mut attempt = Attempt::new(self, service, certificates, &mut parts);
        timeout(SEND_TIME_MAX, Box::pin(services::repeat(service, alerts, &mut attempt)))
            .await
            .unwrap_or_else(|_| timed_out())
    }

    /// Adds the open incidents of a service to `listing`.
    ///
    /// # Errors
    /// Fails if the service may have further incidents.
    pub async fn list_incidents(
        &self,
        service: &Service,
        listing: &mut Listing,
        certificates: &Certificates,
    ) -> Result<(), Failure> {
        let mut parts = DeliveredParts::new();
        let mut attempt = Attempt::new(self, service, certificates, &mut parts);
        let listed =
            timeout(LISTING_TIME_MAX, Box::pin(services::list_incidents(service, listing, &mut attempt))).await;
        let too_slow = || format!("the listing did not finish within {} s", LISTING_TIME_MAX.as_secs());
        listed.unwrap_or_else(|_| Err(Failure::temporary(too_slow())))
    }
}

fn timed_out() -> Outcome {
    let reason = format!("the delivery did not finish within {} s", SEND_TIME_MAX.as_secs());
    Outcome::Retry { reason, retry_after: None }
}

/// The I/O of one attempt and its immediate retries.
struct Attempt<'a> {
    sender: &'a Sender,
    client: Client,
    certificates: &'a Certificates,
    parts: &'a mut DeliveredParts,
    last_status: Option<u16>,
}

impl<'a> Attempt<'a> {
    fn new(
        sender: &'a Sender,
        service: &Service,
        certificates: &'a Certificates,
        parts: &'a mut DeliveredParts,
    ) -> Self {
        let client = http::for_service(sender, service.http_options(), certificates);
        Self { sender, client, certificates, parts, last_status: None }
    }

    async fn deliver(mut self, delivery: &Delivery<'_>, policy: Option<RetryPolicy>) -> Outcome {
        let deadline = Instant::now() + SEND_TIME_MAX;
        let mut retried = 0;
        loop {
            let Ok(outcome) = timeout_at(deadline, Box::pin(services::deliver(delivery, &mut self))).await else {
                return timed_out();
            };
            let Outcome::Retry { retry_after, .. } = &outcome else { return outcome };
            let policy = policy.filter(|_| is_retried_immediately(delivery.service.kind(), self.last_status));
            match policy.and_then(|policy| policy.wait(retried, *retry_after)) {
                Some(wait) if wait < deadline.saturating_duration_since(Instant::now()) => sleep(wait).await,
                _ => return outcome,
            }
            retried += 1;
        }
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

impl Transport for Attempt<'_> {
    async fn request(&mut self, request: Request) -> Result<Response, Failure> {
        let response = Box::pin(http::send(&self.client, request)).await;
        self.last_status = response.as_ref().ok().map(|response| response.status);
        response
    }

    async fn send_mail(&mut self, server: &MailServer, mail: &Mail) -> Result<Vec<(String, Failure)>, Failure> {
        Box::pin(smtp::send(server, mail, &self.sender.addresses, self.certificates)).await
    }

    fn now(&self) -> Millis {
        system_time()
    }

    async fn github_token(&mut self, app: &GithubApp) -> Result<String, Failure> {
        let installation = installation(app);
        // GitHub's limits apply to the installation, whichever service and recipient use it.
        self.client = self.client.for_account(installation.account());
        Box::pin(self.sender.tokens.get(&self.client, &installation)).await.map_err(|error| http::failure(&error))
    }

    fn forget_github_token(&mut self, app: &GithubApp) {
        self.sender.tokens.forget(&installation(app));
    }

    fn delivered_parts(&mut self) -> &mut DeliveredParts {
        self.parts
    }

    fn note_unreachable(&mut self, replica: String) {
        let mut replicas = self.sender.unreachable.lock().unwrap_or_else(PoisonError::into_inner);
        replicas.retain(|_, at| at.elapsed() < UNREACHABLE_TIME);
        replicas.insert(replica, Instant::now());
    }

    fn is_unreachable(&self, replica: &str) -> bool {
        let replicas = self.sender.unreachable.lock().unwrap_or_else(PoisonError::into_inner);
        replicas.get(replica).is_some_and(|at| at.elapsed() < UNREACHABLE_TIME)
    }
}

fn installation(app: &GithubApp) -> Installation<'_> {
    Installation {
        api: &app.api_url,
        app_id: &app.app_id,
        private_key: &app.private_key,
        key_setting: "privateKey",
        id: InstallationId::Known(&app.installation_id),
    }
}

/// Returns the advice for a server whose certificate is signed by an unknown CA.
fn trust_advice(host: &str) -> String {
    format!("if you trust the server's CA, add it with `{}`", command!("windlass cert add-tls {} --from ca.pem", host))
}
