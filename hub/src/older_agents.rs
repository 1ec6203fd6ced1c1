//! Makes up for behaviour that older agents lack.
//!
//! Add nothing here. An older agent keeps its released behaviour, and the status recommends the upgrade.

pub(crate) mod encrypted_bundles;
pub(crate) mod hooks;
