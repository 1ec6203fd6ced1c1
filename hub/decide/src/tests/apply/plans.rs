//! Tests of plans in several parts: they are invisible until activation, and skip Applications that have changed since.

use std::collections::BTreeMap;

use windlass_hub_core::state::MemberState;

use super::*;
use crate::planner::{self, PlanLimits, Plans};

const SET: &str = "set-uid";

fn app(name: &str) -> NamespacedName {
    NamespacedName::new("argocd", name)
}

/// Returns a hub with an ApplicationSet and its Applications `a` to `g`.
fn fleet() -> Hub {
    let mut hub = Hub::new();
    let body = json!({
        "apiVersion": "argoproj.io/v1alpha1", "kind": "ApplicationSet", "metadata": {"name": "fleet"},
        "spec": {"generators": [], "template": {}},
    });
    hub.create(Kind::ApplicationSet, "argocd", "fleet", SET, body).unwrap();
    for name in ["a", "b", "c", "d", "e", "f", "g"] {
        let body = json!({
            "apiVersion": "argoproj.io/v1alpha1", "kind": "Application",
            "metadata": {"name": name, "ownerReferences": [{"kind": "ApplicationSet", "name": "fleet", "uid": SET}]},
            "spec": {"destination": {"name": "east"}},
        });
        hub.create(Kind::Application, "argocd", name, name, body).unwrap();
    }
    hub
}

/// Plans a change to all Applications, and returns the commands that stage it and those that activate it.
fn plan(hub: &Hub, content: &str, limits: PlanLimits) -> (Vec<Command>, Vec<Command>) {
    let mut plans = Plans::new(&hub.state, RolloutCause::Commit, limits);
    let (mut staged, mut names) = (Vec::new(), 0);
    for (key, record) in hub.state.objects(Kind::Application, None) {
        let change = change(&key.name.name, &record.uid, content, true);
        let planned = planner::change_to_propose(&hub.state, record, change).unwrap();
        staged.extend(plans.add(record, planned, |owner| {
            names += 1;
            (
                NamespacedName::new("argocd", format!("{}-{content}-{names}", owner.name.name)),
                format!("{content}-{names}"),
            )
        }));
    }
    (staged, plans.finish())
}

fn twos() -> PlanLimits {
    PlanLimits { changes: 2, ..PlanLimits::default() }
}

fn released(hub: &Hub, content: &str) -> usize {
    hub.state.assignments().filter(|(_, record)| record.released == Some(bundle(content))).count()
}

pub(crate) fn reread(hub: &Hub) -> State {
    let mut records = Vec::new();
    snapshot::write::<snapshot::SnapshotError>(&hub.state, |record| {
        records.push(record);
        Ok(())
    })
    .unwrap();
    snapshot::read(records.iter().map(Vec::as_slice)).unwrap()
}

#[test]
fn a_plan_in_parts_is_one_rollout() {
    let mut hub = fleet();
    let (staged, activated) = plan(&hub, "v1", twos());
    assert_eq!((staged.len(), activated.len()), (3, 1));
    for command in staged {
        hub.apply(command).unwrap();
    }
    assert_eq!((hub.state.rollouts().count(), hub.state.assignments().count()), (0, 0), "a staged plan is invisible");
    assert!(
        hub.state.bundles().any(|digest| digest == bundle("v1").digest),
        "staged bundles are not garbage-collected"
    );
    for command in activated {
        hub.apply(command).unwrap();
    }
    let (name, rollout) = hub.state.rollouts().next().map(|(name, rollout)| (name.clone(), rollout.clone())).unwrap();
    assert_eq!(rollout.spec.steps[0].members.len(), 7, "all members are known");
    assert_eq!(released(&hub, "v1"), 1, "only the change in the Activate command is deployed");

    // Another hub continues from a snapshot.
    hub.state = reread(&hub);
    let mut proceeded = 0;
    while let Some(command) = planner::proceed(&hub.state) {
        hub.apply(command).unwrap();
        proceeded += 1;
        assert_eq!(released(&hub, "v1"), 1 + 2 * proceeded);
    }
    assert_eq!((proceeded, hub.state.plans().count()), (3, 0));
    for (seq, name) in (1..).zip(["a", "b", "c", "d", "e", "f", "g"]) {
        assert_eq!(hub.state.rollout(&name_of(&hub, name)).unwrap().phase, RolloutPhase::Progressing);
        hub.receipt(seq, name, "v1", HealthStatus::Healthy).unwrap();
    }
    assert_eq!(hub.state.rollout(&name).unwrap().phase, RolloutPhase::Succeeded);
    assert_eq!(snapshot::hash(&reread(&hub)), snapshot::hash(&hub.state));
}

fn name_of(hub: &Hub, application: &str) -> NamespacedName {
    hub.state.assignment(&app(application)).unwrap().rollout.clone().unwrap()
}

#[test]
fn applications_that_changed_since_planning_are_skipped() {
    let mut hub = fleet();
    let (staged, activated) = plan(&hub, "v1", twos());
    staged.into_iter().chain(activated).for_each(|command| drop(hub.apply(command).unwrap()));
    // While parts are pending, one Application gets a new spec and another is deleted.
    let mut value = hub.object("c").unwrap();
    value["spec"]["syncPolicy"] = json!({"automated": {}});
    let key = ObjectKey::new(Kind::Application, "argocd", "c");
    let write = Write::Replace { key, part: Part::Main, body: value.to_string(), sealed: None };
    hub.apply(Command::Write { writes: vec![write] }).unwrap();
    hub.delete("d");
    while let Some(command) = planner::proceed(&hub.state) {
        hub.apply(command).unwrap();
    }
    assert_eq!(released(&hub, "v1"), 5);
    assert!(hub.state.assignment(&app("c")).is_none(), "it is planned again");
    let (_, rollout) = hub.state.rollouts().next().unwrap();
    let superseded = rollout.done.iter().map(|(name, state)| (name.name.as_str(), state)).collect::<Vec<_>>();
    assert_eq!(superseded, [("c", MemberState::Superseded), ("d", MemberState::Superseded)]);
}

#[test]
fn a_plan_for_an_older_commit_does_not_undo_a_newer_one() {
    let mut hub = fleet();
    let (_, older) = plan(&hub, "old", PlanLimits::default());
    let (_, newer) = plan(&hub, "new", PlanLimits::default());
    newer.into_iter().chain(older).for_each(|command| drop(hub.apply(command).unwrap()));
    assert_eq!((released(&hub, "new"), released(&hub, "old")), (7, 0));
    assert_eq!(hub.state.rollouts().count(), 1);
}

#[test]
fn a_plan_without_one_of_its_parts_is_refused_and_forgotten() {
    let mut hub = fleet();
    let (mut staged, activated) = plan(&hub, "v1", twos());
    staged.pop();
    staged.into_iter().for_each(|command| drop(hub.apply(command).unwrap()));
    let refused = hub.apply(activated[0].clone()).unwrap_err();
    assert!(refused.to_string().contains("part 2 of plan v1-1 is missing"), "{refused}");
    for _ in 0..360 {
        assert_eq!(hub.state.plans().count(), 1);
        hub.apply(Command::Tick { elapsed: windlass_hub_core::apply::TICK_MAX }).unwrap();
    }
    assert_eq!((hub.state.plans().count(), hub.state.staged("v1-1", 0)), (0, None));
}

#[test]
fn no_plan_has_more_members_than_a_rollout_may() {
    let hub = fleet();
    let limits = PlanLimits { plan: 3, ..twos() };
    let (staged, activated) = plan(&hub, "v1", limits);
    let mut sizes = BTreeMap::new();
    for command in staged.into_iter().chain(activated) {
        let (Command::Stage { plan, changes, .. } | Command::Activate { rollout_uid: plan, changes, .. }) = command
        else {
            panic!("{command:?}")
        };
        *sizes.entry(plan).or_insert(0) += changes.len();
    }
    assert_eq!(sizes.into_values().collect::<Vec<_>>(), [3, 3, 1]);
}

#[test]
fn plans_that_lost_their_planner_make_room_for_others() {
    let mut hub = fleet();
    let (staged, activated) = plan(&hub, "v1", twos());
    staged.into_iter().chain(activated).for_each(|command| drop(hub.apply(command).unwrap()));
    let stage = |plan: usize| Command::Stage { plan: format!("lost-{plan:03}"), part: 0, changes: Vec::new() };
    for plan in 0..250 {
        hub.apply(stage(plan)).unwrap();
        hub.apply(Command::Tick { elapsed: Millis(1) }).unwrap();
    }
    assert!(hub.state.plans().count() <= 100);
    assert!(hub.state.staged("lost-000", 0).is_none() && hub.state.staged("lost-249", 0).is_some());
    while let Some(command) = planner::proceed(&hub.state) {
        hub.apply(command).unwrap();
    }
    assert_eq!(released(&hub, "v1"), 7, "an activated plan is never discarded");
}

#[test]
fn owners_are_planned_as_a_whole() {
    let mut hub = fleet();
    for name in ["b2", "h", "i"] {
        let body = json!({
            "apiVersion": "argoproj.io/v1alpha1", "kind": "Application", "metadata": {"name": name},
            "spec": {"destination": {"name": "east"}},
        });
        hub.create(Kind::Application, "argocd", name, name, body).unwrap();
    }
    let all = hub.state.objects(Kind::Application, None).map(|(key, _)| key.name.clone());
    let groups = planner::groups(&hub.state, all.chain([app("gone")]), 2);
    let groups: Vec<String> =
        groups.iter().map(|group| group.iter().map(|name| name.name.as_str()).collect::<Vec<_>>().join(" ")).collect();
    assert_eq!(groups, ["b2 h", "i a b c d e f g"]);
}
