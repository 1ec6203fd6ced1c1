//! Commands that change Applications, their assignments and their ApplicationSets.

pub(crate) mod app_of_apps;
pub(crate) mod assignments;
pub(crate) mod deletions;
pub(crate) mod operations;
pub(crate) mod plans;
pub(crate) mod plugin_runs;
pub(crate) mod reports;
pub(crate) mod rerendering;
pub(crate) mod sets;
pub(crate) mod sources;
pub(crate) mod specs;
