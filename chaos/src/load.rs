//! Load tests with many agents against real hub processes: `windlass-chaos load`.
//!
//! | module | purpose |
//! |---|---|
//! | `agent` | one light agent: the real protocol over QUIC, without a disk or a cluster |
//! | `agent_pool` | a set of light agents and their statistics |
//! | `benchmark` | the figures of one run, and their ratios to those of other binaries |
//! | `breadth` | the growth of each operation's cost with its input |
//! | `cost` | the CPU time and the counts of a change, without the idle part |
//! | `fixture` | the hubs, the Git repository and the ApplicationSets |
//! | `fleet` | the agents of a measurement: light, complete or separate processes |
//! | `monitor` | the latency of API reads, and the leader, during a measurement |
//! | `synced` | a watch that records when Applications are Synced |
//! | `usage` | the CPU time, memory and disk space of processes |
//! | `sessions`, `commit`, `rollout`, `reports`, `soak`, `churn`, `idle`, `objects` | the measurements |
//! | `cli` | command-line arguments |

mod agent;
mod agent_pool;
pub mod benchmark;
mod breadth;
mod churn;
pub mod cli;
pub mod commit;
mod cost;
mod fixture;
pub mod fleet;
mod idle;
mod monitor;
mod objects;
mod reports;
pub mod rollout;
mod sessions;
pub mod soak;
mod synced;
mod usage;
