//! Generated fortnights in which a job promotes after most commits, with the real rollout rules.
//!
//! The oracle, [`Model`], knows only the commits and how long each build ran in staging. It uses no product code.

use std::collections::{BTreeMap, BTreeSet};

use windlass_model::ids::NamespacedName;
use windlass_test_support::{Random, short_or_long};

use super::*;
use crate::rollouts::images::ChoiceRequest;

const POLICY: &str = r#"{"requireVerifiedImages": true, "minReady": "0s", "steps": [
    {"name": "staging", "applications": {"matchLabels": {"ring": "canary"}}, "soak": "20s"}, {"name": "production"}]}"#;
/// The soak, in ticks of ten seconds.
const SOAK: usize = 2;
/// The ticks that reports and passes may add to the soak.
const SLACK: usize = 3;
const TICKS_PER_DAY: usize = 12;

/// One service. Its builds are numbered in the order of their commits.
#[derive(Debug, Default)]
struct Model {
    newest: usize,
    /// The builds in Git.
    staging: usize,
    production: usize,
    has_hotfix: bool,
    /// The ticks for which each good build has run in staging.
    ticks: BTreeMap<usize, usize>,
    /// The builds that have failed or were reverted in staging.
    withdrawn: BTreeSet<usize>,
    reverted_in_production: BTreeSet<usize>,
}

impl Model {
    /// Returns the newest build below `limit` that has certainly passed staging.
    fn newest_passed(&self, limit: usize) -> Option<usize> {
        let has_passed = |(build, ticks): &(&usize, &usize)| **ticks >= SOAK + SLACK && !self.withdrawn.contains(build);
        self.ticks.range(..limit).rfind(has_passed).map(|(build, _)| *build)
    }

    fn may_promote(&self, build: usize) -> bool {
        self.ticks.get(&build).is_some_and(|ticks| *ticks >= SOAK)
            && build > self.production
            && !self.has_hotfix
            && !self.withdrawn.contains(&build)
            && !self.reverted_in_production.contains(&build)
    }

    /// Returns the build that production must at least get, unless a user's decision is in the way.
    fn due(&self) -> Option<usize> {
        let build = self.newest_passed(usize::MAX)?;
        (build > self.production && self.reverted_in_production.range(build..).next().is_none()).then_some(build)
    }
}

struct Service {
    name: &'static str,
    /// The Applications of staging and production.
    applications: [&'static str; 2],
    model: Model,
    /// The build that production ran before its last promotion, and the rollout of that promotion.
    promoted: Option<(usize, NamespacedName)>,
    is_reverting: bool,
}

impl Service {
    /// Only `web` has semantic versions. The other tags do not show their order.
    fn tag(&self, build: usize) -> String {
        if self.name == "web" { format!("1.{build}.0") } else { format!("x{:x}", build * 7919 % 65_521) }
    }

    fn build_of(&self, tag: &str) -> Option<usize> {
        (0..=self.model.newest).find(|build| self.tag(*build) == tag)
    }

    /// The positions of the objects differ between the steps, so that they share no input.
    fn content(&self, step: usize, tag: &str) -> String {
        let (name, padding) = (self.name, if step == 0 { "staging" } else { "production" });
        let padding = format!("{padding}-{name}+").repeat(1 + 2 * step);
        format!("{padding}{name}:{tag}+{name}-schema:{tag}")
    }

    fn commit(&self, site: &mut Site, step: usize, content: &str) {
        site.push(&[self.applications[step]], content);
        site.run();
    }

    fn runs(&self, site: &Site, step: usize, build: usize) -> bool {
        site.content(self.applications[step]) == self.content(step, &self.tag(build))
    }

    fn observe(&mut self, site: &Site) {
        if let Some(build) = (0..=self.model.newest).find(|build| self.runs(site, 0, *build)) {
            *self.model.ticks.entry(build).or_default() += 1;
        }
        self.is_reverting &= !self.runs(site, 0, self.model.staging);
    }

    fn build(&mut self, site: &mut Site, is_bad: bool) {
        self.model.newest += 1;
        self.model.staging = self.model.newest;
        self.model.withdrawn.extend(is_bad.then_some(self.model.newest));
        let content = self.content(0, &self.tag(self.model.newest));
        self.commit(site, 0, &format!("{}{content}", if is_bad { "bad-" } else { "" }));
    }

    fn revert_staging(&mut self, site: &mut Site) -> Option<&'static str> {
        let good = self.model.newest_passed(self.model.staging).filter(|_| self.runs(site, 0, self.model.staging))?;
        self.model.withdrawn.extend(good + 1..=self.model.newest);
        (self.model.staging, self.is_reverting) = (good, true);
        self.commit(site, 0, &self.content(0, &self.tag(good)));
        Some("revert in staging")
    }

    fn revert_production(&mut self, site: &mut Site, rolls_back: bool) -> Option<&'static str> {
        let (earlier, rollout) = self.promoted.take()?;
        if rolls_back && crate::rollouts::RolloutView::find(site.state(), &rollout).is_some() {
            // The hub refuses the rollback if there is nothing to undo.
            _ = site.annotate(&rollout, "rollback");
            site.run();
        }
        self.model.reverted_in_production.insert(self.model.production);
        self.model.production = earlier;
        self.commit(site, 1, &self.content(1, &self.tag(earlier)));
        Some("revert in production")
    }

    fn hotfix(&mut self, site: &mut Site, tick: usize) -> Option<&'static str> {
        self.runs(site, 1, self.model.production).then_some(())?;
        let tag =
            if self.name == "web" { format!("1.{}.{}", self.model.production, tick + 1) } else { format!("fix{tick}") };
        self.commit(site, 1, &self.content(1, &tag));
        site.decide("approve");
        (self.model.has_hotfix, self.promoted) = (true, None);
        Some("hotfix")
    }

    fn promote(&mut self, site: &mut Site, build: usize) {
        let earlier = Some(self.model.production).filter(|it| self.runs(site, 1, *it));
        (self.model.production, self.model.has_hotfix) = (build, false);
        self.commit(site, 1, &self.content(1, &self.tag(build)));
        self.promoted = earlier.map(|earlier| (earlier, site.newest()));
    }
}

/// Returns the tag that `image promote` writes for each repository, and its warnings.
fn job(site: &Site, named: &[String]) -> (BTreeMap<String, String>, Vec<String>) {
    let report = site.image_report().unwrap();
    let (source, targets) = (&report.steps[0], &[&report.steps[1]]);
    let images = &targets[0].desired_images();
    let choice = ChoiceRequest { report: &report, source, targets, images, named, force: false }.choose().unwrap();
    let tags = choice.promotions.into_iter().map(|it| (it.to.repository, it.to.tag));
    (tags.collect(), choice.omissions.iter().map(ToString::to_string).collect())
}

fn start() -> (Site, [Service; 3]) {
    let mut site = Site::without_policy(STATE_VERSION);
    ["e", "f"].into_iter().for_each(|name| site.add(name));
    let services = [("web", ["a", "b"]), ("api", ["c", "d"]), ("pay", ["e", "f"])].map(|(name, applications)| {
        site.edit(Kind::Application, applications[0], |it| it["metadata"]["labels"]["ring"] = json!("canary"));
        let service = Service { name, applications, model: Model::default(), promoted: None, is_reverting: false };
        (0..2).for_each(|step| service.commit(&mut site, step, &service.content(step, &service.tag(0))));
        service
    });
    site.agents_report();
    site.create_policy("careful", POLICY);
    site.follow(Kind::ApplicationSet, "fleet", Some("careful"));
    site.work(20);
    (site, services)
}

/// Plays one fortnight, and returns the kinds of events that happened.
fn play(seed: u64) -> BTreeSet<&'static str> {
    let (mut random, (mut site, mut services), mut events) = (Random::new(seed), start(), BTreeSet::new());
    for tick in 0..14 * TICKS_PER_DAY {
        let is_night = tick % TICKS_PER_DAY >= TICKS_PER_DAY / 2;
        for service in services.iter_mut().filter(|it| !it.is_reverting) {
            match random.below(100) {
                0..3 => events.extend(service.revert_staging(&mut site)),
                3..8 => events.extend(service.revert_production(&mut site, random.chance(50))),
                8..10 => events.extend(service.hotfix(&mut site, tick)),
                10..60 if !is_night => service.build(&mut site, random.chance(15)),
                _ => {}
            }
        }
        services.iter_mut().for_each(|service| service.observe(&site));
        site.work(10);
        if random.chance(30) {
            continue;
        }
        let (tags, warnings) = job(&site, &[]);
        for service in &mut services {
            let (name, due) = (service.name, service.model.due());
            let context = format!("seed {seed}, tick {tick}, {name}: {tags:?} {warnings:?} {:?}", service.model);
            assert_eq!(tags.get(name), tags.get(&format!("{name}-schema")), "{context}");
            let build = tags.get(name).map(|tag| service.build_of(tag).unwrap());
            assert!(build.is_none_or(|build| service.model.may_promote(build)), "{context}");
            assert!(service.model.has_hotfix || build >= due, "{context}");
            if let Some(build) = build {
                events.insert(if build < service.model.staging { "promotion behind staging" } else { "promotion" });
                service.promote(&mut site, build);
            } else if let Some(build) = due.filter(|_| random.chance(15)) {
                let named = ["", "-schema"].map(|part| format!("{name}{part}:{}", service.tag(build)));
                assert_eq!(job(&site, &named).0.len(), 2, "{context}");
                events.insert("replaced hotfix");
                service.promote(&mut site, build);
            }
        }
    }
    events
}

#[test]
fn a_job_moves_each_service_forward_and_undoes_no_decision() {
    let events = BTreeSet::from_iter((0..short_or_long(2, 12)).flat_map(play));
    assert_eq!(events.len(), 6, "{events:?}");
}
