//! Network access with limits on time, size and destination: HTTP and SSH clients.

pub(crate) mod guard;
pub(crate) mod http;
pub(crate) mod permits;
pub(crate) mod request;
pub(crate) mod ssh;
pub(crate) mod web;
