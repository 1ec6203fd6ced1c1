//! Keeps the random values of a release that Helm has deployed, for as long as that revision runs.
//!
//! A certificate or a checksum cannot be fed into a chart, so it is copied into the result. Invariant: all copied values apply, or
//! none, because a certificate belongs to its key.

use std::{
    collections::BTreeMap,
    io::{self, Read as _},
};

use base64::{Engine as _, engine::general_purpose::STANDARD};
use flate2::read::GzDecoder;
use serde::Deserialize;
use serde_json::Value;
use windlass_formats::json;
use windlass_model::{
    generated_values::secret_data,
    ids::Digest,
    manifest::{self, ResourceKey},
};

use super::{ChartDocument, failed};
use crate::{error::Problem, limits::Limits};

/// The start of the pins that are copied values.
const PREFIX: &str = "copied";

/// Returns the resources in Helm's record of a release.
pub(super) fn helm_documents(record: &str) -> Result<Vec<ChartDocument>, Problem> {
    #[derive(Deserialize)]
    struct Release {
        #[serde(default)]
        manifest: String,
    }
    let unreadable = || failed("cannot read Helm's record of the release");
    let packed = STANDARD.decode(record).map_err(|_| unreadable())?;
    let limit = u64::try_from(Limits::default().bundle_bytes).unwrap_or(u64::MAX);
    let reader = io::BufReader::new(GzDecoder::new(packed.as_slice()).take(limit));
    let release: Release = serde_json::from_reader(reader).map_err(|_| unreadable())?;
    super::manifest::documents(&BTreeMap::from([("release".to_owned(), release.manifest.into_bytes())]))
}

/// Returns the pins with which `ours` equals Helm's resources, or `None` if the chart or its values differ. `reseeded` has the same
/// chart with other random values.
pub(super) fn pins(ours: &[Value], reseeded: &[Value], of_helm: &[Value]) -> Option<BTreeMap<String, String>> {
    let (reseeded, of_helm) = (by_key(reseeded), by_key(of_helm));
    let (prefix, mut pins) = (prefix(ours), BTreeMap::new());
    let (mut has_other_secret, mut has_other_checksum) = (false, false);
    for resource in ours {
        let key = ResourceKey::of(resource);
        let (theirs, other, mut copy) = (*of_helm.get(&key)?, reseeded.get(&key), resource.clone());
        visit_texts(&mut copy, "", &mut |pointer, text| {
            let Some(deployed) = theirs.pointer(pointer).and_then(Value::as_str).filter(|it| it != text) else {
                return;
            };
            // Reading Helm's record adds a line break to a block scalar at the end of a document.
            if deployed.trim_end() == text.trim_end() {
                return deployed.clone_into(text);
            }
            let is_random = other.and_then(|it| it.pointer(pointer)).is_some_and(|it| it != text.as_str());
            // At an installation, a checksum of a Secret's template covers other random values than the Secret has.
            if is_random || pointer.starts_with("/spec/template/metadata/annotations/checksum") {
                has_other_checksum |= !is_random;
                deployed.clone_into(text);
                pins.insert(format!("{prefix}{key} {pointer}"), deployed.to_owned());
            }
        });
        let mut theirs = theirs.clone();
        if manifest::is_secret(resource) {
            // A user may have rotated a value since.
            has_other_secret |= secret_data(&copy) != secret_data(&theirs);
            for (secret, field) in [&mut copy, &mut theirs].into_iter().zip([["data", "stringData"]; 2]) {
                field.into_iter().for_each(|field| drop(json::remove(secret, &[field])));
            }
        }
        if copy != theirs {
            return None;
        }
    }
    (by_key(ours).len() == of_helm.len() && !(has_other_secret && has_other_checksum)).then_some(pins)
}

/// Copies the values of [`pins`] into `manifests`, if `own` still equals the resources for which they were made. Returns those pins.
pub(super) fn apply(
    manifests: &mut [Value],
    own: &[Value],
    pins: &BTreeMap<String, String>,
) -> BTreeMap<String, String> {
    let (prefix, mut used) = (prefix(own), BTreeMap::new());
    for resource in manifests {
        let start = format!("{prefix}{} ", ResourceKey::of(resource));
        for (name, value) in pins {
            if let Some(field) = name.strip_prefix(&start).and_then(|pointer| resource.pointer_mut(pointer)) {
                *field = value.as_str().into();
                used.insert(name.clone(), value.clone());
            }
        }
    }
    used
}

/// Returns whether any pin is a copied value.
pub(super) fn has_copies(pins: &BTreeMap<String, String>) -> bool {
    pins.keys().any(|name| name.starts_with(PREFIX))
}

fn prefix(resources: &[Value]) -> String {
    format!("{PREFIX} {} ", Digest::of(&resources.iter().flat_map(manifest::canonical).collect::<Vec<u8>>()))
}

fn by_key(resources: &[Value]) -> BTreeMap<ResourceKey, &Value> {
    resources.iter().map(|it| (ResourceKey::of(it), it)).collect()
}

fn visit_texts(value: &mut Value, pointer: &str, visit: &mut dyn FnMut(&str, &mut String)) {
    match value {
        Value::String(text) => visit(pointer, text),
        Value::Array(list) => {
            list.iter_mut().enumerate().for_each(|(index, it)| visit_texts(it, &format!("{pointer}/{index}"), visit));
        }
        Value::Object(map) => {
            for (key, it) in map {
                visit_texts(it, &format!("{pointer}/{}", key.replace('~', "~0").replace('/', "~1")), visit);
            }
        }
        _ => {}
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    fn release(certificate: &str, password: &str, checksum: &str, image: &str) -> Vec<Value> {
        let pod = json!({"metadata": {"annotations": {"checksum/secret": checksum}}, "spec": {"image": image}});
        vec![
            json!({"apiVersion": "v1", "kind": "Secret", "stringData": {"tls": certificate, "password": password}}),
            json!({"apiVersion": "apps/v1", "kind": "Deployment", "spec": {"template": pod}}),
        ]
    }

    #[test]
    fn helms_random_values_stay_only_in_its_own_revision() {
        let of_helm = release("theirs", "live", "a", "web:1");
        let take_over = |password: &str, image: &str| {
            pins(&release("ours", password, "b", image), &release("other", password, "b", image), &of_helm)
        };
        assert_eq!([take_over("live", "web:2"), take_over("changed", "web:1")], [None, None]);
        let pins = take_over("live", "web:1").unwrap();
        for (certificate, expected) in [("ours", &of_helm), ("renewed", &release("renewed", "live", "b", "web:1"))] {
            let mut manifests = release(certificate, "live", "b", "web:1");
            let own = manifests.clone();
            apply(&mut manifests, &own, &pins);
            assert_eq!(&manifests, expected);
        }
    }
}
