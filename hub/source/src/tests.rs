//! The sources at their boundary: real repositories made with the `git` program in temporary directories, served from
//! disk or by `git http-backend` behind a small server on loopback; charts come from a web server of the tests.

use crate::{CommitId, Repository};
mod charts;
mod checkout;
pub(crate) mod fixture;
mod http;
#[path = "../../../tests/harness/keys.rs"]
mod keys;
mod local;
mod pure;
mod registry;
mod remote;
mod signatures;
#[path = "../../../tests/harness/skip.rs"]
mod skip;
mod transports;
mod work;
