//! Tests of a project's policy that orders several ApplicationSets, and of a policy that is edited during a rollout.

use std::collections::{BTreeMap, BTreeSet};

use windlass_hub_core::state::{TriedOutcome, TriedRecord};
use windlass_model::ids::NamespacedName;
use windlass_protocol::message::BundleRef;
use windlass_rollout::Input;
use windlass_test_support::{Random, short_or_long};

use super::*;
use crate::{
    change_plan::{ChangePlan, PlanBuilder, PlannedChange},
    planner::{ApplicationRender, inputs},
    projects::windows::tests::Hours,
    rollouts::RolloutView,
};

const NAMES: [&str; 4] = ["a", "b", "c", "d"];
const RINGS: [&str; 3] = ["staging", "early", "production"];
const POLICY: &str = r#"{"steps": [
    {"name": "staging", "applications": {"matchLabels": {"ring": "staging"}}, "soak": "20s"},
    {"name": "early", "applications": {"matchLabels": {"ring": "early"}}}, {"name": "production"}]}"#;
/// The ApplicationSet and the ring of each Application. One without an ApplicationSet belongs to the project itself.
type Layout = [(&'static str, usize); 4];
const SET_PER_ENVIRONMENT: Layout = [("test", 0), ("live", 2), ("live", 2), ("", 2)];
const ONE_SET: Layout = [("test", 0), ("test", 2), ("test", 2), ("test", 2)];

/// A site whose Applications all follow the policy of one project.
struct Project {
    site: Site,
    commit: usize,
    /// The content that Git specifies for each Application, and the commit at which the planner has rendered it.
    git: [String; 4],
    rendered: [usize; 4],
    /// The files of `a`, if they are not the parts of its content.
    staging_files: Option<&'static str>,
}

impl Project {
    fn per_environment() -> Self {
        Self::new(SET_PER_ENVIRONMENT, POLICY)
    }

    fn new(layout: Layout, policy: &str) -> Self {
        let mut site = Site::without_policy(STATE_VERSION);
        let object = |kind: &str, name: &str, spec| json!({"apiVersion": "argoproj.io/v1alpha1", "kind": kind, "metadata": {"name": name}, "spec": spec});
        let project = object("AppProject", "shop", json!({"sourceRepos": ["*"]}));
        site.hub.create(Kind::AppProject, "argocd", "shop", "shop", project).unwrap();
        for set in ["test", "live", "other"] {
            let body = object("ApplicationSet", set, json!({"generators": [], "template": {}}));
            site.hub.create(Kind::ApplicationSet, "argocd", set, set, body).unwrap();
        }
        for (name, (set, ring)) in NAMES.into_iter().zip(layout) {
            let owners = (!set.is_empty()).then(|| json!({"kind": "ApplicationSet", "name": set, "uid": set}));
            site.edit(Kind::Application, name, |value| {
                value["metadata"]["ownerReferences"] = json!(owners.as_slice());
                value["metadata"]["labels"] = json!({"ring": RINGS[ring]});
                value["spec"]["project"] = json!("shop");
                value["spec"]["source"] = json!({"repoURL": "https://git.example/shop"});
            });
        }
        site.create_policy("careful", policy);
        site.follow(Kind::AppProject, "shop", Some("careful"));
        let mut project =
            Self { site, commit: 0, git: NAMES.map(|_| "v1".to_owned()), rendered: [0; 4], staging_files: None };
        project.render(&[]);
        project
    }

    /// Pushes a commit with these contents. An empty content stays as it is.
    fn push(&mut self, contents: [&str; 4]) {
        self.commit += 1;
        for (known, new) in self.git.iter_mut().zip(contents).filter(|(_, new)| !new.is_empty()) {
            new.clone_into(known);
        }
    }

    /// Renders the newest commit for these Applications, and lets the leader work.
    fn render(&mut self, indices: &[usize]) {
        self.record_renders(indices);
        self.site.run();
    }

    /// Does the same for all Applications, except that the newest commit fails to render for `a`.
    fn render_without_staging(&mut self, is_read: bool) {
        self.record_renders(&[1, 2, 3]);
        let commit = format!("c{}", self.commit);
        let revision = if is_read { commit.clone() } else { String::new() };
        let tried = TriedRecord { uid: "a".to_owned(), revision, outcome: TriedOutcome::Failed };
        self.site.hub.apply(Command::Tried { tried: vec![(app("a"), tried)] }).unwrap();
        let record = self.site.hub.state.object(&ObjectKey::application(&app("a"))).unwrap();
        let revision = inputs::pinned("https://git.example/shop", "", "main", &commit);
        self.site.renders.record(&app("a"), record, ApplicationRender::failed(record).at(is_read.then_some(revision)));
        self.site.run();
    }

    fn move_to(&mut self, set: &str) {
        for name in NAMES {
            self.site.edit(Kind::Application, name, |value| {
                value["metadata"]["ownerReferences"] = json!([{"kind": "ApplicationSet", "name": set, "uid": set}]);
            });
        }
        self.render(&[]);
    }

    fn record_renders(&mut self, indices: &[usize]) {
        for &index in indices {
            self.site.set_target(NAMES[index], &self.git[index], &format!("c{}", self.commit));
            self.rendered[index] = self.commit;
        }
        self.site.plan();
        for (name, commit) in NAMES.into_iter().zip(self.rendered) {
            let (change, state) = (&self.site.git[name], &self.site.hub.state);
            let record = state.object(&ObjectKey::application(&app(name))).unwrap();
            let content = self.site.content_of(change.target.as_ref().unwrap());
            let content = self.staging_files.filter(|_| name == "a").unwrap_or(&content);
            let files: Vec<Input> = content.split('+').map(|part| Input::of(&[part])).collect();
            let revision = inputs::pinned("https://git.example/shop", "", "main", &format!("c{commit}"));
            self.site.renders.record(
                &app(name),
                record,
                ApplicationRender::of(record, change, &[], &files).at([revision]),
            );
        }
    }

    fn commit(&mut self, contents: [&str; 4]) {
        self.push(contents);
        self.render(&[0, 1, 2, 3]);
    }

    fn runs_after(&mut self, seconds: u64) -> String {
        self.site.work(seconds);
        self.site.runs()
    }

    fn newest(&self, set: &str) -> NamespacedName {
        RolloutView::all(self.site.state()).filter(|view| view.scope_id.name.name == set).last().unwrap().name.clone()
    }

    fn decide(&mut self, set: &str, decision: &str) {
        self.site.decide_about(&self.newest(set), decision);
    }

    fn message(&self, set: &str) -> String {
        // Some layouts leave a step empty.
        self.site.explain(&self.newest(set)).rollout.why.split("; warning: step early").next().unwrap().to_owned()
    }

    fn edit_policy(&mut self, edit: impl FnOnce(&mut serde_json::Value)) {
        self.site.edit(Kind::RolloutPolicy, "careful", |policy| edit(&mut policy["spec"]["steps"][2]));
        self.render(&[]);
    }
}

#[test]
fn production_waits_for_the_staging_of_another_set() {
    let mut project = Project::per_environment();
    project.commit(["v2"; 4]);
    assert_eq!(project.runs_after(10), "v2 v1 v1 v1");
    let expected = format!(
        "step production waits for step staging of ApplicationSet argocd/test (rollout {})",
        project.newest("test")
    );
    assert_eq!((project.message("live"), project.message("shop")), (expected.clone(), expected));
    project.site.try_suggestions();
    project.site.restart_from_snapshot();
    assert_eq!(project.runs_after(60), "v2 v2 v2 v2");
}

#[test]
fn pinning_staging_does_not_send_its_failed_change_to_another_set() {
    let mut project = Project::per_environment();
    project.commit(["bad"; 4]);
    project.runs_after(200);
    project.staging_files = Some("bad+pin");
    project.commit(["v1", "", "", ""]);
    assert_eq!(project.site.runs(), "v1 v1 v1 v1");
    assert!(project.message("live").contains("where the change has failed"), "{}", project.message("live"));
    project.staging_files = None;
    project.commit(["v2"; 4]);
    assert_eq!(project.runs_after(200), "v2 v2 v2 v2");
}

#[test]
fn a_change_that_fails_in_staging_stays_out_of_production_until_it_is_fixed() {
    // The environments read one file, or a file each.
    for (broken, later, fixed) in [("bad", "bad+x", "v2+x"), ("p2", "p2+x", "p2+x")] {
        let mut project = Project::per_environment();
        project.commit(["bad", broken, broken, broken]);
        assert_eq!(project.runs_after(200), "v1 v1 v1 v1");
        assert!(project.message("live").contains("where the change has failed"), "{}", project.message("live"));
        project.site.try_suggestions();
        project.commit(["", later, later, later]);
        assert_eq!(project.runs_after(200), "v1 v1 v1 v1");
        project.commit(["v2", fixed, fixed, fixed]);
        assert_eq!(project.runs_after(100), format!("v2 {fixed} {fixed} {fixed}"));
    }
}

#[test]
fn a_commit_that_staging_does_not_get_is_not_delayed_by_its_failure() {
    let mut project = Project::per_environment();
    project.commit(["bad", "", "", ""]);
    project.site.work(100);
    project.commit(["", "p2", "p2", "p2"]);
    assert_eq!(project.site.runs(), "v1 p2 p2 p2");
}

#[test]
fn production_waits_for_a_render_of_staging_however_long_it_takes() {
    let mut project = Project::per_environment();
    project.push(["s2", "p2", "p2", "p2"]);
    project.render(&[1, 2, 3]);
    assert_eq!(project.runs_after(300), "v1 v1 v1 v1");
    assert!(project.message("live").ends_with("still being rendered"), "{}", project.message("live"));
    project.render(&[0]);
    assert_eq!((project.site.runs(), project.runs_after(60)), ("s2 v1 v1 v1".into(), "s2 p2 p2 p2".into()));
}

#[test]
fn a_revert_that_reaches_staging_first_releases_nothing() {
    let mut project = Project::per_environment();
    project.commit(["bad"; 4]);
    project.site.work(100);
    project.push(["v1"; 4]);
    project.render(&[0]);
    assert_eq!(project.runs_after(200), "v1 v1 v1 v1");
    project.render(&[1, 2, 3]);
    assert_eq!(project.runs_after(50), "v1 v1 v1 v1");
}

#[test]
fn a_user_who_stops_staging_also_stops_production() {
    for (decision, staging) in [("abort", "v2"), ("rollback", "v1"), ("pause", "v2")] {
        let mut project = Project::per_environment();
        project.commit(["v2"; 4]);
        project.site.work(10);
        project.decide("test", decision);
        assert_eq!(project.runs_after(200), format!("{staging} v1 v1 v1"), "{decision}");
    }
}

#[test]
fn a_rollback_of_staging_blocks_a_step_that_was_waiting_for_its_approval() {
    let mut project = Project::per_environment();
    project.edit_policy(|step| step["approval"] = json!(true));
    project.commit(["s2", "p2", "p2", "p2"]);
    project.site.work(60);
    assert_eq!(project.message("live"), "step production waits for an approval");
    project.decide("test", "rollback");
    assert!(project.message("live").contains("was rolled back"), "{}", project.message("live"));
    // Skipping the order keeps the approval.
    project.decide("live", "skip");
    assert_eq!(project.runs_after(30), "v1 v1 v1 v1");
    project.decide("live", "approve");
    assert_eq!(project.site.runs(), "v1 p2 p2 v1");
}

#[test]
fn a_rollback_of_staging_stops_a_step_that_has_started() {
    let mut project = Project::per_environment();
    project.edit_policy(|step| step["maxUpdate"] = json!(1));
    project.commit(["v2"; 4]);
    for _ in 0..12 {
        if project.site.content("b") == "v1" {
            project.site.work(10);
        }
    }
    project.decide("test", "rollback");
    project.site.work(120);
    assert_eq!([project.site.content("b"), project.site.content("c")], ["v2", "v1"]);
    assert!(project.message("live").contains("was rolled back"), "{}", project.message("live"));
}

#[test]
fn a_rollback_of_one_staging_application_blocks_production_until_it_is_synced_again() {
    let mut project = Project::per_environment();
    project.edit_policy(|step| step["approval"] = json!(true));
    project.commit(["v2"; 4]);
    project.site.work(60);
    assert_eq!(project.site.operate("a", Site::operation(Some("v1"), false)), None);
    project.site.work(30);
    assert!(project.message("live").contains("was rolled back"), "{}", project.message("live"));
    assert_eq!(project.site.sync("a"), None);
    project.site.work(60);
    assert_eq!(project.message("live"), "step production waits for an approval");
}

#[test]
fn a_commit_that_staging_left_out_cannot_be_approved_for_production() {
    let mut project = Project::per_environment();
    project.edit_policy(|step| step["approval"] = json!(true));
    project.commit(["bad"; 4]);
    let broken = project.newest("live");
    project.site.work(100);
    project.commit(["v2"; 4]);
    project.site.work(60);
    assert_eq!(project.site.object(&broken)["status"]["phase"], "Superseded");
    assert_eq!(project.message("live"), "step production waits for an approval");
}

#[test]
fn a_commit_that_staging_never_rendered_stays_out_of_production() {
    let mut project = Project::per_environment();
    project.push(["v2"; 4]);
    project.render(&[1, 2, 3]);
    let skipped = project.newest("live");
    project.commit(["v3"; 4]);
    assert_eq!(project.runs_after(10), "v3 v1 v1 v1");
    assert_eq!(project.site.object(&skipped)["status"]["phase"], "Superseded");
    assert_eq!(project.runs_after(60), "v3 v3 v3 v3");
}

#[test]
fn production_waits_if_either_environment_skips_the_commit_that_changes_both() {
    let cases = [(&[0][..], "bad"), (&[0][..], "s2"), (&[1, 2, 3][..], "bad"), (&[1, 2, 3][..], "s2")];
    for (faster, staging) in cases {
        let mut project = Project::per_environment();
        project.push([staging, "p2", "p2", "p2"]);
        project.render(faster);
        project.site.restart_from_snapshot();
        project.commit([""; 4]);
        assert!(project.runs_after(10).ends_with("v1 v1 v1"), "{faster:?} {staging}");
        let expected = if staging == "bad" { "v1 v1 v1 v1" } else { "s2 p2 p2 p2" };
        assert_eq!(project.runs_after(200), expected, "{faster:?}");
    }
}

#[test]
fn commits_are_independent_once_all_environments_have_rendered_the_first() {
    let mut project = Project::per_environment();
    project.push(["bad", "", "", ""]);
    project.render(&[0]);
    project.render(&[1, 2, 3]);
    project.commit(["", "p2", "p2", "p2"]);
    assert_eq!(project.runs_after(100), "v1 p2 p2 p2");
}

#[test]
fn an_earlier_commit_that_staging_passed_is_no_evidence_for_a_quarantined_one() {
    let mut project = Project::per_environment();
    project.edit_policy(|step| step["approval"] = json!(true));
    project.commit(["s1+a", "s1+p", "", ""]);
    project.site.work(60);
    project.commit(["s1+bad", "", "", ""]);
    project.decide("test", "rollback");
    project.commit(["s2+bad", "s2+p", "", ""]);
    let untested = project.newest("live");
    project.commit(["s3+bad", "s3+p", "", ""]);
    project.site.work(30);
    assert_eq!(project.site.object(&untested)["status"]["waitingFor"], "Rollout");
}

#[test]
fn production_names_the_policy_that_keeps_staging_from_starting() {
    let mut project = Project::per_environment();
    project.site.follow(Kind::ApplicationSet, "test", Some("missing"));
    project.commit(["v2"; 4]);
    assert_eq!(project.runs_after(200), "v1 v1 v1 v1");
    let expected = "correct the missing or invalid policy of ApplicationSet argocd/test";
    assert_eq!(project.site.recommendation("b"), expected);
}

#[test]
fn deleting_the_application_that_failed_in_staging_releases_nothing() {
    let mut project = Project::per_environment();
    project.commit(["bad"; 4]);
    project.site.work(100);
    project.site.delete(Kind::Application, "a");
    project.site.wait(200);
    assert_eq!(project.site.content("b"), "v1");
    project.decide("live", "skip");
    assert_eq!(project.site.content("b"), "bad");
}

#[test]
fn a_missing_project_policy_does_not_end_the_order() {
    let mut project = Project::per_environment();
    project.commit(["v2"; 4]);
    project.site.follow(Kind::AppProject, "shop", Some("missing"));
    assert_eq!(project.runs_after(100), "v2 v1 v1 v1");
    assert_eq!(project.site.recommendation("b"), "correct the project's RolloutPolicy");
    project.site.follow(Kind::AppProject, "shop", Some("careful"));
    assert_eq!(project.runs_after(100), "v2 v2 v2 v2");
}

#[test]
fn promote_and_emergency_bypass_the_order() {
    for decision in ["promote", "emergency"] {
        let mut project = Project::per_environment();
        project.commit(["v2"; 4]);
        project.decide("test", "pause");
        project.decide("live", decision);
        assert_eq!(project.runs_after(30), "v2 v2 v2 v1", "{decision}");
    }
}

#[test]
fn a_waiting_step_gains_the_gates_of_an_edited_policy_and_loses_none() {
    let mut project = Project::per_environment();
    project.commit(["v2"; 4]);
    project.edit_policy(|step| *step = json!({"name": "renamed", "approval": true, "soak": "1h"}));
    assert_eq!(project.runs_after(60), "v2 v1 v1 v1");
    project.edit_policy(|step| *step = json!({"name": "production"}));
    assert_eq!(project.runs_after(60), "v2 v1 v1 v1");
    project.decide("live", "approve");
    assert_eq!(project.runs_after(200), "v2 v2 v2 v1");
    assert!(project.message("live").contains("soaks"), "{}", project.message("live"));
}

#[test]
fn a_set_that_skips_the_step_of_another_waits_for_it_or_has_a_warning_in_another_project() {
    let mut project = Project::per_environment();
    let warnings = |site: &Site| {
        ["test", "live"].map(|name| {
            let key = ObjectKey::new(Kind::ApplicationSet, "argocd", name);
            let record = site.state().object(&key).unwrap();
            let mut value = record.value();
            crate::status::application_set(&mut value, site.state(), &key, record);
            let mut conditions = value["status"]["conditions"].as_array().into_iter().flatten();
            conditions.find(|it| it["type"] == "RolloutOrderWarning").map(|it| it["message"].to_string())
        })
    };
    for set in ["test", "live"] {
        project.site.follow(Kind::ApplicationSet, set, Some("careful"));
    }
    assert_eq!(warnings(&project.site), [None, None]);
    project.site.follow(Kind::AppProject, "shop", None);
    assert_eq!(warnings(&project.site), [None, None]);

    project.commit(["v2"; 4]);
    assert_eq!(project.runs_after(0), "v2 v1 v1 v2");
    assert!(project.message("live").contains("waits for step staging of ApplicationSet argocd/test"));

    for name in &NAMES[1..] {
        project.site.edit(Kind::Application, name, |it| it["spec"]["project"] = json!("default"));
    }
    let [test, live] = warnings(&project.site);
    let unordered = crate::rollouts::step_coverage::unordered_sets(project.site.state());
    assert_eq!(unordered, [&app("live")]);
    assert!(test.is_none() && live.unwrap().contains("step staging of an ApplicationSet of another project"));
}

/// Returns the plan for giving the Applications these contents. An empty content stays as it is.
fn plan(project: &Project, contents: [&str; 4]) -> ChangePlan {
    let (state, mut renders, mut changed) = (project.site.state(), project.site.renders.clone(), BTreeSet::new());
    for (name, content) in NAMES.into_iter().zip(contents).filter(|(_, content)| !content.is_empty()) {
        let record = state.object(&ObjectKey::application(&app(name))).unwrap();
        let mut change = project.site.git[name].clone();
        change.target = Some(BundleRef { revision: "proposed".to_owned(), ..bundle(content) });
        renders.record(&app(name), record, ApplicationRender::of(record, &change, &[], &[Input::of(&[content])]));
        changed.insert(app(name));
    }
    let mut builder = PlanBuilder::new(ChangePlan::default());
    builder.add_rollouts(&PlannedChange {
        live: state,
        draft: state,
        renders: &renders,
        changed: &changed,
        repetitions: &BTreeMap::new(),
        calendar: &Hours,
        may_read: &|_| true,
    });
    builder.finish()
}

#[test]
fn a_plan_names_what_each_step_will_wait_for() {
    let waits = |plan: ChangePlan| {
        let steps = plan.rollouts.iter().flat_map(|rollout| &rollout.steps);
        steps.map(|step| format!("{}: {}", step.name, step.waits.concat())).collect::<Vec<_>>()
    };
    let mut project = Project::per_environment();
    let after_staging = "production: step staging of ApplicationSet argocd/test";
    assert_eq!(waits(plan(&project, ["s2", "p2", "p2", ""])), [after_staging, "staging: "]);
    assert_eq!(waits(plan(&project, ["", "p2", "p2", ""])), ["production: "]);
    project.site.set_reachable("a", false);
    let unreachable = "staging: its Applications, which are all paused or unreachable";
    assert_eq!(waits(plan(&project, ["s2", "", "", ""])), [unreachable]);
}

#[test]
fn a_plan_includes_an_application_that_a_user_has_synced_or_rolled_back() {
    let updated = |project: &Project| {
        let plan = plan(project, ["", "p3", "p3", ""]);
        plan.rollouts.iter().flat_map(|rollout| &rollout.steps).map(|step| step.applications).collect::<Vec<_>>()
    };
    let mut project = Project::per_environment();
    project.commit(["v2"; 4]);
    assert_eq!(project.site.sync("b"), None);
    project.site.work(100);
    assert_eq!(updated(&project), [2]);
    assert_eq!(project.site.operate("b", Site::operation(Some("v1"), false)), None);
    project.site.work(30);
    assert_eq!(updated(&project), [2]);
}

#[test]
fn a_plan_names_the_steps_that_test_nothing() {
    let project = Project::new([("live", 0), ("live", 2), ("live", 2), ("live", 2)], POLICY);
    let plan = plan(&project, ["", "p2", "", ""]);
    assert_eq!(plan.rollouts[0].unaffected_steps, ["staging"]);
    let warnings: Vec<&str> = plan.problems.iter().map(|problem| problem.message.as_str()).collect();
    assert_eq!(warnings, ["step early selects none of its Applications, so it tests nothing and may stop the rollout"]);
}

/// A project with its own record of what each commit changed, and of what each Application ran healthy.
struct Observed {
    project: Project,
    layout: Layout,
    /// For each Application, the commit that introduced each of its contents.
    commits: [BTreeMap<String, usize>; 4],
    /// For each Application, the newest commit that it has reported as healthy.
    healthy: [usize; 4],
    seed: u64,
}

impl Observed {
    fn commit(&mut self, shared: Option<&str>, private: [bool; 4]) {
        let number = self.project.commit + 1;
        let contents = [0, 1, 2, 3].map(|index| {
            let old = self.project.git[index].as_str();
            let (old_shared, old_private) = old.split_once('+').unwrap_or((old, NAMES[index]));
            let shared = shared.map_or_else(|| old_shared.to_owned(), |prefix| format!("{prefix}{number}"));
            let own = if private[index] { format!("{}{number}", NAMES[index]) } else { old_private.to_owned() };
            format!("{shared}+{own}")
        });
        for (commits, content) in self.commits.iter_mut().zip(&contents) {
            commits.entry(content.clone()).or_insert(number);
        }
        self.project.push(contents.each_ref().map(String::as_str));
    }

    fn running(&self, index: usize) -> usize {
        self.commits[index].get(self.project.site.content(NAMES[index])).copied().unwrap_or_default()
    }

    fn work(&mut self) {
        for (index, name) in NAMES.into_iter().enumerate() {
            if !self.project.site.content(name).starts_with("bad") {
                self.healthy[index] = self.healthy[index].max(self.running(index));
            }
        }
        self.project.site.work(10);
        self.check();
    }

    /// Lifts the quarantines that still block a target. A resource whose addition was rolled back stays out until then.
    fn retry_quarantined(&mut self) {
        let site = &mut self.project.site;
        for name in NAMES {
            let track = site.state().ledger().track(&app(name));
            let blocking = track.and_then(|(_, scope, track)| scope.rollout(track.block?.rollout)?.name.clone());
            if let Some(rollout) = blocking {
                drop(site.annotate(&rollout, "retry"));
            }
        }
        site.run();
    }

    /// Checks that every commit that an Application runs was healthy in the earlier steps of the other scopes.
    fn check(&self) {
        for (later, earlier) in (0..4).flat_map(|later| (0..4).map(move |earlier| (later, earlier))) {
            let ((own, rank), other) = (self.layout[later], self.layout[earlier]);
            let step = (0..4).filter(|index| self.layout[*index] == other);
            let healthy = step.map(|index| self.healthy[index]).max().unwrap();
            let mut deployed = self.commits[later].values().filter(|commit| **commit <= self.running(later));
            let untested = deployed.find(|it| **it > healthy && self.commits[earlier].values().any(|own| own == *it));
            let is_ordered = own != other.0 && other.1 < rank;
            assert!(
                !is_ordered || untested.is_none(),
                "seed {}: {later} runs {untested:?} before {earlier}",
                self.seed
            );
        }
    }
}

#[test]
fn random_layouts_deploy_commits_in_order_and_converge() {
    for seed in 0..short_or_long(8, 200) {
        let mut random = Random::new(seed);
        let layout = NAMES.map(|_| (*random.pick(&["test", "live", "other", ""]), random.below(3)));
        // A layout can leave a step empty.
        let project = Project::new(layout, &POLICY.replace(r#""applications""#, r#""optional": true, "applications""#));
        let mut run = Observed { project, layout, commits: Default::default(), healthy: [0; 4], seed };
        for _ in 0..30 {
            match random.below(10) {
                0..=2 => {
                    // The planner finishes one commit before it starts the next.
                    run.project.render(&[0, 1, 2, 3]);
                    run.commit(*random.pick(&[None, None, Some("s"), Some("bad")]), NAMES.map(|_| random.chance(40)));
                    run.project.render(&[random.below(4)]);
                }
                3..=4 => run.project.render(&[0, 1, 2, 3]),
                5 => {
                    let all: Vec<_> = RolloutView::all(run.project.site.state()).map(|it| it.name.clone()).collect();
                    if let Some(name) = random.try_pick(&all).cloned() {
                        let decision = *random.pick(&["abort", "rollback", "retry"]);
                        drop(run.project.site.annotate(&name, decision));
                        run.project.site.run();
                    }
                }
                _ => (0..=random.below(4)).for_each(|_| run.work()),
            }
            run.check();
        }
        run.project.render(&[0, 1, 2, 3]);
        run.commit(Some("s"), [true; 4]);
        run.project.render(&[0, 1, 2, 3]);
        for _ in 0..40 {
            if run.project.site.runs() == run.project.git.join(" ") {
                break;
            }
            run.retry_quarantined();
            run.work();
        }
        let site = &run.project.site;
        let messages: Vec<_> = RolloutView::all(site.state()).map(|it| (it.name, it.message().why)).collect();
        assert_eq!(site.runs(), run.project.git.join(" "), "seed {seed}: {layout:?}: {messages:#?}");
    }
}

#[test]
fn production_waits_for_a_staging_that_was_already_unrenderable() {
    // An invalid spec fails before its source is read. The third case has more commits than a track records.
    for (is_read, later) in [(true, 1), (false, 1), (true, 40)] {
        let mut project = Project::per_environment();
        for contents in [[""; 4], ["", "p2", "p2", "p2"]].into_iter().chain(std::iter::repeat_n([""; 4], later)) {
            project.push(contents);
            project.render_without_staging(is_read);
        }
        assert_eq!(project.runs_after(200), "v1 v1 v1 v1");
        project.commit(["s2", "", "", ""]);
        assert_eq!(project.runs_after(10), "s2 v1 v1 v1");
        assert_eq!(project.runs_after(100), "s2 p2 p2 p2");
    }
}

#[test]
fn a_move_to_another_set_completes_no_change() {
    for is_paused in [false, true] {
        let mut project = Project::new(ONE_SET, POLICY);
        project.commit(["v2"; 4]);
        assert_eq!(project.runs_after(5), "v2 v1 v1 v1");
        if is_paused {
            project.decide("test", "pause");
        }
        project.move_to("other");
        if is_paused {
            assert_eq!(project.runs_after(200), "v2 v1 v1 v1");
            project.decide("test", "resume");
        }
        assert_eq!(project.runs_after(10), "v2 v1 v1 v1", "the soak starts again");
        assert_eq!(project.runs_after(100), "v2 v2 v2 v2");
    }
}

#[test]
fn a_move_to_another_set_lifts_no_quarantine() {
    for content in ["v2", "bad"] {
        let mut project = Project::new(ONE_SET, POLICY);
        project.commit([content; 4]);
        project.site.work(100);
        if content == "v2" {
            project.decide("test", "rollback");
        }
        assert_eq!(project.runs_after(100), "v1 v1 v1 v1");
        project.move_to("other");
        for _ in 0..10 {
            assert_eq!(project.runs_after(10), "v1 v1 v1 v1", "{content}");
        }
        project.site.try_suggestions();
        project.commit(["v3"; 4]);
        assert_eq!(project.runs_after(100), "v3 v3 v3 v3", "{content}");
    }
}

#[test]
fn a_set_that_has_tested_its_own_change_does_not_stop_for_the_failure_of_another() {
    for (production, expected) in [("ui2", "v1 v1 ui2 ui2"), ("untested", "v1 v1 ui2 v1")] {
        let mut project = Project::new([("test", 0), ("test", 2), ("live", 0), ("live", 2)], POLICY);
        project.commit(["bad", "bad", "ui2", production]);
        assert_eq!(project.runs_after(150), expected);
    }
}

#[test]
fn production_does_not_wait_for_a_staging_tenant_whose_own_change_has_failed() {
    let mut project = Project::new([("test", 0), ("test", 0), ("live", 2), ("live", 2)], POLICY);
    project.commit(["bad", "", "", ""]);
    project.site.work(100);
    project.commit(["bad+2", "v1+2", "v1+2", "v1+2"]);
    assert_eq!(project.site.runs(), "v1 v1+2 v1 v1");
    assert_eq!(project.runs_after(100), "v1 v1+2 v1+2 v1+2");
}
