//! The result of API discovery: the resource types that a cluster serves.

use std::{collections::BTreeSet, sync::Arc};

use windlass_engine::{GroupKind, Kinds, Scope};
use windlass_model::cluster_apis::ApiReport;

use super::{ClusterError, ResourceType};

/// The served resource types of a cluster, in the server's order of preference.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Discovery {
    types: Vec<ResourceType>,
    kinds: Arc<Kinds>,
    /// The `GROUP/VERSION` of each API whose discovery failed.
    unavailable: BTreeSet<String>,
    /// Whether the API server was not ready, so that any type may be missing.
    is_partial: bool,
}

impl Discovery {
    /// Returns each `GROUP/VERSION` and `GROUP/VERSION/KIND`, as a chart's `.Capabilities` has them.
    pub(crate) fn chart_api_versions(&self) -> Vec<String> {
        let names = self.types.iter().flat_map(|served| {
            let slash = if served.group.is_empty() { "" } else { "/" };
            let version = format!("{}{slash}{}", served.group, served.version);
            [format!("{version}/{}", served.kind), version]
        });
        names.chain(self.unavailable.iter().cloned()).collect::<BTreeSet<_>>().into_iter().collect()
    }

    /// Creates a discovery result. `types` is in the server's order of preference, and `unavailable` has the
    /// `GROUP/VERSION` of each API whose discovery failed.
    #[must_use]
    pub fn new(types: Vec<ResourceType>, unavailable: BTreeSet<String>) -> Self {
        let mut kinds = Kinds::new();
        for served in &types {
            let scope = if served.namespaced { Scope::Namespaced } else { Scope::Cluster };
            kinds.insert(GroupKind::new(&*served.group, &*served.kind), scope, &*served.version);
        }
        for (group, _) in unavailable.iter().filter_map(|version| version.split_once('/')) {
            kinds.set_unavailable(group);
        }
        Self { types, kinds: Arc::new(kinds), unavailable, is_partial: false }
    }

    /// Returns the types of `earlier` that this result lacks.
    pub(super) fn lost_since(&self, earlier: &Self) -> Vec<ResourceType> {
        let is_served = |it: &ResourceType| self.kinds.serves(&GroupKind::new(&*it.group, &*it.kind), &it.version);
        earlier.types.iter().filter(|served| !is_served(served)).cloned().collect()
    }

    /// Marks this as the result of an API server that is not ready, and keeps the types of the `earlier` result.
    pub(super) fn into_partial(mut self, earlier: Option<&Self>) -> Self {
        self.types.extend(earlier.map(|earlier| self.lost_since(earlier)).unwrap_or_default());
        Self { is_partial: true, ..Self::new(self.types, self.unavailable) }
    }

    /// Returns the served kinds in the form that the sync engine uses.
    #[must_use]
    pub const fn kinds(&self) -> &Arc<Kinds> {
        &self.kinds
    }

    /// Returns the preferred version of each kind.
    pub fn preferred(&self) -> impl Iterator<Item = &ResourceType> {
        let mut seen = BTreeSet::new();
        self.types.iter().filter(move |served| seen.insert((&served.group, &served.kind)))
    }

    /// Returns the served APIs in the form that the hub receives.
    #[must_use]
    pub fn report(&self) -> ApiReport {
        let mut report = ApiReport { is_partial: self.is_partial, ..ApiReport::default() };
        report.served.extend(self.unavailable.iter().map(|version| (version.clone(), BTreeSet::new())));
        for types in self.types.chunk_by(|one, next| (&one.group, &one.version) == (&next.group, &next.version)) {
            let Some(first) = types.first() else { continue };
            report.served.entry(first.api_version()).or_default().extend(types.iter().map(|it| it.kind.clone()));
        }
        report
    }

    /// Returns the kind that has this plural resource name in `group`.
    #[must_use]
    pub fn kind_of(&self, group: &str, plural: &str) -> Option<GroupKind> {
        let served = self.types.iter().find(|served| served.group == group && served.plural == plural)?;
        Some(GroupKind::new(&*served.group, &*served.kind))
    }

    /// Returns the resource type for a kind in `version`, or in the preferred version if `version` is `None`.
    ///
    /// # Errors
    /// Returns [`ClusterError::NoKind`] if the cluster does not serve it.
    pub fn find(&self, group: &str, kind: &str, version: Option<&str>) -> Result<&ResourceType, ClusterError> {
        self.types
            .iter()
            .find(|served| {
                served.group == group && served.kind == kind && version.is_none_or(|version| served.version == version)
            })
            .ok_or_else(|| {
                let version = version.unwrap_or("any version");
                let api_version = if group.is_empty() { version.to_owned() } else { format!("{group}/{version}") };
                ClusterError::NoKind { api_version, kind: kind.to_owned() }
            })
    }
}
