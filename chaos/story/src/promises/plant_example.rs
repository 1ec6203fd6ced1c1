//! Adds the events of an air-gapped site to an example.

use super::example::Example;
use crate::history::{Desired, Drive, PlantEvent, Release, SiteReport, SiteView};

impl Example {
    pub(super) fn at_plant(&mut self, event: PlantEvent) -> &mut Self {
        self.push(event.into())
    }

    /// Delivers a first release, and reports it.
    pub(super) fn up_to_date_plant(&mut self) -> &mut Self {
        self.declare(|desired| desired.release = Release { commit: "1".to_owned(), image: "plant:1".to_owned() });
        self.carry_drive("+ image: plant:1").at_plant(PlantEvent::Wrote(Some("plant:1".to_owned())));
        self.carry_report(2).show(|view| {
            (view.sync, view.health) = ("Synced".to_owned(), "Healthy".to_owned());
            (view.commit, view.deployed, view.report) = ("1".to_owned(), vec!["1".to_owned()], 2);
        })
    }

    pub(super) fn declare(&mut self, change: impl FnOnce(&mut Desired)) -> &mut Self {
        let mut desired = self.history.plant().desired;
        change(&mut desired);
        self.at_plant(PlantEvent::Declared(desired))
    }

    /// Exports and imports a drive. The dry run and the import print `output`.
    pub(super) fn carry_drive(&mut self, output: &str) -> &mut Self {
        let (state, result) = (self.history.plant(), Some(output.to_owned()));
        let drive = Drive { number: self.history.now(), agent: state.site.agent, desired: state.desired };
        self.at_plant(PlantEvent::Exported(drive.clone()));
        self.at_plant(PlantEvent::Offered { drive, preview: result.clone(), result })
    }

    pub(super) fn carry_report(&mut self, number: u64) -> &mut Self {
        let report = SiteReport { number, site: self.history.plant().site };
        self.at_plant(PlantEvent::Reported { report, is_accepted: true })
    }

    pub(super) fn show(&mut self, change: impl FnOnce(&mut SiteView)) -> &mut Self {
        let mut view = self.history.plant().shown;
        change(&mut view);
        self.at_plant(PlantEvent::Shown(view))
    }
}
