//! The rule for Argo CD settings that Windlass does not implement. It uses the same lists as the hub's API.

use std::collections::BTreeSet;

use windlass_decide::settings::{self, SettingWarning, WarningKind};
use windlass_model::manifest;

use super::sync;
use crate::{
    finding::{Finding, Findings, Rule, Severity},
    fleet::Fleet,
    repository::{File, Repository, YamlEntry},
};

static UNSUPPORTED: Rule = Rule::new(
    "settings/unsupported",
    Severity::Warning,
    "Windlass accepts the setting, but it has no effect: a key of argocd-cm or argocd-cmd-params-cm, a field of a repository or \
     cluster Secret, or an argocd.argoproj.io annotation or label that is misspelled or not implemented.",
);
pub(super) static RULES: &[&Rule] = &[&UNSUPPORTED];

pub(super) fn check(repository: &Repository<'_>, fleet: &Fleet<'_>, findings: &mut Findings) {
    let mut reported = BTreeSet::new();
    for document in repository.documents() {
        for warning in settings::check(settings::kind_of(document.value), document.value) {
            let path: Vec<&str> = warning.path.iter().map(String::as_str).collect();
            findings.push(finding(&warning, document.file, document.at(&path)));
            reported.insert(warning.message);
        }
    }
    // Charts, patches and generators produce settings that appear in no document.
    for application in &fleet.applications {
        for (_, object, source) in application.objects() {
            let warnings = settings::check(settings::kind_of(object), object).into_iter();
            for mut warning in warnings.filter(|warning| !reported.contains(&warning.message)) {
                let (kind, name) = (manifest::kind(object), manifest::name(object));
                warning.message = format!("{} renders {kind} {name}: {}", application.title(), warning.message);
                let spot = application.at_source(source, &[]);
                findings.push_for(application, finding(&warning, application.document.file, spot));
            }
        }
    }
}

fn finding(warning: &SettingWarning, file: &File, spot: YamlEntry<'_>) -> Finding {
    let severity = match warning.kind {
        WarningKind::SyncOption => return sync::unknown_option(warning, file, spot),
        WarningKind::Unsupported | WarningKind::Replaced => Severity::Warning,
        WarningKind::Unnecessary => Severity::Info,
    };
    let help = warning.suggestion.as_ref().map(|suggestion| format!("did you mean `{suggestion}`?"));
    Finding::new(&UNSUPPORTED, file, spot.place(), &warning.message).severity(severity).help(help.unwrap_or_default())
}
