//! Questions through the hubs to an agent: logs, Events, live objects and actions, asked at any hub, of a simulated and of a real
//! cluster; what becomes of them when nobody reads, and when the agent dies.

mod group;
mod projects;
mod real;
