//! The `argocd.argoproj.io` annotations and labels that Windlass implements, and the kinds on which it reads them.

use serde_json::Value;
use windlass_model::{
    chart_signatures, manifest,
    resource::{Kind, SECRET_TYPE_LABEL},
};

use super::{
    BOOLEANS, GO_BOOLEANS, SettingWarning, WarningKind, alternatives, closest, entries, is_templated, shorten,
    sync_options::{self, OptionScope},
};

const DOMAIN: &str = "argocd.argoproj.io";

/// The objects on which an annotation or a label is read.
#[derive(Clone, Copy)]
enum Target {
    /// Every object, including the hub's own kinds, since a parent Application can deploy them.
    Any,
    Application,
    ApplicationSet,
    ApplicationOrCluster,
    Cluster,
}

/// The values that have an effect.
#[derive(Clone, Copy)]
enum Values {
    Any,
    OneOf(&'static [&'static str]),
    /// A comma-separated list of these.
    ListOf(&'static [&'static str]),
    Integer,
    SyncOptions,
}

type Entry = (&'static str, Target, Values);

const HOOKS: &[&str] = &["PreSync", "Sync", "PostSync", "SyncFail", "PreDelete", "PostDelete", "Skip"];
const COMPARE_OPTIONS: &[&str] = &["IgnoreExtraneous"];
/// The compare options that select how Argo CD computes a diff. They do not change what it deploys.
const DIFF_STRATEGIES: [&str; 2] = ["ServerSideDiff", "IncludeMutationWebhook"];
const ANNOTATIONS: &[Entry] = &[
    ("application-set-refresh", Target::ApplicationSet, Values::Any),
    ("compare-options", Target::Any, Values::ListOf(COMPARE_OPTIONS)),
    ("deletion-approved", Target::Any, Values::Any),
    ("hook", Target::Any, Values::ListOf(HOOKS)),
    ("hook-delete-policy", Target::Any, Values::ListOf(&["HookSucceeded", "HookFailed", "BeforeHookCreation"])),
    ("ignore-default-links", Target::Any, Values::OneOf(BOOLEANS)),
    ("ignore-healthcheck", Target::Any, Values::OneOf(BOOLEANS)),
    ("ignore-restart-policy", Target::Any, Values::OneOf(BOOLEANS)),
    // Argo CD writes it, and the agent removes it when it takes a resource over.
    ("installation-id", Target::Any, Values::Any),
    ("refresh", Target::Application, Values::Any),
    ("skip-reconcile", Target::ApplicationOrCluster, Values::OneOf(GO_BOOLEANS)),
    ("sync-options", Target::Any, Values::SyncOptions),
    ("sync-wave", Target::Any, Values::Integer),
    ("tracking-id", Target::Any, Values::Any),
];
const LABELS: &[Entry] = &[
    ("auto-label-cluster-info", Target::Cluster, Values::OneOf(BOOLEANS)),
    // ApplicationSets may copy it from a Cluster to the objects that they generate.
    ("kubernetes-version", Target::Any, Values::Any),
    // The usual value of `application.instanceLabelKey`.
    ("instance", Target::Any, Values::Any),
    // Resources that generate a Secret, such as SealedSecrets, carry it too.
    ("secret-type", Target::Any, Values::OneOf(&["repository", "repo-creds", "cluster", "scm-creds"])),
];
/// Annotations that tune Argo CD, and the reason why Windlass does not need them.
const UNNECESSARY: &[(&str, &str)] = &[
    ("manifest-generate-paths", "Windlass detects automatically which files each Application reads"),
    (
        "ignore-resource-updates",
        "Windlass already ignores resource updates that affect neither the sync status nor the health",
    ),
];

/// The rules for either `metadata.annotations` or `metadata.labels`.
struct Section {
    field: &'static str,
    noun: &'static str,
    implemented: &'static [Entry],
}

const SECTIONS: [Section; 2] = [
    Section { field: "annotations", noun: "annotation", implemented: ANNOTATIONS },
    Section { field: "labels", noun: "label", implemented: LABELS },
];

/// Returns the warnings about the annotations and labels of an object.
pub(super) fn check(kind: Option<Kind>, object: &Value) -> Vec<SettingWarning> {
    let mut warnings = Vec::new();
    for section in &SECTIONS {
        for (key, value) in entries(object, &["metadata", section.field]) {
            let found = section.check(key, value, kind, object).into_iter();
            warnings.extend(found.map(|warning| warning.below(&["metadata", section.field, key])));
        }
    }
    warnings
}

impl Section {
    fn check(&self, key: &str, value: &Value, kind: Option<Kind>, object: &Value) -> Vec<SettingWarning> {
        if let Some(warning) = self.ineffective_signatures(key, kind) {
            return vec![warning];
        }
        let Some((domain, name)) = key.split_once('/').filter(|(domain, _)| domain.starts_with("ar")) else {
            return Vec::new();
        };
        if is_templated(key) {
            return Vec::new();
        }
        let subject = format!("{} {}", self.noun, shorten(key));
        let known = self.implemented.iter().find(|(known, ..)| *known == name);
        let warning = match known {
            Some((_, target, values)) if domain == DOMAIN => match target.objection(kind, object) {
                Some(targets) => {
                    SettingWarning::unsupported(&[], format!("{subject} has no effect here: it applies to {targets}"))
                }
                None => return value.as_str().map(|value| values.check(&subject, value)).unwrap_or_default(),
            },
            None if domain == DOMAIN => self.unknown(&subject, name),
            Some(_) if domain == "argoproj.io" || is_misspelled_domain(domain) => {
                let warning = SettingWarning::unsupported(&[], format!("{subject} is unknown and has no effect"));
                warning.suggesting(Some(&format!("{DOMAIN}/{name}")))
            }
            _ => return Vec::new(),
        };
        vec![warning]
    }

    /// Returns a warning for a misspelt or misplaced annotation for chart signatures, which leaves charts unverified.
    fn ineffective_signatures(&self, key: &str, kind: Option<Kind>) -> Option<SettingWarning> {
        let known = chart_signatures::ANNOTATION;
        let is_effective = key == known && self.field == "annotations" && kind == Some(Kind::AppProject);
        let is_alike = || closest(key, [known, "chart-signatures"]).is_some();
        (kind.is_some() && !is_effective && is_alike()).then(|| {
            let subject = format!("{} {}", self.noun, shorten(key));
            let message = format!("{subject} has no effect: use the annotation {known} on an AppProject");
            SettingWarning::unsupported(&[], message)
        })
    }

    fn unknown(&self, subject: &str, name: &str) -> SettingWarning {
        if let Some((_, reason)) = UNNECESSARY.iter().find(|(known, _)| *known == name) {
            let message = format!("{subject} has no effect and is not needed: {reason}");
            return SettingWarning::new(WarningKind::Unnecessary, &[], message);
        }
        if let Some(other) = SECTIONS.iter().find(|other| other.implemented.iter().any(|(known, ..)| *known == name)) {
            let message = format!("{subject} has no effect: move it to metadata.{}", other.field);
            return SettingWarning::unsupported(&[], message);
        }
        let similar = closest(name, self.implemented.iter().map(|(known, ..)| *known));
        SettingWarning::unsupported(&[], format!("{subject} is not supported and has no effect"))
            .suggesting(similar.map(|name| format!("{DOMAIN}/{name}")).as_deref())
    }
}

fn is_misspelled_domain(domain: &str) -> bool {
    domain.starts_with("argocd.") || closest(domain, [DOMAIN]).is_some()
}

impl Target {
    /// Returns a description of the valid targets unless `object` is one.
    fn objection(self, kind: Option<Kind>, object: &Value) -> Option<&'static str> {
        let is_cluster =
            || kind == Some(Kind::Cluster) || manifest::label(object, SECRET_TYPE_LABEL) == Some("cluster");
        let (applies, targets) = match self {
            Self::Any => return None,
            Self::Application => (kind == Some(Kind::Application), "Applications"),
            Self::ApplicationSet => (kind == Some(Kind::ApplicationSet), "ApplicationSets"),
            Self::Cluster => (is_cluster(), "Clusters and cluster Secrets"),
            Self::ApplicationOrCluster => {
                (kind == Some(Kind::Application) || is_cluster(), "Applications, Clusters and cluster Secrets")
            }
        };
        (!applies).then_some(targets)
    }
}

impl Values {
    fn check(self, subject: &str, value: &str) -> Vec<SettingWarning> {
        if value.is_empty() || is_templated(value) {
            return Vec::new();
        }
        let problem = |value: &str, expected: &str| {
            let message = format!("{subject}: the value `{}` is not supported: use {expected}", shorten(value));
            SettingWarning::unsupported(&[], message)
        };
        let one_of = |value: &str, values: &'static [&'static str]| {
            let warning = || problem(value, &alternatives(values)).suggesting(closest(value, values.iter().copied()));
            (!values.contains(&value)).then(warning)
        };
        let items = value.split(',').map(str::trim).filter(|item| !item.is_empty());
        match self {
            Self::Any => Vec::new(),
            Self::OneOf(values) => one_of(value, values).into_iter().collect(),
            Self::ListOf(values) => {
                let unneeded = |item: &str| {
                    let is_known = item.split_once('=').is_some_and(|(name, _)| DIFF_STRATEGIES.contains(&name));
                    let message =
                        format!("{subject}: `{}` is not needed: Windlass has one way to compare", shorten(item));
                    (is_known && values == COMPARE_OPTIONS)
                        .then(|| SettingWarning::new(WarningKind::Unnecessary, &[], message))
                };
                items.filter_map(|item| unneeded(item).or_else(|| one_of(item, values))).collect()
            }
            Self::Integer => {
                value.trim().parse::<i32>().err().map(|_| problem(value, "an integer")).into_iter().collect()
            }
            Self::SyncOptions => items.filter_map(|item| sync_options::check(item, OptionScope::Resource)).collect(),
        }
    }
}
