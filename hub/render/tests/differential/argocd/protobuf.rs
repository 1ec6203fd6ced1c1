//! Encodes the repo-server's `ManifestRequest` from JSON, and reads the strings of its response.

use serde_json::Value;

/// The wire form of a field. An array in JSON is a repeated field.
#[derive(Clone, Copy)]
pub(super) enum Form {
    /// A string, a boolean or a whole number.
    Scalar,
    Message(Fields),
    /// A map from strings to scalars.
    Map,
    /// Kubernetes' `RawExtension`.
    RawJson,
    /// Kubernetes' `IntOrString`.
    IntOrString,
    /// A message whose fields are in the enclosing JSON object.
    Inline(Fields),
}
use Form::{Inline, IntOrString, Map, Message, RawJson, Scalar};

/// The fields of a message, as (JSON name, field number, wire form).
type Fields = &'static [(&'static str, u64, Form)];

pub(super) const MANIFEST_REQUEST: Fields = &[
    ("repo", 1, Message(&[("repo", 1, Scalar)])),
    ("revision", 2, Scalar),
    ("noCache", 3, Scalar),
    ("appName", 5, Scalar),
    ("namespace", 8, Scalar),
    ("applicationSource", 10, Message(SOURCE)),
    ("kustomizeOptions", 13, Message(&[("buildOptions", 1, Scalar)])),
    ("kubeVersion", 14, Scalar),
    ("apiVersions", 15, Scalar),
    ("projectName", 25, Scalar),
];

const SOURCE: Fields = &[
    ("repoURL", 1, Scalar),
    ("path", 2, Scalar),
    ("targetRevision", 4, Scalar),
    ("helm", 7, Message(HELM)),
    ("kustomize", 8, Message(KUSTOMIZE)),
    ("directory", 10, Message(DIRECTORY)),
];

const DIRECTORY: Fields =
    &[("recurse", 1, Scalar), ("jsonnet", 2, Message(&[])), ("exclude", 3, Scalar), ("include", 4, Scalar)];

const HELM: Fields = &[
    ("valueFiles", 1, Scalar),
    ("parameters", 2, Message(&[("name", 1, Scalar), ("value", 2, Scalar), ("forceString", 3, Scalar)])),
    ("releaseName", 3, Scalar),
    ("values", 4, Scalar),
    ("fileParameters", 5, Message(&[("name", 1, Scalar), ("path", 2, Scalar)])),
    ("passCredentials", 7, Scalar),
    ("ignoreMissingValueFiles", 8, Scalar),
    ("skipCrds", 9, Scalar),
    ("valuesObject", 10, RawJson),
    ("namespace", 11, Scalar),
    ("kubeVersion", 12, Scalar),
    ("apiVersions", 13, Scalar),
    ("skipTests", 14, Scalar),
    ("skipSchemaValidation", 15, Scalar),
];

const KUSTOMIZE: Fields = &[
    ("namePrefix", 1, Scalar),
    ("nameSuffix", 2, Scalar),
    ("images", 3, Scalar),
    ("commonLabels", 4, Map),
    ("commonAnnotations", 6, Map),
    ("forceCommonLabels", 7, Scalar),
    ("forceCommonAnnotations", 8, Scalar),
    ("namespace", 9, Scalar),
    ("commonAnnotationsEnvsubst", 10, Scalar),
    ("replicas", 11, Message(&[("name", 1, Scalar), ("count", 2, IntOrString)])),
    (
        "patches",
        12,
        Message(&[("path", 1, Scalar), ("patch", 2, Scalar), ("target", 3, Message(SELECTOR)), ("options", 4, Map)]),
    ),
    ("components", 13, Scalar),
    ("labelWithoutSelector", 14, Scalar),
    ("kubeVersion", 15, Scalar),
    ("apiVersions", 16, Scalar),
    ("ignoreMissingComponents", 17, Scalar),
    ("labelIncludeTemplates", 18, Scalar),
];

const GROUP_VERSION_KIND: Fields = &[("group", 1, Scalar), ("version", 2, Scalar), ("kind", 3, Scalar)];
const SELECTOR: Fields = &[
    ("", 1, Inline(&[("", 1, Inline(GROUP_VERSION_KIND)), ("name", 2, Scalar), ("namespace", 3, Scalar)])),
    ("annotationSelector", 2, Scalar),
    ("labelSelector", 3, Scalar),
];

pub(super) fn encode(fields: Fields, object: &Value) -> Vec<u8> {
    let mut bytes = Vec::new();
    for (name, number, form) in fields {
        let value = if matches!(form, Inline(_)) { object } else { &object[*name] };
        let values = value.as_array().map_or_else(|| std::slice::from_ref(value), Vec::as_slice);
        for value in values.iter().filter(|value| !value.is_null()) {
            bytes.extend(encode_field(*number, *form, value));
        }
    }
    bytes
}

fn encode_field(number: u64, form: Form, value: &Value) -> Vec<u8> {
    let scalar = |number: u64, value: &Value| encode_field(number, Scalar, value);
    let integer = |value: u64| [varint(number << 3), varint(value)].concat();
    match (form, value) {
        (Scalar, Value::String(text)) => delimited(number, text.as_bytes()),
        (Scalar, Value::Bool(flag)) => integer(u64::from(*flag)),
        (Scalar, _) => integer(value.as_u64().expect("a whole number")),
        (Message(fields) | Inline(fields), _) => delimited(number, &encode(fields, value)),
        (Map, _) => {
            let entry = |(key, value): (&String, &Value)| [delimited(1, key.as_bytes()), scalar(2, value)].concat();
            value.as_object().expect("a map").iter().flat_map(|pair| delimited(number, &entry(pair))).collect()
        }
        (RawJson, _) => delimited(number, &delimited(1, value.to_string().as_bytes())),
        (IntOrString, Value::String(_)) => delimited(number, &[scalar(1, &1.into()), scalar(3, value)].concat()),
        (IntOrString, _) => delimited(number, &scalar(2, value)),
    }
}

fn delimited(number: u64, content: &[u8]) -> Vec<u8> {
    let length = u64::try_from(content.len()).expect("fits 64 bits");
    [varint((number << 3) | 2), varint(length), content.to_vec()].concat()
}

fn varint(mut value: u64) -> Vec<u8> {
    let mut bytes = Vec::new();
    while value >= 0x80 {
        bytes.push(value.to_le_bytes()[0] | 0x80);
        value >>= 7;
    }
    bytes.push(value.to_le_bytes()[0]);
    bytes
}

/// Returns the values of one field of a message that has only string fields.
pub(super) fn strings(mut message: &[u8], number: usize) -> Vec<String> {
    let mut found = Vec::new();
    while !message.is_empty() {
        let (tag, length) = (take_varint(&mut message), take_varint(&mut message));
        let (content, rest) = message.split_at(length);
        if tag >> 3 == number {
            found.push(String::from_utf8_lossy(content).into_owned());
        }
        message = rest;
    }
    found
}

fn take_varint(bytes: &mut &[u8]) -> usize {
    let (number, rest) = bytes.split_at(bytes.iter().position(|byte| *byte < 0x80).expect("a complete number") + 1);
    *bytes = rest;
    number.iter().rev().fold(0, |value, byte| (value << 7) | usize::from(byte & 0x7f))
}
