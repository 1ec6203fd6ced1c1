//! Rendering errors. One error can contain several problems, each with its file, line and field.

use std::fmt;

use windlass_formats::yaml;

use crate::{dependencies::ChartDependency, tree::TreeError};

/// The error of a failed rendering, with at least one problem.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub struct RenderError {
    /// The problems, in the order in which they were found.
    pub problems: Vec<Problem>,
}

impl RenderError {
    /// Returns an error that requests `url` to be fetched, for a source whose root is itself remote.
    #[must_use]
    pub fn needing(url: &str) -> Self {
        Problem::remote(url).into()
    }

    /// Adds the source's index in `spec.sources` to each problem.
    pub(crate) fn of_source(mut self, index: usize) -> Self {
        for problem in &mut self.problems {
            match problem.field.as_ref().and_then(|field| field.strip_prefix("spec.source")) {
                Some(rest) => problem.field = Some(format!("spec.sources[{index}]{rest}")),
                None => problem.message.push_str(&format!(" (in spec.sources[{index}])")),
            }
        }
        self
    }

    /// Returns the URLs that must be fetched before rendering can succeed. Empty if there is any other kind of problem.
    #[must_use]
    pub fn remotes(&self) -> Vec<&str> {
        let remotes: Option<Vec<&str>> = self.problems.iter().map(|problem| problem.remote.as_deref()).collect();
        remotes.unwrap_or_default()
    }

    /// Returns the charts that must be fetched before rendering can succeed. Empty if there is any other kind of
    /// problem.
    #[must_use]
    pub fn dependencies(&self) -> Vec<&ChartDependency> {
        let wanted: Option<Vec<_>> = self.problems.iter().map(|problem| problem.dependency.as_deref()).collect();
        wanted.unwrap_or_default()
    }
}

impl fmt::Display for RenderError {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        for (index, problem) in self.problems.iter().enumerate() {
            if index > 0 {
                formatter.write_str("\n")?;
            }
            write!(formatter, "{problem}")?;
        }
        Ok(())
    }
}

impl From<Problem> for RenderError {
    fn from(problem: Problem) -> Self {
        Self { problems: vec![problem] }
    }
}

/// One cause of a failed rendering, with its location.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Problem {
    /// The category of the problem.
    pub kind: ProblemKind,
    /// The affected file or directory, relative to the repository root.
    pub file: Option<String>,
    /// The 1-based line number in `file`.
    pub line: Option<u32>,
    /// The affected field, as a dotted path.
    pub field: Option<String>,
    /// The cause, prefixed with the operations that were in progress.
    pub message: String,
    /// The URL, as written in the kustomization, that must be fetched before rendering can succeed.
    pub remote: Option<String>,
    /// The chart that must be fetched before rendering can succeed.
    pub dependency: Option<Box<ChartDependency>>,
}

/// The category of a rendering problem. Callers map categories to Application conditions.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum ProblemKind {
    /// A file or directory does not exist.
    NotFound,
    /// A path points outside the repository, or outside its kustomization's directory.
    Escape,
    /// A kustomization includes itself, directly or indirectly.
    Cycle,
    /// One of the [`crate::Limits`] was exceeded.
    Limit,
    /// A file is not valid YAML or JSON.
    Syntax,
    /// A field is unknown, misplaced, or of the wrong type.
    Field,
    /// A resource is malformed, for example because it has no kind or name.
    Object,
    /// Two resources have the same identity, or a reference matches several resources.
    Conflict,
    /// A patch, replacement or variable cannot be applied.
    Patch,
    /// A remote file, repository or chart has not been fetched. See [`Problem::remote`].
    Remote,
    /// The source uses a feature that Windlass does not support.
    Unsupported,
    /// The source contains ciphertext, a secret placeholder or a file that only a plugin could resolve.
    UnresolvedSecret,
    /// The source needs a config management plugin, and the caller has not run one.
    NeedsPlugin,
    /// The repository could not be read.
    Io,
    /// The host stopped a child process or could not start it. The source itself may be valid.
    Interrupted,
}

impl fmt::Display for Problem {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        if let Some(file) = &self.file {
            write!(formatter, "{file}")?;
            if let Some(line) = self.line {
                write!(formatter, ":{line}")?;
            }
            formatter.write_str(": ")?;
        }
        if let Some(field) = &self.field {
            write!(formatter, "{field}: ")?;
        }
        formatter.write_str(&self.message)
    }
}

impl Problem {
    pub(crate) fn new(kind: ProblemKind, message: impl Into<String>) -> Self {
        Self { kind, file: None, line: None, field: None, message: message.into(), remote: None, dependency: None }
    }

    pub(crate) fn field(message: impl Into<String>) -> Self {
        Self::new(ProblemKind::Field, message)
    }

    pub(crate) fn patch(message: impl Into<String>) -> Self {
        Self::new(ProblemKind::Patch, message)
    }

    pub(crate) fn conflict(message: impl Into<String>) -> Self {
        Self::new(ProblemKind::Conflict, message)
    }

    pub(crate) fn object(message: impl Into<String>) -> Self {
        Self::new(ProblemKind::Object, message)
    }

    pub(crate) fn unsupported(message: impl Into<String>) -> Self {
        Self::new(ProblemKind::Unsupported, message)
    }

    pub(crate) fn remote(url: &str) -> Self {
        let message = format!("'{url}' is remote and was not fetched");
        Self { remote: Some(url.to_owned()), ..Self::new(ProblemKind::Remote, message) }
    }

    pub(crate) fn dependency(wanted: ChartDependency) -> Self {
        let what = if wanted.is_unpacked { "chart" } else { "dependency" };
        let message = format!("the {what} {} is not in {}, and was not fetched", wanted.name, wanted.directory);
        Self { dependency: Some(Box::new(wanted)), ..Self::new(ProblemKind::Remote, message) }
    }

    pub(crate) fn limit(name: &str, limit: impl fmt::Display) -> Self {
        Self::new(ProblemKind::Limit, format!("exceeds the limit `{name}` of {limit}"))
    }

    /// Sets the problem's file, unless it is already set.
    #[must_use]
    pub(crate) fn in_file(mut self, file: &str) -> Self {
        self.file.get_or_insert_with(|| file.to_owned());
        self
    }

    /// Sets the problem's line, unless it is already set. Line 0 means unknown and is ignored.
    #[must_use]
    pub(crate) fn at_line(mut self, line: u32) -> Self {
        if line > 0 {
            self.line.get_or_insert(line);
        }
        self
    }

    /// Sets the problem's field, unless it is already set.
    #[must_use]
    pub(crate) fn in_field(mut self, field: impl Into<String>) -> Self {
        self.field.get_or_insert_with(|| field.into());
        self
    }

    /// Prefixes the message with the operation that was in progress.
    #[must_use]
    pub(crate) fn with_context(mut self, step: impl fmt::Display) -> Self {
        self.message = format!("{step}: {}", self.message);
        self
    }

    pub(crate) fn from_yaml(file: &str, error: &yaml::Error) -> Self {
        let kind = match error.kind {
            yaml::ErrorKind::Limit { .. } => ProblemKind::Limit,
            _ => ProblemKind::Syntax,
        };
        Self {
            kind,
            file: Some(file.to_owned()),
            line: Some(error.line),
            field: None,
            message: format!("column {}: {}", error.column, error.kind),
            remote: None,
            dependency: None,
        }
    }
}

impl From<TreeError> for Problem {
    fn from(error: TreeError) -> Self {
        let kind = match &error {
            TreeError::TooLarge { .. } => ProblemKind::Limit,
            TreeError::Link { .. } | TreeError::Io { .. } => ProblemKind::Io,
        };
        let file = error.path().to_owned();
        Self { file: Some(file), ..Self::new(kind, error.to_string()) }
    }
}
