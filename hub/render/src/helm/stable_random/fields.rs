//! The scalar fields of rendered resources, and the positions of random values in them.

use base64::{Engine as _, engine::general_purpose::STANDARD};
use serde_json::Value as Json;
use windlass_model::manifest;
use windlass_template::go::Drawn;

use crate::helm::manifest::ChartDocument;

/// The minimum length of a random value that is masked in resource names. Shorter strings could match by accident.
const MASKED_MIN: usize = 4;
/// The minimum length of a word that identifies a position in a line. Shorter words could match by accident.
const WORD_MIN: usize = 3;
/// The kinds that a chart creates again for each run of a Job.
const KINDS_OF_A_RUN: [&str; 4] = ["Job", "Role", "RoleBinding", "ServiceAccount"];

/// A scalar field of a rendered resource.
pub(in crate::helm) struct Field {
    /// The resource's identity and the field path, with random parts of the identity masked.
    pub(in crate::helm) name: String,
    /// The field's value, base64-decoded if it is in a Secret's `data`.
    pub(in crate::helm) text: String,
    pub(in crate::helm) is_in_secret: bool,
    pub(in crate::helm) secret: Option<SecretField>,
    /// Whether a new value restarts Pods or runs a Job again.
    pub(super) is_trigger: bool,
    /// Whether a new value loses nothing.
    pub(super) may_vary: bool,
}

/// One key of a Secret.
pub(in crate::helm) struct SecretField {
    pub(in crate::helm) namespace: String,
    pub(in crate::helm) name: String,
    pub(in crate::helm) key: String,
    pub(super) bytes: Vec<u8>,
}

/// A position in the rendered output at which a random value appears.
pub(super) struct ValueLocation<'f> {
    pub(super) index: usize,
    pub(super) field: &'f Field,
    pub(super) start: usize,
    /// The number of bytes that follow the value.
    pub(super) after: usize,
    /// Whether the random value is the field's entire content.
    pub(super) is_alone: bool,
}

impl<'f> ValueLocation<'f> {
    pub(super) fn all_of(fields: &'f [Field], text: &str) -> impl Iterator<Item = Self> {
        fields.iter().enumerate().filter_map(move |(index, field)| {
            let start = field.text.find(text)?;
            let after = field.text.len() - start - text.len();
            Some(Self { index, field, start, after, is_alone: field.text.trim().len() == text.trim().len() })
        })
    }

    /// Returns the position at which `field` and `other` start to differ, or `None` if they are equal.
    pub(super) fn of_change(index: usize, field: &'f Field, other: &Field) -> Option<Self> {
        if field.text == other.text {
            return None;
        }
        let same = |(one, other): &(char, char)| one == other;
        let length = |(one, _): (char, char)| one.len_utf8();
        let start: usize = field.text.chars().zip(other.text.chars()).take_while(same).map(length).sum();
        let after: usize = field.text.chars().rev().zip(other.text.chars().rev()).take_while(same).map(length).sum();
        // Two random values can share a few characters by accident.
        Some(Self { index, field, start, after, is_alone: start < MASKED_MIN && after < MASKED_MIN })
    }

    /// Returns the last non-random word before this position on the same line, which is typically a configuration key.
    pub(super) fn word(&self, written: &Field) -> String {
        if self.is_alone {
            return String::new();
        }
        let line = self.field.text.get(..self.start).and_then(|before| before.rsplit('\n').next()).unwrap_or_default();
        // The characters directly before the position may belong to the random value.
        let line = line.trim_end_matches(char::is_alphanumeric);
        let words = line.rsplit(|char: char| !char.is_alphanumeric() && !matches!(char, '_' | '-' | '.'));
        let mut words = words.filter(|word| word.len() >= WORD_MIN);
        words.find(|word| written.text.contains(word)).unwrap_or_default().to_owned()
    }
}

/// Returns `text` with each random value replaced by `*`.
pub(super) fn masked(text: &str, drawn: &[Drawn]) -> String {
    let mut masked = text.to_owned();
    for one in drawn.iter().filter_map(|it| it.text.as_ref()).map(|it| it.to_str()).filter(|it| it.len() >= MASKED_MIN)
    {
        if masked.contains(&*one) {
            masked = masked.replace(&*one, "*");
        }
    }
    masked
}

pub(in crate::helm) fn fields(documents: &[ChartDocument], drawn: &[Drawn]) -> Vec<Field> {
    let mut fields = Vec::new();
    for resource in documents.iter().flat_map(|document| &document.values) {
        let part = |name: &str| resource.pointer(name).and_then(Json::as_str).unwrap_or_default();
        let identity =
            masked(&["/apiVersion", "/kind", "/metadata/namespace", "/metadata/name"].map(part).join(" "), drawn);
        gather(resource, &mut String::new(), &mut |path, value| {
            fields.push(Field::new(resource, &identity, path, value))
        });
    }
    fields
}

impl Field {
    fn new(resource: &Json, identity: &str, path: &str, value: &Json) -> Self {
        let kind = manifest::kind(resource);
        let is_in_secret = kind == "Secret";
        let text = value.as_str().map_or_else(|| value.to_string(), str::to_owned);
        let encoded = path.strip_prefix("/data/").filter(|_| is_in_secret);
        let bytes = encoded.and_then(|_| STANDARD.decode(&text).ok());
        let key = encoded.or_else(|| path.strip_prefix("/stringData/").filter(|_| is_in_secret));
        let secret = key.map(|key| SecretField {
            namespace: manifest::namespace(resource).to_owned(),
            name: manifest::name(resource).to_owned(),
            key: key.to_owned(),
            bytes: bytes.clone().unwrap_or_else(|| text.clone().into_bytes()),
        });
        let is_name = path == "/metadata/name";
        let is_trigger = path.contains("/template/metadata/annotations/")
            || (kind == "Pod" && path.starts_with("/metadata/annotations/"))
            || (kind == "Job" && is_name);
        Self {
            name: format!("{identity}{path}"),
            text: bytes.and_then(|bytes| String::from_utf8(bytes).ok()).unwrap_or(text),
            is_in_secret,
            secret,
            is_trigger,
            may_vary: is_trigger || KINDS_OF_A_RUN.contains(&kind) || (kind == "ConfigMap" && is_name),
        }
    }
}

/// Calls `found` with the path and the value of each scalar.
pub(in crate::helm) fn gather(value: &Json, path: &mut String, found: &mut dyn FnMut(&str, &Json)) {
    let length = path.len();
    let mut go_on = |step: &str, value: &Json| {
        path.push('/');
        path.push_str(step);
        gather(value, path, found);
        path.truncate(length);
    };
    match value {
        Json::Object(map) => map.iter().for_each(|(key, value)| go_on(key, value)),
        Json::Array(list) => {
            for (index, value) in list.iter().enumerate() {
                // Use the name of a container or variable if it has one, because its index changes when items are
                // inserted.
                match value.get("name").and_then(Json::as_str) {
                    Some(name) => go_on(name, value),
                    None => go_on(&index.to_string(), value),
                }
            }
        }
        _ => found(path, value),
    }
}
