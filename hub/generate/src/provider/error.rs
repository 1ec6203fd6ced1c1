//! Why a network service gives no parameters. None of these ever looks like an empty answer.

use std::fmt;

use windlass_protocol::time::Millis;

/// A question to a network service has no answer; nothing of the set may be changed.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum ProviderError {
    /// It was asked and has not answered yet.
    #[error("the answer is not there yet")]
    Pending,
    /// Whoever generates cannot ask.
    #[error("providers cannot be asked from here; nothing is changed")]
    NoNetwork,
    /// A provider of Argo CD that is not asked yet.
    #[error("provider {provider} is not supported yet (github, gitlab and gitea are); nothing is changed")]
    Unsupported {
        /// Its field, such as `bitbucketServer`.
        provider: &'static str,
    },
    /// No provider is set.
    #[error("no provider is configured: set one of github, gitlab and gitea")]
    NoProvider,
    /// A field of the generator, or of what it refers to, cannot be used.
    #[error("{field}: {message}")]
    Field {
        /// Path of the field.
        field: String,
        /// What is wrong and what to do.
        message: String,
    },
    /// 401.
    #[error("{call}: the credentials are refused (401{message}): check the token")]
    Unauthorized {
        /// Method and URL.
        call: String,
        /// What the server said.
        message: Said,
    },
    /// 403 that is no rate limit.
    #[error("{call}: forbidden (403{message}): the token lacks a right, or none is given")]
    Forbidden {
        /// Method and URL.
        call: String,
        /// What the server said.
        message: Said,
    },
    /// 404: also the answer where a token may not see what is there.
    #[error("{call}: not found (404{message}), or the token may not see it")]
    NotFound {
        /// Method and URL.
        call: String,
        /// What the server said.
        message: Said,
    },
    /// The server takes no more questions for a while.
    #[error("{call}: the rate limit is reached; {reset}")]
    RateLimited {
        /// Method and URL.
        call: String,
        /// When it takes some again.
        reset: Reset,
    },
    /// 5xx.
    #[error("{call}: the server failed ({status}{message})")]
    Failed {
        /// Method and URL.
        call: String,
        status: u16,
        /// What the server said.
        message: Said,
    },
    /// Any other status that is no success.
    #[error("{call}: unexpected status {status}{message}")]
    Status {
        /// Method and URL.
        call: String,
        status: u16,
        /// What the server said.
        message: Said,
    },
    /// A success whose content is not what is documented.
    #[error("{call}: the answer cannot be read: {message}")]
    Unreadable {
        /// Method and URL.
        call: String,
        message: String,
    },
    /// No answer at all: no connection, no time, too large.
    #[error("{call}: {reason}")]
    Unreachable {
        /// Method and URL.
        call: String,
        reason: String,
    },
    /// A bound on one question.
    #[error("more than {limit} {name}: narrow the generator down")]
    Limit {
        /// What was counted.
        name: &'static str,
        limit: usize,
    },
}

/// When a rate limit ends.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Reset {
    /// Wall time.
    At(Millis),
    /// From now.
    After(Millis),
    /// The server does not say.
    Unknown,
}

impl fmt::Display for Reset {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::At(time) => write!(f, "asked again at {}", time.rfc3339()),
            Self::After(time) => write!(f, "asked again after {} s", time.0 / 1000),
            Self::Unknown => f.write_str("asked again later"),
        }
    }
}

/// A server's own words, if it had some; bounded, since whoever writes an ApplicationSet chooses the server.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Said(pub(super) String);

impl fmt::Display for Said {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        if self.0.is_empty() { Ok(()) } else { write!(f, ", {:?}", self.0) }
    }
}

impl ProviderError {
    pub(super) fn field(field: impl Into<String>, message: impl Into<String>) -> Self {
        Self::Field { field: field.into(), message: message.into() }
    }
}
