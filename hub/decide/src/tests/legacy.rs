//! Tests of the data that state versions 5 and 6 have stored. [`replay`] tests their rules in `State::apply`.

mod readers;
mod replay;
mod wording;

use serde_json::json;
use windlass_hub_core::{Command, ObjectKey, Rejection, Reply, STATE_VERSION, State};
use windlass_model::{resource::Kind, status::HealthStatus};

use crate::{
    rollouts::tests::{CANARY, Site, app},
    tests::apply::{Hub, at},
};

/// The newest state version with these Rollouts.
const VERSION: u32 = 6;
