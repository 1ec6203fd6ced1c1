//! Enforces signatures on an agent whose rules name no verified bundle: an older agent, or any agent at a state version
//! that records no verifications.
//!
//! Invariants, for each Application whose project requires signatures:
//! - The agent applies no new bundle until it is known to have the current release. Rules arrive before their assignment.
//! - An older agent is paused while it may have a sync of a refused bundle, because no other rule stops that sync.

use std::collections::BTreeMap;

use windlass_hub_core::state::{ObjectKey, State};
use windlass_model::{
    ids::{Generation, NamespacedName},
    resource::Kind,
};
use windlass_protocol::{
    agent_feature::AgentFeature,
    message::Delta,
    rules::{RulesDocument, RulesTooLarge},
};

use crate::projects::verification;

/// The way in which an agent gets its assignments.
#[derive(Clone, Copy, Debug)]
pub enum AssignmentDelivery<'a> {
    /// A session, whose agent has stored this generation.
    Session(Generation),
    /// An export, which carries this desired state together with the rules.
    Export(&'a Delta),
}

#[derive(Clone, Debug, PartialEq, Eq)]
struct Restriction {
    uid: String,
    is_paused: bool,
}

/// The Applications of one cluster that may apply no new bundle, whatever their other rules permit.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct SignatureRestrictions(BTreeMap<NamespacedName, Restriction>);

impl SignatureRestrictions {
    /// Returns the restrictions for the agent of the cluster with this UID, which lacks the `missing` features.
    #[must_use]
    pub fn of(state: &State, cluster: &str, missing: &[AgentFeature], delivery: AssignmentDelivery<'_>) -> Self {
        let is_older = missing.contains(&verification::AGENT_FEATURE);
        let mut found = BTreeMap::new();
        if (!is_older && verification::is_recorded(state))
            || !state.objects(Kind::AppProject, None).any(|(_, project)| verification::has_signature_rules(project))
        {
            return Self(found);
        }
        let mut required = BTreeMap::new();
        for (name, record) in state.assignments_of(cluster).filter(|(_, record)| record.cluster == cluster) {
            let Some(object) = state.object(&ObjectKey::application(name)).filter(|it| !it.deleting) else { continue };
            let project = object.project();
            if !*required.entry(project).or_insert_with(|| verification::is_required(state, project)) {
                continue;
            }
            let (has_release, is_stored) = match delivery {
                // An agent can store an assignment long before it has downloaded the manifests and uses it.
                AssignmentDelivery::Session(stored) => (
                    record.receipt.as_ref().is_some_and(|receipt| receipt.ordinal == record.ordinal),
                    stored >= record.changed_at,
                ),
                AssignmentDelivery::Export(desired) => {
                    let is_carried = desired.assignments.iter().any(|it| it.application == *name);
                    (is_carried, is_carried)
                }
            };
            let is_paused = is_older && verification::may_have_refused_sync(state, name, is_stored);
            if is_paused || (!has_release && record.released.is_some()) {
                found.insert(name.clone(), Restriction { uid: record.uid.clone(), is_paused });
            }
        }
        Self(found)
    }

    /// Returns a rules document with these restrictions added.
    ///
    /// # Errors
    /// Returns [`RulesTooLarge`] if it then exceeds the size limit.
    pub fn add_to(&self, document: RulesDocument) -> Result<RulesDocument, RulesTooLarge> {
        if self.0.is_empty() {
            return Ok(document);
        }
        // Decoding cannot fail, because this hub has encoded the document.
        let mut rules = document.rules().unwrap_or_default();
        for (name, restriction) in &self.0 {
            let own = rules.applications.entry(name.to_string()).or_default();
            own.uid.clone_from(&restriction.uid);
            own.unverified = true;
            if restriction.is_paused {
                own.pause();
            }
        }
        rules.document()
    }
}
