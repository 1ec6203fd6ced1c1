//! References to encrypted values, and the files that travel with a manifest so that the agent can resolve them.

use std::{
    collections::{BTreeMap, BTreeSet},
    fmt,
};

use serde_json::{Value, json};
use windlass_formats::json;
use windlass_model::{
    manifest,
    sops::{FIELDS_ANNOTATION, FILES_FIELD},
};

use crate::{
    error::{FileError, ResourceError},
    file::SopsFile,
};

const PREFIX: &str = "windlass-sops:";

/// The part of a file that a [`Reference`] selects.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Selection {
    /// The whole decrypted file.
    File,
    /// The value at this position. A dotenv value is taken literally, as Kustomize reads it.
    Value(usize),
    /// The dotenv value at this position without its quotes, as ksops reads it.
    Unquoted(usize),
}

/// The form in which a decrypted value is inserted.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Encoding {
    Plain,
    Base64,
}

/// A string that stands in for an encrypted value while the hub renders and stores a manifest.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Reference {
    /// The [`SopsFile::id`] of the file.
    pub(crate) file: String,
    pub(crate) selection: Selection,
    pub(crate) encoding: Encoding,
}

impl fmt::Display for Reference {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let selection = match self.selection {
            Selection::File => "file:0".to_owned(),
            Selection::Value(index) => format!("value:{index}"),
            Selection::Unquoted(index) => format!("unquoted:{index}"),
        };
        let encoding = match self.encoding {
            Encoding::Plain => "plain",
            Encoding::Base64 => "base64",
        };
        write!(f, "{PREFIX}{}:{selection}:{encoding}", self.file)
    }
}

impl Reference {
    /// Returns the reference that a whole string is, if any.
    #[must_use]
    pub fn parse(text: &str) -> Option<Self> {
        let parts: Vec<&str> = text.strip_prefix(PREFIX)?.splitn(4, ':').collect();
        let [file, selection, index, encoding] = parts.as_slice() else { return None };
        let selection = match (*selection, index.parse().ok()?) {
            ("file", 0) => Selection::File,
            ("value", index) => Selection::Value(index),
            ("unquoted", index) => Selection::Unquoted(index),
            _ => return None,
        };
        let encoding = match *encoding {
            "plain" => Encoding::Plain,
            "base64" => Encoding::Base64,
            _ => return None,
        };
        Some(Self { file: (*file).to_owned(), selection, encoding })
    }

    /// Returns the reference to the same value in base64, or `None` if the value is encoded already.
    #[must_use]
    pub fn into_base64(self) -> Option<Self> {
        (self.encoding == Encoding::Plain).then_some(Self { encoding: Encoding::Base64, ..self })
    }
}

/// A function that returns the replacement for a reference, given the name of its field.
type Replace<'r> = dyn FnMut(&str, Reference) -> Result<Value, ResourceError> + 'r;

/// Replaces each reference in a resource, and lists the top-level fields that had one in [`FIELDS_ANNOTATION`].
///
/// A reference is an error in any field that is shown without a mask.
pub(crate) fn replace_references(resource: &mut Value, replace: &mut Replace<'_>) -> Result<(), ResourceError> {
    let is_secret = manifest::is_secret(resource);
    let mut fields = Vec::new();
    for (name, value) in resource.as_object_mut().into_iter().flatten() {
        let is_masked = match is_secret {
            true => matches!(name.as_str(), "data" | "stringData"),
            false => !matches!(name.as_str(), "apiVersion" | "kind" | "metadata") && !name.contains(','),
        };
        let mut has_references = false;
        descend(value, &mut name.clone(), &mut |field, reference| {
            has_references = true;
            // Images are copied into statuses, resource trees and air-gap exports.
            if !is_secret && field.ends_with("].image") {
                return Err(ResourceError::Image(field.to_owned()));
            }
            if is_masked { replace(field, reference) } else { Err(ResourceError::Field(field.to_owned())) }
        })?;
        fields.extend(has_references.then(|| name.clone()));
    }
    if !fields.is_empty() {
        json::set(resource, &["metadata", "annotations", FIELDS_ANNOTATION], fields.join(",").into());
    }
    Ok(())
}

/// The YAML and JSON parsers limit the depth.
fn descend(value: &mut Value, field: &mut String, replace: &mut Replace<'_>) -> Result<(), ResourceError> {
    let length = field.len();
    match value {
        Value::String(text) if text.contains(PREFIX) => {
            let reference = Reference::parse(text).ok_or_else(|| ResourceError::Embedded(field.clone()))?;
            *value = replace(field, reference)?;
        }
        Value::Array(items) => {
            for (index, item) in items.iter_mut().enumerate() {
                field.push_str(&format!("[{index}]"));
                descend(item, field, replace)?;
                field.truncate(length);
            }
        }
        Value::Object(entries) => {
            for (key, item) in entries {
                field.extend([".", key]);
                descend(item, field, replace)?;
                field.truncate(length);
            }
        }
        Value::Null | Value::Bool(_) | Value::Number(_) | Value::String(_) => {}
    }
    Ok(())
}

/// Adds the files that a rendered resource refers to, and returns them. `files` are the source's files by [`SopsFile::id`].
///
/// # Errors
/// Fails if a reference is incomplete, or is in a field that cannot be encrypted.
pub fn attach<'f>(
    resource: &mut Value,
    files: &'f BTreeMap<String, SopsFile>,
) -> Result<Vec<&'f SopsFile>, ResourceError> {
    if manifest::is_secret(resource) {
        move_references_to_data(resource);
    }
    let mut ids = BTreeSet::new();
    replace_references(resource, &mut |field, reference| {
        let (id, _) = files.get_key_value(&reference.file).ok_or_else(|| ResourceError::Dangling(field.to_owned()))?;
        ids.insert(id);
        Ok(reference.to_string().into())
    })?;
    let used: Vec<&SopsFile> = ids.into_iter().filter_map(|id| files.get(id)).collect();
    if !used.is_empty() {
        let listed = used.iter().map(|file| json!({"path": file.path(), "content": file.text()}));
        json::set(resource, &[FILES_FIELD], listed.collect());
    }
    Ok(used)
}

/// Moves the references in a Secret's `stringData` to `data`. They are not valid base64, so an API server rejects the Secret if a
/// tool that cannot resolve them applies it.
fn move_references_to_data(secret: &mut Value) {
    let Some(Value::Object(texts)) = secret.get("stringData") else { return };
    let plain =
        |(key, value): (&String, &Value)| Some((key.clone(), Reference::parse(value.as_str()?)?.into_base64()?));
    let moved: Vec<(String, Reference)> = texts.iter().filter_map(plain).collect();
    if !moved.is_empty() && moved.len() == texts.len() {
        json::remove(secret, &["stringData"]);
    }
    for (key, reference) in moved {
        json::remove(secret, &["stringData", &key]);
        json::set(secret, &["data", &key], reference.to_string().into());
    }
}

/// Returns the path and content of each file that [`attach`] has added to a resource.
pub(crate) fn attached_texts(resource: &Value) -> impl Iterator<Item = (&str, &str)> {
    let listed = resource.get(FILES_FIELD).and_then(Value::as_array).into_iter().flatten();
    listed.map(|file| (json::text(file, &["path"]), json::text(file, &["content"])))
}

/// Returns the files that [`attach`] has added to a resource.
pub fn attached_files(resource: &Value) -> impl Iterator<Item = Result<SopsFile, FileError>> {
    attached_texts(resource)
        .map(|(path, text)| SopsFile::parse(path, text).map_err(|error| FileError { file: path.to_owned(), error }))
}
