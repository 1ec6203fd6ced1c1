//! Writes the plant's drives and reports, and imports them at the other end.

use anyhow::{Context as _, Result};

use super::{record, run_at_hub};
use crate::{
    history::{Drive, PlantEvent, SiteReport},
    plant::{PLANT, Plant},
    world::World,
};

fn drive_path(world: &World, drive: &Drive) -> String {
    world.directory.join(format!("drive-{}", drive.number)).display().to_string()
}

fn report_path(world: &World, report: &SiteReport) -> String {
    world.directory.join(format!("agent-{}-{}.report", report.site.agent, report.number)).display().to_string()
}

/// Returns the file with the key that the site's operator has sent for a report.
fn key_path(world: &World, report: &SiteReport) -> String {
    report_path(world, report) + ".key"
}

impl Plant {
    /// Registers the Cluster, and imports the first report of a new agent.
    pub(super) fn enrol(&mut self, world: &mut World) -> Result<()> {
        let output = run_at_hub(world, &["cluster", "add", PLANT, "--air-gapped", "--upsert"])?.unwrap_or_default();
        let pin = output.split_whitespace().find(|word| word.starts_with("sha256:")).context("found no root pin")?;
        let report = self.write_report(world, &["--cluster", PLANT, "--root-pin", pin])?;
        Self::import_report(world, &report, report.site.agent > 0)
    }

    pub(crate) fn export(&mut self, world: &mut World) -> Result<Drive> {
        let state = world.history.plant();
        let drive = Drive { number: self.drives.len(), agent: state.site.agent, desired: state.desired };
        run_at_hub(world, &["airgap", "export", "--cluster", PLANT, "-o", &drive_path(world, &drive)])?
            .context("the export failed")?;
        record(world, PlantEvent::Exported(drive.clone()));
        self.drives.push(drive.clone());
        Ok(drive)
    }

    /// Runs a dry run and an import at the site, and waits until the site has settled.
    pub(crate) fn import_drive(&mut self, world: &mut World, drive: Drive) -> Result<()> {
        let path = drive_path(world, &drive);
        let preview = self.run_at_site(world, &["import", &path, "--dry-run"])?;
        let result = self.run_at_site(world, &["import", &path])?;
        record(world, PlantEvent::Offered { drive, preview, result });
        self.settle(world)
    }

    pub(crate) fn write_report(&mut self, world: &mut World, flags: &[&str]) -> Result<SiteReport> {
        let draft = world.directory.join("draft.report").display().to_string();
        let output = self.run_at_site(world, &[&["report", "-o", &draft], flags].concat())?.unwrap_or_default();
        let number = output.strip_prefix("Report ").and_then(|rest| rest.split(' ').next()?.parse().ok());
        let report = SiteReport { number: number.context("the report failed")?, site: world.history.plant().site };
        std::fs::rename(draft, report_path(world, &report))?;
        let key =
            output.lines().find_map(|line| line.strip_prefix("Agent key: ")).context("the report names no key")?;
        std::fs::write(key_path(world, &report), key)?;
        self.reports.push(report.clone());
        Ok(report)
    }

    pub(crate) fn import_report(world: &mut World, report: &SiteReport, replaces_agent: bool) -> Result<()> {
        let (path, key) = (report_path(world, report), std::fs::read_to_string(key_path(world, report))?);
        let arguments =
            ["airgap", "import", &path, "--key", &key].into_iter().chain(replaces_agent.then_some("--replace-agent"));
        let is_accepted = run_at_hub(world, &Vec::from_iter(arguments))?.is_some();
        record(world, PlantEvent::Reported { report: report.clone(), is_accepted });
        Ok(())
    }

    /// Carries a new drive to the site.
    pub(crate) fn deliver(&mut self, world: &mut World) -> Result<()> {
        let drive = self.export(world)?;
        self.import_drive(world, drive)
    }

    /// Carries a new report to the hub.
    pub(crate) fn report(&mut self, world: &mut World) -> Result<()> {
        let report = self.write_report(world, &[])?;
        Self::import_report(world, &report, false)
    }

    pub(crate) fn make_round_trip(&mut self, world: &mut World) -> Result<()> {
        self.deliver(world)?;
        self.report(world)
    }

    /// Makes a round trip, unless the hub already has a report of everything that the site must have.
    pub(crate) fn catch_up(&mut self, world: &mut World) -> Result<()> {
        let state = world.history.plant();
        let is_known = state.reported.is_some_and(|report| report.site == state.site);
        if is_known && state.site.desired() == Some(&state.desired) { Ok(()) } else { self.make_round_trip(world) }
    }
}
