//! Makes the preview of a chart with `HelmLifecycle=true` comparable with the cluster, whose agent renders other values.

use std::collections::{BTreeMap, BTreeSet};

use anyhow::Result;
use serde_json::Value;
use windlass_model::{helm_release::is_carrier, manifest::ResourceKey};

use super::{app_path, diff};
use crate::{client::Client, follow::Key, output::Output, view};

/// Gives each field that `wanted` shares with the current preview the value that the agent has rendered. `found` is the response of
/// `managedresources`.
pub(super) async fn complete(
    client: &Client,
    key: &Key,
    (wanted, found): (&mut Vec<Value>, &Value),
    output: &mut Output,
) -> Result<()> {
    if !wanted.iter().any(is_carrier) {
        return Ok(());
    }
    output.print_message(
        "Warning: this is a preview. It omits changes that depend on a lookup or on the release's revision",
    );
    let current = client.find(&format!("{}/manifests", app_path(key))).await?.unwrap_or_default();
    let rendered: Vec<Value> = view::items(found, &["items"]).filter_map(diff::target).collect();
    merge(wanted, &view::items(&current, &["items"]).cloned().collect::<Vec<_>>(), &rendered);
    Ok(())
}

fn merge(wanted: &mut Vec<Value>, preview: &[Value], rendered: &[Value]) {
    let key = |it: &Value| ResourceKey { namespace: String::new(), ..ResourceKey::of(it) };
    let [previews, renderings] =
        [preview, rendered].map(|list| list.iter().rev().map(|it| (key(it), it)).collect::<BTreeMap<_, _>>());
    wanted.retain_mut(|object| match (previews.get(&key(object)), renderings.get(&key(object))) {
        (Some(preview), Some(rendered)) => {
            copy_unchanged(object, preview, rendered);
            true
        }
        (preview, _) => preview.is_none() || rendered.is_empty(),
    });
    let known: BTreeSet<ResourceKey> = wanted.iter().map(key).chain(previews.into_keys()).collect();
    wanted.extend(rendered.iter().filter(|it| !known.contains(&key(it))).cloned());
}

fn copy_unchanged(wanted: &mut Value, preview: &Value, rendered: &Value) {
    match (wanted, preview, rendered) {
        (Value::Object(wanted), Value::Object(preview), Value::Object(rendered)) => {
            for (key, value) in wanted {
                if let Some((preview, rendered)) = preview.get(key).zip(rendered.get(key)) {
                    copy_unchanged(value, preview, rendered);
                }
            }
        }
        (wanted, preview, rendered) if wanted == preview => wanted.clone_from(rendered),
        (Value::Array(wanted), Value::Array(preview), Value::Array(rendered)) if wanted.len() == preview.len() => {
            let others = preview.iter().zip(rendered);
            wanted
                .iter_mut()
                .zip(others)
                .for_each(|(value, (preview, rendered))| copy_unchanged(value, preview, rendered));
        }
        _ => {}
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn only_the_changes_between_two_previews_remain() {
        let map = |name: &str, colour: &str, revision: u32| json!({"kind": "ConfigMap", "metadata": {"name": name}, "data": {"colour": colour, "revision": revision}});
        let mut wanted = vec![map("settings", "blue", 1), map("install", "", 1), map("new", "", 1)];
        let preview = [map("settings", "red", 1), map("install", "", 1)];
        merge(&mut wanted, &preview, &[map("settings", "red", 7), map("upgrade", "", 7)]);
        assert_eq!(wanted, [map("settings", "blue", 7), map("new", "", 1), map("upgrade", "", 7)]);
    }
}
