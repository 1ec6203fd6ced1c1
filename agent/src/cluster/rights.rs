//! The permissions of an identity in one namespace, from a `SelfSubjectRulesReview`.

use serde::Deserialize;

use super::ResourceType;

/// The `status` of a rules review. The default denies nothing.
#[derive(Clone, Debug, Default, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub struct Rights {
    resource_rules: Option<Vec<ResourceRule>>,
    /// Whether an authorizer, such as a cloud's webhook, can grant more than the rules show.
    incomplete: Option<bool>,
    evaluation_error: String,
}

#[derive(Clone, Debug, Default, Deserialize)]
#[serde(default, rename_all = "camelCase")]
struct ResourceRule {
    verbs: Vec<String>,
    api_groups: Vec<String>,
    resources: Vec<String>,
    resource_names: Vec<String>,
}

impl Rights {
    /// Returns whether the API server would certainly deny a list of the type. Only the request itself shows that it is allowed.
    #[must_use]
    pub fn denies_list(&self, resource: &ResourceType) -> bool {
        let has = |patterns: &[String], name: &str| patterns.iter().any(|pattern| pattern == "*" || pattern == name);
        let allows = |rule: &ResourceRule| {
            has(&rule.verbs, "list")
                && has(&rule.api_groups, &resource.group)
                && has(&rule.resources, &resource.plural)
                && rule.resource_names.is_empty()
        };
        let is_complete = self.incomplete == Some(false) && self.evaluation_error.is_empty();
        is_complete && !self.resource_rules.iter().flatten().any(allows)
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn only_a_complete_review_denies_a_list() {
        let rule = json!({"verbs": ["list"], "apiGroups": ["*"], "resources": ["pods"]});
        for (incomplete, plural, expected) in [(false, "pods", false), (false, "jobs", true), (true, "jobs", false)] {
            let rights = Rights::deserialize(json!({"resourceRules": [rule], "incomplete": incomplete})).unwrap();
            let resource = ResourceType { plural: plural.to_owned(), ..ResourceType::default() };
            assert_eq!(rights.denies_list(&resource), expected, "{incomplete} {plural}");
            assert!(!Rights::default().denies_list(&resource));
        }
    }
}
