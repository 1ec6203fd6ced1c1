//! Errors of ApplicationSet generation, which identify the generator, file and line at fault.

use std::fmt;

use windlass_template::TemplateError;

use super::ProviderError;

/// An error that prevents generating either a whole ApplicationSet or one of its Applications.
///
/// If the whole ApplicationSet fails, none of its Applications may be changed.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct GenerateError {
    /// The index in `spec.generators`, or `None` if the error is not specific to a generator.
    pub generator: Option<usize>,
    /// The generator type, such as `git`. Empty if the error is not specific to a generator.
    pub kind: &'static str,
    pub cause: GenerateCause,
}

impl GenerateError {
    /// The reason in the conditions of an ApplicationSet that needs more rights than its author has.
    pub const NOT_PERMITTED: &'static str = "NotPermitted";

    pub(super) const fn new(generator: usize, kind: &'static str, cause: GenerateCause) -> Self {
        Self { generator: Some(generator), kind, cause }
    }

    pub(super) const fn of_set(cause: GenerateCause) -> Self {
        Self { generator: None, kind: "", cause }
    }

    /// Returns the reason that Argo CD uses for this error in the ErrorOccurred condition.
    #[must_use]
    pub const fn reason(&self) -> &'static str {
        match self.cause {
            GenerateCause::NotPermitted(_) => Self::NOT_PERMITTED,
            GenerateCause::Template(_) | GenerateCause::Patch { .. } | GenerateCause::OfParameters { .. } => {
                "RenderTemplateParamsError"
            }
            GenerateCause::DuplicateName { .. } | GenerateCause::Field { .. } => "ApplicationValidationError",
            _ => "ApplicationGenerationFromParamsError",
        }
    }

    /// Returns the name of the affected Application, or `None` if the error affects the whole ApplicationSet.
    #[must_use]
    pub fn application(&self) -> Option<&str> {
        match &self.cause {
            GenerateCause::DuplicateName { application, .. }
            | GenerateCause::Field { application, .. }
            | GenerateCause::ProjectQuota { application, .. } => Some(application),
            GenerateCause::OfParameters { application, .. } => application.as_deref(),
            _ => None,
        }
    }

    /// Returns this error without its Application and cluster, if it is one of the template.
    #[must_use]
    pub fn of_template(&self) -> Option<Self> {
        let GenerateCause::OfParameters { cause, .. } = &self.cause else { return None };
        Some(Self { cause: GenerateCause::clone(cause), ..*self })
    }

    /// Turns the template error of one Application into a failure of the whole ApplicationSet.
    pub(super) fn for_whole_set(self) -> Self {
        let cause = match self.cause {
            GenerateCause::OfParameters { cluster, cause, .. } => GenerateCause::of_parameters(None, cluster, *cause),
            other => other,
        };
        Self { cause, ..self }
    }
}

impl fmt::Display for GenerateError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match (self.generator, &self.cause) {
            // Tools match on Argo CD's message for duplicate names, so it gets no prefix.
            (None, cause) | (_, cause @ GenerateCause::DuplicateName { .. }) => write!(f, "{cause}"),
            (Some(index), cause) => write!(f, "generators[{index}] ({}): {cause}", self.kind),
        }
    }
}

impl std::error::Error for GenerateError {}

impl GenerateCause {
    /// Adds the Application and the cluster that are known to an error of the template.
    pub(super) fn of_parameters(application: Option<String>, cluster: Option<String>, cause: Self) -> Self {
        if application.is_none() && cluster.is_none() {
            return cause;
        }
        Self::OfParameters { application, cluster, cause: Box::new(cause) }
    }
}

fn subject(application: Option<&str>, cluster: Option<&str>) -> String {
    let parts = [
        cluster.map(|name| format!("cluster {name}")),
        application.map(|name| format!("Application {name} is left unchanged")),
    ];
    parts.into_iter().flatten().collect::<Vec<_>>().join("; ")
}

/// The cause of a [`GenerateError`].
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum GenerateCause {
    /// The ApplicationSet's parent or project lacks a right, which the message names.
    #[error("{0}")]
    NotPermitted(String),
    /// An entry of `spec.generators` has no supported generator type.
    #[error("the entry has no supported generator type; existing Applications are left unchanged")]
    NoKind,
    /// The ApplicationSet has an `oci` generator from before the hub could run it.
    #[error(
        "the oci generator had no effect before the hub was upgraded, so no Application is changed yet: change the \
         ApplicationSet's spec, or set its annotation argocd.argoproj.io/application-set-refresh to \"true\""
    )]
    AwaitsRefresh,
    /// A matrix or merge generator has the wrong number of children, or no merge keys.
    #[error("{problem}")]
    Children {
        /// The message, in Argo CD's wording.
        problem: &'static str,
    },
    /// The Applications would exceed a quota of their project.
    #[error("existing Applications are left unchanged: {0}")]
    Quota(String),
    /// One project of an ApplicationSet with several would exceed a quota.
    #[error("Application {application} is left unchanged: {exceeded}")]
    ProjectQuota {
        /// The name of the Application.
        application: String,
        /// The quota and its use.
        exceeded: String,
    },
    /// A matrix or merge generator is nested more than one level deep.
    #[error("matrix and merge generators can be nested only once")]
    TooDeep,
    /// A nested generator failed.
    #[error("{parent}.generators[{index}]: {cause}")]
    Child {
        /// `matrix` or `merge`.
        parent: &'static str,
        index: usize,
        cause: Box<Self>,
    },
    /// The two children of a matrix produce different values for the same parameter. The message is Argo CD's.
    #[error("found duplicate key {key} with different value, a: {first} ,b: {second}")]
    Different {
        /// The name of the parameter.
        key: String,
        /// The value from the first child.
        first: String,
        /// The value from the second child.
        second: String,
    },
    /// Two parameter sets from one child of a merge generator have the same merge key values. The message is Argo CD's.
    #[error(
        "the parameters from a generator were not unique by the given mergeKeys, Merge requires all param sets to be unique. \
         Duplicate key was {key}"
    )]
    MergeKeyTwice {
        /// The merge keys and their values, as JSON.
        key: String,
    },
    /// An `ignoreApplicationDifferences` expression is invalid or uses unsupported jq syntax.
    #[error(
        "ignoreApplicationDifferences: unsupported expression {expression:?}: use a JSON pointer, or a jq path \
         with optional `select(PATH == VALUE)` filters"
    )]
    Ignored { expression: String },
    /// A cluster decision resource, or the ConfigMap that describes it, is missing or invalid.
    #[error("{0}")]
    Decision(String),
    /// `templatePatch` cannot be rendered or applied.
    #[error("application {application:?}: templatePatch: {message}")]
    Patch { application: String, message: String },
    /// A Git generator has neither `files` nor `directories`.
    #[error("one of `files` and `directories` is required")]
    NoPaths,
    /// A path pattern is invalid.
    #[error("{0}")]
    Glob(#[from] windlass_formats::glob::GlobError),
    /// A repository cannot be read.
    #[error("{0}")]
    Source(#[from] SourceUnavailable),
    /// An SCM provider, pull request or plugin generator could not get its parameters.
    #[error("{0}")]
    Provider(#[from] ProviderError),
    /// A parameter file of a Git generator is invalid or too large.
    #[error("unable to process file '{path}'{}: {message}", .line.map(|line| format!(", line {line}")).unwrap_or_default())]
    File {
        /// The path of the file in the repository.
        path: String,
        /// The 1-based line number, if known.
        line: Option<u32>,
        message: String,
    },
    /// A list element or a child generator is invalid.
    #[error("{path}: {message}")]
    Element {
        /// The path of the invalid field, such as `elements[2].replicas`.
        path: String,
        message: String,
    },
    /// An entry of a generator's `values` cannot be rendered.
    #[error("{name}: {message}")]
    Parameter {
        /// The name of the parameter, such as `values.region`.
        name: String,
        message: String,
    },
    /// The template cannot be rendered.
    #[error("template.{0}")]
    Template(#[from] TemplateError),
    /// The template or `templatePatch` cannot be rendered with one parameter set.
    #[error("{cause} ({})", subject(.application.as_deref(), .cluster.as_deref()))]
    OfParameters {
        /// The name of the Application, if that can be rendered. The other Applications are then unaffected.
        application: Option<String>,
        /// The name of the cluster from which the parameters come.
        cluster: Option<String>,
        cause: Box<Self>,
    },
    /// Two parameter sets produce the same Application name. The message is Argo CD's.
    #[error("ApplicationSet {set} contains applications with duplicate name: {application}")]
    DuplicateName {
        /// The name of the ApplicationSet.
        set: String,
        /// The duplicated Application name.
        application: String,
    },
    /// A field of a rendered Application is missing or invalid.
    #[error("application {application:?}: {field}: {message}")]
    Field {
        /// The rendered name of the Application, which may be empty.
        application: String,
        /// The path of the field in the template.
        field: String,
        message: String,
    },
    /// A count exceeds its limit in [`super::GenerateLimits`].
    #[error("the generator produces more than {limit} {name}")]
    Limit {
        /// The plural noun for the counted items, such as `Applications`.
        name: &'static str,
        limit: usize,
    },
    /// A size exceeds one of the limits that are derived from [`super::GenerateLimits::bytes`].
    #[error("{} the limit of {limit} bytes (limits.applicationset_bytes = {configured}): {}", .kind.subject(), .kind.advice())]
    TooLarge {
        kind: SizeLimit,
        /// The limit that was exceeded.
        limit: usize,
        /// The configured value of `limits.applicationset_bytes`.
        configured: usize,
    },
    /// The caller interrupted the run.
    #[error("{0}")]
    Interrupted(#[from] Interruption),
}

/// The quantity that exceeded its byte limit.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum SizeLimit {
    /// The memory used by the parameters of one Application.
    ParameterSet,
    /// The JSON size of all parameters and parameter files.
    Parameters,
    /// The JSON size of all Applications of the ApplicationSet.
    Applications,
    /// The memory used by parameters and Applications together.
    Memory,
    /// The total memory that the generators allocated, including discarded parameters.
    Work,
    /// The JSON size of the Applications of all ApplicationSets.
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

/// The reason why [`super::Sources::reserve`] stopped a generator run.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum Interruption {
    /// The client is no longer waiting for the result.
    #[error("the request was cancelled")]
    Cancelled,
    /// Concurrent previews have exceeded their shared memory limit.
    #[error(
        "concurrent ApplicationSet previews together exceed their memory limit (see \
             limits.applicationset_bytes): try again later"
    )]
    Busy,
}

impl GenerateCause {
    /// Returns the root cause, unwrapping the errors of nested generators.
    #[must_use]
    pub fn innermost(&self) -> &Self {
        if let Self::Child { cause, .. } = self { cause.innermost() } else { self }
    }

    pub(super) fn child(parent: &'static str, index: usize, cause: impl Into<Self>) -> Self {
        Self::Child { parent, index, cause: Box::new(cause.into()) }
    }
}

/// The error for a repository or revision that cannot be read or has not been fetched yet.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("repository {repo_url} at {revision}: {message}")]
pub struct SourceUnavailable {
    pub repo_url: String,
    /// The revision as the generator specifies it.
    pub revision: String,
    pub message: String,
}
