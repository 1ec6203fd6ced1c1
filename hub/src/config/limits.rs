//! The section `[limits]`: what one hub takes on.

use serde::Deserialize;
use windlass_generate::GenerateLimits;

use super::ConfigError;

/// Every limit of the hub that can be changed. A value of zero is refused.
#[derive(Clone, Debug, PartialEq, Eq, Deserialize)]
#[serde(deny_unknown_fields, default)]
pub struct Limits {
    /// Bytes of one source file, 16 MiB: more is data, not a manifest.
    pub source_file_bytes: u64,
    /// Files of one tree, 200,000: a monorepo fits.
    pub tree_files: usize,
    /// Bytes read for one rendering, 256 MiB.
    pub render_bytes: u64,
    /// Seconds for one rendering, 10: the rest of the fleet must not wait for one overlay.
    pub render_seconds: u64,
    /// Resources of one bundle, 10,000.
    pub bundle_resources: usize,
    /// Bytes of one bundle, 64 MiB.
    pub bundle_bytes: usize,
    /// Bytes of one manifest, 3 MiB: twice what etcd takes.
    pub manifest_bytes: usize,
    /// JSON bytes of the Applications of one ApplicationSet, 192 MiB. All sets together may have twice as much.
    pub applicationset_bytes: usize,
    /// Renderings at a time; as many as there are processors when unset.
    pub renderers: usize,
    /// Bytes of an API object, 1 MiB: an entry of the log.
    pub object_bytes: usize,
    /// Watches at a time, 2,000.
    pub watches: usize,
    /// API requests in flight, 400, as a kube-apiserver.
    pub requests: usize,
    /// Sessions of agents, 10,000.
    pub sessions: usize,
    /// Connections without a certificate at a time, 256: enrolment only.
    pub strangers: usize,
}

impl Default for Limits {
    fn default() -> Self {
        Self {
            source_file_bytes: 16 << 20,
            tree_files: 200_000,
            render_bytes: 256 << 20,
            render_seconds: 10,
            bundle_resources: 10_000,
            bundle_bytes: 64 << 20,
            manifest_bytes: 3 << 20,
            applicationset_bytes: GenerateLimits::default().bytes,
            renderers: std::thread::available_parallelism().map_or(2, usize::from),
            object_bytes: 1 << 20,
            watches: 2_000,
            requests: 400,
            sessions: 10_000,
            strangers: 256,
        }
    }
}

impl Limits {
    /// Returns the limits of ApplicationSets and their previews.
    pub(crate) fn generation(&self) -> GenerateLimits {
        GenerateLimits { bytes: self.applicationset_bytes, ..GenerateLimits::default() }
    }

    /// Refuses limits that would refuse everything.
    pub(super) fn check(&self) -> Result<(), ConfigError> {
        let zero = |name: &'static str, is_zero: bool| {
            let message = "zero would refuse everything: leave it out for the default".to_owned();
            if is_zero { Err(ConfigError::Value { name, message }) } else { Ok(()) }
        };
        zero("limits.source_file_bytes", self.source_file_bytes == 0)?;
        zero("limits.tree_files", self.tree_files == 0)?;
        zero("limits.render_bytes", self.render_bytes == 0)?;
        zero("limits.render_seconds", self.render_seconds == 0)?;
        zero("limits.bundle_resources", self.bundle_resources == 0)?;
        zero("limits.bundle_bytes", self.bundle_bytes == 0)?;
        zero("limits.manifest_bytes", self.manifest_bytes == 0)?;
        zero("limits.applicationset_bytes", self.applicationset_bytes == 0)?;
        zero("limits.renderers", self.renderers == 0)?;
        zero("limits.object_bytes", self.object_bytes == 0)?;
        zero("limits.watches", self.watches == 0)?;
        zero("limits.requests", self.requests == 0)?;
        zero("limits.sessions", self.sessions == 0)?;
        zero("limits.strangers", self.strangers == 0)
    }
}
