//! The hub's HTTP API. It serves the hub's own objects through the Kubernetes API, so `kubectl`, client-go and kube-rs work with an
//! ordinary kubeconfig. It also serves Argo CD's REST API, sign-in, administration endpoints and the web UI.
//!
//! # Layout
//!
//! | folder | contents |
//! |---|---|
//! | `server` | connections, limits, routing, request bodies, responses, errors and the audit recorder |
//! | `authentication` | accounts, passwords, tokens, sessions and single sign-on |
//! | `authorization` | the RBAC check of every route and every write |
//! | `kubernetes` | discovery, OpenAPI, and get, list, watch, create, update, patch and delete |
//! | `argo` | Argo CD's REST and gRPC APIs, translated into requests to this crate's Kubernetes API; badges and webhooks |
//! | `subresources` | Windlass's own endpoints: manifests, logs, live resources, previews, join tokens and the audit log |
//! | `administration` | hub membership, backups, operator keys and the root certificate |
//! | `web` | the static files of the web UI |
//!
//! # Request flow
//!
//! ```text
//! HTTPS -> routing -> authentication -> concurrency limit -> authorization -> handler -> replicated state or Backend
//! ```
//!
//! Reads use this hub's copy of the replicated state, after a Raft read barrier. Watches read a bounded buffer of recent changes. An
//! object is written with one [`windlass_hub_core::Command::Write`]. A patch is computed here, and its command carries the patched
//! revision as a precondition.
//!
//! # What this crate never does
//!
//! - It never changes the replicated state except by proposing a command, and never serves a request from the Raft log.
//! - It never decides what an object means. `windlass-hub-core` does that.
//! - It never reads a blob or a Git repository, and never connects to an agent. The [`Backend`] does that.
//! - It never logs a secret.

mod administration;
mod argo;
mod authentication;
mod authorization;
mod deep_links;
mod kubernetes;
mod server;
mod subresources;
#[cfg(test)]
mod tests;
mod web;

pub use self::authentication::accounts;
pub use self::kubernetes::object::application_with_status;
pub use self::server::{
    backend::{
        AgentResponseStream, ApplicationSetPreview, Backend, BackendError, BackupStream, JoinToken, RepositoryFields,
        ScopedRequest,
    },
    concurrency::ApiLoad,
    context::{ApiContext, ApiLimits},
    entry::ApiServer,
    proxies::TrustedProxies,
    serve::{Remote, serve},
};
