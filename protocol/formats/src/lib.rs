//! General data formats: YAML, JSON, times, globs, semantic versions, patches and diffs.
//!
//! This crate knows nothing about the resource types or messages of Windlass.
//!
//! The hub's state machine calls this crate, so a result that it stores must not change within a state version. This
//! crate uses no sockets, clocks, randomness or disk. A test enforces this.

pub mod added;
pub mod backoff;
pub mod challenge;
pub mod command_line;
pub mod fair;
pub mod glob;
pub mod hex;
pub mod json;
pub mod log_text;
pub mod percent;
pub mod printable;
pub mod semver;
pub mod strategic;
pub mod suggest;
pub mod time;
pub mod unified;
pub mod yaml;
