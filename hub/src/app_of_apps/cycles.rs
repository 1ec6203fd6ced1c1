//! Finds the objects of a parent that contain the parent in turn.
//!
//! The tracking annotations show a cycle only after each of its Applications has synced. The manifests show it earlier.

use std::collections::BTreeSet;

use windlass_hub_core::{ObjectKey, State, app_of_apps};
use windlass_hub_state::blobs::{BundleError, Bundles};
use windlass_model::{
    ids::{Digest, NamespacedName},
    manifest,
    resource::Kind,
};

/// Returns whether an object is the parent, is above it, or has manifests that lead back to it.
pub(super) async fn encloses(
    state: &State,
    bundles: &Bundles,
    parent: &NamespacedName,
    key: &ObjectKey,
) -> Result<bool, BundleError> {
    if !can_have_children(key.kind) {
        return Ok(false);
    }
    let above = app_of_apps::lineage(state, parent);
    let (mut open, mut seen) = (vec![key.clone()], BTreeSet::new());
    while let Some(key) = open.pop() {
        if above.contains(&key) {
            return Ok(true);
        }
        let Some(record) = state.object(&key).filter(|_| seen.insert(key.clone())) else { continue };
        if key.kind == Kind::ApplicationSet {
            open.extend(state.applications_owned_by(&record.uid, &key.name.namespace).map(|(key, _)| key.clone()));
            continue;
        }
        // The write gate denies a cycle to the manifests of any other project.
        let assignment = state.assignment(&key.name).filter(|it| it.cluster == app_of_apps::CLUSTER);
        let Some(assignment) = assignment.filter(|_| app_of_apps::is_trusted(state, record.project())) else {
            continue;
        };
        let digests: BTreeSet<Digest> =
            assignment.target.iter().chain(&assignment.released).map(|it| it.digest).collect();
        for digest in &digests {
            let manifests = bundles.manifests(digest).await?;
            open.extend(manifests.iter().filter_map(|it| {
                let kind =
                    Kind::of(manifest::api_version(it), manifest::kind(it)).filter(|it| can_have_children(*it))?;
                let namespace = Some(manifest::namespace(it)).filter(|own| !own.is_empty());
                Some(ObjectKey::new(kind, namespace.unwrap_or(&assignment.namespace), manifest::name(it)))
            }));
        }
    }
    Ok(false)
}

const fn can_have_children(kind: Kind) -> bool {
    matches!(kind, Kind::Application | Kind::ApplicationSet)
}
