//! Renders ApplicationSet templates with `goTemplate: true`. As in Argo CD, every string and map key is a separate Go
//! template.

use std::sync::{Arc, LazyLock};

use serde_json::{Map, Value};

use crate::{
    Limits, PathSegment, TemplateError, TemplateErrorKind, argo,
    go::{self, Functions, Session, Templates, TimeAndSeed},
    path_text,
};

/// A JSON tree whose strings and map keys are Go templates. It is parsed once and can be rendered many times.
///
/// The functions are Argo CD's: Go's built-ins, Sprig without `env`, `expandenv` and `getHostByName`, and `normalize`,
/// `slugify`, `toYaml`, `fromYaml` and `fromYamlArray`. As in Argo CD, map entries with a `null` value are dropped.
///
/// Rendering is deterministic. Functions that need the time or random values (`now`, `randAlpha`, `uuidv4`) fail unless
/// [`Self::with_time_and_seed`] supplies them.
#[derive(Clone, Debug)]
pub struct GoTemplate {
    root: Arc<Node>,
    circumstances: Option<TimeAndSeed>,
}

#[derive(Debug)]
enum Node {
    /// A null, boolean or number.
    Scalar(Value),
    Text(Text),
    List(Vec<Self>),
    Map(Vec<(Text, Self)>),
}

#[derive(Debug)]
enum Text {
    Plain(String),
    Template { text: String, templates: Templates },
}

/// The name under which Argo CD parses every string. It is empty, so error messages start with `template: :1:2:`.
const NAME: &str = "";

impl GoTemplate {
    /// Parses every string in `template`. `options` are the `goTemplateOptions`, such as `missingkey=error`.
    ///
    /// # Errors
    /// Returns [`TemplateError`] for an unknown option, or with the path of the first string that fails to parse.
    pub fn parse(template: &Value, options: &[String]) -> Result<Self, TemplateError> {
        static FUNCTIONS: LazyLock<Arc<Functions>> = LazyLock::new(|| Arc::new(argo::functions()));
        let mut templates = Templates::new(Arc::clone(&FUNCTIONS));
        for option in options {
            templates.option(option).map_err(|error| TemplateError { path: String::new(), kind: error.into() })?;
        }
        let mut path = Vec::new();
        let root = parse_node(template, &templates, &mut path);
        let root = root.map_err(|kind| TemplateError { path: path_text(&path), kind })?;
        Ok(Self { root: Arc::new(root), circumstances: None })
    }

    /// Returns this template with a current time and random seed for the functions that need them. Pass the same values
    /// again to reproduce a rendering.
    #[must_use]
    pub fn with_time_and_seed(&self, circumstances: TimeAndSeed) -> Self {
        Self { root: Arc::clone(&self.root), circumstances: Some(circumstances) }
    }

    /// Renders the tree with `params` as `.` in every string. Changes that one string makes with `set` are visible to
    /// later strings.
    ///
    /// # Errors
    /// Returns [`TemplateError`] with the path of the first string that fails or exceeds a limit.
    pub fn render(&self, params: &Value, limits: &Limits) -> Result<Value, TemplateError> {
        let data = go::Value::from_json(params);
        self.render_data(&data.map_err(|error| TemplateError { path: String::new(), kind: error.into() })?, limits)
    }

    /// Like [`Self::render`], but takes Go values, which can have types that JSON lacks.
    ///
    /// # Errors
    /// Returns [`TemplateError`] with the path of the first string that fails or exceeds a limit.
    pub fn render_data(&self, data: &go::Value, limits: &Limits) -> Result<Value, TemplateError> {
        self.render_counted(data, limits).0
    }

    /// Like [`Self::render_data`], but also returns the number of steps used, even if rendering failed.
    pub fn render_counted(&self, data: &go::Value, limits: &Limits) -> (Result<Value, TemplateError>, usize) {
        let session = Session::new(limits, self.circumstances);
        let mut path = Vec::new();
        let rendered = render_node(&self.root, data, &session, &mut path);
        (rendered.map_err(|kind| TemplateError { path: path_text(&path), kind }), session.steps())
    }

    /// Renders a single Go template string, such as `templatePatch`, an entry of `values`, `elementsYaml` or a nested
    /// generator's selector.
    ///
    /// # Errors
    /// Returns [`TemplateError`] with an empty path.
    pub fn render_text(
        text: &str,
        params: &Value,
        options: &[String],
        limits: &Limits,
    ) -> Result<String, TemplateError> {
        match Self::parse(&Value::from(text), options)?.render(params, limits)? {
            Value::String(text) => Ok(text),
            // Unreachable: a string always renders to a string.
            other => Ok(other.to_string()),
        }
    }
}

/// Parses one JSON node recursively. On error, `path` points to the string that failed.
fn parse_node<'a>(
    node: &'a Value,
    set: &Templates,
    path: &mut Vec<PathSegment<'a>>,
) -> Result<Node, TemplateErrorKind> {
    let limit = Limits::default().depth;
    if path.len() > limit {
        return Err(TemplateErrorKind::Limit { name: "levels", limit });
    }
    Ok(match node {
        Value::String(text) => Node::Text(parse_text(text, set)?),
        Value::Array(items) => {
            let mut nodes = Vec::with_capacity(items.len());
            for (index, item) in items.iter().enumerate() {
                path.push(PathSegment::Index(index));
                nodes.push(parse_node(item, set, path)?);
                path.pop();
            }
            Node::List(nodes)
        }
        Value::Object(map) => {
            let mut nodes = Vec::with_capacity(map.len());
            for (key, value) in map.iter().filter(|(_, value)| !value.is_null()) {
                path.push(PathSegment::Key(key));
                nodes.push((parse_text(key, set)?, parse_node(value, set, path)?));
                path.pop();
            }
            Node::Map(nodes)
        }
        Value::Null | Value::Bool(_) | Value::Number(_) => Node::Scalar(node.clone()),
    })
}

fn parse_text(text: &str, set: &Templates) -> Result<Text, TemplateErrorKind> {
    if !text.contains("{{") {
        return Ok(Text::Plain(text.to_owned()));
    }
    let mut templates = set.clone();
    templates.parse(NAME, text)?;
    Ok(Text::Template { text: text.to_owned(), templates })
}

/// Renders one node recursively. On error, `path` points to the string that failed.
fn render_node<'a>(
    node: &'a Node,
    data: &go::Value,
    session: &Session,
    path: &mut Vec<PathSegment<'a>>,
) -> Result<Value, TemplateErrorKind> {
    session.charge_steps(1)?;
    Ok(match node {
        Node::Scalar(value) => value.clone(),
        Node::Text(text) => Value::String(text.render(data, session)?),
        Node::List(items) => {
            let mut rendered = Vec::with_capacity(items.len());
            for (index, item) in items.iter().enumerate() {
                path.push(PathSegment::Index(index));
                rendered.push(render_node(item, data, session, path)?);
                path.pop();
            }
            Value::Array(rendered)
        }
        Node::Map(entries) => {
            let mut rendered = Map::new();
            for (key, value) in entries {
                path.push(PathSegment::Key(key.source()));
                let value = render_node(value, data, session, path)?;
                let key = key.render(data, session)?;
                if rendered.contains_key(&key) {
                    return Err(TemplateErrorKind::DuplicateKey { key });
                }
                rendered.insert(key, value);
                path.pop();
            }
            Value::Object(rendered)
        }
    })
}

impl Text {
    fn source(&self) -> &str {
        match self {
            Self::Plain(text) | Self::Template { text, .. } => text,
        }
    }

    fn render(&self, data: &go::Value, session: &Session) -> Result<String, TemplateErrorKind> {
        let text = match self {
            Self::Plain(text) => text.clone(),
            Self::Template { templates, .. } => {
                let text = String::from_utf8(templates.run(NAME, data, session)?);
                text.unwrap_or_else(|error| go::lossy(error.as_bytes()).into_owned())
            }
        };
        session.output(text.len())?;
        Ok(text)
    }
}

impl From<go::Error> for TemplateErrorKind {
    fn from(error: go::Error) -> Self {
        match error {
            go::Error::Template(message) => Self::Go { message },
            go::Error::Limit { name, limit } => Self::Limit { name, limit },
        }
    }
}
