//! Links Applications that share a cluster and a repository. A commit may move resources to an Application that fails
//! to render, so the others must know about it before they prune.

use std::{collections::BTreeMap, sync::Arc};

use windlass_formats::json;
use windlass_hub_core::state::{ObjectRecord, State};
use windlass_model::{
    application::project_or_default, ids::NamespacedName, permitted::Permitted, repository_url::RepositoryUrl, sources,
};
use windlass_protocol::rules::ApplicationRules;

use super::deletions;

/// Sets each Application's `unknown_sibling` to another Application of the same repository whose desired state is
/// unknown. One that fails to render is preferred over one with `skip-reconcile`, which may stay that way.
pub(super) fn link_unreadable_applications(
    state: &State,
    cluster: &str,
    applications: &mut [(String, &Arc<ObjectRecord>, ApplicationRules)],
) {
    let is_unknown = |rules: &ApplicationRules| rules.has_render_failure || rules.skip_reconcile;
    let unknown = applications.iter().filter(|(.., rules)| is_unknown(rules));
    let mut unknown: Vec<_> =
        unknown.map(|(name, record, rules)| ((!rules.has_render_failure, name.clone()), *record)).collect();
    unknown.sort_by(|(one, _), (other, _)| one.cmp(other));
    // The candidates of each spelling of a repository and each project, best first.
    let mut by_repository: BTreeMap<(Spelling, &str), Vec<_>> = BTreeMap::new();
    for (candidate, record) in &unknown {
        for source in sources::of_application(&record.value()) {
            let key = (Spelling::of(json::text(source, &["repoURL"])), project_or_default(record.project()));
            let candidates = by_repository.entry(key).or_default();
            // Keep two, because the first Application needs another one for itself.
            if candidates.len() < 2 && candidates.iter().all(|(known, _)| *known != candidate) {
                candidates.push((candidate, *record));
            }
        }
    }
    by_repository.retain(|(repository, _), _| !repository.identity.is_empty());
    let mut reach = ProjectReach { state, cluster, namespaces: BTreeMap::new() };
    for (name, record, rules) in applications {
        let shared = by_repository.iter().filter(|((repository, _), _)| may_use(record, repository));
        let candidates = shared.flat_map(|(_, candidates)| candidates).filter(|((_, other), _)| other != name);
        // An agent takes two unknown Applications with the same link for siblings, so their links must be mutual.
        let candidates = candidates.filter(|((_, other), its_record)| {
            reach.may_hold(its_record, (name, record))
                && (!is_unknown(rules) || reach.may_hold(record, (other, its_record)))
        });
        if let Some((_, other)) = candidates.map(|(candidate, _)| *candidate).min() {
            rules.unknown_sibling.clone_from(other);
            rules.hub_awaits_sibling = true;
        }
    }
}

/// Returns a test for the Applications from which one commit can move resources to `receiver`.
pub(super) fn sibling_test<'a>(
    state: &'a State,
    cluster: &'a str,
    receiver: &'a ObjectRecord,
) -> impl FnMut(&NamespacedName, &ObjectRecord) -> bool + 'a {
    let spec = receiver.spec().unwrap_or_default();
    let spellings = sources::of(&spec).iter().map(|source| Spelling::of(json::text(source, &["repoURL"])));
    let spellings: Vec<Spelling> = spellings.filter(|it| !it.identity.is_empty()).collect();
    let mut reach = ProjectReach { state, cluster, namespaces: BTreeMap::new() };
    move |name: &NamespacedName, record: &ObjectRecord| {
        spellings.iter().any(|it| may_use(record, it)) && reach.may_hold(receiver, (&name.to_string(), record))
    }
}

/// What the projects of one cluster may deploy there.
struct ProjectReach<'a> {
    state: &'a State,
    cluster: &'a str,
    namespaces: BTreeMap<String, Option<Permitted>>,
}

impl ProjectReach<'_> {
    /// Returns whether `holder` may postpone the prunes of an Application: its project may deploy to that namespace.
    /// Otherwise any tenant could stop another's prunes by naming their repository.
    fn may_hold(&mut self, holder: &ObjectRecord, (name, held): (&str, &ObjectRecord)) -> bool {
        let (state, cluster, project) = (self.state, self.cluster, project_or_default(holder.project()));
        if project == project_or_default(held.project()) {
            return true;
        }
        let Some((namespace, name)) = name.split_once('/') else { return true };
        let name = NamespacedName::new(namespace, name);
        let ending = || state.endings_of(cluster).find(|(ended, _)| **ended == name).map(|(_, it)| it);
        let Some(assignment) = state.on_agent(&name).or_else(ending) else { return true };
        // The upgrade by itself must not start a prune that an earlier Windlass version had postponed.
        if !state.follows_upgrade(cluster, assignment.changed_at) {
            return true;
        }
        let read = || deletions::permitted(state, cluster, holder).map(|(_, permitted)| permitted);
        let permitted = self.namespaces.entry(project.to_owned()).or_insert_with(read);
        permitted.as_ref().is_none_or(|permitted| permitted.permits_namespace(&assignment.namespace))
    }
}

/// A repository's URL as one Application writes it.
#[derive(PartialEq, Eq, PartialOrd, Ord)]
struct Spelling {
    identity: String,
    /// The URL without `.git` or a trailing slash.
    written: String,
}

impl Spelling {
    fn of(url: &str) -> Self {
        let written = url.trim_end_matches('/').trim_end_matches(".git").to_owned();
        Self { identity: RepositoryUrl::new(url).location(), written }
    }
}

/// Returns whether an Application uses or has used a repository, or one whose URL extends it, or has the URL in another
/// field, such as a plugin's parameter. The comparison is generous, because a needless link only postpones pruning,
/// while a missing one can delete a resource. Narrowing it would make an upgrade prune resources.
fn may_use(application: &ObjectRecord, repository: &Spelling) -> bool {
    application.repository_identities().iter().any(|identity| identity.starts_with(&repository.identity))
        || application.has_string_with_prefix(&repository.written)
}
