//! The hub's control loops: ApplicationSet generation, rendering, planning, timers and garbage collection.
//!
//! Each loop runs on a signal and periodically, reads the current state, and proposes the Raft commands that are
//! needed. Blob collection and repair run on every hub; the other loops act only on the leader. [`rendering`] is the
//! pool of render workers with its cache, [`providers`] polls SCM providers and plugins, and [`previews`] limits
//! ApplicationSet previews. [`change_plan`] computes the effect of an unmerged change, on any hub.
//!
//! This crate never changes the replicated state except by proposing a command, and never serves clients or agents.
//!
//! # Where decisions are made
//!
//! | decision | file |
//! |---|---|
//! | when a plugin runs, and which of its results is used | `rendering/plugins.rs`, `hub/core/src/state/plugin_runs.rs` |
//!
//! # Planning
//!
//! - **Decisions** are in `hub/decide/src/planner`, and `hub/planner` does their I/O. A pass reads each reference once.
//! - **ApplicationSets** are generated outside the threads that serve the API, and only differences are proposed. One
//!   generator can name repositories for another, so the sources are not known in advance. If a source is missing, the
//!   planner discards the run, fetches the source and runs the generators again.
//! - **Renderings** are cached by the values and the Git object IDs that they read, and Applications that agree on both
//!   share one (`rendering/cache.rs`). If 50 or more Applications track one reference, the planner compares a new commit with the previous one, and evaluates only the Applications
//!   that read a changed file.
//! - **Followers copy** that cache in the background (`rendering/cache_copy.rs`), so that a new leader starts with it.
//! - **A review** renders a slice of the Applications again in the background, and proposes nothing. If a remote
//!   resource, a cluster's APIs or the time has changed a result, one pass plans all Applications that read such inputs.
//! - **A commit that does not affect an Application** causes no message to its agent. At the end of a pass,
//!   `RevisionSweep` moves the status of up to 500 such Applications to the commit, with one log entry that names a
//!   range of Applications.
//! - **A plan** becomes one Rollout. Parts of 200 members are staged in the log while the rest is still rendering, and
//!   one small entry activates them. They are then carried out one at a time, so other commands wait for at most one
//!   part. The next leader finishes an interrupted plan.
//! - **Each planned change** names the Application's `metadata.generation` and the target that it was planned for. If
//!   either has changed, `State::apply` skips the change, and the next pass plans it again.
//! - **Each project has a turn** in a pass. Its generators and renders that take longer continue in the background at the
//!   commits with which they began, and a later pass commits them. A removal waits for unfinished work that may receive it.
//! - **Many owners** that change at once are planned in groups of about 1,000 Applications, so that the first group
//!   does not wait for the last.
//!
//! # Plans of unmerged changes
//!
//! `ChangePlanner` serves `windlass plan` on any hub. Its result is a `ChangePlan`, which is not the plan of a pass.
//!
//! - It applies the commands of a real pass to a `Draft`, a copy of the state, and runs the rollout rules on that.
//! - The draft decides what would happen. Only the live state decides which repositories, credentials, plugins and
//!   provider queries may be used.
//! - `PlanRenderer` is the real renderer with its own workers. It reads the render cache but never writes it, stores no
//!   blob, and gets neither SOPS keys nor the real random seed. Withhold any new secret input there too.
//! - `ReadCheck` skips an Application if the object IDs that its last render read are unchanged.

pub mod change_plan;
mod collect;
mod connectivity;
mod dependencies;
mod deployed;
mod events;
pub mod generator_previews;
pub mod generator_trees;
mod joins;
pub mod metrics;
mod owners;
mod plan;
pub mod polls;
pub mod previews;
pub mod providers;
pub mod rendering;
mod repair;
mod rollouts;
#[cfg(test)]
mod testing;
mod tick;

pub use self::{
    collect::collect_garbage,
    connectivity::monitor_agents,
    dependencies::resolve_dependencies,
    deployed::DeployedBundles,
    events::write_events,
    joins::JoinRenderer,
    owners::collect_owned,
    plan::Planner,
    repair::{RepairRenderer, repair_blobs},
    rollouts::{RollCall, RolloutLoop},
    tick::tick,
};
