//! The resource API: the hub's own objects, spoken as Kubernetes speaks, so that `kubectl`, client-go and kube-rs work with an
//! ordinary kubeconfig.
//!
//! ```text
//! HTTPS -> serve -> entry (limits, account, access log) -> door -> read | watch | write | delete -> Replica
//!                                                              \-> discovery, openapi, reviews, providers
//! ```
//!
//! Reads come from this node's replica behind a read barrier, watches from the bounded event ring, never from the Raft log.
//! Writes become one [`windlass_hub_core::Command::Write`]; patches are computed here against a revision that the command names.
//! This module never decides what an object means (`windlass-hub-core` does), never reads a blob or a Git repository (its
//! [`Backend`] does), and never writes a secret into a log.

mod administration;
mod argo;
mod authentication;
mod authorization;
mod kubernetes;
mod server;
mod subresources;
#[cfg(test)]
mod tests;
mod web;

pub use self::authentication::accounts;
pub use self::server::{
    backend::{Answer, Backend, BackendError, BackupStream, JoinToken, MadeBySet, RepositoryFields, ScopedRequest},
    context::{ApiContext, ApiLimits},
    entry::ApiServer,
    serve::{Remote, serve},
};
