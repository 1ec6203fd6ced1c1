//! The sync options that Windlass implements, with their values.

use windlass_model::{
    helm_release::LIFECYCLE_OPTION,
    resource::{APPROVE_PRUNE_OPTION, OVERRIDE_OPTION},
};

use super::{SettingWarning, WarningKind, alternatives, closest, is_templated, shorten};

/// The place where a sync option is written.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum OptionScope {
    /// `spec.syncPolicy.syncOptions`
    Application,
    /// `operation.sync.syncOptions`
    Operation,
    /// The annotation `argocd.argoproj.io/sync-options`.
    Resource,
}

const CREATE_NAMESPACE: &str = "CreateNamespace";
/// The only option without a default: the agent chooses the kind of apply unless it is set.
const SERVER_SIDE_APPLY: &str = "ServerSideApply";
/// The options that `agent/engine` reads. The first value is the default.
pub(super) const OPTIONS: [(&str, &[&str]); 15] = [
    ("ApplyOutOfSyncOnly", &["false", "true"]),
    ("ClientSideApplyMigration", &["true", "false"]),
    (CREATE_NAMESPACE, &["false", "true"]),
    ("Delete", &["true", "false", "confirm"]),
    ("FailOnSharedResource", &["false", "true"]),
    ("Force", &["false", "true"]),
    (LIFECYCLE_OPTION, &["false", "true"]),
    ("Prune", &["true", "false", "confirm"]),
    ("PruneLast", &["false", "true"]),
    ("PrunePropagationPolicy", &["foreground", "background", "orphan"]),
    ("Replace", &["false", "true"]),
    ("RespectIgnoreDifferences", &["false", "true"]),
    (SERVER_SIDE_APPLY, &["true", "false"]),
    ("SkipDryRunOnMissingResource", &["false", "true"]),
    ("Validate", &["true", "false"]),
];
/// Options that apply to a single operation.
const OPERATION_OPTIONS: [&str; 2] = [APPROVE_PRUNE_OPTION, OVERRIDE_OPTION];

/// Returns whether an entry sets an option to its default value.
#[must_use]
pub fn is_default(entry: &str) -> bool {
    let Some((name, value)) =
        entry.split_once('=').filter(|(name, _)| ![SERVER_SIDE_APPLY, LIFECYCLE_OPTION].contains(name))
    else {
        return false;
    };
    OPTIONS.iter().any(|(known, values)| *known == name && values.first() == Some(&value))
}

/// Returns a warning unless `entry` has an effect in `scope`. The path of the warning is empty, and its suggestion is a whole entry.
#[must_use]
pub fn check(entry: &str, scope: OptionScope) -> Option<SettingWarning> {
    let (name, value) = entry.split_once('=').map_or((entry, ""), |(name, value)| (name, value.trim()));
    let name = name.trim();
    if entry.trim().is_empty() || is_templated(name) {
        return None;
    }
    let warning = |problem: String| {
        SettingWarning::new(WarningKind::SyncOption, &[], format!("sync option `{}` {problem}", shorten(entry.trim())))
    };
    if OPERATION_OPTIONS.contains(&entry) {
        let problem = "applies only to a single operation: pass it to `windlass app sync`";
        return (scope != OptionScope::Operation).then(|| warning(problem.to_owned()));
    }
    let Some((_, values)) = OPTIONS.iter().find(|(known, _)| *known == name) else {
        let similar = closest(name, OPTIONS.map(|(known, _)| known)).map(|known| format!("{known}={}", shorten(value)));
        let similar = similar.as_deref().or_else(|| closest(entry, OPERATION_OPTIONS));
        return Some(warning("is unknown and has no effect".to_owned()).suggesting(similar));
    };
    if [CREATE_NAMESPACE, LIFECYCLE_OPTION].contains(&name) && scope == OptionScope::Resource {
        return Some(warning("has no effect on a resource: set it in the Application's syncPolicy".to_owned()));
    }
    if is_templated(value) {
        return None;
    }
    if !values.contains(&value) {
        let similar = closest(value, values.iter().copied()).map(|value| format!("{name}={value}"));
        let problem = format!("has no effect: the value must be {}", alternatives(values));
        return Some(warning(problem).suggesting(similar.as_deref()));
    }
    // The agent compares this option as a whole.
    let exact = format!("{name}={value}");
    let has_spaces = name == CREATE_NAMESPACE && entry.trim() != exact;
    has_spaces.then(|| warning("has no effect with spaces around `=`".to_owned()).suggesting(Some(&exact)))
}
