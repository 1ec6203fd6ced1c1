//! Authorization of the objects that an app-of-apps parent creates, changes or exposes in the hub's own API.

use serde_json::Value;
use windlass_protocol::{
    application,
    glob::{self, Dialect},
    ids::NamespacedName,
    resource::{CONTROL_NAMESPACE, Kind},
};

use super::sets;
use crate::{
    app_of_apps::{CHILD_PROJECTS, DEPTH_MAX, HUB_OBJECTS, ancestors, child_projects, listed, patterns, tracker},
    state::{ObjectKey, State},
};

/// What decides for everybody: who signs in, whom the hub trusts, how clusters are compared.
const HUB_SETTINGS: [&str; 7] = [
    "argocd-cm",
    "argocd-gpg-keys-cm",
    "argocd-rbac-cm",
    "argocd-secret",
    "argocd-ssh-known-hosts-cm",
    "argocd-tls-certs-cm",
    "windlass-accounts",
];

/// How the Secrets begin that hold sessions and tokens.
const CREDENTIALS: [&str; 2] = ["windlass-session-", "windlass-tokens-"];

/// Why a parent may not make an object of the hub's own API. Kinds and namespaces are the engine's to check.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum NotAllowed {
    /// It would contain itself.
    #[error("application {0} cannot contain itself")]
    Itself(NamespacedName),
    /// Too many Applications above one another.
    #[error("{child} would be more than {DEPTH_MAX} Applications deep: {path}")]
    TooDeep {
        /// What was to be made.
        child: NamespacedName,
        /// From the topmost Application down to it.
        path: String,
    },
    /// The parent's project does not name the child's.
    #[error(
        "{object} belongs to project '{theirs}', the parent to '{ours}': list it in that one's annotation {CHILD_PROJECTS}"
    )]
    Project {
        /// What was to be made.
        object: ObjectKey,
        theirs: String,
        /// The parent's project.
        ours: String,
    },
    /// A setting of the hub, or somebody else's.
    #[error(
        "{object} {why}: an administrator can allow it by listing '{name}' in the annotation {HUB_OBJECTS} of AppProject '{project}'",
        name = object.name.name
    )]
    Setting {
        /// What was to be written.
        object: ObjectKey,
        /// Whose it is.
        why: &'static str,
        /// The parent's project.
        project: String,
    },
    /// A project that would have more power than the parent's.
    #[error(
        "{object} would gain '{pattern}' in {annotation}: list that in the same annotation of the parent's AppProject '{ours}' first"
    )]
    Raise {
        /// What was to be written.
        object: ObjectKey,
        annotation: &'static str,
        pattern: String,
        /// The parent's project.
        ours: String,
    },
    /// A set of a tenant that reads beyond its project and its namespace.
    #[error("{0} cannot be made by an Application outside of the control namespace: {1}")]
    Reach(ObjectKey, String),
}

/// Whether an Application may make, change or take over an object of the hub's own API. The object that is there counts as well as the
/// one that is wanted: nobody takes an Application out of somebody else's project.
///
/// # Errors
/// [`NotAllowed`] with the first rule that denies.
pub fn authorize(state: &State, parent: &NamespacedName, key: &ObjectKey, wanted: &Value) -> Result<(), NotAllowed> {
    let parent_key = ObjectKey::application(parent);
    let Some(record) = state.object(&parent_key) else { return Ok(()) };
    let ours = application::project(&record.value()).to_owned();
    if *key == parent_key {
        return Err(NotAllowed::Itself(parent.clone()));
    }
    if matches!(key.kind, Kind::Application | Kind::ApplicationSet) {
        let above = ancestors(state, parent);
        if above.contains(&key.name) && key.kind == Kind::Application {
            return Err(NotAllowed::Itself(key.name.clone()));
        }
        // An Application of a set is one deeper than the set, as one that is made directly.
        if above.len() + 2 > DEPTH_MAX {
            let path: Vec<String> = above.iter().rev().chain([parent]).map(ToString::to_string).collect();
            return Err(NotAllowed::TooDeep { child: key.name.clone(), path: path.join(" > ") });
        }
    }
    let live = state.object(key).map(|record| record.value());
    if matches!(key.kind, Kind::ConfigMap | Kind::Secret) {
        let why = match &live {
            // What it manages already stays its own, settings included.
            Some(live)
                if tracker(live).is_some_and(|by| by == *parent || project_named(state, &by) == Some(ours.clone())) =>
            {
                return Ok(());
            }
            Some(_) => "was made by somebody else",
            None if HUB_SETTINGS.contains(&key.name.name.as_str()) => "is a setting of the hub",
            None if CREDENTIALS.iter().any(|start| key.name.name.starts_with(start)) => "is the hub's own",
            None => return Ok(()),
        };
        let listed = listed(state, &ours, HUB_OBJECTS);
        let is_listed = listed.iter().any(|pattern| glob::matches(pattern, &key.name.name, Dialect::Text));
        let refused = || NotAllowed::Setting { object: key.clone(), why, project: ours };
        return is_listed.then_some(()).ok_or_else(refused);
    }
    let allowed = child_projects(state, &ours);
    for object in live.iter().chain([wanted]) {
        for theirs in projects(key, object) {
            let own = theirs == ours && key.kind != Kind::AppProject;
            if !own && !allowed.iter().any(|pattern| glob::matches(pattern, &theirs, Dialect::Text)) {
                return Err(NotAllowed::Project { object: key.clone(), theirs, ours });
            }
        }
    }
    if key.kind == Kind::ApplicationSet && parent.namespace != CONTROL_NAMESPACE {
        let lack = sets::beyond_tenant(state, &parent.namespace, &key.name, (&live.unwrap_or_default(), wanted));
        return lack.map_or(Ok(()), |lack| Err(NotAllowed::Reach(key.clone(), lack)));
    }
    if key.kind == Kind::AppProject { hands_on(state, ours, key, wanted) } else { Ok(()) }
}

/// A project keeps the power that it has, and gains only what the parent's project has.
fn hands_on(state: &State, ours: String, key: &ObjectKey, wanted: &Value) -> Result<(), NotAllowed> {
    for annotation in [CHILD_PROJECTS, HUB_OBJECTS] {
        let held = [listed(state, &ours, annotation), listed(state, &key.name.name, annotation)].concat();
        let is_held =
            |pattern: &String| held.iter().any(|own| own == pattern || glob::matches(own, pattern, Dialect::Text));
        if let Some(pattern) = patterns(wanted, annotation).into_iter().find(|pattern| !is_held(pattern)) {
            return Err(NotAllowed::Raise { object: key.clone(), annotation, pattern, ours });
        }
    }
    Ok(())
}

/// The settings of the hub that an Application manages although its project does not list them, and which Application: what one manages
/// already stays its own.
#[must_use]
pub fn managed_settings(state: &State) -> Vec<(ObjectKey, NamespacedName)> {
    let kinds = [Kind::ConfigMap, Kind::Secret].into_iter();
    let keys = kinds.flat_map(|kind| HUB_SETTINGS.map(|name| ObjectKey::new(kind, CONTROL_NAMESPACE, name)));
    let managed = keys.filter_map(|key| {
        let by = tracker(&state.object(&key)?.value())?;
        let listed = listed(state, &project_named(state, &by)?, HUB_OBJECTS);
        let is_listed = listed.iter().any(|pattern| glob::matches(pattern, &key.name.name, Dialect::Text));
        (!is_listed).then_some((key, by))
    });
    managed.collect()
}

/// The projects whose power an object hands out.
fn projects(key: &ObjectKey, object: &Value) -> Vec<String> {
    match key.kind {
        Kind::Application => vec![application::project(object).to_owned()],
        Kind::AppProject => vec![key.name.name.clone()],
        Kind::ApplicationSet => sets::projects(object),
        _ => Vec::new(),
    }
}

/// The project of an Application that is there.
fn project_named(state: &State, application: &NamespacedName) -> Option<String> {
    let record = state.object(&ObjectKey::application(application))?;
    Some(application::project(&record.value()).to_owned())
}

/// Checks that an Application may see an existing object of the hub's own API: the object must be one that it could take over.
///
/// # Errors
/// [`NotAllowed`] if the object belongs to another project or is a setting of the hub.
pub fn check_hub_object(state: &State, parent: &NamespacedName, key: &ObjectKey) -> Result<(), NotAllowed> {
    let Some(record) = state.object(key).filter(|_| *key != ObjectKey::application(parent)) else { return Ok(()) };
    match authorize(state, parent, key, &record.value()) {
        // These two limit what a manifest may contain, and are checked after the object's project.
        Ok(()) | Err(NotAllowed::Raise { .. } | NotAllowed::Reach(..)) => Ok(()),
        Err(denied) => Err(denied),
    }
}
