//! The build environment: the Application and cluster details that are available during rendering.

mod api_queries;
mod capabilities;
mod cluster_values;
mod recorded;
mod stand_ins;

use std::{collections::BTreeMap, sync::Arc};

use windlass_model::{helm_release::HelmLifecycle, jsonnet::Evaluator};

pub use self::{
    api_queries::ApiQueries, capabilities::ClusterCapabilities, cluster_values::ClusterValues,
    recorded::EnvironmentReads,
};
pub(crate) use self::{
    recorded::RecordedEnvironment,
    stand_ins::{check_choices, check_structure},
};
use crate::{helm::Randomness, sops::SopsOptions};

/// The Application details, destination cluster details and hub settings that affect rendering.
#[derive(Debug, Clone, Default)]
pub struct BuildEnvironment {
    /// The name of the Application, which is the default name of its Helm release.
    pub app_name: String,
    /// The name in tracking annotations: `NAMESPACE_NAME` outside the control namespace. Empty means `app_name`.
    pub tracking_name: String,
    /// The destination namespace, exposed as `ARGOCD_APP_NAMESPACE`.
    pub app_namespace: String,
    /// The AppProject name, exposed as `ARGOCD_APP_PROJECT_NAME`.
    pub project_name: String,
    /// The commit being rendered, exposed as `ARGOCD_APP_REVISION`.
    pub revision: String,
    /// The hub's global `kustomize.buildOptions`, applied before the source's own options.
    pub kustomize_build_options: String,
    /// Whether a source may set Kustomize's `--load-restrictor=LoadRestrictionsNone`.
    pub allow_load_restrictions_none: bool,
    /// The Kubernetes version and APIs of the destination cluster.
    pub capabilities: ClusterCapabilities,
    /// The values of the destination cluster that the sources refer to.
    pub cluster_values: ClusterValues,
    /// The random seed and current time that chart templates use.
    pub chance: Randomness,
    /// The time at which the certificates of charts must be valid. The default is that of `chance`.
    pub certificate_millis: Option<i64>,
    /// The number of times that the hub has replaced a stolen operator key.
    pub key_renewals: u32,
    pub helm_lifecycle: HelmLifecycle,
    /// Whether a carried chart lists the fields that the cluster decides, which takes another rendering.
    pub lists_cluster_fields: bool,
    /// The root directory of each source that has a `ref`, by ref name. `None` means that the source has not been
    /// fetched.
    pub references: BTreeMap<String, Option<String>>,
    /// The Jsonnet evaluator. If it is `None`, Jsonnet files are rejected.
    pub jsonnet: Option<&'static dyn Evaluator>,
    /// Whether the source is an entry of `spec.sources`, where Argo CD keeps empty `helm`, `kustomize` and `directory`
    /// blocks.
    pub is_listed_source: bool,
    /// Whether the Application has the annotation that allows deploying SOPS ciphertext and secret placeholders
    /// unchanged.
    pub allows_unresolved_secrets: bool,
    /// The settings for SOPS files. The default decrypts nothing.
    pub sops: SopsOptions,
    /// The documents that a config management plugin returned for the source. They replace the built-in tools.
    pub plugin_output: Option<Arc<[String]>>,
}

/// Expands the variables in `text` with the values that `variable` returns.
pub(crate) fn expand_with(text: &str, variable: impl Fn(&str) -> String) -> String {
    let mut result = String::with_capacity(text.len());
    let mut rest = text;
    while let Some((before, after)) = rest.split_once('$') {
        result.push_str(before);
        let (name, tail) = shell_name(after);
        match name {
            Name::Variable(name) => result.push_str(&variable(name)),
            Name::Dollar => result.push('$'),
            Name::Invalid => {}
            Name::None => result.push('$'),
        }
        rest = tail;
    }
    result.push_str(rest);
    result
}

enum Name<'t> {
    Variable(&'t str),
    /// `$$`, an escaped dollar sign.
    Dollar,
    /// An unclosed `${` or an empty `${}`, which is dropped.
    Invalid,
    /// A dollar sign that is not followed by a variable name.
    None,
}

fn shell_name(text: &str) -> (Name<'_>, &str) {
    if let Some(inner) = text.strip_prefix('{') {
        return match inner.split_once('}') {
            None | Some(("", _)) => (Name::Invalid, inner.strip_prefix('}').unwrap_or(inner)),
            Some(("$", tail)) => (Name::Dollar, tail),
            Some((name, tail)) => (Name::Variable(name), tail),
        };
    }
    if let Some(tail) = text.strip_prefix('$') {
        return (Name::Dollar, tail);
    }
    let special = |byte: u8| matches!(byte, b'*' | b'#' | b'@' | b'!' | b'?' | b'-' | b'0'..=b'9');
    let length = match text.as_bytes().first() {
        Some(first) if special(*first) => 1,
        _ => text.bytes().take_while(|byte| byte.is_ascii_alphanumeric() || *byte == b'_').count(),
    };
    match text.split_at_checked(length) {
        Some((name, tail)) if length > 0 => (Name::Variable(name), tail),
        _ => (Name::None, text),
    }
}

#[cfg(test)]
mod tests {
    use windlass_model::resource::ApplicationSource;

    use super::*;

    #[test]
    pub(crate) fn variables_are_expanded_as_go_does() {
        let environment = BuildEnvironment {
            app_name: "shop".to_owned(),
            revision: "0123456789abcdef".to_owned(),
            ..BuildEnvironment::default()
        };
        let environment = RecordedEnvironment::new(&environment);
        let source = ApplicationSource { path: "a/b".to_owned(), ..ApplicationSource::default() };
        let check = |text: &str, expect: &str| assert_eq!(environment.expand(text, &source), expect, "{text}");
        check("x-$ARGOCD_APP_NAME-${ARGOCD_APP_REVISION_SHORT}", "x-shop-0123456");
        check("$ARGOCD_APP_REVISION_SHORT_8/${ARGOCD_APP_SOURCE_PATH}", "01234567/a/b");
        check("$$HOME $UNKNOWN. $ ${", "$HOME . $ ");
    }
}
