//! The marks on the values that a chart has generated for a Secret, such as a password. An agent keeps the live value of a marked
//! field, because a database still expects it.

use std::ops::Range;

use serde::{Deserialize, Serialize};
use serde_json::Value;
use windlass_formats::json;

use crate::{
    ids::Digest,
    manifest::{self, ResourceKey},
};

/// The annotation of a rendered Secret that lists its generated fields. An agent removes it before it applies the Secret.
pub const GENERATED_ANNOTATION: &str = "windlass.io/generated";
/// The annotation of such a Secret with the number of times that the hub has replaced a stolen operator key. Values from before
/// the last time are replaced too, because the thief can compute them.
pub const RENEWALS_ANNOTATION: &str = "windlass.io/key-renewals";

/// One generated value in a Secret.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct GeneratedField {
    pub key: String,
    /// The bytes of the value, if the field also has other text.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub part: Option<Range<usize>>,
    /// Whether every copy of the value is a literal one in a Secret, so that another value can take its place.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub is_replaceable: bool,
    /// Whether the value is a certificate or its key, which is renewed.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub is_certificate: bool,
}

/// The marks of a bundle that 0.4.0 has rendered without them. They travel beside it, because a new bundle would be deployed.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct SeparateMarks {
    pub bundle: Digest,
    /// Each field with the key of its Secret as rendered, where the namespace can be empty.
    pub fields: Vec<(ResourceKey, GeneratedField)>,
}

/// The key and the validity of a certificate, in Unix milliseconds.
#[derive(Clone, Debug)]
pub struct CertificateFacts {
    pub public_key: Vec<u8>,
    pub not_before: i64,
    pub not_after: i64,
}

impl CertificateFacts {
    /// Reads the first certificate of a PEM file.
    #[must_use]
    pub fn of(pem: &[u8]) -> Option<Self> {
        let (_, block) = x509_parser::pem::parse_x509_pem(pem).ok()?;
        let certificate = block.parse_x509().ok()?;
        let validity = certificate.validity();
        let [not_before, not_after] = [validity.not_before, validity.not_after].map(|it| it.timestamp() * 1_000);
        Some(Self { public_key: certificate.public_key().raw.to_vec(), not_before, not_after })
    }
}

impl GeneratedField {
    /// Returns the marks of a Secret.
    #[must_use]
    pub fn of(secret: &Value) -> Vec<Self> {
        let marks = manifest::annotation(secret, GENERATED_ANNOTATION);
        marks.and_then(|text| serde_json::from_str(text).ok()).unwrap_or_default()
    }

    /// Adds this mark to a Secret.
    pub fn mark(self, secret: &mut Value) {
        let mut marks = Self::of(secret);
        if !marks.contains(&self) {
            marks.push(self);
        }
        // These types always serialize.
        let text = serde_json::to_string(&marks).unwrap_or_default();
        json::set(secret, &["metadata", "annotations", GENERATED_ANNOTATION], text.into());
    }
}

/// Returns whether a manifest has generated fields.
#[must_use]
pub fn is_marked(manifest: &Value) -> bool {
    manifest::annotation(manifest, GENERATED_ANNOTATION).is_some()
}

/// Removes the list of generated fields.
pub fn remove_marks(manifest: &mut Value) {
    if json::remove(manifest, &["metadata", "annotations", GENERATED_ANNOTATION]).is_some()
        && json::at(manifest, &["metadata", "annotations"]).and_then(Value::as_object).is_some_and(|it| it.is_empty())
    {
        json::remove(manifest, &["metadata", "annotations"]);
    }
}

/// Returns the value of a Secret's [`RENEWALS_ANNOTATION`].
#[must_use]
pub fn renewals(secret: &Value) -> u32 {
    manifest::annotation(secret, RENEWALS_ANNOTATION).and_then(|count| count.parse().ok()).unwrap_or_default()
}

/// Returns the decoded fields of a Secret, from both `data` and `stringData`.
#[must_use]
pub fn secret_data(secret: &Value) -> std::collections::BTreeMap<String, Vec<u8>> {
    use base64::{Engine as _, engine::general_purpose::STANDARD};

    let texts = |field: &str| {
        let entries = secret.get(field).and_then(Value::as_object).into_iter().flatten();
        entries.filter_map(|(key, value)| Some((key.clone(), value.as_str()?))).collect::<Vec<_>>()
    };
    let decoded = texts("data").into_iter().filter_map(|(key, text)| Some((key, STANDARD.decode(text.trim()).ok()?)));
    decoded.chain(texts("stringData").into_iter().map(|(key, text)| (key, text.into()))).collect()
}
