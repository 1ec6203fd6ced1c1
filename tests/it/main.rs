//! The integration test binary, with one module per feature.

#![allow(
    clippy::indexing_slicing,
    clippy::unwrap_used,
    clippy::print_stdout,
    reason = "tests may panic on failure, and print their measurements"
)]

mod access;
mod agent;
mod ask;
mod asked;
mod backup;
mod brake;
mod cases;
mod charts;
mod checks;
mod clients;
mod cluster;
mod delivery;
mod embedded;
mod fleet;
mod group;
mod hub_problems;
mod kubectl;
mod nested;
mod newcomers;
mod operator_key;
mod outage;
mod paused;
mod peers;
mod power;
mod reference;
mod released;
mod replicas;
mod repositories;
mod rings;
mod rollouts;
mod sets;
mod sign_in;
mod size;
mod sources;
mod strangers;
mod tidy;
mod tutorials;
mod upgrade;
