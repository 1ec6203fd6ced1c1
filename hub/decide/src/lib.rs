//! The hub's decisions: planning, rollout control, access, settings, the rules for agents, explanations and plans.
//!
//! This crate reads the state of `windlass-hub-core` and returns commands or views. `State::apply` cannot call it, so
//! its results may change in any release without a new state version.
//!
//! This crate never reads a clock, a socket, a disk or a random number.
//!
//! # Modules
//!
//! | module | subject |
//! |---|---|
//! | [`access`] | RBAC, and who may write which object |
//! | [`agents`] | the desired state and rules that agents receive, their status reports, and their enrolment |
//! | [`change_plan`] | what merging a revision or sending a request would do: plans and forecasts |
//! | [`hubs`] | the problems of the hubs, and the recovery after a restore |
//! | [`planner`] | turns ApplicationSets into Applications, and Applications into assignments and deletions |
//! | [`projects`] | the restrictions and sync windows of AppProjects |
//! | [`rollouts`] | rollout control, freezes and verified images |
//! | [`settings`] | Argo CD's settings, quotas, mirrored Secrets, and the validation of objects |
//! | [`status`] | statuses, explanations, Events and the wording of stored messages |
//!
//! # Where decisions are made
//!
//! | decision | file |
//! |---|---|
//! | whether a caller has a permission | `access/rights.rs`, checked by `hub/api/src/authorization.rs` |
//! | whether an object is valid | `settings/validate.rs` |
//! | which objects are deleted with their owner or Namespace | `planner/owners.rs` |
//! | which waiting deletions the end of an observe mode must find | `planner/deletions.rs` |
//! | which deletions of Applications wait for a rollout | `planner/removal_gate.rs` |
//! | which Cluster a destination refers to | `projects/destination.rs` |
//! | whether a project permits an Application | `projects.rs` |
//! | which rules a project inherits | `projects/global.rs` |
//! | which namespaces are enabled, and which policy an ApplicationSet has | `settings/parameters.rs` |
//! | which live objects a request may read or change | `agents/rules/access.rs`, enforced by `hub/api/src/subresources/live/access.rs` and `agent/src/ask/scope.rs` |
//! | whether a user, a parent or the Secret mirror may write an object of the hub's API | `access/gate.rs` |
//! | which Argo CD settings and REST parameters get a warning | `settings.rs`, `hub/api/src/argo/routes.rs` |
//! | which signatures a commit needs | `projects/integrity.rs`, enforced for all rendering and generation by `hub/state/src/repositories/reader.rs` |
//! | what a manual sync or refresh does | `planner/operations.rs` |
//! | whether only an upgrade changed the manifests | `planner/rerendering.rs` |
//! | which inputs may render missing manifests again | `planner/lost_bundles.rs` |
//! | whether a fleet token may ask for an existing Cluster | `agents/replacements.rs` |
//! | which status reports may share a log entry | `agents/report_batches.rs` |
//! | whether a stored time may schedule work | `planner/stored_time.rs` |
//! | which settings an agent receives in addition to its assignments | `agents/rules.rs` |
//! | which changes an air-gapped site needs an export for | `agents/site_description.rs`, compared in `hub/core/src/air_gap/progress.rs` |
//! | which Secrets the hub mirrors from a cluster | `settings/secret_mirror.rs` |
//! | which inputs an Application has, and whether a scope is rendered | `planner/renders.rs` |
//! | which facts the rollout rules read | `rollouts/fleet.rs` |
//! | why a Rollout is waiting, and how to continue it | `rollouts/messages.rs`; `rollouts/explain.rs` for each member |
//! | which steps of a policy select no Application, and which sets nothing orders | `rollouts/step_coverage.rs` |
//! | whether a step has verified an image, and which step must | `rollouts/images/evidence.rs`, `rollouts/images/pipeline.rs` |
//! | which version of an image a promotion chooses | `rollouts/images/choice.rs` |
//! | which problems the hubs have, and when a hub hands over | `hubs/fitness.rs`, `hubs/fitness/handover.rs` |
//! | what resuming a held object would change, and whether it must wait | `hubs/recovery.rs`; `planner/sets/held.rs` for ApplicationSets |
//! | what a request would do, and whether a confirmation covers it | `change_plan/rehearsal.rs`, `change_plan/fates.rs`, `change_plan/harms.rs` |
//! | which guards stop a rollout's release, a manual sync or a delivery | `rollouts/guards.rs` |

pub mod access;
pub mod agents;
pub mod change_plan;
pub mod hubs;
mod moves;
pub mod planner;
pub mod projects;
pub mod rollouts;
pub mod settings;
pub mod status;

#[cfg(test)]
mod tests;
