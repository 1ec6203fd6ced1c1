//! Tests the approximate comparison on objects that a real API server has defaulted.
//!
//! A freshly applied object must show no difference, and changing a field that Git sets must show exactly that field.

use anyhow::{Context as _, Result, ensure};
use serde_json::{Map, Value, json};
use windlass_agent::cluster::{ClusterError, ClusterPort, DeleteOptions, Target, Write, WriteOptions};
use windlass_engine::{diff, normalize, prepare::prepare};
use windlass_formats::{json, yaml};
use windlass_model::manifest::ResourceKey;
use windlass_test_support::Random;
use windlass_tests::{ControlPlane, WAIT_DEADLINE, scenario, wait_until};

use super::port::{port, target};

const OBJECTS: &str = include_str!("objects.yaml");
/// The number of random variants to test for each object.
const VARIANTS: usize = 6;
/// The number of field changes to try on each variant.
const CHANGES: usize = 4;

#[test]
fn only_what_was_changed_differs() -> Result<()> {
    scenario(async {
        let seed = std::env::var("WINDLASS_SEED").ok().and_then(|text| text.parse().ok()).unwrap_or(7);
        println!("WINDLASS_SEED={seed}");
        let mut random = Random::new(seed);
        let plane = ControlPlane::start("differences").await?;
        let port = port(&plane).await?;
        let (mut applied, mut changed) = (0, 0);
        for object in yaml::values(OBJECTS.as_bytes(), &yaml::Options::default())? {
            for _ in 0..VARIANTS {
                let mut manifest = variant(&object.value, &mut random);
                json::set(&mut manifest, &["metadata", "namespace"], json!("default"));
                changed += play(&*port, &manifest, &mut random).await.with_context(|| yaml::to_yaml(&manifest))?;
                applied += 1;
            }
        }
        println!("measured: {applied} objects without a difference, {changed} changes found");
        ensure!(changed > applied, "the API server rejected most changes");
        Ok(())
    })
}

/// Applies one object and checks its diff before and after each random field change. Returns the number of changes that
/// the API server accepted.
async fn play(port: &dyn ClusterPort, manifest: &Value, random: &mut Random) -> Result<usize> {
    let key = ResourceKey::of(manifest);
    let target = target(port, &key.group, &key.kind, &key.name).await?;
    let (desired, options) =
        (normalize::desired(manifest), WriteOptions { dry_run: false, strict: true, is_edit: false });
    let sent = prepare(manifest, &key, "shop");
    let live = port.write(&target, Write::Apply(&sent), options).await?;
    let differences = |live: &Value| -> Vec<String> {
        diff::compare(&desired, live, None, diff::Precision::Approximate, &diff::KnownTypeFields::default())
            .into_iter()
            .map(|it| it.pointer)
            .collect()
    };
    ensure!(differences(&live).is_empty(), "as applied: {:?}", differences(&live));
    let mut places = Vec::new();
    leaves(&desired, String::new(), &mut places);
    let mut taken = 0;
    for _ in 0..CHANGES {
        let Some(place) = places.get(random.below(places.len())) else { break };
        let Some(wanted) = other(desired.pointer(place)) else { continue };
        let mut object = port.get(&target).await?.context("the applied object is missing")?;
        let Some(field) = object.pointer_mut(place) else { continue };
        *field = wanted;
        // Avoids a conflict with controllers that also update the object.
        json::remove(&mut object, &["metadata", "resourceVersion"]);
        let edited = match port.write(&target, Write::Replace(&object), WriteOptions::default()).await {
            Ok(edited) => edited,
            // The new value may be invalid, and some fields are immutable.
            Err(ClusterError::Refused { code: 400 | 422, .. }) => continue,
            Err(error) => return Err(error.into()),
        };
        let found = differences(&edited);
        // Changing the merge key (name or port) of a list element makes the whole element differ.
        let element = place.rsplit_once('/').map(|(element, _)| element);
        let element = element.filter(|element| element.ends_with(|last: char| last.is_ascii_digit()));
        let expected = found == [place.clone()] || found.iter().map(String::as_str).eq(element);
        ensure!(expected, "{place} was changed, and {found:?} differs");
        taken += 1;
        // Start from a new object, because applying again would keep a list element whose port was changed.
        delete(port, &target).await?;
        port.write(&target, Write::Apply(&sent), options).await?;
    }
    delete(port, &target).await?;
    Ok(taken)
}

async fn delete(port: &dyn ClusterPort, target: &Target) -> Result<()> {
    port.delete(target, &DeleteOptions { at_once: true, ..DeleteOptions::default() }).await?;
    wait_until(WAIT_DEADLINE, "the deletion of the object", async || {
        Ok(port.get(target).await?.is_none().then_some(()))
    })
    .await
}

/// Returns a copy of the object with a random subset of its optional fields, whose keys start with `?`.
fn variant(value: &Value, random: &mut Random) -> Value {
    match value {
        Value::Object(map) => {
            let mut kept = Map::new();
            for (key, value) in map {
                let name = key.strip_prefix('?');
                if name.is_none() || random.chance(60) {
                    kept.insert(name.unwrap_or(key).to_owned(), variant(value, random));
                }
            }
            Value::Object(kept)
        }
        Value::Array(items) => items.iter().map(|item| variant(item, random)).collect(),
        other => other.clone(),
    }
}

/// Collects the JSON pointers of all strings, numbers and booleans, except for the fields that identify the object.
fn leaves(value: &Value, at: String, found: &mut Vec<String>) {
    match value {
        Value::Object(map) => {
            for (key, value) in map {
                let inner = format!("{at}/{}", key.replace('~', "~0").replace('/', "~1"));
                if !["/apiVersion", "/kind", "/metadata/name", "/metadata/namespace"].contains(&inner.as_str()) {
                    leaves(value, inner, found);
                }
            }
        }
        Value::Array(items) => {
            items.iter().enumerate().for_each(|(index, item)| leaves(item, format!("{at}/{index}"), found));
        }
        Value::Null => {}
        _ => found.push(at),
    }
}

/// Returns a different value of the same JSON type.
fn other(value: Option<&Value>) -> Option<Value> {
    match value? {
        Value::Bool(value) => Some(json!(!value)),
        Value::Number(number) => Some(json!(number.as_i64()? + 1)),
        // Appending a letter would make a base64 string, a quantity or a percentage invalid.
        Value::String(text) => Some(match text.as_str() {
            "MQ==" | "AAEC" | "dHdv" => json!("Mg=="),
            text if text.ends_with('i') || text.ends_with('%') => json!(format!("9{text}")),
            text => json!(format!("{text}x")),
        }),
        _ => None,
    }
}
