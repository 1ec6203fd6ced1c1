//! Tests live queries that hubs forward to an agent: logs, Events, live objects and resource actions.
//!
//! Covers simulated and real clusters, clients that stop reading, and agents that exit during a request.

mod group;
mod large;
mod operators;
mod projects;
mod real;
