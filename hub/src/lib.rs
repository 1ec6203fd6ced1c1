//! The hub: the IO shell around `windlass-hub-core`.
//!
//! | module | what it does |
//! |---|---|
//! | [`config`], [`command`], [`telemetry`] | command line; file, environment and flags become one `Config`; logs |
//! | [`init`], [`node`] | a new group; a running hub and how it drains |
//! | [`store`], [`raft`] | journal, blobs, the log and openraft |
//! | [`peers`] | hubs among themselves: QUIC, mutual TLS, threads of their own |
//! | [`peer_requests`], [`group`] | what they ask each other; the hubs as a group: members, joins, forwarded writes |
//! | [`state`], [`replica`], [`events`] | the replicated state in this process, and the way to change it |
//! | [`sealing`], [`accounts`], [`trust`] | secrets at rest; who may use the API; root, issuing keys and certificates |
//! | [`source`], `repositories`, `generator_trees` | Git, its credentials, and what generators read |
//! | [`providers`], `github_app`, `polls`, `outgoing` | what generators ask of forges and plugins, and as whom; webhooks; where requests may go |
//! | [`rendering`], [`blobs`] | the worker pool and its memo; manifests by digest |
//! | [`backup`] | backups to files and S3, and a new group from one |
//! | [`tasks`], `calendar` | loops of the leader: planning, ticks, collection; when sync windows open |
//! | `app_of_apps` | Applications that the hub syncs to its own API: the engine against this node's state |
//! | [`gateway`] | enrolment and sessions of agents |
//! | [`api`], `api_backend` | the resource API, and what it asks of the rest of the hub |

pub mod accounts;
pub mod api;
mod api_backend;
mod app_of_apps;
pub mod backup;
pub mod blobs;
mod calendar;
pub mod command;
pub mod config;
pub mod events;
pub mod gateway;
mod generator_trees;
mod github_app;
pub mod group;
pub mod init;
pub mod membership;
pub mod node;
mod outgoing;
pub mod peer_requests;
pub mod peers;
mod polls;
mod previews;
pub mod providers;
pub mod raft;
pub mod rendering;
pub mod replica;
mod repositories;
pub mod sealing;
pub mod source;
pub mod state;
pub mod store;
pub mod tasks;
pub mod telemetry;
#[cfg(test)]
mod testing;
mod token;
pub mod trust;
