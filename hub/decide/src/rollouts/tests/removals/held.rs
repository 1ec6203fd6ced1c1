//! Tests of held ApplicationSets, and of the review of held objects.

use std::sync::Arc;

use windlass_hub_core::holds::{HoldCommand, Resumption};
use windlass_model::{ids::OperationId, windows::Moment};
use windlass_protocol::history::{RunningApplication, RunningReport};

use super::*;
use crate::{
    hubs::recovery::{
        HeldSelection, Manifests, ObjectChange, Obstacle, RecoveryReview, ResumeConsent, ResumeEffect, Reviewer,
        set_changes,
    },
    planner::Applications,
    projects::windows::tests::Hours,
    tests::apply::bundle,
};

const ALL: [&str; 4] = ["a", "b", "c", "d"];

fn key(name: &str) -> ObjectKey {
    ObjectKey::application(&app(name))
}

impl Site {
    /// Returns a site without a policy or a deletion budget, whose Applications run `v1`.
    fn before_backup() -> Self {
        let mut site = Self::without_policy(STATE_VERSION);
        site.edit(Kind::ApplicationSet, "fleet", |set| {
            set["metadata"]["annotations"]["windlass.io/deletion-budget"] = json!("unlimited");
            set["metadata"]["annotations"]["windlass.io/undelete-hold"] = json!("1h");
        });
        site
    }

    fn apply_hold(&mut self, command: HoldCommand) {
        self.hub.apply(command.into()).unwrap();
    }

    fn resume(&mut self, object: &ObjectKey) {
        let uid = self.state().object(object).unwrap().uid.clone();
        let objects = vec![Resumption { object: object.clone(), uid, confirms_deletion: true, has_manifests: false }];
        self.apply_hold(HoldCommand::Resume { objects });
    }

    /// Records that Git still has the backup's target, and that the agent runs `content`.
    fn report_running(&mut self, name: &str, content: &str) {
        self.report_release(name, content, false);
    }

    fn report_release(&mut self, name: &str, content: &str, is_frozen: bool) {
        let mut assignment = self.state().assignment(&app(name)).unwrap().assignment(&app(name));
        let targets = vec![(app(name), assignment.target.as_ref().unwrap().digest)];
        assignment.released = Some(bundle(content));
        let (last_operation, permissions) = (OperationId(0), Digest::of(b""));
        let running = RunningApplication {
            assignment,
            applied: None,
            last_operation,
            keeps_data: false,
            rolled_back: None,
            is_frozen,
            permissions,
        };
        let report = RunningReport::Applications(vec![running]);
        self.apply_hold(HoldCommand::Report { cluster: name.to_owned(), report });
        self.apply_hold(HoldCommand::Rendered { targets });
    }

    fn changes(&self, names: &[&str]) -> Vec<ObjectChange> {
        let (spec, run) = self.generator_run(names);
        set_changes(self.state(), &fleet(), &spec, &run)
    }

    fn review(
        &self,
        changes: &Result<Vec<ObjectChange>, Obstacle>,
        manifests: impl Fn(&str) -> Manifests,
    ) -> RecoveryReview {
        let keys = HeldSelection::default().select(self.state(), |_, _| true).unwrap();
        let (state, applications) = (Arc::new(self.state().clone()), Applications::new(self.state()));
        let mut reviewer = Reviewer::new(state, applications);
        reviewer.owners_of(&keys).into_iter().for_each(|owner| reviewer.record_owner(owner, changes.clone()));
        keys.iter().for_each(|key| reviewer.add(key, manifests(&key.name.name), |_| true));
        reviewer.finish()
    }
}

/// Returns the names of the objects that a resume with this consent would resume.
fn resumable(review: &RecoveryReview, confirms_deletions: bool, is_forced: bool) -> String {
    let consent = ResumeConsent { confirms_deletions, is_forced };
    let items = review.items.iter().filter(|item| item.obstacle_for(consent).is_none());
    let mut names: Vec<&str> = items.map(|item| item.key.name.name.as_str()).collect();
    names.sort_unstable();
    names.join(" ")
}

#[test]
fn a_held_set_continues_only_if_it_would_change_nothing() {
    for kept in 1..16_usize {
        let names: Vec<&str> = (0..).zip(ALL).filter(|(bit, _)| (kept >> bit) & 1 == 1).map(|(_, it)| it).collect();
        let mut site = Site::before_backup();
        site.apply_hold(HoldCommand::Begin);
        // The Applications' own holds would also keep them.
        ALL.into_iter().for_each(|name| site.resume(&key(name)));
        site.run_set(&fleet(), &names);
        assert!(ALL.into_iter().all(|name| site.is_living(name)), "{names:?}");
        assert_eq!(site.state().hold(&fleet()).is_none(), names == ALL, "{names:?}");
        assert_eq!(site.up_to_date() == "False Held", names != ALL, "{names:?}");
        site.resume(&fleet());
        site.run_set(&fleet(), &names);
        assert!(ALL.into_iter().all(|name| site.is_living(name) == names.contains(&name)), "{names:?}");
    }
}

#[test]
fn a_resume_does_not_end_a_freeze_that_the_backup_lacks() {
    use windlass_hub_core::freeze::{Freeze, FreezeCommand, FreezeReach};

    let mut site = Site::before_backup();
    site.apply_hold(HoldCommand::Begin);
    site.report_release("a", "v1", true);
    let review = |site: &Site| site.review(&Ok(Vec::new()), |_| Manifests::none());
    assert_eq!(resumable(&review(&site), false, false), "b c d fleet");
    let reach = FreezeReach { is_everywhere: true, ..FreezeReach::default() };
    let freeze = Freeze { reason: "sale".to_owned(), reach, ..Freeze::default() };
    site.hub.apply(FreezeCommand::begin("f1".to_owned(), freeze).into()).unwrap();
    assert_eq!(resumable(&review(&site), false, false), "a b c d fleet");
}

#[test]
fn a_held_set_cancels_a_deletion_of_the_backup() {
    let mut site = Site::before_backup();
    site.generate(&WITHOUT_D);
    assert!(!site.is_living("d"));
    site.apply_hold(HoldCommand::Begin);
    let review = site.review(&Ok(Vec::new()), |_| Manifests::none());
    assert_eq!((review.items[0].name.as_str(), review.items[0].effect), ("argocd/d", ResumeEffect::Deletion));
    assert_eq!(resumable(&review, false, true), "a b c fleet");

    site.run_set(&fleet(), &["b", "c", "d"]);
    assert!(site.is_living("d") && site.is_living("a") && site.state().hold(&fleet()).is_some());
}

#[test]
fn an_application_waits_for_its_owner_and_a_deletion_for_its_confirmation() {
    let mut site = Site::before_backup();
    site.apply_hold(HoldCommand::Begin);
    let mut changes = site.changes(&WITHOUT_D);
    changes.push(ObjectChange { key: key("c"), before: Some(json!({})), after: Some(json!({"spec": {}})) });
    let changes = Ok(changes);
    let review = site.review(&changes, |_| Manifests::none());
    assert_eq!(resumable(&review, false, false), "a b");
    assert_eq!(resumable(&review, false, true), "a b c");
    assert_eq!(resumable(&review, true, false), "a b fleet");

    let unread = site.review(&Err(Obstacle::SourceUnread), |_| Manifests::none());
    assert_eq!(resumable(&unread, true, false), "");
    assert_eq!(resumable(&unread, false, true), "a b c d", "the ApplicationSet may delete Applications");
    assert_eq!(resumable(&site.review(&Err(Obstacle::NotCompared), |_| Manifests::none()), true, true), "");

    site.resume(&fleet());
    let review = site.review(&changes, |_| Manifests::none());
    assert_eq!(resumable(&review, false, false), "a b");
    assert_eq!(resumable(&review, true, false), "a b d");
}

#[test]
fn a_review_groups_equal_diffs_and_starts_with_downgrades() {
    let mut site = Site::before_backup();
    site.apply_hold(HoldCommand::Begin);
    site.report_running("c", "newer than the backup");
    let secret = |value: &str| {
        let metadata = json!({"name": "s"});
        Ok(vec![json!({"apiVersion": "v1", "kind": "Secret", "metadata": metadata, "stringData": {"key": value}})])
    };
    let review = site.review(&Ok(Vec::new()), |name| match name {
        "a" | "b" | "c" => Manifests { running: secret("hunter2"), target: secret("hunter3"), live: Vec::new() },
        "d" => Manifests { running: Err(Obstacle::AgentSilent), target: secret("hunter3"), live: Vec::new() },
        _ => Manifests::none(),
    });
    let listed: Vec<String> = review.items.iter().map(|it| format!("{:?} {}", it.effect, it.key.name.name)).collect();
    assert_eq!(listed, ["Downgrade c", "Unknown d", "Change a", "Change b", "None fleet"]);
    let sizes = review.diffs.iter().flat_map(|it| it.diff.groups.iter().map(|group| group.applications.len()));
    assert_eq!(Vec::from_iter(sizes), [1, 2]);
    assert!(!json!(review).to_string().contains("hunter"));
    assert_eq!(resumable(&review, true, false), "a b c fleet");
}

#[test]
fn the_prune_of_data_needs_a_confirmation() {
    let mut site = Site::before_backup();
    for name in ["a", "b"] {
        site.edit(Kind::Application, name, |app| app["spec"]["syncPolicy"]["automated"]["prune"] = json!(true));
    }
    site.apply_hold(HoldCommand::Begin);
    let review = site.review(&Ok(Vec::new()), |name| {
        let kind = if name == "a" { "ConfigMap" } else { "PersistentVolumeClaim" };
        let running = Ok(vec![json!({"apiVersion": "v1", "kind": kind, "metadata": {"name": "old"}})]);
        Manifests { running, ..Manifests::none() }
    });
    let effects = Vec::from_iter(review.items.iter().take(3).map(|item| item.effect));
    assert_eq!(effects, [ResumeEffect::Deletion, ResumeEffect::Prune, ResumeEffect::Change]);
    assert_eq!(resumable(&review, false, true), "a c d fleet");

    let unknown = site.review(&Ok(Vec::new()), |name| match name {
        "fleet" => Manifests::none(),
        _ => Manifests { running: Err(Obstacle::NotOnAgent), ..Manifests::none() },
    });
    assert_eq!(resumable(&unknown, false, true), "c d fleet", "an unknown change may prune data");
}

#[test]
fn a_review_shows_what_a_lost_edit_has_kept_the_agent_from_doing() {
    let mut site = Site::before_backup();
    site.edit(Kind::Application, "a", |app| app["spec"]["syncPolicy"]["automated"]["prune"] = json!(true));
    site.apply_hold(HoldCommand::Begin);
    // The agent has rules that the hub lacks, and has not applied its release.
    site.report_running("b", "v1");
    let (state, keys) = (Arc::new(site.state().clone()), [key("a"), key("b")]);
    let mut reviewer = Reviewer::new(Arc::clone(&state), Applications::new(&state));
    reviewer.compare_rules(&keys, Moment { calendar: &Hours, now: site.hub.clock });
    for key in &keys {
        let left =
            json!({"version": "v1", "kind": "Service", "name": "old", "status": "OutOfSync", "requiresPruning": true});
        let live = vec![serde_json::from_value(left).unwrap()];
        reviewer.add(key, Manifests { live, ..Manifests::none() }, |_| true);
    }
    let items = reviewer.finish().items;
    let shown = Vec::from_iter(items.iter().map(|it| (it.effect, it.obstacle, it.warning.is_empty())));
    let unapplied = Some(Obstacle::ReleaseUnapplied);
    assert_eq!(shown, [(ResumeEffect::Prune, None, true), (ResumeEffect::Unknown, unapplied, false)]);
}

#[test]
fn a_set_stays_held_until_its_parent_has_written_it() {
    let mut site = Site::before_backup();
    site.add_parent(&[]);
    site.apply_hold(HoldCommand::Begin);
    for is_parent_resumed in [false, true] {
        if is_parent_resumed {
            site.resume(&key("root"));
        }
        site.run_set(&fleet(), &ALL);
        assert!(site.state().hold(&fleet()).is_some(), "{is_parent_resumed}");
    }
}
