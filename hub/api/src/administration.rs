//! Endpoints that administer the hub cluster: members, backups, operator keys and the root certificate.

pub(crate) mod backup;
pub(crate) mod directory;
pub(crate) mod hubs;
pub(crate) mod keys;
pub(crate) mod problems;
pub(crate) mod trust;
