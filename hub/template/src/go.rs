//! An implementation of Go's `text/template` with the same syntax, results and error messages.
//!
//! A set of [`Templates`] binds its [`Functions`] at parse time. It is cheap to clone, and a clone can parse more
//! templates without affecting the original, as Helm's `tpl` requires. A [`Session`] is one rendering, whose limits all
//! its templates share. A [`Value`] can be an [`Object`] with methods (`.Files.Get`, `.Capabilities.APIVersions.Has`).
//! A function is any closure, and can call back into the template set through [`Call`].
//!
//! ```
//! use windlass_template::{Limits, go::{Session, Templates, Value, builtins}};
//!
//! let mut templates = Templates::new(builtins());
//! templates.parse("greeting", r#"{{define "who"}}{{.}}!{{end}}Hello {{template "who" .name}}"#)?;
//! let data = Value::from_json(&serde_json::json!({"name": "World"}))?;
//! let text = templates.execute("greeting", &data, &Session::new(&Limits::default(), None))?;
//! assert_eq!(text.to_str(), "Hello World!");
//! # Ok::<(), windlass_template::go::Error>(())
//! ```
//!
//! Intentional differences from Go: there are no complex numbers or channels, a slice cannot be extended past its
//! length, pointers cannot be printed, and all resource use is limited.

mod builtin;
mod bytes;
mod call;
mod entries;
mod execute;
mod float;
mod format;
mod function;
mod lex;
mod number;
mod parse;
mod printed;
mod printf;
mod quote;
mod read;
mod session;
mod text;
mod tree;
mod value;

use std::{collections::BTreeMap, sync::Arc};

use self::tree::Tree;
pub use self::{
    builtin::builtins,
    call::Call,
    entries::{Entries, Iter},
    function::{Arguments, Body, Function, Functions, Signature, Type},
    printed::{PrintedAction, WatchedCall},
    session::{Drawn, Draws, Objects, Session, TimeAndSeed},
    text::Text,
    value::{Element, GoSlice, Map, NamedMap, Object, Value, Width},
};
pub(crate) use self::{
    builtin::url_query,
    float::format_float,
    number::{parse_float, parse_integer},
    quote::{is_letter, is_punctuation, quoted},
    text::lossy,
    value::{NESTING_MAX, too_deep},
};

/// An error parsing or executing a Go template.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum Error {
    /// A syntax or execution error with Go's message, including the template's name, line and column.
    #[error("{0}")]
    Template(String),
    /// The template exceeded a resource limit.
    #[error("the template exceeds the limit of {limit} {name}")]
    Limit {
        /// The unit of the exceeded limit, such as "steps" or "bytes".
        name: &'static str,
        limit: usize,
    },
}

impl From<String> for Error {
    fn from(message: String) -> Self {
        Self::Template(message)
    }
}

impl From<&str> for Error {
    fn from(message: &str) -> Self {
        Self::Template(message.to_owned())
    }
}

/// Go's `missingkey` option: the result of looking up a key that a map does not contain.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum MissingKey {
    /// `default` or `invalid`: the result is Go's invalid value, which has no fields and prints as `<no value>`.
    #[default]
    Default,
    /// `zero`: the result is the zero value of the map's element type, which is `nil` for JSON data.
    Zero,
    /// `error`: the template fails.
    Error,
}

/// A cache of parsed templates by source text. The key starts with the text's length, which makes comparisons fast.
#[derive(Debug, Default)]
pub struct ParseCache<'t>(BTreeMap<(usize, &'t str), Vec<Arc<Tree>>>);

/// A set of named Go templates that can invoke each other.
#[derive(Clone, Debug)]
pub struct Templates {
    functions: Arc<Functions>,
    missing: MissingKey,
    /// The templates shared with clones of this set. Later templates go into `own`, so cloning stays cheap.
    shared: Arc<BTreeMap<Arc<str>, Arc<Tree>>>,
    own: BTreeMap<Arc<str>, Arc<Tree>>,
}

impl Templates {
    /// Creates an empty template set that uses `functions`.
    #[must_use]
    pub fn new(functions: impl Into<Arc<Functions>>) -> Self {
        Self {
            functions: functions.into(),
            missing: MissingKey::default(),
            shared: Arc::default(),
            own: BTreeMap::new(),
        }
    }

    /// Sets a Go template option, such as `missingkey=error`.
    ///
    /// # Errors
    /// The option is unknown.
    pub fn option(&mut self, option: &str) -> Result<(), Error> {
        self.missing = match option {
            "missingkey=default" | "missingkey=invalid" => MissingKey::Default,
            "missingkey=zero" => MissingKey::Zero,
            "missingkey=error" => MissingKey::Error,
            _ => return Err(format!("unrecognized option: {option}").into()),
        };
        Ok(())
    }

    /// Parses `text` as the template `name` and adds it with all the templates that it defines. A new template replaces
    /// an existing one of the same name, unless the new one is empty.
    ///
    /// # Errors
    /// Returns [`Error::Template`] with the line of a syntax error. The set is then unchanged.
    pub fn parse(&mut self, name: &str, text: &str) -> Result<(), Error> {
        parse::parse(name, text, &self.functions)?.into_iter().for_each(|tree| self.add(Arc::new(tree)));
        Ok(())
    }

    /// Like [`Self::parse`], but uses the cache `known` so that identical texts are parsed only once.
    ///
    /// # Errors
    /// Fails like [`Self::parse`].
    pub fn parse_cached<'t>(&mut self, name: &str, text: &'t str, known: &mut ParseCache<'t>) -> Result<(), Error> {
        let key = (text.len(), text);
        if let Some(trees) = known.0.get(&key) {
            let source = name.into();
            trees.iter().for_each(|tree| self.add(Arc::new(tree.moved(&source))));
            return Ok(());
        }
        let trees = parse::parse(name, text, &self.functions)?;
        // Do not cache the result if a `define` has replaced the text's own template by reusing its name.
        let is_movable = trees.iter().any(|tree| tree.is_text);
        let trees: Vec<Arc<Tree>> = trees.into_iter().map(Arc::new).collect();
        trees.iter().for_each(|tree| self.add(Arc::clone(tree)));
        if is_movable {
            known.0.insert(key, trees);
        }
        Ok(())
    }

    fn add(&mut self, tree: Arc<Tree>) {
        if !tree.is_empty || !self.contains(&tree.name) {
            self.own.insert(Arc::clone(&tree.name), tree);
        }
    }

    /// Moves all parsed templates into shared storage, which makes later clones cheap. Call it after parsing the common
    /// templates.
    pub fn share(&mut self) {
        let own = std::mem::take(&mut self.own);
        Arc::make_mut(&mut self.shared).extend(own);
    }

    /// Returns whether the set has a template called `name`.
    #[must_use]
    pub fn contains(&self, name: &str) -> bool {
        self.tree(name).is_some()
    }

    fn tree(&self, name: &str) -> Option<&Tree> {
        self.own.get(name).or_else(|| self.shared.get(name)).map(AsRef::as_ref)
    }

    /// Executes the template `name` with `data` as `.` and `$`, and returns its output.
    ///
    /// # Errors
    /// Returns [`Error::Template`] with Go's message, or [`Error::Limit`] if a limit of the session is exceeded.
    pub fn execute(&self, name: &str, data: &Value, session: &Session) -> Result<Text, Error> {
        self.run(name, data, session).map(Text::from)
    }

    /// Like [`Self::execute`], but also returns the output of each action, so that the caller can escape it. `watched`
    /// lists the groups of functions whose use matters for that. Invalid UTF-8 becomes U+FFFD.
    ///
    /// # Errors
    /// Fails like [`Self::execute`].
    pub fn execute_with_actions(
        &self,
        name: &str,
        data: &Value,
        session: &Session,
        watched: &'static [&'static [&'static str]],
    ) -> Result<(String, Vec<PrintedAction>), Error> {
        let tree = self.tree(name).ok_or_else(|| format!("template: no template {}", quoted(name)))?;
        let (output, mut actions) = execute::run(self, tree, data, session, Some(printed::Recorder::new(watched)))?;
        let piece = |start: usize, end: usize| lossy(output.get(start..end).unwrap_or_default());
        let (mut text, mut end) = (String::new(), 0);
        for PrintedAction { range: action, .. } in &mut actions {
            text.push_str(&piece(end, action.start));
            let start = text.len();
            text.push_str(&piece(action.start, action.end));
            (end, *action) = (action.end, start..text.len());
        }
        text.push_str(&piece(end, output.len()));
        Ok((text, actions))
    }

    /// Like [`Self::execute`], but returns the output as owned bytes.
    pub(crate) fn run(&self, name: &str, data: &Value, session: &Session) -> Result<Vec<u8>, Error> {
        match self.tree(name) {
            Some(tree) => execute::execute(self, tree, data, session),
            None => Err(format!("template: no template {}", quoted(name)).into()),
        }
    }
}
