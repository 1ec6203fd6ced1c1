//! The interface between the renderer, which provides files, and the Jsonnet evaluator.
//!
//! An evaluation can be stopped only by killing its process. The renderer starts no processes, so the caller supplies
//! the evaluator.

use std::{
    collections::BTreeMap,
    fmt::Debug,
    sync::{Arc, atomic::AtomicBool},
};

use serde::{Deserialize, Serialize};
use serde_json::Value;

/// A Jsonnet evaluator.
pub trait Evaluator: Debug + Sync {
    /// Evaluates a Jsonnet file and returns its JSON value.
    ///
    /// # Errors
    /// Fails if the code has an error or exceeds a resource limit.
    fn evaluate(&self, file: &File, inputs: &JsonnetInputs, imports: &mut dyn Imports) -> Result<Value, Failure>;
}

/// The file access and cancellation signal of a Jsonnet evaluation, which has no other access to its environment.
pub trait Imports {
    /// Resolves `import path` relative to the file `from`.
    ///
    /// # Errors
    /// Returns a message if the file cannot be found or read.
    fn import(&mut self, from: &str, path: &str) -> Result<File, String>;

    /// Returns the cancellation flag, which is set when the caller no longer needs the result.
    fn given_up(&self) -> Option<Arc<AtomicBool>>;
}

/// A file of a repository.
#[derive(Clone, Debug)]
pub struct File {
    /// The path relative to the repository root.
    pub path: String,
    pub content: Arc<[u8]>,
}

/// The external variables and top-level arguments of a Jsonnet evaluation.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct JsonnetInputs {
    /// The external variables, which `std.extVar` reads.
    pub variables: BTreeMap<String, Input>,
    /// The top-level arguments, which are passed to a file that evaluates to a function.
    pub arguments: BTreeMap<String, Input>,
}

/// The value of a variable or an argument.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Input {
    Text(String),
    Code(String),
}

/// The error of a failed Jsonnet evaluation.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, thiserror::Error)]
#[error("{message}")]
pub struct Failure {
    /// The file and line of the error, if known.
    pub place: Option<(String, u32)>,
    pub message: String,
    /// Whether the host stopped the evaluation or could not start it, so that the same code may succeed later.
    pub is_interrupted: bool,
}
