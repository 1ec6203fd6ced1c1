//! The metrics of rendering and of ApplicationSet generators.

use std::{fmt, time::Duration};

use windlass_hub_core::{ObjectKey, State};
use windlass_hub_state::blobs::BundleSizes;
use windlass_metrics::{Counters, Exposition, Histograms, Peak};
use windlass_model::resource::Kind;
use windlass_render::ReadUsage;

/// Argo CD's bucket bounds in seconds, with lower and higher ones. Common alert rules compare with 60 s.
const RECONCILE_BOUNDS: [f64; 12] = [0.01, 0.05, 0.25, 0.5, 1.0, 2.0, 4.0, 8.0, 16.0, 32.0, 64.0, 300.0];
/// Prometheus' default bucket bounds in seconds, which Argo CD uses for ApplicationSets, with a lower and a higher one.
const DEFAULT_BOUNDS: [f64; 13] = [0.001, 0.005, 0.01, 0.025, 0.05, 0.1, 0.25, 0.5, 1.0, 2.5, 5.0, 10.0, 60.0];

#[derive(Clone, Copy, Debug)]
pub(crate) enum RenderResult {
    Rendered,
    Cached,
    Failed,
}

/// The work of this hub's renderer and planner.
#[derive(Debug)]
pub struct PlannerMetrics {
    /// By the Application's namespace and the UID of its cluster.
    pub(crate) reconciles: Histograms<2>,
    /// By the ApplicationSet's namespace and name.
    pub(crate) generations: Histograms<2>,
    renders: Counters<1>,
    render_times: Histograms<0>,
    /// By project.
    pub(crate) throttled: Counters<1>,
    pub peaks: LimitPeaks,
}

/// The largest recent use of each configurable limit on rendering and generation.
#[derive(Debug, Default)]
pub struct LimitPeaks {
    pub source_file_bytes: Peak<u64>,
    pub tree_files: Peak<usize>,
    pub render_bytes: Peak<u64>,
    pub render_time: Peak<Duration>,
    pub bundle_resources: Peak<usize>,
    pub bundle_bytes: Peak<usize>,
    pub manifest_bytes: Peak<usize>,
    pub applicationset_bytes: Peak<usize>,
}

impl LimitPeaks {
    pub(crate) fn observe_reads(&self, usage: ReadUsage) {
        self.source_file_bytes.observe(usage.largest_file_bytes);
        self.tree_files.observe(usage.entries);
        self.render_bytes.observe(usage.bytes);
    }

    pub(crate) fn observe_bundle(&self, sizes: BundleSizes) {
        self.bundle_resources.observe(sizes.resources);
        self.bundle_bytes.observe(sizes.bytes);
        self.manifest_bytes.observe(sizes.largest_manifest_bytes);
    }
}

impl RenderResult {
    const fn label(self) -> &'static str {
        match self {
            Self::Rendered => "rendered",
            Self::Cached => "cached",
            Self::Failed => "failed",
        }
    }
}

impl Default for PlannerMetrics {
    fn default() -> Self {
        let renders = Counters::default();
        for result in [RenderResult::Rendered, RenderResult::Cached, RenderResult::Failed] {
            renders.set([result.label()], 0);
        }
        Self {
            reconciles: Histograms::new(&RECONCILE_BOUNDS),
            generations: Histograms::new(&DEFAULT_BOUNDS),
            renders,
            render_times: Histograms::new(&DEFAULT_BOUNDS),
            throttled: Counters::default(),
            peaks: LimitPeaks::default(),
        }
    }
}

impl PlannerMetrics {
    pub(crate) fn count_render(&self, result: RenderResult) {
        self.renders.increment([result.label()]);
    }

    pub(crate) fn observe_worker(&self, time: Duration) {
        self.render_times.observe([], time);
        self.peaks.render_time.observe(time);
    }

    /// Writes the metrics, without the series of deleted objects. `server_of` returns the label `dest_server` for a Cluster's UID.
    ///
    /// # Errors
    /// Fails if the client has disconnected.
    pub fn write(
        &self,
        out: &mut Exposition<'_>,
        state: &State,
        server_of: impl Fn(&str) -> Option<String>,
    ) -> fmt::Result {
        let metric = ("argocd_app_reconcile", "The seconds to compute the manifests of an Application.");
        let relabel = |[namespace, cluster]: [String; 2]| Some([namespace, server_of(&cluster)?]);
        self.reconciles.write(out, metric, ["namespace", "dest_server"], relabel)?;
        let metric = ("argocd_appset_reconcile", "The seconds to run the generators of an ApplicationSet.");
        self.generations.write(out, metric, ["namespace", "name"], |[namespace, name]| {
            let key = ObjectKey::new(Kind::ApplicationSet, namespace, name);
            state.object(&key).is_some().then_some([key.name.namespace, key.name.name])
        })?;
        self.renders.write(out, "windlass_renders_total", "The renderings of Applications.", ["result"])?;
        let help = "The times that a project's generators or renders took longer than its turn.";
        self.throttled.write(out, "windlass_project_throttled_total", help, ["project"])?;
        let metric = ("windlass_render_duration_seconds", "The time that a worker spent rendering manifests once.");
        self.render_times.write(out, metric, [], Some)
    }
}
