//! Test utilities for the local machine: child processes with logs, free ports, work directories and polling with a
//! deadline.
//!
//! Every resource is released on drop, listens only on loopback, and waits with a deadline.

mod ports;
mod process;
mod programs;
mod scenario;
mod workdir;

pub use windlass_test_support::{START_DEADLINE, WAIT_DEADLINE, wait_until};

pub use self::{
    ports::free_port,
    process::{Process, Signal},
    programs::Programs,
    scenario::scenario,
    workdir::Workdir,
};
