//! Typed views of the objects in the hub API.
//!
//! The hub stores objects as JSON, exactly as it accepted them. These types parse only the fields that Windlass uses.
//! Parsing returns the paths of unknown fields, which the caller can treat as warnings or errors, and fails with the
//! field's path on a wrong type. The `argoproj.io` types have only the fields of Argo CD 3; Windlass extensions are
//! `windlass.io` kinds or annotations.

mod application;
mod applicationset;
mod cluster;
mod deletion_safeguard;
mod explanation;
mod kinds;
mod policy;
mod project;
mod rollout;

use serde::de::DeserializeOwned;
use serde_json::Value;

pub use self::{
    application::*, applicationset::*, cluster::*, deletion_safeguard::*, explanation::*, kinds::*, policy::*,
    project::*, rollout::*,
};

/// The name of the `operation.info` entry that contains the ID of the history entry to roll back to.
pub const HISTORY_ID_INFO: &str = "windlass.io/history-id";
/// The name of the `operation.info` entry that, with the value `true`, lets a sync delete no resource.
pub const KEEP_RESOURCES_INFO: &str = "windlass.io/keep-resources";
/// The name of the `operation.info` entry that, with the value `true`, makes a sync end the running one.
pub const TERMINATE_OPERATION_INFO: &str = "windlass.io/terminate-operation";
/// The default control namespace, which contains the hub's configuration and, by default, Applications, as in Argo CD.
///
/// A hub cluster can have another one, so use this constant only where no hub state is available.
pub const CONTROL_NAMESPACE: &str = "argocd";
/// Argo CD's finalizer that makes deleting an Application also delete its resources.
pub const RESOURCES_FINALIZER: &str = "resources-finalizer.argocd.argoproj.io";
/// The variant of [`RESOURCES_FINALIZER`] that selects foreground deletion.
pub const RESOURCES_FINALIZER_FOREGROUND: &str = "resources-finalizer.argocd.argoproj.io/foreground";
/// The annotation that requests a refresh of an Application (`normal` or `hard`). The hub removes it afterwards.
pub const REFRESH_ANNOTATION: &str = "argocd.argoproj.io/refresh";
/// The annotation that stops all reconciliation of an Application while it is `true`.
pub const SKIP_RECONCILE_ANNOTATION: &str = "argocd.argoproj.io/skip-reconcile";
/// The annotation, on an Application or one of its resources, with the time at which a user approved deletions that
/// require confirmation.
pub const DELETION_APPROVED_ANNOTATION: &str = "argocd.argoproj.io/deletion-approved";
/// The annotation with which a deleted Application waits for no receiver. Its value must be the `deletionTimestamp`, so
/// that it applies to one deletion only.
pub const NOT_MOVED_ANNOTATION: &str = "windlass.io/not-moved";

/// Annotation of an Application, or of one of its resources, that permits SOPS ciphertext and argocd-vault-plugin placeholders.
pub const ALLOW_UNRESOLVED_SECRETS_ANNOTATION: &str = "windlass.io/allow-unresolved-secrets";

/// Returns whether an Application or a resource has [`ALLOW_UNRESOLVED_SECRETS_ANNOTATION`] set to `true`.
#[must_use]
pub fn allows_unresolved_secrets(object: &Value) -> bool {
    windlass_formats::json::text(object, &["metadata", "annotations", ALLOW_UNRESOLVED_SECRETS_ANNOTATION]) == "true"
}

/// The name of the entry in `status.operationState.operation.info` that contains the ID of a user-requested operation.
pub const OPERATION_INFO: &str = "windlass.io/operation";

/// A parsed object and the fields that the parser did not recognize.
#[derive(Clone, Debug)]
pub struct Parsed<T> {
    /// The typed view.
    pub value: T,
    /// The paths of unknown fields, such as `spec.source.kustomize.buildOption`.
    pub unknown: Vec<String>,
}

/// The error for a field that has the wrong type or an invalid value.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{path}: {message}")]
pub struct FieldError {
    /// Path of the field, from the root of the object.
    pub path: String,
    /// A description of the problem.
    pub message: String,
}

impl FieldError {
    /// Creates an error for the field at `path`.
    #[must_use]
    pub fn new(path: impl Into<String>, message: impl Into<String>) -> Self {
        Self { path: path.into(), message: message.into() }
    }
}

/// Parses a JSON value into `T`. `prefix` is the value's path in its object, such as `spec`, and is prepended to
/// reported paths.
///
/// # Errors
/// Returns a [`FieldError`] for the first field that has the wrong type.
pub fn parse<T: Typed>(prefix: &str, value: &Value) -> Result<Parsed<T>, FieldError> {
    T::parse_at(prefix, value)
}

/// A type that is read from the JSON of a stored object.
///
/// Its functions are not generic, so its parser is compiled once, and not in every crate that reads the type.
pub trait Typed: Sized {
    /// Implements [`parse`].
    fn parse_at(prefix: &str, value: &Value) -> Result<Parsed<Self>, FieldError>;
}

macro_rules! typed {
    ($($name:ty),*) => {$(
        impl Typed for $name {
            #[inline(never)]
            fn parse_at(prefix: &str, value: &Value) -> Result<Parsed<Self>, FieldError> {
                parse_any(prefix, value)
            }
        }
    )*};
}

typed!(ApplicationOperation, ApplicationSource, ApplicationSpec, AppProjectSpec, ClusterSpec, PolicyStep);
typed!(ApplicationSetSpec, ApplicationSetStrategy, Generator);

impl AppProjectSpec {
    /// Reads a spec without tracking the paths of its fields, which is faster than [`parse`].
    #[must_use]
    #[inline(never)]
    pub fn from_json(spec: &Value) -> Option<Self> {
        serde::Deserialize::deserialize(spec).ok()
    }
}

/// Does the same as [`parse`] for a type that only one crate reads.
pub fn parse_any<T: DeserializeOwned>(prefix: &str, value: &Value) -> Result<Parsed<T>, FieldError> {
    let join = |path: &str| match (prefix, path) {
        ("", path) => path.to_owned(),
        (prefix, "" | ".") => prefix.to_owned(),
        (prefix, path) => format!("{prefix}.{path}"),
    };
    let mut unknown = Vec::new();
    let mut note = |path: serde_ignored::Path<'_>| unknown.push(join(&plain(&path.to_string())));
    let mut track = serde_path_to_error::Track::new();
    let inner = serde_path_to_error::Deserializer::new(value, &mut track);
    let result = T::deserialize(serde_ignored::Deserializer::new(inner, &mut note));
    match result {
        Ok(value) => Ok(Parsed { value, unknown }),
        Err(error) => Err(FieldError { path: join(&track.path().to_string()), message: error.to_string() }),
    }
}

/// Removes the `?` segments that `serde_ignored` inserts into a path for `Option` fields.
fn plain(path: &str) -> String {
    path.split('.').filter(|part| *part != "?").collect::<Vec<_>>().join(".")
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn unknown_fields_and_wrong_types_are_named() {
        let good = json!({"destination": {"name": "a"}, "source": {"repoURL": "r", "kustomize": {"buildOption": "x"}}});
        let parsed = parse::<ApplicationSpec>("spec", &good).unwrap();
        assert_eq!(parsed.unknown, ["spec.source.kustomize.buildOption"]);
        let bad = json!({"destination": {"name": "a"}, "source": {"repoURL": 5}});
        let error = parse::<ApplicationSpec>("spec", &bad).unwrap_err();
        assert_eq!(error.path, "spec.source.repoURL");
        assert!(error.message.contains("expected a string"), "{error}");
    }
}
