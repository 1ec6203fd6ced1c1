//! Finds out who chose the destination of a generated Application: the author of the ApplicationSet, or whoever can change
//! the inputs of its generators.

use serde::Deserialize as _;
use serde_json::Value;
use windlass_formats::json;
use windlass_model::{repository_url::RepositoryUrl, resource::Generator};

use super::is_literal;

/// Returns the identities of the Git generators' repositories, unless the author of the ApplicationSet with this spec chose
/// `namespace`. An author chooses it in the template, in a list, or through the Clusters.
pub(super) fn chosen_in(spec: &Value, namespace: &str) -> Option<Vec<String>> {
    if json::text(spec, &["template", "spec", "destination", "namespace"]) == namespace {
        return None;
    }
    let mut pending = spec.get("generators").and_then(Value::as_array).cloned().unwrap_or_default();
    let (mut repositories, mut has_outside_input) = (Vec::new(), false);
    while let Some(entry) = pending.pop() {
        match Generator::deserialize(&entry).unwrap_or_default() {
            Generator { git: Some(git), .. } if is_literal(&git.repo_url) => {
                repositories.push(RepositoryUrl::new(&git.repo_url).identity());
            }
            Generator { matrix: Some(matrix), .. } => pending.extend(matrix.generators.into_iter().map(|it| it.0)),
            Generator { merge: Some(merge), .. } => pending.extend(merge.generators.into_iter().map(|it| it.0)),
            Generator { list: Some(_), .. } | Generator { clusters: Some(_), .. } => {}
            _ => has_outside_input = true,
        }
    }
    (has_outside_input || !repositories.is_empty()).then_some(repositories)
}
