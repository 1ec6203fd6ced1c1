//! The limits on the rate and size of downloads from chart servers.

use windlass_outgoing::{Cause, Client, Failure, FailureKind, Response, StatusCode, TimeLimit};

use crate::{
    Credentials, SourceConfig, SourceError, credentials::repository::Fingerprint, network::http::failure_error,
};

/// The HTTP client and limits for downloads on behalf of one Helm repository.
pub(super) struct Transfer<'a> {
    pub(super) label: &'a str,
    pub(super) fingerprint: Fingerprint,
    pub(super) config: &'a SourceConfig,
    pub(super) client: Client,
}

/// The maximum size of a response body, and the name of that limit for error messages.
#[derive(Clone, Copy)]
pub(super) struct SizeLimit {
    pub(super) name: &'static str,
    pub(super) bytes: u64,
}

impl Transfer<'_> {
    pub(super) const fn time(&self) -> TimeLimit {
        TimeLimit::Progress { window: self.config.stall_window, bytes_min: self.config.stall_min_bytes }
    }

    pub(super) async fn read(&self, response: Response, limit: SizeLimit) -> Result<Vec<u8>, SourceError> {
        response.read(limit.bytes).await.map(|reply| reply.body).map_err(|failure| match failure.cause {
            Cause::TooLarge => {
                SourceError::TooLarge { repository: self.label.to_owned(), limit: limit.name, allowed: limit.bytes }
            }
            _ => self.error(None, &failure),
        })
    }

    /// Returns the error for a failed request that was made with `credentials`.
    pub(super) fn error(&self, credentials: Option<&Credentials>, failure: &Failure) -> SourceError {
        let repository = self.label.to_owned();
        let is_missing = matches!(failure.status, Some(StatusCode::NOT_FOUND | StatusCode::GONE));
        match failure.cause {
            Cause::Stalled => {
                let (bytes, seconds) = (self.config.stall_min_bytes, self.config.stall_window.as_secs());
                SourceError::Stalled { repository, bytes, seconds }
            }
            // This is how rustls reports a response that is not TLS.
            Cause::Connection if failure.reason.contains("InvalidContentType") => {
                let reason = format!(
                    "{failure}; if the registry uses plain HTTP, set insecureOCIForceHttp on the repository \
                     (`windlass repo add --insecure-oci-force-http`)"
                );
                SourceError::Unreachable { repository, reason }
            }
            // A rejected request is no outage. Some registries respond this way to the name of a missing repository.
            Cause::Status if failure.kind == FailureKind::Invalid && !is_missing => {
                self.protocol_error(failure.to_string())
            }
            _ => failure_error(self.label, credentials.map(Credentials::subject).as_deref(), failure),
        }
    }

    pub(super) fn protocol_error(&self, reason: impl Into<String>) -> SourceError {
        SourceError::Protocol { repository: self.label.to_owned(), reason: reason.into() }
    }
}
