//! References from a Secret in the manifests to keys of other Secrets in its namespace. Only an agent resolves them.
//!
//! In a bundle, each referring key is a SOPS value that cannot be decrypted. An agent without this feature, such as one that
//! was downgraded with the bundle on its disk, therefore fails to load the whole bundle. It applies and prunes nothing from it.

use std::{collections::BTreeSet, fmt};

use serde_json::Value;
use windlass_formats::json;

use crate::{manifest, secrets::annotation_names, sops::FIELDS_ANNOTATION};

/// The annotation of a Secret that lists its references, each as `KEY=SECRET/KEY`.
pub const REFERENCES_ANNOTATION: &str = "windlass.io/secret-references";
/// The annotation of a source that lists the projects that may refer to it, or is `*`.
pub const ALLOW_ANNOTATION: &str = "windlass.io/allow-references";
/// The maximum number of references in the manifests of one Application. The agent polls each source.
pub const REFERENCES_MAX: usize = 256;

/// The value of a referring key until an agent has resolved it. It has the prefix of a SOPS value, and is not valid base64.
const UNRESOLVED: &str = "windlass-sops:from-another-secret";
/// The maximum length of the name of a Secret, and of a key.
const NAME_BYTES_MAX: usize = 253;

/// One key of a Secret, and the place that its value comes from.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct SecretReference {
    /// The name of the Secret that has the value.
    pub source: String,
    pub source_key: String,
    /// The key that receives the value.
    pub key: String,
}

/// An invalid [`REFERENCES_ANNOTATION`]. No message quotes an invalid entry, which may be a value that was put there by mistake.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum ReferenceError {
    #[error("the annotation {REFERENCES_ANNOTATION} is supported only on a Secret")]
    Kind,
    #[error("{0}")]
    Shape(String),
    #[error("entry {0} of the annotation {REFERENCES_ANNOTATION} is invalid: expected KEY=SECRET/KEY")]
    Entry(usize),
    #[error("the annotation {REFERENCES_ANNOTATION} must have 1 to {REFERENCES_MAX} entries")]
    Count,
    #[error("the key {0} is set twice: keep it only in {REFERENCES_ANNOTATION}, or only in the Secret's data")]
    SetTwice(String),
    #[error(
        "the annotation {REFERENCES_ANNOTATION} refers to the Secret itself: give one of the two Secrets another name"
    )]
    Itself,
}

impl SecretReference {
    /// Returns the references of a manifest. Most manifests have none.
    ///
    /// # Errors
    /// Fails if the annotation is invalid, or is on another kind than Secret.
    pub fn of(resource: &Value) -> Result<Vec<Self>, ReferenceError> {
        let Some(text) = manifest::annotation(resource, REFERENCES_ANNOTATION) else { return Ok(Vec::new()) };
        if !manifest::is_secret(resource) {
            return Err(ReferenceError::Kind);
        }
        if let Some((_, message)) = manifest::malformed_secret_field(resource) {
            return Err(ReferenceError::Shape(message));
        }
        let entries = annotation_names(text);
        if !(1..=REFERENCES_MAX).contains(&entries.len()) {
            return Err(ReferenceError::Count);
        }
        let (mut references, mut keys) = (Vec::new(), BTreeSet::new());
        for (index, entry) in entries.iter().enumerate() {
            let reference = Self::parse(entry).ok_or(ReferenceError::Entry(index + 1))?;
            let value = |field: &str| json::at(resource, &[field, reference.key.as_str()]);
            let is_set = value("data").is_some_and(|it| *it != UNRESOLVED) || value("stringData").is_some();
            if is_set || !keys.insert(reference.key.clone()) {
                return Err(ReferenceError::SetTwice(reference.key));
            }
            if reference.source == manifest::name(resource) {
                return Err(ReferenceError::Itself);
            }
            references.push(reference);
        }
        Ok(references)
    }

    fn parse(entry: &str) -> Option<Self> {
        let (key, place) = entry.split_once('=')?;
        let (source, source_key) = place.split_once('/')?;
        let is_key = |text: &str| {
            (1..=NAME_BYTES_MAX).contains(&text.len())
                && text.bytes().all(|byte| byte.is_ascii_alphanumeric() || matches!(byte, b'-' | b'_' | b'.'))
        };
        // The name becomes part of a URL.
        let is_name = is_key(source)
            && source.starts_with(|first: char| first.is_ascii_alphanumeric())
            && !source.contains(|it: char| it.is_ascii_uppercase() || it == '_');
        (is_name && is_key(key) && is_key(source_key)).then(|| Self {
            source: source.to_owned(),
            source_key: source_key.to_owned(),
            key: key.to_owned(),
        })
    }
}

impl fmt::Display for SecretReference {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}={}/{}", self.key, self.source, self.source_key)
    }
}

/// Adds the referring keys to the rendered manifests, so that they cannot be applied unresolved and diffs show every key.
pub fn reserve_keys(manifests: &mut [Value]) {
    for secret in manifests {
        for reference in SecretReference::of(secret).unwrap_or_default() {
            json::set(secret, &["data", reference.key.as_str()], Value::from(UNRESOLVED));
            if manifest::annotation(secret, FIELDS_ANNOTATION).is_none() {
                json::set(secret, &["metadata", "annotations", FIELDS_ANNOTATION], Value::from("data"));
            }
        }
    }
}

/// Removes the keys that [`reserve_keys`] has added, so that the Secret's SOPS values can be decrypted. The caller must
/// resolve the references afterwards.
pub fn remove_reserved_keys(secret: &mut Value) {
    for reference in SecretReference::of(secret).unwrap_or_default() {
        json::remove(secret, &["data", reference.key.as_str()]);
    }
}

/// Returns whether a manifest or a live object has references, valid or not.
#[must_use]
pub fn has_references(resource: &Value) -> bool {
    manifest::annotation(resource, REFERENCES_ANNOTATION).is_some()
}

/// Returns whether a source lets the Applications of `project` refer to it.
#[must_use]
pub fn allows(source: &Value, project: &str) -> bool {
    let listed = annotation_names(manifest::annotation(source, ALLOW_ANNOTATION).unwrap_or_default());
    listed.iter().any(|name| name == project || name == "*")
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    fn read(kind: &str, text: &str) -> Result<Vec<String>, ReferenceError> {
        let metadata = json!({"name": "db", "annotations": {REFERENCES_ANNOTATION: text}});
        let resource = json!({"apiVersion": "v1", "kind": kind, "metadata": metadata, "stringData": {"host": "a"}});
        Ok(SecretReference::of(&resource)?.iter().map(ToString::to_string).collect())
    }

    #[test]
    fn only_valid_references_of_a_secret_are_accepted() {
        assert_eq!(read("Secret", "a=rds/b,\nC_1=rds.2/.d\n").unwrap(), ["a=rds/b", "C_1=rds.2/.d"]);
        assert_eq!(read("ConfigMap", "a=rds/b"), Err(ReferenceError::Kind));
        assert_eq!(read("Secret", " "), Err(ReferenceError::Count));
        assert_eq!(read("Secret", "a=db/b"), Err(ReferenceError::Itself));
        assert_eq!(read("Secret", "host=rds/b"), Err(ReferenceError::SetTwice("host".to_owned())));
        assert_eq!(read("Secret", "a=rds/b a=rds/c"), Err(ReferenceError::SetTwice("a".to_owned())));
        for entry in ["a", "a=rds", "=rds/b", "a=rds/", "a=/b", "a=other/rds/b", "a=../b", "a=rds?x/b", "a=Rds/b"] {
            assert_eq!(read("Secret", entry), Err(ReferenceError::Entry(1)), "{entry}");
        }
    }

    #[test]
    fn an_unresolved_secret_reference_is_not_a_valid_value() {
        use base64::{Engine as _, engine::general_purpose::STANDARD};

        let metadata = json!({"name": "db", "annotations": {REFERENCES_ANNOTATION: "a=rds/b"}});
        let plain = json!({"apiVersion": "v1", "kind": "Secret", "metadata": {"name": "plain"}});
        let mut manifests = [json!({"apiVersion": "v1", "kind": "Secret", "metadata": metadata}), plain.clone()];
        reserve_keys(&mut manifests);
        STANDARD.decode(manifests[0]["data"]["a"].as_str().unwrap()).unwrap_err();
        assert_eq!(SecretReference::of(&manifests[0]).unwrap().len(), 1);
        assert_eq!(manifests[1], plain);
    }

    #[test]
    fn a_source_names_the_projects_that_may_refer_to_it() {
        let source = |text: &str| json!({"metadata": {"annotations": {ALLOW_ANNOTATION: text}}});
        assert!(allows(&source("bank, shop"), "shop") && allows(&source("*"), "shop"));
        assert!(!allows(&source("shops"), "shop") && !allows(&source("true"), "shop") && !allows(&json!({}), "shop"));
    }
}
