//! The `[limits]` section of the configuration: the size and concurrency limits of one hub.

use serde::Deserialize;
use windlass_generate::GenerateLimits;

use super::ConfigError;

/// The configurable limits of a hub. Every value must be greater than zero.
#[derive(Clone, Debug, PartialEq, Eq, Deserialize)]
#[serde(deny_unknown_fields, default)]
pub struct Limits {
    /// The maximum size of one source file. Defaults to 16 MiB, which exceeds any real manifest.
    pub source_file_bytes: u64,
    /// The maximum number of files in one source tree. Defaults to 200,000, which fits a monorepo.
    pub tree_files: usize,
    /// The maximum number of bytes read to render one Application. Defaults to 256 MiB.
    pub render_bytes: u64,
    /// The time limit for rendering one Application. Defaults to 10 s, so that one slow overlay cannot delay the fleet.
    pub render_seconds: u64,
    /// The maximum number of resources that one Application can render. Defaults to 10,000.
    pub bundle_resources: usize,
    /// The maximum total size of one Application's rendered manifests. Defaults to 64 MiB.
    pub bundle_bytes: usize,
    /// The maximum size of one manifest. Defaults to 3 MiB, which is twice etcd's limit.
    pub manifest_bytes: usize,
    /// The maximum JSON size of the Applications of one ApplicationSet. Defaults to 192 MiB. All ApplicationSets
    /// together may use twice as much.
    pub applicationset_bytes: usize,
    /// The maximum number of concurrent renders. Defaults to the number of CPUs.
    pub renderers: usize,
    /// The maximum size of an API object. Defaults to 1 MiB, the size limit of a Raft log entry.
    pub object_bytes: usize,
    /// The maximum number of concurrent API watches. Defaults to 2,000.
    pub watches: usize,
    /// The maximum number of API requests in flight. Defaults to 400, as in kube-apiserver.
    pub requests: usize,
    /// The maximum number of agent sessions. Defaults to 10,000.
    pub sessions: usize,
    /// The maximum number of concurrent connections without a client certificate, which can only enrol. Defaults to
    /// 256.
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

    /// Returns an error for the first limit that is zero.
    pub(super) fn check(&self) -> Result<(), ConfigError> {
        let zero = |name: &'static str, is_zero: bool| {
            let message = "must be greater than zero; remove the key to use the default".to_owned();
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
