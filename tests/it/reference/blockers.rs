//! Generates the blockers reference from the table of reasons and from the rules of `may_delete`.

use windlass_engine::may_delete::{DeleteAction, RULES, Rule};
use windlass_model::status::blocker::{Ending, Guard, RELEASE_RULES, Reason, ReleaseAction};

use super::table;

const INTRODUCTION: &str = r#"# Blockers

A blocker is a reason why an Application lacks a change. `windlass app explain` prints all of them, each with its next step:

```sh
windlass app explain shop
windlass app list --waiting
```

`app get`, `app wait` and the web UI show the same list. The API has it in the Application's `status.blockers`:

```yaml
- reason: BrokenReceiver
  message: No resource is pruned for up to an hour, because ...
  object: {kind: Application, namespace: argocd, name: blog}
  resources: [{group: "", kind: Service, namespace: shop, name: search}]
  since: "2027-01-04T09:12:40Z"
  ends: AtTime
  until: "2027-01-04T10:12:40Z"
  remedy:
    message: fix the Application or ApplicationSet that the message names, or restore the resources in Git
  override:
    command: windlass app sync argocd/shop --prune --approve-prune
    risk: deletes resources that may have moved to another Application, with any data in them
  command: windlass app sync argocd/shop --prune --approve-prune
```

| field | meaning |
|---|---|
| `error` | `true` if something has failed. Otherwise, the wait is intended. |
| `object` | The cause, if it is an object of the hub. If you may not read that object, its name is hidden everywhere in the list. |
| `resources` | The first 20 resources whose prune waits. |
| `since` | The start of the wait, if it is recorded. For the agent's blockers, it is at the earliest the agent's start. |
| `ends` | `Automatically` when the cause ends, `AtTime` at `until` at the latest, or `Manually`. |
| `remedy` | The next step: a `message` to follow, a `command` to run, or both in that order. Every blocker has one. |
| `override` | A `command` that defeats the safeguard, and its `risk`. |
| `remedy.action`, `override.action` | The command as data, for clients other than the CLI, such as `{type: Decide, rollout: {namespace: argocd, name: shop-7}, decision: approve}`. Only some commands have one. |
| `command` | For scripts: a command that ends the wait, if there is one. It may override a safeguard. |

A remedy never defeats a safeguard, including that of another blocker. For example, `app sync --prune` is the remedy for `PruneDisabled`. While
a newer commit waits for an approval, it is the override, because it would also deploy that commit.

An Application can be Synced while its own spec is behind Git, for example until you sync its parent. It then has the blocker `OwnerPending`
or `RemovedFromGit`. If the parent or the ApplicationSet fails, the hub cannot tell whether the spec has changed, and the blocker is
`OwnerFailing`. `app wait` keeps waiting for all three. To ignore them, run `app wait --health --operation`."#;

pub(super) fn blocks() -> Vec<String> {
    let (prunes, others): (Vec<Reason>, Vec<Reason>) = Reason::ALL.iter().partition(|it| it.stops_only_prunes());
    let reasons = |all: Vec<Reason>| table(["reason", "meaning", "ends", "condition"], all.into_iter().map(reason_row));
    vec![
        INTRODUCTION.to_owned(),
        "## Syncs".to_owned(),
        reasons(others),
        "A guard stops only some actions. `windlass app explain` lists them for the blocker with the same name:".to_owned(),
        table(["guard", "stops"], RELEASE_RULES.iter().map(release_row)),
        "`UndeletePeriod` applies while a deleted Application can be restored. `Undecryptable` applies if the agent cannot decrypt the \
         released revision. A delayed prune happens after its sync has finished. A site request is `windlass-agent sync` or the \
         confirmation of a prune at an air-gapped site. A newer revision supersedes a running sync by ending it early."
            .to_owned(),
        "A user with `override` can still sync a frozen Application, and `app sync --override` passes `Dependency` and `Quarantined`. A \
         sync window with `manualSync: true` stops no request of a user."
            .to_owned(),
        "## Prunes".to_owned(),
        "These blockers keep single resources. [The sync finishes without them](pruning.md#prunes-that-wait).".to_owned(),
        reasons(prunes),
        "Some of them also stop other deletions, and some have an override. An approval covers data only if you name it with `--resource`."
            .to_owned(),
        table(["reason", "also stops", "override"], RULES.iter().map(rule_row)),
    ]
}

fn reason_row(reason: Reason) -> [String; 4] {
    let ends = match reason.ending() {
        _ if reason.is_error() => "after a fix",
        Ending::Manually => "manually",
        Ending::Automatically | Ending::AtTime => "automatically",
    };
    let condition = reason.condition().map(|kind| format!("`{kind}`")).unwrap_or_default();
    [format!("`{}`", reason.as_str()), reason.summary().to_owned(), ends.to_owned(), condition]
}

fn rule_row(rule: &Rule) -> [String; 3] {
    let actions = rule.also_stops.iter().filter_map(|action| match action {
        DeleteAction::Undo => Some("rollbacks"),
        DeleteAction::Cascade => Some("the Application's deletion"),
        DeleteAction::Recreate => Some("recreations"),
        DeleteAction::Prune | DeleteAction::Rescue | DeleteAction::Explicit => None,
    });
    let command = rule.overridden_by.command(&"NAME", &[]).map(|command| format!("`{command}`"));
    [format!("`{}`", rule.reason.as_str()), Vec::from_iter(actions).join(", "), command.unwrap_or_default()]
}

fn release_row((guard, actions): &(Guard, &[ReleaseAction])) -> [String; 2] {
    [format!("`{}`", guard.as_str()), Vec::from_iter(actions.iter().map(|action| action.as_str())).join(", ")]
}
