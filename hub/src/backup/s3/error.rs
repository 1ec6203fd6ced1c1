//! Errors of S3 requests, classified so that each message has the right next step.

use object_store::Error;
use windlass_outgoing::{Cause, Failure, FailureKind};

use super::credentials::CredentialSource;

/// The maximum length of the detail in a message, because a service may return a whole HTML page.
const DETAIL_CHARS_MAX: usize = 300;

/// An error of an S3 request or of the S3 settings.
#[derive(Debug, thiserror::Error)]
pub enum S3Error {
    #[error("[backup.s3] {name}: {message}")]
    Settings {
        name: &'static str,
        /// The problem and how to fix it.
        message: String,
    },
    /// An AWS identity provided no credentials.
    #[error("cannot get S3 credentials from {origin}: {advice} ({detail})")]
    Identity { origin: &'static str, advice: &'static str, detail: String },
    /// The credentials are invalid.
    #[error("S3 at {service} rejected the credentials from {origin}: {advice} ({detail})")]
    Refused { service: String, origin: &'static str, advice: &'static str, detail: String },
    /// The credentials lack a permission.
    #[error(
        "S3 at {service} denied access to bucket {bucket:?}: allow {action} for the credentials from {origin}, in the \
         IAM policy and the bucket policy ({detail})"
    )]
    Denied { service: String, bucket: String, action: &'static str, origin: &'static str, detail: String },
    /// The service refused to delete an object.
    #[error(
        "S3 at {service} refused to delete {name:?}: if Object Lock protects the backup, raise backup.keep to cover \
         the retention period; otherwise allow s3:DeleteObject ({detail})"
    )]
    Protected { service: String, name: String, detail: String },
    /// The service responded, but does not accept the request.
    #[error("S3 at {service} rejected the request: {advice} ({detail})")]
    Rejected { service: String, advice: &'static str, detail: String },
    #[error("S3 at {service} has no bucket {bucket:?}: create it, or correct backup.s3.bucket")]
    NoBucket { service: String, bucket: String },
    #[error(
        "S3 at {service} has no object {name:?} in bucket {bucket:?}: run `windlass admin backup list` to see the \
         available backups"
    )]
    NoObject { service: String, bucket: String, name: String },
    /// The service did not respond, or returned an unexpected error.
    #[error(
        "S3 at {service} cannot be reached or returned an error: check backup.s3.endpoint and the network \
         ({detail})"
    )]
    Unreachable { service: String, detail: String },
    /// The service limits the rate of requests.
    #[error("S3 at {service} limits the rate of requests: try again later ({detail})")]
    Throttled { service: String, detail: String },
    /// The upload was aborted because writing the backup failed.
    #[error("aborted the S3 upload because the backup could not be written")]
    Aborted,
}

/// The operation that an S3 request belongs to.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Operation {
    Put,
    Get,
    List,
    Delete,
}

impl Operation {
    /// Returns the IAM action that the operation needs.
    const fn action(self) -> &'static str {
        match self {
            Self::Put => "s3:PutObject",
            Self::Get => "s3:GetObject",
            Self::List => "s3:ListBucket",
            Self::Delete => "s3:DeleteObject",
        }
    }
}

/// The facts about a failed request.
#[derive(Debug)]
pub(super) struct RequestFailure {
    status: Option<u16>,
    is_throttled: bool,
    /// Whether a successful response is not one of S3.
    is_malformed: bool,
    /// The error code of S3, such as `AccessDenied`.
    code: String,
    /// One line that describes the failure. It omits the rest of an error response, which can quote a session token.
    pub(super) detail: String,
}

impl RequestFailure {
    pub(super) fn of(error: &Error) -> Self {
        let mut texts: Vec<String> = Vec::new();
        let mut cause: Option<&(dyn std::error::Error + 'static)> = Some(error);
        while let Some(error) = cause {
            if let Some(failure) = error.downcast_ref::<Failure>() {
                return Self::of_failure(failure);
            }
            let text = error.to_string();
            // Drop outer errors that only repeat this cause.
            texts.retain(|outer| !outer.contains(&text));
            texts.push(text);
            cause = error.source();
        }
        Self::parse(&texts.join(": "))
    }

    fn of_failure(failure: &Failure) -> Self {
        Self {
            status: failure.status.map(|status| status.as_u16()),
            is_throttled: failure.kind == FailureKind::Throttled,
            is_malformed: failure.cause == Cause::Malformed,
            code: failure.detail.split(':').next().unwrap_or_default().to_owned(),
            detail: failure.to_string(),
        }
    }

    /// Parses a message of the client library, which can quote an error from a response with the status 200.
    fn parse(text: &str) -> Self {
        let between = |start: &str, end: &str| Some(text.split_once(start)?.1.split_once(end)?.0);
        let code = between("<Code>", "</Code>").unwrap_or_default().to_owned();
        let detail = match between("<Message>", "</Message>") {
            _ if code.is_empty() => text.to_owned(),
            Some(message) => format!("{code}: {message}"),
            None => code.clone(),
        };
        let detail = detail.chars().filter(|char| !char.is_control()).take(DETAIL_CHARS_MAX).collect();
        Self { status: None, is_throttled: code == "SlowDown", is_malformed: false, code, detail }
    }

    /// Returns the error for this failure of `operation` on the object `name`.
    pub(super) fn classify(
        self,
        service: &str,
        bucket: &str,
        source: &CredentialSource,
        (operation, name): (Operation, &str),
    ) -> S3Error {
        let Self { status, is_throttled, is_malformed, code, detail } = self;
        let (service, bucket, name) = (service.to_owned(), bucket.to_owned(), name.to_owned());
        let origin = source.description();
        match (status, code.as_str()) {
            _ if is_throttled => S3Error::Throttled { service, detail },
            _ if is_malformed => {
                S3Error::Rejected { service, advice: "check that backup.s3.endpoint is an S3 API", detail }
            }
            (_, "NoSuchKey") => S3Error::NoObject { service, bucket, name },
            (Some(404), "NoSuchBucket" | "") => S3Error::NoBucket { service, bucket },
            (Some(401), _) | (_, "InvalidAccessKeyId" | "SignatureDoesNotMatch" | "ExpiredToken" | "InvalidToken") => {
                S3Error::Refused { service, origin, advice: source.advice(), detail }
            }
            (_, "RequestTimeTooSkewed") => S3Error::Rejected { service, advice: "correct the hub's clock", detail },
            (Some(301), _) | (_, "AuthorizationHeaderMalformed" | "IllegalLocationConstraintException") => {
                let advice = "set backup.s3.region and backup.s3.endpoint for the region of the bucket";
                S3Error::Rejected { service, advice, detail }
            }
            (Some(408), _) | (_, "RequestTimeout") => S3Error::Unreachable { service, detail },
            (Some(400..=499), _) if operation == Operation::Delete => S3Error::Protected { service, name, detail },
            (Some(403), _) => S3Error::Denied { service, bucket, action: operation.action(), origin, detail },
            (Some(400..=499 | 501), _) => {
                let advice = "check that backup.s3.endpoint is an S3 API, and check the bucket's settings";
                S3Error::Rejected { service, advice, detail }
            }
            _ => S3Error::Unreachable { service, detail },
        }
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    fn message(operation: Operation, status: u16, body: &str) -> String {
        let source = CredentialSource::Environment(windlass_outgoing::aws::Source::KeyVariables);
        let failure = RequestFailure { status: Some(status), ..RequestFailure::parse(body) };
        failure.classify("AWS", "backups", &source, (operation, "a")).to_string()
    }

    #[test]
    fn each_response_gets_its_own_advice() {
        for (operation, status, code, advice) in [
            (Operation::Put, 403, "AccessDenied", "allow s3:PutObject"),
            (Operation::List, 403, "AccessDenied", "allow s3:ListBucket"),
            (Operation::Delete, 403, "AccessDenied", "Object Lock"),
            (Operation::Delete, 400, "InvalidRequest", "Object Lock"),
            (Operation::Delete, 400, "ExpiredToken", "rejected the credentials from AWS_ACCESS_KEY_ID"),
            (Operation::Put, 400, "InvalidRequest", "bucket's settings"),
            (Operation::Put, 403, "RequestTimeTooSkewed", "clock"),
            (Operation::Put, 400, "AuthorizationHeaderMalformed", "backup.s3.region"),
            (Operation::List, 404, "NoSuchBucket", "has no bucket"),
            (Operation::Delete, 503, "SlowDown", "limits the rate"),
            (Operation::Delete, 503, "ServiceUnavailable", "network"),
        ] {
            let body = format!("<Error><Code>{code}</Code><Message>why</Message><Token-0>hidden</Token-0></Error>");
            let message = message(operation, status, &body);
            assert!(message.contains(advice) && !message.contains("hidden"), "{code}: {message}");
        }
    }

    proptest! {
        #[test]
        fn the_detail_is_one_short_line(text in "(<Code>|</Code>|<Message>|</Message>|status code: |403 |\n|.{0,200}){0,8}") {
            let detail = RequestFailure::parse(&text).detail;
            prop_assert!(detail.chars().count() <= DETAIL_CHARS_MAX && !detail.contains('\n'));
        }
    }
}
