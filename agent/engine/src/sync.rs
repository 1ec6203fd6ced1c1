//! The state machine that reconciles one Application on one cluster.
//!
//! ```text
//! new ──► handle_kinds, handle_desired (each of missing_bundles), handle_live, handle_outcome, handle_assignment, end
//!            │ after each of them:
//!            ├─► poll_action until None; perform side by side
//!            ├─► poll_timeout: call poll_action again at that time
//!            └─► status: make status reports; acknowledge_report when one is acknowledged
//! ```
//!
//! The reconciler is level-triggered: each poll decides from the complete current state. Steps that must not be
//! repeated are recorded in the [`crate::ResumePoint`], which is saved before the actions that depend on it.
//!
//! # Parts
//!
//! [`Reconciler`] only connects its parts. Each part keeps its fields private, and its signatures show which other
//! parts it reads or changes. Only the module `reconciler` can change the `Inputs`.
//!
//! | module | part | state |
//! |---|---|---|
//! | `record` | `Record` | the resume point, and whether it must be saved |
//! | `schedule` | `Schedule` | actions in flight, the next poll, and the API server's backoff |
//! | `bundles` | `Bundles` | manifests, and their comparison with the cluster (`compare`, `pair`, `verdict`) |
//! | `baselines` | `Baselines` | the differences that the API server makes to manifests |
//! | `rechecks` | `Rechecks` | the next check of whether the cause of each such difference has ended |
//! | `live_cache` | `LiveCache` | live objects with their `facts`, and the inventory |
//! | `observe` | `Observer` | API discovery, and requests for live objects |
//! | `pods`, `endpoints` | `PodChecks` | the Pods of unhealthy workloads and of Services |
//! | `restarts` | `RestartChecks` | containers that restart within a rollout's `minReady` |
//! | `job_checks` | `JobChecks` | the Jobs that a rollout step runs as checks |
//! | `health_history` | `HealthHistory` | the worst health since the last report |
//! | `decide` | `Decisions` | when an operation starts or stops, and why none does |
//! | `pruning` | `PruneGuard` | the resources that a sync keeps, and the prunes that wait |
//! | `data_swap` | `DataSwaps` | the wait of a sync that would replace data with an empty copy |
//! | `operation` | `Operations` | the running operation with its tasks, and the results of finished ones |
//! | `deletion` | `Deletion` | the deletion of the Application |
//! | `site_rollback`, `site_checks` | `SiteRollbacks` | rollbacks that the agent decides without a hub |
//! | `confirmation` | `ConnectionTrial` | the wait for a new connection to a hub after a release |
//!
//! These modules have no state in memory:
//!
//! | module | responsibility |
//! |---|---|
//! | `view` | read access to the inputs, bundles, live objects and Pods, and the health that follows from them |
//! | `rollback` | the changes that a rollback undoes |
//! | `namespace`, `placement` | the destination namespace, and releases that change it or its metadata |
//! | `postponed` | prunes of an app-of-apps parent that wait for a rollout |
//! | `delete_facts` | all facts for [`crate::may_delete`] |
//! | `large_prune` | the prunes that need an approval |
//! | `prune_blockers` | the explanation of the prunes that wait |
//! | `hub_restore` | resources with data after the hub is restored from a backup |
//! | `lost_takeovers` | resources that a rollout may have taken over before the checkpoint was lost |
//! | `rebuild` | whether a recalled sync ran in a cluster that has since been rebuilt |
//! | `baseline_health` | resources that were already unhealthy before a rollout |
//! | `deletion_cause` | the commit or user, and the approvals, behind each deletion |
//! | `argo_cd` | the refusal of every request that would change a skipped Argo CD |
//! | `permits` | the guards that stop an action, and their explanation |
//! | `freeze` | the syncs, prunes and deletions that a freeze blocks |
//! | `site_request` | the syncs and confirmations that a user requests at an air-gapped site |
//! | `dependencies` | waiting for other Applications |
//! | `report`, `remarks` | the Application's status |
//! | `managed`, `diff_view` | desired and live objects for diffs |
//!
//! # Paths that delete
//!
//! No other function returns a request that deletes an object, or that ends its tracking. Each delete request has a cause,
//! and a permit from [`crate::may_delete`].
//!
//! | object | module | decided by | requested by |
//! |---|---|---|---|
//! | a resource that is no longer in Git | `operation::prunes` | `decide_prune` | `issue_prune` |
//! | a resource of a deleted Application | `deletion` | `next_removal` | `removal_request` |
//! | a hook of an earlier run | `operation::hooks` | the hook's delete policy | `issue_hook` |
//! | a finished or interrupted hook | `operation::hooks` | the hook's delete policy | `clean_up_hooks` |
//! | the Job of an earlier check | `job_checks` | `request_for_live_job` | `JobChecks::poll` |
//! | a resource that is recreated | `operation::recreation` | [`crate::recreate`] | `issue_apply` |

mod argo_cd;
mod baseline_health;
mod baselines;
mod bundle_objects;
mod bundles;
mod compare;
mod confirmation;
mod data_swap;
mod decide;
mod delete_facts;
mod deletion;
mod deletion_cause;
mod dependencies;
mod dependency_status;
mod diff_view;
mod endpoints;
mod facts;
mod findings;
mod freeze;
mod health_history;
mod hub_restore;
mod inputs;
mod job_checks;
mod large_prune;
mod live_cache;
mod live_objects;
mod lost_takeovers;
mod managed;
mod namespace;
mod observe;
mod operation;
mod pair;
mod permits;
mod placement;
mod pod_list;
mod pods;
mod postponed;
mod prune_blockers;
mod pruning;
mod readiness;
mod rebuild;
mod rechecks;
mod reconciler;
mod record;
mod remarks;
mod report;
mod restarts;
mod rollback;
mod rollback_grace;
mod schedule;
mod site_checks;
mod site_request;
mod site_rollback;
mod time_of_day;
mod verdict;
mod view;
mod walk;

pub use self::{
    dependency_status::{DependencyStatus, DependencyStatuses},
    managed::{DesiredManifest, ManagedObject},
    reconciler::{Reconciler, queries::dependency_statuses},
    site_request::{SiteRefusal, SiteRequest},
    site_rollback::{SiteRollbackProgress, SiteRollbackView},
    time_of_day::TimeOfDay,
};
