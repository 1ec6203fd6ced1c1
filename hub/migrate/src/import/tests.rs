//! Tests of the import's plan, with generated changes on both sides.

use std::collections::BTreeSet;

use serde_json::{Value, json};
use windlass_decide::settings::kind_of;
use windlass_formats::json;
use windlass_test_support::{Random, short_or_long};

use super::{
    plan::{HubObjects, ImportPlan, ImportRequest, SkipReason, is_other_installation, plan},
    record::ImportRecord,
    rules::{Outcome, shown},
};
use crate::installation::{InputObject, InputOrigin, Installation};

const PROJECT: &str = "argoproj.io/AppProject argocd/shop";
const SETTINGS: &str = "/ConfigMap argocd/argocd-cm";
/// The number of places in which [`objects`] stores an entry.
const PLACES: usize = 6;

/// A place, and the name of an entry in it.
type Entries = BTreeSet<(usize, String)>;

fn object(kind: &str, name: &str, field: &str, content: Value) -> Value {
    let version = match kind {
        "ConfigMap" | "Secret" => "v1",
        "Cluster" => "windlass.io/v1alpha1",
        _ => "argoproj.io/v1alpha1",
    };
    json!({"apiVersion": version, "kind": kind, "metadata": {"name": name}, field: content})
}

fn application(name: &str, cluster: &str, path: &str) -> Value {
    object("Application", name, "spec", json!({"destination": {"name": cluster}, "source": {"path": path}}))
}

/// Returns an installation that has each entry as a role, a repository, an annotation, a policy, an account or a group.
fn objects(entries: &Entries) -> Vec<Value> {
    let names = |place: usize| entries.iter().filter(move |it| it.0 == place).map(|it| it.1.clone());
    let fixed = json!({"name": "fixed", "groups": Vec::from_iter(names(5))});
    let roles: Vec<Value> = names(0).map(|name| json!({"name": name})).chain([fixed]).collect();
    let mut project =
        object("AppProject", "shop", "spec", json!({"roles": roles, "sourceRepos": Vec::from_iter(names(1))}));
    names(2).for_each(|name| json::set(&mut project, &["metadata", "annotations", name.as_str()], json!("yes")));
    let policy: String = names(3).map(|name| ["g, ", name.as_str(), ", role:admin\n"].concat()).collect();
    let accounts = Value::Object(names(4).map(|name| (format!("accounts.{name}"), json!("apiKey"))).collect());
    vec![
        project,
        object("ConfigMap", "argocd-rbac-cm", "data", json!({"policy.csv": policy})),
        object("ConfigMap", "argocd-cm", "data", accounts),
        object("Secret", "argocd-secret", "data", json!({"server.secretkey": "a2V5"})),
    ]
}

#[derive(Clone)]
struct FakeHub {
    hub: HubObjects,
    record: ImportRecord,
    overwrite: bool,
    create: Vec<String>,
}

impl FakeHub {
    fn new(objects: Vec<Value>) -> Self {
        let hub = HubObjects { control_namespace: "argocd".to_owned(), ..HubObjects::default() };
        let mut fake = Self { hub, record: ImportRecord::default(), overwrite: false, create: Vec::new() };
        fake.store(objects);
        fake
    }

    fn store(&mut self, objects: Vec<Value>) {
        for mut object in objects {
            let kind = kind_of(&object).unwrap();
            if kind.info().namespaced {
                json::set(&mut object, &["metadata", "namespace"], json!("argocd"));
            }
            self.hub.objects.insert(shown(kind, &object), object);
        }
    }

    fn import(&mut self, objects: Vec<Value>, observe: bool) -> ImportPlan {
        let manifests = objects.into_iter().map(|object| InputObject { object, location: String::new() }).collect();
        let installation = Installation::new(manifests, None);
        let request = ImportRequest {
            installation: &installation,
            namespace: "argocd",
            observe,
            overwrite: self.overwrite,
            create: &self.create,
            trust: &[],
        };
        let plan = plan(request, &self.hub, &self.record);
        self.record.start(plan.rules.is_unrecorded);
        for (step, effect) in plan.steps.iter().filter(|(_, effect)| effect.is_ok()) {
            let merged = plan.rules.merge(step, self.hub.objects.get(&step.id));
            assert_eq!(*effect, Ok(merged.outcome), "the plan differs from the write of {}", step.id);
            self.hub.objects.insert(step.id.clone(), merged.object);
            plan.rules.record(step, &mut self.record);
        }
        plan
    }

    /// Returns the entries among `all` that the hub has. Each name belongs to one place.
    fn entries(&self, all: &Entries) -> Entries {
        let text = json!(self.hub.objects).to_string();
        all.iter().filter(|(_, name)| text.contains(name.as_str())).cloned().collect()
    }
}

fn all_entries() -> Entries {
    (0..PLACES).flat_map(|place| (0..4).map(move |number| (place, format!("entry-{place}-{number}")))).collect()
}

fn toggled(entries: &Entries, random: &mut Random, percent: usize) -> Entries {
    entries ^ &all_entries().into_iter().filter(|_| random.chance(percent)).collect::<Entries>()
}

fn effect_on(plan: &ImportPlan, name: &str) -> Result<Outcome, SkipReason> {
    plan.steps.iter().find(|(step, _)| step.id.ends_with(name)).unwrap().1.clone()
}

#[test]
fn each_side_keeps_its_additions_and_removals_and_a_repetition_changes_nothing() {
    for seed in 0..short_or_long(10, 300) {
        let (mut random, mut fake) = (Random::new(seed), FakeHub::new(Vec::new()));
        let (mut last, mut expected) = (Entries::new(), Entries::new());
        for round in 0..4 {
            let input = toggled(&last, &mut random, 30);
            fake.import(objects(&input), true);
            expected = &(&expected - &(&last - &input)) | &(&input - &last);
            assert_eq!(fake.entries(&all_entries()), expected, "seed {seed}, round {round}");

            expected = toggled(&expected, &mut random, 20);
            fake.store(objects(&expected));
            let before = fake.hub.clone();
            let repeated = fake.import(objects(&input), true);
            assert!(repeated.steps.iter().all(|(_, effect)| *effect == Ok(Outcome::Unchanged)), "seed {seed}");
            assert_eq!(fake.hub, before, "seed {seed}, round {round}");
            last = input;
        }
    }
}

#[test]
fn without_a_record_only_the_permissions_of_both_sides_remain() {
    for seed in 0..short_or_long(10, 300) {
        let mut random = Random::new(seed);
        let [on_hub, input] = [(); 2].map(|()| toggled(&Entries::new(), &mut random, 60));
        let mut fake = FakeHub::new(objects(&on_hub));
        let annotations = (&on_hub | &input).into_iter().filter(|(place, _)| *place == 2);
        let expected: Entries = (&on_hub & &input).into_iter().chain(annotations).collect();
        for _ in 0..2 {
            let (before, had) = (fake.hub.clone(), fake.entries(&all_entries()));
            let plan = fake.import(objects(&input), false);
            // An import that would remove an entry is refused.
            assert_eq!(plan.discarded_fields(&before).is_empty(), had.is_subset(&expected), "seed {seed}");
            assert_eq!(fake.entries(&all_entries()), expected, "seed {seed}");
        }
    }
}

#[test]
fn without_a_record_the_denials_of_both_sides_remain() {
    let project = |repository: &str| {
        let mut all = objects(&Entries::new());
        all.push(object("AppProject", "bank", "spec", json!({"sourceRepos": ["*", repository]})));
        all
    };
    let mut fake = FakeHub::new(project("!ours"));
    fake.import(project("!theirs"), false);
    let stored = &fake.hub.objects["argoproj.io/AppProject argocd/bank"];
    assert_eq!(stored["spec"]["sourceRepos"], json!(["*", "!ours", "!theirs"]));
}

#[test]
fn a_first_import_replaces_a_spec_and_keeps_the_other_settings() {
    let project = |repository: &str| object("AppProject", "shop", "spec", json!({"sourceRepos": [repository]}));
    let settings = |key: &str| object("ConfigMap", "argocd-cm", "data", json!({key: "x"}));
    let mut fake = FakeHub::new(vec![project("*"), settings("url")]);
    fake.import(vec![project("one"), settings("theirs")], false);
    assert_eq!(fake.hub.objects[PROJECT]["spec"], json!({"sourceRepos": ["one"]}));
    assert!(["url", "theirs"].iter().all(|key| fake.hub.objects[SETTINGS]["data"][key] == "x"));
}

#[test]
fn missing_objects_are_listed_and_deleted_objects_stay_deleted() {
    let mut fake = FakeHub::new(vec![application("native", "east", "a")]);
    fake.import(vec![application("one", "east", "a"), application("two", "east", "a")], false);
    fake.hub.objects.remove("argoproj.io/Application argocd/one");
    let plan = fake.import(vec![application("one", "east", "b")], false);
    assert_eq!(effect_on(&plan, "/one"), Err(SkipReason::DeletedOnHub("Application/one".to_owned())));
    assert_eq!(plan.missing, ["argoproj.io/Application argocd/two"]);
}

#[test]
fn every_form_of_input_observes_its_destinations_and_leaves_cut_over_clusters_alone() {
    for (has_namespace, has_status) in [(false, false), (true, false), (true, true)] {
        let cluster = |name: &str, spec: Value| object("Cluster", name, "spec", spec);
        let input = |path: &str| {
            let mut all = ["east", "west", "unknown"].map(|name| application(name, name, path)).to_vec();
            for object in &mut all {
                if has_namespace {
                    json::set(object, &["metadata", "namespace"], json!("argocd"));
                }
                if has_status {
                    json::set(object, &["status", "controllerNamespace"], json!("argocd"));
                }
            }
            all
        };
        let mut fake = FakeHub::new(["east", "west", "native"].map(|name| cluster(name, json!({}))).to_vec());
        let first = fake.import(input("a"), true);
        assert_eq!(first.rules.is_argo_cd, !has_namespace || has_status);
        assert_eq!(Vec::from_iter(&first.observed), ["east", "west"]);
        assert_eq!(effect_on(&first, "/unknown"), Err(SkipReason::Unobserved));

        fake.store(vec![cluster("east", json!({"mode": "Manage"}))]);
        let mut set = object("ApplicationSet", "all", "status", json!({"resources": [{"name": "east"}]}));
        json::set(&mut set, &["metadata", "namespace"], json!("argocd"));
        let second = fake.import([input("b"), vec![set]].concat(), true);
        assert_eq!(Vec::from_iter(&second.observed), ["native", "west"]);
        for name in ["/east", "/all"] {
            assert_eq!(effect_on(&second, name), Err(SkipReason::CutOver("east".to_owned())));
        }
        assert_eq!(effect_on(&second, "/west"), Ok(Outcome::Updated));
        let pruned = fake.import(vec![application("other", "west", "a")], true).prunable;
        assert_eq!(Vec::from_iter(pruned.iter().map(|it| it.1["metadata"]["name"].clone())), [json!("west")]);
    }
}

#[test]
fn without_a_record_an_object_that_the_hub_lacks_is_created_only_on_request() {
    let mut fake = FakeHub::new(objects(&Entries::new()));
    fake.hub.objects.remove(PROJECT);
    // An earlier import of other objects shows nothing about the project.
    fake.import(objects(&Entries::new()).split_off(1), false);
    for (pattern, is_created) in [("Application/*", false), ("AppProject/sh*", true)] {
        fake.create = vec![pattern.to_owned()];
        fake.import(objects(&Entries::new()), false);
        assert_eq!(fake.hub.objects.contains_key(PROJECT), is_created, "{pattern}");
    }
}

#[test]
fn overwriting_discards_the_changes_on_the_hub_but_not_its_annotations() {
    for seed in 0..short_or_long(10, 300) {
        let mut random = Random::new(seed);
        let [on_hub, input] = [(); 2].map(|()| toggled(&Entries::new(), &mut random, 50));
        let mut fake = FakeHub::new(Vec::new());
        fake.import(objects(&input), false);
        fake.store(objects(&on_hub));
        fake.overwrite = true;
        fake.import(objects(&input), false);
        let expected: Entries = on_hub.into_iter().filter(|(place, _)| *place == 2).chain(input).collect();
        assert_eq!(fake.entries(&all_entries()), expected, "seed {seed}");
    }
}

#[test]
fn a_removed_policy_line_is_named_and_another_installation_is_recognized() {
    let installation = |key: &str, name: &str| {
        let mut all = objects(&Entries::from([(3, name.to_owned())]));
        all[3]["data"]["server.secretkey"] = json!(key);
        [all, vec![application(name, "east", "a")]].concat()
    };
    let mut fake = FakeHub::new(Vec::new());
    fake.import(installation("a2V5", "eu"), false);
    for (key, name, is_other) in [("b3RoZXI=", "us", true), ("b3RoZXI=", "eu", false), ("a2V5", "us", false)] {
        let plan = fake.clone().import(installation(key, name), false);
        assert_eq!(is_other_installation(&plan, &fake.hub), is_other, "{key} {name}");
        let notes =
            plan.steps.iter().flat_map(|(step, _)| plan.rules.merge(step, fake.hub.objects.get(&step.id)).notes);
        assert_eq!(notes.filter(|note| note.field.contains("g, eu")).count(), usize::from(name == "us"));
    }
}

#[test]
fn an_import_of_application_sets_observes_the_local_cluster_and_prunes_no_policy() {
    let mut policy = object("RolloutPolicy", "careful", "spec", json!({}));
    policy["apiVersion"] = json!("windlass.io/v1alpha1");
    let template = json!({"spec": {"destination": {"server": "{{server}}"}}});
    let set = object("ApplicationSet", "all", "spec", json!({"template": template}));
    let plan = FakeHub::new(vec![policy]).import(vec![set], true);
    assert_eq!(Vec::from_iter(&plan.observed), ["in-cluster"]);
    assert!(plan.prunable.is_empty());
}

#[test]
fn an_application_of_the_hub_for_another_cluster_is_not_replaced() {
    let clusters = ["east", "west"].map(|name| object("Cluster", name, "spec", json!({})));
    let mut fake = FakeHub::new([clusters.to_vec(), vec![application("web", "east", "a")]].concat());
    let plan = fake.import(vec![application("web", "west", "a"), application("new", "west", "a")], true);
    assert_eq!(effect_on(&plan, "/web"), Err(SkipReason::NameTaken("east".to_owned())));
    assert_eq!(effect_on(&plan, "/new"), Ok(Outcome::Created));
}

#[test]
fn during_a_migration_the_form_alone_does_not_make_a_file_a_hubs_export() {
    let namespace = |name: &str| json!({"apiVersion": "v1", "kind": "Namespace", "metadata": {"name": name}});
    let placed = |kind: &str, name: &str| {
        let mut placed = object(kind, name, "data", json!({}));
        json::set(&mut placed, &["metadata", "namespace"], json!("argocd"));
        placed
    };
    let (policy, cluster) = (placed("ConfigMap", "argocd-rbac-cm"), object("Cluster", "east", "spec", json!({})));
    let mut of_hub = namespace("default");
    json::set(&mut of_hub, &["metadata", "annotations", "windlass.io/cascade-by-default"], json!("true"));
    for (objects, is_argo_cd) in [
        (vec![namespace("argocd"), policy.clone()], Some(true)),
        (vec![namespace("argocd"), namespace("default"), policy.clone()], Some(true)),
        (vec![policy.clone(), cluster.clone()], Some(true)),
        (vec![cluster], Some(true)),
        (vec![of_hub, policy.clone()], Some(false)),
        (vec![namespace("argocd"), namespace("default"), policy, placed("AppProject", "default")], None),
    ] {
        let settled = |named: Option<InputOrigin>, is_migrating: bool| {
            let manifests = objects.iter().cloned().map(|object| InputObject { object, location: String::new() });
            let mut installation = Installation::new(manifests.collect(), None);
            installation.settle_origin(named, is_migrating).ok().map(|()| installation.is_argo_cd())
        };
        assert_eq!(settled(None, true), is_argo_cd, "{objects:?}");
        assert_eq!(settled(None, false), Some(false), "{objects:?}");
        assert_eq!(settled(Some(InputOrigin::Hub), true), Some(false), "{objects:?}");
        assert_eq!(settled(Some(InputOrigin::ArgoCd), false), Some(true), "{objects:?}");
    }
}

#[test]
fn the_credentials_of_a_repository_stay_with_their_url() {
    let secret = |data: &Value| {
        let mut secret = object("Secret", "repo", "data", data.clone());
        json::set(&mut secret, &["metadata", "labels"], json!({"argocd.argoproj.io/secret-type": "repository"}));
        vec![secret]
    };
    let with_password = |url: &str| json!({"url": url, "password": "cA=="});
    let (old, new) = (json!({"url": "YQ=="}), json!({"url": "Yg=="}));
    for (is_repeated, on_hub, input, expected) in [
        (false, with_password("YQ=="), new.clone(), new.clone()),
        (true, with_password("YQ=="), new.clone(), new.clone()),
        (true, new.clone(), with_password("YQ=="), new),
        (false, with_password("YQ=="), old.clone(), with_password("YQ==")),
    ] {
        let mut fake = FakeHub::new(Vec::new());
        if is_repeated {
            fake.import(secret(&old), false);
        }
        fake.store(secret(&on_hub));
        for _ in 0..2 {
            fake.import(secret(&input), false);
            assert_eq!(fake.hub.objects["/Secret argocd/repo"]["data"], expected, "{on_hub} {input}");
        }
    }
}

#[test]
fn an_annotation_from_argo_cd_does_not_replace_a_limit_of_the_hub() {
    let field = ["metadata", "annotations", "windlass.io/parent-project"];
    let set = |project: &str| {
        let mut set = object("ApplicationSet", "all", "spec", json!({}));
        json::set(&mut set, &field, json!(project));
        vec![set]
    };
    let mut fake = FakeHub::new(Vec::new());
    fake.import(set("first"), false);
    fake.store(set("tenant"));
    fake.import(set("platform"), false);
    assert_eq!(json::text(&fake.hub.objects["argoproj.io/ApplicationSet argocd/all"], &field), "tenant");
}

#[test]
fn a_generated_application_concerns_a_cut_over_cluster_by_its_destination_or_its_name() {
    let cluster = |name: &str, spec: Value| object("Cluster", name, "spec", spec);
    let mut fake = FakeHub::new(["east", "west"].map(|name| cluster(name, json!({}))).to_vec());
    fake.import(vec![application("old", "east", "a")], true);
    fake.store(vec![cluster("east", json!({"mode": "Manage"}))]);
    let plan = fake.import(vec![object("ApplicationSet", "all", "spec", json!({}))], true);
    for (name, destination, expected) in
        [("new", "east", Some("east")), ("old", "west", Some("east")), ("new", "west", None)]
    {
        let found = plan.cut_over_cluster_of(&fake.hub, "argocd", &[application(name, destination, "a")]);
        assert_eq!(found.as_deref(), expected, "{name} {destination}");
    }
}

#[test]
fn an_export_replaces_objects_but_argo_cd_removes_an_addition_of_the_hub_only_on_request() {
    for is_export in [false, true] {
        let input = |entries: &Entries| {
            let mut all = objects(entries);
            all.truncate(3);
            for object in all.iter_mut().filter(|_| is_export) {
                json::set(object, &["metadata", "namespace"], json!("argocd"));
            }
            all
        };
        for place in 0..PLACES {
            let added = Entries::from([(place, "added".to_owned())]);
            let mut fake = FakeHub::new(input(&added));
            let (before, mut overwritten) = (fake.hub.clone(), FakeHub { overwrite: true, ..fake.clone() });
            let plan = fake.import(input(&Entries::new()), false);
            assert_eq!(plan.rules.is_argo_cd, !is_export);
            // An import from Argo CD either keeps the addition, or is refused.
            let is_refused = !plan.discarded_fields(&before).is_empty();
            assert_eq!(fake.entries(&added).is_empty(), is_export || is_refused, "{is_export} {place}");
            assert_eq!(is_refused, !is_export && [0, 1, 5].contains(&place), "{is_export} {place}");
            assert!(overwritten.import(input(&Entries::new()), false).discarded_fields(&before).is_empty());
            assert_eq!(overwritten.entries(&added).is_empty(), is_export || place != 2, "{is_export} {place}");
        }
    }
}

#[test]
fn the_initial_project_is_no_addition_but_a_list_item_is() {
    let initial = json!(windlass_model::resource::AppProjectSpec::allow_all());
    let sources = |paths: &[&str]| json!({"sources": Vec::from_iter(paths.iter().map(|path| json!({"path": path})))});
    for (kind, name, on_hub, input, is_refused) in [
        ("AppProject", "default", initial.clone(), json!({"sourceRepos": ["one"]}), false),
        ("AppProject", "shop", initial, json!({"sourceRepos": ["one"]}), true),
        ("Application", "web", sources(&["a", "b"]), sources(&["a"]), true),
        ("Application", "web", sources(&["b"]), sources(&["a"]), false),
    ] {
        let mut fake = FakeHub::new(vec![object(kind, name, "spec", on_hub)]);
        // With a record, the Application is not taken for that of an earlier import.
        fake.record.start(false);
        let before = fake.hub.clone();
        let plan = fake.import(vec![object(kind, name, "spec", input.clone())], false);
        assert_eq!(plan.discarded_fields(&before).is_empty(), !is_refused, "{name}");
        assert!(fake.hub.objects.values().any(|it| it["spec"] == input), "{name}");
    }
}

#[test]
fn only_an_import_that_leaves_the_setting_on_needs_current_hubs() {
    let mut fake = FakeHub::new(Vec::new());
    let before = fake.hub.clone();
    let plan = fake.import(objects(&Entries::new()), false);
    let found = plan.step_that_skips_argo_cd(&before).map(|step| step.id.as_str());
    assert_eq!(found, Some(SETTINGS));
    fake.store(objects(&Entries::new()));
    let before = fake.hub.clone();
    assert!(fake.import(objects(&Entries::new()), false).step_that_skips_argo_cd(&before).is_none());
}
