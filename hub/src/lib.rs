//! The hub process: configuration, start-up and shutdown, the agent gateway, backups, and the wiring of the other hub crates.
//!
//! | module | purpose |
//! |---|---|
//! | [`config`], [`command`], [`telemetry`] | The command line, the merged configuration, and logging |
//! | [`init`], [`node`] | Creation of a hub cluster; a running hub and its shutdown |
//! | [`group`] | Hub membership: joins, elections, key changes and state comparison |
//! | `fitness` | Measurement of this hub, and the hand-over while it has a problem |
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
//!
//! # Where decisions are made
//!
//! | decision | file |
//! |---|---|
//! | which hub an agent is redirected to | `gateway/balance.rs` |
//! | whether a hub in a StatefulSet founds, joins or waits, and which member the leader removes | `formation/rules.rs` |
//! | whether a backup is incomplete | `backup.rs`, which reads every blob before the header is written |
//! | which old backups are deleted | `backup/retention.rs` |
//! | where the S3 credentials come from | `backup/s3/credentials.rs` |
//! | which advice an S3 error gets | `backup/s3/error.rs` |
//! | which notification triggers are evaluated, and where a new leader continues | `notifications/evaluator.rs` |
//! | which fleet events are happening | `notifications/fleet.rs` |
//! | whether a notification fits into the queue, is retried or is given up | `notifications/outbox.rs` |
//! | when a notification is sent, and whether it is summarized | `notifications/pacing.rs` |
//!
//! # App-of-apps
//!
//! The agent's sync engine also runs on the Raft leader, with the replicated state as its cluster (`app_of_apps.rs`).
//! An Application that deploys hub objects is assigned to the hub itself. Its inventory and running operation are in
//! the state, so the next leader can continue the sync.
//!
//! If that Application also has resources for the agent of `in-cluster`, the hub releases them wave by wave, as growing
//! bundles. The agent needs no special support for this. Once the hub syncs an Application, it keeps doing so until the
//! destination changes, because it has to prune the last child.
//!
//! # Notifications
//!
//! The leader's `Notifier` makes every decision, and `State::apply` only stores its batches in `Notifications`. A
//! serial number fences off the batches of an earlier leader.

mod admin_access;
mod airgap_export;
mod api_backend;
mod app_of_apps;
pub mod backup;
pub mod command;
pub mod config;
mod custom_certificate;
mod fitness;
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
