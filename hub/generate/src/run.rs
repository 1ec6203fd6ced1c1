//! One run of the generators, and what need not be made again: with thousands of Applications in a set, a change of one cluster must
//! not cost as much as a change of all.

use std::collections::{BTreeMap, BTreeSet};

use serde::{Deserialize, Serialize};
use serde_json::Value;
use windlass_protocol::{ids::Digest, resource::ApplicationSetSpec};

use super::{GenerateError, Generated};

/// What the generators of a set gave.
#[derive(Clone, Debug)]
pub struct GeneratorRun {
    /// The Applications, but for those in `unchanged`; or why there are none.
    pub result: Result<Vec<Generated>, GenerateError>,
    /// How many sets of parameters each generator gave until the end or the error; may be empty where nobody counted.
    pub counts: Vec<GeneratorCount>,
    /// Names of Applications that would be made of what they were made of before, by [`Generated::made_of`].
    pub unchanged: BTreeMap<Digest, String>,
    /// Applications that cannot be, each with its reason: they stop none of the others.
    pub refused: Vec<GenerateError>,
    /// What was taken, though its author may have meant something else.
    pub warnings: Vec<String>,
}

impl GeneratorRun {
    /// What whoever wrote the set should know: which Applications are not made, and what was taken otherwise than it may be meant.
    #[must_use]
    pub fn notes(&self) -> Vec<String> {
        let refused = self.refused.iter().map(|error| format!("an Application is not made: {error}"));
        let made = self.result.iter().flatten().flat_map(|one| &one.warnings);
        let mut notes: Vec<String> = refused.collect();
        for warning in self.warnings.iter().chain(made.collect::<BTreeSet<_>>()) {
            notes.push(warning.clone());
        }
        notes
    }

    /// The Applications, if every one can be.
    ///
    /// # Errors
    /// The first reason why one cannot.
    pub fn complete(mut self) -> Result<Vec<Generated>, GenerateError> {
        if self.result.is_ok() && !self.refused.is_empty() { Err(self.refused.swap_remove(0)) } else { self.result }
    }
}

impl From<Result<Vec<Generated>, GenerateError>> for GeneratorRun {
    fn from(result: Result<Vec<Generated>, GenerateError>) -> Self {
        Self { result, counts: Vec::new(), unchanged: BTreeMap::new(), refused: Vec::new(), warnings: Vec::new() }
    }
}

/// Functions whose result depends on the time.
const TELL_TIME: [&str; 6] = ["now", "ago", "date", "Date", "genCA", "SignedCert"];

/// Whether a template may give something else for the same parameters. May be wrong only by saying yes.
pub(super) fn tells_time(spec: &ApplicationSetSpec) -> bool {
    fn any(value: &Value) -> bool {
        match value {
            Value::String(text) => text.contains("{{") && TELL_TIME.iter().any(|name| text.contains(name)),
            Value::Array(items) => items.iter().any(any),
            Value::Object(fields) => fields.iter().any(|(_, value)| any(value)),
            _ => false,
        }
    }
    spec.go_template && serde_json::to_value(spec).map_or(true, |spec| any(&spec))
}

/// How many sets of parameters one generator gave. One that gave some and gives none now has turned empty.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct GeneratorCount {
    /// Its place in the spec: `generators[0].git`, a nested one `generators[1].merge[0].list`.
    pub generator: String,
    /// The number, before any limit of the set.
    pub count: u64,
}
