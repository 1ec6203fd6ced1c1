//! The code that all of the hub's requests to other servers share: repositories, SCM providers, identity providers and
//! notification services.

mod addresses;
pub mod github_app;

use windlass_transport::servers;

pub use self::addresses::Addresses;

/// Formats the causes of a reqwest error, without the URL. reqwest's own message is only "error sending request".
#[must_use]
pub fn describe(error: &reqwest::Error) -> String {
    let mut causes = Vec::new();
    let mut source = std::error::Error::source(error);
    while let Some(cause) = source.filter(|_| causes.len() < 8) {
        let text = cause.to_string();
        // A wrapper's message often already includes its cause.
        if !servers::is_client_wrapper(cause) && !causes.iter().any(|known: &String| known.contains(&text)) {
            causes.push(text);
        }
        source = cause.source();
    }
    if causes.is_empty() {
        return if error.is_timeout() { "timed out" } else { "the connection failed" }.to_owned();
    }
    causes.join(": ")
}
