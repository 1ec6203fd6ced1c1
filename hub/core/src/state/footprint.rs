//! The project and size of an object, as quotas count them. `State::apply` does not use them.

use serde_json::Value;
use windlass_formats::json;

/// The prefixes of the annotations through which users request a refresh or approve something.
const REQUEST_PREFIXES: [&str; 2] = ["argocd.argoproj.io/", "windlass.io/"];
/// The bytes of such annotations that are not counted, so that a project at its quota can still make requests.
const REQUEST_BYTES_MAX: usize = 2_048;
/// The bytes of a requested operation, finalizers and owners that are not counted, for the same reason.
const BOOKKEEPING_BYTES_MAX: usize = 16_384;

/// The part of an object that counts against a quota.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Footprint {
    /// The project in the spec or in its template. It is empty if there is none.
    pub project: Box<str>,
    /// The size of the content, labels and annotations, without the encrypted data of a Secret.
    pub bytes: usize,
}

impl Footprint {
    #[must_use]
    pub fn of(object: &Value) -> Self {
        let paths: [&[&str]; 2] = [&["spec", "project"], &["spec", "template", "spec", "project"]];
        let project = paths.into_iter().map(|path| json::text(object, path)).find(|name| !name.is_empty());
        let size = |field: &str, prefixes: &[&str]| -> usize {
            let all = json::at(object, &["metadata", field]).and_then(Value::as_object).into_iter().flatten();
            let selected = all.filter(|(key, _)| prefixes.iter().any(|prefix| key.starts_with(prefix)));
            selected.map(|(key, value)| key.len() + value.as_str().map_or(0, str::len)).sum()
        };
        let requests = size("annotations", &REQUEST_PREFIXES).min(REQUEST_BYTES_MAX);
        let sizes = |paths: &[&[&str]]| -> usize {
            paths.iter().filter_map(|path| json::at(object, path)).map(|value| value.to_string().len()).sum()
        };
        let content = sizes(&[&["spec"], &["data"], &["binaryData"]]);
        let bookkeeping = sizes(&[&["operation"], &["metadata", "finalizers"], &["metadata", "ownerReferences"]]);
        let metadata = size("labels", &[""]) + size("annotations", &[""]) - requests;
        let bytes = content + metadata + bookkeeping.saturating_sub(BOOKKEEPING_BYTES_MAX);
        Self { project: project.unwrap_or_default().into(), bytes }
    }
}
