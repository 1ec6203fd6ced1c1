//! Tests that drive the state machine together with the decisions that feed it.

mod app_of_apps;
pub(crate) mod apply;
mod legacy;
mod migration;
mod rerendering;
mod routing;
mod write_gate;
