//! Planning on the Raft leader: computes commands from the state and the rendered sources, without changing anything.
//!
//! - [`Applications`] turns Applications into assignments.
//! - [`Plans`] groups the assignments into commands.
//! - [`sets`] turns ApplicationSets into Applications.
//! - [`cluster_secrets`] creates Clusters from Argo CD's cluster Secrets.
//! - [`owners`] collects objects whose owners are gone, and finishes deletions.
//!
//! The results depend only on the arguments. Two planners can disagree only if one has an older state, and `apply`
//! rejects its commands.

mod applications;
mod calendar;
pub mod cluster_secrets;
mod comparisons;
mod operations;
pub mod owners;
mod plans;
mod repeats;
mod rerendering;
pub mod sets;
mod silence;
mod tried;

pub(crate) use self::operations::syncs_itself;
pub use self::{
    applications::{
        Applications, Observed, Prepared, ToRender, allows_unresolved_secrets, build_options, left_alone, news,
        parameters, with_sources,
    },
    comparisons::{Comparison, comparisons},
    operations::{Asked, asked, asked_of, asks_refresh, asks_to_go_back, may_ask, operation, termination},
    plans::{PlanLimits, Plans, begin, groups, proceed},
    repeats::Repetition,
    rerendering::{OutdatedTarget, rollback_version},
    silence::Listener,
    tried::{Found, looked_at, tried},
};
