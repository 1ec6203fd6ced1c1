//! The wire protocol between hubs and agents: messages, framing and the session state machines.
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
//!
//! # Where decisions are made
//!
//! | decision | file |
//! |---|---|
//! | which blob is downloaded next, and which Applications may proceed | `session/downloads.rs` |
//! | how many bytes are requested at once, and where a transfer continues | `session/transfer.rs` |
//! | whether a hub knows an agent's history, and which rules an agent keeps during a hold | `message/history.rs`, `rules/held.rs` |
//! | which edits of a spec let an agent write or delete more | `sync_rules.rs` |

pub mod ask;
pub mod bandwidth;
pub mod checks;
pub mod clock;
pub mod codec;
pub mod dependencies;
pub mod handshake;
pub mod message;
pub mod retry;
pub mod rules;
pub mod session;
pub mod site_status;
pub mod sync_rules;
pub mod terminal;

pub use self::message::history;
