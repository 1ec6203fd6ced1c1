//! Plans and explains the gated Rollouts of state versions 5 and 6, until every hub supports version 7.

mod explain;
mod planner;

pub use self::planner::{Comparison, begin, comparisons};
pub(crate) use self::{explain::explain, planner::proceed};
