//! The simulated air-gapped sites. Releases reach a site only in exports, and its measurements reach the hub only in
//! reports. Either file can be skipped, late, lost or overtaken by a newer one.

use std::collections::BTreeMap;

use windlass_formats::time::Millis;
use windlass_model::{
    ids::{NamespacedName, Ordinal},
    status::HealthStatus,
};
use windlass_rollout::{CheckState, DEGRADED_MAX, Report, SiteFacts};

use crate::{git::Content, hub::Hub, planted::Bug, random::Choices, world::World};

/// A release as an export states it.
#[derive(Clone, Debug, PartialEq, Eq)]
struct Release {
    uid: String,
    ordinal: Ordinal,
    content: Content,
}

/// The status of one release at a site, with the durations that the site has measured.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Measurement {
    pub(crate) report: Report,
    pub(crate) checks: CheckState,
    pub(crate) healthy_for: Millis,
    pub(crate) unhealthy_for: Millis,
    pub(crate) degraded_for: Millis,
    pub(crate) checked_for: Millis,
}

impl Measurement {
    const NONE: Self = Self {
        report: Report::NONE,
        checks: CheckState::Waiting,
        healthy_for: Millis(0),
        unhealthy_for: Millis(0),
        degraded_for: Millis(0),
        checked_for: Millis(0),
    };

    /// Returns the next measurement. A duration grows only if its state held before and after `elapsed`.
    fn advance(self, report: Report, checks: CheckState, elapsed: Millis) -> Self {
        let next = Self { report, checks, ..Self::NONE };
        let extend = |time: Millis, holds: fn(&Self) -> bool| {
            if holds(&self) && holds(&next) { time.plus(elapsed) } else { Millis(0) }
        };
        Self {
            healthy_for: extend(self.healthy_for, |it| it.report.is_healthy()),
            unhealthy_for: extend(self.unhealthy_for, |it| it.report.is_applied && !it.report.is_healthy()),
            degraded_for: extend(self.degraded_for, |it| {
                it.report.is_applied && it.report.health == HealthStatus::Degraded
            }),
            checked_for: extend(self.checked_for, |it| it.checks == CheckState::Within),
            ..next
        }
    }
}

#[derive(Clone, Debug)]
struct SiteApplication {
    release: Release,
    measurement: Measurement,
    /// The version that a rollback at the site restores.
    previous: Option<Content>,
    is_rolled_back: bool,
}

/// The files that travel in one direction, with their numbers.
#[derive(Clone, Debug)]
struct Courier<T> {
    in_transit: Vec<(usize, BTreeMap<NamespacedName, T>)>,
    written: usize,
    imported: usize,
}

impl<T> Courier<T> {
    const fn new() -> Self {
        Self { in_transit: Vec::new(), written: 0, imported: 0 }
    }

    /// May send `file`, and may deliver any file in transit. Returns a file that the receiver accepts.
    fn travel(
        &mut self,
        file: BTreeMap<NamespacedName, T>,
        pace: usize,
        random: &mut Choices,
    ) -> Result<BTreeMap<NamespacedName, T>, Delay> {
        if pace == RELIABLE {
            self.in_transit.clear();
        }
        if random.chance(pace) {
            self.written += 1;
            self.in_transit.push((self.written, file));
        }
        if self.in_transit.is_empty() || !random.chance(pace) {
            return Err(Delay::NotDelivered);
        }
        let (number, file) = self.in_transit.swap_remove(random.below(self.in_transit.len()));
        if pace != RELIABLE && random.chance(15) {
            return Err(Delay::Lost);
        }
        if number < self.imported {
            return Err(Delay::Overtaken);
        }
        self.imported = number;
        Ok(file)
    }
}

/// The reason why no file is imported.
enum Delay {
    NotDelivered,
    Lost,
    Overtaken,
}

/// The pace at which every file is written and delivered at once.
const RELIABLE: usize = 100;

#[derive(Clone, Debug)]
pub(crate) struct Site {
    random: Choices,
    /// The chance in percent, at each tick, that a file is written and that one is delivered.
    pace: usize,
    /// The chance in percent, at each tick, that a user at the site rolls an Application back.
    rollbacks: usize,
    rolls_back_automatically: bool,
    pub(crate) deadline: Millis,
    measured_at: Millis,
    applications: BTreeMap<NamespacedName, SiteApplication>,
    exports: Courier<Release>,
    reports: Courier<SiteApplication>,
    /// The last report that the hub has imported.
    reported: BTreeMap<NamespacedName, SiteApplication>,
    reported_at: Millis,
}

impl Site {
    /// Delivers all further files at once, and ends the rollbacks by users.
    pub(crate) const fn calm(&mut self) {
        (self.pace, self.rollbacks) = (RELIABLE, 0);
    }
}

impl World {
    /// Makes a cluster air-gapped, with the chance of this run. The hub has a report about its current releases.
    pub(crate) fn draw_site(&mut self, cluster: usize) {
        let (share, random) = &mut self.site_draws;
        if !random.chance(*share) {
            return;
        }
        let mut site = Site {
            random: Choices::new(u64::try_from(random.below(1 << 30)).expect("30 bits fit")),
            pace: random.pick(&[15, 50, 80, RELIABLE]),
            rollbacks: random.pick(&[0, 0, 4]),
            rolls_back_automatically: random.chance(50),
            deadline: Millis::from_secs(random.pick(&[100, 300, 1_000_000])),
            measured_at: self.now,
            applications: BTreeMap::new(),
            exports: Courier::new(),
            reports: Courier::new(),
            reported: BTreeMap::new(),
            reported_at: self.now,
        };
        for (name, release) in self.export(cluster) {
            let measurement = Measurement { report: self.facts[&name].report, ..Measurement::NONE };
            site.applications
                .insert(name, SiteApplication { release, measurement, previous: None, is_rolled_back: false });
        }
        site.reported = site.applications.clone();
        self.clusters[cluster].site = Some(site);
    }

    fn release_of(&self, name: &NamespacedName) -> Option<Release> {
        let facts = self.facts.get(name)?;
        Some(Release { uid: facts.uid.clone(), ordinal: facts.ordinal, content: self.applications[name].released? })
    }

    fn export(&self, cluster: usize) -> BTreeMap<NamespacedName, Release> {
        let own = self.applications.iter().filter(|(_, it)| it.place.cluster == cluster);
        own.filter_map(|(name, _)| Some((name.clone(), self.release_of(name)?))).collect()
    }

    fn reported(&self, name: &NamespacedName) -> Option<&SiteApplication> {
        let reported = self.cluster(name).site.as_ref()?.reported.get(name);
        reported.filter(|it| Some(&it.release) == self.release_of(name).as_ref())
    }

    /// Returns what the hub knows about the current release of an Application, if its cluster is air-gapped.
    pub(crate) fn measurement(&self, name: &NamespacedName) -> Option<Measurement> {
        self.cluster(name).site.as_ref().map(|_| self.reported(name).map_or(Measurement::NONE, |it| it.measurement))
    }

    /// Returns whether a report shows that the site has rolled back an Application's current release.
    pub(crate) fn is_rolled_back_at_site(&self, name: &NamespacedName) -> bool {
        self.reported(name).is_some_and(|it| it.is_rolled_back)
    }

    /// Derives the facts about an Application on an air-gapped cluster from the last report.
    pub(crate) fn refresh_site_facts(&mut self, name: &NamespacedName) {
        let Some((site, it)) = self.cluster(name).site.as_ref().zip(self.measurement(name)) else { return };
        let age = if self.bug == Some(Bug::CountsHubTime) { self.now.since(site.reported_at) } else { Millis(0) };
        let extend = |time: Millis, holds: bool| if holds { time.plus(age) } else { time };
        let site = SiteFacts {
            deadline: site.deadline,
            reported_at: site.reported_at,
            healthy_for: extend(it.healthy_for, it.report.is_healthy()),
            unhealthy_for: extend(it.unhealthy_for, !it.report.is_healthy()),
            degraded_for: it.degraded_for,
            checked_for: it.checked_for,
            // The courier takes every release along, even if it then loses it.
            is_exported: true,
        };
        let facts = self.application(name).1;
        (facts.report, facts.site) = (it.report, Some(site));
    }
}

impl Hub {
    /// Lets each site import an export, run its Applications and send a report.
    pub(crate) fn run_sites(&mut self) {
        for cluster in 0..self.world.clusters.len() {
            let Some(mut site) = self.world.clusters[cluster].site.take() else { continue };
            // A local hold refuses imports.
            if self.world.clusters[cluster].away_since.is_none() {
                self.import_export(cluster, &mut site);
            }
            self.run_site(&mut site);
            match site.reports.travel(site.applications.clone(), site.pace, &mut site.random) {
                Ok(report) => {
                    self.count("site: report");
                    self.log(|_| format!("  c{cluster} reports{}", describe(&report)));
                    (site.reported, site.reported_at) = (report, self.world.now);
                }
                Err(Delay::Lost) => self.count("site: report lost"),
                Err(Delay::Overtaken) => self.count("site: report overtaken"),
                Err(Delay::NotDelivered) => {}
            }
            self.world.clusters[cluster].site = Some(site);
        }
    }

    fn import_export(&mut self, cluster: usize, site: &mut Site) {
        let export = match site.exports.travel(self.world.export(cluster), site.pace, &mut site.random) {
            Ok(export) => export,
            Err(Delay::Lost) => return self.count("site: export lost"),
            Err(Delay::Overtaken) => return self.count("site: export overtaken"),
            Err(Delay::NotDelivered) => return,
        };
        let mut known = std::mem::take(&mut site.applications);
        for (name, release) in export {
            let old = known.remove(&name).filter(|old| old.release.uid == release.uid);
            if old.as_ref().is_some_and(|old| old.release.ordinal.next() < release.ordinal) {
                self.count("site: release skipped");
            }
            let previous = old.as_ref().and_then(|old| {
                if old.measurement.report.is_healthy() { Some(old.release.content) } else { old.previous }
            });
            let same = old.filter(|old| old.release == release);
            let new = SiteApplication { release, measurement: Measurement::NONE, previous, is_rolled_back: false };
            site.applications.insert(name, same.unwrap_or(new));
        }
    }

    fn run_site(&mut self, site: &mut Site) {
        let elapsed = self.world.now.since(std::mem::replace(&mut site.measured_at, self.world.now));
        for (name, it) in &mut site.applications {
            if self.world.facts.get(name).is_none_or(|facts| facts.uid != it.release.uid) {
                continue;
            }
            let is_failing = site.rolls_back_automatically && it.measurement.degraded_for >= DEGRADED_MAX;
            let is_requested = site.random.chance(site.rollbacks);
            let mut report = it.measurement.report;
            let previous = it.previous.filter(|previous| *previous != it.release.content && report.is_applied);
            if let Some(previous) = previous.filter(|_| is_failing || is_requested) {
                self.count(if is_failing { "site: automatic rollback" } else { "site: manual rollback" });
                self.log(|_| format!("  {name} is rolled back at its site to {previous:?}"));
                self.oracle.needs_help |= !is_failing;
                self.world.application(name).0.live = Some((previous, self.world.now));
                (it.is_rolled_back, report.is_applied, report.has_sync_failed) = (true, false, true);
            }
            let report = self.world.apply(name, it.release.content, report);
            let checks = if report.is_healthy() { self.world.live_checks(name) } else { CheckState::Waiting };
            it.measurement = it.measurement.advance(report, checks, elapsed);
        }
    }
}

fn describe(report: &BTreeMap<NamespacedName, SiteApplication>) -> String {
    let describe_one = |(name, it): (&NamespacedName, &SiteApplication)| {
        let Measurement { report, checks, healthy_for, unhealthy_for, .. } = it.measurement;
        let (content, seconds) = (it.release.content, healthy_for.max(unhealthy_for).as_secs());
        let failure = if report.has_sync_failed { " sync failed" } else { "" };
        format!(" {name} {content:?} {:?} for {seconds} s, checks {checks:?}{failure};", report.health)
    };
    report.iter().map(describe_one).collect()
}
