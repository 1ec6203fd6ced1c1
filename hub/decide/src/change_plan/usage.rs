//! Finds the repositories that Applications and ApplicationSets use.

use serde::Deserialize;
use serde_json::Value;
use windlass_hub_core::ObjectRecord;
use windlass_model::resource::{Destination, GitGenerator};

use crate::projects::{ResolvedDestination, set_projects};

/// The sources and the destination of an Application. Parsing only these is several times faster than parsing the object.
#[derive(Debug, Default, Deserialize)]
#[serde(default)]
pub struct SourceUse {
    source: Option<UsedSource>,
    sources: Option<Vec<UsedSource>>,
    destination: Option<Destination>,
}

/// The fields of a source that select its files.
#[derive(Debug, Default, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct UsedSource {
    #[serde(rename = "repoURL")]
    pub repo_url: Option<String>,
    pub target_revision: Option<String>,
    #[serde(rename = "ref")]
    pub reference: Option<String>,
}

impl SourceUse {
    #[must_use]
    pub fn of(application: &ObjectRecord) -> Self {
        #[derive(Deserialize)]
        struct Object {
            spec: SourceUse,
        }
        application.body.parse::<Object>().map(|object| object.spec).unwrap_or_default()
    }

    #[must_use]
    pub fn sources(&self) -> &[UsedSource] {
        self.sources.as_deref().filter(|listed| !listed.is_empty()).unwrap_or(self.source.as_slice())
    }

    /// Returns whether the Application's manifests can contain objects for the hub's own API.
    #[must_use]
    pub fn may_be_parent(&self) -> bool {
        self.destination.as_ref().is_some_and(|written| ResolvedDestination::as_written(written).is_in_cluster())
    }
}

/// Returns the Git generators of an ApplicationSet, including nested ones. An invalid generator is `None`.
#[must_use]
pub fn git_generators(set: &Value) -> Vec<Option<GitGenerator>> {
    let all = set_projects::generators(set).into_iter().filter(|(kind, _)| *kind == "git");
    all.map(|(_, generator)| GitGenerator::deserialize(generator).ok()).collect()
}
