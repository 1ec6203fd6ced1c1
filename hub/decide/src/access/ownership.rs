//! The objects that belong to a parent: which grants apply to them, and the fields that record an object's author.

use serde_json::{Value, json};
use windlass_formats::json;
use windlass_hub_core::{
    app_of_apps::{BOUND_KINDS, PARENT_ANNOTATION, PARENT_PROJECT_ANNOTATION, bound_parent, is_hub_setting, tracker},
    changes::{self, FieldChange},
    command::Part,
    gating::named_by,
    state::{ObjectKey, State},
};
use windlass_model::{
    manifest::{self, HOOK_RUN_ANNOTATION, OWNER_LABEL, TRACKING_ANNOTATION},
    resource::Kind,
};

use super::{
    grants::ProjectGrant,
    need::{Permission, Resource},
    objects::{Authorizer, Verb, items},
    revoked::keep_revocations,
    rights::Rights,
    sets,
};
use crate::{planner::adoption, settings};

/// The finalizers that the sync engine puts on hooks.
const HOOK_FINALIZERS: [&str; 2] = ["windlass.io/hook", "argocd.argoproj.io/hook-finalizer"];

impl Authorizer<'_> {
    /// Returns the permission for `verb` on an object: the one that a user needs, or a grant of a parent's project.
    pub(super) fn on(&self, verb: Verb, key: &ObjectKey, object: &Value) -> Permission {
        let (by_role, name) = (self.on_by_role(verb, key, object), &key.name.name);
        if key.kind == Kind::Namespace && verb != Verb::Delete {
            return by_role.or(Permission::Granted(ProjectGrant::Namespace(name.clone())));
        }
        let is_shared =
            matches!(key.kind, Kind::ConfigMap | Kind::Secret) && key.name.namespace == self.state.control_namespace();
        if !is_shared && key.kind != Kind::RolloutPolicy {
            return by_role;
        }
        let own = if verb == Verb::Create {
            let is_scoped = matches!(&by_role, Permission::Need(need) if need.resource != Resource::Hubs);
            let project = json::text(object, &["stringData", "project"]).trim();
            (key.kind == Kind::Secret && is_scoped).then(|| ProjectGrant::Project(project.to_owned()))
        } else {
            creator(self.state, key, object).map(ProjectGrant::Creator)
        };
        let grants = std::iter::once(ProjectGrant::HubObject(name.clone())).chain(own);
        Permission::Any(std::iter::once(by_role).chain(grants.map(Permission::Granted)).collect())
    }

    /// Returns the permission with which a parent creates a RolloutPolicy: it could change every object that names the policy.
    /// Otherwise a tenant could define the gates that an administrator's annotation refers to.
    pub(super) fn on_new_policy(&self, policy: &ObjectKey) -> Permission {
        let kinds = [Kind::AppProject, Kind::ApplicationSet, Kind::Application].into_iter();
        let objects = kinds.flat_map(|kind| self.state.objects(kind, Some(&policy.name.namespace)));
        let followers = objects.filter(|(key, record)| named_by(key, record).as_ref() == Some(&policy.name));
        let each = followers.map(|(key, record)| self.on_record(Verb::Update, key, record));
        Permission::All(std::iter::once(Permission::Granted(ProjectGrant::Always)).chain(each).collect())
    }

    /// Returns the permission to mark an object as a resource of an Application, which changes that Application's status.
    pub(super) fn on_tracking(&self, old: &Value, new: &Value) -> Permission {
        let [before, after] = [old, new].map(|object| tracker(self.state.control_namespace(), object));
        let Some(parent) = after.filter(|after| Some(after) != before.as_ref()) else { return Permission::NONE };
        let why = format!(
            "the annotation {TRACKING_ANNOTATION} makes the object a resource of Application {parent}, which you may not \
             update: remove that annotation"
        );
        let by_role = self.on_name(Verb::Update, &ObjectKey::application(&parent)).concealed(why);
        by_role.or(Permission::Granted(ProjectGrant::Tracker(Some(parent))))
    }

    /// Returns the grant for a write that only removes a parent's own marks. A parent that is denied or deleted must still be
    /// able to leave its objects behind.
    pub(super) fn on_untracking(&self, part: Part, old: &Value, new: &Value) -> Option<Permission> {
        let is_removal = |change: &FieldChange<'_>| match change.path.as_slice() {
            ["metadata", "annotations", TRACKING_ANNOTATION | HOOK_RUN_ANNOTATION]
            | ["metadata", "labels", OWNER_LABEL] => change.new.is_null(),
            ["metadata", "finalizers"] => {
                let others =
                    items(Some(change.old)).filter(|it| !HOOK_FINALIZERS.contains(&it.as_str().unwrap_or_default()));
                others.eq(items(Some(change.new)))
            }
            _ => false,
        };
        let grant = || Permission::Granted(ProjectGrant::Tracker(tracker(self.state.control_namespace(), old)));
        let changes = changes::of_write(part, old, new);
        (!changes.is_empty() && changes.iter().all(is_removal)).then(grant)
    }
}

/// Returns the project of the parent that has created a ConfigMap, Secret or RolloutPolicy and still tracks it. A setting, or a
/// Secret with the hub's cloud identity, has no such owner.
fn creator(state: &State, key: &ObjectKey, object: &Value) -> Option<String> {
    let tracker = tracker(state.control_namespace(), object)?;
    let project = state.object(&ObjectKey::application(&tracker))?.project();
    let is_setting = key.kind != Kind::RolloutPolicy && is_hub_setting(&key.name.name);
    let is_owner = !is_setting && bound_parent(state, object).is_some_and(|(bound, _)| bound == tracker);
    (is_owner && (key.kind != Kind::Secret || !settings::uses_hub_identity(object))).then(|| project.to_owned())
}

impl Rights {
    /// Sets the fields that depend on the writer of an object, whatever values the writer has sent.
    pub fn set_author_fields(&self, state: &State, key: &ObjectKey, old: Option<&Value>, new: &mut Value) {
        let is_administrator = self.have(&Permission::administrators());
        if key.kind == Kind::ApplicationSet {
            if old.is_none_or(|old| old.get("spec") != new.get("spec") || sets::marks(old) != sets::marks(new)) {
                let written = sets::marks(new);
                self.restrict_set(new);
                // A new mark could hide clusters, and so delete Applications. `SetLimits` stops a parent's ApplicationSet instead.
                let stored = old.filter(|_| self.parent().is_some()).map_or([true; 2], sets::marks);
                for (mark, (is_stored, is_written)) in sets::MARKS.iter().zip(stored.into_iter().zip(written)) {
                    if !is_stored && !is_written {
                        json::remove(new, mark);
                    }
                }
            }
            adoption::record_author(state, &key.name.namespace, old, new, is_administrator);
            self.limit_adoption(key, old, new);
        }
        if matches!(key.kind, Kind::Application | Kind::ApplicationSet) {
            self.record_author(state, key, (old, &mut *new), is_administrator);
        }
        if key.kind == Kind::Secret && key.name.namespace == state.control_namespace() {
            self.record_route_author(key, old, new);
        }
        if key.kind == Kind::AppProject {
            crate::projects::mark_restricted_tenant(old, new);
        }
        if let Some(old) = old.filter(|_| self.parent().is_some()) {
            keep_revocations(state, key, old, new);
        }
        if !BOUND_KINDS.contains(&key.kind) || (is_administrator && self.parent().is_none()) {
            return;
        }
        // A grant to take an object over must not outlast that grant. An ApplicationSet's binding only restricts it.
        let parent = self.parent().filter(|parent| {
            tracker(state.control_namespace(), new).as_ref() == Some(&parent.name)
                && (key.kind == Kind::ApplicationSet
                    || old.is_none_or(|old| creator(state, key, old) == parent.project))
        });
        let project = parent.filter(|_| key.kind == Kind::ApplicationSet).and_then(|parent| parent.project.as_deref());
        let binding = parent.and_then(|parent| parent.binding.as_deref());
        for (annotation, own) in [(PARENT_ANNOTATION, binding), (PARENT_PROJECT_ANNOTATION, project)] {
            let path = ["metadata", "annotations", annotation];
            match own.or_else(|| manifest::annotation(old?, annotation)) {
                Some(value) => json::set(new, &path, json!(value)),
                None => drop(json::remove(new, &path)),
            }
        }
    }

    /// Annotates an ApplicationSet so that its generators use only its project's repositories and clusters, unless the writer
    /// has wider access.
    pub fn restrict_set(&self, set: &mut Value) {
        let reads_repository =
            crate::projects::set_projects::generators(set).iter().any(|(kind, _)| sets::reads_repository(kind));
        if !self.have(&Permission::administrators()) && reads_repository {
            json::set(set, &sets::OWN_REPOSITORIES, json!("true"));
        }
        if !self.have(&Authorizer::on_all(Kind::Cluster)) && sets::has_generator(set, "clusters") {
            json::set(set, &sets::OWN_CLUSTERS, json!("true"));
        }
    }
}
