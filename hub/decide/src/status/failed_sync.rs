//! Corrects the advice for an Application whose sync has failed, because the same sync would fail again.

use windlass_formats::command;
use windlass_hub_core::State;
use windlass_model::{
    data_kinds::{DataKinds, is_container},
    ids::NamespacedName,
    manifest::ResourceKey,
    older_peers,
    status::{
        OperationPhase,
        blocker::{Blocker, Reason},
    },
};
use windlass_protocol::message::SyncResultResource;

/// Replaces the remedies that would repeat a failed sync of the target. `read_results` returns the results of the last
/// operation, and is called only after a failure, because the list can be long.
pub fn correct_advice(
    state: &State,
    application: &NamespacedName,
    blockers: &mut [Blocker],
    read_results: impl FnOnce() -> Vec<SyncResultResource>,
) {
    if !blockers.iter().any(suggests_sync) || !has_unsuccessful_sync(state, application) {
        return;
    }
    let mut failures = read_results();
    // A hook is recreated in every sync, so `--force` does not help it.
    failures.retain(|result| result.status == "SyncFailed" && result.hook_type.is_empty());
    if failures.is_empty() {
        return;
    }
    let data_kinds = crate::agents::rules::data_kinds(state);
    for blocker in blockers.iter_mut().filter(|it| suggests_sync(it)) {
        *blocker = after_failures(std::mem::take(blocker), application, &failures, &data_kinds);
    }
}

const fn suggests_sync(blocker: &Blocker) -> bool {
    matches!(
        blocker.reason,
        Reason::SyncFailed
            | Reason::SyncRetrying
            | Reason::ManualSync
            | Reason::Drift
            | Reason::RenderingChanged
            | Reason::UnappliedEdits
    )
}

fn has_unsuccessful_sync(state: &State, application: &NamespacedName) -> bool {
    let Some(record) = state.assignment(application) else { return false };
    let Some(operation) = record.receipt.as_ref().and_then(|receipt| receipt.operation.as_ref()) else { return false };
    operation.phase != OperationPhase::Succeeded
        && record.target.as_ref().is_some_and(|it| it.digest == operation.bundle)
}

fn after_failures(
    mut blocker: Blocker,
    application: &NamespacedName,
    failures: &[SyncResultResource],
    data_kinds: &DataKinds,
) -> Blocker {
    let immutable: Vec<&SyncResultResource> = failures.iter().filter(|it| has_immutable_change(it)).collect();
    let Some(first) = immutable.first() else {
        return match blocker.command.clone() {
            Some(sync) if !blocker.error => {
                blocker.with_remedy("fix the error of the last sync").with_remedy_command(sync)
            }
            Some(_) | None => blocker,
        };
    };
    let others = if immutable.len() > 1 { " and others" } else { "" };
    let resources = format!("{}{others}", key_of(first));
    // No plain sync ends this wait, and a script must not start to recreate resources.
    blocker.command = None;
    let blocker = blocker.with_remedy(format!("revert the change to the immutable field of {resources}"));
    // No second sync starts during a retry, and no flag recreates a Namespace or CRD.
    if blocker.reason == Reason::SyncRetrying || immutable.iter().any(|it| is_container(&key_of(it))) {
        return blocker;
    }
    let force = command!("windlass app sync {} --force", application);
    for result in immutable {
        let key = key_of(result);
        if data_kinds.contains(&key) || older_peers::needs_named_recreation(&result.message) {
            let command = force.and(command!("--resource {}", key.selector()));
            return blocker.with_override(command, format!("deletes {key} with any data in it, and creates it again"));
        }
    }
    blocker.with_override(force, format!("deletes and recreates {resources}, which can cause downtime"))
}

fn has_immutable_change(result: &SyncResultResource) -> bool {
    older_peers::is_immutable_change(&result.message) || older_peers::needs_named_recreation(&result.message)
}

fn key_of(result: &SyncResultResource) -> ResourceKey {
    let SyncResultResource { group, kind, namespace, name, .. } = result;
    ResourceKey { group: group.clone(), kind: kind.clone(), namespace: namespace.clone(), name: name.clone() }
}

#[cfg(test)]
mod tests {
    use windlass_model::status::blocker::advise;

    use super::*;

    #[test]
    fn recreating_is_an_override_that_names_data() {
        const SYNC: &str = "windlass app sync argocd/shop";
        let immutable = "x is invalid: spec: field is immutable";
        for (reason, kind, message, remedy, flags) in [
            (Reason::SyncFailed, "Service", immutable, "revert", Some(" --force")),
            (
                Reason::ManualSync,
                "PersistentVolumeClaim",
                immutable,
                "revert",
                Some(" --force --resource :PersistentVolumeClaim:a/b"),
            ),
            (Reason::SyncFailed, "Namespace", immutable, "revert", None),
            (Reason::SyncRetrying, "Service", immutable, "revert", None),
            (Reason::ManualSync, "Service", "the webhook denied the request: immutable", "fix the error", None),
        ] {
            let failure = SyncResultResource {
                kind: kind.into(),
                namespace: "a".into(),
                name: "b".into(),
                message: message.into(),
                ..SyncResultResource::default()
            };
            let shop = NamespacedName::new("argocd", "shop");
            let mut found =
                after_failures(Blocker::of(reason).ended_by(SYNC), &shop, &[failure], &DataKinds::default());
            advise(std::slice::from_mut(&mut found));
            assert_eq!(found.r#override.map(|it| it.command), flags.map(|flags| format!("{SYNC}{flags}")), "{kind}");
            let found = found.remedy.unwrap();
            assert!(found.message.starts_with(remedy), "{found}");
            assert_eq!(found.command.is_none(), message == immutable, "{found}");
        }
    }
}
