//! The settings that decide what an agent may write or delete, and the order in which one set permits more than another.
//!
//! An agent gets [`SyncRules::restricted_by`] of the released rules and the current spec. An edit that permits less therefore
//! applies at once, and one that permits more only with a release.

use std::collections::{BTreeMap, BTreeSet};

use serde::{Deserialize, Serialize};
use windlass_formats::json::Json;
use windlass_model::resource::IgnoreDifference;

use crate::message::{AssignmentPolicy, Automated};

const CREATE_NAMESPACE: &str = "CreateNamespace";
/// The sync options that can be compared, with their defaults and their values from the most to the least restrictive.
/// Every change of another option, such as `ServerSideApply`, needs a release.
const ORDERED_OPTIONS: [(&str, &str, &[&str]); 13] = [
    ("ApplyOutOfSyncOnly", "false", &["true", "false"]),
    ("ClientSideApplyMigration", "true", &["false", "true"]),
    (CREATE_NAMESPACE, "false", &["false", "true"]),
    ("Delete", "true", &["false", "confirm", "true"]),
    ("FailOnSharedResource", "false", &["true", "false"]),
    ("Force", "false", &["false", "true"]),
    ("Prune", "true", &["false", "confirm", "true"]),
    ("PruneLast", "false", &["true", "false"]),
    ("PrunePropagationPolicy", "foreground", &["orphan", "foreground", "background"]),
    ("Replace", "false", &["false", "true"]),
    ("RespectIgnoreDifferences", "false", &["true", "false"]),
    ("SkipDryRunOnMissingResource", "false", &["false", "true"]),
    ("Validate", "true", &["true", "false"]),
];

/// The settings of an Application that decide what its agent may write or delete. Different spellings of the same
/// settings are equal.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub struct SyncRules {
    #[serde(skip_serializing_if = "Option::is_none")]
    pub automated: Option<Automated>,
    /// The sync options that do not have their default value.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    pub options: BTreeMap<String, String>,
    #[serde(skip_serializing_if = "BTreeSet::is_empty")]
    pub ignored: BTreeSet<IgnoreRule>,
    /// The names and selectors in `windlass.io/depends-on`.
    #[serde(skip_serializing_if = "BTreeSet::is_empty")]
    pub depends_on: BTreeSet<String>,
}

/// One field of an entry of `ignoreDifferences`, with the resources that the entry selects.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct IgnoreRule {
    pub group: String,
    pub kind: String,
    pub namespace: String,
    pub name: String,
    pub field: IgnoredField,
}

#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub enum IgnoredField {
    JsonPointer(String),
    JqPath(String),
    Manager(String),
}

/// One way in which an edit lets the agent write or delete more.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Relaxation {
    Automated,
    Prune,
    SelfHeal,
    AllowEmpty,
    /// A sync option has a new value. `None` is its default.
    SyncOption {
        name: String,
        value: Option<String>,
    },
    IgnoreRuleRemoved(IgnoreRule),
    DependencyRemoved(String),
}

impl SyncRules {
    /// Returns the rules of an assignment. `depends_on` is the Application's annotation.
    #[must_use]
    pub fn of(policy: &AssignmentPolicy, depends_on: &str) -> Self {
        let entries = depends_on.split([';', '\n']);
        // A selector is one entry, although it contains commas.
        let entries = entries.flat_map(|it| it.splitn(if it.contains(['=', '(']) { 1 } else { usize::MAX }, ','));
        Self {
            automated: policy.automated,
            options: parse_options(&policy.sync_options),
            ignored: policy.ignore_differences.iter().flat_map(IgnoreRule::parse).collect(),
            depends_on: entries.map(str::trim).filter(|it| !it.is_empty()).map(str::to_owned).collect(),
        }
    }

    /// Returns the more restrictive value of each field. An option whose values have no order keeps the value in `self`.
    #[must_use]
    pub fn restricted_by(&self, current: &Self) -> Self {
        let automated = self.automated.zip(current.automated).map(|(own, other)| Automated {
            prune: own.prune && other.prune,
            self_heal: own.self_heal && other.self_heal,
            allow_empty: own.allow_empty && other.allow_empty,
        });
        let options = self.options.keys().chain(current.options.keys()).filter_map(|name| {
            let stricter = if current.rank(name) < self.rank(name) { current } else { self };
            Some((name.clone(), stricter.options.get(name)?.clone()))
        });
        Self {
            automated,
            options: options.collect(),
            ignored: self.ignored.union(&current.ignored).cloned().collect(),
            depends_on: self.depends_on.union(&current.depends_on).cloned().collect(),
        }
    }

    /// Returns everything that these rules permit and `before` does not. An edit needs a release unless this is empty.
    #[must_use]
    pub fn relaxations(&self, before: &Self) -> Vec<Relaxation> {
        let (new, old) = (self.automated.unwrap_or_default(), before.automated.unwrap_or_default());
        let switches = [
            (self.automated.is_some() && before.automated.is_none(), Relaxation::Automated),
            (new.prune && !old.prune, Relaxation::Prune),
            (new.self_heal && !old.self_heal, Relaxation::SelfHeal),
            (new.allow_empty && !old.allow_empty, Relaxation::AllowEmpty),
        ];
        let names: BTreeSet<&String> = self.options.keys().chain(before.options.keys()).collect();
        let options = names
            .into_iter()
            .filter(|name| self.options.get(*name) != before.options.get(*name) && self.rank(name) >= before.rank(name))
            .map(|name| Relaxation::SyncOption { name: name.clone(), value: self.options.get(name).cloned() });
        let ignored = before.ignored.difference(&self.ignored).cloned().map(Relaxation::IgnoreRuleRemoved);
        let removed = before.depends_on.difference(&self.depends_on).cloned().map(Relaxation::DependencyRemoved);
        let switches = switches.into_iter().filter_map(|(is_new, switch)| is_new.then_some(switch));
        switches.chain(options).chain(ignored).chain(removed).collect()
    }

    /// Turns the policy that a spec requests into the one that an agent gets while these rules are released. Fields that
    /// the rules do not restrict keep their spelling.
    pub fn restrict(&self, requested: &mut AssignmentPolicy) {
        let current = Self::of(requested, "");
        let effective = self.restricted_by(&current);
        requested.automated = effective.automated;
        if effective.options != current.options {
            requested.sync_options = effective.option_entries();
        }
        requested.ignore_differences.extend(effective.ignored.difference(&current.ignored).map(IgnoreRule::to_entry));
    }

    /// Returns the options as entries of `syncOptions`.
    #[must_use]
    pub fn option_entries(&self) -> Vec<String> {
        self.options.iter().map(|(name, value)| format!("{name}={value}")).collect()
    }

    /// Returns how much an option's value permits, or `None` if its values have no order.
    fn rank(&self, option: &str) -> Option<usize> {
        let (_, default, values) = ORDERED_OPTIONS.iter().find(|(name, ..)| *name == option)?;
        let own = self.options.get(option).map_or(*default, String::as_str);
        values.iter().position(|value| *value == own)
    }
}

/// Reads `syncOptions` as an agent does: the last entry of an option applies, and an unknown value is the default.
fn parse_options(entries: &[String]) -> BTreeMap<String, String> {
    let pairs = entries.iter().filter_map(|entry| entry.split_once('='));
    let mut options: BTreeMap<String, String> = BTreeMap::new();
    options.extend(pairs.map(|(name, value)| (name.trim().to_owned(), value.trim().to_owned())));
    // An agent looks for this exact entry at any position.
    let creates_namespace = entries.iter().any(|entry| entry == "CreateNamespace=true");
    options.insert(CREATE_NAMESPACE.to_owned(), creates_namespace.to_string());
    options.retain(|name, value| {
        let ordered = ORDERED_OPTIONS.iter().find(|(known, ..)| *known == name.as_str());
        ordered.is_none_or(|(_, default, values)| value.as_str() != *default && values.contains(&value.as_str()))
    });
    options
}

impl IgnoreRule {
    fn parse(entry: &Json) -> Vec<Self> {
        let IgnoreDifference {
            group,
            kind,
            name,
            namespace,
            json_pointers,
            jq_path_expressions,
            managed_fields_managers,
        } = IgnoreDifference::deserialize(&entry.0).unwrap_or_default();
        let fields = json_pointers.into_iter().map(IgnoredField::JsonPointer);
        let fields = fields.chain(jq_path_expressions.into_iter().map(IgnoredField::JqPath));
        let fields = fields.chain(managed_fields_managers.into_iter().map(IgnoredField::Manager));
        let rule = |field| Self {
            group: group.clone(),
            kind: kind.clone(),
            namespace: namespace.clone(),
            name: name.clone(),
            field,
        };
        fields.map(rule).collect()
    }

    /// Returns the rule as an entry of `ignoreDifferences`.
    #[must_use]
    pub fn to_entry(&self) -> Json {
        let Self { group, kind, namespace, name, field } = self.clone();
        let mut entry = IgnoreDifference { group, kind, name, namespace, ..IgnoreDifference::default() };
        match field {
            IgnoredField::JsonPointer(pointer) => entry.json_pointers.push(pointer),
            IgnoredField::JqPath(path) => entry.jq_path_expressions.push(path),
            IgnoredField::Manager(manager) => entry.managed_fields_managers.push(manager),
        }
        Json(serde_json::to_value(entry).unwrap_or_default())
    }
}

#[cfg(test)]
mod tests;
