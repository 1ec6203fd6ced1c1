//! The types and protocols that separately deployed Windlass binaries share: identifiers, resource types, messages,
//! framing and the session state machines.
//!
//! # Protocol overview
//!
//! An agent without a certificate sends a [`message::EnrolRequest`] and receives its identity. It then opens three
//! streams:
//!
//! - On the *control* stream, both sides exchange hellos. The agent reports the (epoch, generation) of its desired
//!   state, and the hub responds with a delta.
//! - On the *blob* stream, the agent requests the content that it lacks, by digest. Once the whole delta is on disk, it
//!   acknowledges the new generation on the control stream.
//! - On the *status report* stream, the agent sends numbered reports, which the hub acknowledges after committing them.
//!
//! For on-demand data such as logs and live objects, the hub opens one stream per request ([`ask`]).
//!
//! This crate uses no sockets, clocks, randomness or disk. A test enforces this.

pub mod agent_feature;
pub mod application;
pub mod application_status;
pub mod ask;
pub mod audit;
pub mod backup;
pub mod bandwidth;
pub mod challenge;
pub mod checks;
pub mod clock;
pub mod codec;
pub mod dependencies;
pub mod glob;
pub mod handshake;
pub mod hex;
pub mod ids;
pub mod images;
pub mod json;
pub mod jsonnet;
pub mod log_text;
pub mod manifest;
pub mod message;
pub mod older_peers;
pub mod orphans;
pub mod percent;
pub mod permitted;
pub mod resource;
pub mod retry;
pub mod rules;
pub mod schema;
pub mod secrets;
pub mod semver;
pub mod session;
pub mod site;
pub mod site_status;
pub mod sops;
pub mod sources;
pub mod status;
pub mod strategic;
pub mod suggest;
pub mod terminal;
pub mod time;
pub mod unified;
pub mod windows;
pub mod yaml;
