//! The keys of Argo CD's ConfigMaps that Windlass implements.

use serde_json::Value;
use windlass_formats::{json, yaml};
use windlass_hub_core::{
    app_of_apps::{
        MIRRORED_NAMES_SETTING, ROUTING_SETTING, SKIP_ARGO_CD_SETTING, TRUSTED_PROJECTS, UNTRUSTED_PROJECTS,
        WAIT_SETTING,
    },
    audit::{POLICY_CONFIG_MAP, RETENTION_SETTING},
};
use windlass_model::{
    data_kinds::{DataKinds, STATELESS_KINDS_SETTING},
    manifest,
    resource::{DELETION_BUDGET_SETTING, SETTINGS_CONFIG_MAP, UNDELETE_HOLD_SETTING},
};

use super::{BOOLEANS, GO_BOOLEANS, SettingWarning, WarningKind, alternatives, closest, entries, ignored, shorten};
use crate::{
    agents::rules::terminal,
    projects::{GLOBAL_PROJECTS, GlobalProjects},
    settings::{
        parameters::{self, PARAMETERS_CONFIG_MAP},
        quotas::{QUOTAS_SETTING, Quotas},
        secret_mirror::{MIRROR_SETTING, MirrorSource},
        sub_path::{self, SubPath},
    },
};

const SELF_SERVICE_KEY: &str = "notificationscontroller.selfservice.enabled";
/// The other keys of `argocd-cmd-params-cm` that have an effect, each with its valid values and its effect. Without a list of values,
/// every value is valid.
const PARAMETERS: [(&str, &[&str], &str); 7] = [
    (
        parameters::APPLICATION_NAMESPACES,
        &[],
        "Applications outside these namespaces and the control namespace are not updated",
    ),
    (
        parameters::SET_NAMESPACES,
        &[],
        "ApplicationSets outside these namespaces and the control namespace change no Application",
    ),
    (
        parameters::POLICY,
        &["sync", "create-only", "create-update", "create-delete"],
        "it limits the changes of every ApplicationSet",
    ),
    (parameters::POLICY_OVERRIDE, BOOLEANS, "it decides whether the applicationsSync of an ApplicationSet applies"),
    (parameters::PRESERVED_ANNOTATIONS, &[], "ApplicationSets keep these annotations on their Applications"),
    (parameters::PRESERVED_LABELS, &[], "ApplicationSets keep these labels on their Applications"),
    (parameters::SYNC_TIMEOUT, &[], "syncs that take longer are terminated"),
];
const OIDC_KEY: &str = "oidc.config";

/// The fixed keys of `argocd-cm`, each with the values that have an effect. An empty list means that the reader checks the value.
pub(super) const KEYS: &[(&str, &[&str])] = &[
    ("additionalUrls", &[]),
    ("admin.enabled", &[]),
    ("application.instanceLabelKey", &[]),
    ("application.links", &[]),
    ("application.resourceTrackingMethod", &["annotation", "label", "annotation+label"]),
    ("application.sync.impersonation.enabled", BOOLEANS),
    ("application.sync.requireOverridePrivilegeForRevisionSync", BOOLEANS),
    (terminal::ENABLED_SETTING, BOOLEANS),
    (terminal::SHELLS_SETTING, &[]),
    (GLOBAL_PROJECTS, &[]),
    ("kustomize.buildOptions", &[]),
    (OIDC_KEY, &[]),
    ("passwordPattern", &[]),
    ("project.links", &[]),
    ("resource.customizations", &[]),
    ("resource.exclusions", &[]),
    ("resource.inclusions", &[]),
    ("resource.links", &[]),
    ("resource.sensitive.mask.annotations", &[]),
    ("server.rbac.disableApplicationFineGrainedRBACInheritance", BOOLEANS),
    ("server.rbac.rollback.enforce.enable", BOOLEANS),
    ("statusbadge.enabled", BOOLEANS),
    ("ui.bannercontent", &[]),
    ("ui.bannerpermanent", BOOLEANS),
    ("ui.bannerposition", &["top", "bottom", "both"]),
    ("ui.bannerurl", &[]),
    ("url", &[]),
    (super::ANONYMOUS_SETTING, BOOLEANS),
    ("users.session.duration", &[]),
    (super::CASCADE_SETTING, BOOLEANS),
    (DELETION_BUDGET_SETTING, &[]),
    (windlass_model::helm_release::LIFECYCLE_SETTING, BOOLEANS),
    (MIRROR_SETTING, &[]),
    (MIRRORED_NAMES_SETTING, &[]),
    (crate::planner::cluster_secrets::OBSERVE_NEW_CLUSTERS_SETTING, BOOLEANS),
    (QUOTAS_SETTING, &[]),
    (RETENTION_SETTING, &[]),
    (ROUTING_SETTING, &["references", "prefix"]),
    (SKIP_ARGO_CD_SETTING, BOOLEANS),
    (STATELESS_KINDS_SETTING, &[]),
    (TRUSTED_PROJECTS, &[]),
    (UNDELETE_HOLD_SETTING, &[]),
    (UNTRUSTED_PROJECTS, &[]),
    (WAIT_SETTING, &["all", "automated", "none"]),
];
/// The implemented prefixes of the keys that end in `.GROUP_KIND`.
const CUSTOMIZATIONS: [&str; 4] = [
    "resource.customizations.health",
    "resource.customizations.actions",
    "resource.customizations.ignoreDifferences",
    "resource.customizations.knownTypeFields",
];
const OIDC_FIELDS: [&str; 15] = [
    "allowedAudiences",
    "azure",
    "cliClientID",
    "clientID",
    "clientSecret",
    "domainHint",
    "enablePKCEAuthentication",
    "enableUserInfoGroups",
    "issuer",
    "logoutURL",
    "name",
    "requestedIDTokenClaims",
    "requestedScopes",
    "rootCA",
    "userInfoPath",
];

/// Returns whether the hub reads a ConfigMap of this name from the control namespace.
pub(super) fn is_read(name: &str) -> bool {
    [SETTINGS_CONFIG_MAP, POLICY_CONFIG_MAP, PARAMETERS_CONFIG_MAP].contains(&name)
}

/// Returns the warnings about the keys of a ConfigMap. The access policy checks `argocd-rbac-cm` itself.
pub(super) fn check(config_map: &Value) -> Vec<SettingWarning> {
    let name = manifest::name(config_map);
    if ![SETTINGS_CONFIG_MAP, PARAMETERS_CONFIG_MAP].contains(&name) {
        return Vec::new();
    }
    let mut warnings = Vec::new();
    for (key, value) in entries(config_map, &["data"]) {
        let found = if name == SETTINGS_CONFIG_MAP {
            check_setting(key, value.as_str().unwrap_or_default())
        } else if key == SELF_SERVICE_KEY {
            let is_valid = value.as_str().is_some_and(|value| GO_BOOLEANS.contains(&value.trim()));
            let message = || format!("{name}: key {key} has no effect: the value must be {}", alternatives(BOOLEANS));
            (!is_valid).then(|| SettingWarning::unsupported(&[], message())).into_iter().collect()
        } else if sub_path::KEYS.contains(&key.as_str()) {
            let error = SubPath::parse(value.as_str().unwrap_or_default()).err();
            let message = error.map(|error| format!("{name}: key {key} has no effect: {error}"));
            message.map(|message| SettingWarning::unsupported(&[], message)).into_iter().collect()
        } else if let Some((_, values, _)) = PARAMETERS.iter().find(|(known, ..)| *known == key.as_str()) {
            check_parameter(key, values, value.as_str().unwrap_or_default().trim()).into_iter().collect()
        } else {
            vec![ignored_parameter(key, value.as_str().unwrap_or("true"))]
        };
        warnings.extend(found.into_iter().map(|warning| warning.below(&["data", key])));
    }
    warnings.extend(entries(config_map, &["binaryData"]).map(|(key, _)| {
        let message = format!("{name}: key {} has no effect in binaryData: only data is read", shorten(key));
        SettingWarning::unsupported(&["binaryData", key], message)
    }));
    warnings
}

/// Returns a message for each key of a ConfigMap that Windlass versions before state version 7 stored without effect.
#[must_use]
pub fn newly_effective(config_map: &Value) -> Vec<String> {
    let name = if manifest::kind(config_map) == "ConfigMap" { manifest::name(config_map) } else { "" };
    let keys = match name {
        PARAMETERS_CONFIG_MAP => PARAMETERS.iter().map(|(key, _, effect)| (*key, *effect)).collect(),
        SETTINGS_CONFIG_MAP => {
            vec![(GLOBAL_PROJECTS, "the selected projects inherit the rules of the global projects")]
        }
        _ => Vec::new(),
    };
    let present = keys.into_iter().filter(|&(key, _)| json::at(config_map, &["data", key]).is_some());
    // Argo CD's Helm chart writes out the timeout 0.
    let has_timeout = parameters::Parameters::parse("", config_map).sync_timeout.is_some();
    let present = present.filter(|(key, _)| has_timeout || *key != parameters::SYNC_TIMEOUT);
    present.map(|(key, effect)| format!("key {key} takes effect: {effect}")).collect()
}

fn check_parameter(key: &str, values: &[&str], value: &str) -> Option<SettingWarning> {
    if key == parameters::SYNC_TIMEOUT && !value.is_empty() && parameters::parse_timeout(value).is_none() {
        let message =
            format!("{PARAMETERS_CONFIG_MAP}: key {key} has no effect: the value must be a number of seconds");
        return Some(SettingWarning::unsupported(&[], message));
    }
    let is_policy = key == parameters::POLICY;
    let is_listed =
        values.iter().any(|valid| if is_policy { *valid == value } else { valid.eq_ignore_ascii_case(value) });
    if values.is_empty() || value.is_empty() || is_listed {
        return None;
    }
    let result = if is_policy { "is treated as create-only" } else { "has no effect" };
    let message = format!("{PARAMETERS_CONFIG_MAP}: key {key} {result}: the value must be {}", alternatives(values));
    Some(SettingWarning::unsupported(&[], message))
}

fn ignored_parameter(key: &str, value: &str) -> SettingWarning {
    let is_misplaced = KEYS.iter().any(|(known, _)| *known == key);
    let category =
        if is_misplaced { (WarningKind::Unsupported, "move it to argocd-cm") } else { ignored::parameter(key, value) };
    ignored_key(&format!("{PARAMETERS_CONFIG_MAP}: key {}", shorten(key)), category)
}

fn ignored_key(subject: &str, (kind, advice): (WarningKind, &str)) -> SettingWarning {
    let problem = match kind {
        WarningKind::Unnecessary => "has no effect and is not needed",
        WarningKind::Unsupported | WarningKind::Replaced | WarningKind::SyncOption => {
            "is not supported and has no effect"
        }
    };
    let colon = if advice.is_empty() { "" } else { ": " };
    SettingWarning::new(kind, &[], format!("{subject} {problem}{colon}{advice}"))
}

fn check_setting(key: &str, value: &str) -> Vec<SettingWarning> {
    let subject = format!("{SETTINGS_CONFIG_MAP}: key {}", shorten(key));
    if key == OIDC_KEY {
        return check_oidc(&subject, value);
    }
    if key == MIRROR_SETTING && !value.trim().is_empty() && MirrorSource::parse(value).is_none() {
        let message = format!("{subject} has no effect: the value must be CLUSTER/NAMESPACE");
        return vec![SettingWarning::unsupported(&[], message)];
    }
    if key == QUOTAS_SETTING && Quotas::parse(value).is_none() {
        let message = format!(
            "{subject} has no effect: each project must have whole numbers for applications, clusters or storedBytes"
        );
        return vec![SettingWarning::unsupported(&[], message)];
    }
    if key == STATELESS_KINDS_SETTING
        && let Err(error) = DataKinds::parse(value)
    {
        let message = format!("{subject} is invalid, so all custom kinds count as data: {error}");
        return vec![SettingWarning::unsupported(&[], message)];
    }
    if key == GLOBAL_PROJECTS && GlobalProjects::parse(value).is_none() {
        let message = format!("{subject} has no effect: the value must be a list of projectName and labelSelector");
        return vec![SettingWarning::unsupported(&[], message)];
    }
    if let Some((_, values)) = KEYS.iter().find(|(known, _)| *known == key) {
        let is_valid = values.is_empty() || value.trim().is_empty() || values.contains(&value.trim());
        let message = || format!("{subject} has no effect: the value must be {}", alternatives(values));
        return (!is_valid).then(|| SettingWarning::unsupported(&[], message())).into_iter().collect();
    }
    let is_customization = |prefix: &&str| {
        let kind = key.strip_prefix(*prefix).and_then(|rest| rest.strip_prefix('.'));
        kind.is_some_and(|kind| !kind.is_empty() && kind.matches('_').count() <= 1)
    };
    if is_account_key(key) || CUSTOMIZATIONS.iter().any(is_customization) {
        return Vec::new();
    }
    let (kind, advice) = ignored::setting(key, value);
    let similar = similar_key(key).filter(|_| kind == WarningKind::Unsupported);
    vec![ignored_key(&subject, (kind, if similar.is_some() { "" } else { advice })).suggesting(similar.as_deref())]
}

/// Returns whether a key is `accounts.NAME` or `accounts.NAME.enabled`. The key for `admin` is `admin.enabled`.
fn is_account_key(key: &str) -> bool {
    let name = key.strip_prefix("accounts.").map(|rest| rest.strip_suffix(".enabled").unwrap_or(rest));
    name.is_some_and(|name| !name.is_empty() && !name.contains(['.', ':']) && name != "admin")
}

fn similar_key(key: &str) -> Option<String> {
    // Only the fixed part of a key is compared, without the kind or the account name.
    let with_prefix = |segments: usize, prefixes: &[&str]| {
        let (end, _) = key.match_indices('.').nth(segments - 1)?;
        let (prefix, rest) = key.split_at_checked(end)?;
        closest(prefix, prefixes.iter().copied()).filter(|known| *known != prefix).map(|known| format!("{known}{rest}"))
    };
    let fixed = closest(key, KEYS.iter().map(|(known, _)| *known)).map(str::to_owned);
    fixed.or_else(|| with_prefix(3, &CUSTOMIZATIONS)).or_else(|| with_prefix(1, &["accounts"])).map(|key| shorten(&key))
}

fn check_oidc(subject: &str, text: &str) -> Vec<SettingWarning> {
    let config = yaml::value(text).unwrap_or_default();
    // `clientSecret:VALUE` without a space is read as one key, so only plain names are quoted.
    let is_name = |field: &str| field.chars().all(|character| character.is_ascii_alphabetic());
    let unknown = entries(&config, &[]).filter(|(field, _)| !OIDC_FIELDS.contains(&field.as_str()));
    let warnings = unknown.map(|(field, _)| {
        let name = if is_name(field) { format!("the field {}", shorten(field)) } else { "a field".to_owned() };
        SettingWarning::unsupported(&[], format!("{subject}: {name} is not supported and has no effect"))
            .suggesting(closest(field, OIDC_FIELDS))
    });
    warnings.collect()
}
