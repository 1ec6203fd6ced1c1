//! The hub process: configuration, start-up and shutdown, the agent gateway, backups, and the wiring of the other hub crates.
//!
//! | module | purpose |
//! |---|---|
//! | [`config`], [`command`], [`telemetry`] | The command line, the merged configuration, and logging |
//! | [`init`], [`node`] | Creation of a hub cluster; a running hub and its shutdown |
//! | [`group`] | Hub membership: joins, elections, key changes and state comparison |
//! | `formation` | Founding, joining and scaling of hubs in a StatefulSet |
//! | [`gateway`] | Enrolment and sessions of agents |
//! | [`backup`] | Backups to files and S3, and restores |
//! | `recovery` | Recovery of the last surviving hub after a majority is lost |
//! | `stop` | Signals, and the deadline for the exit of the process |
//! | `app_of_apps` | Syncing of Applications whose destination is the hub's own API |
//! | `secret_mirror` | Copying of repository and cluster Secrets from one cluster |
//! | `metrics` | The Prometheus metrics of this hub |
//! | `notifications` | The evaluation of triggers and the delivery of their messages, on the leader |
//! | `airgap_export` | The signed exports for air-gapped clusters |
//! | `api_backend` | The implementation of the API's `Backend` trait |
//!
//! This crate never changes the replicated state except by proposing a command, and never depends on the agent.

mod admin_access;
mod airgap_export;
mod api_backend;
mod app_of_apps;
pub mod backup;
pub mod command;
pub mod config;
mod custom_certificate;
mod formation;
pub mod gateway;
pub mod group;
pub mod init;
mod metrics;
pub mod node;
mod notifications;
mod recovery;
mod secret_mirror;
mod stop;
pub mod telemetry;
#[cfg(test)]
mod testing;
mod token;
mod webhook_secrets;
