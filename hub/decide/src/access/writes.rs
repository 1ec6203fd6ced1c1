//! Computes the permission for a write from the fields that it changes. In the Kubernetes API, a refresh, a sync and a
//! spec change are all updates.

use serde::Deserialize as _;
use serde_json::Value;
use windlass_formats::json;
use windlass_generate::normalize;
use windlass_hub_core::{
    ObjectKey, ObjectRecord,
    app_of_apps::{CHILD_PROJECTS, HUB_OBJECTS},
    changes::{self, FieldChange},
    command::{Part, Write},
};
use windlass_model::{
    application, application_status, manifest,
    resource::{
        AppProjectSpec, CLUSTER_ALIAS_ANNOTATION, CLUSTER_MADE_ANNOTATION, DECISION_ANNOTATION, Decision,
        IN_CLUSTER_NAME, IN_CLUSTER_SERVER, Kind, OWN_SCHEME, SECRET_TYPE_LABEL,
    },
    sops::PRIVILEGED_ANNOTATIONS,
};

use super::{
    need::{Permission, Resource},
    objects::{Authorizer, Verb, items, scoped, servers},
    sets,
};
use crate::projects::{self, ResolvedDestination};

impl Authorizer<'_> {
    #[must_use]
    pub fn on_write(&self, write: &Write) -> Permission {
        let known = self.state.object(write.key());
        let written = |key, body: &String, sealed: Option<&Vec<u8>>| {
            let empty = ObjectRecord::unstored(&Value::Null);
            self.content(key, &ObjectRecord { body: body.clone().into(), sealed: sealed.cloned(), ..empty })
        };
        match (write, known) {
            (Write::Create { key, body, sealed, .. }, _) => self.on_creation(key, &written(key, body, sealed.as_ref())),
            (Write::Replace { key, part, body, sealed }, Some(known)) => {
                let new = written(key, body, sealed.as_ref().or(known.sealed.as_ref()));
                self.on_change(key, *part, &self.content(key, known), &new)
            }
            (Write::Delete { key }, Some(known)) => self.on_record(Verb::Delete, key, known).and(self.on_frozen(key)),
            (Write::Replace { .. } | Write::Delete { .. }, None) => Permission::administrators(),
        }
    }

    /// Returns the permission to preview an unsaved object, which is rendered with its project's credentials.
    #[must_use]
    pub fn on_preview(&self, key: &ObjectKey, object: &Value) -> Permission {
        let Some(known) = self.state.object(key) else { return self.on_creation(key, object) };
        let (old, mut new) = (known.value(), known.value());
        json::set(&mut new, &["spec"], object.get("spec").cloned().unwrap_or_default());
        sets::MARKS
            .iter()
            .for_each(|mark| json::set(&mut new, mark, json::at(object, mark).cloned().unwrap_or_default()));
        self.on(Verb::Get, key, &old).and(self.on_change(key, Part::Main, &old, &new).or(self.on_creation(key, object)))
    }

    fn on_creation(&self, key: &ObjectKey, new: &Value) -> Permission {
        let mut all =
            vec![self.on(Verb::Create, key, new), self.on_place(key, new), self.on_reach(key, &Value::Null, new)];
        if key.kind == Kind::Application && new.get("operation").is_some_and(Value::is_object) {
            let mut made = new.clone();
            json::remove(&mut made, &["status"]);
            all.push(self.on_operation(key, &made, new));
            all.push(self.on_frozen_write(key, &Value::Null, new));
        }
        Permission::All(all)
    }

    fn on_change(&self, key: &ObjectKey, part: Part, old: &Value, new: &Value) -> Permission {
        let mut all: Vec<Permission> = Vec::new();
        let mut is_update = false;
        for change in changes::of_write(part, old, new) {
            match self.on_field(key, &change, old, new) {
                Some(own) if all.contains(&own) => {}
                Some(own) => all.push(own),
                None => is_update = true,
            }
        }
        if is_update {
            all.push(self.on(Verb::Update, key, old));
            // With another project or URL, RBAC treats it as a new object.
            let as_new = self.on(Verb::Create, key, new);
            if as_new != self.on(Verb::Create, key, old) {
                all.extend([as_new, self.on_place(key, new)]);
            }
            all.push(self.on_reach(key, old, new));
        }
        if all.is_empty() {
            return self.on(Verb::Update, key, old);
        }
        all.extend(
            Some(self.on_frozen_write(key, old, new)).filter(|it| part == Part::Main && *it != Permission::NONE),
        );
        Permission::All(all)
    }

    /// Returns the permission for a field that has its own rule, such as a sync request, or `None` for an ordinary
    /// update.
    fn on_field(&self, key: &ObjectKey, change: &FieldChange<'_>, old: &Value, new: &Value) -> Option<Permission> {
        match (key.kind, change.path.as_slice()) {
            (Kind::Application, application_status::path::OPERATION_PHASE) if change.new == "Terminating" => {
                Some(self.on_operation(key, old, &Value::Null))
            }
            (_, ["status", ..]) => {
                Some(Permission::administrators().because("normally only the hub writes an object's status"))
            }
            (_, ["metadata", "finalizers"]) => {
                Some(self.on(Verb::Update, key, old).or(self.on(Verb::Delete, key, old)))
            }
            (Kind::Application, _) => self.on_application_field(key, change, old, new),
            (Kind::ApplicationSet, ["metadata", "annotations", sets::REFRESH_ANNOTATION]) => {
                Some(self.on(Verb::Get, key, old))
            }
            (Kind::Rollout, ["metadata", "annotations", DECISION_ANNOTATION])
                if change.new == windlass_hub_core::rollouts::Action::RollBackTo.as_str() =>
            {
                Some(self.on_rollback_to(&key.name))
            }
            (Kind::Rollout, ["metadata", "annotations", DECISION_ANNOTATION]) => {
                let text = change.new.as_str().unwrap_or_default();
                let step = windlass_hub_core::rollouts::Action::step_in(text);
                let action = match Decision::parse(text).or_else(|| step.map(|_| Decision::Rollback)) {
                    Some(Decision::Pause | Decision::Rollback | Decision::Abort) => "rollback",
                    Some(
                        Decision::Approve
                        | Decision::Promote
                        | Decision::Emergency
                        | Decision::Resume
                        | Decision::Retry
                        | Decision::Skip,
                    )
                    | None => "override",
                };
                Some(self.on_rollout(action, &key.name))
            }
            _ => None,
        }
    }

    /// Requires administrator access if the object's project does not permit its namespace, even though it would never
    /// be deployed.
    fn on_place(&self, key: &ObjectKey, new: &Value) -> Permission {
        let projects = match key.kind {
            Kind::Application => vec![application::project(new).to_owned()],
            Kind::ApplicationSet => sets::projects(new),
            _ => Vec::new(),
        };
        let namespace = &key.name.namespace;
        let strangers = projects.into_iter().filter(|project| !self.policy.admits(project, namespace));
        let why = |project| format!("the sourceNamespaces of project {project} do not include {namespace}");
        Permission::All(strangers.map(|project| Permission::administrators().because(why(project))).collect())
    }

    /// Requires administrator access to use another cluster's URL, ignoring trailing slashes. A duplicate URL would
    /// break deployments to both.
    fn on_taken(&self, cluster: &str, server: &str) -> Permission {
        let url = server.trim_end_matches('/');
        let is_taken = self
            .state
            .objects(Kind::Cluster, None)
            .any(|(key, record)| key.name.name != cluster && record.has_server(url));
        if is_taken {
            Permission::administrators().because(format!("another cluster already has the URL {url}"))
        } else {
            Permission::NONE
        }
    }

    /// Returns the extra permissions for a write's new references, such as owners, generators and cluster URLs.
    fn on_reach(&self, key: &ObjectKey, old: &Value, new: &Value) -> Permission {
        let owners =
            |object| items(json::at(object, &["metadata", "ownerReferences"])).map(|owner| json::text(owner, &["uid"]));
        let added: Vec<&str> = owners(new).filter(|uid| owners(old).all(|known| known != *uid)).collect();
        let named = self
            .state
            .all_objects()
            .take_while(|_| !added.is_empty())
            .filter(|(_, record)| added.contains(&record.uid.as_str()));
        let mut all: Vec<_> = named
            .map(|(key, record)| {
                self.on_record(Verb::Update, key, record).concealed(
                    "metadata.ownerReferences: you lack the permission to update the object that is named \
                         as the owner",
                )
            })
            .collect();
        if !added.is_empty() && !old.is_null() {
            all.push(self.on(Verb::Delete, key, old).because(
                "metadata.ownerReferences: an owner reference needs the delete permission, because \
                         deleting the owner would delete this object",
            ));
        }
        let privileged = [CHILD_PROJECTS, HUB_OBJECTS, CLUSTER_ALIAS_ANNOTATION, CLUSTER_MADE_ANNOTATION];
        for annotation in privileged.into_iter().chain(PRIVILEGED_ANNOTATIONS) {
            if manifest::annotation(old, annotation) != manifest::annotation(new, annotation) {
                all.push(
                    Permission::administrators().because(format!("the write changes the annotation {annotation}")),
                );
            }
        }
        all.push(match key.kind {
            Kind::ApplicationSet => self.on_generators(&key.name, old, new),
            Kind::AppProject => on_widening(&key.name.name, old, new),
            Kind::Cluster => {
                let project = json::text(new, &["spec", "project"]);
                let added = servers(new).filter(|server| servers(old).all(|known| known != *server));
                let each = added.map(|server| {
                    Permission::to(Resource::Clusters, "create", scoped(project, server))
                        .and(on_claim(server))
                        .and(self.on_taken(&key.name.name, server))
                });
                Permission::All(each.chain(old.is_null().then(|| on_claim(&key.name.name))).collect())
            }
            Kind::Secret
                if key.name.namespace == self.state.control_namespace()
                    && manifest::label(new, SECRET_TYPE_LABEL) == Some("cluster") =>
            {
                let text = |key| json::text(new, &["stringData", key]).trim();
                let named = ObjectKey::new(Kind::Cluster, "", text("name"));
                let named = self.state.object(&named).map(|record| {
                    self.on_record(Verb::Update, &named, record).concealed("another cluster already has this name")
                });
                let taken = named.into_iter().chain([self.on_taken(text("name"), text("server"))]);
                let is_alias = normalize(text("name")).replace('.', "-") != text("name");
                let alias = is_alias
                    .then(|| Permission::administrators().because("the cluster name is not a valid object name"));
                Permission::All(
                    ["name", "server"].map(text).map(on_claim).into_iter().chain(alias).chain(taken).collect(),
                )
            }
            _ => Permission::NONE,
        });
        Permission::All(all)
    }
}

/// Requires administrator access if a project gains source namespaces or its access to `in-cluster` changes.
fn on_widening(name: &str, old: &Value, new: &Value) -> Permission {
    let [old, new] = [old, new].map(|project| {
        let spec = project.get("spec").and_then(|spec| AppProjectSpec::deserialize(spec).ok()).unwrap_or_default();
        let at_hub = projects::permitted(name, &spec, &ResolvedDestination::in_cluster()).namespaces;
        let is_open = projects::is_cluster_permitted(name, &spec, &ResolvedDestination::in_cluster());
        let kinds = (spec.namespace_resource_whitelist, spec.namespace_resource_blacklist);
        (spec.source_namespaces, is_open.then_some((at_hub, kinds)))
    });
    if new.0.iter().any(|namespace| !old.0.contains(namespace)) {
        Permission::administrators().because(
            "spec.sourceNamespaces grants access to namespaces of the hub, because \
             it lets Applications there use this project",
        )
    } else if new.1.is_some() && new.1 != old.1 {
        Permission::administrators().because(
            "the destination in-cluster lets the project write objects to the hub itself: remove that \
                 destination, or exclude it with name: '!in-cluster'",
        )
    } else {
        Permission::NONE
    }
}

/// Requires administrator access for reserved cluster names and URLs, which refer to `in-cluster` or to other clusters.
fn on_claim(claimed: &str) -> Permission {
    let is_reserved = [IN_CLUSTER_NAME, IN_CLUSTER_SERVER].contains(&claimed.trim_end_matches('/'))
        || claimed.starts_with(OWN_SCHEME);
    if is_reserved { Permission::administrators().because(format!("{claimed} is reserved")) } else { Permission::NONE }
}
