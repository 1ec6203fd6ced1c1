//! The keys of `argocd-cm` and `argocd-cmd-params-cm` that Windlass ignores: how much each matters, and what to do instead.
//!
//! A key that no table lists is unsupported, and gets no advice. Advice that may be about another setting is worse than none.

use windlass_formats::glob::{self, Dialect};

use super::WarningKind::{self, Replaced, Unnecessary, Unsupported};

/// Patterns of keys, their category, and the advice or the reason.
type Group = (&'static [&'static str], WarningKind, &'static str);

const ACCOUNT_KEYS: &str = "the supported keys are accounts.NAME, accounts.NAME.enabled and admin.enabled";

/// The first group that matches applies.
const SETTINGS: &[Group] = &[
    (&["resource.customizations.ignoreResourceUpdates.*", "resource.ignoreResourceUpdatesEnabled"], Unnecessary, ""),
    (&["timeout.hard.reconciliation", "server.maxPodLogsToRender", "resource.*EventLabelKeys"], Unnecessary, ""),
    (&["server.rbac.log.enforce.enable"], Replaced, "reading logs always needs the permission `logs, get`"),
    (&["timeout.reconciliation"], Replaced, "set git.poll_seconds in the hub's configuration file"),
    (&["timeout.reconciliation.jitter"], Replaced, "set git.jitter_seconds in the hub's configuration file"),
    (&["accounts.*", "admin.*"], Unsupported, ACCOUNT_KEYS),
    (&["dex.config"], Replaced, "pass it to the hub's Helm chart as the value dex.config, or use oidc.config"),
    (&["repositories", "helm.repositories"], Unsupported, "register each repository with `windlass repo add`"),
    (&["repository.credentials"], Unsupported, "register each credential template with `windlass repocreds add`"),
    (&["help.*", "ui.cssurl"], Unnecessary, "it changes only Argo CD's web UI"),
];

/// The first group that matches applies.
const PARAMETERS: &[Group] = &[
    (&["*.log.*", "log.*", "*.debug"], Unnecessary, "hubs and agents have their own log settings"),
    (&["redis.*", "*.cache.*"], Unnecessary, "Windlass has neither Redis nor Argo CD's caches"),
    (
        &["repo.server", "commit.server", "*.repo.server.*", "commitserver.*", "dexserver.*", "server.dex.server*"],
        Unnecessary,
        "it connects Argo CD's own components",
    ),
    (
        &["reposerver.tls.*", "reposerver.disable.tls", "*.listen.address", "*.enable.leader.election"],
        Unnecessary,
        "it connects Argo CD's own components",
    ),
    (
        &[
            "*.processors",
            "*.parallelism.limit",
            "*.concurrent.reconciliations.max",
            "*.k8sclient.*",
            "*.k8s.*",
            "controller.grpc.*",
            "*.profile.enabled",
            "controller.sharding.*",
            "controller.self.heal.*",
            "controller.resource.health.persist",
            "controller.repo.error.grace.period.seconds",
            "controller.ignore.normalizer.jq.timeout",
            "applicationsetcontroller.status.max.resources.count",
            "applicationsetcontroller.enable.github.api.metrics",
            "reposerver.*.size",
            "reposerver.git.request.timeout",
            "reposerver.enable.builtin.git.config",
            "reposerver.plugin.use.manifest.generate.paths",
            "server.enable.gzip",
            "server.staticassets",
            "otlp.*",
        ],
        Unnecessary,
        "it tunes Argo CD's own processes",
    ),
    (&["controller.diff.server.side"], Unnecessary, "agents use server-side diff whenever it is needed"),
    (&["applicationsetcontroller.enable.progressive.syncs"], Unnecessary, "RollingSync is always enabled"),
    (&["server.insecure"], Replaced, "to serve the API without TLS, set listen_http in the hub's configuration file"),
    (
        &["applicationsetcontroller.allowed.scm.providers"],
        Replaced,
        "set providers.allowed in the hub's configuration file",
    ),
    (
        &["applicationsetcontroller.enable.tokenref.strict.mode"],
        Replaced,
        "set providers.labelled_secrets_only in the hub's configuration file",
    ),
    (&["reposerver.plugin.tar.exclusions"], Replaced, "set plugins.exclude in the hub's configuration file"),
    (&["hydrator.enabled"], Unsupported, "Windlass has no source hydrator"),
    (&["server.disable.auth"], Unsupported, "the hub always requires authentication"),
];

/// Argo CD's defaults, which its Helm chart writes out. A key with such a value requests nothing.
const DEFAULTS: &[(&str, &str)] = &[
    ("applicationsetcontroller.dryrun", "false"),
    ("applicationsetcontroller.enable.git.submodule", "true"),
    ("applicationsetcontroller.enable.new.git.file.globbing", "false"),
    ("applicationsetcontroller.enable.scm.providers", "true"),
    ("applicationsetcontroller.enable.tokenref.strict.mode", "false"),
    ("cluster.inClusterEnabled", "true"),
    ("ga.anonymizeusers", "false"),
    ("helm.enable", "true"),
    ("hydrator.enabled", "false"),
    ("jsonnet.enable", "true"),
    ("kustomize.enable", "true"),
    ("oidc.tls.insecure.skip.verify", "false"),
    ("reposerver.allow.oob.symlinks", "false"),
    ("reposerver.enable.git.submodule", "true"),
    ("reposerver.include.hidden.directories", "false"),
    ("server.api.content.types", "application/json"),
    ("server.disable.auth", "false"),
    ("server.enable.proxy.extension", "false"),
    ("server.insecure", "false"),
    ("server.rbac.log.enforce.enable", "true"),
    ("server.sync.replace.allowed", "true"),
    ("server.tls.maxversion", "1.3"),
    ("server.tls.minversion", "1.2"),
    ("server.x.frame.options", "sameorigin"),
    ("timeout.reconciliation", "120s"),
    ("timeout.reconciliation", "180s"),
    ("timeout.reconciliation.jitter", "60s"),
];

/// Returns the category of an ignored key of `argocd-cm`, and its advice, which may be empty.
pub(super) fn setting(key: &str, value: &str) -> (WarningKind, &'static str) {
    // A misspelled key of an account is reported whatever its value is.
    let is_empty = value.trim().is_empty() && !key.starts_with("accounts.");
    if is_empty { (Unnecessary, "the value is empty") } else { classify(SETTINGS, key, value) }
}

/// Returns the category of an ignored key of `argocd-cmd-params-cm`, and its advice, which may be empty.
pub(super) fn parameter(key: &str, value: &str) -> (WarningKind, &'static str) {
    if value.trim().is_empty() { (Unnecessary, "the value is empty") } else { classify(PARAMETERS, key, value) }
}

fn classify(groups: &[Group], key: &str, value: &str) -> (WarningKind, &'static str) {
    if DEFAULTS.iter().any(|(known, default)| *known == key && *default == value.trim()) {
        return (Unnecessary, "the value is Argo CD's default");
    }
    let has_key = |patterns: &[&str]| patterns.iter().any(|pattern| glob::matches(pattern, key, Dialect::Text));
    groups
        .iter()
        .find(|(patterns, ..)| has_key(patterns))
        .map_or((Unsupported, ""), |(_, kind, advice)| (*kind, *advice))
}
