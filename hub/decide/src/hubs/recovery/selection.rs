//! Selects the held objects that a review or a resume covers.

use std::collections::BTreeSet;

use serde::Deserialize;
use windlass_hub_core::{ObjectKey, ObjectRecord, State};
use windlass_model::{
    ids::NamespacedName,
    resource::Kind,
    selector::{Grammar, TextSelector},
};

use crate::projects::set_projects;

/// The held objects of a request. Without names it has all of them, and each other field narrows it.
#[derive(Clone, Debug, Default, PartialEq, Eq, Deserialize)]
#[serde(default, rename_all = "camelCase", deny_unknown_fields)]
pub struct HeldSelection {
    pub applications: BTreeSet<NamespacedName>,
    /// ApplicationSets, which are selected together with their Applications.
    pub application_sets: BTreeSet<NamespacedName>,
    pub cluster: Option<String>,
    pub project: Option<String>,
    pub selector: Option<String>,
}

/// The reason why a selection is invalid.
#[derive(Debug, PartialEq, Eq, thiserror::Error)]
pub enum SelectionError {
    #[error("{0} does not exist, or you may not read it")]
    NotFound(ObjectKey),
    #[error("invalid label selector: cannot parse {0:?}")]
    Selector(String),
    #[error("the label selector is empty")]
    EmptySelector,
}

impl HeldSelection {
    /// Returns the selected objects that are held, and for which `is_visible` is true.
    ///
    /// # Errors
    /// Fails if a named object is missing or invisible, so that a misspelled name does not seem to be resumed.
    pub fn select(
        &self,
        state: &State,
        is_visible: impl Fn(&ObjectKey, &ObjectRecord) -> bool,
    ) -> Result<Vec<ObjectKey>, SelectionError> {
        let selector = TextSelector::parse(self.selector.as_deref().unwrap_or_default(), Grammar::Api)
            .map_err(|invalid| SelectionError::Selector(invalid.0.to_owned()))?;
        if self.selector.is_some() && selector.is_empty() {
            return Err(SelectionError::EmptySelector);
        }
        let sets =
            self.application_sets.iter().map(|name| ObjectKey { kind: Kind::ApplicationSet, name: name.clone() });
        let mut named = BTreeSet::new();
        for key in self.applications.iter().map(ObjectKey::application).chain(sets) {
            match state.object(&key).filter(|record| is_visible(&key, record)) {
                Some(record) => named.insert(&record.uid),
                None => return Err(SelectionError::NotFound(key)),
            };
        }
        let is_selected = |key: &ObjectKey, record: &ObjectRecord| {
            (named.is_empty() || record.owners.iter().chain([&record.uid]).any(|uid| named.contains(uid)))
                && self.cluster.as_ref().is_none_or(|cluster| cluster_name(state, key) == Some(cluster))
                && self.project.as_ref().is_none_or(|project| is_in_project(key, record, project))
                && selector.matches(&record.labels)
                && is_visible(key, record)
        };
        let held = state.holds().map(|(key, _)| key);
        Ok(held.filter(|key| state.object(key).is_some_and(|record| is_selected(key, record))).cloned().collect())
    }
}

fn is_in_project(key: &ObjectKey, record: &ObjectRecord, project: &str) -> bool {
    if key.kind == Kind::Application {
        record.project() == project
    } else {
        set_projects::projects(&record.value()).iter().any(|own| *own == project)
    }
}

/// Returns the cluster whose agent deploys an Application, or a part of it.
pub(super) fn cluster_name<'a>(state: &'a State, key: &ObjectKey) -> Option<&'a String> {
    let assignment = state.assignment(&key.name).filter(|_| key.kind == Kind::Application)?;
    let part = state.parent(&key.name).and_then(|parent| parent.part.as_ref());
    Some(&state.cluster(part.map_or(&assignment.cluster, |part| &part.cluster))?.name)
}
