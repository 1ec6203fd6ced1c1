//! Finds the Application to which a change may have moved resources, if the same change also broke that Application.
//!
//! For example, one commit moves a Service from `shop` to `blog`, and has a typo in the kustomization of `blog`. The
//! Service then stays for a while. A later commit that removes a ConfigMap from `shop` does not wait for `blog`,
//! unless it changes the files of `blog` too.

use std::{
    collections::{BTreeMap, BTreeSet, VecDeque},
    ops::RangeInclusive,
    time::Duration,
};

use windlass_hub_core::{ObjectKey, ObjectRecord, State, command::TargetChange};
use windlass_model::{ids::NamespacedName, sources};

use super::{
    Applications, SourceResolution,
    receivers::{Claim, Contents, Delay, Place, Reach, Receiver, project_of},
};

/// The longest time for which a resource without data waits for a broken Application.
pub const DELAY_MAX: Duration = Duration::from_secs(3_600);
/// The number of failed changes that are remembered for one Application. A user fixes it with far fewer commits.
const FAILED_CHANGES_MAX: usize = 100;

/// The planning of one Application that first showed a change.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Evaluation {
    /// The numbers of the planning passes.
    passes: RangeInclusive<u64>,
    /// The commits that the Application had not been planned at before.
    new_commits: Vec<String>,
    /// Whether the sources could be read.
    has_commit: bool,
}

impl Evaluation {
    /// Describes the planning that has resulted in `change`. `state` is from before that change.
    #[must_use]
    pub fn of(state: &State, change: &TargetChange, found: &SourceResolution, pass: u64) -> Self {
        let earlier = state.status_inputs(&change.application, &change.uid).revision().unwrap_or_default();
        let revision = match found {
            SourceResolution::Commit(revision) => revision.as_str(),
            SourceResolution::Nothing | SourceResolution::Unread => "",
        };
        let is_new = |commit: &&str| !sources::split(earlier).contains(commit);
        Self {
            passes: pass..=pass,
            new_commits: sources::split(revision).into_iter().filter(is_new).map(str::to_owned).collect(),
            has_commit: !revision.is_empty(),
        }
    }

    /// Records that the receivers of a removal were still being evaluated in `pass`, possibly at another reference.
    pub const fn extend_to(&mut self, pass: u64) {
        self.passes = RangeInclusive::new(*self.passes.start(), pass);
    }

    /// Returns whether both are part of one change. A slow render or a new child can take a commit to a later pass.
    #[must_use]
    pub fn is_same(&self, other: &Self) -> bool {
        other.passes.contains(self.passes.start())
            || self.new_commits.iter().any(|commit| other.new_commits.contains(commit))
    }
}

/// The Applications that have stopped rendering, or never rendered, since this hub became the leader.
#[derive(Debug, Default)]
pub struct Breakages {
    /// The evaluation that first failed and those of later changes to its files, by the UID of the Cluster and by Application.
    clusters: BTreeMap<String, BTreeMap<NamespacedName, VecDeque<Evaluation>>>,
}

impl Breakages {
    /// Records the result of planning an Application. `record` and `state` are from before `change`.
    pub fn note(
        &mut self,
        (state, record): (&State, &ObjectRecord),
        (change, found): (&TargetChange, &SourceResolution),
        has_changed_files: bool,
        pass: u64,
    ) {
        let Some(cluster) = &change.cluster else { return };
        if change.target.is_some() {
            if let Some(broken) = self.clusters.get_mut(cluster) {
                broken.remove(&change.application);
            }
        } else if has_changed_files || !is_broken(state, &change.application, record) {
            let failed =
                self.clusters.entry(cluster.clone()).or_default().entry(change.application.clone()).or_default();
            failed.push_front(Evaluation::of(state, change, found, pass));
            failed.truncate(FAILED_CHANGES_MAX);
        }
    }

    /// Forgets the Applications that no longer exist.
    pub fn forget_deleted(&mut self, state: &State) {
        self.clusters.retain(|_, broken| {
            broken.retain(|name, _| state.object(&ObjectKey::application(name)).is_some_and(|it| !it.deleting));
            !broken.is_empty()
        });
    }

    /// Returns whether an Application of the Cluster with this UID broke in the evaluation of a removal.
    #[must_use]
    pub fn has_candidate(&self, cluster: &str, removal: &Evaluation) -> bool {
        self.clusters.get(cluster).is_some_and(|broken| broken.values().flatten().any(|it| it.is_same(removal)))
    }

    /// Returns the Applications of the Cluster with this UID that the commit behind a removal may have broken, as through a
    /// remote base. The polls for a removal also happen to find other commits and outages, which are left out.
    #[must_use]
    pub fn failed_with(&self, cluster: &str, removal: &Evaluation) -> BTreeSet<ObjectKey> {
        let is_caused = |failure: &Evaluation| {
            let has_own_commit = failure.new_commits.iter().any(|commit| !removal.new_commits.contains(commit));
            failure.has_commit && !has_own_commit && failure.is_same(removal)
        };
        let failed =
            self.clusters.get(cluster).into_iter().flatten().filter(|(_, failed)| failed.iter().any(is_caused));
        failed.map(|(name, _)| ObjectKey::application(name)).collect()
    }

    /// Returns the Applications that are related to `place`, and broke in the evaluation that removed resources there.
    pub fn receivers<'a>(
        &'a self,
        (state, applications): (&'a State, &'a Applications),
        place: &'a Place,
        removal: &'a Evaluation,
    ) -> impl Iterator<Item = &'a NamespacedName> {
        let is_related = move |name: &&NamespacedName| {
            let key = ObjectKey::application(name);
            let Some(record) = state.object(&key) else { return false };
            let spec = record.spec().unwrap_or_default();
            let mut claim = Claim::of_spec(project_of(&spec), &spec);
            claim.add_owners(state, record);
            let changed_with = BTreeSet::from([key.clone()]);
            let place = Place { contents: Contents::Stateless, changed_with, ..place.clone() };
            let receiver =
                Receiver { key, delay: Delay::Unrendered, reach: Reach::Cluster(place.cluster.clone()), claim };
            receiver.awaited_in(applications, &place, Duration::ZERO).is_some()
        };
        let broken = self.clusters.get(&place.cluster).into_iter().flatten();
        let broken = broken.filter(move |(_, failed)| failed.iter().any(|it| it.is_same(removal)));
        broken.map(|(name, _)| name).filter(is_related)
    }
}

/// Returns whether an Application cannot be read or rendered, or is refused.
#[must_use]
pub fn is_broken(state: &State, name: &NamespacedName, record: &ObjectRecord) -> bool {
    let flags = record.status_flags();
    state.status_inputs(name, &record.uid).is_failing() || flags.has_comparison_error || flags.has_invalid_spec
}

#[cfg(test)]
mod tests {
    use serde_json::json;
    use windlass_model::{
        repository_url::RepositoryUrl,
        resource::Kind,
        status::{Condition, conditions},
    };

    use super::*;
    use crate::tests::apply::{CLUSTER, Hub, change};

    const SHOP: &str = "https://git.example.com/shop";

    /// Returns whether a removal from `shop` in pass 5 at the commit `new` waits for an Application that fails.
    fn waits(receiver: (&str, &str), failure: (u64, &str), was_broken: bool) -> bool {
        waits_after(receiver, failure, was_broken, false)
    }

    fn waits_after(
        (repository, namespace): (&str, &str),
        (pass, commit): (u64, &str),
        was_broken: bool,
        has_changed_files: bool,
    ) -> bool {
        let mut hub = Hub::new();
        let spec = json!({"source": {"repoURL": repository}, "destination": {"name": "east", "namespace": namespace}});
        let body = json!({"apiVersion": "argoproj.io/v1alpha1", "kind": "Application", "metadata": {"name": "blog"}, "spec": spec});
        hub.create(Kind::Application, "argocd", "blog", "blog", body).unwrap();
        let conditions = vec![Condition::new(conditions::COMPARISON_ERROR, "typo")];
        let failure = TargetChange { target: None, conditions, ..change("blog", "blog", "", true) };
        let key = ObjectKey::application(&failure.application);
        if was_broken {
            hub.activate(NamespacedName::new("argocd", "r"), key.clone(), failure.clone()).unwrap();
        }
        let (state, mut breakages) = (&hub.state, Breakages::default());
        let at = |commit: &str| SourceResolution::Commit(commit.to_owned());
        breakages.note((state, state.object(&key).unwrap()), (&failure, &at(commit)), has_changed_files, pass);
        let removal = Evaluation::of(state, &change("shop", "shop", "v2", true), &at("new"), 5);
        let (cluster, repository) = (CLUSTER.to_owned(), RepositoryUrl::new(SHOP).identity());
        let place =
            Place { cluster, repository, namespace: "shop".into(), project: "default".into(), ..Place::default() };
        breakages.receivers((state, &Applications::new(state)), &place, &removal).count() == 1
    }

    #[test]
    fn a_failure_on_an_unrelated_commit_or_an_outage_is_not_attributed_to_a_removal() {
        let at = |commits: &[&str], has_commit| Evaluation {
            passes: 5..=5,
            new_commits: commits.iter().map(|it| (*it).to_owned()).collect(),
            has_commit,
        };
        for (failure, expected) in
            [(at(&[], true), 1), (at(&["new"], true), 1), (at(&["own"], true), 0), (at(&[], false), 0)]
        {
            let broken = BTreeMap::from([(NamespacedName::new("argocd", "blog"), VecDeque::from([failure.clone()]))]);
            let breakages = Breakages { clusters: BTreeMap::from([(CLUSTER.to_owned(), broken)]) };
            assert_eq!(breakages.failed_with(CLUSTER, &at(&["new"], true)).len(), expected, "{failure:?}");
        }
    }

    #[test]
    fn only_a_related_application_that_the_same_change_broke_delays_a_prune() {
        let other = "https://git.example.com/other";
        assert!(waits((SHOP, "blog"), (5, "new"), false));
        assert!(waits((SHOP, "blog"), (9, "new"), false), "the same commit in a later pass");
        assert!(waits((other, "shop"), (5, "another"), false), "the same namespace");
        assert!(!waits((other, "blog"), (5, "another"), false), "unrelated");
        assert!(!waits((SHOP, "blog"), (4, "old"), false), "broken by an earlier commit");
        assert!(!waits((SHOP, "blog"), (5, "new"), true), "already broken");
        assert!(waits_after((SHOP, "blog"), (5, "new"), true, true), "already broken, and its files have changed");
    }
}
