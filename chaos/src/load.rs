//! Load tests with many agents against real hub processes: `windlass-chaos load`.
//!
//! Each agent enrols with a real token and runs the real session protocol over QUIC, but has no Kubernetes cluster. The
//! tests therefore measure the hub and the connections to it.
//!
//! | module | purpose |
//! |---|---|
//! | `agent` | one agent that enrols, connects with backoff and keeps a session |
//! | `agent_pool` | a set of agents and their statistics |
//! | `measure` | memory per session, and reconnect time after all hubs restart |
//! | `deliver` | latency from a commit to the last agent, and from a cluster change to the API |
//! | `rollout` | duration of a rollout and a rollback on simulated clusters |
//! | `fixture` | the Git repository, the ApplicationSet and complete agents |
//! | `cli` | command-line arguments |

pub mod agent;
pub mod agent_pool;
pub mod cli;
pub mod deliver;
mod fixture;
pub mod measure;
pub mod rollout;
