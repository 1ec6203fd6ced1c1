//! Recognizes the previews of pull requests. They are disposable, so they come and go without an approval. Only data
//! that moves between a preview and another Application, within one namespace, waits for its receiver.

use serde_json::Value;
use windlass_hub_core::{ObjectRecord, State};
use windlass_model::resource::{Generator, Kind, parse};

/// The user name under which the hub approves the deletion of previews. `State::apply` accepts no approval from `hub`.
pub const APPROVER: &str = "system:pull-request-generator";

/// Returns whether an Application belongs to an ApplicationSet of previews.
#[must_use]
pub fn is_preview(state: &State, application: &ObjectRecord) -> bool {
    if application.owners.is_empty() {
        return false;
    }
    let mut sets = state.objects(Kind::ApplicationSet, None);
    sets.any(|(_, set)| application.owners.contains(&set.uid) && generates_previews(set))
}

/// Returns whether each Application of an ApplicationSet needs an open pull request.
#[must_use]
pub fn generates_previews(set: &ObjectRecord) -> bool {
    // Other ApplicationSets can be very large, and are not parsed.
    if !set.spec_flags().mentions_pull_request {
        return false;
    }
    let spec = set.spec().unwrap_or_default();
    let generators = spec.get("generators").and_then(Value::as_array);
    generators.is_some_and(|all| !all.is_empty() && all.iter().all(needs_pull_request))
}

fn needs_pull_request(entry: &Value) -> bool {
    let Ok(generator) = parse::<Generator>("", entry).map(|parsed| parsed.value) else { return false };
    // An entry with several kinds of generators runs all of them.
    let kinds = entry.as_object().into_iter().flatten().filter(|(key, value)| *key != "selector" && !value.is_null());
    if kinds.count() != 1 {
        return false;
    }
    match generator {
        Generator { pull_request: Some(_), .. } => true,
        Generator { matrix: Some(matrix), .. } => matrix.generators.iter().any(|it| needs_pull_request(&it.0)),
        // The other generators of a merge only add parameters.
        Generator { merge: Some(merge), .. } => merge.generators.first().is_some_and(|it| needs_pull_request(&it.0)),
        _ => false,
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn a_generator_makes_previews_if_each_result_needs_a_pull_request() {
        let pulls = json!({"pullRequest": {"github": {"owner": "acme", "repo": "shop"}}});
        let list = json!({"list": {"elements": []}});
        for (entry, expected) in [
            (pulls.clone(), true),
            (list.clone(), false),
            (json!({"pullRequest": pulls["pullRequest"], "list": list["list"]}), false),
            (json!({"matrix": {"generators": [list, pulls]}}), true),
            (json!({"merge": {"mergeKeys": ["number"], "generators": [pulls, list]}}), true),
            (json!({"merge": {"mergeKeys": ["number"], "generators": [list, pulls]}}), false),
        ] {
            assert_eq!(needs_pull_request(&entry), expected, "{entry}");
        }
    }
}
