//! Repository addresses and the credentials that belong to them.

pub(crate) mod access;
pub(crate) mod identity;
pub(crate) mod installation;
pub(crate) mod repository;
