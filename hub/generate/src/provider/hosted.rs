//! The generators for Bitbucket Cloud, Bitbucket Data Center and Azure DevOps, whose APIs wrap each list in an object.
//!
//! A result is complete or an error, because an incomplete list would delete Applications: every page is read, and a
//! page without its list is refused. Links in responses are never followed, so credentials stay with the API's server.

mod api;
mod listing;
mod spec;
#[cfg(test)]
mod tests;

pub(super) use self::{listing::HostedQuery, spec::HostedSpec};
