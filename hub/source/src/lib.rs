//! Fetches the sources of Applications: Git repositories, Helm charts and OCI artifacts.
//!
//! This crate resolves a `targetRevision`, polls it for changes, and provides the files of the resolved commit or
//! version. It also verifies signatures, parses webhooks, and sends the HTTP requests of ApplicationSet
//! generators to SCM providers.
//!
//! ```text
//! subscribe ──> Sources (owner task) ──> one poller per (repository, reference) ──> watch::Receiver<RefState>
//! tree ───────> Mirror (one per URL) ──> CommitTree: windlass_render::Tree over the object database
//! charts ─────> versions and archives in a Helm repository or an OCI registry
//! remote ─────> remote Kustomize resources and chart dependencies, mounted next to the files of a commit
//! checkout ───> a tree that includes submodules and Git LFS files
//! webhook ────> pure functions that authenticate and parse events; the HTTP route is in the API
//! ```
//!
//! It never renders manifests, changes the hub's replicated state, pushes to a repository, checks files out to disk,
//! runs `git` or `ssh`, or reads the user's Git configuration.
//!
//! Only this crate uses gix. gix's protocol code runs on top of this crate's own HTTP and SSH clients, so every read
//! has time and size limits, and credentials never reach gix, its error messages or the disk.
//!
//! # Where decisions are made
//!
//! | decision | file |
//! |---|---|
//! | which commit a `targetRevision` selects | `git/reference.rs` |
//! | whether a chart or an artifact is signed as its project requires | `charts/signatures.rs` |

mod charts;
mod config;
mod credentials;
mod error;
mod git;
mod metrics;
mod network;
mod poll;
pub mod providers;
mod remote;
pub mod webhook;

pub use self::charts::ChartTrust;
pub use self::credentials::access::{Access, Installation, ServiceAccount, ServicePrincipal};
pub use self::credentials::identity::{CloudIdentity, IdentityEnvironment};
pub use self::credentials::repository::{Chart, Credentials, Origin, Repository, Scope, TlsOptions};
pub use self::git::authorship::Authorship;
pub use self::git::check::References;
pub use self::git::checkout::Checkouts;
pub use self::git::reference::CommitId;
pub use self::git::reference::among_tags;
pub use self::git::signatures::Keyring;
pub use self::git::signatures::{GpgKey, GpgKeyError};
pub use self::git::tree::CommitTree;
pub use self::network::ssh::KnownHost;
pub use config::{LocalAccess, POLL_JITTER, POLL_PERIOD, SourceConfig};
pub use error::SourceError;
pub use metrics::SourceMetrics;
pub use poll::{RefState, Sources};
pub use remote::{FetchedChart, RemoteVersion, Remotes};
pub use windlass_outgoing::{Addresses, PrivateHosts};

#[cfg(test)]
pub(crate) mod tests;
