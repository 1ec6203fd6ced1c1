//! The metrics of Git operations, with Argo CD's names.

use std::{fmt, time::Instant};

use windlass_metrics::{Counters, Exposition, Gauges, Histograms, Peak};

/// Argo CD's bucket bounds in seconds, with lower and higher ones. Common alert rules compare with 30 s.
const REQUEST_BOUNDS: [f64; 13] = [0.025, 0.1, 0.25, 0.5, 1.0, 2.0, 4.0, 10.0, 20.0, 40.0, 80.0, 300.0, 600.0];

#[derive(Clone, Copy, Debug)]
pub(crate) enum GitRequest {
    List,
    Fetch,
}

/// The Git requests of one hub. Repositories are named by their URL without a password.
#[derive(Debug)]
pub struct SourceMetrics {
    requests: Counters<2>,
    durations: Histograms<2>,
    pub(crate) failures: Counters<2>,
    pub(crate) pending: Gauges<1>,
    /// The number of directory entries that were read from one commit.
    pub tree_files: Peak<usize>,
}

impl Default for SourceMetrics {
    fn default() -> Self {
        Self {
            requests: Counters::default(),
            durations: Histograms::new(&REQUEST_BOUNDS),
            failures: Counters::default(),
            pending: Gauges::default(),
            tree_files: Peak::default(),
        }
    }
}

impl SourceMetrics {
    /// Runs a request, and records it whether or not it succeeds.
    pub(crate) fn measure<T>(&self, repository: &str, kind: GitRequest, request: impl FnOnce() -> T) -> T {
        let kind = match kind {
            GitRequest::List => "ls-remote",
            GitRequest::Fetch => "fetch",
        };
        let started = Instant::now();
        let result = request();
        self.requests.increment([repository, kind]);
        self.durations.observe([repository, kind], started.elapsed());
        result
    }

    /// Writes the metrics.
    ///
    /// # Errors
    /// Fails if the client has disconnected.
    pub fn write(&self, out: &mut Exposition<'_>) -> fmt::Result {
        let labels = ["repo", "request_type"];
        self.requests.write(out, "argocd_git_request_total", "The requests to Git repositories.", labels)?;
        let durations = ("argocd_git_request_duration_seconds", "The duration of requests to Git repositories.");
        self.durations.write(out, durations, labels, Some)?;
        let help = "The failed attempts to resolve or fetch a Git revision.";
        self.failures.write(out, "argocd_git_fetch_fail_total", help, ["repo", "revision"])?;
        let help = "The Git operations that are running or waiting.";
        self.pending.write(out, "argocd_repo_pending_request_total", help, ["repo"])
    }
}
