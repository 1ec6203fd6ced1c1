//! The API model: identifiers, resource types, their schemas and statuses, and the rules that hubs, agents and the CLI
//! must evaluate in the same way.
//!
//! The hub's state machine calls this crate, so a result that it stores must not change within a state version. This
//! crate uses no sockets, clocks, randomness or disk. A test enforces this.
//!
//! # Where decisions are made
//!
//! | decision | file |
//! |---|---|
//! | whether a project permits a kind or namespace | `permitted.rs`, on the hub and again on the agent |
//! | which kinds are built in, and their scope without a cluster | `manifest/kinds.rs` |
//! | which APIs charts see after an incomplete report | `cluster_apis.rs` |
//! | how Secret values are hidden | `secrets.rs` |
//! | whether the audit log was modified | `audit.rs` |
//! | when sync windows block a sync | `windows.rs`, on the hub and, once its timetable has ended, on the agent |

pub mod application;
pub mod application_status;
pub mod argo_cd;
pub mod audit;
pub mod backup;
pub mod chart_signatures;
pub mod cluster_apis;
pub mod cluster_values;
pub mod confirmed_deletions;
pub mod data_kinds;
pub mod deletion_cause;
pub mod generated_values;
pub mod helm_release;
pub mod ids;
pub mod images;
pub mod job_checks;
pub mod jsonnet;
pub mod live_object;
pub mod manifest;
pub mod older_peers;
pub mod orphans;
pub mod permitted;
pub mod postponed;
pub mod repository_settings;
pub mod repository_url;
pub mod resource;
pub mod schema;
pub mod secret_references;
pub mod secrets;
pub mod selector;
pub mod site;
pub mod sops;
pub mod sources;
pub mod status;
pub mod version;
pub mod views;
pub mod windows;

pub use manifest::kinds;
