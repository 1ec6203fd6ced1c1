//! The fourth stage: starts and runs the work that changes the cluster.
//!
//! | module | part | responsibility |
//! |---|---|---|
//! | `start` | `Decisions` | when an operation starts or stops, and why none does |
//! | `runner` | `Operations` | the running operation with its tasks, and the results of finished ones |
//! | `deletion` | `Deletion` | the deletion of the Application |
//! | `job_checks` | `JobChecks` | the Jobs that a rollout step runs as checks |
//! | `release_records` | `ReleaseRecords` | the deleted records of Helm releases |

pub(super) mod deletion;
pub(super) mod job_checks;
pub(super) mod release_records;
pub(super) mod runner;
pub(super) mod start;
