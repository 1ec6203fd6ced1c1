//! The engine against the simulated cluster, in virtual time.

#![allow(clippy::unwrap_used, clippy::indexing_slicing, reason = "a panic is how a test fails")]

mod argo_cd;
mod baseline_health;
mod comparison;
mod confirmation;
mod data_swap;
mod delete_hooks;
mod delete_rules;
mod deletion_causes;
mod dependencies;
mod driver;
mod dry_run;
mod exact_writes;
mod failure;
mod freeze;
mod full_disk;
mod guards;
mod health;
mod hooks;
mod hub_restore;
mod job_checks;
mod lifecycle;
mod local_hold;
mod lost_checkpoint;
mod min_ready;
mod observe_mode;
mod operations;
mod options;
mod other_writers;
mod placement;
mod pod_failures;
mod postponed_prunes;
mod projects;
mod random;
mod recreation;
mod resume;
mod rollback;
mod rules;
mod secret_references;
mod site_rollback;
mod slow_scripts;
mod time_of_day;
mod timeouts;
mod waiting_prunes;
