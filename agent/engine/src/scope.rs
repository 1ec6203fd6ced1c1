//! Resolves a bundle's manifests for a specific cluster: sets namespaces according to each kind's scope, removes
//! duplicates, and checks the project's restrictions again. Problems are only recorded here; the sync decides how to
//! handle them.

use std::{collections::BTreeMap, fmt, sync::Arc};

use serde_json::Value;
use windlass_formats::json;
use windlass_model::{
    manifest::{self, ResourceKey},
    permitted::{NotPermitted, Permitted},
    status::{
        Condition,
        blocker::{Blocker, Reason},
        conditions,
    },
};

use crate::{
    customizations::Customizations,
    diff::{self, DuplicateKey},
    discovery::{GroupKind, Kinds, Scope},
    hook::{self, Role},
    metadata::Metadata as _,
    normalize,
    order::{self, Phase},
    packed::Packed,
    prepare,
};

/// The number of reused manifests for which one insertion is too few to rebuild their map.
const REUSED_PER_INSERTION: usize = 64;

/// A resource's key, which all maps of one Application share. Two references to the same key compare without reading it.
pub type SharedKey = Arc<ResourceKey>;

/// One manifest of a bundle, resolved for the destination cluster.
#[derive(Clone, PartialEq)]
pub struct ResolvedManifest {
    /// The resource's key. The name is empty for a hook with `generateName`, which gets a name for each run.
    pub key: SharedKey,
    /// The manifest's API version, without the group.
    pub version: Arc<str>,
    /// The normalized manifest with its final namespace, but without tracking metadata.
    pub manifest: Packed,
    /// The sync wave, which every status report lists.
    pub wave: i64,
    /// The container images of a workload, for the sync result.
    pub images: Box<[String]>,
    /// The JSON pointers of the labels that are null in Git. Agents before 0.5.0 applied the manifest without them.
    pub(crate) null_labels: Box<[String]>,
    /// The reason why the manifest must not be applied, such as a project restriction or a missing namespace.
    pub denied: Option<String>,
    /// The project does not permit the object. Nothing that is reported may then depend on its live state.
    pub is_forbidden: bool,
    /// Whether `denied` applies only if the Application does not track the object.
    pub is_permitted_if_tracked: bool,
    /// The manifest as rendered, if it is a resource without any problem. Another bundle with it can reuse this result.
    source: Option<Packed>,
}

impl fmt::Debug for ResolvedManifest {
    /// Omits the manifest, which may be a Secret.
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Item").field("key", &self.key).field("denied", &self.denied).finish_non_exhaustive()
    }
}

/// A bundle's manifests, resolved for the destination cluster.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct ResolvedBundle {
    /// The resources that are not hooks.
    pub items: BTreeMap<SharedKey, Arc<ResolvedManifest>>,
    /// The hooks and their phases, in the order in which they were rendered.
    pub hooks: Vec<(ResolvedManifest, Vec<Phase>)>,
    /// The manifests that are neither applied nor pruned.
    pub skipped: Vec<ResourceKey>,
    /// The Job templates of rollout checks with their names. A template is `None` if the settings exclude Jobs.
    pub job_templates: Vec<(String, Option<ResolvedManifest>)>,
    /// The workloads that an autoscaler in this bundle targets, each with whether it can scale them from zero.
    pub autoscaled: BTreeMap<ResourceKey, bool>,
    /// The kinds that CRDs in this bundle define.
    pub defines: BTreeMap<GroupKind, Scope>,
    /// The warnings and errors found in the manifests.
    pub conditions: Vec<Condition>,
    /// The failures of manifests that have no name.
    pub blockers: Vec<Blocker>,
    /// The error for the first manifest that lacks an `apiVersion`, `kind` or name.
    pub unplaced: Option<String>,
    /// Whether the set of desired resources is fully known. Nothing may be pruned otherwise.
    pub complete: bool,
    /// The project restrictions that the manifests were checked against.
    pub permitted: Permitted,
}

impl ResolvedBundle {
    fn add_nameless(&mut self, key: &ResourceKey) {
        let text =
            format!("manifest {key} has no apiVersion, kind or name; nothing is synced or pruned until it is fixed");
        self.blockers.push(Blocker::new(Reason::ComparisonFailed, text.clone()));
        self.unplaced.get_or_insert(text);
        self.complete = false;
    }

    /// Edits the resources and hooks that `is_wanted` accepts. No other bundle reuses the results.
    pub(crate) fn edit(
        &mut self,
        is_wanted: impl Fn(&ResolvedManifest) -> bool,
        mut edit: impl FnMut(&mut ResolvedManifest, &mut Value),
    ) {
        let resources = self.items.values_mut().filter(|item| is_wanted(item)).map(Arc::make_mut);
        for item in resources.chain(self.hooks.iter_mut().map(|(hook, _)| hook).filter(|hook| is_wanted(hook))) {
            let mut object = item.manifest.parse();
            edit(item, &mut object);
            (item.manifest, item.source) = (Packed::of(&object), None);
        }
    }

    /// Returns the sorted keys of the resources that are not hooks.
    pub(crate) fn keys(&self) -> impl Iterator<Item = &ResourceKey> + Clone {
        self.items.keys().map(|key| &**key)
    }
}

/// The destination and the rules used to resolve a bundle's manifests.
#[derive(Clone, Copy, Debug)]
pub struct ResolveContext<'a> {
    /// The Application's destination namespace.
    pub namespace: &'a str,
    /// The Application's name in tracking annotations.
    pub tracking_name: &'a str,
    pub permitted: &'a Permitted,
    /// The kinds that the API server serves.
    pub kinds: &'a Kinds,
    /// The resource settings from `argocd-cm`.
    pub customizations: &'a Customizations,
}

/// Resolves a bundle's manifests for the destination cluster.
#[must_use]
pub fn resolve_bundle(manifests: &[Value], place: &ResolveContext<'_>) -> ResolvedBundle {
    resolve_packed_bundle(&manifests.iter().map(Packed::of).collect::<Vec<_>>(), place, None, &Arc::new)
}

/// Resolves packed manifests like [`resolve_bundle`], parsing only one at a time to limit memory. `earlier` is a bundle
/// that was resolved for the same `place`. The manifests that both share in memory are not parsed again.
/// `share` returns the shared copy of a key.
pub(crate) fn resolve_packed_bundle(
    manifests: &[Packed],
    place: &ResolveContext<'_>,
    earlier: Option<&ResolvedBundle>,
    share: &dyn Fn(ResourceKey) -> SharedKey,
) -> ResolvedBundle {
    let mut placed = ResolvedBundle { complete: true, permitted: place.permitted.clone(), ..ResolvedBundle::default() };
    placed.defines = manifests.iter().filter_map(Packed::defined_kind).cloned().collect();
    let positions: BTreeMap<usize, usize> = manifests.iter().map(Packed::address).zip(0..).collect();
    let position_of = |item: &ResolvedManifest| positions.get(&item.source.as_ref()?.address()).copied();
    let mut new: Vec<Option<&Packed>> = manifests.iter().map(Some).collect();
    // The CRDs of a bundle decide the scope of its other manifests.
    if let Some(earlier) = earlier.filter(|earlier| earlier.defines == placed.defines) {
        let reuse = |item: &Arc<ResolvedManifest>| {
            *new.get_mut(position_of(item)?)? = None;
            Some((Arc::clone(&item.key), Arc::clone(item)))
        };
        placed.items = earlier.items.values().filter_map(reuse).collect();
    }
    let reused = placed.items.len();
    for (position, manifest) in new.into_iter().enumerate() {
        let Some(item) = manifest.and_then(|it| resolve_manifest(&mut placed, it, place, share)) else { continue };
        let Some(repeated) = placed.items.insert(Arc::clone(&item.key), Arc::new(item)) else { continue };
        let text = format!("Resource {} appeared more than once among application resources.", repeated.key);
        placed.conditions.push(Condition::new(conditions::REPEATED_RESOURCE_WARNING, text));
        // The last manifest with a key applies, and that can be a reused one.
        if position_of(&repeated) > Some(position) {
            placed.items.insert(Arc::clone(&repeated.key), repeated);
        }
    }
    // A map that is built in one step has full nodes. Single insertions leave up to half of each empty.
    if placed.items.len() > reused + reused / REUSED_PER_INSERTION {
        placed.items = std::mem::take(&mut placed.items).into_iter().collect();
    }
    placed.autoscaled = autoscaled_workloads(&placed);
    placed.conditions.sort();
    placed.conditions.dedup();
    placed
}

fn autoscaled_workloads(placed: &ResolvedBundle) -> BTreeMap<ResourceKey, bool> {
    let mut found = BTreeMap::new();
    for item in placed.items.values().filter(|item| AUTOSCALERS.contains(&(&item.key.group, &item.key.kind))) {
        let autoscaler = item.manifest.parse();
        let Some(key) = autoscaled(&autoscaler) else { continue };
        let is_switched_off = || placed.items.get(&key).is_some_and(|it| diff::has_no_replicas(&it.manifest.parse()));
        let scales_from_zero = !diff::stops_at_zero(&autoscaler);
        if scales_from_zero || !is_switched_off() {
            *found.entry(key).or_default() |= scales_from_zero;
        }
    }
    found
}

/// The groups and kinds of autoscalers. KEDA deletes the HorizontalPodAutoscaler of a paused ScaledObject, but still controls the
/// replica count.
pub const AUTOSCALERS: [(&str, &str); 2] = [("autoscaling", "HorizontalPodAutoscaler"), ("keda.sh", "ScaledObject")];

/// Returns the key of an autoscaler's target, or `None` for any other object.
#[must_use]
pub fn autoscaled(object: &Value) -> Option<ResourceKey> {
    let key = ResourceKey::of(object);
    if !AUTOSCALERS.contains(&(&key.group, &key.kind)) {
        return None;
    }
    let target = json::at(object, &["spec", "scaleTargetRef"])?;
    // The target of a ScaledObject is a Deployment by default.
    let has_default_group = key.kind == "ScaledObject" && manifest::api_version(target).is_empty();
    Some(ResourceKey {
        group: if has_default_group { "apps" } else { manifest::group_version(target).0 }.to_owned(),
        kind: target.get("kind").and_then(Value::as_str).unwrap_or("Deployment").to_owned(),
        namespace: key.namespace,
        name: json::text(target, &["name"]).to_owned(),
    })
}

/// Resolves one manifest, and returns it if it is an ordinary resource. Any other manifest is recorded in `placed`.
fn resolve_manifest(
    placed: &mut ResolvedBundle,
    packed: &Packed,
    place: &ResolveContext<'_>,
    share: &dyn Fn(ResourceKey) -> SharedKey,
) -> Option<ResolvedManifest> {
    let (raw, mut manifest) = (packed.key(), packed.parse());
    let (_, version) = packed.group_version();
    let role = hook::role(packed);
    let generated = matches!(role, Role::Hook(_)) && !json::text(&manifest, &["metadata", "generateName"]).is_empty();
    if raw.kind.is_empty() || version.is_empty() || (raw.name.is_empty() && !generated) {
        placed.add_nameless(&raw);
        return None;
    }
    let kind = GroupKind::of(&raw);
    let defined = placed.defines.get(&kind).copied();
    // As in Argo CD, an unknown kind is assumed to be namespaced.
    let scope = place.kinds.scope(&kind).or(defined).unwrap_or(Scope::Namespaced);
    let misshapen = manifest::malformed_secret_field(&manifest).map(|(_, words)| words);
    let null_labels = normalize::fill_null_labels(&mut manifest).into();
    let object = desired_object(manifest, scope, place);
    let key = ResourceKey::of(&object);
    if place.customizations.excludes(&key.group, &key.kind) {
        let text = format!("Resource {}/{} {} is excluded in the settings", key.group, key.kind, key.name);
        placed.conditions.push(Condition::new(conditions::EXCLUDED_RESOURCE_WARNING, text));
        placed.skipped.push(key);
        placed.job_templates.extend(hook::job_template(packed).map(|name| (name.to_owned(), None)));
        return None;
    }
    let warning = duplicate_key_warning(&key, &object);
    let checked = place.permitted.check_object(&key, scope);
    // The cleanup of a hook, or the garbage collector, would delete the Namespace.
    let is_permitted_if_tracked = matches!(checked, Err(NotPermitted::ForeignNamespace { .. }))
        && place.permitted.keeps_tracked_namespaces()
        && matches!(role, Role::Resource)
        && json::at(&object, &["metadata", "ownerReferences"]).is_none();
    let objection = place.customizations.exclusion_error().map(str::to_owned);
    placed.complete &= objection.is_none();
    let is_known = place.kinds.scope(&kind).is_some() || defined.is_some();
    let homeless = (is_known && scope == Scope::Namespaced && key.namespace.is_empty()).then(|| {
        format!("Namespace for {} {version}, Kind={} is missing: set spec.destination.namespace", key.name, key.kind)
    });
    let is_forbidden = checked.is_err() && !is_permitted_if_tracked;
    let is_permitted_if_tracked = is_permitted_if_tracked && objection.is_none();
    let denied = objection.or(homeless).or(misshapen).or_else(|| checked.err().map(|denied| denied.to_string()));
    let item = ResolvedManifest {
        key: share(key.clone()),
        version: version.into(),
        manifest: packed.repack(&object),
        wave: order::wave(packed),
        images: workload_images(&key, &object),
        null_labels,
        source: (denied.is_none() && warning.is_none()).then(|| packed.clone()),
        denied,
        is_forbidden,
        is_permitted_if_tracked,
    };
    placed.conditions.extend(warning);
    match role {
        Role::Skipped => {
            placed.skipped.push(key);
            placed.job_templates.extend(hook::job_template(packed).map(|name| (name.to_owned(), Some(item))));
        }
        Role::Hook(phases) => placed.hooks.push((item, phases)),
        Role::Resource => return Some(item),
    }
    None
}

/// Normalizes a manifest, and gives it its final namespace and the instance label.
fn desired_object(manifest: Value, scope: Scope, place: &ResolveContext<'_>) -> Value {
    let has_namespace = !manifest::namespace(&manifest).is_empty();
    let mut object = normalize::into_desired(manifest);
    match scope {
        Scope::Cluster => drop(json::remove(&mut object, &["metadata", "namespace"])),
        Scope::Namespaced if has_namespace => {}
        Scope::Namespaced => json::set(&mut object, &["metadata", "namespace"], Value::from(place.namespace)),
    }
    if let Some(label) = place.customizations.instance_label() {
        json::set(&mut object, &["metadata", "labels", label], Value::from(prepare::owner_label(place.tracking_name)));
    }
    object
}

/// Returns the container images of a manifest, if it is in one of the groups that have the common kinds with a Pod spec.
fn workload_images(key: &ResourceKey, object: &Value) -> Box<[String]> {
    let is_workload = matches!(key.group.as_str(), "apps" | "batch" | "argoproj.io") || key.kind == "Pod";
    if is_workload { manifest::images([object]).into() } else { Box::default() }
}

/// Returns a warning if a list has duplicate merge keys. Merge keys are known only for built-in types, so groups with a
/// dot are not checked.
fn duplicate_key_warning(key: &ResourceKey, object: &Value) -> Option<Condition> {
    let lists = if key.group.contains('.') { Vec::new() } else { diff::duplicate_keys(object) };
    let DuplicateKey { list, key: twice } = lists.first()?;
    let more = if lists.len() > 1 { format!(" (and {} more lists)", lists.len() - 1) } else { String::new() };
    let text = format!("{key}: {list} has duplicate entries for key {twice}, which server-side apply refuses{more}");
    Some(Condition::new(conditions::SOURCE_WARNING, text))
}

#[cfg(test)]
mod tests {
    use serde_json::json;
    use windlass_model::permitted::KindPattern;

    use super::*;

    fn kinds() -> Kinds {
        let mut kinds = Kinds::new();
        kinds.insert(GroupKind::new("", "ConfigMap"), Scope::Namespaced, "v1");
        kinds
    }

    fn permitted() -> Permitted {
        let all = KindPattern { group: "*".to_owned(), kind: "*".to_owned() };
        Permitted {
            project: "p".to_owned(),
            cluster_allow: vec![all],
            namespaces: vec!["*".to_owned()],
            ..Permitted::default()
        }
    }

    fn placed(bundle: &[Value], permitted: &Permitted) -> ResolvedBundle {
        let (kinds, customizations) = (kinds(), Customizations::default());
        let (namespace, tracking_name) = ("dest", "shop");
        resolve_bundle(
            bundle,
            &ResolveContext { namespace, tracking_name, permitted, kinds: &kinds, customizations: &customizations },
        )
    }

    fn object(api: &str, kind: &str, namespace: &str) -> Value {
        json!({"apiVersion": api, "kind": kind, "metadata": {"name": "x", "namespace": namespace}})
    }

    #[test]
    fn a_namespaced_resource_without_a_namespace_is_denied() {
        let (customizations, permitted, kinds) = (Customizations::default(), permitted(), kinds());
        let place_in = |namespace: &str| {
            let bundle = [object("v1", "ConfigMap", "")];
            let tracking_name = "shop";
            resolve_bundle(
                &bundle,
                &ResolveContext {
                    namespace,
                    tracking_name,
                    permitted: &permitted,
                    kinds: &kinds,
                    customizations: &customizations,
                },
            )
        };
        let denied =
            |placed: ResolvedBundle| placed.items.into_values().next().unwrap().denied.clone().unwrap_or_default();
        assert!(denied(place_in("")).starts_with("Namespace for x v1, Kind=ConfigMap is missing"));
        assert_eq!(denied(place_in("web")), "");
    }

    #[test]
    fn namespaces_follow_the_real_scope() {
        let crd = json!({"apiVersion": "apiextensions.k8s.io/v1", "kind": "CustomResourceDefinition", "metadata": {"name": "w"},
            "spec": {"group": "example.com", "scope": "Cluster", "names": {"kind": "Widget"}}});
        let bundle = [
            object("v1", "ConfigMap", ""),
            object("v1", "Namespace", "wrong"),
            object("example.com/v1", "Widget", "wrong"),
            crd,
        ];
        let placed = placed(&bundle, &permitted());
        let namespaces: Vec<_> = placed.items.keys().map(|key| (key.kind.as_str(), key.namespace.as_str())).collect();
        assert_eq!(
            namespaces,
            [("ConfigMap", "dest"), ("Namespace", ""), ("CustomResourceDefinition", ""), ("Widget", "")]
        );
        assert!(placed.complete && placed.conditions.is_empty());
    }

    #[test]
    fn project_denials_use_argo_cd_messages() {
        let mut strict = permitted();
        strict.cluster_allow.clear();
        strict.namespaces = vec!["team-*".to_owned()];
        strict.namespace_deny = vec![KindPattern { group: "argoproj.io".to_owned(), kind: "Application".to_owned() }];
        let bundle = [
            object("v1", "ConfigMap", "other"),
            object("v1", "Namespace", ""),
            object("argoproj.io/v1alpha1", "Application", "team-a"),
            object("v1", "Secret", "team-a"),
        ];
        let placed = placed(&bundle, &strict);
        let denied: Vec<_> = placed.items.values().map(|item| item.denied.as_deref().unwrap_or("-")).collect();
        assert_eq!(
            denied,
            [
                "namespace other is not permitted in project 'p'",
                "resource :Namespace is not permitted in project p",
                "-",
                "resource argoproj.io:Application is not permitted in project p",
            ]
        );
    }

    #[test]
    fn patterns_of_projects_are_globs() {
        let mut strict = permitted();
        strict.namespaces = vec!["*".to_owned(), "!{kube-system,argocd}".to_owned()];
        strict.namespace_deny = vec![KindPattern { group: String::new(), kind: "[SR]*".to_owned() }];
        let bundle = [
            object("v1", "ConfigMap", "argocd"),
            object("v1", "ConfigMap", "team-a"),
            object("v1", "ResourceQuota", "team-a"),
            object("v1", "Secret", "team-a"),
        ];
        let placed = placed(&bundle, &strict);
        let denied: Vec<_> = placed.items.values().map(|item| item.denied.as_deref().unwrap_or("-")).collect();
        assert_eq!(
            denied,
            [
                "namespace argocd is not permitted in project 'p'",
                "-",
                "resource :ResourceQuota is not permitted in project p",
                "resource :Secret is not permitted in project p",
            ]
        );
    }

    proptest::proptest! {
        #[test]
        fn reusing_an_earlier_bundle_changes_no_result(
            bundles in proptest::collection::vec(proptest::collection::vec((0..7_usize, 0..2, 0..2), 0..8), 2),
        ) {
            let manifest = |&(shape, name, value): &(usize, i32, i32)| {
                let mut manifest = [
                    object("v1", "ConfigMap", ""),
                    object("v1", "ConfigMap", "dest"),
                    object("v1", "ConfigMap", "denied"),
                    object("example.com/v1", "Widget", ""),
                    json!({"apiVersion": "apiextensions.k8s.io/v1", "kind": "CustomResourceDefinition",
                        "spec": {"group": "example.com", "scope": "Cluster", "names": {"kind": "Widget"}}}),
                    json!({"apiVersion": "v1", "kind": "ConfigMap",
                        "metadata": {"annotations": {"argocd.argoproj.io/hook": "Sync"}}}),
                    json!({"apiVersion": "v1", "kind": "Pod", "spec": {"containers": [{"name": "a"}, {"name": "a"}]}}),
                ][shape].clone();
                (manifest["metadata"]["name"], manifest["data"]) = (json!(format!("n{name}")), json!({"a": format!("{value}")}));
                Packed::of(&manifest)
            };
            let mut loaded = BTreeMap::new();
            let mut load = |choice: &(usize, i32, i32)| loaded.entry(*choice).or_insert_with(|| manifest(choice)).clone();
            let [first, second] = [0, 1].map(|index| bundles[index].iter().map(&mut load).collect::<Vec<Packed>>());
            let permitted = Permitted { namespaces: vec!["dest".to_owned()], ..permitted() };
            let (kinds, customizations) = (&kinds(), &Customizations::default());
            let place = ResolveContext { namespace: "dest", tracking_name: "shop", permitted: &permitted, kinds, customizations };
            let earlier = resolve_packed_bundle(&first, &place, None, &Arc::new);
            proptest::prop_assert_eq!(
                resolve_packed_bundle(&second, &place, Some(&earlier), &Arc::new),
                resolve_packed_bundle(&second, &place, None, &Arc::new)
            );
            let again = resolve_packed_bundle(&first, &place, Some(&earlier), &Arc::new);
            let mut reusable = earlier.items.values().zip(again.items.values()).filter(|(item, _)| item.source.is_some());
            proptest::prop_assert!(reusable.all(|(item, reused)| Arc::ptr_eq(item, reused)));
        }
    }

    #[test]
    fn duplicate_and_nameless_manifests_are_reported() {
        let nameless = json!({"apiVersion": "v1", "kind": "ConfigMap", "metadata": {}});
        let bundle = [object("v1", "ConfigMap", "a"), object("v1", "ConfigMap", "a"), nameless];
        let placed = placed(&bundle, &permitted());
        assert_eq!(placed.items.len(), 1);
        assert!(!placed.complete);
        let kinds: Vec<_> = placed.conditions.iter().map(|condition| condition.kind.as_str()).collect();
        assert_eq!(kinds, ["RepeatedResourceWarning"]);
        assert_eq!(Vec::from_iter(placed.blockers.iter().map(|it| it.reason)), [Reason::ComparisonFailed]);
    }
}
