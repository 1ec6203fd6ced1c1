//! The files that are carried to and from air-gapped sites.

pub mod export;
pub mod report;
