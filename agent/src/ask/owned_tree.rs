//! Builds an Application's resource tree: its objects, and the objects of any kind that they own.

use std::collections::BTreeSet;

use serde_json::Value;
use windlass_engine::health;
use windlass_formats::json;
use windlass_interpreter::Scripts;
use windlass_model::{
    manifest::{self, ResourceKey},
    secrets,
};
use windlass_protocol::ask::{AskError, TreeNode, TreeOwner, TreeRecord};

use super::{ManagedObjects, RequestHandler, dependents::SearchGoal, node_info, ownership::Descendant};

/// The maximum number of nodes in a resource tree.
const NODES_MAX: usize = 5_000;

impl RequestHandler {
    /// Returns the managed objects that exist, then the objects that they own, and then the kinds that could not be listed.
    pub(super) async fn tree(&self, view: &ManagedObjects) -> Result<Vec<TreeRecord>, AskError> {
        let scripts = self.shared.scripts();
        let managed = view.values().filter(|managed| managed.ours).filter_map(|managed| managed.live.as_ref());
        let mut nodes: Vec<TreeNode> = managed.map(|live| node(&live.parse(), &scripts)).take(NODES_MAX).collect();
        let roots: Vec<_> =
            nodes.iter().map(|node| TreeOwner { key: node.key.clone(), uid: node.uid.clone() }).collect();
        let dependents = self.dependents(&roots, SearchGoal::Tree).await?;
        let room = NODES_MAX.saturating_sub(nodes.len());
        nodes.extend(dependents.found.into_iter().take(room).map(|descendant| owned_node(descendant, &scripts)));
        let unlisted = dependents.unlisted.into_iter().map(|unlisted| TreeRecord::Unlisted { unlisted });
        Ok(nodes.into_iter().map(Box::new).map(TreeRecord::Node).chain(unlisted).collect())
    }
}

fn node(object: &Value, scripts: &Scripts) -> TreeNode {
    // The hosts of an Ingress, for example, may come from a SOPS file.
    let is_masked = secrets::has_decrypted_values(object);
    TreeNode {
        key: ResourceKey::of(object),
        version: manifest::group_version(object).1.to_owned(),
        uid: json::text(object, &["metadata", "uid"]).to_owned(),
        owner: None,
        health: health::assess(object, scripts).map(|(health, _)| health),
        created_at: json::text(object, &["metadata", "creationTimestamp"]).to_owned(),
        images: images(object),
        info: if is_masked { Vec::new() } else { node_info::info(object) },
        networking_info: node_info::networking(object).filter(|_| !is_masked),
        is_orphaned: false,
    }
}

fn owned_node(descendant: Descendant, scripts: &Scripts) -> TreeNode {
    let key = descendant.key();
    let Descendant { resource, dependent, owner } = descendant;
    TreeNode {
        key,
        version: resource.version,
        uid: dependent.uid,
        owner: Some(owner),
        created_at: dependent.creation_timestamp.unwrap_or_default(),
        ..dependent.object.map(|object| node(&object.parse(), scripts)).unwrap_or_default()
    }
}

/// Returns the container images of a Pod, or an empty list for any other kind.
fn images(object: &Value) -> Vec<String> {
    if manifest::kind(object) != "Pod" {
        return Vec::new();
    }
    let containers = ["initContainers", "containers"].map(|field| json::at(object, &["spec", field]));
    let containers = containers.into_iter().flatten().filter_map(Value::as_array).flatten();
    let images: BTreeSet<&str> = containers.map(|container| json::text(container, &["image"])).collect();
    images.into_iter().filter(|image| !image.is_empty()).map(str::to_owned).collect()
}
