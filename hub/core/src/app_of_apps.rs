//! The hub's own API as a destination: which manifests of an Application to `in-cluster` go there, with whose authority, and when a
//! child Application counts as healthy.
//!
//! Pure rules over the state. The shell runs the same engine as an agent does against these objects; assignments of the hub itself
//! belong to the cluster [`CLUSTER`], which has a record but no Cluster object.

use serde::{Deserialize, Serialize};
use serde_json::Value;
use windlass_protocol::{
    application_status::ApplicationStatus,
    ids::NamespacedName,
    manifest::{self, TRACKING_ANNOTATION},
    resource::{ApplicationSpec, CONTROL_NAMESPACE, Kind, SECRET_TYPE_LABEL, parse},
    status::{Health, HealthStatus, OperationPhase},
};

use crate::{
    planner,
    state::{AssignmentRecord, ObjectKey, ObjectRecord, State},
    status,
};

/// Annotation of an AppProject: other projects, as comma-separated globs, that its Applications may make Applications in.
pub const CHILD_PROJECTS: &str = "windlass.io/child-projects";

/// Annotation of an AppProject: ConfigMaps and Secrets of the hub, as comma-separated globs, that its Applications may write although
/// they are settings of the hub or were made by somebody else.
pub const HUB_OBJECTS: &str = "windlass.io/hub-objects";

/// Stands for the uid of a Cluster in the assignments that the hub syncs itself.
pub const CLUSTER: &str = "hub";
/// Applications above one another, the lowest included.
pub const DEPTH_MAX: usize = 5;
/// Owners and parents looked at on the way up: sets stand between Applications.
const STEPS_MAX: usize = 2 * DEPTH_MAX + 2;

/// What the hub remembers of an Application that it syncs itself.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct ParentRecord {
    /// uid of the Application.
    pub uid: String,
    /// The engine's resume point, as JSON; opaque here.
    pub resume: String,
    /// What the agent of `in-cluster` runs of it.
    pub part: Option<AssignmentRecord>,
}

/// Who applies the manifests of a bundle that goes to `in-cluster`.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Shares {
    /// Some are for the hub's own API.
    pub hub: bool,
    /// Some are for the agent.
    pub agent: bool,
}

impl Shares {
    /// Of manifests whose namespace, where they name none, is this one.
    #[must_use]
    pub fn of(manifests: &[Value], namespace: &str) -> Self {
        let hub = manifests.iter().filter(|manifest| is_hub_object(manifest, namespace)).count();
        Self { hub: hub > 0, agent: hub < manifests.len() }
    }
}

/// Whether a manifest for `in-cluster` is an object of the hub's own API.
#[must_use]
pub fn is_hub_object(object: &Value, namespace: &str) -> bool {
    let control = || match manifest::namespace(object) {
        "" => namespace == CONTROL_NAMESPACE,
        own => own == CONTROL_NAMESPACE,
    };
    match Kind::of(manifest::api_version(object), manifest::kind(object)) {
        Some(Kind::Application | Kind::ApplicationSet | Kind::AppProject) => true,
        Some(Kind::ConfigMap) => manifest::name(object).starts_with("argocd-") && control(),
        Some(Kind::Secret) => manifest::label(object, SECRET_TYPE_LABEL).is_some() && control(),
        _ => false,
    }
}

/// The Applications above one, the nearest first: whoever tracks it, or the set that made it.
#[must_use]
pub fn ancestors(state: &State, application: &NamespacedName) -> Vec<NamespacedName> {
    let mut above = Vec::new();
    let mut at = ObjectKey::application(application);
    for _ in 0..STEPS_MAX {
        let Some(record) = state.object(&at) else { break };
        at = match tracker(&record.value()) {
            Some(parent) => {
                if parent == *application || above.contains(&parent) {
                    break;
                }
                above.push(parent.clone());
                ObjectKey::application(&parent)
            }
            None => {
                let owner = owner(state, &at);
                if owner == at {
                    break;
                }
                owner
            }
        };
    }
    above
}

/// The ApplicationSet that owns an Application, or the Application itself.
fn owner(state: &State, application: &ObjectKey) -> ObjectKey {
    let owners = state.object(application).map(|record| record.owners.clone()).unwrap_or_default();
    let mut sets = state.objects(Kind::ApplicationSet, Some(&application.name.namespace));
    sets.find(|(_, set)| owners.contains(&set.uid)).map_or_else(|| application.clone(), |(key, _)| key.clone())
}

/// The Application that an object is tracked by, named `<name>` or `<namespace>_<name>`.
pub(crate) fn tracker(object: &Value) -> Option<NamespacedName> {
    let tracking = manifest::annotation(object, TRACKING_ANNOTATION)?;
    let name = tracking.split(':').next().filter(|name| !name.is_empty())?;
    Some(match name.split_once('_') {
        Some((namespace, name)) => NamespacedName::new(namespace, name),
        None => NamespacedName::new(CONTROL_NAMESPACE, name),
    })
}

/// Whether every Application that an ApplicationSet has made was looked at: before, none of them takes anything over.
#[must_use]
pub fn is_planned(state: &State, set: &ObjectKey) -> bool {
    let is_new = |name: &NamespacedName| {
        let record = state.object(&ObjectKey::application(name)).filter(|record| !record.deleting);
        let told = |record: &ObjectRecord| !ApplicationStatus::of(&record.value()).conditions_json().is_empty();
        record.is_some_and(|record| state.assignment(name).is_none() && !told(record))
    };
    !state.members_of(&set.clone().into()).iter().any(is_new)
}

/// Whether something that an Application makes waits for a Rollout, or is on its way with one: until then it cannot be healthy itself.
#[must_use]
pub(crate) fn awaits_children(state: &State, parent: &NamespacedName) -> bool {
    let is_child = |name: &NamespacedName| {
        let record = state.object(&ObjectKey::application(name)).filter(|record| record.body.contains(&parent.name));
        record.is_some_and(|record| tracker(&record.value()).as_ref() == Some(parent))
    };
    let members = state.gated().flat_map(|(_, _, rollout)| rollout.spec.steps.iter().flat_map(|step| &step.members));
    state.candidates().map(|(name, _)| name).chain(members.map(|member| &member.application)).any(is_child)
}

/// How an Application stands for what waits for it: its health, once that speaks of what its spec asks for now. Without this a wave
/// would go on with the health from before the change.
#[must_use]
pub fn readiness(state: &State, name: &NamespacedName, record: &ObjectRecord) -> Health {
    let value = record.value();
    let status = ApplicationStatus::of(&value);
    let shown = Health::new(status.health().status().unwrap_or(HealthStatus::Progressing), status.health().message());
    let waits = |why: String| Health::new(HealthStatus::Progressing, why);
    let Some(assignment) = state.assignment(name).filter(|assignment| assignment.uid == record.uid) else {
        let problem = status.conditions_json().first().and_then(|condition| condition.get("message")?.as_str());
        return waits(problem.unwrap_or("waiting to be planned").to_owned());
    };
    let Ok(spec) = parse::<ApplicationSpec>("spec", value.get("spec").unwrap_or(&Value::Null)) else { return shown };
    let spec = spec.value;
    let by_hub = assignment.cluster == CLUSTER;
    let is_planned = planner::parameters(state, &spec, by_hub) == Some(assignment.policy.parameters)
        && spec.destination.namespace == assignment.namespace;
    if !is_planned || assignment.target.is_none() {
        return waits("waiting for its source to be rendered".to_owned());
    }
    // Who syncs by hand decides when; until the first sync nothing is there.
    if assignment.policy.automated.is_none() {
        return shown;
    }
    let digest = |bundle: &Option<windlass_protocol::message::BundleRef>| bundle.as_ref().map(|bundle| bundle.digest);
    let released = digest(&assignment.released);
    let receipt = assignment.receipt.as_ref().filter(|receipt| receipt.ordinal == assignment.ordinal);
    match receipt {
        Some(receipt) if receipt.applied == released && digest(&assignment.target) == released => shown,
        Some(receipt) => {
            let operation = receipt.operation.as_ref().filter(|operation| Some(operation.bundle) == released);
            waits(match operation {
                Some(it) if matches!(it.phase, OperationPhase::Failed | OperationPhase::Error) => {
                    format!("sync failed: {}", it.message)
                }
                Some(it) if !it.message.is_empty() => it.message.clone(),
                _ => format!("is {}", status::sync_status(assignment).as_str()),
            })
        }
        None => waits("waiting for its cluster".to_owned()),
    }
}

/// The patterns in [`CHILD_PROJECTS`] of a project.
#[must_use]
pub fn child_projects(state: &State, project: &str) -> Vec<String> {
    listed(state, project, CHILD_PROJECTS)
}

/// The patterns in an annotation of a project.
pub(crate) fn listed(state: &State, project: &str, annotation: &str) -> Vec<String> {
    let key = ObjectKey::new(Kind::AppProject, CONTROL_NAMESPACE, project);
    let Some(record) = state.object(&key).filter(|record| record.body.contains(annotation)) else {
        return Vec::new();
    };
    patterns(&record.value(), annotation)
}

pub(crate) fn patterns(project: &Value, annotation: &str) -> Vec<String> {
    let list = manifest::annotation(project, annotation).unwrap_or_default();
    list.split(',').map(str::trim).filter(|pattern| !pattern.is_empty()).map(str::to_owned).collect()
}

#[cfg(test)]
mod tests {
    use serde_json::json;
    use windlass_protocol::json;

    use super::*;
    use crate::access::hub_objects::{NotAllowed, authorize, managed_settings};

    fn state(objects: &[Value]) -> State {
        let mut state = State::default();
        let uids = ["1", "2", "3"].map(str::to_owned).to_vec();
        let bootstrap = crate::Command::Bootstrap { cluster_id: "c".to_owned(), trust_domain: "t".to_owned(), uids };
        let create = |object: &Value| {
            let kind = Kind::of(manifest::api_version(object), manifest::kind(object)).unwrap();
            let key = ObjectKey::new(kind, CONTROL_NAMESPACE, manifest::name(object));
            let (uid, body) = (key.name.name.clone(), object.to_string());
            crate::command::Write::Create { key, uid, body, sealed: None }
        };
        let writes = crate::Command::Write { writes: objects.iter().map(create).collect() };
        for (number, command) in [bootstrap, writes].into_iter().enumerate() {
            let envelope = crate::Envelope {
                request: windlass_protocol::ids::RequestId([u8::try_from(number).unwrap(); 16]),
                subject: String::new(),
                source: String::new(),
                proposed_at: windlass_protocol::time::Millis(0),
                preconditions: Vec::new(),
                command,
            };
            state.apply(&envelope).result.unwrap();
        }
        state
    }

    fn application(name: &str, project: &str, parent: &str) -> Value {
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

    fn check(state: &State, parent: &str, object: &Value) -> Result<(), NotAllowed> {
        let kind = Kind::of(manifest::api_version(object), manifest::kind(object)).unwrap();
        let key = ObjectKey::new(kind, CONTROL_NAMESPACE, manifest::name(object));
        authorize(state, &NamespacedName::new(CONTROL_NAMESPACE, parent), &key, object)
    }

    #[test]
    fn the_hub_takes_its_own_kinds_and_no_others() {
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
            assert_eq!(is_hub_object(&manifest, namespace), own, "{manifest} in {namespace}");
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
            // Nobody takes an Application out of another project.
            (application("theirs", "p", ""), false),
            (project("tools", ""), true),
            (project("tools", "shop-a*"), true),
            // No project hands on more than it has.
            (project("tools", "*"), false),
            (
                json!({"apiVersion": "argoproj.io/v1alpha1", "kind": "AppProject", "metadata": {"name": "tools", "annotations": {HUB_OBJECTS: "*"}}}),
                false,
            ),
            // Its own rules are not its own to change.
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
            ("top", "argocd-new", true),
            ("top", "argocd-by-hand", false),
            // Managed before, also where it moves within the project.
            ("top", "argocd-gpg-keys-cm", true),
            ("sibling", "argocd-gpg-keys-cm", true),
            ("allowed", "argocd-gpg-keys-cm", false),
        ] {
            let result = check(&state, parent, &map(name, ""));
            assert_eq!(result.is_ok(), expected, "{parent} {name}: {result:?}");
        }
        let managed = managed_settings(&state);
        assert_eq!(managed.len(), 1);
        assert!(managed.iter().all(|(key, by)| key.name.name == "argocd-gpg-keys-cm" && by.name == "top"));
    }

    #[test]
    fn depth_is_bounded_and_nobody_contains_himself() {
        let names = ["a", "b", "c", "d", "e"];
        let chain = names.iter().enumerate().map(|(at, name)| {
            application(name, "default", at.checked_sub(1).and_then(|at| names.get(at)).unwrap_or(&""))
        });
        let state = state(&chain.collect::<Vec<_>>());
        let name = |name: &str| NamespacedName::new(CONTROL_NAMESPACE, name);
        assert_eq!(ancestors(&state, &name("c")), [name("b"), name("a")]);
        let new = application("new", "default", "");
        assert_eq!(check(&state, "d", &new), Ok(()));
        assert!(matches!(check(&state, "e", &new), Err(NotAllowed::TooDeep { .. })));
        assert_eq!(check(&state, "a", &application("a", "default", "")), Err(NotAllowed::Itself(name("a"))));
        assert_eq!(check(&state, "c", &application("a", "default", "")), Err(NotAllowed::Itself(name("a"))));
    }

    #[test]
    fn the_hubs_api_needs_no_agent() {
        use crate::planner::{Applications, Observed, Prepared};

        let mut top = application("top", "default", "");
        json::set(&mut top, &["spec", "source"], json!({"repoURL": "https://git/x", "path": "apps"}));
        let destination = json!({"server": "https://kubernetes.default.svc", "namespace": "argocd"});
        json::set(&mut top, &["spec", "destination"], destination);
        let state = state(&[top]);
        let name = NamespacedName::new(CONTROL_NAMESPACE, "top");
        let record = state.object(&ObjectKey::application(&name)).unwrap();
        for (shares, cluster, condition) in [
            (Shares { hub: true, agent: false }, Some(CLUSTER), None),
            (Shares { hub: false, agent: true }, None, Some("InvalidSpecError")),
        ] {
            let Prepared::Render(render) = Applications::new(&state).prepare(&name, record) else { panic!("blocked") };
            let bundle = windlass_protocol::message::BundleRef {
                digest: windlass_protocol::ids::Digest::of(b"x"),
                revision: String::new(),
            };
            let source_type = "Directory".to_owned();
            let (images, kinds, warnings) = (Vec::new(), Vec::new(), Vec::new());
            let change = render.finish(Ok(Observed { bundle, source_type, images, kinds, shares, warnings }));
            assert_eq!(change.cluster.as_deref(), cluster);
            assert_eq!(change.target.is_some(), condition.is_none());
            assert_eq!(change.conditions.first().map(|condition| condition.kind.as_str()), condition);
        }
    }
}
