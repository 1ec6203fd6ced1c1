//! The integration test binary, with one module per feature.

#![allow(
    clippy::indexing_slicing,
    clippy::unwrap_used,
    clippy::print_stdout,
    reason = "tests may panic on failure, and print their measurements"
)]

mod access;
mod agent;
mod agent_upgrades;
mod airgap;
mod airgap_export;
mod airgap_images;
mod airgap_report;
mod app_of_apps;
mod argo_import;
mod argo_rollouts;
mod argo_settings;
mod argocd_cli;
mod awkward_text;
mod backup;
mod blockers;
mod cases;
mod charts;
mod checks;
mod clients;
mod cluster;
mod cluster_apis;
mod cluster_values;
mod cutover;
mod deletion_safeguard;
mod delivery;
mod dependencies;
mod disasters;
mod downloads;
mod edge_sites;
mod embedded;
mod enrolment;
mod evidence;
mod fair_share;
mod fleet;
mod forecasts;
mod formation;
mod generated_edits;
mod harness_services;
mod helm_charts;
mod helm_lifecycle;
mod hub_join;
mod hub_problems;
mod hub_settings;
mod job_checks;
mod kubectl;
mod live_queries;
mod metrics;
mod monitoring;
mod new_clusters;
mod node;
mod notifications;
mod on_demand_sync;
mod operator_key;
mod orphans;
mod outage;
mod packages;
mod packet_filter;
mod paused;
mod plan;
mod plugins;
mod power;
mod reference;
mod released;
mod replicas;
mod repositories;
mod rings;
mod rollbacks;
mod rollouts;
mod sealed_secrets;
mod secret_references;
mod sets;
mod sign_in;
mod size;
mod slow_webhooks;
mod sops;
mod sources;
mod story;
mod support_bundle;
mod tcp_fallback;
mod tidy;
mod too_old_agents;
mod traffic;
mod trigger_conditions;
mod trust_store;
mod tutorials;
mod twin;
mod unauthenticated;
mod unknown_status;
mod upgrade;
