//! Tests of this crate's public API. Repositories are created with `git` in temporary directories, and are read from
//! disk or served by `git http-backend` on loopback. Charts come from a test web server.

use crate::{CommitId, Repository};
mod charts;
mod checkout;
pub(crate) mod fixture;
mod http;
#[path = "../../../tests/harness/keys.rs"]
mod keys;
mod local;
mod providers;
mod pure;
mod refusals;
mod registry;
mod remote;
mod signatures;
mod signed_charts;
#[path = "../../../tests/harness/skip.rs"]
mod skip;
mod transports;
mod work;
