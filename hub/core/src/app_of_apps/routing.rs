//! Decides the [`Route`] of each manifest for `in-cluster`, from the objects that the hub reads.
//!
//! Invariant: only the hub's settings and the generators of trusted projects bring an object to the hub, and only from a parent
//! whose project may write it. Such an object also stays in the cluster, so no reference takes it away from a workload.

use std::collections::BTreeSet;

use serde_json::{Value, json};
use windlass_formats::{
    glob::{self, Dialect},
    json,
};
use windlass_model::{
    argo_cd::PART_OF_LABEL,
    manifest::{self, ROUTE_ANNOTATION, ResourceKey},
    resource::{Kind, SECRET_TYPE_LABEL, SETTINGS_CONFIG_MAP},
    sops::FILES_FIELD,
};

use super::{
    HUB_OBJECTS, HUB_SETTINGS, PARENT_PROJECT_ANNOTATION, TRUSTED_PROJECTS, annotation_patterns,
    installation::{has_controller, is_component},
    references,
    route::{Route, kind_of, namespace_of, placeholder},
    settings::{MIRROR_SETTING, MIRRORED_NAMES_SETTING, ROUTING_SETTING, SKIP_ARGO_CD_SETTING, has_new_defaults},
    trusted_in,
};
use crate::{
    feature::Feature,
    state::{ObjectKey, ObjectRecord, State},
};

/// The Secrets that configure the hub. They also contain values that are not in Git, so no parent deletes or replaces them.
pub const SETTINGS_SECRETS: [&str; 2] = ["argocd-notifications-secret", "argocd-secret"];
/// The maximum number of warnings about one Application's manifests.
const WARNINGS_MAX: usize = 5;

/// The hub's settings and references, as far as they affect routes.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Routing {
    control: String,
    by_references: bool,
    skips_argo_cd: bool,
    /// The objects that the settings or a trusted project's generator refer to.
    read: BTreeSet<ObjectKey>,
    /// The objects that the generators of other projects refer to.
    read_by_others: BTreeSet<ObjectKey>,
    /// The Secrets that the mirror copies by name.
    mirrored: BTreeSet<String>,
}

/// The properties of an Application that affect the routes of its manifests.
#[derive(Clone, Copy, Debug)]
pub struct Placement<'a> {
    /// The destination namespace.
    pub namespace: &'a str,
    /// The result of [`hub_object_grants`].
    pub grants: &'a [String],
    /// Whether the Cluster `in-cluster` is registered.
    pub has_agent: bool,
}

/// Returns the globs of the ConfigMaps and Secrets that a project may write on the hub. A trusted project has `*`.
#[must_use]
pub fn hub_object_grants(state: &State, project: &str) -> Vec<String> {
    annotation_patterns(state, project, HUB_OBJECTS)
}

impl Routing {
    /// Reads the settings and references of a hub.
    #[must_use]
    pub fn of(state: &State) -> Self {
        let control = state.control_namespace();
        let stored = |key: &ObjectKey| state.object(key).map(|record| record.value());
        let settings = stored(&state.control_key(Kind::ConfigMap, SETTINGS_CONFIG_MAP)).unwrap_or_default();
        let has_references =
            |set: &ObjectRecord| references::FIELD_PREFIXES.iter().any(|it| set.has_string_with_prefix(it));
        let sets = state.objects(Kind::ApplicationSet, None).filter(|(_, set)| has_references(set));
        let sets: Vec<Value> = sets.map(|(_, set)| set.value_without_status()).collect();
        let mut routing = Self::new(control, &settings, has_new_defaults(state), sets.iter(), stored);
        // The encrypted values of `argocd-secret` can refer to every Secret with this label.
        let shared = state.objects(Kind::Secret, Some(control)).filter(|(_, it)| {
            it.labels.get(PART_OF_LABEL).is_some_and(|whole| whole == "argocd")
                && !it.labels.contains_key(SECRET_TYPE_LABEL)
        });
        routing.read.extend(shared.map(|(key, _)| key.clone()));
        routing.read_by_others.retain(|key| {
            key.name.namespace == control && (key.kind == Kind::ConfigMap || state.object(key).is_some())
        });
        routing.by_references &= state.has(Feature::ParentSettings);
        routing.skips_argo_cd &= state.has(Feature::ParentSettings);
        routing
    }

    /// Returns the routing of a new hub that has these objects. An object without a namespace is in the control namespace.
    #[must_use]
    pub fn of_objects<'a>(control: &str, objects: impl IntoIterator<Item = &'a Value>) -> Self {
        let all: Vec<&Value> = objects.into_iter().collect();
        let find = |key: &ObjectKey| {
            all.iter().find(|it| key_of(it, control).as_ref() == Some(key)).map(|found| (*found).clone())
        };
        let settings = find(&ObjectKey::new(Kind::ConfigMap, control, SETTINGS_CONFIG_MAP)).unwrap_or_default();
        let sets = all.iter().copied().filter(|it| kind_of(it) == Some(Kind::ApplicationSet));
        Self::new(control, &settings, true, sets, find)
    }

    fn new<'a>(
        control: &str,
        settings: &Value,
        is_new_hub: bool,
        sets: impl Iterator<Item = &'a Value>,
        find: impl Fn(&ObjectKey) -> Option<Value>,
    ) -> Self {
        let text = |key: &str| json::text(settings, &["data", key]).trim();
        let trusted = trusted_in(text(TRUSTED_PROJECTS));
        let (mut read, mut read_by_others) = (references::of_settings(settings, control), BTreeSet::new());
        for set in sets {
            let project = manifest::annotation(set, PARENT_PROJECT_ANNOTATION)
                .unwrap_or_else(|| json::text(set, &["spec", "template", "spec", "project"]));
            let is_trusted = trusted.contains(if project.is_empty() { "default" } else { project });
            let mut named = references::of_set(set, namespace_of(set, control), control);
            let plugins = named.iter().filter(|key| key.kind == Kind::ConfigMap && key.name.namespace == control);
            let tokens: Vec<_> =
                plugins.filter_map(&find).flat_map(|it| references::of_settings(&it, control)).collect();
            named.extend(tokens);
            if is_trusted { &mut read } else { &mut read_by_others }.extend(named);
        }
        Self {
            control: control.to_owned(),
            by_references: text(ROUTING_SETTING) == "references" || (is_new_hub && text(ROUTING_SETTING) != "prefix"),
            skips_argo_cd: text(SKIP_ARGO_CD_SETTING) == "true",
            read,
            read_by_others,
            mirrored: trusted_in(if text(MIRROR_SETTING).is_empty() { "" } else { text(MIRRORED_NAMES_SETTING) })
                .into_iter()
                .map(str::to_owned)
                .collect(),
        }
    }

    /// Records the routes in the manifests of one Application for `in-cluster`. Returns a warning for each object that does not
    /// reach its reader.
    pub fn mark(&self, manifests: &mut Vec<Value>, place: &Placement<'_>) -> Vec<String> {
        let is_trusted = place.grants.iter().any(|pattern| pattern == "*");
        let mut read = self.read.clone();
        if is_trusted {
            self.add_own_references(&mut read, manifests, place.namespace);
        }
        let is_installation = has_controller(manifests, place.namespace, &self.control);
        let mut warnings = Vec::new();
        manifests.retain_mut(|object| {
            json::remove(object, &["metadata", "annotations", ROUTE_ANNOTATION]);
            let default = Route::of(object, place.namespace, &self.control);
            let key = key_of(object, place.namespace).filter(|key| matches!(key.kind, Kind::ConfigMap | Kind::Secret));
            let is_read = key.as_ref().is_some_and(|key| self.is_setting(key) || read.contains(key));
            let is_skipped =
                self.skips_argo_cd && !is_read && is_component(object, place.namespace, &self.control, is_installation);
            let (route, warning) = match &key {
                _ if is_skipped => (Route::Nowhere, None),
                Some(key) => self.route(object, key, (default, is_read), place),
                None => (default, self.generated_secret(object, &read, place.namespace)),
            };
            warnings.extend(warning.map(|why| format!("{} {why}", ResourceKey::of(object))));
            if is_skipped {
                *object = placeholder(object);
            }
            if route != default {
                json::set(object, &["metadata", "annotations", ROUTE_ANNOTATION], json!(route.name()));
            }
            // A hook with a generated name needs no placeholder.
            !is_skipped || !manifest::name(object).is_empty()
        });
        warnings.truncate(WARNINGS_MAX);
        warnings
    }

    /// Like [`Self::mark`], for manifests that were marked with other settings. Returns `None` if the hub now needs components of
    /// Argo CD of which only placeholders are left.
    pub fn mark_again(&self, manifests: &mut Vec<Value>, place: &Placement<'_>) -> Option<Vec<String>> {
        let is_placeholder = |object: &Value| Route::recorded(object) == Some(Route::Nowhere);
        if !self.skips_argo_cd && manifests.iter().any(is_placeholder) {
            return None;
        }
        let placeholders: Vec<Value> = manifests.extract_if(.., |object| is_placeholder(object)).collect();
        let warnings = self.mark(manifests, place);
        manifests.extend(placeholders);
        Some(warnings)
    }

    /// Adds the references in a trusted parent's manifests, so that one sync writes a reference together with its object.
    fn add_own_references(&self, read: &mut BTreeSet<ObjectKey>, manifests: &[Value], namespace: &str) {
        for set in manifests.iter().filter(|it| kind_of(it) == Some(Kind::ApplicationSet)) {
            read.extend(references::of_set(set, namespace_of(set, namespace), &self.control));
        }
        let can_refer = |key: ObjectKey| {
            key.name.namespace == self.control
                && (self.is_setting(&key) || (key.kind == Kind::ConfigMap && read.contains(&key)))
        };
        let settings = manifests.iter().filter(|it| key_of(it, namespace).is_some_and(can_refer));
        let named: Vec<ObjectKey> = settings.flat_map(|it| references::of_settings(it, &self.control)).collect();
        read.extend(named);
    }

    fn is_setting(&self, key: &ObjectKey) -> bool {
        let name = key.name.name.as_str();
        key.name.namespace == self.control
            && HUB_SETTINGS.contains(&name)
            && key.kind == if SETTINGS_SECRETS.contains(&name) { Kind::Secret } else { Kind::ConfigMap }
    }

    fn is_mirrored(&self, key: &ObjectKey) -> bool {
        key.kind == Kind::Secret && key.name.namespace == self.control && self.mirrored.contains(&key.name.name)
    }

    /// Returns the route of a ConfigMap or Secret, and the end of a warning about it.
    fn route(
        &self,
        object: &Value,
        key: &ObjectKey,
        (default, is_read): (Route, bool),
        place: &Placement<'_>,
    ) -> (Route, Option<String>) {
        let (is_encrypted, is_control) = (object.get(FILES_FIELD).is_some(), key.name.namespace == self.control);
        let shared = if place.has_agent && !self.is_setting(key) { Route::Both } else { Route::Hub };
        let enable = || format!("set {ROUTING_SETTING} to references in argocd-cm");
        if default == Route::Hub {
            let has_reader = is_read || self.read_by_others.contains(key);
            return match (self.by_references, has_reader) {
                _ if key.kind == Kind::Secret || self.is_setting(key) => (default, None),
                (true, true) if !is_encrypted => (shared, None),
                (true, false) => (Route::Cluster, None),
                (_, true) => (default, None),
                (false, false) => (
                    default,
                    Some(format!("goes to the hub, which does not read it, not to the cluster: {}", enable())),
                ),
            };
        }
        let is_granted = place
            .grants
            .iter()
            .any(|pattern| pattern == "*" || (is_control && glob::matches(pattern, &key.name.name, Dialect::Text)));
        let is_read_by_others = is_granted && self.read_by_others.contains(key);
        let remedy = if self.is_mirrored(key) || (!is_control && !is_granted) || (!is_read && !is_read_by_others) {
            return (default, None);
        } else if !is_read {
            "only the generator of an untrusted project refers to it, so update the hub's copy yourself".to_owned()
        } else if is_encrypted {
            format!(
                "the hub does not decrypt manifests, so set {MIRROR_SETTING} in argocd-cm and list it in {MIRRORED_NAMES_SETTING}"
            )
        } else if !is_granted {
            format!("trust the project with `windlass proj trust`, or list the name in its annotation {HUB_OBJECTS}")
        } else if !self.by_references {
            enable()
        } else {
            return (shared, None);
        };
        (default, Some(format!("goes only to the cluster, so the hub does not use the copy in Git: {remedy}")))
    }

    /// Returns the end of a warning if a controller in the cluster turns the manifest into a Secret that the hub reads.
    fn generated_secret(&self, object: &Value, read: &BTreeSet<ObjectKey>, namespace: &str) -> Option<String> {
        let target = Some(json::text(object, &["spec", "target", "name"])).filter(|name| !name.is_empty());
        let name = ["ExternalSecret", "SealedSecret"]
            .contains(&manifest::kind(object))
            .then(|| target.unwrap_or_else(|| manifest::name(object)))?;
        let key = ObjectKey::new(Kind::Secret, self.control.as_str(), name);
        let is_read = namespace_of(object, namespace) == self.control && (self.is_setting(&key) || read.contains(&key));
        let has_type = [&["spec", "target", "template"][..], &["spec", "template"][..]]
            .iter()
            .any(|path| json::at(object, path).is_some_and(|it| manifest::label(it, SECRET_TYPE_LABEL).is_some()));
        (is_read && !has_type && !self.is_mirrored(&key)).then(|| {
            format!(
                "creates the Secret {name} only in the cluster, but the hub reads its own copy: set {MIRROR_SETTING} \
                 in argocd-cm and list it in {MIRRORED_NAMES_SETTING}"
            )
        })
    }
}

fn key_of(object: &Value, namespace: &str) -> Option<ObjectKey> {
    Some(ObjectKey::new(kind_of(object)?, namespace_of(object, namespace), manifest::name(object)))
}
