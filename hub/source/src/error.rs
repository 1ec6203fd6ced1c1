//! The error type of this crate. Users read its messages in conditions, so the URLs in them never contain credentials.

use super::CommitId;

/// The reason why a repository, a reference or a commit cannot be used. `repository` is always a redacted URL.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum SourceError {
    /// The URL cannot be parsed or its scheme is not supported.
    #[error("repository {repository:?} cannot be used: {reason}")]
    Url { repository: String, reason: String },
    /// The revision is not a valid Git reference, chart version or OCI tag.
    #[error("revision {reference:?} is not valid: {reason}")]
    Reference { reference: String, reason: String },
    /// The hub's configuration does not allow repositories on its own disk.
    #[error("repository {repository} is on the hub's own disk, but the hub's configuration sets git.local to false")]
    LocalRefused { repository: String },
    /// Authentication failed: the server rejected the request, or the credentials or connection settings are unusable.
    #[error("repository {repository}: {reason}")]
    Unauthorized { repository: String, reason: String },
    /// The server returned 404 or 410, or there is no repository at the path.
    #[error("repository {repository} does not exist, or the credentials do not give access to it")]
    NotFound { repository: String },
    /// The repository has no branch, tag or commit with this name.
    #[error("repository {repository} has no branch, tag or commit {reference:?}")]
    UnknownReference { repository: String, reference: String },
    #[error("repository {repository} has no chart {chart:?}")]
    UnknownChart { repository: String, chart: String },
    /// No version of the chart matches the requested version or range.
    #[error("chart {chart:?} of repository {repository} has no version {version}")]
    UnknownVersion { repository: String, chart: String, version: String },
    /// An abbreviated commit ID matches several commits.
    #[error("revision {reference:?} matches several commits in repository {repository}; use a longer commit ID")]
    Ambiguous { repository: String, reference: String },
    /// The commit is no longer in the repository.
    #[error("repository {repository} has no commit {commit}")]
    UnknownCommit { repository: String, commit: CommitId },
    /// The server cannot be reached or responded with an error.
    #[error("repository {repository} cannot be reached: {reason}")]
    Unreachable { repository: String, reason: String },
    /// The server sent data too slowly.
    #[error(
        "repository {repository}: the server sent fewer than {bytes} bytes in {seconds} s, so the hub closed the \
         connection"
    )]
    Stalled { repository: String, bytes: u64, seconds: u64 },
    /// The operation as a whole exceeded its timeout.
    #[error("repository {repository}: the operation timed out after {seconds} s")]
    TimedOut { repository: String, seconds: u64 },
    /// The repository, or a response from its server, exceeds a size or count limit.
    #[error("repository {repository} exceeds the limit of {allowed} for {limit}")]
    TooLarge { repository: String, limit: &'static str, allowed: u64 },
    /// The server violated the protocol, or its response cannot be decoded or used.
    #[error("repository {repository}: {reason}")]
    Protocol { repository: String, reason: String },
    /// The mirror on the hub's disk is damaged; it is cloned again at the next poll.
    #[error("the hub's mirror of repository {repository} is damaged and will be cloned again: {reason}")]
    Damaged { repository: String, reason: String },
    /// An operation on the hub's own disk failed.
    #[error("the hub's local copy of repository {repository} cannot be used: {reason}")]
    Disk { repository: String, reason: String },
    /// The maximum number of polled references, or of concurrent on-demand fetches, has been reached.
    #[error(
        "the hub has reached its limit of {allowed} Git revisions that it polls or fetches at the same time \
         (max_pollers)"
    )]
    TooManyReferences { allowed: usize },
    /// The commit, tag, chart or artifact is not signed as the project requires.
    #[error("repository {repository} {} {reason}", windlass_model::status::UNVERIFIED)]
    Unverified { repository: String, reason: String },
    /// An on-demand fetch is taking longer than a reader waits for it. It continues in the background.
    #[error("repository {repository}: {what} is still being fetched")]
    Fetching { repository: String, what: String },
    /// The hub is shutting down.
    #[error("the hub is shutting down")]
    Closed,
}

impl SourceError {
    pub(crate) fn sha256_repository(repository: &str) -> Self {
        let reason = "it has the object format SHA-256, and Windlass reads only SHA-1; copy it with `git fast-export` into a \
                      repository from `git init --object-format=sha1`";
        Self::Protocol { repository: repository.to_owned(), reason: reason.to_owned() }
    }

    /// Returns whether the error definitively shows that the reference has no usable revision. Other errors leave the
    /// revision unknown for now.
    pub fn is_definitive(&self) -> bool {
        match self {
            Self::Url { .. }
            | Self::Reference { .. }
            | Self::LocalRefused { .. }
            | Self::UnknownReference { .. }
            | Self::UnknownChart { .. }
            | Self::UnknownVersion { .. }
            | Self::Unverified { .. }
            | Self::Ambiguous { .. } => true,
            Self::Unauthorized { .. }
            | Self::NotFound { .. }
            | Self::UnknownCommit { .. }
            | Self::Unreachable { .. }
            | Self::Stalled { .. }
            | Self::TimedOut { .. }
            | Self::TooLarge { .. }
            | Self::Protocol { .. }
            | Self::Damaged { .. }
            | Self::Disk { .. }
            | Self::TooManyReferences { .. }
            | Self::Fetching { .. }
            | Self::Closed => false,
        }
    }

    /// Returns whether an early retry could succeed. Other errors, such as rejected credentials or invalid names, are
    /// retried after a full poll interval.
    pub fn is_transient(&self) -> bool {
        match self {
            Self::Url { .. }
            | Self::Reference { .. }
            | Self::LocalRefused { .. }
            | Self::Unauthorized { .. }
            | Self::TooLarge { .. }
            | Self::Ambiguous { .. }
            | Self::Unverified { .. }
            | Self::TooManyReferences { .. } => false,
            Self::NotFound { .. }
            | Self::UnknownReference { .. }
            | Self::UnknownChart { .. }
            | Self::UnknownVersion { .. }
            | Self::UnknownCommit { .. }
            | Self::Unreachable { .. }
            | Self::Stalled { .. }
            | Self::TimedOut { .. }
            | Self::Protocol { .. }
            | Self::Damaged { .. }
            | Self::Disk { .. }
            | Self::Fetching { .. }
            | Self::Closed => true,
        }
    }
}
