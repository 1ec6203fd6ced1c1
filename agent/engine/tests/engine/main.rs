//! The engine against the simulated cluster, in virtual time.

#![allow(clippy::unwrap_used, clippy::indexing_slicing, reason = "a panic is how a test fails")]

mod back;
mod comparison;
mod driver;
mod end;
mod failure;
mod health;
mod hooks;
mod lifecycle;
mod operations;
mod options;
mod pod_failures;
mod projects;
mod random;
mod resume;
mod rules;
mod sickness;
mod time_of_day;
mod trial;
