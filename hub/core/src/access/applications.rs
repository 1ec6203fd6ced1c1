//! What may be asked of an Application without the right to update it: a refresh, an operation, a change of what it has deployed.

use serde_json::Value;
use windlass_protocol::{
    application,
    application_status::{self, ApplicationStatus},
    ids::NamespacedName,
    json,
    manifest::ResourceKey,
    resource::{DELETION_APPROVED_ANNOTATION, OVERRIDE_OPTION, REFRESH_ANNOTATION},
};

use super::{
    need::{Need, Permission, Resource},
    objects::{Guarded, Verb, items, qualified},
};
use crate::{ObjectKey, ObjectRecord, changes::FieldChange, gating::Governed, planner::syncs_itself};

impl Guarded<'_> {
    /// For changing or deleting an object in the cluster of an Application.
    #[must_use]
    pub fn on_deployed(&self, verb: Verb, application: &NamespacedName, object: &ResourceKey) -> Permission {
        let ResourceKey { group, kind, namespace, name } = object;
        let to = |action: &str| self.on_application(Resource::Applications, action, application);
        let own = to(&[verb.action(), group, kind, namespace, name].join("/"));
        if self.policy.switches.objects_inherit { own.or(to(verb.action())) } else { own }
    }

    /// For a sync that names nothing special.
    #[must_use]
    pub fn on_sync(&self, application: &NamespacedName) -> Permission {
        let key = ObjectKey::application(application);
        let Some(old) = self.state.object(&key).map(|record| record.value()) else {
            return self.on_application(Resource::Applications, "sync", application);
        };
        let mut new = old.clone();
        json::set(&mut new, &["operation"], serde_json::json!({"sync": {}}));
        self.on_operation(&key, &old, &new)
    }

    /// For going back to an entry of its history; without a name, of some Application.
    #[must_use]
    pub fn on_going_back(&self, application: Option<&NamespacedName>, namespace: Option<&str>) -> Permission {
        let some = |action| Permission::Somewhere(Resource::Applications, action, namespace.map(str::to_owned));
        match application.and_then(|name| Some((name, self.state.object(&ObjectKey::application(name))?))) {
            Some((name, record)) => self.policy.on_rollback(&qualified(record.project(), name)),
            None if self.policy.switches.rollback_is_apart => some("rollback"),
            None => some("rollback").or(some("sync")),
        }
    }

    /// For anything that the agent of an Application is asked.
    #[must_use]
    pub fn on_its_cluster(&self, application: &NamespacedName) -> Permission {
        if crate::rules::endings::is_expelled(self.state, &ObjectKey::application(application)) {
            return Permission::administrators().because("it runs at a destination that its project does not permit");
        }
        Permission::NONE
    }

    pub(super) fn on_application_field(
        &self,
        key: &ObjectKey,
        change: &FieldChange<'_>,
        old: &Value,
        new: &Value,
    ) -> Option<Permission> {
        match change.path.as_slice() {
            ["operation"] => Some(self.on_operation(key, old, new)),
            ["metadata", "annotations", REFRESH_ANNOTATION] => Some(self.on(Verb::Get, key, old)),
            ["metadata", "annotations", DELETION_APPROVED_ANNOTATION] => {
                Some(self.on(Verb::Update, key, old).or(self.on(Verb::Delete, key, old)))
            }
            _ => None,
        }
    }

    /// For the operation in `new`, or for the end of the one that there is.
    pub(super) fn on_operation(&self, key: &ObjectKey, old: &Value, new: &Value) -> Permission {
        // It runs in the project that the Application has afterwards.
        let after = if new.is_null() { old } else { new };
        let need =
            |action| Need::new(Resource::Applications, action, qualified(application::project(after), &key.name));
        let to = |action| Permission::Need(need(action));
        let Some(operation) = new.get("operation").filter(|operation| operation.is_object()) else { return to("sync") };
        let sync = operation.get("sync").unwrap_or(&Value::Null);
        if items(sync.get("syncOptions")).any(|option| option == OVERRIDE_OPTION) {
            return to("sync").and(to("override").because("the sync may deploy what a rollout went back from"));
        }
        if is_rollback(old, sync) {
            return self.policy.on_rollback(&need("rollback").object);
        }
        let is_other =
            |field: &str| given(sync, field).is_some_and(|asked| Some(asked) != json::at(after, &["spec", field]));
        let why = if ["source", "sources", "manifests"].into_iter().any(is_other) {
            "the sync names another source than the Application".to_owned()
        } else if sync.get("dryRun") == Some(&Value::Bool(true)) {
            return to("sync");
        } else if names_revision(old, sync) && (self.policy.switches.revisions_override || syncs_itself(old)) {
            "the sync names another revision than the Application".to_owned()
        } else if let Some(policy) = self.rollout_policy(key, after) {
            format!("a sync by hand passes the gates of RolloutPolicy {policy}")
        } else {
            return to("sync");
        };
        to("sync").and(to("override").because(why))
    }

    fn rollout_policy(&self, key: &ObjectKey, application: &Value) -> Option<NamespacedName> {
        let owners = self.state.object(key).map(|record| record.owners.clone()).unwrap_or_default();
        let record = ObjectRecord { owners, ..ObjectRecord::unstored(application) };
        Governed::of(self.state).follows(key, &record, "")?.1
    }
}

impl super::Policy {
    pub(super) fn on_rollback(&self, object: &str) -> Permission {
        let need = |action| Need::new(Resource::Applications, action, object.to_owned());
        let own = Permission::Need(need("rollback"));
        let by_sync = Permission::Need(need("sync")).and(Permission::NotDenied(need("rollback")));
        if self.switches.rollback_is_apart { own } else { own.or(by_sync) }
    }
}

fn given<'a>(object: &'a Value, field: &str) -> Option<&'a Value> {
    object
        .get(field)
        .filter(|value| !value.is_null() && **value != "" && value.as_array().is_none_or(|list| !list.is_empty()))
}

/// Whether it deploys exactly what the history says was deployed before, and in no other way than the Application does: with force,
/// or options of its own, it could delete anything.
pub(crate) fn is_rollback(application: &Value, sync: &Value) -> bool {
    let is_it = |entry: &Value| {
        ["revision", "revisions"].into_iter().all(|field| given(sync, field) == given(entry, field))
            && ["source", "sources", "manifests"]
                .into_iter()
                .all(|field| given(sync, field).is_none_or(|asked| Some(asked) == entry.get(field)))
    };
    let is_whole = given(sync, "source").or_else(|| given(sync, "sources")).is_some();
    let is_own = |option: &Value| items(application.pointer("/spec/syncPolicy/syncOptions")).any(|own| own == option);
    let is_plain = !is_forced(sync) && given(sync, "resources").is_none() && items(sync.get("syncOptions")).all(is_own);
    is_plain
        && (is_whole || names_revision(application, sync))
        && ApplicationStatus::of(application).history().iter().any(is_it)
}

fn is_forced(sync: &Value) -> bool {
    ["apply", "hook"]
        .into_iter()
        .any(|way| json::at(sync, &["syncStrategy", way, "force"]).is_some_and(|it| *it != false))
}

/// Whether it names a revision that is neither the target nor the commit that the target is at.
fn names_revision(application: &Value, sync: &Value) -> bool {
    let is_other = |asked: &Value, source: &str, known: Option<&Value>| {
        let target = application.pointer(source).and_then(|source| given(source, "targetRevision")?.as_str());
        asked != "" && asked != target.unwrap_or("HEAD") && Some(asked) != known
    };
    let compared = ApplicationStatus::of(application).sync();
    let revision = json::at(application, application_status::path::SYNC_REVISION);
    let mut several = items(sync.get("revisions")).enumerate();
    given(sync, "revision").is_some_and(|asked| is_other(asked, "/spec/source", revision))
        || several
            .any(|(place, asked)| is_other(asked, &format!("/spec/sources/{place}"), compared.revisions().get(place)))
}
