//! Tests of gated rollouts through the controller and `State::apply`.

mod site;
mod users;

pub(crate) use self::site::{APPROVAL, CANARY, Site, app, run_new_leader};
