//! The resources that an Application has in its cluster, as far as the hub knows them.

use std::{borrow::Cow, collections::BTreeMap};

use serde_json::Value;
use windlass_model::{
    argo_cd::{Component, is_controller},
    data_kinds::{DataKinds, spec_has_data},
    kinds::defined_by,
    manifest::ResourceKey,
    status::{HealthStatus, ResourceOrigin, ResourceStatus, SyncStatus, blocker::Reason},
};
use windlass_protocol::message::{Presence, Protection, ResourceFacts};

use super::{Effect, PlacedManifests, ResourceEffect, UntrackCause};
use crate::prune;

/// The existing resources of one Application.
#[derive(Debug)]
pub struct KnownCluster<'a> {
    pub(super) resources: BTreeMap<ResourceKey, KnownResource<'a>>,
    pub(super) kinds: &'a DataKinds,
}

#[derive(Debug)]
#[allow(clippy::struct_excessive_bools, reason = "the facts are independent of each other")]
pub(super) struct KnownResource<'a> {
    /// The manifest that was last applied, if it is known.
    pub(super) manifest: Option<&'a Value>,
    /// An object with the protection of the live one.
    pub(super) live: Cow<'a, Value>,
    pub(super) facts: ResourceFacts,
    /// Whether the live object differs from `manifest`.
    pub(super) is_drifted: bool,
    pub(super) is_hook: bool,
    /// Whether an unverified revision has created it.
    pub(super) is_new: bool,
    /// Whether the applied bundle lacks it already.
    pub(super) is_left_behind: bool,
    /// Whether it does not exist yet, and a sync that has not been reported may create it.
    pub(super) is_expected: bool,
    pub(super) is_of_argo_cd: bool,
}

/// An agent's last report, with the manifests that it refers to.
#[derive(Clone, Copy, Debug)]
pub struct LastReport<'r, 'a> {
    pub resources: &'r [ResourceStatus],
    /// `None` for an agent of 0.4.0, which reports no facts.
    pub facts: Option<&'r [(ResourceKey, ResourceFacts)]>,
    /// The bundle with which `resources` were compared.
    pub compared: &'r PlacedManifests<'a>,
    /// The bundle of the last successful sync, if it is known.
    pub applied: Option<&'r PlacedManifests<'a>>,
}

impl<'a> KnownResource<'a> {
    fn of(manifest: &'a Value) -> Self {
        Self {
            manifest: Some(manifest),
            live: Cow::Borrowed(manifest),
            facts: ResourceFacts::default(),
            is_drifted: false,
            is_hook: false,
            is_new: false,
            is_left_behind: false,
            is_expected: false,
            is_of_argo_cd: false,
        }
    }

    pub(super) fn is_owned(&self) -> bool {
        self.facts.presence == Presence::Owned
    }

    pub(super) fn is_held(&self, reason: Reason) -> bool {
        self.facts.holds.contains(&reason)
    }
}

impl<'a> KnownCluster<'a> {
    /// Returns a cluster that has exactly these resources.
    #[must_use]
    pub fn of_manifests(applied: &PlacedManifests<'a>, kinds: &'a DataKinds) -> Self {
        let resources = applied.resources.iter().map(|(key, manifest)| (key.clone(), KnownResource::of(manifest)));
        Self { resources: resources.collect(), kinds }
    }

    #[must_use]
    pub fn of_report(report: LastReport<'_, 'a>, kinds: &'a DataKinds) -> Self {
        let all_facts: BTreeMap<_, _> = report.facts.into_iter().flatten().map(|(key, facts)| (key, facts)).collect();
        let mut resources = BTreeMap::new();
        for line in report.resources {
            let key = line.key();
            let facts = all_facts.get(&key).copied().cloned().unwrap_or_default();
            let compared = report.compared.resources.get(&key).copied();
            let applied = report.applied.and_then(|applied| applied.resources.get(&key)).copied();
            // An object that exists can have the health Missing, such as an Application that lacks a resource.
            let exists = line.requires_pruning || line.status == SyncStatus::Synced || all_facts.contains_key(&key);
            let is_missing = !exists && line.health.as_ref().is_some_and(|it| it.status == HealthStatus::Missing);
            // The Namespace of `CreateNamespace=true` is listed while its metadata differs.
            let is_unmanaged = key.kind == "Namespace" && !line.requires_pruning && !line.hook && compared.is_none();
            if is_missing || is_unmanaged {
                continue;
            }
            let baseline = compared.or_else(|| applied.filter(|_| report.facts.is_none()));
            let live = match (&facts.protection, baseline) {
                (Some(protection), _) => Cow::Owned(prune::with_protection(&key, protection)),
                (None, Some(manifest)) => Cow::Borrowed(manifest),
                (None, None) => Cow::Owned(prune::with_protection(&key, &Protection::default())),
            };
            let resource = KnownResource {
                manifest: if line.status == SyncStatus::Synced { compared } else { applied.or(compared) },
                live,
                facts,
                is_drifted: line.status == SyncStatus::OutOfSync
                    && compared.is_some()
                    && (applied.is_none() || applied == compared),
                is_hook: line.hook,
                is_new: line.origin == Some(ResourceOrigin::Created),
                is_left_behind: report.applied.is_some() && applied.is_none() && compared.is_none(),
                is_expected: false,
                is_of_argo_cd: false,
            };
            resources.insert(key, resource);
        }
        Self { resources, kinds }
    }

    /// Adds the resources that a sync of `sent` creates, if the agent has not reported its end.
    pub fn expect(&mut self, sent: &PlacedManifests<'a>) {
        for (key, manifest) in &sent.resources {
            let expected = || KnownResource { is_expected: true, is_new: true, ..KnownResource::of(manifest) };
            self.resources.entry(key.clone()).or_insert_with(expected);
        }
    }

    /// Adds resources that the applied bundle lacks, and that still exist.
    pub fn add_unpruned(&mut self, unpruned: &PlacedManifests<'a>) {
        for (key, manifest) in &unpruned.resources {
            let left = || KnownResource { is_left_behind: true, ..KnownResource::of(manifest) };
            self.resources.entry(key.clone()).or_insert_with(left);
        }
    }

    /// Protects the Argo CD in `namespace`, whose components no sync deletes.
    pub fn spare_argo_cd(&mut self, namespace: &str) {
        let is_installed = |(key, known): (&ResourceKey, &KnownResource<'_>)| {
            key.namespace == namespace && known.manifest.is_some_and(is_controller)
        };
        let has_controller = self.resources.iter().any(is_installed);
        for (key, known) in &mut self.resources {
            let is_namespace = key.group.is_empty() && key.kind == "Namespace" && key.name == namespace;
            let is_installed = |it: Component| it.is_installed(&key.kind, key.namespace == namespace, has_controller);
            known.is_of_argo_cd = is_namespace || known.manifest.and_then(Component::of).is_some_and(is_installed);
        }
    }

    /// Returns the manifest with which a resource was last applied, if it is known.
    #[must_use]
    pub fn manifest(&self, key: &ResourceKey) -> Option<&'a Value> {
        self.resources.get(key)?.manifest
    }

    /// Returns the effects of giving up every resource without deleting it.
    #[must_use]
    pub fn abandon(&self, cause: UntrackCause) -> Vec<ResourceEffect> {
        self.owned().map(|(key, _)| self.effect(key, Effect::Untrack(cause))).collect()
    }

    pub(super) fn owned(&self) -> impl Iterator<Item = (&ResourceKey, &KnownResource<'a>)> {
        self.resources.iter().filter(|(_, known)| known.is_owned())
    }

    pub(super) fn is_data(&self, key: &ResourceKey) -> bool {
        let has_data =
            |known: &KnownResource<'_>| known.facts.spec_has_data || known.manifest.is_some_and(spec_has_data);
        self.kinds.is_data(key, self.resources.get(key).is_some_and(has_data))
    }

    pub(super) fn effect(&self, key: &ResourceKey, effect: Effect) -> ResourceEffect {
        let defined_kind = self.manifest(key).and_then(defined_by).map(|(_, kind, _)| kind.to_owned());
        ResourceEffect { key: key.clone(), effect, is_data: self.is_data(key), defined_kind }
    }
}
