//! Tests of the selection of Applications for each planning pass.

use std::{collections::BTreeSet, sync::Arc, time::Duration};

use windlass_decide::planner::{
    ApplicationIndex,
    references::{RefName, RefSnapshot, SourceTypes},
    regeneration::SharedInputs,
    requests::{RequestedSync, SyncSource},
    tracker::{PlanOutcome, RenderAttempt, ReviewFinding, ReviewRound, Tracker},
};
use windlass_model::resource::ApplicationOperation;

use super::{
    renders::{URL, name, rendered, spec},
    *,
};

#[derive(Debug)]
struct Branches;

impl SourceTypes for Branches {
    type Key = &'static str;
    type Commit = u8;
    type Time = u8;

    fn name(key: &Self::Key) -> RefName<'_> {
        RefName { url: URL, chart: "", reference: key, is_git: true }
    }
}

/// A leader that has planned the Applications `a` and `b` at commit 1. Each has read the file with its name.
struct Leader {
    hub: Hub,
    index: ApplicationIndex,
    tracker: Tracker<Branches>,
}

fn key(application: &str) -> ObjectKey {
    ObjectKey::application(&name(application))
}

impl Leader {
    fn new() -> Self {
        let mut hub = Hub::new();
        let cluster = json!({"apiVersion": "windlass.io/v1alpha1", "kind": "Cluster", "metadata": {"name": "east"}});
        hub.create(Kind::Cluster, "", &cluster);
        for name in ["a", "b"] {
            let application = json!({
                "apiVersion": "argoproj.io/v1alpha1", "kind": "Application", "metadata": {"name": name}, "spec": spec("east"),
            });
            hub.create(Kind::Application, "argocd", &application);
        }
        let mut leader = Self { hub, index: ApplicationIndex::default(), tracker: Tracker::new(2) };
        assert_eq!(leader.wanted("context"), ["a", "b"]);
        for name in ["a", "b"] {
            leader.plan(
                name,
                1,
                RenderAttempt::Rendered { observed: rendered("c1"), read: Some(vec![name]), files: &[] },
            );
        }
        leader
    }

    fn wanted(&mut self, context: &str) -> Vec<String> {
        let state = &self.hub.state;
        self.tracker.begin(state);
        self.index.refresh(state);
        let wanted =
            self.tracker.applications_to_plan(state, Digest::of(context.as_bytes()), self.index.take_changed());
        wanted.into_iter().map(|name| name.name).collect()
    }

    fn plan(&mut self, application: &str, commit: u8, attempt: RenderAttempt<'_>) {
        let record = Arc::clone(self.hub.state.object(&key(application)).unwrap());
        let PreparedApplication::Render(render) =
            Applications::new(&self.hub.state).prepare(&name(application), &record)
        else {
            panic!("{application} is blocked");
        };
        let at = (vec![self.tracker.source("HEAD", RefSnapshot::at(commit))], commit.to_string());
        self.tracker.commit(PlanOutcome::of_attempt(record, *render, at, Vec::new(), attempt));
        self.tracker.follow();
    }

    fn is_consistent(&self) -> bool {
        self.tracker.renders.is_consistent(&self.hub.state, &key("a").into(), &[name("a"), name("b")])
    }
}

#[test]
fn only_a_new_spec_or_context_is_planned_again() {
    let mut leader = Leader::new();
    leader.hub.change(&key("a"), &["metadata", "labels"], json!({"team": "shop"}));
    leader.hub.change(&key("b"), &["spec", "source", "path"], json!("other"));
    assert_eq!(leader.wanted("context"), ["b"]);
    assert_eq!(leader.wanted("another project"), ["a", "b"]);

    let mut since =
        |it: &str, now| leader.tracker.fresh_since(&name(it), leader.hub.state.object(&key(it)).unwrap(), now);
    assert_eq!([since("a", 5), since("b", 5), since("b", 6)], [None, Some(5), Some(5)]);
}

#[test]
fn a_commit_affects_only_the_applications_that_read_a_changed_path() {
    let mut leader = Leader::new();
    assert!(leader.tracker.moved_references(|_| RefSnapshot::at(1)).is_empty());
    let now = RefSnapshot::at(2);
    assert_eq!(leader.tracker.commits_to_compare(&"HEAD", &now), [1]);
    let changes = BTreeMap::from([(1, BTreeSet::from(["b".to_owned()]))]);
    assert_eq!(leader.tracker.move_reference("HEAD", now, &changes, |_| false), [name("b")]);
    assert!(!leader.is_consistent());
    leader.plan("b", 2, RenderAttempt::Failed { problems: Vec::new(), is_transient: false });
    assert!(leader.is_consistent());

    // The paths that a failed render would read are unknown.
    let changes = BTreeMap::from([(2, BTreeSet::new())]);
    assert_eq!(leader.tracker.move_reference("HEAD", RefSnapshot::at(3), &changes, |_| false), [name("b")]);
    assert_eq!(leader.tracker.move_reference("HEAD", RefSnapshot::at(4), &BTreeMap::new(), |_| false).len(), 2);
}

#[test]
fn a_late_signature_is_verified_for_every_refused_application_before_a_rollout_starts() {
    let mut leader = Leader::new();
    let signed = || RenderAttempt::Rendered { observed: rendered("c2"), read: None, files: &[] };
    let unsigned = || RenderAttempt::Unverified("no signature".to_owned());
    leader.plan("a", 2, unsigned());
    leader.plan("b", 2, unsigned());
    assert!(leader.wanted("context").is_empty());
    leader.plan("a", 2, signed());
    assert!(!leader.is_consistent() && leader.tracker.take_due_verifications());
    assert_eq!(leader.wanted("context"), ["b"]);

    // An Application that is still refused is not planned again and again.
    leader.plan("b", 2, unsigned());
    leader.plan("a", 2, signed());
    assert!(leader.is_consistent() && leader.wanted("context").is_empty());
}

#[test]
fn only_a_transient_failure_is_retried() {
    for is_transient in [false, true] {
        let mut leader = Leader::new();
        leader.plan("a", 1, RenderAttempt::Failed { problems: Vec::new(), is_transient });
        assert_eq!(leader.is_consistent(), !is_transient);
        assert_eq!(leader.wanted("context").len(), usize::from(is_transient));
    }
}

#[test]
fn a_sync_with_other_sources_is_never_served_from_the_target() {
    let Leader { hub: Hub { state, .. }, .. } = Leader::new();
    let record = state.object(&key("a")).unwrap();
    let source = |sync: Value, is_followed| {
        let asked: ApplicationOperation = serde_json::from_value(json!({"sync": sync})).unwrap();
        let requested =
            RequestedSync::prepare(&state, &Applications::new(&state), (&name("a"), record), &asked).unwrap();
        requested.source(&state.status_inputs(&name("a"), &record.uid), "HEAD", is_followed)
    };
    assert_eq!(source(json!({}), true), SyncSource::Newest);
    assert_eq!(source(json!({}), false), SyncSource::Other);
    assert_eq!(source(json!({"source": {"repoURL": URL, "path": "other"}}), true), SyncSource::Other);
}

#[test]
fn a_set_is_generated_again_when_a_name_becomes_free_but_not_for_an_unrelated_write() {
    let mut hub = Leader::new().hub;
    let set = json!({
        "apiVersion": "argoproj.io/v1alpha1", "kind": "ApplicationSet", "metadata": {"name": "shop"},
        "spec": {"generators": [{"clusters": {}}], "template": {"metadata": {"name": "a"}, "spec": spec("east")}},
    });
    let set = hub.create(Kind::ApplicationSet, "argocd", &set);
    let digest = |state: &State| {
        let inputs =
            SharedInputs::new(state, (&[], 0), Digest::of(b"")).of_set(state.object(&set).unwrap(), &[key("a")], false);
        inputs.digest(state, 0, "", &BTreeSet::new(), &[])
    };
    let before = digest(&hub.state);
    hub.apply(Command::Write { writes: vec![Write::Delete { key: key("b") }] });
    assert_eq!(digest(&hub.state), before);
    hub.apply(Command::Write { writes: vec![Write::Delete { key: key("a") }] });
    assert_ne!(digest(&hub.state), before);
}

impl Leader {
    /// Returns the outcome of rendering an Application at a commit to `content`.
    fn outcome(&mut self, application: &str, commit: u8, content: &str) -> PlanOutcome<Branches> {
        let record = Arc::clone(self.hub.state.object(&key(application)).unwrap());
        let PreparedApplication::Render(render) =
            Applications::new(&self.hub.state).prepare(&name(application), &record)
        else {
            panic!("{application} is blocked");
        };
        let at = (vec![self.tracker.source("HEAD", RefSnapshot::at(commit))], commit.to_string());
        let attempt = RenderAttempt::Rendered { observed: rendered(content), read: Some(Vec::new()), files: &[] };
        PlanOutcome::of_attempt(record, *render, at, Vec::new(), attempt)
    }

    fn review(&mut self, application: &str, commit: u8, content: &str) -> ReviewFinding {
        let outcome = self.outcome(application, commit, content);
        self.tracker.assess_review(&self.hub.state, outcome, false)
    }
}

#[test]
fn a_review_visits_each_application_once_per_round() {
    let (leader, mut round) = (Leader::new(), ReviewRound::default());
    for number in 1..3 {
        let slices = [10, 150, 160, 300].map(|seconds| {
            let progress = (Duration::from_secs(seconds), Duration::from_secs(300));
            leader.tracker.next_to_review(&leader.hub.state, &mut round, progress)
        });
        assert_eq!(slices, [vec![], vec![name("a")], vec![], vec![name("b")]]);
        assert_eq!(round.number(), number);
    }
}

#[test]
fn a_volatile_application_is_never_planned_alone_after_a_review() {
    let mut leader = Leader::new();
    assert_eq!(leader.review("a", 2, "other"), ReviewFinding::Current, "the tracker follows commits itself");
    assert_eq!(leader.review("a", 1, "other"), ReviewFinding::PlanVolatile);
    leader.tracker.plan_volatile();
    assert_eq!(leader.wanted("context"), ["a", "b"]);

    let mut stable = leader.outcome("b", 1, "c1");
    stable.mark_stable();
    leader.tracker.commit(stable);
    // The state has no assignment, so the same manifests must be proposed again.
    assert_eq!(leader.review("b", 1, "c1"), ReviewFinding::PlanOne);
    assert_eq!(leader.review("b", 1, "other"), ReviewFinding::PlanAll);
    leader.tracker.plan_volatile();
    assert_eq!(leader.wanted("context"), ["a"]);
}
