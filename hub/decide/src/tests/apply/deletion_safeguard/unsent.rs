//! Tests that a deletion can be cancelled exactly until it is sent, and that one from observe mode keeps the resources.

use std::collections::BTreeSet;

use windlass_hub_core::{
    app_of_apps,
    deletion_safeguard::is_undeleted,
    deletions::{CancelRefusal, DeletionCommand},
    state::ObjectRecord,
};
use windlass_model::manifest::TRACKING_ANNOTATION;

use super::*;
use crate::planner::{deletions::record_wanted, owners};

const PARENT: &str = "application:argocd/root";

fn key(name: &str) -> ObjectKey {
    ObjectKey::new(Kind::Application, "argocd", name)
}

impl Fleet {
    fn set_connected(&mut self, is_connected: bool) {
        let (cluster, incarnation) = (CLUSTER.to_owned(), Incarnation(1));
        let change = match is_connected {
            true => SessionChange::Connected { cluster, incarnation, serial: [9; 16] },
            false => SessionChange::Disconnected { cluster, incarnation },
        };
        self.hub.apply(Command::Batch { hub: 1, sessions: vec![change], receipts: Vec::new() }).unwrap();
    }

    fn set_observed(&mut self, is_observed: bool) {
        let spec = if is_observed { json!({"mode": "Observe"}) } else { json!({}) };
        self.edit(ObjectKey::new(Kind::Cluster, "", "east"), |cluster| cluster["spec"] = spec);
    }

    fn edit(&mut self, key: ObjectKey, edit: impl FnOnce(&mut Value)) {
        let mut value = self.hub.state.object(&key).unwrap().value();
        edit(&mut value);
        let write = Write::Replace { key, part: Part::Main, body: value.to_string(), sealed: None };
        self.hub.apply(Command::Write { writes: vec![write] }).unwrap();
    }

    fn delete_as(&mut self, subject: &str, key: ObjectKey) {
        self.apply_as(subject, Command::Write { writes: vec![Write::Delete { key }] }).unwrap();
    }

    fn cancel_as(&mut self, subject: &str, object: ObjectKey) -> Result<Reply, Rejection> {
        let uid = self.hub.state.object(&object).unwrap().uid.clone();
        self.apply_as(subject, DeletionCommand::Cancel { object, uid }.into())
    }

    fn collect_garbage(&mut self) {
        for step in owners::collect(&self.hub.state) {
            self.apply_as_hub(Command::Write { writes: step.writes }).unwrap();
        }
    }

    /// Returns the deletions that a session or an export would carry now, by UID.
    fn delta(&self) -> BTreeMap<String, Cascade> {
        let parts = desired::delta(&self.hub.state, CLUSTER, self.hub.state.meta().epoch, Generation::ZERO);
        parts.into_iter().flat_map(|part| part.tombstones).map(|it| (it.uid, it.cascade)).collect()
    }

    /// Adds the parent `root`, whose children are the ApplicationSet and the Application `child`.
    fn add_parent(&mut self) {
        self.hub.application("root", "root", &[RESOURCES_FINALIZER]);
        let change =
            TargetChange { cluster: Some(app_of_apps::CLUSTER.to_owned()), ..change("root", "root", "r", true) };
        self.hub.activate(NamespacedName::new("argocd", "root-1"), key("root"), change).unwrap();
        self.hub.application("child", "child", &[RESOURCES_FINALIZER]);
        self.hub.target("child", "child", "v1", true).unwrap();
        for child in [key("child"), set_key()] {
            self.edit(child, |it| it["metadata"]["annotations"] = json!({TRACKING_ANNOTATION: "root:a/b:c/d"}));
        }
    }
}

#[test]
fn a_set_cancels_its_unsent_deletion_however_old_it_is() {
    let mut fleet = Fleet::new(10, json!({}));
    let name = key("app-09").name;
    let before = (fleet.hub.object("app-09").unwrap(), fleet.hub.state.assignment(&name).cloned());
    fleet.generate(&names(9));
    fleet.pass(Millis::from_secs(26 * 3_600));
    let message = crate::planner::deletions::blocker(&fleet.hub.state, &name).unwrap().message;
    assert!(message.contains("windlass app undelete argocd/app-09"), "{message}");

    fleet.generate(&names(10));
    fleet.hub.send_deletions();
    assert_eq!((fleet.living().len(), fleet.delta().len(), fleet.hub.state.deletions().count()), (10, 0, 0));
    assert_eq!(fleet.hub.state.assignment(&name).cloned(), before.1);
    for field in ["uid", "finalizers", "ownerReferences", "annotations"] {
        assert_eq!(fleet.hub.object("app-09").unwrap()["metadata"][field], before.0["metadata"][field]);
    }
}

#[test]
fn a_deletion_from_before_the_upgrade_counts_as_sent() {
    let mut fleet = Fleet::new(10, json!({"windlass.io/undelete-hold": "0"}));
    fleet.hub.state.meta_mut().version = 7;
    fleet.generate(&names(9));
    assert_eq!((fleet.delta().len(), fleet.hub.state.deletions().count()), (1, 0));
    fleet.hub.apply(Command::RaiseVersion { version: 8 }).unwrap();
    fleet.generate(&names(10));
    assert_eq!(fleet.living().len(), 9);
    assert_eq!(fleet.hub.state.cancel_refusal(&key("app-09").name), Some(CancelRefusal::Sent));
}

#[test]
fn cancelling_restores_no_finalizer_that_an_edit_removed_and_keeps_none_that_it_added() {
    let mut fleet = Fleet::new(1, json!({}));
    fleet.add_parent();
    fleet.edit(key("child"), |it| it["metadata"]["finalizers"] = json!([RESOURCES_FINALIZER, "example.io/kept"]));
    fleet.delete_as("user:test", key("child"));
    fleet.edit(key("child"), |it| it["metadata"]["finalizers"] = json!(["example.io/kept", "example.io/late"]));
    fleet.cancel_as("user:test", key("child")).unwrap();
    assert_eq!(fleet.hub.object("child").unwrap()["metadata"]["finalizers"], json!(["example.io/kept"]));
}

#[test]
fn cancelling_undoes_the_edit_with_which_a_user_prepared_the_deletion() {
    let background = format!("{RESOURCES_FINALIZER}/background");
    let cases = [
        (Value::Null, "user:test", 5, true),
        (json!([background]), "user:test", 5, true),
        (Value::Null, "user:test", 700, false),
        (Value::Null, "user:other", 5, false),
    ];
    for (before, subject, seconds, is_undone) in cases {
        let mut fleet = Fleet::new(1, json!({}));
        fleet.add_parent();
        fleet.edit(key("child"), |it| it["metadata"]["finalizers"] = before.clone());
        fleet.pass(Millis::from_secs(700));
        assert_eq!(fleet.hub.state.deletions().count(), 0);
        fleet.edit(key("child"), |it| it["metadata"]["finalizers"] = json!([RESOURCES_FINALIZER]));
        fleet.pass(Millis::from_secs(seconds));
        fleet.delete_as(subject, key("child"));
        fleet.cancel_as(subject, key("child")).unwrap();
        let expected = if is_undone { before } else { json!([RESOURCES_FINALIZER]) };
        assert_eq!(fleet.hub.object("child").unwrap()["metadata"]["finalizers"], expected, "{subject} {seconds}");
    }
}

#[test]
fn a_parent_cancels_only_its_own_deletions() {
    let mut fleet = Fleet::new(2, json!({}));
    fleet.add_parent();
    fleet.delete_as(PARENT, key("child"));
    assert!(fleet.cancel_as("application:argocd/other", key("child")).is_err());
    fleet.cancel_as(PARENT, key("child")).unwrap();
    assert_eq!(fleet.hub.object("child").unwrap()["metadata"]["annotations"][TRACKING_ANNOTATION], "root:a/b:c/d");

    fleet.delete_as(PARENT, key("child"));
    fleet.delete_as("user:test", key("child"));
    assert!(fleet.cancel_as(PARENT, key("child")).is_err());
    fleet.cancel_as("user:test", key("child")).unwrap();

    // A user takes the child from its parent, which would prune it again.
    fleet.delete_as(PARENT, key("child"));
    fleet.cancel_as("user:test", key("child")).unwrap();
    assert!(fleet.hub.object("child").unwrap()["metadata"]["annotations"][TRACKING_ANNOTATION].is_null());
}

#[test]
fn a_parent_that_has_a_pruned_set_again_saves_its_applications() {
    let mut fleet = Fleet::new(2, json!({}));
    fleet.add_parent();
    let foreground = owners::with_finalizer(&set_key(), &fleet.set(), owners::FOREGROUND_FINALIZER);
    fleet.apply_as(PARENT, Command::Write { writes: vec![foreground, Write::Delete { key: set_key() }] }).unwrap();
    fleet.collect_garbage();
    assert!(fleet.living().is_empty());

    fleet.cancel_as(PARENT, set_key()).unwrap();
    fleet.generate(&names(2));
    fleet.set_connected(true);
    assert_eq!((fleet.living().len(), fleet.delta().len()), (2, 0));
    assert!(fleet.set()["metadata"]["finalizers"].is_null());
}

#[test]
fn a_cascade_that_outlasts_observe_mode_keeps_the_resources() {
    type Request = fn(&mut Fleet);
    let requests: [(&str, Request); 4] = [
        ("a set that deletes step by step", |fleet| {
            fleet.edit(set_key(), |set| set["metadata"]["finalizers"] = json!([RESOURCES_FINALIZER]));
            fleet.delete_as("user:test", set_key());
        }),
        ("a set that is gone", |fleet| fleet.delete_as("user:test", set_key())),
        ("the parent of the set", |fleet| fleet.delete_as("user:test", key("root"))),
        ("a prune that waits", |fleet| {
            for command in record_wanted(&fleet.hub.state, &key("root"), [set_key()].into_iter(), |_| false) {
                fleet.apply_as_hub(command).unwrap();
            }
        }),
    ];
    for (name, request) in requests {
        for is_observed in [true, false] {
            let mut fleet = Fleet::new(1, json!({}));
            fleet.add_parent();
            fleet.set_connected(true);
            fleet.set_observed(is_observed);
            request(&mut fleet);
            fleet.set_observed(false);
            fleet.pass(Millis::from_secs(30));
            if fleet.hub.state.object(&set_key()).is_some() {
                fleet.delete_as(PARENT, set_key());
            }
            (0..3).for_each(|_| fleet.collect_garbage());
            let cascade = if is_observed { Cascade::Orphan } else { Cascade::Background };
            assert_eq!(fleet.delta().into_values().collect::<Vec<_>>(), [cascade], "{name}");
        }
    }
}

/// The number of Applications that the generated sequences choose from.
const SIZE: usize = 4;

#[derive(Clone, Debug)]
enum Event {
    Commit(BTreeSet<usize>),
    Approve,
    Wait,
    Connect(bool),
    Export,
    Observe(bool),
    Delete(usize),
    Undelete(usize),
    DeleteSet,
    CollectGarbage,
    FinishDeletions,
    Restart,
}

fn event() -> impl Strategy<Value = Event> {
    prop_oneof![
        8 => prop::collection::btree_set(0..SIZE, 0..=SIZE).prop_map(Event::Commit),
        3 => Just(Event::Approve),
        4 => Just(Event::Wait),
        3 => prop::bool::weighted(0.35).prop_map(Event::Connect),
        2 => Just(Event::Export),
        6 => any::<bool>().prop_map(Event::Observe),
        2 => (0..SIZE).prop_map(Event::Delete),
        3 => (0..SIZE).prop_map(Event::Undelete),
        1 => Just(Event::DeleteSet),
        1 => Just(Event::CollectGarbage),
        2 => Just(Event::FinishDeletions),
        1 => Just(Event::Restart),
    ]
}

/// A fleet, with the history that its invariants are checked against. Applications are identified by UID.
struct Model {
    fleet: Fleet,
    git: Vec<String>,
    is_connected: bool,
    is_observed: bool,
    /// The deletions that an agent or an export has.
    sent: BTreeMap<String, Cascade>,
    deleted_by_user: BTreeSet<String>,
    /// The Applications whose deletion has been requested without interruption since a time in observe mode.
    kept: BTreeSet<String>,
}

impl Model {
    fn application(&self, name: &str) -> Option<ObjectRecord> {
        self.fleet.hub.state.object(&key(name)).map(|it| (**it).clone())
    }

    fn has_set(&self) -> bool {
        self.fleet.hub.state.object(&set_key()).is_some()
    }

    fn play(&mut self, event: &Event) {
        let all = names(SIZE);
        match event {
            Event::Commit(indexes) => self.git = indexes.iter().map(|index| all[*index].clone()).collect(),
            Event::Approve if self.has_set() => {
                let approval = self.fleet.annotation(WITHHELD_ANNOTATION);
                self.fleet.annotate(APPROVED_ANNOTATION, &approval);
            }
            Event::DeleteSet if self.has_set() => self.fleet.delete_as("user:test", set_key()),
            Event::Approve | Event::DeleteSet => {}
            Event::Wait => self.fleet.pass(Millis::from_secs(20)),
            Event::Connect(is_connected) => {
                self.is_connected = *is_connected;
                self.fleet.set_connected(*is_connected);
            }
            Event::Export => self.fleet.hub.send_deletions(),
            Event::Observe(is_observed) => {
                self.is_observed = *is_observed;
                self.fleet.set_observed(*is_observed);
            }
            Event::Delete(index) => {
                let Some(object) = self.application(&all[*index]) else { return };
                self.deleted_by_user.insert(object.uid);
                self.fleet.delete_as("user:test", key(&all[*index]));
            }
            Event::Undelete(index) => {
                let Some(object) = self.application(&all[*index]).filter(|it| it.deleting) else { return };
                let is_cancelled = self.fleet.cancel_as("user:test", key(&all[*index])).is_ok();
                assert_eq!(is_cancelled, !self.sent.contains_key(&object.uid));
                self.deleted_by_user.remove(&object.uid);
            }
            Event::CollectGarbage => self.fleet.collect_garbage(),
            Event::FinishDeletions => {
                for tombstone in self.fleet.hub.state.cluster(CLUSTER).unwrap().tombstones.clone().into_values() {
                    let ended =
                        Receipt::Ended { application: tombstone.application, uid: tombstone.uid, kept: String::new() };
                    self.fleet.hub.receipts(self.fleet.hub.requests, ended).unwrap();
                }
            }
            Event::Restart => {
                let mut records = Vec::new();
                snapshot::write::<snapshot::SnapshotError>(&self.fleet.hub.state, |record| {
                    records.push(record);
                    Ok(())
                })
                .unwrap();
                self.fleet.hub.state = snapshot::read(records.iter().map(Vec::as_slice)).unwrap();
            }
        }
    }

    /// Runs the planner, and deploys the new Applications.
    fn plan(&mut self) {
        if !self.has_set() {
            return;
        }
        self.fleet.generate(&self.git);
        for name in self.fleet.living() {
            if self.fleet.hub.state.assignment(&key(&name).name).is_none() {
                let uid = self.application(&name).unwrap().uid;
                self.fleet.hub.target(&name, &uid, "v1", true).unwrap();
            }
        }
    }

    fn check(&mut self, event: &Event, before: &State) {
        let is_sending = self.is_connected || matches!(event, Event::Export);
        for (uid, cascade) in self.fleet.delta() {
            assert!(is_sending || self.sent.contains_key(&uid), "{uid} has a tombstone, but nothing was sent");
            let keeps = self.is_observed || self.kept.contains(&uid);
            let expected = if keeps { Cascade::Orphan } else { Cascade::Background };
            assert_eq!(*self.sent.entry(uid).or_insert(expected), cascade);
        }
        let state = self.fleet.hub.state.clone();
        // The planner runs after an export, and may add deletions that the export could not have.
        let due_in = |state: &State| state.due_deletions(CLUSTER).cloned().collect::<BTreeSet<_>>();
        assert!(!self.is_connected || due_in(&state).is_empty());
        assert!(!is_sending || due_in(&state).is_disjoint(&due_in(before)));
        for name in names(SIZE) {
            let Some(object) = self.application(&name) else { continue };
            let (uid, is_owned) = (&object.uid, !object.owners.is_empty());
            let is_generated = self.has_set() && self.git.contains(&name);
            if self.sent.contains_key(uid) {
                assert!(object.deleting, "the deletion of {name} was cancelled after it was sent");
                continue;
            }
            assert!(
                object.deleting || !self.deleted_by_user.contains(uid),
                "a user's deletion of {name} was cancelled"
            );
            assert!(!object.deleting || !is_generated || self.deleted_by_user.contains(uid), "{name} is still deleted");
            if let Some(known) = before.assignment(&key(&name).name).filter(|it| it.uid == *uid) {
                assert_eq!(state.assignment(&key(&name).name), Some(known));
            }
            let is_unwanted = is_owned && !is_generated && !(self.has_set() && is_undeleted(&object));
            if !object.deleting && !is_unwanted {
                self.kept.remove(uid);
            } else if self.is_observed {
                self.kept.insert(uid.clone());
            }
        }
    }
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(128))]

    /// A deletion can be cancelled exactly until it is sent, and cancelling leaves the assignment as it was. It keeps the
    /// resources exactly if the cluster was observed at some time between the request and the sending.
    #[test]
    fn deletions_are_cancelled_until_sent_and_respect_observe_mode(events in prop::collection::vec(event(), 1..40)) {
        let fleet = Fleet::new(SIZE, json!({"windlass.io/undelete-hold": "30s", "windlass.io/deletion-budget": "2"}));
        let (sent, deleted_by_user, kept) = Default::default();
        let mut model =
            Model { fleet, git: names(SIZE), is_connected: false, is_observed: false, sent, deleted_by_user, kept };
        for event in &events {
            let before = model.fleet.hub.state.clone();
            model.play(event);
            model.plan();
            model.check(event, &before);
        }
    }
}
