//! Calculates the heap that an object takes in an agent's simulated cluster, with glibc's allocator.
//!
//! The object is applied to a simulated cluster in this process, and the allocations of the result are added up.

use anyhow::{Result, anyhow};
use serde_json::Value;
use windlass_engine::{DryRun, prepare::prepare, sim::SimulatedCluster};
use windlass_formats::{json, time::Millis};
use windlass_model::manifest::{FIELD_MANAGER, ResourceKey};

/// The number of entries for which a node of a `BTreeMap` has room.
const NODE_ENTRIES: usize = 11;
/// The size of such a node without its entries.
const NODE_HEADER_BYTES: usize = 16;
/// The size of the reference counts of an `Arc`.
const ARC_HEADER_BYTES: usize = 16;

/// Returns the heap bytes of a namespaced manifest after an Application has applied it.
pub(super) fn object_bytes(mut manifest: Value, application: &str) -> Result<usize> {
    json::set(&mut manifest, &["metadata", "namespace"], Value::from("default"));
    let key = ResourceKey::of(&manifest);
    // The agent's request is parsed from text, so its strings have no spare capacity.
    let request: Value = serde_json::from_str(&prepare(&manifest, &key, application).to_string())?;
    let stored = SimulatedCluster::new(0, Millis(0)).apply(&request, FIELD_MANAGER, DryRun::No);
    let stored = stored.map_err(|failure| anyhow!("the simulated cluster rejects {key}: {}", failure.message))?;
    // The cluster has one map by key and one by UID. They are counted as if their nodes were full.
    let names = [&*key.group, &*key.kind, &*key.namespace, &*key.name, json::text(&stored, &["metadata", "uid"])];
    let entries = size_of::<(ResourceKey, usize)>() + size_of::<(String, Millis)>();
    let indexes = entries + names.iter().map(|name| allocation(name.len())).sum::<usize>();
    Ok(indexes + allocation(ARC_HEADER_BYTES + size_of::<Value>()) + tree_bytes(&stored))
}

fn tree_bytes(value: &Value) -> usize {
    match value {
        Value::Null | Value::Bool(_) | Value::Number(_) => 0,
        Value::String(text) => allocation(text.capacity()),
        Value::Array(items) => {
            allocation(items.capacity() * size_of::<Value>()) + items.iter().map(tree_bytes).sum::<usize>()
        }
        Value::Object(members) => {
            let node = allocation(NODE_HEADER_BYTES + NODE_ENTRIES * size_of::<(String, Value)>());
            let content = members.iter().map(|(name, member)| allocation(name.capacity()) + tree_bytes(member));
            members.len().div_ceil(NODE_ENTRIES) * node + content.sum::<usize>()
        }
    }
}

/// Returns the size of glibc's chunk for a request: 8 more bytes, rounded up to 16, and at least 32.
fn allocation(bytes: usize) -> usize {
    if bytes == 0 { 0 } else { (bytes + 8).next_multiple_of(16).max(32) }
}
