//! The freezes of `windlass freeze`, and the Applications that they cover. [`crate::restraint`] states their effects.
//!
//! - **An Application stays frozen until its freezes end.** It joins a freeze when the freeze begins, or in the command
//!   that makes it match. No later edit takes it out.
//! - **A freeze covers only Applications for which its user had the permission `override`.** The API evaluates that
//!   once, and stores the result as the freeze's [`FreezeReach`].
//! - **Every release and operation during a freeze is permitted.** An agent therefore only needs the counters at which
//!   the Application joined its newest freeze.

mod stored;

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
};

use serde::{Deserialize, Serialize};
use serde_json::Value;
use windlass_formats::time::Millis;
use windlass_ledger::Named;
use windlass_model::{
    ids::{Generation, NamespacedName, OperationId, Ordinal},
    resource::Kind,
    selector::{Grammar, TextSelector},
};

use crate::{
    Command, ObjectKey, ObjectRecord, State,
    changes::sync_request::{is_rollback, non_empty_field},
    state::Map,
};

/// The maximum number of freezes. It does not apply to a user who may freeze every Application, so that tenants cannot
/// prevent such a freeze.
pub const FREEZES_MAX: usize = 1_000;
pub const FREEZES_PER_USER_MAX: usize = 50;
/// The maximum number of characters of a reason or a selector.
pub const TEXT_CHARS_MAX: usize = 500;
/// The maximum number of freezes that one message names.
const NAMED_MAX: usize = 3;

/// The UID, the labels and the project of an Application.
pub type FreezeCandidate<'a> = (&'a str, &'a BTreeMap<String, String>, &'a str);

/// One freeze. It is stored with named fields.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub struct Freeze {
    pub reason: String,
    /// The label selector. An empty one matches every Application.
    pub selector: String,
    /// The label selector for the cluster that an Application runs on or is planned for. An empty one is no condition.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub cluster_selector: String,
    /// The project that the Applications must belong to, or an empty string for any.
    pub project: String,
    /// The wall-clock time at which the freeze ends by itself.
    pub until: Option<Millis>,
    pub reach: FreezeReach,
    /// The user who began the freeze. `State::apply` sets it, and `at`.
    pub by: String,
    pub at: Millis,
}

/// The Applications for which the user of a freeze had the permission `override`.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub struct FreezeReach {
    /// Whether the user had the permission for every Application, including future ones.
    pub is_everywhere: bool,
    /// The projects in which the user had it for every Application, including future ones.
    pub projects: BTreeSet<String>,
    /// The UIDs of the other Applications for which the user had it.
    pub applications: BTreeSet<String>,
    /// Whether overriding the freeze needs the permission for this whole reach. The freezes of Windlass 0.2.0 need it only
    /// for the Application.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub binds_overrides: bool,
}

impl FreezeReach {
    /// Returns whether the freeze may cover every Application of a project.
    #[must_use]
    pub fn has_project(&self, project: &str) -> bool {
        self.is_everywhere || self.projects.contains(project)
    }
}

impl Freeze {
    /// Returns a function that tests an Application's labels and project, or `None` if the selector is invalid.
    #[must_use]
    pub fn filter(&self) -> Option<impl Fn(&BTreeMap<String, String>, &str) -> bool + '_> {
        let selector = TextSelector::parse(&self.selector, Grammar::Api).ok()?;
        Some(move |labels: &BTreeMap<String, String>, project: &str| {
            (self.project.is_empty() || self.project == project) && selector.matches(labels)
        })
    }

    /// Returns whether the freeze may cover the Application with this UID.
    #[must_use]
    pub fn reaches(&self, uid: &str, project: &str) -> bool {
        self.reach.has_project(project) || self.reach.applications.contains(uid)
    }

    /// Returns the user, the end and the reason, as in "by alice until 2030-01-01T00:00:00Z (sale)".
    #[must_use]
    pub fn summary(&self) -> String {
        let until = self.until.map(|until| format!(" until {}", until.rfc3339())).unwrap_or_default();
        format!("by {}{until} ({})", self.by, self.reason)
    }
}

/// The record of one frozen Application. It is stored with named fields.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub struct FrozenApplication {
    /// The ID of each freeze, with the project that the Application had when it joined that freeze.
    pub freezes: BTreeMap<String, String>,
    /// The last release that the agent must not start.
    pub ordinal: Ordinal,
    /// The last operation that the agent must not start.
    pub operation: OperationId,
    /// The UID of the cluster that ran the Application, and the first of its generations whose rules have the freeze.
    pub sent_with: Option<(String, Generation)>,
    /// Whether the Application's `operation` is a rollback, or a user wrote it during the freeze.
    pub has_permitted_operation: bool,
    /// Whether that operation is a rollback. It needs no `override`, so it must not deploy an edit that has waited.
    pub has_rollback_request: bool,
    /// Whether a user deleted the Application during the freeze.
    pub has_permitted_deletion: bool,
}

/// A command that begins or ends a freeze. It is stored, so only append variants.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum FreezeCommand {
    Begin {
        id: String,
        #[serde(with = "stored")]
        freeze: Freeze,
    },
    End {
        id: String,
    },
}

impl From<FreezeCommand> for Command {
    fn from(command: FreezeCommand) -> Self {
        Self::Freeze { command: Box::new(command) }
    }
}

impl FreezeCommand {
    #[must_use]
    pub const fn begin(id: String, freeze: Freeze) -> Self {
        Self::Begin { id, freeze }
    }

    /// Returns the verb, the object and the details for the audit log.
    pub(crate) fn describe(&self) -> (&'static str, String, String) {
        match self {
            Self::Begin { id, freeze: Freeze { reason, selector, cluster_selector, project, until, .. } } => {
                let until = until.map(Millis::rfc3339).unwrap_or_default();
                let fields = [("reason", reason), ("selector", selector), ("project", project), ("until", &until)];
                let given = fields.into_iter().chain([("clusters", cluster_selector)]).filter(|it| !it.1.is_empty());
                let details: Vec<String> = given.map(|(name, value)| format!("{name}: {value}")).collect();
                ("freeze", format!("Freeze {id}"), details.join("; "))
            }
            Self::End { id } => ("unfreeze", format!("Freeze {id}"), String::new()),
        }
    }
}

/// All records of freezes, from state version 8.
#[derive(Clone, Debug, Default)]
pub(crate) struct Freezes {
    pub(crate) by_id: Map<String, Freeze>,
    pub(crate) applications: Map<NamespacedName, FrozenApplication>,
    /// The Applications that have joined or left a freeze, and still need a watch event for that.
    pub(crate) unannounced: Map<NamespacedName, ()>,
}

/// One record of [`Freezes`] in a snapshot. It is stored, so only append variants.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) enum FreezeRecord {
    Freeze(String, #[serde(with = "stored")] Freeze),
    Application(NamespacedName, Named<FrozenApplication>),
    Unannounced(NamespacedName),
}

impl Freezes {
    pub(crate) fn records(&self) -> impl Iterator<Item = FreezeRecord> + '_ {
        let freezes = self.by_id.iter().map(|(id, it)| FreezeRecord::Freeze(id.clone(), (**it).clone()));
        let frozen = self.applications.iter();
        let frozen = frozen.map(|(name, it)| FreezeRecord::Application(name.clone(), Named((**it).clone())));
        freezes.chain(frozen).chain(self.unannounced.keys().cloned().map(FreezeRecord::Unannounced))
    }

    pub(crate) fn load(&mut self, record: FreezeRecord) {
        match record {
            FreezeRecord::Freeze(id, freeze) => self.by_id.insert_mut(id, Arc::new(freeze)),
            FreezeRecord::Application(name, Named(frozen)) => self.applications.insert_mut(name, Arc::new(frozen)),
            FreezeRecord::Unannounced(name) => self.unannounced.insert_mut(name, Arc::new(())),
        }
    }
}

impl State {
    /// Returns all freezes with their IDs.
    pub fn freezes(&self) -> impl Iterator<Item = (&String, &Freeze)> {
        self.freezes.by_id.iter().map(|(id, freeze)| (id, &**freeze))
    }

    #[must_use]
    pub fn freeze(&self, id: &str) -> Option<&Freeze> {
        self.freezes.by_id.get(id).map(|freeze| &**freeze)
    }

    /// Returns the record of a frozen Application. To decide whether something may happen, use [`Self::restraint`].
    #[must_use]
    pub fn frozen(&self, application: &NamespacedName) -> Option<&FrozenApplication> {
        self.freezes.applications.get(application).map(|frozen| &**frozen)
    }

    pub fn frozen_applications(&self) -> impl Iterator<Item = (&NamespacedName, &FrozenApplication)> {
        self.freezes.applications.iter().map(|(name, frozen)| (name, &**frozen))
    }

    /// Returns the freezes that cover an Application, with their IDs.
    pub fn freezes_of<'a>(
        &'a self,
        application: &NamespacedName,
    ) -> impl Iterator<Item = (&'a String, &'a Freeze)> + use<'a> {
        let ids = self.frozen(application).into_iter().flat_map(|frozen| frozen.freezes.keys());
        ids.filter_map(|id| Some((id, self.freeze(id)?)))
    }

    /// Returns who froze an Application and why, and the command that ends the freeze.
    #[must_use]
    pub fn freeze_message(&self, application: &NamespacedName) -> String {
        let named = self.freezes_of(application).take(NAMED_MAX).map(|(id, freeze)| (id.as_str(), freeze.summary()));
        let (ids, summaries): (Vec<&str>, Vec<String>) = named.unzip();
        let (end, summaries) = (windlass_formats::command!("windlass unfreeze").operands(ids), summaries.join(" and "));
        format!("the Application was frozen {summaries}; `{end}` ends the freeze")
    }

    /// Returns the IDs of the freezes that an Application with this UID, labels and project joins on a cluster.
    #[must_use]
    pub fn matching_freezes(&self, (uid, labels, project): FreezeCandidate<'_>, cluster: Option<&str>) -> Vec<&String> {
        let reaching = self.freezes().filter(|(_, it)| it.reaches(uid, project) && self.selects_cluster(it, cluster));
        let matching = reaching.filter(|(_, freeze)| freeze.filter().is_some_and(|matches| matches(labels, project)));
        matching.map(|(id, _)| id).collect()
    }

    /// Returns whether a freeze has no cluster selector, or one that matches the cluster with this UID.
    #[must_use]
    pub fn selects_cluster(&self, Freeze { cluster_selector: text, .. }: &Freeze, uid: Option<&str>) -> bool {
        let object = || self.object(&ObjectKey::new(Kind::Cluster, "", self.cluster(uid?)?.name.as_str()));
        let matches = |labels| TextSelector::parse(text, Grammar::Api).is_ok_and(|selector| selector.matches(labels));
        text.is_empty() || object().is_some_and(|object| matches(&object.labels))
    }

    /// Returns the UID of the cluster whose agent runs or deletes an Application.
    #[must_use]
    pub fn running_cluster(&self, name: &NamespacedName, object: &ObjectRecord) -> Option<&str> {
        let running = self.on_agent(name).map(|record| record.cluster.as_str());
        running.or_else(|| object.deleting.then(|| self.ending_cluster(name, &object.uid))?)
    }
}

/// Returns whether a sync request restores an entry of the Application's history. It must name the entry's sources,
/// because the current ones may have been edited since.
#[must_use]
pub fn restores_history(application: &Value, sync: &Value) -> bool {
    ["source", "sources"].into_iter().any(|field| non_empty_field(sync, field).is_some())
        && is_rollback(application, sync)
}
