//! The problems with its cluster that a site reports, in the same words at the site and at the hub.

use serde_json::Value;
use windlass_formats::{json, time::Millis};
use windlass_model::views::FactsRef;

/// The key in a report's facts with the time at which the agent's Kubernetes credential expires, in RFC 3339 format.
pub const CREDENTIAL_EXPIRY_FACT: &str = "credentialExpiresAt";
/// The time before the expiry at which the warnings start. It allows for a journey to the site.
const EXPIRY_NOTICE: Millis = Millis::from_secs(60 * 86_400);

/// Returns a warning if the agent's credential expires soon, or has expired.
#[must_use]
pub fn expiry_warning(expiry: Millis, now: Millis) -> Option<String> {
    (expiry <= now.plus(EXPIRY_NOTICE)).then(|| {
        format!(
            "the agent's Kubernetes credential {} at {}; replace it at the site with `windlass-agent service-account \
             --kubeconfig FILE`",
            if expiry <= now { "expired" } else { "expires" },
            expiry.rfc3339()
        )
    })
}

/// Returns one line for each problem in the facts of a report.
#[must_use]
pub fn of_facts(facts: &Value, now: Millis) -> Vec<String> {
    let error = FactsRef::new(facts).api_server_error().replace(char::is_control, " ");
    let outage = (!error.is_empty()).then(|| format!("the agent could not use its cluster: {error}"));
    let expiry = Millis::parse_rfc3339(json::text(facts, &[CREDENTIAL_EXPIRY_FACT]));
    outage.into_iter().chain(expiry.and_then(|expiry| expiry_warning(expiry, now))).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_warning_starts_60_days_before_the_expiry() {
        let day = |number: u64| Millis::from_secs(number * 86_400);
        let on =
            |number| of_facts(&serde_json::json!({CREDENTIAL_EXPIRY_FACT: day(100).rfc3339()}), day(number)).concat();
        assert_eq!(on(39), "");
        assert!(on(40).contains("expires at 1970-04-11") && on(101).contains("expired at 1970-04-11"));
    }
}
