//! Links Applications that share a cluster and a repository. A commit may move resources to an Application that fails
//! to render, so the others must know about it before they prune.

use std::{collections::BTreeMap, sync::Arc};

use windlass_formats::json;
use windlass_hub_core::state::ObjectRecord;
use windlass_model::{repository_url::RepositoryUrl, sources};
use windlass_protocol::rules::ApplicationRules;

/// Sets each Application's `unread_beside` to another Application of the same repository whose desired state is
/// unknown. One that fails to render is preferred over one with `skip-reconcile`, which may stay that way.
pub(super) fn link_unreadable_applications(applications: &mut [(String, &Arc<ObjectRecord>, ApplicationRules)]) {
    let unknown = applications.iter().filter(|(.., rules)| rules.unread || rules.skip_reconcile);
    let mut unknown: Vec<_> = unknown.map(|(name, record, rules)| ((!rules.unread, name.clone()), *record)).collect();
    unknown.sort_by(|(one, _), (other, _)| one.cmp(other));
    // The candidates of each spelling of a repository, best first.
    let mut by_repository: BTreeMap<Spelling, Vec<&(bool, String)>> = BTreeMap::new();
    for (candidate, record) in &unknown {
        for source in sources::of_application(&record.value()) {
            let candidates = by_repository.entry(Spelling::of(json::text(source, &["repoURL"]))).or_default();
            // Keep two, because the first Application needs another one for itself.
            if candidates.len() < 2 && !candidates.contains(&candidate) {
                candidates.push(candidate);
            }
        }
    }
    by_repository.retain(|repository, _| !repository.identity.is_empty());
    for (name, record, rules) in applications {
        let shared = by_repository.iter().filter(|(repository, _)| may_use(record, repository));
        let candidates = shared.flat_map(|(_, candidates)| candidates);
        if let Some((_, other)) = candidates.filter(|(_, other)| other != name).min() {
            rules.unread_beside.clone_from(other);
        }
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
        Self { identity: RepositoryUrl::new(url).identity(), written }
    }
}

/// Returns whether an Application uses or has used a repository, or one whose URL extends it, or has the URL in another
/// field, such as a plugin's parameter. The comparison is generous, because a needless link only postpones pruning,
/// while a missing one can delete a resource. Narrowing it would make an upgrade prune resources.
fn may_use(application: &ObjectRecord, repository: &Spelling) -> bool {
    application.repository_identities().iter().any(|identity| identity.starts_with(&repository.identity))
        || application.has_string_with_prefix(&repository.written)
}
