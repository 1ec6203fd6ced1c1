//! What each kind of the hub's API is in the words of policies.

use serde_json::Value;
use windlass_protocol::{
    application,
    ids::NamespacedName,
    json, manifest,
    resource::{CONTROL_NAMESPACE, Kind, SECRET_TYPE_LABEL, own_server},
};

use super::{
    need::{Permission, Resource},
    policy::Policy,
    rights::Rights,
    sets,
};
use crate::{
    ObjectKey, ObjectRecord, State,
    projects::{PROJECTS_LABEL, projects_label, without_password},
};

pub(super) use crate::changes::sync_request::items;

/// What is done to an object as a whole.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Verb {
    Get,
    Create,
    Update,
    Delete,
}

impl Verb {
    #[must_use]
    pub const fn action(self) -> &'static str {
        match self {
            Self::Get => "get",
            Self::Create => "create",
            Self::Update => "update",
            Self::Delete => "delete",
        }
    }
}

/// The objects of one state, asked for what they need.
#[derive(Clone, Copy)]
pub struct Guarded<'a> {
    pub state: &'a State,
    pub policy: &'a Policy,
    /// A Secret with its content as `stringData`: whose it is, is sealed.
    pub unseal: &'a dyn Fn(&ObjectRecord) -> Value,
}

impl std::fmt::Debug for Guarded<'_> {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Guarded").finish_non_exhaustive()
    }
}

impl Guarded<'_> {
    /// Whether a list shows an object.
    #[must_use]
    pub fn is_shown(&self, rights: &Rights, key: &ObjectKey, record: &ObjectRecord) -> bool {
        if key.kind == Kind::Application {
            return rights.show_application(record.project(), &key.name);
        }
        if key.kind == Kind::Rollout && self.state.rollout(&key.name).is_some() {
            let mut members = self.members(&key.name).peekable();
            if members.peek().is_some() && !members.all(|(project, name)| rights.show_application(project, name)) {
                return false;
            }
            return rights.have(&self.on_rollout("get", &key.name));
        }
        rights.have(&self.on_record(Verb::Get, key, record))
    }

    /// For the object of a name. Where there is none, only those learn that who could have one there.
    #[must_use]
    pub fn on_name(&self, verb: Verb, key: &ObjectKey) -> Permission {
        match self.state.object(key) {
            Some(record) => self.on_record(verb, key, record),
            None if matches!(key.kind, Kind::AppProject | Kind::ConfigMap | Kind::Namespace) => {
                self.on(verb, key, &Value::Null)
            }
            None => self.on_some(verb, key.kind, Some(&key.name.namespace)),
        }
    }

    #[must_use]
    pub fn on_record(&self, verb: Verb, key: &ObjectKey, record: &ObjectRecord) -> Permission {
        self.on(verb, key, &self.content(key, record))
    }

    /// For some object of a kind: what a list needs, and a creation until its content is known.
    #[must_use]
    pub fn on_some(&self, verb: Verb, kind: Kind, namespace: Option<&str>) -> Permission {
        let some = |resource| Permission::Somewhere(resource, verb.action(), None);
        let here = |resource| Permission::Somewhere(resource, verb.action(), namespace.map(str::to_owned));
        let shared = |resources: &[Resource]| match namespace {
            Some(CONTROL_NAMESPACE) => Permission::Any(resources.iter().copied().map(some).collect()),
            Some(namespace) => Permission::to(Resource::Namespaces, verb.action(), namespace),
            None => Permission::Any(resources.iter().copied().chain([Resource::Namespaces]).map(some).collect()),
        };
        let own = match (kind, verb) {
            (Kind::Application, _) | (Kind::Rollout, Verb::Get) => return here(Resource::Applications),
            (Kind::ApplicationSet, _) => return here(Resource::ApplicationSets),
            (Kind::AppProject, _) => return some(Resource::Projects),
            (Kind::Cluster, _) => return some(Resource::Clusters),
            (Kind::Secret, Verb::Get) => {
                shared(&[Resource::Repositories, Resource::WriteRepositories, Resource::Clusters, Resource::Accounts])
            }
            (Kind::Secret, _) => shared(&[Resource::Repositories, Resource::WriteRepositories, Resource::Clusters]),
            (Kind::ConfigMap, _) => shared(&[Resource::Certificates, Resource::GpgKeys]),
            (Kind::RolloutPolicy, _) => self.on_policies(verb, namespace),
            (Kind::PlacementDecision, _) => on_decisions(verb),
            (Kind::Namespace, Verb::Get) => some(Resource::Namespaces).or(some(Resource::Applications)),
            (Kind::Event, Verb::Get) => {
                here(Resource::Applications).or(here(Resource::ApplicationSets)).or(some(Resource::Clusters))
            }
            (Kind::Namespace | Kind::Event | Kind::Rollout, _) => Permission::administrators(),
        };
        own.or(Permission::administrators())
    }

    /// Who has this gets every object of a kind: a list need not look at each.
    #[must_use]
    pub fn on_all(kind: Kind) -> Permission {
        let all = |resource| Permission::Everywhere(resource, "get");
        match kind {
            Kind::Application | Kind::Rollout => all(Resource::Applications),
            Kind::ApplicationSet => all(Resource::ApplicationSets),
            Kind::Cluster | Kind::PlacementDecision => all(Resource::Clusters),
            Kind::AppProject | Kind::ConfigMap | Kind::Event | Kind::Namespace | Kind::RolloutPolicy | Kind::Secret => {
                Permission::Any(Vec::new())
            }
        }
    }

    /// An action on an Application, or on its logs.
    #[must_use]
    pub fn on_application(&self, resource: Resource, action: &str, name: &NamespacedName) -> Permission {
        match self.state.object(&ObjectKey::application(name)) {
            Some(record) => Permission::to(resource, action, qualified(record.project(), name)),
            None => self.on_some(Verb::Get, Kind::Application, Some(&name.namespace)),
        }
    }

    /// An action on every Application of a Rollout.
    #[must_use]
    pub fn on_rollout(&self, action: &'static str, name: &NamespacedName) -> Permission {
        let record = self.state.object(&ObjectKey { kind: Kind::Rollout, name: name.clone() });
        let label = record.and_then(|record| record.labels.get(PROJECTS_LABEL));
        on_members(action, label.map(String::as_str), self.members(name))
    }

    /// Who may add a cluster may let its first agent in; a later token takes the cluster over.
    #[must_use]
    pub fn on_join_token(&self, cluster: &str) -> Permission {
        let key = ObjectKey::new(Kind::Cluster, "", cluster);
        let known = self.state.object(&key).and_then(|record| self.state.cluster(&record.uid));
        let update = self.on_name(Verb::Update, &key);
        if known.is_some_and(|cluster| cluster.key.is_none()) {
            update.or(self.on_name(Verb::Create, &key))
        } else {
            update
        }
    }

    /// For trying a repository with the credentials of its `project`. With options, such as a proxy, they could be sent elsewhere.
    #[must_use]
    pub fn on_repository_check(&self, spec: &Value) -> Permission {
        let (project, url) = (json::text(spec, &["project"]).trim(), json::text(spec, &["url"]));
        let to = |action| Permission::to(Resource::Repositories, action, scoped(project, url));
        let is_plain = spec
            .as_object()
            .into_iter()
            .flatten()
            .all(|(field, _)| matches!(field.as_str(), "url" | "project" | "type"));
        let as_registered = (is_plain && self.is_registered_for(project, url)).then(|| to("get"));
        Permission::Any([to("create"), to("update")].into_iter().chain(as_registered).collect())
    }

    /// For the values of a Secret. Whoever may change a repository could send its password anywhere; who may only get it, must not.
    #[must_use]
    pub fn on_values(&self, key: &ObjectKey, record: &ObjectRecord) -> Permission {
        self.on_record(if key.name.namespace == CONTROL_NAMESPACE { Verb::Update } else { Verb::Get }, key, record)
    }

    pub(super) fn content(&self, key: &ObjectKey, record: &ObjectRecord) -> Value {
        if key.kind == Kind::Secret { (self.unseal)(record) } else { record.value() }
    }

    pub(super) fn on(&self, verb: Verb, key: &ObjectKey, object: &Value) -> Permission {
        let NamespacedName { namespace, name } = &key.name;
        let to = |resource, object: String| Permission::to(resource, verb.action(), object);
        match (key.kind, verb) {
            (Kind::Application, _) => to(Resource::Applications, qualified(application::project(object), &key.name)),
            (Kind::ApplicationSet, _) => {
                let projects = sets::projects(object).into_iter();
                Permission::All(
                    projects.map(|project| to(Resource::ApplicationSets, qualified(&project, &key.name))).collect(),
                )
            }
            (Kind::AppProject, _) if namespace == CONTROL_NAMESPACE => to(Resource::Projects, name.clone()),
            (Kind::Cluster, _) => {
                let project = json::text(object, &["spec", "project"]);
                let server = servers(object).next().map_or_else(|| own_server(name), str::to_owned);
                to(Resource::Clusters, scoped(project, &server))
            }
            (Kind::Rollout, Verb::Get) => {
                // Of one that was just deleted, only its text is left.
                let members = items(object.pointer("/spec/steps")).flat_map(|step| items(step.get("members")));
                let names =
                    members.filter_map(|member| serde_json::from_value(member.get("application")?.clone()).ok());
                let names: Vec<NamespacedName> = names.collect();
                let members = self.members(&key.name).chain(names.iter().filter_map(|name| self.member(name)));
                on_members("get", manifest::label(object, PROJECTS_LABEL), members)
            }
            (Kind::RolloutPolicy, _) => self.on_policies(verb, Some(namespace)),
            (Kind::PlacementDecision, _) => on_decisions(verb),
            (Kind::Event, Verb::Get) => self.on_event(object),
            (Kind::Namespace, Verb::Get) => {
                to(Resource::Namespaces, name.clone()).or(self.on_some(verb, Kind::Application, Some(name)))
            }
            (Kind::Secret, _) if namespace == CONTROL_NAMESPACE => on_secret(verb, name, object),
            (Kind::ConfigMap, _) if namespace == CONTROL_NAMESPACE => on_config_map(verb, name),
            (Kind::Secret | Kind::ConfigMap, _) => to(Resource::Namespaces, namespace.clone()),
            (Kind::AppProject | Kind::Event | Kind::Namespace | Kind::Rollout, _) => Permission::administrators(),
        }
    }

    /// Whoever may have to follow a RolloutPolicy reads it. It is changed by who may change every project that can follow it.
    fn on_policies(&self, verb: Verb, namespace: Option<&str>) -> Permission {
        let all = Permission::Everywhere(Resource::Projects, verb.action());
        let mut any = Vec::new();
        if let Some(namespace) = namespace.filter(|namespace| *namespace != CONTROL_NAMESPACE) {
            any.push(Permission::to(Resource::Namespaces, verb.action(), namespace));
            let projects =
                self.policy.projects_in(namespace).map(|project| Permission::to(Resource::Projects, "update", project));
            any.extend(Some(projects.collect::<Vec<_>>()).filter(|all| !all.is_empty()).map(Permission::All));
        }
        any.push(all);
        any.extend((verb == Verb::Get).then(|| self.on_some(verb, Kind::Application, namespace)));
        Permission::Any(any)
    }

    /// An Event belongs to what it is about.
    fn on_event(&self, event: &Value) -> Permission {
        let text = |field| json::text(event, &["involvedObject", field]);
        let Some(kind) = Kind::of(text("apiVersion"), text("kind")).filter(|kind| *kind != Kind::Event) else {
            return Permission::administrators();
        };
        let key = ObjectKey::new(kind, text("namespace"), text("name"));
        match self.state.object(&key).filter(|record| text("uid").is_empty() || record.uid == text("uid")) {
            Some(_) if kind == Kind::Rollout => self.on_rollout("get", &key.name),
            Some(record) => self.on_record(Verb::Get, &key, record),
            None => Permission::administrators().or(Self::on_all(kind)),
        }
    }

    /// Those that are still there, each with its project.
    fn members(&self, rollout: &NamespacedName) -> impl Iterator<Item = (&str, &NamespacedName)> {
        let steps = self.state.rollout(rollout).into_iter().flat_map(|rollout| &rollout.spec.steps);
        steps.flat_map(|step| &step.members).filter_map(|member| self.member(&member.application))
    }

    fn member<'n>(&self, name: &'n NamespacedName) -> Option<(&str, &'n NamespacedName)> {
        Some((self.state.object(&ObjectKey::application(name))?.project(), name))
    }
}

/// How policies name an Application or an ApplicationSet.
#[must_use]
pub fn qualified(project: &str, NamespacedName { namespace, name }: &NamespacedName) -> String {
    if namespace == CONTROL_NAMESPACE { [project, name].join("/") } else { [project, namespace, name].join("/") }
}

/// How policies name a repository or a cluster.
pub(super) fn scoped(project: &str, url: &str) -> String {
    let url = without_password(url.trim());
    match project.trim() {
        // Without a scheme, the beginning of a registry's URL must not be taken for a project.
        "" if !url.split('/').next().is_some_and(|first| first.contains(['.', ':'])) => format!("/{url}"),
        "" => url,
        project => format!("{project}/{url}"),
    }
}

pub(super) fn servers(cluster: &Value) -> impl Iterator<Item = &str> {
    items(cluster.pointer("/spec/servers")).filter_map(Value::as_str)
}

fn on_members<'a>(
    action: &'static str,
    label: Option<&str>,
    members: impl Iterator<Item = (&'a str, &'a NamespacedName)>,
) -> Permission {
    let members: Vec<_> = members.collect();
    let are_others = label.is_some_and(|label| label != projects_label(members.iter().map(|(project, _)| *project)));
    if members.is_empty() || are_others {
        return Permission::Everywhere(Resource::Applications, action);
    }
    let each =
        members.iter().map(|(project, name)| Permission::to(Resource::Applications, action, qualified(project, name)));
    Permission::All(each.collect())
}

/// They say where Applications go, as the labels of clusters do.
const fn on_decisions(verb: Verb) -> Permission {
    Permission::Everywhere(Resource::Clusters, if matches!(verb, Verb::Get) { "get" } else { "update" })
}

/// The name counts before the label, which anybody can choose.
fn on_secret(verb: Verb, name: &str, secret: &Value) -> Permission {
    let text = |key| json::text(secret, &["stringData", key]);
    let to = |resource, url| Permission::to(resource, verb.action(), scoped(text("project"), text(url)));
    match (name, manifest::label(secret, SECRET_TYPE_LABEL)) {
        // Whoever writes these can become `admin`: single accounts have routes of their own.
        ("argocd-secret" | "windlass-accounts", _) if verb == Verb::Get => {
            Permission::Everywhere(Resource::Accounts, "get")
        }
        ("argocd-secret" | "argocd-notifications-secret", _) => Permission::administrators(),
        _ if name.starts_with("windlass-") => Permission::administrators(),
        (_, Some("repository" | "repo-creds")) => to(Resource::Repositories, "url"),
        (_, Some("repository-write" | "repo-write-creds")) => to(Resource::WriteRepositories, "url"),
        (_, Some("cluster")) => to(Resource::Clusters, "server"),
        _ => Permission::administrators(),
    }
}

/// Each of these holds all entries of its resource: a change may add some and remove others.
fn on_config_map(verb: Verb, name: &str) -> Permission {
    let resource = match name {
        "argocd-ssh-known-hosts-cm" | "argocd-tls-certs-cm" => Resource::Certificates,
        "argocd-gpg-keys-cm" => Resource::GpgKeys,
        _ => return Permission::administrators(),
    };
    match verb {
        Verb::Update => Permission::Everywhere(resource, "create").and(Permission::Everywhere(resource, "delete")),
        Verb::Get | Verb::Create | Verb::Delete => Permission::Everywhere(resource, verb.action()),
    }
}
