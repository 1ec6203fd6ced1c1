//! Rules for sync options, sync waves and automated sync.

use std::collections::{BTreeMap, BTreeSet};

use windlass_decide::settings::{
    SettingWarning,
    sync_options::{self, OptionScope},
};
use windlass_model::manifest;

use crate::{
    edit,
    finding::{Finding, Findings, Rule, Severity},
    fleet::{Application, Fleet},
    repository::{File, Repository, YamlEntry},
};

static UNKNOWN_OPTION: Rule = Rule::new(
    "sync/unknown-option",
    Severity::Warning,
    "A sync option with an unknown name or value has no effect, in `syncOptions` or in the annotation `sync-options`.",
);
static DEFAULT_OPTION: Rule =
    Rule::new("sync/default-option", Severity::Info, "An entry in `syncOptions` only repeats the default.");
static PRODUCTION: Rule = Rule::new(
    "sync/production-by-itself",
    Severity::Info,
    "An Application labeled as production has automated sync enabled, so every merged commit is deployed to \
     production without approval.",
);
static CHILD_WAVES: Rule = Rule::new(
    "sync/child-waves",
    Severity::Warning,
    "Sync waves on child Applications only order their creation. Since version 1.8, Argo CD does not wait for the \
     Applications of a wave to become healthy unless argocd-cm defines a health check for them. By default, \
     Windlass waits for children that have automated sync (`windlass.waitForChildren` in argocd-cm).",
);
pub(super) static RULES: &[&Rule] = &[&UNKNOWN_OPTION, &DEFAULT_OPTION, &PRODUCTION, &CHILD_WAVES];

const WAVE: &str = "argocd.argoproj.io/sync-wave";
/// The `argocd-cm` key that defines a health check for Application resources.
const HEALTH_KEY: &str = "resource.customizations.health.argoproj.io_Application";

pub(super) fn check(repository: &Repository<'_>, fleet: &Fleet<'_>, findings: &mut Findings) {
    for application in &fleet.applications {
        options(application, findings);
        production(application, findings);
    }
    let configured = repository.of_kind("", "ConfigMap").any(|map| {
        map.name() == "argocd-cm" && map.value.get("data").is_some_and(|settings| settings.get(HEALTH_KEY).is_some())
    });
    if !configured {
        waves(fleet, findings);
    }
}

fn options(application: &Application<'_>, findings: &mut Findings) {
    let options = application.spec.sync_policy.iter().flat_map(|policy| &policy.sync_options);
    for (index, option) in options.enumerate() {
        let spot = application.at(&["spec", "syncPolicy", "syncOptions", &index.to_string()]);
        let file = application.document.file;
        if sync_options::is_default(option) {
            let message = format!("`{option}` is the default");
            let lines = spot.value.place.line..=spot.value.place.line;
            let alone = file.line(spot.value.place.line).trim_start().starts_with("- ");
            let list = application.at(&["spec", "syncPolicy", "syncOptions"]).value;
            let edits = (alone && list.items().len() > 1)
                .then(|| vec![edit::delete(&(edit::comment_start(file, *lines.start())..=*lines.end()))]);
            findings.push(Finding::new(&DEFAULT_OPTION, file, spot.place(), message).fix(
                "delete the option",
                true,
                edits,
            ));
        } else if let Some(warning) = sync_options::check(option, OptionScope::Application) {
            // This finds what a template expands to. A literal option is also found in its document, and is reported once.
            findings.push(unknown_option(&warning, file, spot));
        }
    }
}

/// Returns the finding for a sync option that has no effect. It has a fix if `spot` is the literal list entry of that option.
pub(super) fn unknown_option(warning: &SettingWarning, file: &File, spot: YamlEntry<'_>) -> Finding {
    let finding = Finding::new(&UNKNOWN_OPTION, file, spot.place(), &warning.message);
    let Some(suggestion) = &warning.suggestion else { return finding };
    let written = spot.value.text();
    let is_entry = spot.key.is_none() && written.contains('=') && !written.contains(['{', ',']);
    let edits = is_entry.then(|| vec![edit::replace(spot.value.place, suggestion.clone())]);
    finding.help(format!("did you mean `{suggestion}`?")).fix(
        format!("change the sync option to `{suggestion}`; the option then takes effect"),
        false,
        edits,
    )
}

fn production(application: &Application<'_>, findings: &mut Findings) {
    let is_production = |value: &&String| matches!(value.as_str(), "production" | "prod");
    let label = application.labels.iter().find(|(_, value)| is_production(value));
    let (Some((key, value)), Some(_)) = (label, application.spec.automated()) else { return };
    let place = application.at(&["spec", "syncPolicy", "automated"]).place();
    let title = application.title();
    let message = format!(
        "{title} has the label `{key}: {value}` and automated sync: merged commits reach production without \
             approval"
    );
    let finding = Finding::new(&PRODUCTION, application.document.file, place, message);
    let help = "to require approval, remove `automated`; to roll out in steps, use an ApplicationSet's `strategy`";
    findings.push_for(application, finding.help(help));
}

/// Reports child Applications in later sync waves, because Argo CD does not wait for the earlier waves to become
/// healthy.
fn waves(fleet: &Fleet<'_>, findings: &mut Findings) {
    for parent in &fleet.applications {
        let mut waves: BTreeMap<i64, BTreeSet<&str>> = BTreeMap::new();
        for (key, object, _) in parent.objects() {
            if key.group == "argoproj.io" && key.kind == "Application" {
                let wave = manifest::annotation(object, WAVE).and_then(|wave| wave.parse().ok()).unwrap_or_default();
                waves.entry(wave).or_default().insert(manifest::name(object));
            }
        }
        let Some((first, before)) = waves.first_key_value() else { continue };
        let later = waves.iter().skip(1).flat_map(|(wave, names)| names.iter().map(move |name| (wave, name)));
        for (wave, name) in later {
            let mut written = fleet.applications.iter().filter(|one| !one.generated && one.name.name == **name);
            let Some(child) = written.next() else { continue };
            let place = child.at(&["metadata", "annotations", WAVE]).place();
            let before = super::summarize_names(before.iter().copied());
            let message = format!(
                "in Argo CD, '{name}' (wave {wave}) starts as soon as {before} (wave {first}) exists, not when it is healthy"
            );
            let finding = Finding::new(&CHILD_WAVES, child.document.file, place, message);
            findings.push(finding.help(format!(
                "for Argo CD, add the health check `{HEALTH_KEY}` to argocd-cm; Windlass waits for \
                     child Applications without it"
            )));
        }
    }
}
