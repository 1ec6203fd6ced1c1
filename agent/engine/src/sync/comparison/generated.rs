//! Gives the generated fields of a bundle's Secrets the values that they have in the cluster.
//!
//! Invariant: no write replaces a live generated value. If the copies of a value cannot follow it, its Secret is denied.

use std::collections::{BTreeMap, BTreeSet};

use base64::{Engine as _, engine::general_purpose::STANDARD};
use serde_json::Value;
use windlass_formats::json;
use windlass_model::{
    generated_values::{GENERATED_ANNOTATION, GeneratedField, renewals, secret_data},
    manifest::ResourceKey,
    secrets::is_secret_key,
};

use crate::{
    metadata::Metadata as _,
    scope::{ResolvedBundle, ResolvedManifest},
    sync::inputs::live_cache::LiveCache,
    tracking::Owner,
};

/// The minimum length of a value whose copies are replaced. A shorter one could match by accident.
const COPIED_MIN: usize = 8;

/// The generated values of one bundle.
#[derive(Debug, Default)]
pub(crate) struct GeneratedValues {
    /// The Secrets with generated fields. The bundle is resolved again when one of them changes.
    pub(super) secrets: BTreeSet<ResourceKey>,
    /// The first Secret and key whose live value a sync would replace.
    pub(crate) conflict: Option<(ResourceKey, String)>,
}

/// Keeps the live values in `placed`, and removes the marks.
pub(super) fn keep(placed: &mut ResolvedBundle, cache: &LiveCache) -> GeneratedValues {
    let (mut found, mut replacements) = (GeneratedValues::default(), BTreeMap::new());
    let is_marked = |item: &ResolvedManifest| {
        is_secret_key(&item.key) && item.manifest.control_annotation(GENERATED_ANNOTATION).is_some()
    };
    placed.edit(is_marked, |item, secret| {
        let (fields, desired) = (GeneratedField::of(secret), secret_data(secret));
        json::remove(secret, &["metadata", "annotations", GENERATED_ANNOTATION]);
        if json::at(secret, &["metadata", "annotations"]).and_then(Value::as_object).is_some_and(|it| it.is_empty()) {
            json::remove(secret, &["metadata", "annotations"]);
        }
        found.secrets.insert(ResourceKey::clone(&item.key));
        // Nothing that is reported may depend on an object that the project does not permit.
        let Some(live) = cache.get(&item.key).filter(|_| item.denied.is_none()) else { return };
        let object = live.object.parse();
        if live.owner == Owner::Ours && renewals(&object) < renewals(secret) {
            return;
        }
        let live = secret_data(&object);
        for field in fields {
            let (Some(desired), Some(live)) = (desired.get(&field.key), live.get(&field.key)) else { continue };
            let part = field.part.clone().and_then(|part| desired.get(part)).filter(|part| !part.is_empty());
            if live == desired || live.is_empty() || part.is_some_and(|part| find(live, part).is_some()) {
                continue;
            }
            if field.is_replaceable {
                json::set(secret, &["data", field.key.as_str()], STANDARD.encode(live).into());
                replacements.extend((desired.len() >= COPIED_MIN).then(|| (desired.clone(), live.clone())));
            } else {
                item.denied = Some(describe(&item.key, &field.key));
                found.conflict.get_or_insert_with(|| (ResourceKey::clone(&item.key), field.key));
            }
        }
    });
    if !replacements.is_empty() {
        placed.edit(|item| is_secret_key(&item.key), |_, secret| replace_copies(secret, &replacements));
    }
    found
}

/// Returns the message about a conflict.
pub(crate) fn describe(secret: &ResourceKey, key: &str) -> String {
    format!(
        "the sync would replace the live value of {key} in {secret} with a generated one, and the chart's copies of it cannot \
         follow the live value. To keep it, add the sync option HelmLifecycle=true, or set it in the chart's values. To replace \
         it, remove that key from the live Secret"
    )
}

fn find(text: &[u8], part: &[u8]) -> Option<usize> {
    text.windows(part.len()).position(|window| window == part)
}

fn replace_copies(secret: &mut Value, replacements: &BTreeMap<Vec<u8>, Vec<u8>>) {
    for (key, mut value) in secret_data(secret) {
        let mut is_changed = false;
        for (generated, live) in replacements {
            let mut from = 0;
            while let Some(start) = value.get(from..).and_then(|rest| find(rest, generated)).map(|at| from + at) {
                // A live value that contains the generated one has already taken its place.
                if !value.get(start..).is_some_and(|rest| rest.starts_with(live)) || live.len() < generated.len() {
                    value.splice(start..start + generated.len(), live.iter().copied());
                    is_changed = true;
                }
                from = start + live.len();
            }
        }
        if is_changed {
            json::set(secret, &["data", key.as_str()], STANDARD.encode(value).into());
        }
    }
}
