//! An evaluator for expr-lang 1.17, the language of Argo CD's notification triggers, with limits on steps, depth and
//! memory.
//!
//! ```
//! use windlass_expr::{Environment, Program};
//!
//! let app = serde_json::json!({"status": {"operationState": {"phase": "Failed"}}});
//! let program = Program::compile("app.status.operationState?.phase in ['Error', 'Failed']")?;
//! assert!(program.is_true(&Environment::new(0).with_json("app", &app))?);
//! # Ok::<(), windlass_expr::Error>(())
//! ```
//!
//! JSON is borrowed, never copied. Times, functions and structs are the Go values of `windlass-template`, so conditions
//! and templates share one implementation of them.
//!
//! Intentional differences from expr-lang: types are checked only during evaluation, map keys must be strings, maps are
//! iterated in key order, and `$env` and byte literals are refused.

mod budget;
mod builtins;
mod error;
mod evaluate;
mod lex;
mod members;
mod operators;
mod parse;
mod patterns;
mod tree;
mod value;

use std::{cell::Cell, collections::BTreeSet, sync::Arc};

use windlass_template::go;

pub use self::error::{Error, ErrorKind};
use self::{budget::Budget, error::Fault, evaluate::Evaluator, tree::Node, value::Value};

/// The maximum length of an expression, in bytes.
pub const SOURCE_BYTES_MAX: usize = 16 * 1024;

/// The maximum nesting depth of an expression, and of the lists and maps that it builds.
pub const DEPTH_MAX: usize = 128;

/// The maximum number of steps in one evaluation. An operator, a call or a visited element costs one step.
pub const STEPS_MAX: usize = 1_000_000;

/// The maximum total size of the strings, lists and maps that one evaluation builds, in bytes.
pub const MEMORY_BYTES_MAX: usize = 8 * 1024 * 1024;

/// The maximum number of different regular expressions that one evaluation uses.
pub const PATTERNS_MAX: usize = 16;

/// A compiled expression. Clones share the syntax tree.
#[derive(Clone, Debug)]
pub struct Program(Arc<Compiled>);

#[derive(Debug)]
struct Compiled {
    source: String,
    root: Node,
    variables: BTreeSet<String>,
    reads_clock: bool,
}

impl Program {
    /// Parses an expression.
    ///
    /// # Errors
    /// The expression is invalid, uses an unsupported feature, or exceeds a limit.
    pub fn compile(source: &str) -> Result<Self, Error> {
        let parsed = parse::parse(source).map_err(|fault| fault.locate(source))?;
        let parse::Parsed { root, variables, reads_clock } = parsed;
        Ok(Self(Arc::new(Compiled { source: source.to_owned(), root, variables, reads_clock })))
    }

    /// Returns the text that was compiled.
    #[must_use]
    pub fn source(&self) -> &str {
        &self.0.source
    }

    /// Returns whether the expression mentions the environment's variable `name`.
    #[must_use]
    pub fn reads(&self, name: &str) -> bool {
        self.0.variables.contains(name)
    }

    /// Returns whether the result can depend on the current time.
    #[must_use]
    pub fn reads_clock(&self) -> bool {
        self.0.reads_clock
    }

    /// Returns whether the expression evaluates to the boolean `true`. Every other value is false.
    ///
    /// # Errors
    /// The evaluation fails or exceeds a limit.
    pub fn is_true(&self, environment: &Environment<'_>) -> Result<bool, Error> {
        self.run(environment, |value, _| Ok(matches!(value, Value::Bool(true))))
    }

    /// Evaluates the expression and formats the result like Go's `%v`.
    ///
    /// # Errors
    /// The evaluation fails or exceeds a limit.
    pub fn print(&self, environment: &Environment<'_>) -> Result<String, Error> {
        self.run(environment, |value, budget| value.print(budget))
    }

    fn run<T>(
        &self,
        environment: &Environment<'_>,
        finish: impl FnOnce(&Value<'_>, &Budget) -> Result<T, Fault>,
    ) -> Result<T, Error> {
        let budget = Budget::new(environment.now_millis);
        let value = Evaluator::new(&environment.variables, &budget).evaluate(&self.0.root);
        let result = value.and_then(|value| finish(&value, &budget));
        environment.steps.set(environment.steps.get().saturating_add(budget.work()));
        result.map_err(|fault| fault.locate(self.source()))
    }
}

/// The variables and the current time of an evaluation.
///
/// `time` and `strings` are always defined. Any other variable that was not added is `nil`.
#[derive(Clone, Debug)]
pub struct Environment<'a> {
    now_millis: i64,
    variables: Vec<(&'a str, value::Input<'a>)>,
    steps: Cell<usize>,
}

impl<'a> Environment<'a> {
    /// Creates an environment in which the current time is `now_millis` milliseconds after the Unix epoch.
    #[must_use]
    pub fn new(now_millis: i64) -> Self {
        Self { now_millis, variables: Vec::new(), steps: Cell::new(0) }
    }

    /// Returns the work of the evaluations since the previous call, in steps.
    pub fn take_steps(&self) -> usize {
        self.steps.take()
    }

    /// Adds a variable that borrows JSON. Whole numbers are integers.
    #[must_use]
    pub fn with_json(mut self, name: &'a str, json: &'a serde_json::Value) -> Self {
        self.variables.push((name, value::Input::Json(json)));
        self
    }

    /// Adds a variable with a Go value, such as a map of functions or a `map[string]string`.
    #[must_use]
    pub fn with_value(mut self, name: &'a str, value: go::Value) -> Self {
        self.variables.push((name, value::Input::Go(value)));
        self
    }
}
