//! Requests to the services that issue tokens. Errors contain the service's error code and message, but no secret.

use std::time::Duration;

use serde_json::Value;
use windlass_formats::json;
use windlass_outgoing::{Cause, Client, Failure, Redirects, Request, TimeLimit};

use super::IdentityEnvironment;

const REQUEST_TIME_MAX: Duration = Duration::from_secs(10);
/// The maximum size of a response. Tokens have a few KiB.
const RESPONSE_BYTES_MAX: u64 = 64 << 10;

impl IdentityEnvironment {
    pub(super) fn require(&self, name: &str) -> Result<&str, Failure> {
        self.get(name).ok_or_else(|| invalid(format!("the hub's environment variable {name} is not set")))
    }
}

/// Returns the JSON of a successful response from `service`.
pub(super) async fn call(client: &Client, service: &str, request: Request) -> Result<Value, Failure> {
    let request = request.redirects(Redirects::Never).time(TimeLimit::Total(REQUEST_TIME_MAX));
    let reply = Box::pin(client.fetch(request, RESPONSE_BYTES_MAX)).await;
    reply.and_then(|reply| reply.json()).map_err(|failure| failure.of_service(service))
}

/// Returns a field of a response that must not be empty.
pub(super) fn field(response: &Value, name: &str) -> Result<String, Failure> {
    match json::text(response, &[name]) {
        "" => Err(Failure::new(Cause::Malformed, format!("the token service's response has no field {name}"))),
        text => Ok(text.to_owned()),
    }
}

pub(super) fn invalid(reason: impl Into<String>) -> Failure {
    Failure::new(Cause::Settings, reason)
}

/// Returns the lifetime of an OAuth token. `expires_in` is a number or a string; without it, the token is not reused.
pub(super) fn lifetime(response: &Value) -> Duration {
    let seconds = response.get("expires_in").and_then(|value| value.as_u64().or_else(|| value.as_str()?.parse().ok()));
    Duration::from_secs(seconds.unwrap_or_default())
}
