//! Plans on the leader: reads the state and what the shell has observed, proposes commands, changes nothing itself.
//!
//! [`Applications`] turns Applications into assignments, [`Plans`] groups these into commands, [`sets`] turns ApplicationSets into
//! Applications, [`cluster_secrets`] gives those who come from Argo CD their Clusters, [`owners`] ends what lost its owner and
//! finishes deletions. All of it is a function of its arguments, so two planners at different applied indexes can only differ in
//! what they have seen, and `apply` refuses the one that is behind.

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
