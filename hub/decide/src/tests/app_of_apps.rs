//! Tests which objects an app-of-apps may write to the hub.

use crate::access::{Rights, WriteDenied, check_manifest};
use serde_json::json;
use windlass_formats::json;
use windlass_model::resource::CONTROL_NAMESPACE;

use serde_json::Value;
use windlass_hub_core::app_of_apps::*;
use windlass_hub_core::state::{ObjectKey, State};
use windlass_model::{
    ids::NamespacedName,
    manifest::{self, TRACKING_ANNOTATION},
    resource::Kind,
};

pub(super) fn state(objects: &[Value]) -> State {
    let mut state = State::default();
    let uids = ["1", "2", "3"].map(str::to_owned).to_vec();
    let bootstrap =
        windlass_hub_core::Command::Bootstrap { cluster_id: "c".to_owned(), trust_domain: "t".to_owned(), uids };
    let create = |object: &Value| {
        let kind = Kind::of(manifest::api_version(object), manifest::kind(object)).unwrap();
        let key = ObjectKey::new(kind, CONTROL_NAMESPACE, manifest::name(object));
        let (uid, body) = (key.name.name.clone(), object.to_string());
        windlass_hub_core::command::Write::Create { key, uid, body, sealed: None }
    };
    let writes = windlass_hub_core::Command::Write { writes: objects.iter().map(create).collect() };
    for (number, command) in [bootstrap, writes].into_iter().enumerate() {
        let envelope = windlass_hub_core::Envelope {
            request: windlass_model::ids::RequestId([u8::try_from(number).unwrap(); 16]),
            subject: String::new(),
            source: String::new(),
            proposed_at: windlass_formats::time::Millis(0),
            preconditions: Vec::new(),
            command,
        };
        state.apply(&envelope).result.unwrap();
    }
    state
}

pub(super) fn application(name: &str, project: &str, parent: &str) -> Value {
    let tracking = format!("{parent}:argoproj.io/Application:argocd/{name}");
    let annotations = if parent.is_empty() { json!({}) } else { json!({TRACKING_ANNOTATION: tracking}) };
    json!({
        "apiVersion": "argoproj.io/v1alpha1", "kind": "Application",
        "metadata": {"name": name, "annotations": annotations}, "spec": {"project": project},
    })
}

fn project(name: &str, children: &str) -> Value {
    json!({
        "apiVersion": "argoproj.io/v1alpha1", "kind": "AppProject",
        "metadata": {"name": name, "annotations": {CHILD_PROJECTS: children}}, "spec": {},
    })
}

pub(super) fn check(state: &State, parent: &str, object: &Value) -> Result<(), WriteDenied> {
    let kind = Kind::of(manifest::api_version(object), manifest::kind(object)).unwrap();
    let key = ObjectKey::new(kind, CONTROL_NAMESPACE, manifest::name(object));
    let (parent, old) = (NamespacedName::new(CONTROL_NAMESPACE, parent), state.object(&key).map(|it| it.value()));
    check_manifest(state, &parent, &key, object)?;
    Rights::of_parent(state, &parent).authorize_change(state, &key, old.as_ref(), Some(object))
}

#[test]
fn a_parent_that_manages_the_settings_adds_trust_only_while_it_is_trusted() {
    let settings = |trusted: &str| {
        let annotations = json!({TRACKING_ANNOTATION: "top:/ConfigMap:argocd/argocd-cm"});
        let metadata = json!({"name": "argocd-cm", "annotations": annotations});
        json!({"apiVersion": "v1", "kind": "ConfigMap", "metadata": metadata, "data": {TRUSTED_PROJECTS: trusted}})
    };
    for (stored, wanted, is_allowed) in [("a", "a", true), ("a", "", true), ("a", "a,p", false), ("p", "a,p", true)] {
        let mut granted = project("p", "");
        json::set(&mut granted, &["metadata", "annotations", KEPT_SETTINGS], json!("argocd-cm"));
        let mut state = state(&[granted, application("top", "p", ""), settings(stored)]);
        state.meta_mut().version = windlass_hub_core::STATE_VERSION;
        assert_eq!(check(&state, "top", &settings(wanted)).is_ok(), is_allowed, "{stored} to {wanted}");
    }
}

#[test]
fn only_hub_kinds_are_applied_to_the_hub() {
    let object =
        |api: &str, kind: &str, metadata: Value| json!({"apiVersion": api, "kind": kind, "metadata": metadata});
    let secret = json!({"name": "s", "labels": {"argocd.argoproj.io/secret-type": "repository"}});
    for (manifest, namespace, own) in [
        (object("argoproj.io/v1alpha1", "Application", json!({"name": "a", "namespace": "team"})), "x", true),
        (object("argoproj.io/v1alpha1", "Rollout", json!({"name": "a"})), "argocd", false),
        (object("v1", "ConfigMap", json!({"name": "argocd-cm"})), "argocd", true),
        (object("v1", "ConfigMap", json!({"name": "argocd-cm", "namespace": "shop"})), "argocd", false),
        (object("v1", "ConfigMap", json!({"name": "settings"})), "argocd", false),
        (object("v1", "Secret", secret.clone()), "argocd", true),
        (object("v1", "Secret", secret), "shop", false),
        (object("v1", "Secret", json!({"name": "s"})), "argocd", false),
        (object("v1", "Namespace", json!({"name": "argocd"})), "argocd", false),
    ] {
        assert_eq!(is_hub_object(&manifest, namespace, CONTROL_NAMESPACE), own, "{manifest} in {namespace}");
    }
}

#[test]
fn a_parent_may_write_only_the_policies_of_its_own_applications() {
    let policy =
        |name: &str| json!({"apiVersion": "windlass.io/v1alpha1", "kind": "RolloutPolicy", "metadata": {"name": name}});
    let follows = |mut object: Value, policy: &str| {
        object["metadata"]["annotations"]["windlass.io/rollout-policy"] = json!(policy);
        object
    };
    let state = state(&[
        follows(project("p", ""), "of-project"),
        application("top", "p", ""),
        follows(application("ours", "p", ""), "own"),
        follows(application("theirs", "other", ""), "foreign"),
        policy("existing"),
    ]);
    assert!(is_hub_object(&policy("own"), "argocd", CONTROL_NAMESPACE));
    for (name, is_allowed) in
        [("own", true), ("unused", true), ("foreign", false), ("of-project", false), ("existing", false)]
    {
        assert_eq!(check(&state, "top", &policy(name)).is_ok(), is_allowed, "{name}");
    }
}

#[test]
fn other_projects_must_be_listed() {
    let state =
        state(&[project("p", "shop-*, tools"), application("top", "p", ""), application("theirs", "other", "")]);
    for (object, allowed) in [
        (application("new", "p", ""), true),
        (application("new", "shop-a", ""), true),
        (application("new", "", ""), false),
        (application("new", "other", ""), false),
        // An Application cannot be taken from another project.
        (application("theirs", "p", ""), false),
        (project("tools", ""), true),
        (project("tools", "shop-a*"), true),
        // A project cannot grant more than it has.
        (project("tools", "*"), false),
        (
            json!({"apiVersion": "argoproj.io/v1alpha1", "kind": "AppProject", "metadata": {"name": "tools", "annotations": {HUB_OBJECTS: "*"}}}),
            false,
        ),
        // A project cannot change its own rules.
        (project("p", "*"), false),
    ] {
        let result = check(&state, "top", &object);
        assert_eq!(result.is_ok(), allowed, "{object}: {result:?}");
    }
    let set = |project: &str, nested: &str| {
        json!({"apiVersion": "argoproj.io/v1alpha1", "kind": "ApplicationSet", "metadata": {"name": "s"}, "spec": {
            "template": {"spec": {"project": project}},
            "generators": [{"matrix": {"generators": [{"list": {"template": {"spec": {"project": nested}}}}]}}],
        }})
    };
    assert!(check(&state, "top", &set("p", "tools")).is_ok());
    assert!(check(&state, "top", &set("p", "other")).is_err());
    assert!(check(&state, "top", &set("{{project}}", "p")).is_err());
}

#[test]
fn settings_of_the_hub_need_permission() {
    let map = |name: &str, tracking: &str| {
        let annotations = if tracking.is_empty() { json!({}) } else { json!({TRACKING_ANNOTATION: tracking}) };
        json!({"apiVersion": "v1", "kind": "ConfigMap", "metadata": {"name": name, "annotations": annotations}})
    };
    let mut open = project("open", "");
    json::set(&mut open, &["metadata", "annotations", HUB_OBJECTS], json!("argocd-cm, argocd-r*"));
    let known = [
        open,
        application("allowed", "open", ""),
        application("top", "p", ""),
        application("sibling", "p", ""),
        map("argocd-gpg-keys-cm", "top:/ConfigMap:argocd/argocd-gpg-keys-cm"),
        map("argocd-by-hand", ""),
    ];
    let state = state(&known);
    for (parent, name, expected) in [
        ("top", "argocd-cm", false),
        ("allowed", "argocd-cm", true),
        ("allowed", "argocd-rbac-cm", true),
        ("allowed", "argocd-tls-certs-cm", false),
        ("top", "argocd-new", false),
        ("top", "argocd-by-hand", false),
        // A tracking annotation grants no access to a setting.
        ("top", "argocd-gpg-keys-cm", false),
        ("sibling", "argocd-gpg-keys-cm", false),
        ("allowed", "argocd-gpg-keys-cm", false),
    ] {
        let result = check(&state, parent, &map(name, ""));
        assert_eq!(result.is_ok(), expected, "{parent} {name}: {result:?}");
    }
}

#[test]
fn depth_is_limited_and_cycles_are_rejected() {
    let names = ["a", "b", "c", "d", "e"];
    let chain = names
        .iter()
        .enumerate()
        .map(|(at, name)| application(name, "default", at.checked_sub(1).and_then(|at| names.get(at)).unwrap_or(&"")));
    let state = state(&chain.collect::<Vec<_>>());
    let name = |name: &str| NamespacedName::new(CONTROL_NAMESPACE, name);
    assert_eq!(ancestors(&state, &name("c")), [name("b"), name("a")]);
    let new = application("new", "default", "");
    assert_eq!(check(&state, "d", &new), Ok(()));
    assert!(matches!(check(&state, "e", &new), Err(WriteDenied::TooDeep { .. })));
    let itself = Err(WriteDenied::Itself { application: name("a"), ours: "default".to_owned() });
    assert_eq!(check(&state, "a", &application("a", "default", "")), itself);
    assert_eq!(check(&state, "c", &application("a", "default", "")), itself);
}

#[test]
fn the_hubs_api_needs_no_agent() {
    use crate::planner::{Applications, PreparedApplication, RenderedSources};

    let mut top = application("top", "default", "");
    json::set(&mut top, &["spec", "source"], json!({"repoURL": "https://git/x", "path": "apps"}));
    let destination = json!({"server": "https://kubernetes.default.svc", "namespace": "argocd"});
    json::set(&mut top, &["spec", "destination"], destination);
    let state = state(&[top]);
    let name = NamespacedName::new(CONTROL_NAMESPACE, "top");
    let record = state.object(&ObjectKey::application(&name)).unwrap();
    for (shares, cluster, condition) in [
        (ApplyTargets { hub: true, agent: false }, Some(CLUSTER), None),
        (ApplyTargets { hub: false, agent: true }, None, Some("InvalidSpecError")),
    ] {
        let PreparedApplication::Render(render) = Applications::new(&state).prepare(&name, record) else {
            panic!("blocked")
        };
        let bundle = windlass_protocol::message::BundleRef::new(windlass_model::ids::Digest::of(b"x"), String::new());
        let source_type = "Directory".to_owned();
        let (images, kinds, warnings) = (Vec::new(), Vec::new(), Vec::new());
        let change =
            render.finish(Ok(RenderedSources { marks: None, bundle, source_type, images, kinds, shares, warnings }));
        assert_eq!(change.cluster.as_deref(), cluster);
        assert_eq!(change.target.is_some(), condition.is_none());
        assert_eq!(change.blockers.first().map(|blocker| blocker.stored_type()), condition);
    }
}
