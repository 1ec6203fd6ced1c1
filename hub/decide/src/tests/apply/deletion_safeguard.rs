//! Tests of the deletion safeguard of ApplicationSets: the budget, approvals, the undelete period and restoring.

mod previews;
mod unsent;

use std::collections::BTreeMap;

use windlass_generate::{GeneratedApplication, GeneratorCount, GeneratorRun};
use windlass_hub_core::command::Undeletion;
use windlass_model::resource::{
    APPROVED_ANNOTATION, ApplicationSetSpec, GENERATORS_ANNOTATION, UNDELETED_ANNOTATION, WITHHELD_ANNOTATION,
};

use super::*;
use crate::planner::sets::{self, SetPlan};

const SET: &str = "set-uid";

fn set_key() -> ObjectKey {
    ObjectKey::new(Kind::ApplicationSet, "argocd", "fleet")
}

fn made(name: &str, namespace: &str) -> GeneratedApplication {
    GeneratedApplication {
        name: name.to_owned(),
        namespace: "argocd".to_owned(),
        labels: BTreeMap::new(),
        annotations: BTreeMap::new(),
        finalizers: vec![RESOURCES_FINALIZER.to_owned()],
        spec: json!({"project": "default", "destination": {"name": "east", "namespace": namespace}}),
        project: "default".to_owned(),
        warnings: Vec::new(),
        made_of: Digest::of(name.as_bytes()),
        source_cluster: None,
    }
}

fn names(count: usize) -> Vec<String> {
    (0..count).map(|index| format!("app-{index:02}")).collect()
}

/// A hub with one ApplicationSet, and a planner whose generator output the test controls.
struct Fleet {
    hub: Hub,
    uids: u32,
}

impl Fleet {
    /// Creates the ApplicationSet with `count` deployed Applications.
    fn new(count: usize, annotations: Value) -> Self {
        let mut fleet = Self { hub: Hub::new(), uids: 0 };
        let body = json!({
            "apiVersion": "argoproj.io/v1alpha1", "kind": "ApplicationSet",
            "metadata": {"name": "fleet", "annotations": annotations}, "spec": {"generators": [], "template": {}},
        });
        fleet.hub.create(Kind::ApplicationSet, "argocd", "fleet", SET, body).unwrap();
        // An unrelated Application, so that neither the cluster nor the project ever becomes empty.
        fleet.hub.application("other", "other", &[]);
        fleet.hub.target("other", "other", "v1", true).unwrap();
        fleet.generate(&names(count));
        fleet.run_all();
        fleet
    }

    fn plan(&mut self, generated: &[GeneratedApplication], counts: &[GeneratorCount]) -> SetPlan {
        self.plan_for(&set_key(), generated, counts)
    }

    fn plan_for(&mut self, key: &ObjectKey, generated: &[GeneratedApplication], counts: &[GeneratorCount]) -> SetPlan {
        let set = self.hub.state.object(key).unwrap().clone();
        let (state, spec, wall) = (&self.hub.state, ApplicationSetSpec::default(), Millis::from_secs(1_000));
        let uids = &mut self.uids;
        let new_uid = || {
            *uids += 1;
            format!("uid-{uids}")
        };
        let run = GeneratorRun { counts: counts.to_vec(), ..Ok(generated.to_vec()).into() };
        sets::plan(state, (key, &set), &sets::Moves::default(), &spec, &run, wall, new_uid)
    }

    fn apply_as_hub(&mut self, command: Command) -> Result<Reply, Rejection> {
        self.apply_as("hub", command)
    }

    fn apply_as(&mut self, subject: &str, command: Command) -> Result<Reply, Rejection> {
        let envelope = Envelope { subject: subject.to_owned(), ..self.hub.envelope(command, Vec::new()) };
        self.hub.state.apply(&envelope).result
    }

    fn carry_out(&mut self, plan: SetPlan) {
        for command in plan.first {
            self.apply_as_hub(command).unwrap();
        }
        self.apply_as_hub(Command::Write { writes: plan.writes }).unwrap();
        let subject = if plan.approves_previews { crate::planner::previews::APPROVER } else { "hub" };
        self.apply_as(subject, Command::Write { writes: plan.report }).unwrap();
    }

    fn generate(&mut self, names: &[String]) {
        let generated: Vec<GeneratedApplication> = names.iter().map(|name| made(name, "shop")).collect();
        let plan = self.plan(&generated, &[]);
        self.carry_out(plan);
    }

    /// Deploys a bundle to every generated Application.
    fn run_all(&mut self) {
        let owned = self.hub.state.objects(Kind::Application, None).filter(|(_, record)| !record.owners.is_empty());
        let owned: Vec<_> = owned.map(|(key, record)| (key.name.name.clone(), record.uid.clone())).collect();
        for (name, uid) in owned {
            self.hub.target(&name, &uid, "v1", true).unwrap();
        }
    }

    fn pass(&mut self, time: Millis) {
        for _ in 0..time.0.div_ceil(windlass_hub_core::apply::TICK_MAX.0) {
            self.hub.apply(Command::Tick { elapsed: windlass_hub_core::apply::TICK_MAX }).unwrap();
        }
    }

    /// Returns the generated Applications that are not being deleted.
    fn living(&self) -> Vec<String> {
        let apps = self.hub.state.objects(Kind::Application, None);
        let apps = apps.filter(|(_, record)| !record.deleting && *record.owners == [SET]);
        apps.map(|(key, _)| key.name.name.clone()).collect()
    }

    fn set(&self) -> Value {
        self.hub.state.object(&set_key()).unwrap().value()
    }

    fn annotation(&self, name: &str) -> String {
        windlass_formats::json::text(&self.set(), &["metadata", "annotations", name]).to_owned()
    }

    fn annotate(&mut self, name: &str, text: &str) {
        let mut value = self.set();
        windlass_formats::json::set(&mut value, &["metadata", "annotations", name], json!(text));
        let write = Write::Replace { key: set_key(), part: Part::Main, body: value.to_string(), sealed: None };
        self.hub.apply(Command::Write { writes: vec![write] }).unwrap();
    }

    fn undelete(&mut self, name: &str, uid: &str) -> Value {
        let applications = vec![Undeletion { name: name.to_owned(), uid: uid.to_owned() }];
        let (rollout, rollout_uid) = (NamespacedName::new("argocd", format!("back-{uid}")), format!("r-{uid}"));
        let command = Command::Undelete { set: set_key(), set_uid: SET.to_owned(), applications, rollout, rollout_uid };
        let reply = self.hub.apply(command).unwrap();
        serde_json::from_str(&reply.bodies[0]).unwrap_or_default()
    }

    /// Sends the due deletions, and returns the number of those in progress.
    fn tombstones(&mut self) -> usize {
        self.hub.send_deletions();
        self.hub.state.cluster(CLUSTER).unwrap().tombstones.len()
    }
}

#[test]
fn a_deletion_that_a_cluster_upgrade_may_have_caused_needs_an_approval() {
    use windlass_model::resource::{AUTO_LABEL_CLUSTER_INFO_LABEL, KUBERNETES_VERSION_LABEL};

    for (label, is_automatic, left) in
        [(KUBERNETES_VERSION_LABEL, "true", 20), (KUBERNETES_VERSION_LABEL, "false", 19), ("region", "true", 19)]
    {
        let (mut fleet, east) = (Fleet::new(20, json!({})), ObjectKey::new(Kind::Cluster, "", "east"));
        let (mut set, mut cluster) = (fleet.set(), fleet.hub.state.object(&east).unwrap().value());
        set["spec"]["generators"] = json!([{"clusters": {"selector": {"matchLabels": {label: "v1.31.2"}}}}]);
        cluster["metadata"]["labels"] = json!({AUTO_LABEL_CLUSTER_INFO_LABEL: is_automatic});
        for (key, value) in [(set_key(), set), (east, cluster)] {
            let write = Write::Replace { key, part: Part::Main, body: value.to_string(), sealed: None };
            fleet.hub.apply(Command::Write { writes: vec![write] }).unwrap();
        }
        fleet.generate(&names(19));
        assert_eq!(fleet.living().len(), left, "{label} {is_automatic}");
        fleet.annotate(APPROVED_ANNOTATION, &fleet.annotation(WITHHELD_ANNOTATION));
        fleet.generate(&names(19));
        assert_eq!(fleet.living().len(), 19);
    }
}

#[test]
fn a_run_beyond_the_budget_deletes_nothing_until_it_is_approved() {
    let mut fleet = Fleet::new(20, json!({}));
    let all = names(20);
    fleet.generate(&all[..17]);
    assert_eq!(fleet.living().len(), 20);
    let set = fleet.set();
    let message = at(&set, "/status/conditions/0/message");
    assert!(
        message.contains("would delete 3 Applications (app-17, app-18, app-19)")
            && message.contains("3 of 20 Applications, the budget is 2"),
        "{message}"
    );
    assert_eq!(at(&set, "/status/conditions/0/status"), "True");

    let approval = fleet.annotation(WITHHELD_ANNOTATION);
    // The approval does not cover a different, larger deletion.
    fleet.annotate(APPROVED_ANNOTATION, &approval);
    fleet.generate(&all[..10]);
    assert_eq!(fleet.living().len(), 20);
    fleet.generate(&all[..17]);
    assert_eq!(fleet.living().len(), 17);
    fleet.generate(&all[..17]);
    assert_eq!((fleet.annotation(WITHHELD_ANNOTATION), fleet.annotation(APPROVED_ANNOTATION)), Default::default());
    // Approved deletions do not use the budget.
    assert_eq!(fleet.hub.state.withdrawn_by(SET), 0);
}

#[test]
fn deletions_that_await_an_approval_stop_other_changes_only_if_an_older_hub_has_stopped_them() {
    for is_upgraded in [false, true] {
        let mut fleet = Fleet::new(4, json!({}));
        fleet.generate(&names(2));
        if is_upgraded {
            let body = fleet.set().to_string().replace("DeletionPending", "ErrorOccurred");
            let write = Write::Replace { key: set_key(), part: Part::Status, body, sealed: None };
            fleet.apply_as_hub(Command::Write { writes: vec![write] }).unwrap();
        }
        let labels = BTreeMap::from([("release".to_owned(), "v2".to_owned())]);
        let generated = ["app-00", "app-01", "new"].map(|name| GeneratedApplication {
            labels: labels.clone(),
            ..made(name, if name == "new" { "other" } else { "shop" })
        });
        // The second run sees the status that the first one has written.
        let plans = [(); 2].map(|()| {
            let plan = fleet.plan(&generated, &[]);
            let result = (plan.is_applied, plan.writes.len());
            fleet.carry_out(plan);
            result
        });
        assert_eq!(plans, if is_upgraded { [(false, 0); 2] } else { [(true, 3), (true, 0)] });
        assert_eq!(fleet.living().len(), if is_upgraded { 4 } else { 5 });
        assert_ne!(fleet.annotation(WITHHELD_ANNOTATION), "");
    }
}

#[test]
fn a_renamed_application_waits_for_the_deletion_of_its_predecessor() {
    let mut fleet = Fleet::new(4, json!({}));
    fleet.generate(&["app-00", "app-01", "renamed-02", "renamed-03"].map(str::to_owned));
    assert_eq!(fleet.living(), names(4));
}

#[test]
fn the_budget_is_for_a_day_and_can_be_larger() {
    let mut fleet = Fleet::new(20, json!({}));
    let all = names(20);
    fleet.generate(&all[..19]);
    fleet.generate(&all[..18]);
    fleet.generate(&all[..17]);
    assert_eq!(fleet.living().len(), 18);
    fleet.annotate("windlass.io/deletion-budget", "3");
    fleet.generate(&all[..17]);
    assert_eq!(fleet.living().len(), 17);
    fleet.generate(&all[..16]);
    assert_eq!(fleet.living().len(), 17);
    fleet.pass(Millis::from_secs(25 * 3_600));
    fleet.generate(&all[..16]);
    assert_eq!(fleet.living().len(), 16);
}

#[test]
fn an_invalid_budget_blocks_all_deletions() {
    let left = |version: u32, setting: &str| {
        let mut fleet = Fleet::new(20, json!({}));
        fleet.hub.state.meta_mut().version = version;
        let map = json!({"apiVersion": "v1", "kind": "ConfigMap", "metadata": {"name": "argocd-cm"},
            "data": {"windlass.deletion-budget": setting}});
        fleet.hub.create(Kind::ConfigMap, "argocd", "argocd-cm", "cm", map).unwrap();
        fleet.generate(&names(19));
        fleet.living().len()
    };
    assert_eq!(left(windlass_hub_core::STATE_VERSION, "none"), 20);
    assert_eq!(left(windlass_hub_core::STATE_VERSION, "0 %"), 20);
    assert_eq!(left(windlass_hub_core::STATE_VERSION, ""), 19);
    assert_eq!(left(5, "none"), 19);
}

#[test]
fn the_last_of_a_set_of_a_cluster_and_of_a_project_need_an_approval() {
    let mut fleet = Fleet::new(2, json!({"windlass.io/deletion-budget": "unlimited"}));
    fleet.generate(&[]);
    assert_eq!(fleet.living().len(), 2);
    assert!(at(&fleet.set(), "/status/conditions/0/message").contains("no Application of the set would be left"));

    let mut fleet = Fleet::new(3, json!({"windlass.io/deletion-budget": "100%"}));
    fleet.hub.delete("other");
    let west = json!({"apiVersion": "windlass.io/v1alpha1", "kind": "Cluster", "metadata": {"name": "west"}});
    fleet.hub.create(Kind::Cluster, "", "west", "west-uid", west).unwrap();
    let mut elsewhere = change("app-00", "uid-1", "v1", true);
    elsewhere.cluster = Some("west-uid".to_owned());
    let (rollout, owner) = (NamespacedName::new("argocd", "west"), set_key());
    fleet.hub.activate(rollout, owner, elsewhere).unwrap();
    fleet.generate(&names(3)[1..]);
    assert_eq!(fleet.living().len(), 3);
    let set = fleet.set();
    let message = at(&set, "/status/conditions/0/message");
    assert!(message.contains("cluster west would be left without any Application"), "{message}");
}

#[test]
fn changing_the_destination_uses_the_budget() {
    let mut fleet = Fleet::new(4, json!({}));
    let to = |moved: usize| -> Vec<GeneratedApplication> {
        let place = |index: usize| if index < moved { "elsewhere" } else { "shop" };
        names(4).iter().enumerate().map(|(index, name)| made(name, place(index))).collect()
    };
    let plan = fleet.plan(&to(2), &[]);
    assert!(plan.first.is_empty() && plan.writes.is_empty());
    fleet.carry_out(plan);
    assert!(
        at(&fleet.set(), "/status/conditions/0/message")
            .contains("destination or project of 2 Applications (app-00, app-01)")
    );
    let plan = fleet.plan(&to(1), &[]);
    fleet.carry_out(plan);
    assert_eq!(at(&fleet.hub.object("app-00").unwrap(), "/spec/destination/namespace"), "elsewhere");
    assert_eq!(fleet.hub.state.withdrawn_by(SET), 1);
}

#[test]
fn a_generator_that_turned_empty_changes_nothing() {
    let mut fleet = Fleet::new(3, json!({}));
    let count = |count: u64| vec![GeneratorCount { generator: "generators[0].merge[1].git".to_owned(), count }];
    let generated: Vec<GeneratedApplication> = names(3).iter().map(|name| made(name, "shop")).collect();
    let plan = fleet.plan(&generated, &count(3));
    fleet.carry_out(plan);
    let known = fleet.annotation(GENERATORS_ANNOTATION);
    assert!(known.contains("merge[1].git") && known.contains("\"count\":3"), "{known}");
    let mut changed = generated;
    changed[0].labels.insert("tier".to_owned(), "none".to_owned());
    let plan = fleet.plan(&changed, &count(0));
    assert!(plan.writes.is_empty() && plan.first.is_empty());
    fleet.carry_out(plan);
    assert!(at(&fleet.set(), "/status/conditions/0/message").contains("merge[1].git no longer returns any results"));
    let approval = fleet.annotation(WITHHELD_ANNOTATION);
    fleet.annotate(APPROVED_ANNOTATION, &approval);
    let plan = fleet.plan(&changed, &count(0));
    assert_eq!(plan.writes.len(), 1);
}

#[test]
fn a_deleted_application_keeps_running_for_the_undelete_period() {
    let mut fleet = Fleet::new(10, json!({}));
    let all = names(10);
    fleet.generate(&all[..9]);
    let value = fleet.hub.object("app-09").unwrap();
    assert!(at(&value, "/status/conditions/0/message").starts_with("HeldForUndelete"), "{value}");
    fleet.pass(Millis::from_secs(290));
    assert!(crate::planner::timers::awaits_time(&fleet.hub.state), "the clock must not slow down");
    assert_eq!(fleet.tombstones(), 0);
    let application = NamespacedName::new("argocd", "app-09");
    assert!(fleet.hub.state.assignment(&application).is_some());
    fleet.pass(Millis::from_secs(10));
    assert_eq!(fleet.tombstones(), 1);

    // Without an undelete period, resources are deleted at once, as in Argo CD.
    let mut fleet = Fleet::new(10, json!({"windlass.io/undelete-hold": "0"}));
    fleet.generate(&all[..9]);
    assert_eq!(fleet.tombstones(), 1);
}

#[test]
fn undelete_restores_the_same_application_during_the_undelete_period() {
    let mut fleet = Fleet::new(10, json!({}));
    let all = names(10);
    let before = fleet.hub.object("app-09").unwrap();
    let generation = fleet.hub.generation();
    fleet.generate(&all[..9]);
    let back = fleet.undelete("app-09", "new");
    assert_eq!(back["metadata"]["uid"], before["metadata"]["uid"]);
    assert_eq!(back["metadata"]["finalizers"], before["metadata"]["finalizers"]);
    assert!(back["metadata"]["deletionTimestamp"].is_null() && back["status"]["conditions"].is_null());
    assert_eq!((fleet.hub.generation(), fleet.hub.state.withdrawn_by(SET)), (generation.next(), 0));
    // The ApplicationSet does not touch a restored Application until it generates that Application again.
    fleet.generate(&all[..9]);
    assert_eq!(fleet.living().len(), 10);
    fleet.generate(&all);
    assert!(fleet.hub.object("app-09").unwrap()["metadata"]["annotations"][UNDELETED_ANNOTATION].is_null());

    // Reverting the commit restores the Application automatically.
    fleet.generate(&all[..9]);
    assert_eq!(fleet.living().len(), 9);
    fleet.generate(&all);
    assert_eq!(fleet.living().len(), 10);
    fleet.pass(Millis::from_secs(400));
    assert_eq!((fleet.living().len(), fleet.tombstones()), (10, 0));
}

#[test]
fn an_application_moves_from_one_set_to_another_as_it_is() {
    let other = ObjectKey::new(Kind::ApplicationSet, "argocd", "other");
    let moved = |namespace: &str| {
        let mut fleet = Fleet::new(10, json!({}));
        let body = json!({"apiVersion": "argoproj.io/v1alpha1", "kind": "ApplicationSet",
            "metadata": {"name": "other"}, "spec": {"generators": [], "template": {}}});
        fleet.hub.create(Kind::ApplicationSet, "argocd", "other", "other-set", body).unwrap();
        let mut wanted = made("app-09", namespace);
        wanted.labels.insert("tier".to_owned(), "new".to_owned());
        // The name is taken for as long as the first ApplicationSet generates it.
        let plan = fleet.plan_for(&other, std::slice::from_ref(&wanted), &[]);
        assert_eq!((plan.first.len(), plan.taken.len()), (0, 1));
        fleet.generate(&names(9));
        for _ in 0..2 {
            let plan = fleet.plan_for(&other, std::slice::from_ref(&wanted), &[]);
            fleet.carry_out(plan);
            fleet.generate(&names(9));
        }
        let value = fleet.hub.object("app-09").unwrap();
        fleet.pass(Millis::from_secs(400));
        (value, fleet.tombstones())
    };
    let (value, ended) = moved("shop");
    assert_eq!(value["metadata"]["ownerReferences"][0]["uid"], "other-set");
    assert_eq!((value["metadata"]["labels"]["tier"].as_str(), ended), (Some("new"), 0));
    assert!(value["metadata"]["deletionTimestamp"].is_null());
    // With a different destination, the old resources must be deleted.
    assert_eq!(moved("elsewhere").1, 1);
}

#[test]
fn undelete_recreates_a_deleted_application_from_its_last_bundle() {
    let mut fleet = Fleet::new(10, json!({}));
    fleet.generate(&names(9));
    fleet.pass(Millis::from_secs(310));
    fleet.hub.send_deletions();
    let uid = fleet.hub.state.withdrawn(&NamespacedName::new("argocd", "app-09")).unwrap().uid.clone();
    let still = fleet.undelete("app-09", "new");
    assert!(!still["metadata"]["deletionTimestamp"].is_null(), "the resources are already being deleted");
    let ended = Receipt::Ended { application: NamespacedName::new("argocd", "app-09"), uid, kept: String::new() };
    fleet.hub.receipts(1, ended).unwrap();
    assert!(fleet.hub.object("app-09").is_none());
    let digest = Digest::of(b"v1");
    assert!(fleet.hub.state.bundles().filter(|known| *known == digest).count() > 10, "its blobs are kept");

    let back = fleet.undelete("app-09", "new");
    assert_eq!(back["metadata"]["uid"], "new");
    let record = fleet.hub.state.assignment(&NamespacedName::new("argocd", "app-09")).unwrap();
    assert_eq!((record.released.clone(), record.cluster.as_str()), (Some(bundle("v1")), CLUSTER));
    fleet.generate(&names(9));
    assert_eq!(fleet.living().len(), 10);
}

#[test]
fn the_safeguard_applies_to_the_hub_but_not_to_users() {
    let mut fleet = Fleet::new(10, json!({}));
    let key = |name: &str| ObjectKey::new(Kind::Application, "argocd", name);
    let delete = |name: &str| Command::Write { writes: vec![Write::Delete { key: key(name) }] };
    assert!(matches!(fleet.apply_as_hub(delete("app-00")), Err(Rejection::Forbidden(_))));
    let mut moved = fleet.hub.object("app-00").unwrap();
    moved["spec"]["project"] = json!("other");
    let write = Write::Replace { key: key("app-00"), part: Part::Main, body: moved.to_string(), sealed: None };
    assert!(matches!(fleet.apply_as_hub(Command::Write { writes: vec![write] }), Err(Rejection::Forbidden(_))));
    for name in names(5) {
        fleet.hub.apply(delete(&name)).unwrap();
    }
    assert_eq!((fleet.living().len(), fleet.tombstones()), (5, 5));
    // A user's deletion also ends the undelete period.
    fleet.generate(&names(9)[5..]);
    assert_eq!(fleet.tombstones(), 5);
    fleet.hub.apply(delete("app-09")).unwrap();
    assert_eq!(fleet.tombstones(), 6);
    let key = set_key();
    fleet.hub.apply(Command::Write { writes: vec![Write::Delete { key }] }).unwrap();
    assert!(fleet.apply_as_hub(delete("app-08")).is_ok(), "its set is gone");
}

#[test]
fn a_pending_deletion_survives_a_snapshot() {
    let mut fleet = Fleet::new(10, json!({}));
    fleet.generate(&names(9));
    let mut records = Vec::new();
    snapshot::write::<snapshot::SnapshotError>(&fleet.hub.state, |record| {
        records.push(record);
        Ok(())
    })
    .unwrap();
    fleet.hub.state = snapshot::read(records.iter().map(Vec::as_slice)).unwrap();
    assert_eq!(fleet.hub.state.withdrawn_by(SET), 1);
    fleet.pass(Millis::from_secs(310));
    assert_eq!(fleet.tombstones(), 1);
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(windlass_test_support::short_or_long(6, 48)))]

    /// For any generator output, the deletions in 24 hours never exceed the budget.
    #[test]
    fn deletions_never_exceed_the_budget(
        size in 1_usize..30,
        steps in prop::collection::vec((prop::collection::btree_set(0_usize..30, 0..4), 0_u64..30_000), 1..20),
    ) {
        let mut fleet = Fleet::new(size, json!({"windlass.io/undelete-hold": "0"}));
        let mut gone: Vec<Millis> = Vec::new();
        for (dropped, pause) in steps {
            fleet.pass(Millis::from_secs(pause));
            let before = fleet.living();
            let kept = before.iter().enumerate().filter(|(index, _)| !dropped.contains(index));
            let kept: Vec<String> = kept.map(|(_, name)| name.clone()).collect();
            fleet.generate(&kept);
            let (now, lost) = (fleet.hub.state.meta().now, before.len() - fleet.living().len());
            prop_assert!(lost == 0 || lost == before.len() - kept.len(), "all or nothing");
            gone.extend(std::iter::repeat_n(now, lost));
            let last_day = gone.iter().filter(|at| now.since(**at) < Millis::from_secs(86_400)).count();
            let largest = before.len() + last_day - lost;
            prop_assert!(last_day <= (largest / 10).max(1), "{last_day} of {largest}");
            prop_assert!(!fleet.living().is_empty());
        }
    }
}
