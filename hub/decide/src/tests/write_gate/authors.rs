//! Tests that an object has no rights that its author lacks, and that a removed member of a key group stays removed.

use windlass_hub_core::{
    app_of_apps::{AUTHOR_ANNOTATION, Author, PARENT_PROJECT_ANNOTATION},
    state::holds::HoldCommand,
};
use windlass_model::{
    ids::{Epoch, Generation},
    sops::GroupMembership,
};
use windlass_protocol::history::HistoryClaim;

use super::{delegates::foreign_cluster, *};
use crate::{
    access::resolve_older_authors,
    agents::rules::sops::{memberships, removed_groups},
    tests::apply::CLUSTER,
};

fn deploying_to(namespace: &str) -> Value {
    json!([{"name": "east", "namespace": namespace}])
}

#[test]
fn an_object_records_that_its_author_could_not_deploy_to_its_destination() {
    let projects = [project("shop", &deploying_to("shop")), project("bank", &deploying_to("bank"))];
    for (rules, namespace, is_restricted) in [
        (&["applications, *, shop/*"][..], "shop", false),
        (&["applications, *, shop/*"], "bank", true),
        (&["applications, *, shop/*", "applications, *, bank/*"], "bank", false),
        (&["applications, *, shop/*", "projects, update, shop"], "bank", false),
    ] {
        let mut hub = Hub::with_root(STATE_VERSION, &projects);
        let user = Hub::user_rights(rules.iter().map(ToString::to_string));
        let mut manifest = application("web", "shop");
        manifest["spec"]["destination"] = json!({"name": "east", "namespace": namespace});
        // The second write lacks the annotation that the first may have received.
        for _ in 0..2 {
            let written = hub.try_write(&user, &manifest).unwrap();
            assert_eq!(Author::of(&written), is_restricted.then_some(Author::Restricted), "{rules:?} {namespace}");
            hub.store_object(&written);
        }
    }
}

/// Returns an upgraded hub with `objects`, and with an object that `subject` created before the upgrade. The audit log
/// has no record of the subject `hub`.
pub(super) fn upgraded(subject: &str, manifest: &Value, objects: &[Value]) -> Hub {
    let mut hub = Hub::with_root(7, objects);
    let create =
        Write::Create { key: key_of(manifest), uid: "set".to_owned(), body: manifest.to_string(), sealed: None };
    let mut envelope = hub.envelope(Command::Write { writes: vec![create] }, Vec::new());
    envelope.subject = subject.to_owned();
    hub.state.apply(&envelope).result.unwrap();
    hub.apply(Command::RaiseVersion { version: STATE_VERSION }).unwrap();
    hub
}

#[test]
fn an_older_applicationset_is_limited_if_a_parent_wrote_it_or_could_have() {
    let manifest = set("shop", &json!({"clusters": {}}));
    for (subject, may_have_parents, is_limited) in [
        ("application:argocd/deleted", true, true),
        ("application:argocd/deleted", false, true),
        ("hub", true, true),
        ("hub", false, true),
        ("user:ann", true, false),
        ("user:admin", true, false),
    ] {
        let own = if may_have_parents { shop() } else { project("shop", &deploying_to("shop")) };
        let mut hub = upgraded(subject, &manifest, &[own]);
        let stored = hub.stored_version(&manifest).unwrap();
        assert_eq!(hub.set_denial(&manifest, &foreign_cluster()).is_some(), is_limited, "{subject} {may_have_parents}");
        let is_marked = [AUTHOR_ANNOTATION, PARENT_PROJECT_ANNOTATION].map(|it| manifest::annotation(&stored, it));
        assert_eq!(is_marked == [None, None], subject == "user:admin");
        hub.store_object(&manifest);
        assert!(hub.set_denial(&manifest, &foreign_cluster()).is_none(), "an administrator has removed the mark");
    }
}

#[test]
fn an_older_applicationset_adopts_only_if_every_possible_author_may() {
    let manifest = set("shop", &json!({"list": {}}));
    for (subject, rule, may_adopt) in
        [("user:ann", "shop/*", true), ("user:ann", "shop/dev-*", false), ("user:admin", "shop/dev-*", true)]
    {
        let csv =
            format!("p, role:dev, applicationsets, *, shop/*, allow\np, role:dev, applications, *, {rule}, allow");
        let policy = config_map("argocd-rbac-cm", &json!({"policy.csv": format!("{csv}\ng, devs, role:dev")}));
        let hub = upgraded(subject, &manifest, &[policy, application("prod", "shop")]);
        assert_eq!(hub.may_generate(&manifest, &application("prod", "shop")), may_adopt, "{subject} {rule}");
        assert!(hub.may_generate(&manifest, &application("new", "shop")));
    }
}

/// Stores the limits of the older objects, as the leader does after the upgrade.
pub(super) fn resolve_authors(hub: &mut Hub, unseal: &dyn Fn(&windlass_hub_core::ObjectRecord) -> Option<Value>) {
    let marks = resolve_older_authors(&hub.state, unseal);
    let envelope = hub.envelope(Command::StoreAuthors { marks }, Vec::new());
    hub.state.apply(&envelope).result.unwrap();
    assert!(resolve_older_authors(&hub.state, unseal).is_empty());
}

#[test]
fn a_revocation_does_not_lift_the_limits_of_an_older_applicationset() {
    let manifest = set("shop", &json!({"list": {}}));
    for (rule, may_adopt) in [("shop/*", true), ("shop/dev-*", false)] {
        let csv = format!("p, ann, applicationsets, *, shop/*, allow\np, ann, applications, *, {rule}, allow");
        let policy = config_map("argocd-rbac-cm", &json!({"policy.csv": csv}));
        let mut hub = upgraded("user:ann", &manifest, &[policy, application("prod", "shop")]);
        resolve_authors(&mut hub, &|_| None);
        hub.store_object(&config_map("argocd-rbac-cm", &json!({})));
        assert_eq!(hub.may_generate(&manifest, &application("prod", "shop")), may_adopt, "{rule}");
    }
    let manifest = set("shop", &json!({"clusters": {}}));
    let mut hub = upgraded("hub", &manifest, &[shop()]);
    resolve_authors(&mut hub, &|_| None);
    hub.store_object(&project("shop", &deploying_to("shop")));
    assert!(hub.set_denial(&manifest, &foreign_cluster()).is_some());
}

fn replace_as(hub: &mut Hub, subject: &str, object: &Value) {
    let write = Write::Replace { key: key_of(object), part: Part::Main, body: object.to_string(), sealed: None };
    let mut envelope = hub.envelope(Command::Write { writes: vec![write] }, Vec::new());
    envelope.subject = subject.to_owned();
    hub.state.apply(&envelope).result.unwrap();
}

#[test]
fn an_older_applicationset_has_a_right_only_on_evidence_whenever_its_author_is_revoked() {
    let policy = |csv: &str| config_map("argocd-rbac-cm", &json!({"policy.csv": format!("g, bob, role:admin\n{csv}")}));
    let (first, manifest) =
        (set("shop", &json!({"list": {"elements": [{"a": "b"}]}})), set("shop", &json!({"clusters": {}})));
    // The audit log has no record of the subject `hub`.
    for (creator, editor, may_adopt, is_limited) in [
        ("user:ann", "user:ann", false, false),
        ("user:bob", "user:bob", true, false),
        ("hub", "hub", false, true),
        ("hub", "user:ann", false, false),
        ("hub", "user:bob", true, false),
    ] {
        for is_revoked_first in [true, false] {
            let objects = [shop(), policy("p, ann, applicationsets, *, shop/*, allow"), application("prod", "shop")];
            let mut hub = Hub::with_root(7, &objects);
            let (key, body) = (key_of(&first), first.to_string());
            let create = Write::Create { key, uid: "set".to_owned(), body, sealed: None };
            let mut envelope = hub.envelope(Command::Write { writes: vec![create] }, Vec::new());
            envelope.subject = creator.to_owned();
            hub.state.apply(&envelope).result.unwrap();
            replace_as(&mut hub, editor, &manifest);
            if !is_revoked_first {
                hub.apply(Command::RaiseVersion { version: STATE_VERSION }).unwrap();
            }
            replace_as(&mut hub, "user:admin", &policy(""));
            replace_as(&mut hub, "user:admin", &project("shop", &deploying_to("shop")));
            hub.apply(Command::RaiseVersion { version: STATE_VERSION }).unwrap();
            resolve_authors(&mut hub, &|_| None);

            let case = format!("{creator} {editor} {is_revoked_first}");
            assert_eq!(hub.may_generate(&manifest, &application("prod", "shop")), may_adopt, "{case}");
            let denial = hub.set_denial(&manifest, &foreign_cluster()).map(|error| error.to_string());
            let command = "kubectl --context windlass -n argocd annotate applicationset set windlass.io/author-";
            assert_eq!(denial.map(|text| text.contains(command)), is_limited.then_some(true), "{case}");
            // It keeps generating within its own project.
            assert!(hub.set_denial(&manifest, &[]).is_none(), "{case}");
            assert!(hub.may_generate(&manifest, &application("new", "shop")), "{case}");
        }
    }
}

#[test]
fn the_digest_of_an_administrators_spec_is_evidence_without_the_audit_log() {
    let manifest = set("shop", &json!({"clusters": {}}));
    let digest = windlass_model::ids::Digest::of(manifest["spec"].to_string().as_bytes()).to_string();
    let manifest = annotated(manifest, crate::planner::adoption::ADMINISTRATOR_SPEC, &digest);
    let mut hub = upgraded("hub", &manifest, &[shop(), application("prod", "shop")]);
    for _ in 0..2 {
        assert!(hub.set_denial(&manifest, &foreign_cluster()).is_none());
        assert!(hub.may_generate(&manifest, &application("prod", "shop")));
        resolve_authors(&mut hub, &|_| None);
    }
}

#[test]
fn the_limits_of_the_largest_object_fit_into_a_log_entry_and_are_never_rejected() {
    use windlass_hub_core::command::ENVELOPE_BYTES_MAX;

    let mut manifest = set("shop", &json!({"list": {}}));
    manifest["metadata"]["annotations"] = json!({"padding": "x".repeat(ENVELOPE_BYTES_MAX)});
    let policy = config_map("argocd-rbac-cm", &json!({"policy.csv": "p, ann, applicationsets, *, shop/*, allow"}));
    let mut hub = upgraded("user:ann", &manifest, &[policy]);
    let mut marks = resolve_older_authors(&hub.state, &|_| None);
    // The object has its limits before the second entry, and the third object does not exist.
    marks.push((key_of(&manifest), "set".to_owned(), String::new()));
    marks.push((key_of(&application("gone", "shop")), "gone".to_owned(), String::new()));
    hub.store_object(&config_map("argocd-rbac-cm", &json!({})));
    let envelope = hub.envelope(Command::StoreAuthors { marks }, Vec::new());
    windlass_protocol::codec::to_bytes(&envelope, ENVELOPE_BYTES_MAX).unwrap();
    hub.state.apply(&envelope).result.unwrap();
    let stored = hub.stored_version(&manifest).unwrap();
    assert_eq!(manifest::annotation(&stored, AUTHOR_ANNOTATION), Some("no-adoption"));
}

#[test]
fn a_member_reveals_a_hub_that_was_reverted_to_before_a_removal() {
    let membership = GroupMembership { cluster_key: "key".to_owned(), ..GroupMembership::default() };
    let member = json!({"key-group.windlass.io/prod": serde_json::to_string(&membership).unwrap()});
    let group = |data: Value| config_map("windlass-key-group-prod", &data);
    let mut hub = Hub::with_root(STATE_VERSION, &[]);
    let metadata = json!({"name": "lost", "annotations": member});
    let cluster = json!({"apiVersion": "windlass.io/v1alpha1", "kind": "Cluster", "metadata": metadata, "spec": {}});
    hub.create(Kind::Cluster, "", "lost", "lost", cluster).unwrap();
    let is_confirmed = |hub: &Hub| {
        let groups = memberships(&hub.state, "lost");
        assert!(groups.keys.is_empty() || groups.unconfirmed.is_empty(), "the hub sends only confirmed keys");
        !groups.keys.is_empty()
    };
    hub.store_object(&group(json!({"holder.east": "east key 1", "holder.lost": "lost key 1"})));
    assert!(is_confirmed(&hub));

    let (before, generation) = (hub.state.clone(), hub.generation());
    hub.store_object(&group(json!({"holder.east": "east key 1"})));
    assert!(!is_confirmed(&hub), "the annotation alone is a membership");
    assert_eq!(hub.generation(), Generation(generation.0 + 1));
    assert_eq!(Vec::from_iter(removed_groups(&hub.state, "lost")), ["prod"]);

    let claim = HistoryClaim::new((Epoch(1), hub.generation()), hub.state.history_mark(CLUSTER));
    hub.state = before;
    hub.apply(HoldCommand::Diverged { cluster: CLUSTER.to_owned(), claim }.into()).unwrap();
    assert!(!is_confirmed(&hub));
}

#[test]
fn the_hub_remembers_a_removal_after_the_group_has_forgotten_it() {
    let mut hub = Hub::with_root(STATE_VERSION, &[]);
    hub.store_object(&config_map("windlass-key-group-prod", &json!({"generation": "1"})));
    assert!(removed_groups(&hub.state, CLUSTER).is_empty());
    for data in [json!({"holder.east": ""}), json!({"generation": "2"})] {
        hub.store_object(&config_map("windlass-key-group-prod", &data));
        assert_eq!(Vec::from_iter(removed_groups(&hub.state, CLUSTER)), ["prod"], "{data}");
    }
}

/// Returns the Cluster `west`, with this many keys of the group `prod`.
fn group_member(generation: Option<usize>) -> Value {
    let mut metadata = json!({"name": "west"});
    if let Some(generation) = generation {
        let membership = GroupMembership { cluster_key: "key".to_owned(), generation, ..GroupMembership::default() };
        metadata["annotations"] = json!({"key-group.windlass.io/prod": serde_json::to_string(&membership).unwrap()});
    }
    json!({"apiVersion": "windlass.io/v1alpha1", "kind": "Cluster", "metadata": metadata, "spec": {}})
}

fn store_member(hub: &mut Hub, generation: Option<usize>) {
    let (key, body) = (ObjectKey::new(Kind::Cluster, "", "west"), group_member(generation).to_string());
    hub.apply(Command::Write { writes: vec![Write::Replace { key, part: Part::Main, body, sealed: None }] }).unwrap();
}

fn store_group(hub: &mut Hub, data: &Value) {
    hub.store_object(&config_map("windlass-key-group-prod", data));
}

/// Returns a hub that was upgraded after `key-group add` had annotated `west`, and before it listed it.
fn upgraded_with_member(generation: usize) -> Hub {
    let mut hub = Hub::with_root(7, &[]);
    hub.create(Kind::Cluster, "", "west", "west", group_member(Some(generation))).unwrap();
    store_group(&mut hub, &json!({"recipient": "a", "generation": "2"}));
    hub.apply(Command::RaiseVersion { version: STATE_VERSION }).unwrap();
    hub
}

/// Returns the number of groups that `west` gets the keys of, is unconfirmed in, and was removed from.
fn group_counts(hub: &Hub) -> [usize; 3] {
    let groups = memberships(&hub.state, "west");
    [groups.keys.len(), groups.unconfirmed.len(), removed_groups(&hub.state, "west").len()]
}

#[test]
fn neither_the_upgrade_nor_a_rotation_by_an_earlier_cli_takes_a_members_keys() {
    assert_eq!(group_counts(&upgraded_with_member(1)), [0, 1, 0], "a rotation has left it out");
    let mut hub = upgraded_with_member(2);
    assert_eq!(group_counts(&hub), [1, 0, 0]);
    store_member(&mut hub, Some(3));
    let bare = json!({"recipient": "b", "generation": "3"});
    for data in [bare, json!({"recipient": "b", "generation": "3", "holder.west": ""})] {
        store_group(&mut hub, &data);
        assert_eq!(group_counts(&hub), [1, 0, 0], "{data}");
    }
}

#[test]
fn only_an_addition_ends_a_removal() {
    let entry = json!({"generation": "2", "rotationDue": "true", "holder.west": "west key 1"});
    // An earlier CLI leaves the entry.
    for data in [json!({"generation": "2", "rotationDue": "true"}), entry.clone()] {
        let mut hub = upgraded_with_member(2);
        store_group(&mut hub, &data);
        store_member(&mut hub, None);
        store_member(&mut hub, Some(2));
        assert_eq!(group_counts(&hub), [0, 0, 1], "{data}");
        let unconfirmed = json!({"generation": "2", "holder.west": "unconfirmed"});
        for (data, expected) in [(&unconfirmed, [0, 0, 1]), (&entry, [1, 0, 0]), (&unconfirmed, [0, 1, 0])] {
            store_group(&mut hub, data);
            assert_eq!(group_counts(&hub), expected, "{data}");
        }
    }
}

/// Writes a copy of this many keys to `west`, as every CLI does, and returns whether the hub has accepted it.
fn try_give_keys(hub: &mut Hub, generation: usize) -> bool {
    let wrapped = "keys".to_owned();
    let membership = GroupMembership { cluster_key: "key".to_owned(), generation, wrapped, proof: String::new() };
    let cluster = annotated(group_member(None), "key-group.windlass.io/prod", &json!(membership).to_string());
    let (key, body) = (ObjectKey::new(Kind::Cluster, "", "west"), cluster.to_string());
    hub.apply(Command::Write { writes: vec![Write::Replace { key, part: Part::Main, body, sealed: None }] }).is_ok()
}

#[test]
fn an_earlier_cli_gives_keys_only_to_listed_members_and_new_ones() {
    let mut hub = upgraded_with_member(2);
    assert!(try_give_keys(&mut hub, 3), "a rotation");
    store_group(&mut hub, &json!({"generation": "3", "rotationDue": "true"}));
    store_member(&mut hub, None);
    assert!(!try_give_keys(&mut hub, 3), "the earlier CLI adds a removed member");
    store_member(&mut hub, Some(3));
    assert!(!try_give_keys(&mut hub, 4), "it rotates for a removed member");
    store_group(&mut hub, &json!({"generation": "3", "holder.west": ""}));
    assert_eq!(group_counts(&hub), [0, 0, 1], "it lists a removed member");
    store_group(&mut hub, &json!({"generation": "3", "holder.west": "west key 1"}));
    assert!(try_give_keys(&mut hub, 3), "the current CLI lists the member first");

    let mut hub = upgraded_with_member(1);
    assert!(!try_give_keys(&mut hub, 2), "it restores for a cluster that a rotation has left out");
    store_member(&mut hub, None);
    assert!(!try_give_keys(&mut hub, 3), "the annotation was taken off during a rotation");
    assert!(try_give_keys(&mut hub, 2), "a first addition");
    store_group(&mut hub, &json!({"generation": "2", "holder.west": ""}));
    assert!(try_give_keys(&mut hub, 3), "a rotation after that");
}

#[test]
fn only_an_administrator_sets_the_keys_of_a_group() {
    let (hub, key) = (upgraded_with_member(2), ObjectKey::new(Kind::Cluster, "", "west"));
    let user = Hub::user_rights(["clusters, *, *".to_owned()]);
    let labelled = annotated(group_member(Some(2)), "team", "shop");
    for (old, new, is_allowed) in [
        (group_member(None), group_member(Some(2)), false),
        (group_member(Some(2)), group_member(Some(1)), false),
        (group_member(Some(2)), group_member(None), true),
        (group_member(Some(2)), labelled, true),
    ] {
        assert_eq!(user.authorize_change(&hub.state, &key, Some(&old), Some(&new)).is_ok(), is_allowed, "{new}");
    }
}
