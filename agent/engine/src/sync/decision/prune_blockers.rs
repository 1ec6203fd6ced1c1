//! Explains the resources that stay in the cluster although the running revision lacks them, with one blocker for each cause.

use windlass_formats::command;
use windlass_model::{
    manifest::ResourceKey,
    status::blocker::{Blocker, Ending, Reason},
};

use crate::{may_delete::Override, sync::comparison::view::View};

/// The maximum number of blockers. Only waits for different Applications or contents make more than one of a reason.
const BLOCKERS_MAX: usize = 16;
/// The maximum number of resources that one command names. The next command names the rest.
const NAMED_MAX: usize = 200;

/// Replaces the blockers of a resource that only the running revision lacks, as after a rollback. Their commands sync the
/// newest revision, which would deploy that revision and prune nothing.
pub(crate) fn with_true_cause(view: View<'_>, key: &ResourceKey, blockers: Vec<Blocker>) -> Vec<Blocker> {
    let newest = view.inputs.assignment.target.as_ref().and_then(|target| view.bundles.comparison(target.digest));
    let outlasts_wait = |it: &Blocker| it.ends == Ending::Manually || it.reason == Reason::KeptForRollback;
    if blockers.iter().any(outlasts_wait) && newest.is_some_and(|newest| newest.desires(key)) {
        vec![Blocker::of(Reason::StillInGit)]
    } else {
        blockers
    }
}

/// Merges the blockers of single resources, and adds the commands. A cause keeps the start that it has in `earlier`.
pub(crate) fn group<'a>(
    view: View<'_>,
    found: impl Iterator<Item = (&'a ResourceKey, Vec<Blocker>)>,
    earlier: &[Blocker],
) -> Vec<Blocker> {
    // Each Namespace or CRD has its own contents, so its blocker is not merged.
    let is_same = |one: &Blocker, other: &Blocker| {
        let has_contents = matches!(one.reason, Reason::KeptContents | Reason::ForeignContents);
        one.reason == other.reason && one.object == other.object && (!has_contents || one.resources == other.resources)
    };
    let mut groups: Vec<Blocker> = Vec::new();
    for (key, mut blockers) in found {
        if blockers.first().is_some_and(|first| first.reason == Reason::Protected) {
            blockers.truncate(1);
        }
        // Only a running sync can be confirmed, and the hub shows that from its message.
        for blocker in blockers.into_iter().filter(|it| it.reason != Reason::Confirmation) {
            let blocker = Blocker { resources: vec![key.clone()], ..blocker };
            let count = groups.len();
            match groups.iter_mut().find(|group| is_same(group, &blocker)) {
                Some(group) => group.resources.push(key.clone()),
                None if count < BLOCKERS_MAX => groups.push(blocker),
                None => {}
            }
        }
    }
    let now = view.inputs.time.offset.apply(view.inputs.polled_at).rfc3339();
    let needs_approval = groups.iter().any(|group| Override::of(group.reason) == Override::Approval);
    for group in &mut groups {
        let known = earlier.iter().find(|known| is_same(known, group));
        group.since = known.map_or_else(|| Some(now.clone()), |known| known.since.clone());
        // A sync with only `--prune` would fail on the other wait.
        let is_enough = !needs_approval || Override::of(group.reason) != Override::Prune;
        group.command = command(view, group.reason, &group.resources).filter(|_| is_enough);
        let resources = std::mem::take(&mut group.resources);
        *group = std::mem::take(group).with_resources(resources);
    }
    groups
}

/// Returns the command that overrides `reason` for these resources.
pub(crate) fn command(view: View<'_>, reason: Reason, resources: &[ResourceKey]) -> Option<String> {
    // A request that names resources prunes no others, so it names all of them or none.
    if Override::of(reason) == Override::Approval && resources.iter().any(|key| view.may_contain_data(key)) {
        return approval_by_name(view, resources);
    }
    Override::of(reason).command(&view.inputs.assignment.application, &[])
}

/// Returns the approval that names these resources.
pub(crate) fn approval_by_name(view: View<'_>, resources: &[ResourceKey]) -> Option<String> {
    Override::Approval.command(&view.inputs.assignment.application, &Vec::from_iter(selectors(resources)))
}

/// Returns the same approval for a user at an air-gapped site.
pub(crate) fn approval_at_site(view: View<'_>, resources: &[ResourceKey]) -> String {
    command!("windlass-agent sync {} --prune --approve-prune", view.inputs.assignment.application)
        .with(selectors(resources).map(|selector| command!("--resource {}", selector)))
        .to_string()
}

/// Returns the values of `--resource` for these resources.
fn selectors(resources: &[ResourceKey]) -> impl Iterator<Item = String> {
    resources.iter().take(NAMED_MAX).map(ResourceKey::selector)
}
