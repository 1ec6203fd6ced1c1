//! Builds Argo CD's `ApplicationTree` from status reports. The resources of each child Application appear below that
//! Application.

use std::collections::BTreeMap;

use serde_json::{Value, json};
use windlass_formats::json as fields;
use windlass_hub_core::{ObjectKey, app_of_apps};
use windlass_model::{application_status::ApplicationStatus, manifest::ResourceKey, resource::Kind};
use windlass_protocol::ask::{TreeNode, UnlistedKind};

use crate::{kubernetes::object::View, server::response};

/// The maximum number of nodes in a resource tree. Further nodes are omitted.
const NODES_MAX: usize = 10_000;
/// The maximum number of kinds that one warning names. A service account may lack the permissions for hundreds.
const NAMED_KINDS_MAX: usize = 5;
/// The maximum number of warnings of a tree. Each kind can fail with its own message.
const WARNINGS_MAX: usize = 5;

/// Returns the resource tree of an Application. `application` must include `status.resources`, and `owned` contains the
/// live nodes that the agent returned.
pub(crate) fn tree(view: &View, application: &Value, owned: Vec<TreeNode>) -> Value {
    let (orphaned, owned): (Vec<_>, Vec<_>) = owned.into_iter().partition(|node| node.is_orphaned);
    let describe = |seen: &TreeNode| {
        let mut node = of_key(&seen.key);
        response::put(&mut node, "version", json!(seen.version));
        add_live_fields(&mut node, seen);
        node
    };
    let orphaned: Vec<Value> = orphaned.iter().map(describe).collect();
    let mut nodes = Vec::new();
    add_resource_nodes(view, application, None, 0, &mut nodes);
    // Of equal keys, the first node is kept.
    let positions: BTreeMap<ResourceKey, usize> =
        nodes.iter().enumerate().rev().map(|(position, node)| (key_of(node), position)).collect();
    // An inferred owner has only a key.
    let uids: BTreeMap<&ResourceKey, &String> = owned.iter().map(|node| (&node.key, &node.uid)).collect();
    for seen in &owned {
        let own = positions.get(&seen.key).filter(|_| seen.owner.is_none());
        if let Some(node) = own.and_then(|position| nodes.get_mut(*position)) {
            add_live_fields(node, seen);
        } else if nodes.len() < NODES_MAX {
            // A node without an owner is a hook, or a resource that is not in the latest status report.
            let mut node = describe(seen);
            if let Some(owner) = &seen.owner {
                let mut parent = of_key(&owner.key);
                let inferred = uids.get(&owner.key).copied().filter(|_| owner.uid.is_empty());
                response::put(&mut parent, "uid", json!(inferred.unwrap_or(&owner.uid)));
                response::put(&mut node, "parentRefs", json!([parent]));
            }
            nodes.push(node);
        }
    }
    json!({"nodes": nodes, "orphanedNodes": orphaned, "hosts": []})
}

/// Adds the reason why a tree has no nodes from the agent as a warning.
pub(crate) fn with_agent_failure(mut tree: Value, reason: &str) -> Value {
    let warning = format!("failed to read Pods and other dependents from the cluster: {reason}");
    response::put(&mut tree, "warnings", json!([warning]));
    tree
}

/// Adds the kinds that the agent could not list to a tree, and one warning for each cause. Argo CD has neither field. The
/// agent sends the most relevant kinds first, so the warnings keep that order.
pub(crate) fn with_unlisted_kinds(mut tree: Value, unlisted: &[UnlistedKind]) -> Value {
    if unlisted.is_empty() {
        return tree;
    }
    let mut by_cause: Vec<(&str, Vec<String>)> = Vec::new();
    for UnlistedKind { group, kind, forbidden, message } in unlisted {
        let cause =
            if *forbidden { "the agent or the project's service account lacks the permission" } else { message };
        let name = if group.is_empty() { kind.clone() } else { format!("{kind}.{group}") };
        match by_cause.iter_mut().find(|(known, _)| *known == cause) {
            Some((_, kinds)) => kinds.push(name),
            None => by_cause.push((cause, vec![name])),
        }
    }
    let warnings = by_cause.into_iter().take(WARNINGS_MAX).map(|(cause, mut kinds)| {
        let more = match kinds.len().saturating_sub(NAMED_KINDS_MAX) {
            0 => String::new(),
            count => format!(" and {count} more"),
        };
        kinds.truncate(NAMED_KINDS_MAX);
        format!("failed to list {}{more}: {cause}", kinds.join(", "))
    });
    response::put(&mut tree, "warnings", warnings.collect());
    response::put(&mut tree, "unlistedKinds", json!(unlisted));
    tree
}

fn add_resource_nodes(view: &View, application: &Value, parent: Option<&str>, depth: usize, nodes: &mut Vec<Value>) {
    let resources = ApplicationStatus::of(application).resources();
    for resource in resources.iter().filter(|resource| resource.get("hook") != Some(&Value::Bool(true))) {
        if nodes.len() >= NODES_MAX {
            return;
        }
        let mut node = node(resource);
        if node.get("health").is_some() && ApplicationStatus::of(application).is_unobserved() {
            response::put(&mut node, "health", json!({"status": "Unknown"}));
        }
        if let Some(parent) = parent {
            response::put(
                &mut node,
                "parentRefs",
                json!([{"group": "argoproj.io", "kind": "Application", "uid": parent}]),
            );
        }
        let text = |field: &str| fields::text(resource, &[field]);
        let is_child =
            text("group") == "argoproj.io" && text("kind") == "Application" && depth < app_of_apps::DEPTH_MAX;
        let key = ObjectKey::new(Kind::Application, text("namespace"), text("name"));
        let child = view.state.object(&key).filter(|child| is_child && view.may_read(&key, child));
        let Some(child) = child else {
            nodes.push(node);
            continue;
        };
        response::put(&mut node, "uid", json!(child.uid));
        nodes.push(node);
        if let Ok(application) = view.value(&key, child) {
            add_resource_nodes(view, &application, Some(&child.uid), depth + 1, nodes);
        }
    }
}

fn key_of(node: &Value) -> ResourceKey {
    let text = |field: &str| fields::text(node, &[field]).to_owned();
    ResourceKey { group: text("group"), kind: text("kind"), namespace: text("namespace"), name: text("name") }
}

fn of_key(key: &ResourceKey) -> Value {
    let mut node = json!({"group": key.group, "kind": key.kind, "name": key.name});
    if !key.namespace.is_empty() {
        response::put(&mut node, "namespace", json!(key.namespace));
    }
    node
}

/// Adds the fields that only the agent's live data provides: UID, creation time, images and current health.
fn add_live_fields(node: &mut Value, seen: &TreeNode) {
    response::put(node, "uid", json!(seen.uid));
    if !seen.created_at.is_empty() {
        response::put(node, "createdAt", json!(seen.created_at));
    }
    if !seen.images.is_empty() {
        response::put(node, "images", json!(seen.images));
    }
    if !seen.info.is_empty() {
        response::put(node, "info", json!(seen.info));
    }
    if let Some(networking) = &seen.networking_info {
        response::put(node, "networkingInfo", networking.clone());
    }
    // This health is up to ten seconds newer than the one in the status report.
    if let Some(health) = &seen.health {
        response::put(node, "health", json!(health));
    }
}

fn node(resource: &Value) -> Value {
    let mut node = json!({"group": fields::text(resource, &["group"])});
    for field in ["version", "kind", "namespace", "name", "health"] {
        if let Some(value) = resource.get(field) {
            response::put(&mut node, field, value.clone());
        }
    }
    node
}
