//! Gives the generated fields of a bundle's Secrets the values that they have in the cluster.
//!
//! Invariant: no write replaces a live generated value. If the copies of a value cannot follow it, the bundle has a conflict, and
//! is deployed only by a rollback.

use std::collections::{BTreeMap, BTreeSet};

use base64::{Engine as _, engine::general_purpose::STANDARD};
use serde_json::Value;
use windlass_formats::{command, json};
use windlass_model::{
    generated_values::{
        CertificateFacts, GeneratedField, SeparateMarks, is_marked, remove_marks, renewals, secret_data,
    },
    ids::Digest,
    manifest::ResourceKey,
    secrets::is_secret_key,
};

use crate::{
    diff::IgnoreRules,
    scope::{ResolvedBundle, ResolvedManifest},
    sync::inputs::{Inputs, live_cache::LiveCache},
    tracking::Owner,
};

/// The minimum length of a value whose copies are replaced. A shorter one could match by accident.
const COPIED_MIN: usize = 8;

/// The generated values of one bundle.
#[derive(Debug, Default)]
pub(crate) struct GeneratedValues {
    /// The Secrets with generated fields. The bundle is resolved again when one of them changes.
    pub(super) secrets: BTreeSet<ResourceKey>,
    /// The first Secret and key whose live value has copies that cannot follow it.
    pub(crate) conflict: Option<(ResourceKey, String)>,
}

/// A generated field with its two values.
struct FieldValues {
    secret: ResourceKey,
    field: GeneratedField,
    desired: Vec<u8>,
    /// Empty if the cluster has no value to keep.
    live: Vec<u8>,
}

/// Marks the generated fields of a bundle that has no marks of its own. `namespace` is the destination namespace.
fn add_marks(placed: &mut ResolvedBundle, marks: &SeparateMarks, namespace: &str) {
    let mut by_secret: BTreeMap<ResourceKey, Vec<&GeneratedField>> = BTreeMap::new();
    for (key, field) in &marks.fields {
        let namespace = if key.namespace.is_empty() { namespace } else { &key.namespace };
        by_secret.entry(ResourceKey { namespace: namespace.to_owned(), ..key.clone() }).or_default().push(field);
    }
    placed.edit(
        |item| by_secret.contains_key(&item.key),
        |item, secret| by_secret.get(&item.key).into_iter().flatten().for_each(|it| (*it).clone().mark(secret)),
    );
}

/// Keeps the live values in `placed`, and removes the marks.
pub(super) fn keep(
    (bundle, placed): (Digest, &mut ResolvedBundle),
    inputs: &Inputs,
    cache: &LiveCache,
    ignore: &IgnoreRules,
) -> GeneratedValues {
    if let Some(marks) = inputs.rules.marks.as_ref().filter(|it| it.bundle == bundle) {
        add_marks(placed, marks, &inputs.assignment.namespace);
    }
    let (mut found, mut fields) = (GeneratedValues::default(), Vec::new());
    placed.edit(
        |item| {
            is_secret_key(&item.key)
                && item.manifest.text().contains(windlass_model::generated_values::GENERATED_ANNOTATION)
        },
        |item, secret| {
            if is_marked(secret) {
                found.secrets.insert(ResourceKey::clone(&item.key));
                fields.extend(read_fields(item, secret, cache));
                remove_marks(secret);
            }
        },
    );
    let keeps_certificates = has_foreign_certificates(&fields);
    fields.retain(|it| it.differs() && (keeps_certificates || !it.field.is_certificate));
    let conflicts = |it: &FieldValues| !it.field.is_replaceable && !it.is_ignored(ignore);
    found.conflict = fields.iter().find(|it| conflicts(it)).map(|it| (it.secret.clone(), it.field.key.clone()));
    let copied = fields.iter().filter(|it| it.field.part.is_none() && it.desired.len() >= COPIED_MIN);
    let replacements: BTreeMap<&[u8], &[u8]> = copied.map(|it| (it.desired.as_slice(), it.live.as_slice())).collect();
    placed.edit(
        |item| !fields.is_empty() && is_secret_key(&item.key),
        |item, secret| {
            replace_copies(secret, &replacements);
            for own in fields.iter().filter(|it| it.secret == *item.key) {
                if own.field.part.is_none() {
                    set_value(secret, &own.field.key, &own.live);
                } else if conflicts(own) {
                    // The live text would hide a change of the rest of the field.
                    item.denied = Some(describe(&item.key, &own.field.key));
                }
            }
        },
    );
    found
}

fn read_fields(item: &ResolvedManifest, secret: &Value, cache: &LiveCache) -> Vec<FieldValues> {
    // Nothing that is reported may depend on an object that the project does not permit.
    let live = cache.get(&item.key).filter(|_| item.denied.is_none()).map(|live| (&live.owner, live.object.parse()));
    let live = live.filter(|(owner, object)| **owner != Owner::Ours || renewals(object) >= renewals(secret));
    let (desired, live) = (secret_data(secret), live.map(|(_, object)| secret_data(&object)).unwrap_or_default());
    let values = |field: GeneratedField| {
        let (desired, live) = (desired.get(&field.key)?.clone(), live.get(&field.key).cloned().unwrap_or_default());
        Some(FieldValues { secret: ResourceKey::clone(&item.key), field, desired, live })
    };
    GeneratedField::of(secret).into_iter().filter_map(values).collect()
}

impl FieldValues {
    fn differs(&self) -> bool {
        let part = self.field.part.clone().and_then(|part| self.desired.get(part)).filter(|part| !part.is_empty());
        self.live != self.desired && !self.live.is_empty() && part.is_none_or(|part| find(&self.live, part).is_none())
    }

    /// Returns whether `ignoreDifferences` covers the field. Argo CD's users list generated values there, and their copies too.
    fn is_ignored(&self, ignore: &IgnoreRules) -> bool {
        let ignored = ignore.of(&self.secret);
        let covers = |pointer: &String| pointer.split('/').nth(2).is_none_or(|key| key == self.field.key);
        let is_of_data =
            |text: &&String| (text.contains("data") && !text.contains("metadata")) || text.contains("stringData");
        ignored.pointers.iter().filter(is_of_data).any(covers) || ignored.expressions.iter().any(|it| is_of_data(&it))
    }
}

/// Returns whether the cluster has a whole set of certificates with other keys, which lasts beyond the chart's next renewal. A
/// set is kept or replaced as one, because its certificates sign each other.
fn has_foreign_certificates(fields: &[FieldValues]) -> bool {
    let mut has_other_key = false;
    for FieldValues { desired, live, .. } in fields.iter().filter(|it| it.field.is_certificate) {
        match (CertificateFacts::of(desired), CertificateFacts::of(live)) {
            (None, _) if !live.is_empty() => {}
            // A chart's own certificate is renewed after half of its validity.
            (Some(own), Some(live)) if live.not_after > own.not_before + (own.not_after - own.not_before) / 5 * 3 => {
                has_other_key |= live.public_key != own.public_key;
            }
            _ => return false,
        }
    }
    has_other_key
}

/// Returns the message about a conflict.
pub(crate) fn describe(secret: &ResourceKey, key: &str) -> String {
    format!(
        "the chart has generated another value for {key} in {secret} than the cluster has, and its copies cannot follow the live \
         value. To keep it, add the sync option HelmLifecycle=true, or set it in the chart's values. To replace it, remove that \
         key from the live Secret"
    )
}

/// Returns the command that removes a key from a live Secret, if the hub can reach that Secret.
pub(crate) fn removal_command(
    inputs: &Inputs,
    cache: &LiveCache,
    (secret, key): (&ResourceKey, &str),
) -> Option<String> {
    let is_reachable = inputs.rules.site.is_none() && cache.get(secret).is_some_and(|live| live.owner == Owner::Ours);
    let (application, ResourceKey { namespace, name, .. }) = (&inputs.assignment.application, secret);
    is_reachable.then(|| {
        command!("windlass app patch-resource {} --kind Secret", application)
            .and(command!("--resource-namespace {} --resource-name {}", namespace, name))
            .and(command!("--patch {}", serde_json::json!({"data": {key: null}})))
            .to_string()
    })
}

fn find(text: &[u8], part: &[u8]) -> Option<usize> {
    text.windows(part.len()).position(|window| window == part)
}

fn set_value(secret: &mut Value, key: &str, value: &[u8]) {
    json::remove(secret, &["stringData", key]);
    json::set(secret, &["data", key], STANDARD.encode(value).into());
}

fn replace_copies(secret: &mut Value, replacements: &BTreeMap<&[u8], &[u8]>) {
    for (key, before) in secret_data(secret) {
        let mut value = before.clone();
        for (generated, live) in replacements {
            let mut from = 0;
            while let Some(start) = value.get(from..).and_then(|rest| find(rest, generated)).map(|at| from + at) {
                value.splice(start..start + generated.len(), live.iter().copied());
                from = start + live.len();
            }
        }
        if value != before {
            set_value(secret, &key, &value);
        }
    }
}
