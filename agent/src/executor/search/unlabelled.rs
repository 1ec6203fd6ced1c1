//! Finds the objects of a deleted Application that lack the owner label, by the names in its manifests and its
//! last status report.
//!
//! An Application that was already in sync when Windlass took it over has labelled nothing, so a search by label alone
//! would leave its objects behind.

use std::collections::BTreeSet;

use windlass_engine::{resume::InventoryItem, tracking};
use windlass_model::manifest::ResourceKey;
use windlass_protocol::{
    codec,
    message::{Assignment, BundleIndex},
    session::BLOB_BYTES_MAX,
};

use super::{FoundObjects, UntrackedDeletion};
use crate::{
    checkpoint::Checkpoint,
    cluster::{ClusterError, ClusterPort, Discovery, Target},
};

/// Returns `found`, extended by the objects that appear in an Application's manifests or last report, and have its
/// tracking annotation.
pub(super) async fn complete(
    port: &dyn ClusterPort,
    discovery: &Discovery,
    checkpoint: &Checkpoint,
    forgotten: &[UntrackedDeletion],
    mut found: FoundObjects,
) -> Result<FoundObjects, ClusterError> {
    for forgotten in forgotten {
        let Some(assignment) = &forgotten.assignment else { continue };
        let items = found.entry(assignment.tracking_name.clone()).or_default();
        let mut seen: BTreeSet<ResourceKey> = items.iter().map(|item| ResourceKey::clone(&item.key)).collect();
        for key in rendered_keys(checkpoint, assignment).await.into_iter().chain(forgotten.reported.clone()) {
            let Some(target) = locate(discovery, assignment, key) else { continue };
            if !seen.insert(target.key()) {
                continue;
            }
            match port.get_packed(&target).await {
                Ok(Some(live)) if tracking::tracked_by(&live) == Some(assignment.tracking_name.as_str()) => {
                    items.push(InventoryItem { key: target.key().into(), uid: tracking::uid(&live).into() });
                }
                Ok(_) => {}
                Err(error) if error.is_transient() || error.is_unauthorized() => return Err(error),
                Err(error) => {
                    tracing::warn!(object = %target.key(), %error, "cannot read a resource of a deleted Application; the resource will not be deleted")
                }
            }
        }
    }
    Ok(found)
}

/// Returns the keys in the bundles of an assignment, with their namespaces as rendered.
async fn rendered_keys(checkpoint: &Checkpoint, assignment: &Assignment) -> Vec<ResourceKey> {
    let digests: BTreeSet<_> = assignment.target.iter().chain(&assignment.released).map(|it| it.digest).collect();
    let mut keys = Vec::new();
    for digest in digests {
        let content = checkpoint.run(move |disk| disk.blob(digest)).await.ok().flatten();
        match content.and_then(|content| codec::from_bytes::<BundleIndex>(&content, BLOB_BYTES_MAX).ok()) {
            Some(BundleIndex::V1 { resources }) => keys.extend(resources.into_iter().map(|resource| resource.key)),
            None => tracing::warn!(
                application = %assignment.application,
                bundle = %digest.short(),
                "cannot read the manifests of a deleted Application; only its resources with the label \
                     windlass.io/owner will be deleted"
            ),
        }
    }
    keys
}

/// Returns where a rendered object is in this cluster; `None` if it has no name or its kind is not served.
fn locate(discovery: &Discovery, assignment: &Assignment, key: ResourceKey) -> Option<Target> {
    let resource = discovery.find(&key.group, &key.kind, None).ok()?.clone();
    let namespace = match (resource.namespaced, key.namespace.is_empty()) {
        (false, _) => String::new(),
        (true, true) => assignment.namespace.clone(),
        (true, false) => key.namespace,
    };
    (!key.name.is_empty()).then_some(Target { resource, namespace, name: key.name })
}
