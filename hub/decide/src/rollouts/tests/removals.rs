//! Tests of the gate for Applications that an ApplicationSet or a parent deletes.

mod held;
mod moves;
mod steps;

use serde_json::{Value, json};
use windlass_generate::{GeneratedApplication, GeneratorRun};
use windlass_hub_core::{
    Command, Envelope, ObjectKey, STATE_VERSION, app_of_apps,
    command::{TargetChange, Write},
    holds::{HoldCommand, Resumption},
};
use windlass_model::{
    ids::{Digest, Incarnation, ReceiptSeq},
    manifest::TRACKING_ANNOTATION,
    resource::{ApplicationSetSpec, ApplicationsSync, GATE_DELETIONS_ANNOTATION, Kind, RESOURCES_FINALIZER},
    status::{
        SyncStatus,
        blocker::{Ending, Reason},
        conditions::DELETION_PENDING,
    },
};
use windlass_protocol::message::Receipt;

use super::{APPROVAL, Site, app, site};
use crate::{
    planner::{
        SetOutcome, SetRender,
        removal_gate::{Dependents, RemovalGate},
        sets,
    },
    rollouts::{RolloutView, WantedRemovals},
    settings::quotas::Unmeasured,
    status::{
        ComputedConditions as _,
        blockers::{self, Owners, SetBlockers},
        explain::MemberProgress,
    },
    tests::apply::{at, change},
};

fn fleet() -> ObjectKey {
    ObjectKey::new(Kind::ApplicationSet, "argocd", "fleet")
}

impl Site {
    /// Runs the ApplicationSet, whose generators return these Applications, and then the controller.
    fn generate(&mut self, names: &[&str]) {
        self.run_set(&fleet(), names);
        self.run();
    }

    /// Returns the spec and the run of an ApplicationSet whose generators return these Applications as they are stored.
    fn generator_run(&self, names: &[&str]) -> (ApplicationSetSpec, GeneratorRun) {
        let generated = |name: &&str| {
            let record = self.state().object(&ObjectKey::application(&app(name))).unwrap();
            GeneratedApplication {
                name: (*name).to_owned(),
                namespace: "argocd".to_owned(),
                labels: (*record.labels).clone(),
                annotations: Default::default(),
                finalizers: Vec::new(),
                spec: record.value()["spec"].clone(),
                project: "default".to_owned(),
                warnings: Vec::new(),
                made_of: Digest::of(name.as_bytes()),
                source_cluster: None,
            }
        };
        let run = GeneratorRun::from(Ok(names.iter().map(generated).collect::<Vec<_>>()));
        let mut spec = ApplicationSetSpec::default();
        spec.sync_policy.get_or_insert_default().applications_sync = Some(ApplicationsSync::CreateDelete);
        (spec, run)
    }

    fn run_set(&mut self, key: &ObjectKey, names: &[&str]) {
        let (spec, run) = self.generator_run(names);
        let (set, mut removals) = (self.state().object(key).unwrap().clone(), WantedRemovals::default());
        removals.read(self.state(), &self.renders);
        let plan = sets::plan(self.state(), (key, &set), removals.moves(), &spec, &run, self.hub.clock, String::new);
        let writes = [plan.writes, plan.report].map(|writes| Command::Write { writes });
        for command in plan.first.into_iter().chain(writes) {
            let envelope = Envelope { subject: "hub".to_owned(), ..self.hub.envelope(command, Vec::new()) };
            self.hub.state.apply(&envelope).result.unwrap();
        }
        let render = SetRender::of(key, &set, &run, Vec::new()).dropping(plan.dropped).claiming(plan.claimed);
        self.renders.record_set(&self.hub.state, render, SetOutcome::Applied);
    }

    fn is_living(&self, name: &str) -> bool {
        self.state().object(&ObjectKey::application(&app(name))).is_some_and(|record| !record.deleting)
    }

    /// Returns the status and reason of the ApplicationSet's `ResourcesUpToDate` condition.
    fn up_to_date(&self) -> String {
        let set = self.state().object(&fleet()).unwrap().value();
        let mut conditions = set["status"]["conditions"].as_array().unwrap().iter();
        let found = conditions.find(|it| it["type"] == "ResourcesUpToDate").unwrap();
        format!("{} {}", at(found, "/status"), at(found, "/reason"))
    }

    /// Adds an app-of-apps parent without children.
    fn add_root(&mut self, name: &str, finalizers: &[&str]) {
        self.hub.application(name, name, finalizers);
        let change = TargetChange { cluster: Some(app_of_apps::CLUSTER.to_owned()), ..change(name, name, "r", true) };
        self.hub.activate(app(&format!("{name}-1")), ObjectKey::application(&app(name)), change).unwrap();
    }

    /// Adds an app-of-apps parent that manages the ApplicationSet.
    fn add_parent(&mut self, finalizers: &[&str]) {
        self.add_root("root", finalizers);
        self.edit(Kind::ApplicationSet, "fleet", |set| {
            set["metadata"]["annotations"][TRACKING_ANNOTATION] = json!("root:argoproj.io/ApplicationSet:argocd/fleet");
        });
    }

    fn save_parent(&mut self, resume: &Value) {
        let (application, uid, resume) = (app("root"), "root".to_owned(), resume.to_string());
        self.hub.apply(Command::KeepParent { application, uid, incarnation: Incarnation(1), resume }).unwrap();
        self.run();
    }

    fn obstacle(&self, key: &ObjectKey) -> Option<String> {
        RemovalGate::new(self.state()).obstacle(key, Dependents::Deleted).map(|it| it.name)
    }
}

/// Returns a site whose deletion budget is no obstacle.
fn unlimited() -> Site {
    let mut site = site(APPROVAL);
    site.edit(Kind::ApplicationSet, "fleet", |set| {
        set["metadata"]["annotations"]["windlass.io/deletion-budget"] = json!("unlimited");
    });
    site
}

const WITHOUT_D: [&str; 3] = ["a", "b", "c"];

#[test]
fn a_tenant_that_is_removed_during_a_pause_stays_until_its_step_is_approved() {
    let mut site = unlimited();
    site.commit("v2");
    site.work(20);
    site.decide("approve");
    site.work(60);
    site.decide("pause");
    site.generate(&WITHOUT_D);
    site.generate(&WITHOUT_D);
    assert!(site.is_living("d") && site.condition("d", DELETION_PENDING).contains("windlass rollout resume"));
    assert_eq!(site.state().status_inputs(&app("d"), "d").sync(), SyncStatus::OutOfSync);
    assert_eq!(site.up_to_date(), "False DeletionPending");

    site.decide("resume");
    site.restart_from_snapshot();
    site.generate(&WITHOUT_D);
    assert!(site.is_living("d") && site.condition("d", DELETION_PENDING).contains("windlass rollout approve"));
    assert!(site.message().contains("the rollout deletes argocd/d"), "{}", site.message());
    let kept = RolloutView::find(site.state(), &site.newest()).unwrap().pending_changes()[0].bundles();
    assert!(kept.0.is_some() && kept.0 == kept.1, "without the finalizer, the resources stay");
    site.edit(Kind::Application, "d", |it| it["metadata"]["finalizers"] = json!([RESOURCES_FINALIZER]));
    let changes = RolloutView::find(site.state(), &site.newest()).unwrap().pending_changes();
    let changes: Vec<_> =
        changes.iter().map(|it| (it.application.name.as_str(), it.step.as_str(), it.bundles().1)).collect();
    assert_eq!(changes, [("d", "fleet", None)]);

    site.decide("approve");
    assert!(site.message().contains("has not begun"), "{}", site.message());
    site.generate(&WITHOUT_D);
    assert!(!site.is_living("d") && site.up_to_date().starts_with("True"));
}

/// Returns a site whose rollout has made the Application `d` Terminating.
fn deleting() -> Site {
    let mut site = unlimited();
    site.edit(Kind::Application, "d", |it| it["metadata"]["finalizers"] = json!([RESOURCES_FINALIZER]));
    site.edit(Kind::ApplicationSet, "fleet", |set| {
        set["metadata"]["annotations"]["windlass.io/undelete-hold"] = json!("0");
    });
    site.generate(&WITHOUT_D);
    site.decide("approve");
    assert_eq!(site.deletion_progress(), ("Progressing".to_owned(), MemberProgress::Progressing));
    site.generate(&WITHOUT_D);
    assert!(!site.is_living("d"));
    site
}

impl Site {
    /// Returns the stored phase of the newest rollout, and the state of its only deletion.
    fn deletion_progress(&self) -> (String, MemberProgress) {
        let (phase, explanation) = (self.phase(), self.explain(&self.newest()));
        assert!(explanation.phase == phase && explanation.members.len() == 1 && explanation.members[0].deletes);
        (phase, explanation.members[0].state)
    }

    fn report_deletion(&mut self, name: &str) {
        let receipts = vec![Receipt::Ended { application: app(name), uid: name.to_owned(), kept: String::new() }];
        let (incarnation, up_to) = (Incarnation(1), ReceiptSeq(self.hub.requests + 1));
        self.hub.apply(Command::Receipts { cluster: name.to_owned(), incarnation, up_to, receipts }).unwrap();
        self.run();
    }
}

#[test]
fn a_rollout_succeeds_only_when_the_agent_has_deleted_the_resources() {
    let mut site = deleting();
    site.wait(600);
    assert_eq!(site.deletion_progress(), ("Progressing".to_owned(), MemberProgress::Progressing));
    assert_eq!(site.object(&site.newest())["status"].get("finishedAt"), None);
    site.report_deletion("d");
    assert_eq!(site.deletion_progress(), ("Succeeded".to_owned(), MemberProgress::Deleted));
}

#[test]
fn a_deletion_on_an_offline_cluster_is_listed_as_behind() {
    let mut site = deleting();
    site.set_reachable("d", false);
    site.run();
    assert_eq!(site.deletion_progress(), ("Succeeded".to_owned(), MemberProgress::Unreachable));
    assert_eq!(site.object(&site.newest())["status"]["exceptions"], json!(["argocd/d"]));
    site.set_reachable("d", true);
    site.run();
    assert_eq!(site.deletion_progress(), ("Succeeded".to_owned(), MemberProgress::Progressing));
    site.report_deletion("d");
    assert_eq!(site.deletion_progress(), ("Succeeded".to_owned(), MemberProgress::Deleted));
    assert_eq!(site.object(&site.newest())["status"].get("exceptions"), None);
}

#[test]
fn an_application_that_was_deleted_since_the_backup_is_not_installed_again() {
    let mut lost = Site::new(STATE_VERSION, APPROVAL);
    lost.edit(Kind::ApplicationSet, "fleet", |set| {
        set["metadata"]["annotations"]["windlass.io/deletion-budget"] = json!("0");
    });
    let mut site = super::holds::restore(lost.copy());
    lost.delete(Kind::Application, "d");
    super::holds::connect(&mut site, &lost, &["a", "b", "c", "d"]);
    super::holds::resume(&mut site, &["a", "b", "c", "d"], true);
    // The rollout of a first installation starts before the ApplicationSet has been evaluated.
    site.plan();
    site.run();
    let installation = site.newest();
    assert_eq!((site.content("d"), site.phase().as_str()), ("-", "Paused"));
    let objects =
        vec![Resumption { object: fleet(), uid: "set".to_owned(), confirms_deletion: true, has_manifests: false }];
    site.hub.apply(HoldCommand::Resume { objects }.into()).unwrap();
    for (generated, content) in [(&["a", "b", "c", "d"][..], "v1"), (&WITHOUT_D[..], "-")] {
        let mut site = site.copy();
        site.generate(generated);
        assert!(site.is_living("d"), "the deletion waits for the ApplicationSet's approval");
        let _ = site.annotate(&installation, "approve");
        site.run();
        assert_eq!(site.content("d"), content);
    }
}

#[test]
fn a_released_deletion_beyond_the_budget_names_the_approval_that_it_needs() {
    let mut site = Site::new(STATE_VERSION, APPROVAL);
    site.edit(Kind::ApplicationSet, "fleet", |set| {
        set["metadata"]["annotations"]["windlass.io/deletion-budget"] = json!("0");
    });
    site.generate(&WITHOUT_D);
    site.decide("approve");
    site.generate(&WITHOUT_D);
    let approve = "windlass appset approve argocd/fleet";
    let blockers = site.state().status_inputs(&app("d"), "d").findings(site.hub.clock).blockers;
    let blocker = blockers.iter().find(|it| it.reason == Reason::DeletionPending).unwrap();
    assert_eq!((blocker.command.as_deref(), blocker.ends), (Some(approve), Ending::Manually), "{blocker:?}");
    assert!(site.is_living("d") && site.message().contains(approve), "{}", site.message());
}

#[test]
fn an_application_has_a_blocker_until_its_agent_reports_its_deletion() {
    let mut site = unlimited();
    site.edit(Kind::Application, "d", |it| it["metadata"]["finalizers"] = json!([RESOURCES_FINALIZER]));
    let key = ObjectKey::application(&app("d"));
    site.hub.apply(Command::Write { writes: vec![Write::Delete { key: key.clone() }] }).unwrap();
    let (record, sets) = (site.state().object(&key).unwrap(), SetBlockers::default());
    let owners = Owners::new(site.state(), &Unmeasured, &sets);
    let found = blockers::collect(&owners, (&key, record), blockers::stored(&record.value()), Vec::new());
    assert_eq!(Vec::from_iter(found.iter().map(|it| it.reason)), [Reason::DeletionBlocked]);
}

#[test]
fn the_prune_of_a_set_names_the_approval_of_its_applications() {
    let mut site = unlimited();
    site.generate(&WITHOUT_D);
    let approval = |site: &Site, dependents| RemovalGate::new(site.state()).approval(&fleet(), dependents);
    assert_eq!(approval(&site, Dependents::Deleted), None);
    site.decide("approve");
    assert_eq!(approval(&site, Dependents::Deleted).map(|it| it.rollout), Some(site.newest().name));
    assert_eq!(approval(&site, Dependents::Kept), None);
}

#[test]
fn an_application_that_git_brings_back_is_left_as_it_was() {
    let mut site = unlimited();
    let before = site.state().assignment(&app("d")).cloned();
    site.generate(&WITHOUT_D);
    site.generate(&["a", "b", "c", "d"]);
    assert_eq!((site.phase().as_str(), site.condition("d", DELETION_PENDING).as_str()), ("Superseded", ""));
    assert_eq!(site.state().assignment(&app("d")).cloned(), before);
}

#[test]
fn a_new_leader_keeps_a_deletion_until_it_has_run_the_generators() {
    let mut site = unlimited();
    site.generate(&WITHOUT_D);
    let (mut site, rollout) = (site.copy(), site.newest());
    site.renders = crate::planner::Renders::default();
    site.wait(200);
    assert_eq!((site.newest(), site.phase().as_str()), (rollout, "Paused"));
}

#[test]
fn a_deletion_stays_with_its_rollout_when_the_policy_is_removed() {
    for (stop, release) in [(None, "approve"), (Some("abort"), "retry")] {
        let mut site = unlimited();
        site.generate(&WITHOUT_D);
        if let Some(decision) = stop {
            site.decide(decision);
        }
        site.edit(Kind::ApplicationSet, "fleet", |set| {
            set["metadata"]["annotations"] = json!({"windlass.io/deletion-budget": "unlimited"});
        });
        site.generate(&WITHOUT_D);
        site.generate(&WITHOUT_D);
        assert!(site.is_living("d"), "before {release}");
        site.decide(release);
        site.generate(&WITHOUT_D);
        assert!(!site.is_living("d"), "after {release}");
    }
}

#[test]
fn a_deletion_names_the_commit_with_which_a_parent_changed_the_application_set() {
    for has_new_spec in [true, false] {
        let mut site = unlimited();
        site.add_parent(&[]);
        site.generate(&["a", "b", "c", "d"]);
        let renders = site.renders.clone();
        if has_new_spec {
            site.edit(Kind::ApplicationSet, "fleet", |set| set["spec"]["generators"] = json!([{"list": {}}]));
        }
        site.renders = renders;
        site.generate(&WITHOUT_D);
        site.generate(&WITHOUT_D);
        site.wait(130);
        let commit = &site.state().assignment(&app("root")).unwrap().released.as_ref().unwrap().revision;
        let cause = if has_new_spec { format!("Commit {commit} ") } else { "An edit ".to_owned() };
        assert!(site.condition("d", DELETION_PENDING).starts_with(&cause), "{cause}");
        let rollout = site.object(&site.newest());
        assert_eq!(at(&rollout, "/spec/revision") == commit.as_str(), has_new_spec);
        assert_eq!(at(&rollout, "/spec/cause") == "Commit", has_new_spec);
    }
}

#[test]
fn an_adopted_application_does_not_bring_its_deletion_to_the_new_owner() {
    let mut site = unlimited();
    site.generate(&WITHOUT_D);
    let other = json!({
        "apiVersion": "argoproj.io/v1alpha1", "kind": "ApplicationSet",
        "metadata": {"name": "other"}, "spec": {"generators": [], "template": {}},
    });
    site.hub.create(Kind::ApplicationSet, "argocd", "other", "other", other).unwrap();
    site.follow(Kind::ApplicationSet, "other", Some("careful"));
    site.edit(Kind::Application, "d", |it| {
        it["metadata"]["ownerReferences"] = json!([{"kind": "ApplicationSet", "name": "other", "uid": "other"}]);
    });
    site.wait(130);
    assert_eq!(site.condition("d", DELETION_PENDING), "");
}

#[test]
fn a_released_deletion_still_needs_the_budget() {
    let mut site = site(APPROVAL);
    site.generate(&["a", "b"]);
    site.decide("approve");
    site.generate(&["a", "b"]);
    assert!(site.is_living("d") && site.up_to_date() == "False DeletionPending");
}

#[test]
fn some_deletions_need_no_rollout() {
    let mut annotated = unlimited();
    annotated.edit(Kind::RolloutPolicy, "careful", |policy| {
        policy["metadata"]["annotations"] = json!({GATE_DELETIONS_ANNOTATION: "false"});
    });
    let mut without_cluster = unlimited();
    let key = ObjectKey::new(Kind::Cluster, "", "d");
    without_cluster.hub.apply(Command::Write { writes: vec![Write::Delete { key }] }).unwrap();
    let mut rolling = unlimited();
    rolling.edit(Kind::ApplicationSet, "fleet", |set| {
        set["metadata"]["annotations"] = json!({"windlass.io/deletion-budget": "unlimited"});
        set["spec"]["strategy"] = json!({"type": "RollingSync", "rollingSync": {"steps": [{"matchExpressions": []}]}});
    });
    for (index, mut site) in [annotated, without_cluster, rolling].into_iter().enumerate() {
        site.generate(&WITHOUT_D);
        assert!(!site.is_living("d"), "case {index}");
    }
}

#[test]
fn a_pruned_application_set_waits_for_all_its_applications() {
    let mut site = site(APPROVAL);
    site.add_parent(&[RESOURCES_FINALIZER]);
    let key = json!({"group": "argoproj.io", "kind": "ApplicationSet", "namespace": "argocd", "name": "fleet"});
    site.save_parent(&json!({"postponedPrunes": [{"key": key, "uid": "set", "revision": "r2"}]}));
    site.wait(130);
    assert_eq!(site.obstacle(&fleet()).as_deref().map(|name| name != "a"), Some(true), "only the canary is released");
    assert!(site.condition("b", DELETION_PENDING).starts_with("Commit r2"));
    site.decide("approve");
    assert_eq!(site.obstacle(&fleet()), None);
}

#[test]
fn a_parent_is_gated_by_the_descendants_that_it_deletes() {
    for (finalizers, is_gated) in [(&[RESOURCES_FINALIZER][..], true), (&[], false)] {
        let mut site = site(APPROVAL);
        site.add_parent(finalizers);
        assert_eq!(site.obstacle(&ObjectKey::application(&app("root"))).is_some(), is_gated);
    }
}
