//! Withholds new Secrets from a cluster whose privacy is [assumed](windlass_model::resource::ClusterPrivacy::Assumed).
//!
//! An Application of another project that already runs there keeps its destination, so that an upgrade stops no deployment
//! that reveals nothing.

use windlass_model::{ids::Digest, kinds::ManifestKind};

/// The limit of an Application that may stay on a private cluster only because it already runs there.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct WithheldSecrets {
    pub(crate) project: String,
    pub(crate) cluster: String,
    pub(crate) tenant: String,
    /// The bundles that the cluster has already received.
    pub(crate) delivered: Vec<Digest>,
}

impl WithheldSecrets {
    /// Returns the reason why the cluster must not receive a bundle with these kinds.
    #[must_use]
    pub fn denial(&self, bundle: &Digest, kinds: &[ManifestKind]) -> Option<String> {
        let Self { project, cluster, tenant, delivered } = self;
        let has_secret = kinds.iter().any(|it| it.group.is_empty() && it.kind == "Secret");
        (has_secret && !delivered.contains(bundle)).then(|| {
            format!(
                "the new manifests contain a Secret, so they are not sent to {cluster}, a private cluster of {tenant}. The \
                 deployed resources stay. Delete the Application, or ask an administrator to send its Secrets to that tenant \
                 with `windlass proj set {project} --tenant-clusters {tenant}`"
            )
        })
    }
}
