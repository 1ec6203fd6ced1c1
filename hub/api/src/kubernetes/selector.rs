//! Parses and evaluates Kubernetes label selectors and field selectors.

use serde_json::Value;
use windlass_hub_core::{ObjectKey, ObjectRecord};
use windlass_model::{
    resource::Kind,
    selector::{self, Grammar, InvalidRequirement, TextSelector},
};

use super::object::View;
use crate::server::error::ApiError;

/// The maximum number of requirements in one selector, far more than real selectors have.
const REQUIREMENTS_MAX: usize = 100;

/// The filter of a list or watch: label selector, field selector and the caller's read permissions.
#[derive(Clone, Debug, Default)]
pub(crate) struct Selector {
    labels: TextSelector,
    fields: Vec<FieldRequirement>,
    /// The view that checks each object against the caller's permissions. `None` if the caller may read all objects of
    /// the kind.
    pub(crate) within: Option<View>,
}

#[derive(Clone, Debug, PartialEq, Eq)]
struct FieldRequirement {
    path: String,
    equal: bool,
    value: String,
}

impl Selector {
    pub(crate) fn parse(kind: Kind, labels: Option<&str>, fields: Option<&str>) -> Result<Self, ApiError> {
        let labels = labels.map(parse_labels).transpose()?.unwrap_or_default();
        let fields = fields.map(|text| parse_fields(kind, text)).transpose()?.unwrap_or_default();
        Ok(Self { labels, fields, within: None })
    }

    pub(crate) fn matches(&self, key: &ObjectKey, record: &ObjectRecord) -> bool {
        self.labels.matches(&record.labels) && self.matches_fields(key, record) && self.may_read(key, record)
    }

    /// Returns whether the caller may read an object.
    pub(crate) fn may_read(&self, key: &ObjectKey, record: &ObjectRecord) -> bool {
        self.within.as_ref().is_none_or(|view| view.may_read(key, record))
    }

    fn matches_fields(&self, key: &ObjectKey, record: &ObjectRecord) -> bool {
        // Parse the object only for fields other than its name and namespace.
        let mut value = None;
        self.fields.iter().all(|field| {
            let found = match field.path.as_str() {
                "metadata.name" => key.name.name.clone(),
                // A legacy field name that Kubernetes still supports.
                "source" => {
                    let value = value.get_or_insert_with(|| record.value());
                    match text_at(value, "source.component") {
                        component if component.is_empty() => text_at(value, "reportingComponent"),
                        component => component,
                    }
                }
                // A Namespace's phase is computed, not stored.
                "status.phase" if key.kind == Kind::Namespace => {
                    if record.deleting { "Terminating" } else { "Active" }.to_owned()
                }
                "metadata.namespace" => key.name.namespace.clone(),
                path => text_at(value.get_or_insert_with(|| record.value()), path),
            };
            (found == field.value) == field.equal
        })
    }

    /// Returns whether the selector matches every object.
    pub(crate) fn is_empty(&self) -> bool {
        self.labels.is_empty() && self.fields.is_empty() && self.within.is_none()
    }

    /// Returns the value that a field must have, if the selector requires one.
    pub(crate) fn required_value(&self, path: &str) -> Option<&str> {
        self.fields.iter().find(|field| field.equal && field.path == path).map(|field| field.value.as_str())
    }

    /// Restricts the selector to objects with this name.
    pub(crate) fn require_name(&mut self, name: &str) {
        let field = FieldRequirement { path: "metadata.name".to_owned(), equal: true, value: name.to_owned() };
        self.fields.push(field);
    }
}

fn text_at(value: &Value, path: &str) -> String {
    let found = path.split('.').try_fold(value, |value, key| value.get(key));
    match found {
        Some(Value::String(text)) => text.clone(),
        Some(Value::Null) | None => String::new(),
        Some(other) => other.to_string(),
    }
}

fn parse_labels(text: &str) -> Result<TextSelector, ApiError> {
    let parts = selector::split(text).take(REQUIREMENTS_MAX + 1);
    let labels = TextSelector::from_parts(parts, Grammar::Api).map_err(|InvalidRequirement(part)| {
        ApiError::bad_request(format!(
            "unable to parse requirement: {part:?} is not a valid label selector requirement"
        ))
    })?;
    if labels.len() > REQUIREMENTS_MAX {
        return Err(ApiError::bad_request(format!("labelSelector: more than {REQUIREMENTS_MAX} requirements")));
    }
    Ok(labels)
}

fn parse_fields(kind: Kind, text: &str) -> Result<Vec<FieldRequirement>, ApiError> {
    let parts = text.split(',').map(str::trim).filter(|part| !part.is_empty());
    let parsed: Result<Vec<_>, _> = parts.map(|part| parse_field(kind, part)).collect();
    let parsed = parsed?;
    if parsed.len() > REQUIREMENTS_MAX {
        return Err(ApiError::bad_request(format!("fieldSelector: more than {REQUIREMENTS_MAX} requirements")));
    }
    Ok(parsed)
}

fn parse_field(kind: Kind, part: &str) -> Result<FieldRequirement, ApiError> {
    let (path, equal, value) = if let Some((path, value)) = part.split_once("!=") {
        (path, false, value)
    } else if let Some((path, value)) = part.split_once("==").or_else(|| part.split_once('=')) {
        (path, true, value)
    } else {
        return Err(ApiError::bad_request(format!("invalid selector: {part:?}; can't understand {part:?}")));
    };
    let path = path.trim();
    if !matches!(path, "metadata.name" | "metadata.namespace") && !selectable(kind).contains(&path) {
        return Err(ApiError::bad_request(format!("field label not supported: {path}")));
    }
    Ok(FieldRequirement { path: path.to_owned(), equal, value: value.trim().to_owned() })
}

/// Returns the fields, other than name and namespace, that a field selector may use for a kind. They match those of
/// Kubernetes.
const fn selectable(kind: Kind) -> &'static [&'static str] {
    match kind {
        Kind::Event => &[
            "involvedObject.kind",
            "involvedObject.namespace",
            "involvedObject.name",
            "involvedObject.uid",
            "involvedObject.apiVersion",
            "involvedObject.resourceVersion",
            "involvedObject.fieldPath",
            "reason",
            "reportingComponent",
            "source",
            "type",
        ],
        Kind::Secret => &["type"],
        Kind::Namespace => &["status.phase"],
        _ => &[],
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn check(selector: &str, labels: &[(&str, &str)], expect: bool) {
        let labels = labels.iter().map(|(key, value)| ((*key).to_owned(), (*value).to_owned())).collect();
        let selector = Selector::parse(Kind::Cluster, Some(selector), None).unwrap();
        assert_eq!(selector.labels.matches(&labels), expect, "{selector:?}");
    }

    #[test]
    fn labels_are_selected_as_kubernetes_does() {
        let labels = [("env", "prod"), ("ring", "2"), ("a.io/b", "")];
        for (selector, expect) in [
            ("env=prod", true),
            ("env==prod,ring=2", true),
            ("env!=prod", false),
            ("none!=x", true),
            ("env in (dev, prod),ring", true),
            ("env notin (dev,prod)", false),
            ("!env", false),
            ("!none", true),
            ("ring>1,ring<3", true),
            ("ring>2", false),
            ("a.io/b", true),
            ("a.io/b=", true),
        ] {
            check(selector, &labels, expect);
        }
        for bad in ["env in prod", "a b c", "=x", "x>y", "env in (a"] {
            assert!(Selector::parse(Kind::Cluster, Some(bad), None).is_err(), "{bad}");
        }
    }

    #[test]
    fn the_number_of_label_requirements_is_limited() {
        let parse = |count| Selector::parse(Kind::Cluster, Some(&"a,".repeat(count)), None);
        assert!(parse(REQUIREMENTS_MAX).is_ok() && parse(REQUIREMENTS_MAX + 1).is_err());
    }

    #[test]
    fn field_selectors_accept_only_supported_fields() {
        let name = Selector::parse(Kind::Cluster, None, Some("metadata.name=a")).unwrap();
        assert_eq!(name.fields.len(), 1);
        let error = Selector::parse(Kind::Cluster, None, Some("spec.x=a")).unwrap_err();
        assert_eq!(error.message, "field label not supported: spec.x");
        assert!(Selector::parse(Kind::Event, None, Some("involvedObject.name!=a")).is_ok());
    }
}
