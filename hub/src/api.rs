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

mod admission;
mod answer;
mod app_of_apps;
mod apply;
mod argo;
mod ask;
mod audit;
mod authentication;
mod backend;
mod badge;
mod body;
mod columns;
mod commit;
mod concurrency;
mod context;
mod delete;
mod detail;
mod discovery;
mod door;
mod encoded_events;
mod entry;
mod error;
mod explanation;
mod generate;
mod hub_backup;
mod hub_keys;
mod hub_problems;
mod hub_trust;
mod hubs;
mod join_token;
mod list_stream;
mod manifests;
mod media;
mod object;
mod openapi;
mod pace;
mod page;
mod paging;
mod patch;
mod protobuf;
mod query;
mod read;
mod recorder;
mod repository_check;
mod reviews;
mod route;
mod selector;
mod serve;
mod summary;
mod table;
#[cfg(test)]
mod tests;
mod tree;
mod undelete;
mod watch;
mod watches;
mod webhook;
mod write;

pub use self::{
    backend::{Answer, Backend, BackendError, BackupStream, JoinToken, MadeBySet, RepositoryFields, ScopedRequest},
    context::{ApiContext, ApiLimits},
    entry::ApiServer,
    serve::{Remote, serve},
};
