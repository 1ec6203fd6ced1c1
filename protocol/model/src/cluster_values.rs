//! Plain values that a cluster publishes, and the references to them in an Application's source.
//!
//! A cluster is not trusted. Its values become text in manifests, so every reader gets them through
//! [`PublishedValues::parse`], which admits no whitespace, quote or brace.
//!
//! `State::apply` stores no comma and no `*`. A value that has one is therefore listed as invalid, which is all that a hub
//! of 0.2 sees, and is stored with escapes.

use std::collections::{BTreeMap, BTreeSet};

use serde::{Deserialize, Serialize};
use serde_json::Value;
use windlass_formats::json;

/// The ConfigMap in the agent's namespace. The name is fixed, so that no hub user can read another one.
pub const VALUES_CONFIG_MAP: &str = "windlass-values";
/// The key of the [`PublishedValues`] in the facts that an agent sends, and in a Cluster's `status`.
pub const VALUES_FIELD: &str = "values";
/// The field of a Cluster's `spec` with which it opts in.
pub const PUBLISH_FIELD: &str = "publishValues";
/// The field of an Application's source that has the [`ValueReferences`].
pub const REFERENCES_FIELD: &str = "clusterValues";
/// The maximum size of one cluster's values as JSON. Every hub keeps them in memory.
pub const VALUES_BYTES_MAX: usize = 8 * 1024;
/// The maximum length of a key or a value, which is that of a DNS name.
pub const VALUE_BYTES_MAX: usize = 253;
/// The characters of a value that are syntax in unquoted YAML.
pub const YAML_SYNTAX: [char; 2] = [',', '*'];
/// The prefix of the key under which an agent sends a value with escapes. No key of a ConfigMap can start with it.
const ESCAPED_PREFIX: &str = "..";

/// `spec.source.clusterValues`: the values of the destination cluster that a source uses.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct ValueReferences {
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub helm: Vec<HelmValueReference>,
    /// The keys whose `${KEY}` is replaced in the rendered manifests.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub substitute: Vec<String>,
}

impl ValueReferences {
    pub fn keys(&self) -> impl Iterator<Item = &str> {
        self.helm.iter().map(|it| it.key_and_type().0).chain(self.substitute.iter().map(String::as_str))
    }
}

/// A Helm value that is set to a value of the cluster.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct HelmValueReference {
    /// `KEY` or `KEY:TYPE`. The type has no field, because `State::apply` hashes this struct.
    pub key: String,
    /// The path of the Helm value, such as `ingress.host`.
    pub parameter: String,
}

impl HelmValueReference {
    /// Returns the key in the ConfigMap, and the declared type unless that is unknown.
    #[must_use]
    pub fn key_and_type(&self) -> (&str, Option<HelmValueType>) {
        match self.key.split_once(':').unwrap_or((&self.key, "string")) {
            (key, "string") => (key, Some(HelmValueType::String)),
            (key, "boolean") => (key, Some(HelmValueType::Boolean)),
            (key, "number") => (key, Some(HelmValueType::Number)),
            (key, _) => (key, None),
        }
    }
}

/// The type that a cluster value has in a chart.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum HelmValueType {
    String,
    Boolean,
    Number,
}

/// The values of one cluster.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct PublishedValues {
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    data: BTreeMap<String, String>,
    /// The keys whose values are not plain. Such a value leaves the cluster only if it can be escaped.
    #[serde(skip_serializing_if = "BTreeSet::is_empty")]
    invalid: BTreeSet<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    problem: Option<ValueProblem>,
    /// The values that `data` has with escapes.
    #[serde(skip)]
    unescaped: BTreeMap<String, String>,
}

impl PublishedValues {
    /// Returns the permitted ones of these keys and values.
    pub fn new(entries: impl IntoIterator<Item = (String, String)>) -> Self {
        let plain = Self { data: entries.into_iter().collect(), ..Self::default() };
        let escaped = plain.data.iter().filter(|(_, value)| value.contains(YAML_SYNTAX));
        let escaped = escaped.map(|(key, value)| (format!("{ESCAPED_PREFIX}{key}"), escape(value)));
        let mut all = plain.clone();
        all.data.extend(escaped.filter(|(_, value)| is_value(value)));
        // An agent's upgrade must not push values that are in use over the size limit.
        Some(all.checked()).filter(|all| all.problem.is_none()).unwrap_or_else(|| plain.checked())
    }

    #[must_use]
    pub fn unavailable(problem: ValueProblem) -> Self {
        Self { problem: Some(problem), ..Self::default() }
    }

    #[must_use]
    pub fn of_config_map(config_map: &Value) -> Self {
        let data = config_map.get("data").and_then(Value::as_object).into_iter().flatten();
        Self::new(data.map(|(key, value)| (key.clone(), value.as_str().unwrap_or_default().to_owned())))
    }

    /// Parses what an agent has sent. The hub stores the result, so it must not change within a state version.
    #[must_use]
    pub fn parse(reported: &Value) -> Self {
        Self::deserialize(reported).map_or_else(|_| Self::unavailable(ValueProblem::Malformed), Self::checked)
    }

    /// Returns the values that Applications on a Cluster may use.
    #[must_use]
    pub fn of_cluster(cluster: &Value) -> Self {
        match json::at(cluster, &["status", VALUES_FIELD]) {
            _ if !is_publishing(cluster) => Self::unavailable(ValueProblem::NotEnabled),
            Some(stored) => Self::parse(stored),
            None => Self::unavailable(ValueProblem::NotReported),
        }
    }

    fn checked(mut self) -> Self {
        if let Some(problem) = self.problem {
            return Self::unavailable(problem);
        }
        self.invalid.extend(self.data.extract_if(.., |_, value| !is_value(value)).map(|(key, _)| key));
        self.invalid.retain(|key| is_key(key));
        self.data.retain(|key, _| is_key(key));
        let escaped = |key: &String| self.data.get(key).or_else(|| self.data.get(&format!("{ESCAPED_PREFIX}{key}")));
        self.unescaped = self.invalid.iter().filter_map(|key| Some((key.clone(), unescape(escaped(key)?)))).collect();
        let is_too_large = self.to_json().to_string().len() > VALUES_BYTES_MAX;
        if is_too_large { Self::unavailable(ValueProblem::TooLarge) } else { self }
    }

    #[must_use]
    pub fn to_json(&self) -> Value {
        // Serializing maps with string keys cannot fail.
        serde_json::to_value(self).unwrap_or_default()
    }

    /// Returns the value of a key.
    ///
    /// # Errors
    /// Returns the reason why there is none. A missing value is never empty.
    pub fn get(&self, key: &str) -> Result<&str, ValueProblem> {
        let missing = if self.invalid.contains(key) { ValueProblem::Invalid } else { ValueProblem::MissingKey };
        let value = self.unescaped.get(key).or_else(|| self.data.get(key));
        value.map(String::as_str).ok_or_else(|| self.problem.unwrap_or(missing))
    }

    pub fn iter(&self) -> impl Iterator<Item = (&str, &str)> {
        self.keys().into_iter().filter_map(|key| Some((key, self.get(key).ok()?)))
    }

    /// Returns the keys of the ConfigMap, including those whose values are not permitted.
    #[must_use]
    pub fn keys(&self) -> BTreeSet<&str> {
        self.data
            .keys()
            .chain(&self.invalid)
            .map(String::as_str)
            .filter(|key| !key.starts_with(ESCAPED_PREFIX))
            .collect()
    }

    /// Returns the reason why there are no values at all.
    #[must_use]
    pub const fn problem(&self) -> Option<ValueProblem> {
        self.problem
    }

    /// Returns whether `other` stores another value for one of the keys. `State::apply` uses the result.
    #[must_use]
    pub fn conflicts_with(&self, other: &Self) -> bool {
        self.data.iter().any(|(key, value)| other.data.get(key).is_some_and(|other| other != value))
    }

    /// Returns the part that concerns these keys, so that other keys are no input of a render.
    #[must_use]
    pub fn only(mut self, keys: &BTreeSet<&str>) -> Self {
        self.unescaped.retain(|key, _| keys.contains(key.as_str()));
        // Under its own key, `conflicts_with` also compares an escaped value with a plain one.
        self.data.extend(self.unescaped.iter().map(|(key, value)| (key.clone(), escape(value))));
        self.data.retain(|key, _| keys.contains(key.as_str()));
        self.invalid.retain(|key| keys.contains(key.as_str()));
        self
    }
}

/// The reason why a value cannot be used. It is typed, so that a cluster cannot write the messages that users read.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, thiserror::Error)]
pub enum ValueProblem {
    #[error("the Cluster does not set spec.publishValues; run `windlass cluster set NAME --publish-values`")]
    NotEnabled,
    #[error("the cluster has not reported its values yet; an air-gapped site needs an export, and then a report")]
    NotReported,
    #[error("the cluster's agent is too old to publish values; upgrade the agent")]
    OldAgent,
    #[error("cluster values need state version 8; upgrade all hubs first")]
    OldHubs,
    #[error("an Application that manages objects of the hub cannot use cluster values")]
    HubObjects,
    #[error("the ConfigMap {} does not exist in the agent's namespace", VALUES_CONFIG_MAP)]
    NoConfigMap,
    #[error("the agent may not read the ConfigMap {} in its namespace", VALUES_CONFIG_MAP)]
    Forbidden,
    #[error("the ConfigMap {} has more than {} bytes of data", VALUES_CONFIG_MAP, VALUES_BYTES_MAX)]
    TooLarge,
    #[error("the agent's report of its values cannot be parsed")]
    Malformed,
    #[error("the ConfigMap {} in the agent's namespace has no such key", VALUES_CONFIG_MAP)]
    MissingKey,
    #[error(
        "a value must have 1 to {} characters: letters, digits and `._:/@=+-`, but no spaces. Commas and `*` need agent 0.3.0",
        VALUE_BYTES_MAX
    )]
    Invalid,
}

/// Returns whether a Cluster has opted in.
#[must_use]
pub fn is_publishing(cluster: &Value) -> bool {
    json::at(cluster, &["spec", PUBLISH_FIELD]).and_then(Value::as_bool) == Some(true)
}

fn escape(value: &str) -> String {
    value.replace('+', "+p").replace(',', "+c").replace('*', "+s")
}

fn unescape(value: &str) -> String {
    value.replace("+s", "*").replace("+c", ",").replace("+p", "+")
}

fn is_key(text: &str) -> bool {
    consists_of(text, b"._-")
}

fn is_value(text: &str) -> bool {
    consists_of(text, b"._:/@=+-")
}

fn consists_of(text: &str, punctuation: &[u8]) -> bool {
    (1..=VALUE_BYTES_MAX).contains(&text.len())
        && text.bytes().all(|byte| byte.is_ascii_alphanumeric() || punctuation.contains(&byte))
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn cluster_values_admit_only_plain_text() {
        let long = "a".repeat(VALUE_BYTES_MAX + 1);
        for value in ["", "a b", "a\nkind: Secret", "{{ .Values }}", "a, b", "\"", "${A}", "é", long.as_str()] {
            let values = PublishedValues::parse(&json!({"data": {"bad": value, "role": "arn:aws:iam::1:role/a+b@c"}}));
            assert_eq!(values.get("bad"), Err(ValueProblem::Invalid), "{value:?}");
            assert_eq!(values.to_json(), json!({"data": {"role": "arn:aws:iam::1:role/a+b@c"}, "invalid": ["bad"]}));
            assert_eq!(PublishedValues::parse(&values.to_json()), values);
        }
        assert_eq!(PublishedValues::parse(&json!({"data": {"a": 1}})).get("a"), Err(ValueProblem::Malformed));
        let many = PublishedValues::new((0..100).map(|index| (format!("key{index}"), "a".repeat(100))));
        assert_eq!(many.get("key0"), Err(ValueProblem::TooLarge));
    }

    #[test]
    fn cluster_values_need_the_opt_in() {
        let status = json!({"values": {"data": {"a": "1"}}});
        let get = |cluster: Value| PublishedValues::of_cluster(&cluster).get("a").map(str::to_owned);
        assert_eq!(get(json!({"status": status})), Err(ValueProblem::NotEnabled));
        assert_eq!(get(json!({"spec": {"publishValues": true}})), Err(ValueProblem::NotReported));
        assert_eq!(get(json!({"spec": {"publishValues": true}, "status": status})), Ok("1".to_owned()));
    }

    #[test]
    fn cluster_values_with_commas_are_stored_as_the_release_stores_them() {
        assert_eq!(PublishedValues::parse(&json!({"data": {"a": "x,y"}})).to_json(), json!({"invalid": ["a"]}));
        let of = |value: &str| PublishedValues::of_config_map(&json!({"data": {"a": value}}));
        assert_eq!(of("x,y").to_json(), json!({"data": {"..a": "x+cy"}, "invalid": ["a"]}));
        assert!(of("x").conflicts_with(&of("x,y").only(&["a"].into())));
        let lists = (0..100).map(|index| (format!("key{index}"), "a,".repeat(50)));
        assert_eq!(PublishedValues::new(lists.chain([("a".to_owned(), "x".to_owned())])).get("a"), Ok("x"));
    }

    proptest::proptest! {
        #[test]
        fn cluster_values_survive_their_escapes(value in "[+,*pcs]{1,12}") {
            let sent = PublishedValues::new([("a".to_owned(), value.clone())]);
            for stored in [sent.clone().only(&["a"].into()), sent] {
                assert_eq!(PublishedValues::parse(&stored.to_json()), stored);
                assert_eq!(stored.iter().collect::<Vec<_>>(), [("a", value.as_str())]);
            }
        }
    }
}
