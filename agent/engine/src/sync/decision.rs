//! The third stage: decides whether a sync, prune, deletion or rollback is allowed or needed. It changes no object.
//!
//! # Syncs
//!
//! | module | part | responsibility |
//! |---|---|---|
//! | `permits` | | the guards that stop an action, and their explanation |
//! | `freeze` | | the syncs, prunes and deletions that a freeze blocks |
//! | `dependencies`, `readiness` | | waiting for other Applications, and being ready for them |
//! | `data_swap` | `DataSwaps` | the wait of a sync that would replace data with an empty copy |
//! | `suspension` | | the releases that a pause or an abort keeps from beginning |
//! | `site_request` | | the syncs and confirmations that a user requests at an air-gapped site |
//! | `rebuild` | | whether a recalled sync ran in a cluster that has since been rebuilt |
//! | `argo_cd` | | the refusal of every request that would change a skipped Argo CD |
//!
//! # Prunes and deletions
//!
//! | module | part | responsibility |
//! |---|---|---|
//! | `pruning`, `prune_blockers` | `PruneGuard` | the prunes that wait, and their explanation |
//! | `delete_facts` | | all facts for [`crate::may_delete`] |
//! | `consent` | | the deletions that a request permits, and those to which it is limited |
//! | `large_prune` | | the prunes that need an approval |
//! | `rollback_grace` | `RollbackGrace` | resources with data that a rollback may need |
//! | `hub_restore` | | resources with data after the hub is restored from a backup |
//! | `lost_takeovers` | | resources that a rollout may have taken over before the checkpoint was lost |
//! | `strays` | | resources that a restore of the cluster has brought back, or that Argo CD has left |
//! | `postponed` | | prunes of an app-of-apps parent that wait for a rollout |
//! | `run_history` | | the Jobs and hooks that have run, for an agent without a checkpoint |
//! | `deletion_cause` | | the commit or user, and the approvals, behind each deletion |
//!
//! # Failed releases and rollbacks
//!
//! | module | part | responsibility |
//! |---|---|---|
//! | `baseline_health` | | resources that were already unhealthy before a rollout |
//! | `health_history` | `HealthHistory` | the worst health since the last report |
//! | `restarts` | `RestartChecks` | containers that restart within a rollout's `minReady` |
//! | `rollback` | | the changes that a rollback undoes |
//! | `site_rollback`, `site_checks` | `SiteRollbacks` | rollbacks that the agent decides without a hub |
//! | `confirmation` | `ConnectionTrial` | the wait for a new connection to a hub after a release |

pub(super) mod argo_cd;
pub(super) mod baseline_health;
pub(super) mod changed_hooks;
pub(super) mod confirmation;
pub(super) mod consent;
pub(super) mod data_swap;
pub(super) mod delete_facts;
pub(super) mod deletion_cause;
pub(super) mod dependencies;
pub(super) mod freeze;
pub(super) mod health_history;
pub(super) mod hub_restore;
pub(super) mod large_prune;
pub(super) mod lost_takeovers;
pub(super) mod permits;
pub(super) mod postponed;
pub(super) mod prune_blockers;
pub(super) mod pruning;
mod readiness;
pub(super) mod rebuild;
pub(super) mod restarts;
pub(super) mod rollback;
pub(super) mod rollback_grace;
pub(super) mod run_history;
mod site_checks;
pub(super) mod site_request;
pub(super) mod site_rollback;
pub(super) mod strays;
pub(super) mod suspension;
