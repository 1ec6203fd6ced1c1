//! Helm's lifecycle for a chart that the agent renders: which revision a chart is, and which hooks belong to it.
//!
//! The result is a list of ordinary manifests and hooks. Two hooks write the [`ReleaseRecord`], so that the record has the
//! permissions, the sync windows and the dry run of every other write.

pub mod hooks;
pub mod record;
pub mod secrets;

pub use self::record::ReleaseRecord;
