//! The trait through which the engine runs Lua health checks and jq path expressions, whose interpreters are outside
//! this crate.

use std::fmt::Debug;

use serde_json::Value;
use windlass_model::status::Health;

/// The Lua and jq interpreters that the caller may supply. Both methods must be deterministic, and bounded in time and
/// memory.
pub trait Extension: Debug + Send + Sync {
    /// Returns the result of a custom health check for the object, or `None` to use the built-in check.
    fn health(&self, live: &Value) -> Option<Health>;

    /// Returns the JSON pointers of the fields that a jq path expression selects in an object.
    ///
    /// # Errors
    /// Returns a message for an Application condition if the expression fails.
    fn paths(&self, expression: &str, object: &Value) -> Result<Vec<String>, String>;

    /// Returns whether a call of [`Self::paths`] has failed only because its result is not ready. All further calls fail
    /// too, until the caller polls the reconciler again. The reconciler then repeats the work, and decides nothing before.
    fn has_postponed(&self) -> bool {
        false
    }
}

/// An [`Extension`] without interpreters. It has no custom health checks, and every jq expression fails.
#[derive(Clone, Copy, Debug, Default)]
pub struct NoExtension;

impl Extension for NoExtension {
    fn health(&self, _live: &Value) -> Option<Health> {
        None
    }

    fn paths(&self, _expression: &str, _object: &Value) -> Result<Vec<String>, String> {
        Err("cannot evaluate the expression: no jq interpreter is available".to_owned())
    }
}
