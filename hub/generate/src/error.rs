//! Why a set cannot be generated, with the generator, the file and the line that are to blame.

use std::fmt;

use windlass_template::TemplateError;

use super::ProviderError;

/// A set could not be generated, and nothing of it may be changed; or a single Application of it could not.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct GenerateError {
    /// Index in `spec.generators`; `None` when the set itself is at fault.
    pub generator: Option<usize>,
    /// Kind of the generator, such as `git`; empty when the set itself is at fault.
    pub kind: &'static str,
    pub cause: GenerateCause,
}

impl GenerateError {
    pub(super) const fn new(generator: usize, kind: &'static str, cause: GenerateCause) -> Self {
        Self { generator: Some(generator), kind, cause }
    }

    pub(super) const fn of_set(cause: GenerateCause) -> Self {
        Self { generator: None, kind: "", cause }
    }

    /// Argo CD's reason of the condition ErrorOccurred.
    #[must_use]
    pub const fn reason(&self) -> &'static str {
        match self.cause {
            GenerateCause::Template(_) | GenerateCause::Patch { .. } => "RenderTemplateParamsError",
            GenerateCause::DuplicateName { .. } | GenerateCause::Field { .. } => "ApplicationValidationError",
            _ => "ApplicationGenerationFromParamsError",
        }
    }

    /// The name of the one Application that is at fault, as far as it is known; `None` when the whole set is.
    #[must_use]
    pub fn application(&self) -> Option<&str> {
        match &self.cause {
            GenerateCause::DuplicateName { application, .. } | GenerateCause::Field { application, .. } => {
                Some(application)
            }
            _ => None,
        }
    }
}

impl fmt::Display for GenerateError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match (self.generator, &self.cause) {
            // Argo CD's sentence, which tools look for, comes first and alone.
            (None, cause) | (_, cause @ GenerateCause::DuplicateName { .. }) => write!(f, "{cause}"),
            (Some(index), cause) => write!(f, "generators[{index}] ({}): {cause}", self.kind),
        }
    }
}

impl std::error::Error for GenerateError {}

#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum GenerateCause {
    /// The entry has no kind that is known.
    #[error("the entry names no known generator; nothing is changed")]
    NoKind,
    /// A generator of generators has too few or too many.
    #[error("{problem}")]
    Children {
        /// Argo CD's sentence.
        problem: &'static str,
    },
    /// A matrix or merge in one that is nested itself.
    #[error("generators that combine others can be nested only once")]
    TooDeep,
    /// A nested generator failed.
    #[error("{parent}.generators[{index}]: {cause}")]
    Child {
        /// `matrix` or `merge`.
        parent: &'static str,
        index: usize,
        cause: Box<Self>,
    },
    /// Both children of a matrix have a parameter, with different values; Argo CD's sentence.
    #[error("found duplicate key {key} with different value, a: {first} ,b: {second}")]
    Different {
        /// Name of the parameter.
        key: String,
        /// Value of the first child.
        first: String,
        /// Value of the second child.
        second: String,
    },
    /// Two sets of parameters of one child of a merge have the same keys; Argo CD's sentence.
    #[error(
        "the parameters from a generator were not unique by the given mergeKeys, Merge requires all param sets to be unique. \
         Duplicate key was {key}"
    )]
    MergeKeyTwice {
        /// The merge keys and their values, as JSON.
        key: String,
    },
    /// An entry of `ignoreApplicationDifferences` is no place.
    #[error(
        "ignoreApplicationDifferences: {expression:?} cannot be read: JSON pointers and jq paths with `select(PATH == VALUE)` can"
    )]
    Ignored { expression: String },
    /// A cluster decision resource is not as its generator needs it.
    #[error("{0}")]
    Decision(String),
    /// `templatePatch` cannot be rendered or applied.
    #[error("application {application:?}: templatePatch: {message}")]
    Patch {
        /// Name of the Application.
        application: String,
        message: String,
    },
    /// A git generator without `files` and `directories`.
    #[error("one of `files` and `directories` is required")]
    NoPaths,
    /// A glob cannot be read.
    #[error("{0}")]
    Glob(#[from] windlass_protocol::glob::GlobError),
    /// A repository cannot be read.
    #[error("{0}")]
    Source(#[from] SourceUnavailable),
    /// A network service gives no parameters.
    #[error("{0}")]
    Provider(#[from] ProviderError),
    /// A parameter file is bad.
    #[error("unable to process file '{path}'{}: {message}", .line.map(|line| format!(", line {line}")).unwrap_or_default())]
    File {
        /// Path in the repository.
        path: String,
        /// Line, from 1, if known.
        line: Option<u32>,
        message: String,
    },
    /// An element of a list is bad.
    #[error("{path}: {message}")]
    Element {
        /// Path of the element, such as `elements[2].replicas`.
        path: String,
        message: String,
    },
    /// A parameter made of others cannot be rendered.
    #[error("{name}: {message}")]
    Parameter {
        /// Name of the parameter.
        name: String,
        message: String,
    },
    /// The template cannot be rendered.
    #[error("template.{0}")]
    Template(#[from] TemplateError),
    /// Two sets of parameters give one name; Argo CD's sentence.
    #[error("ApplicationSet {set} contains applications with duplicate name: {application}")]
    DuplicateName {
        /// Name of the set.
        set: String,
        /// The name that comes twice.
        application: String,
    },
    /// A field of a rendered Application is missing or wrong.
    #[error("application {application:?}: {field}: {message}")]
    Field {
        /// Name of the Application, as far as it is known.
        application: String,
        /// Path of the field in the template.
        field: String,
        message: String,
    },
    /// A bound of [`super::GenerateLimits`].
    #[error("more than {limit} {name}")]
    Limit {
        /// What was counted.
        name: &'static str,
        limit: usize,
    },
    /// A limit that derives from [`super::GenerateLimits::bytes`].
    #[error("{} the limit of {limit} bytes (limits.applicationset_bytes = {configured}): {}", .kind.subject(), .kind.advice())]
    TooLarge {
        kind: SizeLimit,
        /// The limit that was exceeded.
        limit: usize,
        /// The setting that it derives from.
        configured: usize,
    },
    /// The caller ended the run.
    #[error("{0}")]
    Interrupted(#[from] Interruption),
}

/// The quantity that exceeded its byte limit.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum SizeLimit {
    /// Memory of the parameters of one Application.
    ParameterSet,
    /// JSON bytes of all parameters and parameter files.
    Parameters,
    /// JSON bytes of all Applications of the set.
    Applications,
    /// Memory of parameters and Applications together.
    Memory,
    /// Memory of everything that the generators produced, discarded parameters included.
    Work,
    /// JSON bytes of the Applications of all sets.
    AllSets,
}

impl SizeLimit {
    const fn subject(self) -> &'static str {
        match self {
            Self::ParameterSet => "the parameters of one Application exceed",
            Self::Parameters => "the generator parameters of the ApplicationSet together exceed",
            Self::Applications => "the Applications of the ApplicationSet together exceed",
            Self::Memory => "the memory for the parameters and Applications of the ApplicationSet exceeds",
            Self::Work => "the parameters that the generators produce, including discarded ones, exceed",
            Self::AllSets => "the Applications of all ApplicationSets together would exceed",
        }
    }

    const fn advice(self) -> &'static str {
        match self {
            Self::ParameterSet | Self::Parameters | Self::Work => "generate fewer or smaller parameters",
            Self::Applications | Self::Memory => {
                "generate fewer Applications, or move large inline values to files in Git"
            }
            Self::AllSets => "delete or shrink generated Applications, or ask an operator to raise the limit",
        }
    }
}

/// The reason why the caller ends a run early: see [`super::Sources::reserve`].
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum Interruption {
    /// The client no longer waits for the result.
    #[error("the request was cancelled")]
    Cancelled,
    /// Concurrent runs share one memory limit.
    #[error(
        "concurrent previews together exceed their memory limit (see limits.applicationset_bytes): try again later"
    )]
    Busy,
}

impl GenerateCause {
    /// Returns the cause inside of any nested generators.
    #[must_use]
    pub fn innermost(&self) -> &Self {
        if let Self::Child { cause, .. } = self { cause.innermost() } else { self }
    }

    pub(super) fn child(parent: &'static str, index: usize, cause: impl Into<Self>) -> Self {
        Self::Child { parent, index, cause: Box::new(cause.into()) }
    }
}

/// A repository or a revision cannot be read (yet).
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("repository {repo_url} at {revision}: {message}")]
pub struct SourceUnavailable {
    pub repo_url: String,
    /// Revision as it was asked for.
    pub revision: String,
    pub message: String,
}
