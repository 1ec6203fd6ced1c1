//! Fault injection against real hub processes: `windlass-chaos cluster`.
//!
//! Each test starts a hub cluster on loopback, runs clients that record their operations, and injects a fault. This
//! covers real processes, disks, QUIC and TLS. The seed does not make a run fully reproducible, because thread and
//! socket timing varies.
//!
//! | module | purpose |
//! |---|---|
//! | `group`, `programs` | start, join, kill, pause and restart hub processes |
//! | `links` | UDP proxies that drop, delay, duplicate, reorder, rate-limit or block datagrams per (sender, receiver) |
//! | `api`, `register`, `workload` | API clients that retry as real clients do |
//! | `history`, `linearizable` | the recorded client operations and their linearizability check |
//! | `agent` | join tokens, and agents as processes or tasks |
//! | `fleet` | simulated clusters and a Git repository to deploy to them |
//! | `fixture` | the setup and final checks that all scenarios share |
//! | `kill`, `scenarios`, `bench` | the tests and benchmarks, which `cli` selects |

pub mod agent;
pub mod api;
pub mod bench;
pub mod cli;
pub mod fixture;
pub mod fleet;
pub mod group;
pub mod history;
pub mod kill;
pub mod latency;
pub mod linearizable;
pub mod links;
pub mod register;
pub mod scenarios;
pub mod workload;
