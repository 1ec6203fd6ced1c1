//! The *plant*: an air-gapped site with one Application, which exchanges only files with the hub.
//!
//! Its repository, project and cluster are its own, so the promises about the shop never see it.

use windlass_test_host::Process;

use crate::{
    history::{Drive, Event, PlantEvent, Recorder, Release, SiteReport},
    machines::Machine,
    repository::Repository,
};

/// The name of the site's Cluster, project, Application and key group.
pub(crate) const PLANT: &str = "plant";

#[derive(Debug)]
pub(crate) struct Plant {
    pub(crate) installation: Installation,
    pub(crate) repository: Repository,
    pub(crate) releases: Vec<Release>,
    /// All files that were ever written, whether they have arrived or not.
    pub(crate) drives: Vec<Drive>,
    pub(crate) reports: Vec<SiteReport>,
}

/// An agent and its cluster.
#[derive(Debug)]
pub(crate) struct Installation {
    pub(crate) agent: Process,
    pub(crate) machine: Machine,
    /// The writes in the cluster.
    pub(crate) writes: Recorder,
}

impl Plant {
    /// Removes and returns the changes of the image in the cluster.
    pub(crate) fn drain_writes(&self) -> Vec<Event> {
        let writes = self.installation.writes.drain().into_iter().filter_map(|entry| match entry.event {
            Event::Wrote { slot, value, .. } if slot.field.is_image() => Some(PlantEvent::Wrote(value).into()),
            _ => None,
        });
        writes.collect()
    }
}
