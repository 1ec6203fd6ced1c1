//! Runs the resource customizations of `argocd-cm`: health checks, actions and jq path expressions.

use std::{collections::BTreeMap, sync::Arc};

use serde_json::{Map, Value};
use windlass_engine::{
    Extension,
    customizations::{Actions, Customizations},
};
use windlass_formats::json;
use windlass_model::status::{Health, HealthStatus};
use windlass_protocol::ask::ActionOffer;

use crate::{Interpreter, InterpreterError};

/// The resource customizations from `argocd-cm`, with the interpreter that runs them. Cheap to clone.
#[derive(Clone, Debug, Default)]
pub struct Scripts {
    customizations: Arc<Customizations>,
    interpreter: Arc<Interpreter>,
    /// A separate interpreter, so that a tenant's slow jq expression delays no health check.
    jq: Arc<Interpreter>,
}

/// One change to the cluster that an action script requests.
#[derive(Clone, Debug, PartialEq)]
pub enum Change {
    /// Create this object.
    Create(Value),
    /// Patch an existing object so that it matches this value.
    Patch(Value),
}

impl Scripts {
    #[must_use]
    pub fn new(customizations: Arc<Customizations>, interpreter: Arc<Interpreter>) -> Self {
        Self { customizations, interpreter, jq: Arc::default() }
    }

    /// Returns a copy that uses other customizations and shares the interpreters.
    #[must_use]
    pub fn with(&self, customizations: Arc<Customizations>) -> Self {
        Self { customizations, ..self.clone() }
    }

    #[must_use]
    pub const fn customizations(&self) -> &Arc<Customizations> {
        &self.customizations
    }

    /// Returns the custom actions that are available for a live object, sorted by name.
    ///
    /// # Errors
    /// Fails if the discovery script fails.
    pub fn offers(&self, actions: &Actions, live: &Value) -> Result<Vec<ActionOffer>, InterpreterError> {
        let offered = self.interpreter.offers(&actions.discovery, live)?;
        let offer = |(name, said): (&String, &Value)| {
            let parameters = said.get("params").and_then(Value::as_array).into_iter().flatten();
            ActionOffer {
                name: name.clone(),
                disabled: said.get("disabled") == Some(&Value::Bool(true)),
                params: parameters.map(|parameter| json::text(parameter, &["name"]).to_owned()).collect(),
            }
        };
        Ok(offered.as_object().into_iter().flatten().map(offer).collect())
    }

    /// Runs an action script and returns the changes that it requests.
    ///
    /// # Errors
    /// Fails if the script fails, or returns something other than objects to create or patch.
    pub fn act(
        &self,
        script: &str,
        live: &Value,
        parameters: &BTreeMap<String, String>,
    ) -> Result<Vec<Change>, InterpreterError> {
        let asked = match self.interpreter.act(script, live, parameters)? {
            Value::Array(asked) => asked,
            // Most actions return the modified object itself.
            object => return Ok(vec![Change::Patch(object)]),
        };
        let change = |asked: Value| {
            let resource = asked.get("resource").cloned().unwrap_or_default();
            match json::text(&asked, &["operation"]) {
                "create" => Ok(Change::Create(resource)),
                "patch" | "" => Ok(Change::Patch(resource)),
                other => Err(InterpreterError::Failed(format!(
                    "the action returned the unsupported operation {other:?}: expected create or patch"
                ))),
            }
        };
        asked.into_iter().map(change).collect()
    }
}

impl Extension for Scripts {
    fn health(&self, live: &Value) -> Option<Health> {
        let script = self.customizations.health_script(live)?;
        let unknown = |message: String| Some(Health::new(HealthStatus::Unknown, message));
        match self.interpreter.health(script, live) {
            Ok(Value::Null) => None,
            Ok(said) => {
                let status = json::text(&said, &["status"]);
                match serde_json::from_value(Value::from(status)) {
                    Ok(status) => Some(Health::new(status, json::text(&said, &["message"]))),
                    Err(_) => {
                        unknown(format!("the health script returned {status:?}, which is not a valid health status"))
                    }
                }
            }
            Err(error) => unknown(format!("the health script failed: {error}")),
        }
    }

    fn paths(&self, expression: &str, object: &Value) -> Result<Vec<String>, String> {
        self.jq.paths(expression, object).map_err(|error| error.to_string())
    }
}

/// Returns the JSON merge patch (RFC 7396) that turns `from` into `to`.
#[must_use]
pub fn merge_patch(from: &Value, to: &Value) -> Value {
    let (Value::Object(from), Value::Object(to)) = (from, to) else { return to.clone() };
    let gone = from.keys().filter(|key| !to.contains_key(*key)).map(|key| (key.clone(), Value::Null));
    let changed = to.iter().filter(|(key, value)| from.get(*key) != Some(value));
    let changed = changed.map(|(key, value)| (key.clone(), merge_patch(from.get(key).unwrap_or(&Value::Null), value)));
    Value::Object(gone.chain(changed).collect::<Map<_, _>>())
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn a_merge_patch_contains_only_the_differences() {
        let from = json!({"a": 1, "b": {"c": 1, "d": [1]}, "e": {}});
        let to = json!({"a": 1, "b": {"c": 2, "d": [1]}, "f": {"g": 1}});
        assert_eq!(merge_patch(&from, &to), json!({"b": {"c": 2}, "e": null, "f": {"g": 1}}));
        assert_eq!(merge_patch(&from, &from), json!({}));
    }
}
