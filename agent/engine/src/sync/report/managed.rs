//! The desired and live state of each resource of an Application, for diffs in the CLI and the web UI.

use std::{collections::BTreeMap, fmt, sync::Arc};

use serde_json::Value;
use windlass_formats::json;
use windlass_model::manifest::{ResourceKey, TRACKING_ANNOTATION};

use crate::{
    applied::RecordKey,
    diff::{self, IgnoredFields, SelectorHistory},
    extension::Extension,
    hook::{self, Role},
    metadata::Metadata as _,
    normalize,
    options::{self, SyncOptions},
    packed::Packed,
    prepare::{self, into_prepared},
    sync::comparison::{
        baselines::Baselines,
        findings::{Remark, ResourceComparison},
        namespace::{self, NewNamespace},
        view::View,
    },
    tracking::{self, Owner},
};

/// A manifest that gets its tracking metadata when it is parsed, so that listing the managed objects parses none.
#[derive(Clone, Debug)]
pub struct DesiredManifest {
    manifest: Packed,
    /// The tracking name to add and the destination namespace, or `None` for a manifest that is shown as it is.
    tracking: Option<(String, String)>,
}

impl DesiredManifest {
    /// Returns the manifest as it is applied.
    #[must_use]
    pub fn parse(&self) -> Value {
        match &self.tracking {
            Some((name, destination)) => into_prepared(self.manifest.parse(), &self.manifest.key(), name, destination),
            None => self.manifest.parse(),
        }
    }
}

/// The desired and live state of one resource of an Application.
#[derive(Clone)]
pub struct ManagedObject {
    pub key: ResourceKey,
    /// The API version of the manifest or the live object, without the group.
    pub version: String,
    /// The manifest as it would be applied, or `None` if the resource is no longer in Git.
    pub target: Option<DesiredManifest>,
    /// The live object, or `None` if it does not exist or has not been read.
    pub live: Option<Packed>,
    /// Whether this Application manages the live object.
    pub ours: bool,
    pub hook: bool,
    /// Whether the resource is out of sync.
    pub modified: bool,
    /// The reason why the live object is not shown; empty if it is shown.
    pub withheld: String,
    /// Whether a sync removes fields that other writers own.
    reclaims: bool,
    displaced: Option<Arc<Value>>,
    ignored: IgnoredFields,
    /// The tracking ID that a write would set, if the Application manages the object and its kind is cluster-scoped.
    tracking_id: Option<String>,
    selectors: Option<(SelectorHistory, RecordKey)>,
}

impl fmt::Debug for ManagedObject {
    /// Omits the objects, which may be Secrets.
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Managed").field("key", &self.key).field("modified", &self.modified).finish_non_exhaustive()
    }
}

impl ManagedObject {
    /// Removes all information about the live object. Returns whether anything is left to show.
    pub fn withhold(&mut self, reason: String) -> bool {
        (self.live, self.ours, self.modified, self.withheld) = (None, false, !self.hook, reason);
        self.target.is_some()
    }

    /// Adds the selector keys of controllers and the labels of claim templates to a manifest, as a sync does.
    pub fn keep_live_values(&self, manifest: &mut Value, live: &Value) {
        diff::keep_immutable_labels(&self.key, manifest, live);
        if let Some((selectors, key)) = &self.selectors {
            selectors.keep(manifest, live, key.record(live).as_ref());
        }
    }

    /// Returns the `fieldsV1` set that a sync of `manifest` takes from other writers and removes.
    #[must_use]
    pub fn reclaimed(&self, manifest: &Value, extension: &dyn Extension) -> Option<Value> {
        if !self.reclaims {
            return None;
        }
        // Only the objects of a cluster have a record key.
        let evidence = (self.displaced.as_deref(), self.selectors.is_some());
        self.ignored.fields_to_reclaim(self.live.as_ref()?.parse(), manifest, evidence, extension)
    }

    /// Returns the object as it is compared: without `status`, server-managed metadata and ignored fields. A jq
    /// expression that fails is skipped.
    #[must_use]
    pub fn normalized(&self, object: &Value, extension: &dyn Extension) -> Value {
        let mut normalized = normalize::stable(object);
        // The namespace in the ID of a cluster-scoped object has no meaning, but `argocd app diff` compares it.
        if let Some(id) = &self.tracking_id
            && tracking::tracked_by(object).is_some()
        {
            json::set(&mut normalized, &["metadata", "annotations", TRACKING_ANNOTATION], Value::from(id.as_str()));
        }
        let mut desired = Value::Null;
        // The comparison has already reported any jq error.
        let _ = self.ignored.strip(&mut desired, &mut normalized, extension);
        normalized
    }
}

/// Returns every resource that is in the target bundle or managed by the Application, if its key is selected.
pub(crate) fn collect(
    view: View<'_>,
    baselines: &Baselines,
    is_selected: &dyn Fn(&ResourceKey) -> bool,
) -> BTreeMap<ResourceKey, ManagedObject> {
    let mut all = BTreeMap::new();
    let options = SyncOptions::new(&view.inputs.assignment.policy.sync_options);
    let target = view.inputs.assignment.target.as_ref();
    let comparison = target.and_then(|target| view.bundles.comparison(target.digest));
    for (key, item) in comparison.into_iter().flat_map(|comparison| &comparison.placed.items) {
        if !is_selected(key) {
            continue;
        }
        let verdict = comparison.and_then(|comparison| comparison.verdict(key));
        let remark = comparison.and_then(|comparison| comparison.remarks().get(key));
        let modified = remark.is_some_and(Remark::is_out_of_sync)
            || !matches!(verdict, None | Some(ResourceComparison::Synced | ResourceComparison::Unknown(..)));
        let tracking = Some((view.inputs.assignment.tracking_name.clone(), view.inputs.assignment.namespace.clone()));
        let target = DesiredManifest { manifest: item.manifest.clone(), tracking };
        let managed = managed_one(view, key, item.version.to_string(), Some(target), modified, false);
        let displaced = baselines.get(key).and_then(|baseline| baseline.displaced.clone());
        let reclaims = options::migrates(&item.manifest, &options);
        all.insert(ResourceKey::clone(key), ManagedObject { reclaims, displaced, ..managed });
    }
    for (item, phases) in comparison.into_iter().flat_map(|comparison| &comparison.placed.hooks) {
        if !item.key.name.is_empty() && is_selected(&item.key) && phases.iter().any(|phase| phase.is_of_sync()) {
            let target = DesiredManifest { manifest: item.manifest.clone(), tracking: None };
            let one = managed_one(view, &item.key, item.version.to_string(), Some(target), false, true);
            all.entry(ResourceKey::clone(&item.key)).or_insert(one);
        }
    }
    let key = namespace::key(&view.inputs.assignment.namespace);
    if is_selected(&key) && comparison.is_some_and(|comparison| namespace::differs(view, comparison)) {
        let target = DesiredManifest {
            manifest: Packed::of(&NewNamespace::of(&view.inputs.assignment).object()),
            tracking: None,
        };
        all.insert(key.clone(), managed_one(view, &key, "v1".to_owned(), Some(target), true, false));
    }
    for (key, live) in view.cache.ours().filter(|(key, _)| is_selected(key)) {
        let is_ignored = view.cache.is_of_argo_cd(key) || comparison.is_some_and(|comparison| comparison.excludes(key));
        if !all.contains_key(key) && !is_ignored {
            let version = live.object.group_version().1.to_owned();
            let hook = hook::role(&live.object) != Role::Resource;
            // If the manifests cannot be loaded, it is unknown whether the resource is still in Git.
            let is_unknown = target.is_some_and(|target| view.bundles.has_failed_to_load(target.digest));
            all.insert(key.clone(), managed_one(view, key, version, None, !hook && !is_unknown, hook));
        }
    }
    all.retain(|key, managed| match view.inputs.assignment.policy.permitted.check_shown(key) {
        Ok(()) => true,
        Err(denied) => managed.withhold(denied.to_string()),
    });
    all
}

fn managed_one(
    view: View<'_>,
    key: &ResourceKey,
    version: String,
    target: Option<DesiredManifest>,
    modified: bool,
    hook: bool,
) -> ManagedObject {
    let live = view.cache.get(key);
    let mut ignored = view.bundles.ignore_rules().of(key);
    let comparison = view.inputs.assignment.target.as_ref().and_then(|target| view.bundles.comparison(target.digest));
    if comparison.is_some_and(|comparison| comparison.is_autoscaled(key, view.cache)) {
        ignored.pointers.push(diff::REPLICAS.to_owned());
    }
    let (assignment, ours) = (&view.inputs.assignment, live.is_some_and(|live| live.owner == Owner::Ours));
    let tracking_id = if ours && key.namespace.is_empty() {
        Some(prepare::tracking_id(key, &assignment.tracking_name, &assignment.namespace))
    } else {
        None
    };
    ManagedObject {
        key: key.clone(),
        version,
        target,
        live: live.map(|live| live.object.clone()),
        ours,
        hook,
        modified,
        withheld: String::new(),
        reclaims: false,
        displaced: None,
        ignored,
        tracking_id,
        selectors: live.map(|live| live.selectors.clone()).zip(view.inputs.environment.record_key),
    }
}
