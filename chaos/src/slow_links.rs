//! Measures the traffic and delivery times of a real hub and agent on a slow link: `windlass-chaos links`.
//!
//! [`relay`] is the link, [`site`] runs the processes at both of its ends, and [`measure`] has one function for each
//! row of the benchmark.

pub mod cli;
pub mod measure;
pub mod relay;
pub mod site;
