//! Keeps the values of Secrets out of displayed objects and error messages.
//!
//! No mask depends on the length of its value. A mask reveals at most that a desired value differs from the live value of the
//! same key. Masks are valid Base64, because the `argocd` CLI decodes them.

mod decrypted;

use std::collections::BTreeSet;

use base64::{Engine as _, engine::general_purpose::STANDARD};
use serde_json::Value;
use windlass_formats::json;

pub use self::decrypted::has_decrypted_values;
use crate::{
    live_object::LiveObject,
    manifest::{self, ResourceKey},
};

/// The replacement for a secret value.
pub const MASK: &str = "++++++++";
/// The replacement for a desired value that would overwrite a different live value.
pub const CHANGED_MASK: &str = "++++++++++++";
/// The key of `argocd-cm` that lists the annotations of Secrets whose values are secret too.
pub const MASKED_ANNOTATIONS_KEY: &str = "resource.sensitive.mask.annotations";

/// The minimum length of a secret value that is redacted from messages. Shorter values would match indexes and line
/// numbers.
const SEARCHED_CHARS_MIN: usize = 3;
/// The minimum length of a secret value that is redacted inside words. Shorter values are redacted only as whole words.
const SUBSTRING_CHARS_MIN: usize = 8;
/// Top-level fields of a Secret that never contain its values.
const PUBLIC_FIELDS: [&str; 5] = ["apiVersion", "kind", "metadata", "type", "immutable"];

/// Returns whether a key names a core Secret. The version is ignored, so a mistyped `apiVersion` does not disclose the values.
#[must_use]
pub fn is_secret_key(key: &ResourceKey) -> bool {
    key.group.is_empty() && key.kind == "Secret"
}

/// Returns the annotation names in the value of [`MASKED_ANNOTATIONS_KEY`].
#[must_use]
pub fn annotation_names(setting: &str) -> Vec<String> {
    let names = setting.split(|character: char| character == ',' || character.is_whitespace());
    names.filter(|name| !name.is_empty()).map(str::to_owned).collect()
}

/// Masks the values and the listed annotations of a Secret. In other objects, only decrypted fields are masked.
pub fn mask(object: &mut Value, annotations: &[String]) {
    if !is_secret_key(&ResourceKey::of(object)) {
        return decrypted::mask(object);
    }
    mask_with(object, annotations, |_, _| MASK);
}

/// Masks a Secret's desired and live states. A desired value gets [`CHANGED_MASK`] if it differs from the live value.
///
/// If the Application does not manage the live Secret (`is_managed` is false), every desired value is shown as
/// different. Otherwise a user could commit a guess and learn from the diff whether it is right. Masking is idempotent.
pub fn mask_states(object: &mut LiveObject, is_managed: bool, annotations: &[String]) {
    if !is_secret_key(&object.key) {
        return decrypted::mask_states(object, is_managed);
    }
    let (live, target) = (object.live.clone().unwrap_or_default(), object.target.clone().unwrap_or_default());
    let desired_mask = |path: &[&str], value: &Value| match json::at(&live, path) {
        Some(_) if !is_managed && json::at(&target, path).is_some() => CHANGED_MASK,
        Some(current) if current != value => CHANGED_MASK,
        Some(_) | None => MASK,
    };
    for state in [&mut object.target, &mut object.predicted].into_iter().flatten() {
        mask_with(state, annotations, desired_mask);
    }
    for state in [&mut object.live, &mut object.normalized].into_iter().flatten() {
        mask(state, annotations);
    }
}

fn mask_with(object: &mut Value, annotations: &[String], choose: impl Fn(&[&str], &Value) -> &'static str) {
    if !is_secret_key(&ResourceKey::of(object)) {
        return;
    }
    json::remove(object, &[crate::sops::FILES_FIELD]);
    manifest::drop_stray_values(object);
    for field in ["data", "stringData"] {
        for (name, value) in object.get_mut(field).and_then(Value::as_object_mut).into_iter().flatten() {
            *value = choose(&[field, name], value).into();
        }
    }
    for name in annotations {
        let path = ["metadata", "annotations", name];
        if let Some(mask) = json::at(object, &path).map(|value| choose(&path, value)) {
            json::set(object, &path, mask.into());
        }
    }
}

/// Returns an error message about a Secret without the Secret's values.
///
/// `sources` are the manifests, live objects and patches that the message may quote. Their values are masked in plain, base64 and
/// escaped form. The places where the API server quotes its input are masked even if `sources` is empty.
#[must_use]
pub fn redact(message: &str, sources: &[&Value]) -> String {
    let mut values = BTreeSet::new();
    for source in sources {
        collect_values(source, &mut values);
    }
    // A user name that equals the Secret's name or namespace must not hide which object failed.
    for source in sources {
        values.remove(manifest::name(source));
        values.remove(manifest::namespace(source));
    }
    let mut values: Vec<String> = values.into_iter().collect();
    values.sort_by_key(|value| std::cmp::Reverse(value.len()));
    values.iter().fold(mask_quoted_input(message), |text, value| mask_occurrences(&text, value))
}

fn collect_values(source: &Value, values: &mut BTreeSet<String>) {
    let mut pending: Vec<&Value> = match source {
        // A JSON patch.
        Value::Array(operations) => operations.iter().filter_map(|operation| operation.get("value")).collect(),
        Value::Object(fields) => {
            fields.iter().filter(|(name, _)| !PUBLIC_FIELDS.contains(&name.as_str())).map(|(_, value)| value).collect()
        }
        _ => Vec::new(),
    };
    while let Some(value) = pending.pop() {
        match value {
            Value::Array(items) => pending.extend(items),
            Value::Object(fields) => pending.extend(fields.values()),
            Value::String(text) => collect_spellings(text, values),
            Value::Number(number) => collect_spellings(&number.to_string(), values),
            Value::Null | Value::Bool(_) => {}
        }
    }
}

fn collect_spellings(text: &str, values: &mut BTreeSet<String>) {
    let decoded = STANDARD.decode(text.replace(['\r', '\n'], "")).ok().and_then(|bytes| String::from_utf8(bytes).ok());
    for plain in decoded.as_deref().into_iter().chain([text]) {
        let quoted = Value::from(plain).to_string();
        let escaped = quoted.strip_prefix('"').and_then(|rest| rest.strip_suffix('"')).unwrap_or_default();
        let encoded = STANDARD.encode(plain);
        let lines = plain.lines().map(str::trim).filter(|line| line.len() >= SUBSTRING_CHARS_MIN);
        let spellings = [plain.trim(), escaped, &encoded].into_iter().chain(lines);
        values.extend(spellings.filter(|spelling| spelling.len() >= SEARCHED_CHARS_MIN).map(str::to_owned));
    }
}

fn mask_occurrences(text: &str, value: &str) -> String {
    if value.len() >= SUBSTRING_CHARS_MIN {
        return text.replace(value, MASK);
    }
    let (mut masked, mut rest) = (String::new(), text);
    while let Some((before, after)) = rest.split_once(value) {
        masked.push_str(before);
        let is_inside_word = masked.ends_with(char::is_alphanumeric) || after.starts_with(char::is_alphanumeric);
        masked.push_str(if is_inside_word { value } else { MASK });
        rest = after;
    }
    masked + rest
}

/// Masks the two places where the API server quotes its input: `FIELD: Invalid value: VALUE` and `expected TYPE, got &VALUE`. For a
/// rejected patch, the first is the whole patched object, live values included.
fn mask_quoted_input(message: &str) -> String {
    const INVALID: &str = "Invalid value: ";
    let (mut masked, mut rest) = (String::new(), message);
    while let Some((before, after)) = rest.split_once(INVALID) {
        let field = before.trim_end_matches([':', ' ']).rsplit(' ').next().unwrap_or_default().trim_start_matches('[');
        masked.extend([before, INVALID]);
        rest = if field == "type" || field.starts_with("metadata.") {
            after
        } else {
            masked.push_str(MASK);
            skip_value(after)
        };
    }
    masked.push_str(rest);
    // Go prints this value without quotes, so its end cannot be found.
    match masked.split_once(", got &") {
        Some((before, _)) => format!("{before}, got {MASK}"),
        None => masked,
    }
}

/// Returns the text from the first colon that is outside quotes and brackets.
fn skip_value(text: &str) -> &str {
    let (mut depth, mut is_quoted, mut is_escaped) = (0_usize, false, false);
    for (index, character) in text.char_indices() {
        match character {
            _ if is_escaped => is_escaped = false,
            '\\' => is_escaped = true,
            '"' => is_quoted = !is_quoted,
            _ if is_quoted => {}
            '[' | '{' => depth += 1,
            ']' | '}' => depth = depth.saturating_sub(1),
            ':' if depth == 0 => return text.get(index..).unwrap_or_default(),
            _ => {}
        }
    }
    ""
}

/// Returns the values of a Secret manifest that are text.
pub fn texts(secret: &Value) -> impl Iterator<Item = String> {
    let values = move |field: &str| {
        secret.get(field).and_then(Value::as_object).into_iter().flatten().filter_map(|(_, value)| value.as_str())
    };
    let decoded = values("data").filter_map(|text| String::from_utf8(STANDARD.decode(text).ok()?).ok());
    decoded.chain(values("stringData").map(str::to_owned))
}

#[cfg(test)]
mod tests;
