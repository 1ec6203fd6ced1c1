//! Withholds new Secrets from a cluster that no administrator has confirmed as their receiver.
//!
//! Its Applications keep deploying everything else, so that neither an upgrade nor a restore stops a deployment that reveals
//! nothing.

use windlass_formats::command;
use windlass_hub_core::state::AssignmentRecord;
use windlass_model::{ids::Digest, kinds::ManifestKind};

/// The limit of an Application whose cluster gets no new Secrets.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct WithheldSecrets {
    pub(crate) cluster: String,
    pub(crate) cause: WithholdingCause,
    /// The bundles that the cluster has already received.
    pub(crate) delivered: Vec<Digest>,
}

/// The reason why a cluster gets no new Secrets.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum WithholdingCause {
    /// The cluster is private, and an Application of another project [may stay](super::may_stay) there.
    PrivateCluster { project: String, tenant: String },
    /// The cluster's agent is [suspended](super::SuspendedAgents).
    SuspendedAgent,
}

impl WithheldSecrets {
    /// Returns the reason why the cluster must not receive a bundle with these kinds.
    #[must_use]
    pub fn denial(&self, bundle: &Digest, kinds: &[ManifestKind]) -> Option<String> {
        let Self { cluster, cause, delivered } = self;
        if !has_secret(kinds) || delivered.contains(bundle) {
            return None;
        }
        let reason = match cause {
            WithholdingCause::PrivateCluster { project, tenant } => format!(
                "a private cluster of {tenant}. The deployed resources stay. Delete the Application, or ask an \
                 administrator to send its Secrets to that tenant with `{}`",
                command!("windlass proj set {} --tenant-clusters {}/{}", project, tenant, cluster)
            ),
            WithholdingCause::SuspendedAgent => format!(
                "whose removal the hub may have lost in a restore. The deployed resources stay. Remove the cluster \
                 again, or ask an administrator to confirm it with `{}`",
                command!("windlass recovery resume --credential agent/{}", cluster)
            ),
        };
        Some(format!("the new manifests contain a Secret, so they are not sent to {cluster}, {reason}"))
    }
}

pub(crate) fn has_secret(kinds: &[ManifestKind]) -> bool {
    kinds.iter().any(|it| it.group.is_empty() && it.kind == "Secret")
}

/// Returns the bundles that the cluster of an assignment may have received.
pub(crate) fn delivered_bundles(assignment: &AssignmentRecord) -> Vec<Digest> {
    let bundles = [&assignment.target, &assignment.released, &assignment.last_good];
    bundles.into_iter().flatten().map(|bundle| bundle.digest).collect()
}
