//! The result of planning one Application or generating one ApplicationSet, in the form that [`Renders`] stores.
//!
//! [`Renders`]: super::Renders

use std::{collections::BTreeMap, sync::Arc};

use serde_json::Value;
use windlass_generate::GeneratorRun;
use windlass_hub_core::{
    command::{TargetChange, Withdrawal},
    state::{ObjectKey, ObjectRecord},
};
use windlass_model::{
    cluster_values::PublishedValues,
    ids::{NamespacedName, StateRevision},
    resource::ApplicationSource,
};
use windlass_rollout::{Input, Inputs, PinnedRevision, Placement, ReleaseSpec, Sources, SyncRules, Version};

use super::RECIPE_BYTES_MAX;
use crate::planner::{cluster_values, inputs};

/// The maximum size of the sources in a version. A track has up to 13 versions, and must fit into one Raft log entry.
const SOURCES_BYTES_MAX: usize = 8 * 1024;

/// The result of planning one generation of an Application.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ApplicationRender {
    uid: String,
    generation: u64,
    /// The annotation `windlass.io/depends-on`, which is part of the version and does not change the generation.
    depends_on: Box<str>,
    /// `None` if the Application is blocked or cannot be rendered.
    pub(in crate::planner) version: Option<Arc<Version>>,
    /// The inputs of `version` that the spec comes from: the ApplicationSet's, or the spec's own fields.
    pub(super) spec_inputs: Inputs,
    pub(super) revisions: Arc<[PinnedRevision]>,
    /// Whether the Application must be planned again.
    pub(super) is_waiting: bool,
    /// Whether the Application was paused, so that the result is not in its assignment.
    pub(super) is_unstored: bool,
}

impl ApplicationRender {
    /// Returns the rendered version, or `None` if the Application has no manifests.
    #[must_use]
    pub const fn version(&self) -> Option<&Arc<Version>> {
        self.version.as_ref()
    }

    /// Returns the result for an Application that is blocked, skipped or cannot be rendered.
    #[must_use]
    pub fn failed(record: &ObjectRecord) -> Self {
        Self {
            uid: record.uid.clone(),
            generation: record.generation,
            depends_on: record.depends_on().into(),
            version: None,
            spec_inputs: Inputs::default(),
            revisions: Arc::default(),
            is_unstored: false,
            is_waiting: false,
        }
    }

    /// Returns the result for a change from [`RenderableApplication::finish`], which has the placement that the spec
    /// requests. `files` are the inputs that the render read; see [`inputs::file`].
    ///
    /// [`RenderableApplication::finish`]: crate::planner::RenderableApplication::finish
    #[must_use]
    pub fn of(record: &ObjectRecord, change: &TargetChange, sources: &[ApplicationSource], files: &[Input]) -> Self {
        let (Some(bundle), Some(cluster)) = (&change.target, &change.cluster) else { return Self::failed(record) };
        let placement = Placement {
            cluster: cluster.clone(),
            namespace: change.namespace.clone(),
            labels: change.policy.namespace_labels.clone(),
            annotations: change.policy.namespace_annotations.clone(),
        };
        // Generated Applications do not share an input merely because their own elements have the same value.
        let is_generated = record.owner_flags().has_application_set;
        let spec_inputs = if is_generated { Inputs::default() } else { inputs::spec_fields(sources, &placement) };
        let private = inputs::private(&change.application, sources, &placement);
        let inputs = Inputs::bounded(files.to_vec(), spec_inputs.iter().chain([private]));
        let spec = ReleaseSpec {
            sources: record.spec().as_ref().map(Sources::of).filter(|sources| sources.bytes() <= SOURCES_BYTES_MAX),
            rules: SyncRules::of(&change.policy, record.depends_on()),
        };
        let version = Version { inputs, ..Version::new(bundle.clone(), placement) };
        let version = Some(Arc::new(version.with_spec(Some(Arc::new(spec)))));
        Self { version, spec_inputs, ..Self::failed(record) }
    }

    /// Returns the result with the cluster values that it was rendered with as further inputs.
    #[must_use]
    pub fn with_values(mut self, application: &NamespacedName, values: Option<&PublishedValues>) -> Self {
        if let Some((version, values)) = self.version.as_mut().zip(values) {
            let (version, values) = (Arc::make_mut(version), cluster_values::inputs(application, values));
            version.inputs = version.inputs.iter().chain(values.values().copied()).collect();
            version.extension.cluster_values = values;
        }
        self
    }

    /// Returns the result with the revisions that the Application's sources resolved to.
    #[must_use]
    pub fn at(self, revisions: impl IntoIterator<Item = PinnedRevision>) -> Self {
        Self { revisions: revisions.into_iter().collect(), ..self }
    }

    /// Returns the result marked as provisional, because a transient error makes the planner retry.
    #[must_use]
    pub fn provisional(self) -> Self {
        Self { is_waiting: true, ..self }
    }

    /// Returns the result marked as that of a paused Application.
    #[must_use]
    pub fn unstored(self) -> Self {
        Self { is_unstored: true, ..self }
    }

    pub(super) fn is_of(&self, record: &ObjectRecord) -> bool {
        self.generation == record.generation && self.uid == record.uid && *self.depends_on == *record.depends_on()
    }

    pub(in crate::planner) fn set_spec_inputs(&mut self, new: &Inputs) {
        let old = std::mem::replace(&mut self.spec_inputs, new.clone());
        if let Some(version) = self.version.as_mut().map(Arc::make_mut) {
            version.inputs = version.inputs.iter().filter(|input| !old.contains(*input)).chain(new.iter()).collect();
        }
    }
}

/// The effect that a generator run had on the stored Applications.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum SetOutcome {
    /// All writes are committed.
    Applied,
    /// Nothing was written, because a generator failed or the changes need an approval. Waiting does not change that.
    NotApplied,
    /// A write failed or an input was missing, so the ApplicationSet will be generated again.
    Incomplete,
}

/// The result of one run of an ApplicationSet's generators.
#[derive(Clone, Debug)]
pub struct SetRender {
    pub(super) key: ObjectKey,
    pub(super) uid: String,
    pub(super) generation: u64,
    /// The spec as JSON. `None` if it is too large for a recipe, or if the stored Applications do not match it.
    pub(super) spec: Option<Arc<str>>,
    /// The revisions that the Git generators read.
    pub(super) revisions: Vec<PinnedRevision>,
    /// The inputs of each generated Application, by name.
    pub(super) inputs: Arc<BTreeMap<String, Inputs>>,
    /// The Applications that the ApplicationSet no longer generates, each with the commit that dropped it. It is `None`
    /// until the generators have succeeded.
    pub(super) dropped: Option<Arc<[(Withdrawal, String)]>>,
    /// The generated Applications that have another owner, and that the ApplicationSet may adopt if that owner drops them.
    pub(super) claimed: Arc<[ObjectKey]>,
    /// A state revision that contains the run's writes.
    pub(super) state_revision: StateRevision,
    pub(super) is_waiting: bool,
}

impl SetRender {
    /// Returns the result of `run`, whose Git generators read `revisions`.
    #[must_use]
    pub fn of(key: &ObjectKey, set: &ObjectRecord, run: &GeneratorRun, revisions: Vec<PinnedRevision>) -> Self {
        let spec = set.value().get("spec").map(Value::to_string).filter(|spec| spec.len() <= RECIPE_BYTES_MAX);
        let inputs = run.inputs.iter().map(|(name, fingerprints)| (name.clone(), inputs::generated(fingerprints)));
        Self {
            key: key.clone(),
            uid: set.uid.clone(),
            generation: set.generation,
            spec: spec.map(Arc::from),
            revisions,
            inputs: Arc::new(inputs.collect()),
            dropped: None,
            claimed: Arc::default(),
            state_revision: StateRevision::ZERO,
            is_waiting: false,
        }
    }

    /// Returns the result with [`SetPlan::dropped`](crate::planner::sets::SetPlan::dropped).
    #[must_use]
    pub fn dropping(self, dropped: Option<Vec<Withdrawal>>) -> Self {
        Self { dropped: dropped.map(|all| all.into_iter().map(|it| (it, String::new())).collect()), ..self }
    }

    /// Returns the result with [`SetPlan::claimed`](crate::planner::sets::SetPlan::claimed).
    #[must_use]
    pub fn claiming(self, claimed: Vec<ObjectKey>) -> Self {
        Self { claimed: claimed.into(), ..self }
    }
}
