//! The use of the hub's limits.

use std::time::Duration;

use windlass_hub_metrics::StateUsage;
use windlass_metrics::LimitUse;

use super::HubComponents;
use crate::config::Limits;

/// Returns the use of each limit. `state` is `None` on a hub that does not export the replicated state.
pub(super) fn of(hub: &HubComponents, limits: &Limits, state: Option<StateUsage>) -> Vec<LimitUse> {
    // No `..`, so that a new limit does not compile without a metric.
    let Limits {
        source_file_bytes,
        tree_files,
        render_bytes,
        render_seconds,
        bundle_resources,
        bundle_bytes,
        manifest_bytes,
        applicationset_bytes,
        renderers,
        object_bytes: _,
        watches,
        requests,
        sessions,
        strangers,
    } = *limits;
    let (renderer, agents) = (&hub.backend.renderer, hub.agents.stats());
    let peaks = &renderer.metrics().peaks;
    let entries = peaks.tree_files.get().max(hub.backend.sources.metrics().tree_files.get());
    let mut uses = vec![
        LimitUse::new("source_file_bytes", peaks.source_file_bytes.get(), source_file_bytes),
        LimitUse::new("tree_files", entries, tree_files),
        LimitUse::new("render_bytes", peaks.render_bytes.get(), render_bytes),
        LimitUse::new("render_seconds", peaks.render_time.get(), Duration::from_secs(render_seconds)),
        LimitUse::new("bundle_resources", peaks.bundle_resources.get(), bundle_resources),
        LimitUse::new("bundle_bytes", peaks.bundle_bytes.get(), bundle_bytes),
        LimitUse::new("manifest_bytes", peaks.manifest_bytes.get(), manifest_bytes),
        LimitUse::new("applicationset_bytes", peaks.applicationset_bytes.get(), applicationset_bytes),
        LimitUse::new("renderers", renderers.saturating_sub(renderer.idle_workers()), renderers),
        LimitUse::new("watches", hub.api.watches(), watches),
        LimitUse::new("requests", hub.api.requests(), requests),
        LimitUse::new("sessions", agents.open, sessions),
        LimitUse::new("strangers", agents.unauthenticated, strangers),
    ];
    if let Some(state) = state {
        uses.push(LimitUse::new("object_bytes", state.largest_object_bytes, hub.api.object_bytes_max()));
        uses.push(LimitUse::new(
            "applications_per_applicationset",
            state.largest_set,
            limits.generation().applications,
        ));
        uses.extend(state.limits);
    }
    uses
}
