//! Generates the blockers reference from the table of reasons and from the rules of `may_delete`.

use std::collections::{BTreeMap, BTreeSet};

use windlass_engine::may_delete::{DeleteAction, RULES, Rule};
use windlass_model::status::{
    PruneSkipReason,
    blocker::{Ending, Guard, Reason},
};

use super::table;

const INTRODUCTION: &str = r"# Blockers

A blocker is a reason why an Application lacks a change. `windlass app explain` prints all of them, each with its next step:

```sh
windlass app explain shop
windlass app list --waiting
```

`app get`, `app wait` and the web UI show the same list. The API has it in the Application's
[`status.blockers`](../../../.github/CLIENT-ROUTES.md#blockers).

A remedy never defeats a safeguard, including that of another blocker. For example, `app sync --prune` is the remedy for `PruneDisabled`. While
a newer commit waits for an approval, it is the override, because it would also deploy that commit.

An Application can be Synced while its own spec is behind Git, for example until you sync its parent. It then has the blocker `OwnerPending`
or `RemovedFromGit`. If the parent or the ApplicationSet fails, the hub cannot tell whether the spec has changed, and the blocker is
`OwnerFailing`. `app wait` keeps waiting for all three. To ignore them, run `app wait --health --operation`.";

const FOR_SCRIPTS: &str = r"Many blockers also appear in `status.conditions`, which Argo CD's clients, metrics and `app list --condition` use. A resource with the status
`PruneSkipped` in `status.operationState.syncResult` has a `skipReason`. Only `status.blockers` lists every wait.";

const SCRIPT_NOTES: &str = r"- The message of `DeletionError` or `DeletionPending` can begin with `AgentUnreachable`, `AwaitingReport` (air-gapped) or `HeldForUndelete`.
- The skip reason `Postponed` marks a parent's prune that waits for a rollout. It becomes `Cancelled` if the prune no longer applies.";

const SAME_NAME: &str = "the same name";

pub(super) fn blocks() -> Vec<String> {
    let (prunes, others): (Vec<Reason>, Vec<Reason>) = Reason::ALL.iter().partition(|it| it.stops_only_prunes());
    let reasons = |all: Vec<Reason>| table(["reason", "meaning", "ends"], all.into_iter().map(reason_row));
    vec![
        INTRODUCTION.to_owned(),
        "## Syncs".to_owned(),
        reasons(others),
        "These blockers stop only some actions:".to_owned(),
        table(["reason", "stops"], BTreeSet::from_iter(Guard::ALL).into_iter().map(release_row)),
        "Two rows are states, not blockers: `UndeletePeriod` while a deleted Application can be restored, and `Undecryptable` if the agent cannot decrypt the \
         revision. A delayed prune happens after its sync has finished. A site request is `windlass-agent sync` or the \
         confirmation of a prune at an air-gapped site. A newer revision supersedes a running sync by ending it early."
            .to_owned(),
        "A user with `override` can still sync a frozen Application, and `app sync --override` passes `Dependency` and `Quarantined`. A \
         sync window with `manualSync: true` stops no request of a user. Under `DataSwap`, self-heal continues at the previous revision, \
         unless the namespace has changed."
            .to_owned(),
        "## Prunes".to_owned(),
        "These blockers keep single resources. The other resources are synced.".to_owned(),
        reasons(prunes),
        "Some of them also stop other deletions, and some have an override. An approval covers data only if you name it with `--resource`. \
         `Frozen` does not stop the prunes of a rollback that you request during the freeze."
            .to_owned(),
        table(["reason", "also stops", "override"], RULES.iter().map(rule_row)),
        "## Names for scripts".to_owned(),
        FOR_SCRIPTS.to_owned(),
        table(["name", "field", "blockers"], script_rows().into_iter()),
        SCRIPT_NOTES.to_owned(),
    ]
}

fn reason_row(reason: Reason) -> [String; 3] {
    let ends = match reason.ending() {
        _ if reason.is_error() => "after a fix",
        Ending::Manually => "manually",
        Ending::Automatically | Ending::AtTime => "automatically",
    };
    let name = match guide(reason) {
        Some(page) => format!("[`{}`]({page})", reason.as_str()),
        None => format!("`{}`", reason.as_str()),
    };
    [name, reason.summary().to_owned(), ends.to_owned()]
}

/// Returns the part of the manual that explains a blocker, relative to `deploy/docs/reference`.
fn guide(reason: Reason) -> Option<&'static str> {
    let page = match reason {
        Reason::ComparisonFailed => "../how-to/troubleshoot.md#the-status-is-unknown",
        Reason::UnverifiedSignature => "../how-to/verify-signatures.md#when-verification-fails",
        Reason::InvalidDependency | Reason::Dependency => "../how-to/order-applications.md",
        Reason::Quarantined => "rollouts.md#quarantine",
        Reason::Aborted => "rollouts.md#pause-and-abort",
        Reason::Hotfix => "../how-to/manage-rollouts.md#deploy-a-hotfix",
        Reason::RolledBackAtSite => "../how-to/edge-sites.md#undo-changes-that-cut-a-cluster-off",
        Reason::Held => "../how-to/backup-and-restore.md#review-and-resume",
        Reason::Frozen => "../how-to/freeze.md",
        Reason::ObserveMode => "../how-to/migrate-from-argo-cd.md#observe-mode",
        Reason::AgentPending => "../how-to/add-clusters.md",
        Reason::AgentTooOld => "../how-to/upgrade.md#older-agents",
        Reason::Throttled => "limits.md#shares-of-projects",
        Reason::RenderingChanged => "../how-to/upgrade.md#applications-that-render-differently",
        Reason::UnappliedEdits => "../CHANGELOG.md#deploy-edits-that-never-arrived",
        Reason::DeletionBlocked => "sync.md#deleting-an-application",
        Reason::DeletionPending => "rollouts.md#deleted-applications",
        Reason::GeneratedValue => "../how-to/helm.md#keep-a-live-password",
        Reason::DataSwap | Reason::LargePrune | Reason::DeletionNotSent => "../how-to/deletion-safeguard.md",
        Reason::UnknownReceiver | Reason::BrokenReceiver => {
            "../how-to/deletion-safeguard.md#moves-to-a-broken-application"
        }
        _ => return None,
    };
    Some(page)
}

/// Returns the rows for the condition types and skip reasons that mirror blockers.
fn script_rows() -> Vec<[String; 3]> {
    let skip_reason = |reason: Reason| Some(reason.skip_reason()).filter(|it| *it != PruneSkipReason::Blocked);
    let mut rows = column_rows("condition", |reason| reason.condition().map(str::to_owned));
    rows.extend(column_rows("`skipReason`", |reason| skip_reason(reason).map(|it| format!("{it:?}"))));
    rows.push(["`Blocked`", "`skipReason`", "any other"].map(str::to_owned));
    rows
}

/// Returns one row for each name in a column of the table of reasons. The names that equal their reason share a row.
fn column_rows(field: &str, column: impl Fn(Reason) -> Option<String>) -> Vec<[String; 3]> {
    let mut reasons: BTreeMap<String, Vec<String>> = BTreeMap::new();
    for reason in Reason::ALL {
        if let Some(name) = column(*reason) {
            reasons.entry(format!("`{name}`")).or_default().push(format!("`{}`", reason.as_str()));
        }
    }
    let (same, others): (Vec<_>, Vec<_>) = reasons.into_iter().partition(|(name, all)| all.concat() == *name);
    let same: Vec<String> = same.into_iter().map(|(name, _)| name).collect();
    let mut rows = vec![[same.join(", "), field.to_owned(), SAME_NAME.to_owned()]];
    rows.extend(others.into_iter().map(|(name, all)| [name, field.to_owned(), all.join(", ")]));
    rows
}

fn rule_row(rule: &Rule) -> [String; 3] {
    let actions = rule.also_stops.iter().filter_map(|action| match action {
        DeleteAction::Undo => Some("rollbacks"),
        DeleteAction::Cascade => Some("the Application's deletion"),
        DeleteAction::Recreate => Some("recreations"),
        DeleteAction::Prune | DeleteAction::Rescue | DeleteAction::Hook | DeleteAction::Explicit => None,
    });
    let command = rule.overridden_by.command(&"NAME", &[]).map(|command| format!("`{command}`"));
    [format!("`{}`", rule.reason.as_str()), Vec::from_iter(actions).join(", "), command.unwrap_or_default()]
}

fn release_row(guard: &Guard) -> [String; 2] {
    let actions = guard.stopped_actions();
    [format!("`{}`", guard.as_str()), Vec::from_iter(actions.iter().map(|action| action.as_str())).join(", ")]
}
