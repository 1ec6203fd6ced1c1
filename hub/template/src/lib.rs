//! Template engines for ApplicationSets and Helm charts: Go templates, Argo CD's fasttemplate syntax and Handlebars
//! `if` blocks.
//!
//! Argo CD's default templating uses flat string parameters. A tag `{{ name }}` is replaced with the parameter's value,
//! ignoring spaces around the name. A tag that names no parameter is left unchanged, because Helm values and patches
//! can contain templates for other tools. Map keys are rendered like values. A template is a JSON tree whose strings
//! are rendered separately, so a parameter cannot break out of its string and needs no escaping.
//!
//! `{{#if (eq a "b")}}` blocks are a Windlass extension, because many users write them although Argo CD leaves them
//! unchanged. See `handlebars.rs`.
//!
//! With `goTemplate: true`, every string is a Go template over nested parameters. See [`GoTemplate`] and the engine in
//! [`go`]. Helm charts use the same engine with the functions in [`helm`], and notifications with the values in
//! [`notification`].
//!
//! This crate never reads a file, a clock or the environment, and never panics on a template or parameter.

mod argo;
mod fasttemplate;
mod flatten;
pub mod go;
mod handlebars;
pub mod helm;
pub mod notification;
pub mod sprig;
mod tree;

use std::{borrow::Cow, collections::BTreeMap, fmt};

use serde_json::{Map, Value};

pub use self::{
    flatten::{flatten, number_text},
    tree::GoTemplate,
};

/// The parameters of one generated Application, as string values by dotted name.
pub type Params = BTreeMap<String, String>;

/// The resource limits for rendering one template.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Limits {
    /// The maximum total size of all rendered strings and keys, in bytes. The default matches the 1 MiB limit of an API
    /// object.
    pub output_bytes: usize,
    /// The maximum JSON nesting depth, which bounds recursion. Kubernetes itself allows about a hundred levels.
    pub depth: usize,
    /// The maximum number of work steps, such as tags and JSON nodes visited.
    pub steps: usize,
}

impl Default for Limits {
    fn default() -> Self {
        Self { output_bytes: 1 << 20, depth: 128, steps: 1_000_000 }
    }
}

/// An error rendering an ApplicationSet template, with the path of the failing field.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct TemplateError {
    /// The path of the failing string, such as `spec.source.kustomize.patches[0].patch`. Empty if a single string was
    /// rendered.
    pub path: String,
    pub kind: TemplateErrorKind,
}

impl fmt::Display for TemplateError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        if self.path.is_empty() { write!(f, "{}", self.kind) } else { write!(f, "{}: {}", self.path, self.kind) }
    }
}

impl std::error::Error for TemplateError {}

/// The cause of a template error.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum TemplateErrorKind {
    /// A `{{` has no closing `}}` in a string that has other tags. Argo CD rejects this too.
    #[error("cannot find the end tag \"}}}}\" of a tag that starts with {near:?}")]
    Unclosed {
        /// The start of the unclosed tag's content.
        near: String,
    },
    /// A supported Handlebars block is never closed, or its branches are out of order.
    #[error("the block {tag} {problem}")]
    Block {
        /// The tag that opens the block.
        tag: String,
        /// A description of the problem, such as "is never closed".
        problem: &'static str,
    },
    /// A Go template failed to parse or execute.
    #[error("{message}")]
    Go {
        /// Go's error message, with the template name, line, column and cause.
        message: String,
    },
    /// One of the [`Limits`] was exceeded.
    #[error("the template exceeds the limit of {limit} {name}")]
    Limit {
        /// The unit of the exceeded limit, such as "steps" or "bytes".
        name: &'static str,
        limit: usize,
    },
    /// Two keys of a map rendered to the same string.
    #[error("two keys of a map render to the same string: {key:?} appears twice")]
    DuplicateKey { key: String },
}

/// Renders every string and map key in `template` with the given parameters.
///
/// # Errors
/// Returns [`TemplateError`] with the path of the first string that fails to render or exceeds a limit.
pub fn render_value(template: &Value, params: &Params, limits: &Limits) -> Result<Value, TemplateError> {
    let mut budget = Budget::new(limits);
    let mut path = Vec::new();
    render_node(template, params, &mut budget, &mut path).map_err(|kind| TemplateError { path: path_text(&path), kind })
}

/// Renders one string with the default [`Limits`].
///
/// # Errors
/// Returns [`TemplateError`] with an empty path.
pub fn render_str(text: &str, params: &Params) -> Result<String, TemplateError> {
    let mut budget = Budget::new(&Limits::default());
    render_text(text, params, &mut budget).map_err(|kind| TemplateError { path: String::new(), kind })
}

/// One segment of a field path in a template: a map key or a list index.
enum PathSegment<'a> {
    Key(&'a str),
    Index(usize),
}

fn path_text(path: &[PathSegment<'_>]) -> String {
    let mut text = String::new();
    for step in path {
        match step {
            PathSegment::Key(key) if text.is_empty() => text.push_str(key),
            PathSegment::Key(key) => {
                text.push('.');
                text.push_str(key);
            }
            PathSegment::Index(index) => text.push_str(&format!("[{index}]")),
        }
    }
    text
}

/// Renders one JSON node recursively. On error, `path` points to the string that failed.
fn render_node<'a>(
    node: &'a Value,
    params: &Params,
    budget: &mut Budget,
    path: &mut Vec<PathSegment<'a>>,
) -> Result<Value, TemplateErrorKind> {
    budget.step()?;
    if path.len() > budget.limits.depth {
        return Err(TemplateErrorKind::Limit { name: "levels", limit: budget.limits.depth });
    }
    match node {
        Value::String(text) => render_text(text, params, budget).map(Value::String),
        Value::Array(items) => {
            let mut rendered = Vec::with_capacity(items.len());
            for (index, item) in items.iter().enumerate() {
                path.push(PathSegment::Index(index));
                rendered.push(render_node(item, params, budget, path)?);
                path.pop();
            }
            Ok(Value::Array(rendered))
        }
        Value::Object(map) => {
            let mut rendered = Map::new();
            // Argo CD omits null fields.
            for (key, value) in map.iter().filter(|(_, value)| !value.is_null()) {
                path.push(PathSegment::Key(key));
                let value = render_node(value, params, budget, path)?;
                let key = render_text(key, params, budget)?;
                if rendered.contains_key(&key) {
                    return Err(TemplateErrorKind::DuplicateKey { key });
                }
                rendered.insert(key, value);
                path.pop();
            }
            Ok(Value::Object(rendered))
        }
        Value::Null | Value::Bool(_) | Value::Number(_) => Ok(node.clone()),
    }
}

/// Renders one string. Handlebars blocks are resolved first, because `{{else}}` and `{{/if}}` would otherwise look like
/// parameters.
fn render_text(text: &str, params: &Params, budget: &mut Budget) -> Result<String, TemplateErrorKind> {
    let rendered = if text.contains("{{") {
        let chosen = handlebars::render(text, params, budget)?;
        match fasttemplate::render(&chosen, params, budget)? {
            Cow::Owned(rendered) => rendered,
            Cow::Borrowed(_) => chosen.into_owned(),
        }
    } else {
        text.to_owned()
    };
    budget.output(rendered.len())?;
    Ok(rendered)
}

/// The steps and output bytes used so far, checked against the [`Limits`].
#[derive(Debug)]
pub(crate) struct Budget {
    limits: Limits,
    bytes: usize,
    steps: usize,
}

impl Budget {
    fn new(limits: &Limits) -> Self {
        Self { limits: *limits, bytes: 0, steps: 0 }
    }

    /// Charges one step for a visited tag or node.
    pub(crate) fn step(&mut self) -> Result<(), TemplateErrorKind> {
        self.steps = self.steps.saturating_add(1);
        let limit = self.limits.steps;
        if self.steps > limit { Err(TemplateErrorKind::Limit { name: "steps", limit }) } else { Ok(()) }
    }

    /// Adds `bytes` to the output size and checks the limit.
    fn output(&mut self, bytes: usize) -> Result<(), TemplateErrorKind> {
        self.bytes = self.bytes.saturating_add(bytes);
        self.fits(0)
    }

    /// Checks that `bytes` more bytes would fit the output limit, so that an oversized string fails before it is
    /// complete.
    pub(crate) fn fits(&self, bytes: usize) -> Result<(), TemplateErrorKind> {
        let limit = self.limits.output_bytes;
        let fits = self.bytes.saturating_add(bytes) <= limit;
        if fits { Ok(()) } else { Err(TemplateErrorKind::Limit { name: "bytes", limit }) }
    }
}
