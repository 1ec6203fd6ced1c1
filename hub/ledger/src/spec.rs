//! The part of an Application's spec that belongs to a release, and the limits that keep its record in one Raft log entry.

use std::{collections::BTreeSet, sync::Arc};

use serde::{Deserialize, Serialize};
use serde_json::{Value, json};
use windlass_protocol::sync_rules::SyncRules;

use crate::Input;

/// The maximum size of the distinct ignore rules of an Application's versions. A record stores each of them once.
pub const IGNORED_BYTES_MAX: usize = 384 * 1024;
/// The maximum size of their distinct sync options and dependencies, which each of a track's 13 versions stores.
pub const OPTIONS_BYTES_MAX: usize = 16 * 1024;

/// The spec with which a version was rendered. The destination is the version's [`Placement`](crate::Placement).
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub struct ReleaseSpec {
    /// The sources that produce the manifests at the bundle's revision, if they are known. They are not part of the
    /// version's identity, because an agent sees only the manifests.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub sources: Option<Sources>,
    pub rules: SyncRules,
}

/// The `source` or `sources` field of a spec or a history entry, as it is written. It is kept as JSON text, so that
/// deeply nested Helm values cannot exceed the parser's limit inside a record.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Sources(Arc<str>);

impl Sources {
    /// Returns the sources of a spec or a history entry. As in Argo CD, a list takes precedence.
    #[must_use]
    pub fn of(holder: &Value) -> Self {
        let fields = match holder.get("sources").and_then(Value::as_array).filter(|listed| !listed.is_empty()) {
            Some(listed) => json!({"sources": listed}),
            None => json!({"source": holder.get("source")}),
        };
        Self(fields.to_string().into())
    }

    /// Returns an object with the field `source` or `sources`.
    #[must_use]
    pub fn to_value(&self) -> Value {
        serde_json::from_str(&self.0).unwrap_or_default()
    }

    #[must_use]
    pub fn bytes(&self) -> usize {
        self.0.len()
    }
}

/// The part of an Application's sync rules that is too large for its record, with its size in bytes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum OversizedRules {
    /// The ignore rules exceed [`IGNORED_BYTES_MAX`].
    Ignored(usize),
    /// The sync options and dependencies exceed [`OPTIONS_BYTES_MAX`].
    Options(usize),
}

impl OversizedRules {
    /// Returns the limit that these rules exceed together. A restriction can add any of them to every version.
    #[must_use]
    pub fn of<'a>(all: impl IntoIterator<Item = &'a SyncRules>) -> Option<Self> {
        let (mut ignored, mut options, mut dependencies) = (BTreeSet::new(), BTreeSet::new(), BTreeSet::new());
        for rules in all {
            ignored.extend(&rules.ignored);
            options.extend(&rules.options);
            dependencies.extend(&rules.depends_on);
        }
        let (ignored, options) = (to_json(&ignored).len(), to_json(&(options, dependencies)).len());
        if ignored > IGNORED_BYTES_MAX {
            Some(Self::Ignored(ignored))
        } else {
            (options > OPTIONS_BYTES_MAX).then_some(Self::Options(options))
        }
    }
}

/// Returns one input for each group of fields, so that Applications with the same edit share a change.
pub fn rule_inputs(rules: &SyncRules) -> [Input; 4] {
    [
        ("automated", to_json(&rules.automated)),
        ("syncOptions", to_json(&rules.options)),
        ("ignoreDifferences", to_json(&rules.ignored)),
        ("dependsOn", to_json(&rules.depends_on)),
    ]
    .map(|(field, value)| Input::of(&["rules", field, &value]))
}

fn to_json(value: &impl Serialize) -> String {
    serde_json::to_string(value).unwrap_or_default()
}
