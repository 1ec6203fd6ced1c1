//! Git repositories and charts as sources: what a reference names now, and the files of that commit or version.
//!
//! ```text
//! subscribe ──> Sources (owner task) ──> one poller per (repository, reference) ──> watch::Receiver<RefState>
//! tree ───────> Mirror (one per URL) ──> CommitTree: windlass_render::Tree over the object database
//! charts ─────> the same for versions in a Helm repository or an OCI registry, and for the files of a chart's archive
//! remote ─────> what kustomizations name by URL, mounted beside the files of a commit
//! checkout ───> a tree with its submodules and files of Git LFS; signatures: whether it may be deployed
//! webhook ────> pure functions: signature, push event, URL matching; the HTTP route lives in the API
//! ```
//!
//! The only place that names gix. HTTP and ssh go through our own clients under gix's protocol code, so that every read is
//! bounded in time and size and credentials never reach gix, its messages or the disk. Local repositories are opened
//! directly: no `git` program is run. Nothing here checks files out, pushes, or reads the user's git configuration.

mod charts;
mod config;
mod credentials;
mod error;
mod git;
mod network;
mod poll;
pub mod providers;
mod remote;
pub mod webhook;

pub use self::credentials::access::{Access, Installation};
pub use self::credentials::repository::{Chart, Credentials, Origin, Repository, Scope, TlsOptions, normalize_url};
pub use self::git::authorship::Authorship;
pub use self::git::checkout::Checkouts;
pub use self::git::reference::CommitId;
pub use self::git::reference::among_tags;
pub use self::git::signatures::Keyring;
pub use self::git::signatures::{GpgKey, GpgKeyError};
pub use self::git::tree::CommitTree;
pub(crate) use self::network::http::describe;
pub use self::network::outgoing::Addresses;
pub use self::network::ssh::KnownHost;
pub use config::{LocalAccess, POLL_JITTER, POLL_PERIOD, SourceConfig};
pub use error::SourceError;
pub use poll::{RefState, Sources};
pub use remote::{FetchedChart, Remotes};

/// Holds the keys of ssh servers, under [`KNOWN_HOSTS_KEY`].
pub const KNOWN_HOSTS_CONFIG_MAP: &str = "argocd-ssh-known-hosts-cm";
pub const KNOWN_HOSTS_KEY: &str = "ssh_known_hosts";
/// Holds authorities of https servers, by host.
pub const TLS_CERTS_CONFIG_MAP: &str = "argocd-tls-certs-cm";
/// Holds public keys of OpenPGP, by id.
pub const GPG_KEYS_CONFIG_MAP: &str = "argocd-gpg-keys-cm";

#[cfg(test)]
pub(crate) mod tests;
