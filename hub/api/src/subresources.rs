//! Windlass's own endpoints for Applications, ApplicationSets, Rollouts, Clusters, notifications and the audit log.

pub(crate) mod audit;
pub(crate) mod confirmation;
pub(crate) mod explanation;
pub(crate) mod generate;
pub(crate) mod join_token;
pub(crate) mod live;
pub(crate) mod manifests;
pub(crate) mod notifications;
pub(crate) mod repository_check;
pub(crate) mod rollout_diff;
pub(crate) mod tree;
pub(crate) mod undelete;
