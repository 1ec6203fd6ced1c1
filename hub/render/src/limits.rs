//! Bounds on one rendering, so that no repository can take a hub down; each refusal names the bound.

/// Stack that a thread needs to render whatever these bounds let through: templates may be nested hundreds of times. Only what is used takes
/// memory.
pub const STACK_BYTES: usize = 16 << 20;

/// Bounds on one rendering.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Limits {
    /// Bytes of one source file.
    pub source_file_bytes: u64,
    /// Files and directories that may be listed.
    pub tree_files: usize,
    /// Bytes read by one rendering; each reading of a file counts, as each is a copy in memory.
    pub render_bytes: u64,
    /// Steps of one rendering: a resource that a transformer looks at is one, a kustomization [`KUSTOMIZATION`].
    pub steps: usize,
    /// Resources in the result.
    pub bundle_resources: usize,
    /// Bytes of one manifest as JSON.
    pub manifest_bytes: usize,
    /// Bytes of all manifests as JSON.
    pub bundle_bytes: usize,
    /// Kustomizations inside one another, and directories inside one another.
    pub depth: usize,
    /// Files and directories from elsewhere that kustomizations name by URL.
    pub remotes: usize,
}

/// The steps that one kustomization costs. Finding, reading and parsing it takes about as long as a thousand other steps, and the
/// default limit then allows five kustomizations for each resource of the largest Application.
pub(crate) const KUSTOMIZATION: usize = 1_000;

impl Default for Limits {
    fn default() -> Self {
        Self {
            source_file_bytes: 16 << 20,
            tree_files: 200_000,
            render_bytes: 256 << 20,
            steps: 50_000_000,
            bundle_resources: 10_000,
            manifest_bytes: 3 << 20,
            bundle_bytes: 64 << 20,
            depth: 64,
            remotes: 32,
        }
    }
}
