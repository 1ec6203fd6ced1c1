//! Tests of the planner against a real state: ApplicationSets, destinations and Argo CD's cluster Secrets.

#![allow(clippy::unwrap_used, clippy::indexing_slicing, reason = "a test fails by panicking")]

mod adoption;
mod private_clusters;
mod renders;
mod tracker;

use std::collections::BTreeMap;

use serde_json::{Value, json};
use windlass_decide::planner::{Applications, PreparedApplication, RenderedSources, cluster_secrets, sets};
use windlass_formats::{json, time::Millis};
use windlass_generate::{GenerateLimits, SourceFile, SourceUnavailable, Sources, generate, generate_again};
use windlass_hub_core::{
    Command, Envelope, ObjectKey, State,
    app_of_apps::ApplyTargets,
    command::{Part, PlannedChange, Write},
};
use windlass_model::{
    ids::{Digest, RequestId, uuid_v4},
    resource::{ApplicationSetSpec, ClusterSecret, Destination, GitItem, Kind, RolloutCause, parse},
};
use windlass_protocol::message::BundleRef;

struct Hub {
    state: State,
    requests: u8,
}

impl Hub {
    fn new() -> Self {
        let mut hub = Self { state: State::default(), requests: 0 };
        let uids = ["1", "2", "3"].map(str::to_owned).to_vec();
        hub.apply(Command::Bootstrap { cluster_id: "c".to_owned(), trust_domain: "t".to_owned(), uids });
        hub
    }

    fn apply(&mut self, command: Command) {
        self.requests += 1;
        let envelope = Envelope {
            request: RequestId([self.requests; 16]),
            subject: "test".to_owned(),
            source: "test".to_owned(),
            proposed_at: Millis::from_secs(1_000),
            preconditions: Vec::new(),
            command,
        };
        self.state.apply(&envelope).result.unwrap();
    }

    fn create(&mut self, kind: Kind, namespace: &str, object: &Value) -> ObjectKey {
        let key = ObjectKey::new(kind, namespace, json::text(object, &["metadata", "name"]));
        let uid = uuid_v4([self.requests; 16]);
        let write = Write::Create { key: key.clone(), uid, body: object.to_string(), sealed: None };
        self.apply(Command::Write { writes: vec![write] });
        key
    }

    fn value(&self, key: &ObjectKey) -> Value {
        self.state.object(key).unwrap().value()
    }

    fn change(&mut self, key: &ObjectKey, path: &[&str], new: Value) {
        let mut value = self.value(key);
        json::set(&mut value, path, new);
        let write = Write::Replace { key: key.clone(), part: Part::Main, body: value.to_string(), sealed: None };
        self.apply(Command::Write { writes: vec![write] });
    }

    /// Runs an ApplicationSet's generators, applies the writes, and returns their number.
    fn generate(&mut self, key: &ObjectKey) -> usize {
        let record = self.state.object(key).unwrap().clone();
        let spec = parse::<ApplicationSetSpec>("spec", &record.value()["spec"]).unwrap().value;
        let clusters = Applications::cluster_views(&self.state);
        let result = generate(&key.name, &spec, &clusters, &NoSources, &GenerateLimits::default());
        let mut uids = self.requests;
        let new_uid = || {
            uids += 1;
            uuid_v4([uids, 1, 1, 1, 1, 1, 1, 1, 1, 1, 1, 1, 1, 1, 1, 1])
        };
        let plan = sets::plan(
            &self.state,
            (key, &record),
            &sets::Moves::default(),
            &spec,
            &result.into(),
            Millis::from_secs(1_000),
            new_uid,
        );
        let count = plan.writes.len();
        self.apply(Command::Write { writes: plan.writes });
        count
    }
}

impl Hub {
    /// Runs the generators again, skipping the `settled` Applications. Returns the number rendered and the new settled
    /// map.
    fn generate_again(&self, key: &ObjectKey, settled: &BTreeMap<Digest, String>) -> (usize, BTreeMap<Digest, String>) {
        let record = self.state.object(key).unwrap();
        let spec = parse::<ApplicationSetSpec>("spec", &record.value()["spec"]).unwrap().value;
        let clusters = Applications::cluster_views(&self.state);
        let run = generate_again(&key.name, &spec, &clusters, &NoSources, &GenerateLimits::default(), settled);
        let wall = Millis::from_secs(1_000);
        let plan = sets::plan(&self.state, (key, record), &sets::Moves::default(), &spec, &run, wall, String::new);
        assert_eq!(plan.writes, []);
        (run.result.unwrap().len(), plan.settled)
    }
}

struct NoSources;

impl Sources for NoSources {
    fn now(&self) -> Option<Millis> {
        Some(Millis::from_secs(1_000))
    }

    fn files(&self, _: &str, _: &str, _: &[GitItem]) -> Result<Vec<SourceFile>, SourceUnavailable> {
        Ok(Vec::new())
    }

    fn directories(&self, _: &str, _: &str, _: &[GitItem]) -> Result<Vec<String>, SourceUnavailable> {
        Ok(Vec::new())
    }
}

#[test]
fn preserved_fields_of_a_generated_application_are_kept() {
    let mut hub = Hub::new();
    let spec = json!({
        "generators": [{"list": {"elements": [{"x": "a"}]}}],
        "template": {
            "metadata": {"name": "{{x}}", "labels": {"own": "1"}},
            "spec": {"project": "default", "source": {"repoURL": "r", "targetRevision": "main"}, "destination": {"name": "c"}},
        },
        "preservedFields": {"annotations": ["kept"], "labels": ["kept"]},
        "ignoreApplicationDifferences": [{"jsonPointers": ["/spec/source/targetRevision"]}],
    });
    let set = json!({"apiVersion": "argoproj.io/v1alpha1", "kind": "ApplicationSet", "metadata": {"name": "s"}, "spec": spec});
    let set = hub.create(Kind::ApplicationSet, "argocd", &set);
    assert_eq!(hub.generate(&set), 1);
    assert_eq!(hub.generate(&set), 0);

    let app = ObjectKey::new(Kind::Application, "argocd", "a");
    hub.change(&app, &["metadata", "annotations"], json!({"kept": "x", "argocd.argoproj.io/refresh": "hard"}));
    hub.change(&app, &["metadata", "labels", "kept"], json!("y"));
    hub.change(&app, &["spec", "source", "targetRevision"], json!("fix"));
    assert_eq!(hub.generate(&set), 0);
    hub.change(&app, &["metadata", "labels", "other"], json!("z"));
    hub.change(&app, &["spec", "source", "repoURL"], json!("elsewhere"));
    assert_eq!(hub.generate(&set), 1);
    let value = hub.value(&app);
    assert_eq!(value["metadata"]["labels"], json!({"own": "1", "kept": "y"}));
    assert_eq!(value["spec"]["source"], json!({"repoURL": "r", "targetRevision": "fix"}));
}

#[test]
fn an_invalid_application_is_kept_and_does_not_block_others() {
    let mut hub = Hub::new();
    let spec = |elements: Value| {
        json!({
            "generators": [{"list": {"elements": elements}}],
            "template": {
                "metadata": {"name": "{{x}}", "labels": {"ring": "{{ring}}"}},
                "spec": {"project": "default", "source": {"repoURL": "r"}, "destination": {"name": "c"}},
            },
        })
    };
    let element = |name: &str, ring: &str| json!({"x": name, "ring": ring});
    let first = spec(json!([element("a", "1"), element("b", "1"), element("c", "1")]));
    let set = json!({"apiVersion": "argoproj.io/v1alpha1", "kind": "ApplicationSet", "metadata": {"name": "s"}, "spec": first});
    let set = hub.create(Kind::ApplicationSet, "argocd", &set);
    assert_eq!(hub.generate(&set), 3);

    // `b` is duplicated, `C` is an invalid name, and `c` is no longer generated.
    let next = spec(json!([element("a", "2"), element("b", "1"), element("b", "2"), element("C", "2")]));
    hub.change(&set, &["spec"], next);
    let record = hub.state.object(&set).unwrap().clone();
    let parsed = parse::<ApplicationSetSpec>("spec", &record.value()["spec"]).unwrap().value;
    let run = generate_again(&set.name, &parsed, &[], &NoSources, &GenerateLimits::default(), &BTreeMap::new());
    let plan = sets::plan(
        &hub.state,
        (&set, &record),
        &sets::Moves::default(),
        &parsed,
        &run,
        Millis::from_secs(1_000),
        String::new,
    );
    let changed: Vec<&str> = plan
        .writes
        .iter()
        .map(|write| match write {
            Write::Replace { key, .. } => key.name.name.as_str(),
            other => panic!("{other:?}"),
        })
        .collect();
    assert_eq!(changed, ["a"]);
    let withdrawn: Vec<&str> = plan
        .first
        .iter()
        .flat_map(|command| match command {
            Command::Withdraw { changes, .. } => changes.iter().map(|one| one.name.as_str()),
            other => panic!("{other:?}"),
        })
        .collect();
    assert_eq!(withdrawn, ["c"], "an invalid Application is not deleted");
    let Some(Write::Replace { body, .. }) = plan.report.last() else { panic!("{:?}", plan.report) };
    assert!(body.contains("contains applications with duplicate name: b (and 1 more)"), "{body}");
}

#[test]
fn only_applications_with_changed_parameters_are_rendered_again() {
    let mut hub = Hub::new();
    let template = |name: &str| {
        json!({
            "metadata": {"name": name},
            "spec": {"project": "default", "source": {"repoURL": "r"}, "destination": {"name": "{{.name}}"}},
        })
    };
    let set = |name: &str, template: Value| {
        let spec = json!({"goTemplate": true, "generators": [{"clusters": {}}], "template": template});
        json!({"apiVersion": "argoproj.io/v1alpha1", "kind": "ApplicationSet", "metadata": {"name": name}, "spec": spec})
    };
    let clusters = ["a", "b", "c"].map(|name| {
        let cluster = json!({"apiVersion": "windlass.io/v1alpha1", "kind": "Cluster", "metadata": {"name": name}});
        hub.create(Kind::Cluster, "", &cluster)
    });
    let plain = hub.create(Kind::ApplicationSet, "argocd", &set("s", template("s-{{.name}}")));
    let timed = set("t", template("t-{{.name}}{{if not now}}x{{end}}"));
    let timed = hub.create(Kind::ApplicationSet, "argocd", &timed);
    for (set, again) in [(plain, 1), (timed, 3)] {
        hub.generate(&set);
        let (made, settled) = hub.generate_again(&set, &BTreeMap::new());
        assert_eq!((made, settled.len()), (3, 3));
        assert_eq!(hub.generate_again(&set, &settled).0, if again == 1 { 0 } else { 3 });
        let label = hub.value(&clusters[1]).pointer("/metadata/labels/ring").map_or("1", |_| "2");
        hub.change(&clusters[1], &["metadata", "labels", "ring"], json!(label));
        let (made, settled) = hub.generate_again(&set, &settled);
        assert_eq!((made, settled.len()), (again, 3), "{set}");
    }
}

#[test]
fn rolling_sync_disables_automation_in_the_spec_but_keeps_self_heal() {
    let mut hub = Hub::new();
    hub.create(
        Kind::Cluster,
        "",
        &json!({"apiVersion": "windlass.io/v1alpha1", "kind": "Cluster", "metadata": {"name": "c"}}),
    );
    let on = json!({"prune": true, "selfHeal": true});
    let spec = json!({
        "generators": [{"list": {"elements": [{"x": "a"}]}}],
        "template": {"metadata": {"name": "{{x}}"}, "spec": {
            "project": "default", "source": {"repoURL": "r", "path": "p"}, "destination": {"name": "c"},
            "syncPolicy": {"automated": on},
        }},
        "strategy": {"type": "RollingSync", "rollingSync": {"steps": [{}]}},
    });
    let set = json!({"apiVersion": "argoproj.io/v1alpha1", "kind": "ApplicationSet", "metadata": {"name": "s"}, "spec": spec});
    let set = hub.create(Kind::ApplicationSet, "argocd", &set);
    let app = ObjectKey::new(Kind::Application, "argocd", "a");
    let shown = |hub: &Hub| hub.value(&app)["spec"]["syncPolicy"]["automated"].clone();
    let heals = |hub: &Hub| {
        let prepared = Applications::new(&hub.state).prepare(&app.name, hub.state.object(&app).unwrap());
        let PreparedApplication::Render(render) = prepared else { panic!("{prepared:?}") };
        render.finish(Err(Vec::new())).policy.automated.map(|automated| (automated.prune, automated.self_heal))
    };
    hub.generate(&set);
    assert_eq!((shown(&hub), heals(&hub)), (on, Some((true, true))), "before every hub is upgraded");
    hub.apply(Command::RaiseVersion { version: windlass_hub_core::STATE_VERSION });
    assert_eq!(hub.generate(&set), 1);
    let off = json!({"prune": true, "selfHeal": true, "enabled": false});
    assert_eq!((shown(&hub), heals(&hub)), (off, Some((true, true))));
    assert_eq!(hub.generate(&set), 0);
    // RollingSync must not enable automated sync that the template disables.
    hub.change(&set, &["spec", "template", "spec", "syncPolicy", "automated", "enabled"], json!(false));
    hub.generate(&set);
    assert_eq!((shown(&hub), heals(&hub)), (json!({"enabled": false}), None));
}

#[test]
fn a_cluster_secret_gives_a_cluster_its_metadata() {
    let mut hub = Hub::new();
    let secret = |env: &str| {
        json!({
            "apiVersion": "v1", "kind": "Secret",
            "metadata": {"name": "prod", "labels": {"argocd.argoproj.io/secret-type": "cluster", "env": env}},
            "stringData": {"name": "arn:aws:eks:eu-1:1:cluster/Prod", "server": "https://prod", "config": "{}"},
        })
    };
    let key = hub.create(
        Kind::Secret,
        "argocd",
        &json!({"apiVersion": "v1", "kind": "Secret", "metadata": {"name": "prod"}}),
    );
    let plan = |hub: &Hub, env: &str| {
        let record = hub.state.object(&key).unwrap();
        let read = ClusterSecret::read(&secret(env)).unwrap();
        cluster_secrets::plan(&hub.state, &key, record, &read, "cluster-uid".to_owned())
    };
    let writes = plan(&hub, "a");
    assert_eq!(writes.len(), 2, "{writes:?}");
    hub.apply(Command::Write { writes });
    assert_eq!(plan(&hub, "a"), []);
    let cluster = ObjectKey::new(Kind::Cluster, "", "arn-aws-eks-eu-1-1-cluster-prod");
    assert_eq!(hub.value(&cluster)["spec"]["servers"], json!(["https://prod"]));
    // Applications can keep using the cluster's Argo CD name.
    let views = Applications::cluster_views(&hub.state);
    assert_eq!(views[0].name, "arn:aws:eks:eu-1:1:cluster/Prod");
    let app = json!({
        "apiVersion": "argoproj.io/v1alpha1", "kind": "Application", "metadata": {"name": "a"},
        "spec": {"project": "default", "source": {"repoURL": "r", "path": "p"},
                 "destination": Destination { name: views[0].name.clone(), ..Destination::default() }},
    });
    let app = hub.create(Kind::Application, "argocd", &app);
    let prepared = Applications::new(&hub.state).prepare(&app.name, hub.state.object(&app).unwrap());
    assert!(matches!(prepared, PreparedApplication::Render(_)), "{prepared:?}");

    let writes = plan(&hub, "b");
    assert_eq!(writes.len(), 1);
    hub.apply(Command::Write { writes });
    assert_eq!(hub.value(&cluster)["metadata"]["labels"]["env"], "b");
    // A deleted Cluster is not recreated.
    hub.apply(Command::Write { writes: vec![Write::Delete { key: cluster }] });
    assert_eq!(plan(&hub, "c"), []);
}

/// Stores a cluster Secret, applies what the planner makes of it, and returns the warning that the write gets.
fn write_cluster_secret(hub: &mut Hub, key: &ObjectKey, [name, server, ring]: [&str; 3]) -> Option<String> {
    let mut secret = json!({
        "apiVersion": "v1", "kind": "Secret",
        "metadata": {"name": key.name.name, "labels": {"argocd.argoproj.io/secret-type": "cluster", "ring": ring}},
    });
    if hub.state.object(key).is_some() {
        cluster_secrets::keep_link(&hub.value(key), &mut secret);
        let write = Write::Replace { key: key.clone(), part: Part::Main, body: secret.to_string(), sealed: None };
        hub.apply(Command::Write { writes: vec![write] });
    } else {
        hub.create(Kind::Secret, "argocd", &secret);
    }
    secret["stringData"] = json!({"name": name, "server": server});
    let warning = cluster_secrets::secret_warning(&hub.state, key, &secret);
    let (record, uid) = (hub.state.object(key).unwrap(), format!("cluster-{}", hub.requests));
    let writes = cluster_secrets::plan(&hub.state, key, record, &ClusterSecret::read(&secret).unwrap(), uid);
    if !writes.is_empty() {
        hub.apply(Command::Write { writes });
    }
    warning
}

#[test]
fn a_cluster_from_a_secret_starts_in_observe_mode_during_a_migration() {
    let mut hub = Hub::new();
    let key = |name: &str| ObjectKey::new(Kind::Secret, "argocd", name);
    write_cluster_secret(&mut hub, &key("one"), ["east", "https://east", "a"]);
    let data = json!({cluster_secrets::OBSERVE_NEW_CLUSTERS_SETTING: "true"});
    let settings = json!({"apiVersion": "v1", "kind": "ConfigMap", "metadata": {"name": "argocd-cm"}, "data": data});
    hub.create(Kind::ConfigMap, "argocd", &settings);
    write_cluster_secret(&mut hub, &key("one"), ["east", "https://east", "b"]);
    write_cluster_secret(&mut hub, &key("two"), ["west", "https://west", "a"]);
    let modes =
        ["east", "west"].map(|name| hub.value(&ObjectKey::new(Kind::Cluster, "", name))["spec"]["mode"].clone());
    assert_eq!(json!(modes), json!([null, "Observe"]));
}

#[test]
fn a_cluster_keeps_its_group_keys_when_its_secret_changes() {
    let mut hub = Hub::new();
    let (secret, east) = (ObjectKey::new(Kind::Secret, "argocd", "one"), ObjectKey::new(Kind::Cluster, "", "east"));
    write_cluster_secret(&mut hub, &secret, ["east", "https://east", "a"]);
    let (old, mut new) = (hub.value(&east), hub.value(&east));
    new["metadata"]["annotations"]["key-group.windlass.io/prod"] = json!("wrapped");
    assert_eq!(cluster_secrets::cluster_warning(&hub.state, &east, &old, &new), None);
    let write = Write::Replace { key: east.clone(), part: Part::Main, body: new.to_string(), sealed: None };
    hub.apply(Command::Write { writes: vec![write] });
    write_cluster_secret(&mut hub, &secret, ["east", "https://east", "b"]);
    let metadata = &hub.value(&east)["metadata"];
    assert_eq!((&metadata["labels"]["ring"], &metadata["annotations"]), (&json!("b"), &new["metadata"]["annotations"]));
}

#[test]
fn a_secret_gives_its_cluster_no_group_keys() {
    let mut hub = Hub::new();
    let key = ObjectKey::new(Kind::Secret, "argocd", "one");
    let metadata = json!({
        "name": "one", "labels": {"argocd.argoproj.io/secret-type": "cluster"},
        "annotations": {"key-group.windlass.io/prod": "wrapped", "team": "shop"},
    });
    let mut secret = json!({"apiVersion": "v1", "kind": "Secret", "metadata": metadata});
    hub.create(Kind::Secret, "argocd", &secret);
    secret["stringData"] = json!({"name": "east", "server": "https://east"});
    let (record, read) = (hub.state.object(&key).unwrap(), ClusterSecret::read(&secret).unwrap());
    let writes = cluster_secrets::plan(&hub.state, &key, record, &read, "east".to_owned());
    hub.apply(Command::Write { writes });
    let cluster = hub.value(&ObjectKey::new(Kind::Cluster, "", "east"));
    assert_eq!(cluster["metadata"]["annotations"], json!({"team": "shop"}));
}

#[test]
fn a_cluster_follows_its_secret_or_the_write_gets_a_warning() {
    let mut hub = Hub::new();
    let [secret, second] = ["one", "two"].map(|name| ObjectKey::new(Kind::Secret, "argocd", name));
    let [east, west] = ["east", "west"].map(|name| ObjectKey::new(Kind::Cluster, "", name));
    let ring = |hub: &Hub, cluster: &ObjectKey| hub.value(cluster)["metadata"]["labels"]["ring"].clone();
    for step in ["created", "replaced", "recreated", "replaced-again"] {
        if step == "recreated" {
            hub.apply(Command::Write { writes: vec![Write::Delete { key: secret.clone() }] });
        }
        assert_eq!(write_cluster_secret(&mut hub, &secret, ["east", "https://east", step]), None, "{step}");
        assert_eq!(ring(&hub, &east), step);
    }
    let warning = write_cluster_secret(&mut hub, &second, ["east", "https://east", "rival"]).unwrap();
    assert!(warning.contains("another cluster Secret") && ring(&hub, &east) == "replaced-again", "{warning}");

    let warning = write_cluster_secret(&mut hub, &secret, ["orient", "https://east", "renamed"]).unwrap();
    assert!(warning.contains("cannot be renamed") && ring(&hub, &east) == "renamed", "{warning}");
    assert_eq!(Applications::cluster_views(&hub.state)[0].name, "east");
    let (old, mut new) = (hub.value(&east), hub.value(&east));
    assert_eq!(cluster_secrets::cluster_warning(&hub.state, &east, &old, &new), None);
    new["metadata"]["labels"]["ring"] = json!("edited");
    assert!(cluster_secrets::cluster_warning(&hub.state, &east, &old, &new).unwrap().contains("Secret argocd/one"));

    // A Secret that is reused for another cluster must not redirect the first one.
    assert_eq!(write_cluster_secret(&mut hub, &secret, ["west", "https://west", "reused"]), None);
    assert_eq!((ring(&hub, &east), ring(&hub, &west)), (json!("renamed"), json!("reused")));

    hub.apply(Command::Write { writes: vec![Write::Delete { key: west.clone() }] });
    let warning = write_cluster_secret(&mut hub, &secret, ["west", "https://west", "late"]).unwrap();
    assert!(warning.contains("has been deleted") && hub.state.object(&west).is_none(), "{warning}");

    hub.create(
        Kind::Cluster,
        "",
        &json!({"apiVersion": "windlass.io/v1alpha1", "kind": "Cluster", "metadata": {"name": "west"}}),
    );
    let warning = write_cluster_secret(&mut hub, &second, ["west", "https://west", "manual"]).unwrap();
    assert!(warning.contains("not created from a Secret") && ring(&hub, &west).is_null(), "{warning}");
}

#[test]
fn a_second_secret_of_the_local_cluster_is_ignored_under_any_name() {
    let mut hub = Hub::new();
    let [first, second] = ["first", "second"].map(|name| {
        let key = ObjectKey::new(Kind::Secret, "argocd", name);
        write_cluster_secret(&mut hub, &key, [name, "https://kubernetes.default.svc", name])
    });
    assert_eq!(first, None);
    assert!(second.unwrap().contains("another cluster Secret already describes the local cluster"));
    assert_eq!(hub.value(&ObjectKey::new(Kind::Cluster, "", "in-cluster"))["metadata"]["labels"]["ring"], "first");
}

#[test]
fn only_a_secret_without_a_project_claims_in_cluster() {
    let (key, local) =
        (ObjectKey::new(Kind::Secret, "argocd", "local"), ObjectKey::new(Kind::Cluster, "", "in-cluster"));
    for (project, spec, is_claimed) in [
        ("", json!({"mode": "Observe"}), true),
        ("shop", json!({}), false),
        ("", json!({"project": "shop"}), false),
        ("", json!({"namespaces": ["shop"]}), false),
    ] {
        let mut hub = Hub::new();
        let metadata = json!({"name": "in-cluster"});
        let cluster =
            json!({"apiVersion": "windlass.io/v1alpha1", "kind": "Cluster", "metadata": metadata, "spec": spec});
        hub.create(Kind::Cluster, "", &cluster);
        let metadata = json!({"name": "local", "labels": {"argocd.argoproj.io/secret-type": "cluster", "ring": "a"}});
        let mut secret = json!({"apiVersion": "v1", "kind": "Secret", "metadata": metadata});
        hub.create(Kind::Secret, "argocd", &secret);
        secret["stringData"] =
            json!({"name": "in-cluster", "server": "https://kubernetes.default.svc", "project": project});
        let read = ClusterSecret::read(&secret).unwrap();
        assert_eq!(cluster_secrets::is_claim(&hub.state, &secret, &read), is_claimed, "{project} {spec}");
        assert_eq!(cluster_secrets::secret_warning(&hub.state, &key, &secret).is_none(), is_claimed);
        assert!(cluster_secrets::stored_secret_warning(&hub.state, &key, &secret).is_some());
        let writes = cluster_secrets::plan(&hub.state, &key, hub.state.object(&key).unwrap(), &read, "new".to_owned());
        assert_eq!(!writes.is_empty(), is_claimed);
        if is_claimed {
            hub.apply(Command::Write { writes });
            let cluster = hub.value(&local);
            assert_eq!(
                (&cluster["metadata"]["labels"]["ring"], &cluster["spec"]["mode"]),
                (&json!("a"), &spec["mode"])
            );
            assert_eq!(cluster_secrets::secret_of(&hub.state, hub.state.object(&local).unwrap()), Some(&key));
        }
    }
}

#[test]
fn an_unregistered_in_cluster_destination_suggests_adding_the_cluster() {
    let mut hub = Hub::new();
    for (name, destination) in
        [("a", json!({"server": "https://kubernetes.default.svc"})), ("b", json!({"name": "in-cluster"}))]
    {
        let app = json!({
            "apiVersion": "argoproj.io/v1alpha1", "kind": "Application", "metadata": {"name": name},
            "spec": {"project": "default", "source": {"repoURL": "r", "path": "p"}, "destination": destination},
        });
        let app = hub.create(Kind::Application, "argocd", &app);
        let prepared = Applications::new(&hub.state).prepare(&app.name, hub.state.object(&app).unwrap());
        let PreparedApplication::Render(render) = prepared else { panic!("{prepared:?}") };
        let change = render.finish(Ok(observed()));
        assert_eq!(change.blockers[0].stored_type(), "InvalidSpecError");
        assert!(change.blockers[0].message.contains("`windlass cluster add in-cluster`"), "{change:?}");
    }
}

#[test]
fn an_application_reports_agent_pending_until_an_agent_joins() {
    let mut hub = Hub::new();
    let cluster = json!({"apiVersion": "windlass.io/v1alpha1", "kind": "Cluster", "metadata": {"name": "east"}});
    hub.create(Kind::Cluster, "", &cluster);
    let app = json!({
        "apiVersion": "argoproj.io/v1alpha1", "kind": "Application", "metadata": {"name": "a"},
        "spec": {"project": "default", "source": {"repoURL": "r", "path": "p"}, "destination": {"name": "east"}},
    });
    let app = hub.create(Kind::Application, "argocd", &app);
    let record = hub.state.object(&app).unwrap().clone();
    let prepared = Applications::new(&hub.state).prepare(&app.name, &record);
    let PreparedApplication::Render(render) = prepared else { panic!("{prepared:?}") };
    let change = render.finish(Ok(observed()));
    hub.apply(Command::Activate {
        rollout: app.name.clone(),
        rollout_uid: "rollout".to_owned(),
        owner: app.clone(),
        cause: RolloutCause::Commit,
        parts: 0,
        changes: vec![PlannedChange { generation: record.generation, replaces: None, change }],
    });
    let conditions = |hub: &Hub| {
        let mut value = hub.value(&app);
        windlass_decide::status::add_computed_conditions(
            &mut value,
            &hub.state.status_inputs(&app.name, &record.uid),
            Millis(0),
        );
        value["status"]["conditions"].clone()
    };
    let pending = conditions(&hub);
    assert_eq!(pending[0]["type"], "AgentPending", "{pending}");
    assert!(pending[0]["message"].as_str().unwrap().contains("cluster east"), "{pending}");
    assert_eq!(hub.value(&app)["status"].get("conditions"), None, "the condition must not be stored");

    let hash = Digest::of(b"token");
    hub.apply(Command::AddToken { hash, cluster: "east".to_owned(), expires_at: Millis::from_secs(2_000) });
    hub.apply(Command::RedeemToken { hash, key: Digest([9; 32]), serial: [9; 16] });
    assert_eq!(conditions(&hub), Value::Null);
}

/// Returns a rendering result whose manifests are all applied by an agent.
fn observed() -> RenderedSources {
    RenderedSources {
        bundle: BundleRef::new(Digest::of(b"manifests"), "1".to_owned()),
        source_type: "Directory".to_owned(),
        images: Vec::new(),
        kinds: Vec::new(),
        shares: ApplyTargets { hub: false, agent: true },
        warnings: Vec::new(),
        marks: None,
    }
}
