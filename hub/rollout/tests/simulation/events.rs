//! The events of a run: commits, renders, changes of clusters, and the commands of users.

use windlass_model::{ids::NamespacedName, resource::Decision};
use windlass_rollout::{Action, Fleet, Render, RolloutId};

use crate::{
    git::{ELEMENTS_MAX, Fault, KINDS, Kind, Slot},
    hub::Hub,
    policy::ENVIRONMENTS,
    random::Choices,
    world::{Cluster, Mode},
};

const CLUSTERS_MAX: usize = 6;

/// The relative frequencies of events in one run. Leaving out some kinds lets the others reach deeper states.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Mix {
    faults: usize,
    clusters: usize,
    commands: usize,
    syncs: usize,
    slow_renders: usize,
    outages: usize,
    modes: usize,
}

impl Mix {
    pub(crate) fn random(random: &mut Choices) -> Self {
        Self {
            faults: random.pick(&[0, 20, 40]),
            clusters: random.pick(&[0, 6, 14]),
            commands: random.pick(&[0, 0, 5, 12]),
            syncs: random.pick(&[0, 0, 4]),
            slow_renders: random.pick(&[0, 30, 70]),
            outages: random.pick(&[0, 0, 0, 3]),
            modes: random.pick(&[0, 0, 8]),
        }
    }
}

impl Hub {
    pub(crate) fn commit(&mut self, edits: &[(Slot, Option<Fault>)]) {
        let first = self.world.git.values.len();
        self.log(|hub| format!("commit {}: values {first}.. {edits:?}", hub.world.git.commits.len()));
        self.world.git.commit(edits);
        self.publish();
    }

    pub(crate) fn revert(&mut self, commit: usize) {
        self.log(|hub| format!("commit {}: revert {commit}", hub.world.git.commits.len()));
        self.world.git.revert(commit);
        self.publish();
    }

    /// Commits the files of an earlier commit, as a wrong merge does.
    pub(crate) fn restore(&mut self, commit: usize) {
        self.log(|hub| format!("commit {}: restore {commit}", hub.world.git.commits.len()));
        self.world.git.commits.push(self.world.git.commits[commit].clone());
        self.publish();
    }

    /// Shows the newest commit to the hub. An Application keeps its old render unless its spec has changed.
    fn publish(&mut self) {
        self.world.generate();
        let (git, head) = (&self.world.git, self.world.git.head());
        for (application, facts) in self.world.applications.values().zip(self.world.facts.values_mut()) {
            let value = |commit: usize, kind| git.commits[commit].get(&application.place.slot(kind));
            let spec = [Kind::Chart, Kind::Template, Kind::Generator, Kind::Element, Kind::Namespace, Kind::Metadata];
            if spec.into_iter().any(|kind| value(head, kind) != value(head - 1, kind)) {
                facts.render = Render::Pending;
            }
        }
    }

    pub(crate) fn render_all(&mut self) {
        self.render_some(|| true);
    }

    fn render_some(&mut self, mut is_done: impl FnMut() -> bool) {
        let head = Some(self.world.git.head());
        for name in self.world.names() {
            if self.world.applications[&name].rendered != head && is_done() {
                self.world.render(&name);
                self.log(|hub| format!("  rendered {name} {:?}", hub.world.target(&name)));
            }
        }
    }

    pub(crate) fn join(&mut self, cluster: usize, environment: usize) {
        self.log(|_| format!("c{cluster} joins environment {environment}"));
        self.world.clusters.resize(self.world.clusters.len().max(cluster + 1), Cluster::default());
        self.world.clusters[cluster] = Cluster { environment, ..Cluster::default() };
        self.world.first_clusters = self.world.first_clusters.min(cluster);
        self.world.draw_site(cluster);
        self.world.generate();
    }

    /// Releases an Application's target, as `app sync` does. A quarantined target needs `--override`.
    pub(crate) fn sync(&mut self, name: &NamespacedName) {
        let Some(target) = self.world.target(name) else { return };
        let is_override = self.scope().track(name).is_some_and(|track| track.block.is_some());
        self.count(if is_override { "override" } else { "manual sync" });
        self.log(|_| format!("user: sync {name} {target:?}, override {is_override}"));
        self.world.application(name).0.held = None;
        self.oracle.note_manual(&self.world, name, target, is_override);
        self.world.sync_rules(name);
        self.world.release(name, target);
    }

    /// Releases an Application's previous version, as `app rollback` does.
    pub(crate) fn roll_back_manually(&mut self, name: &NamespacedName) {
        let Some(previous) = self.oracle.previous(&self.world, name) else { return };
        self.count("manual rollback");
        self.log(|_| format!("user: roll back {name} to {previous:?}"));
        let application = self.world.application(name).0;
        application.held = application.released;
        let is_override = self.scope().track(name).is_some_and(|track| track.block.is_some());
        self.oracle.note_manual(&self.world, name, previous, is_override);
        self.world.release(name, previous);
    }

    /// Requests an action for the newest rollout that accepts it. Returns whether there is one.
    pub(crate) fn request_newest(&mut self, decision: Decision) -> bool {
        self.named_rollouts().into_iter().rev().any(|id| self.request(id, Action::Decide(decision)))
    }

    pub(crate) fn named_rollouts(&self) -> Vec<RolloutId> {
        self.scope().rollouts().filter(|(_, rollout)| rollout.name.is_some()).map(|(id, _)| id).collect()
    }

    pub(crate) fn random_event(&mut self, random: &mut Choices, mix: Mix) {
        if random.chance(2 * mix.modes) {
            self.random_mode(random);
        }
        if mix.faults > 0 && self.world.clusters.len() < CLUSTERS_MAX && random.chance(mix.modes) {
            self.add_broken_tenant(random.below(ENVIRONMENTS));
        }
        let weights = [18, 30, 14, mix.clusters, mix.commands, mix.syncs, mix.outages, 3, 3];
        let mut draw = random.below(weights.iter().sum());
        let kind = weights.iter().position(|weight| draw.checked_sub(*weight).map(|rest| draw = rest).is_none());
        match kind {
            Some(0) => self.random_commit(random, mix),
            Some(2) => drop(self.request_newest(Decision::Approve) || self.request_newest(Decision::Resume)),
            Some(3) => self.random_cluster_event(random),
            Some(4) => self.random_command(random),
            Some(5) => self.random_sync(random),
            Some(6) => self.random_outage(random),
            Some(7) => {
                self.world.is_window_open ^= true;
                self.log(|hub| format!("window open: {}", hub.world.is_window_open));
            }
            Some(8) => self.random_hub_event(random),
            _ => {}
        }
        self.render_some(|| !random.chance(mix.slow_renders));
        let seconds = if kind == Some(1) { random.pick(&[10, 35, 35, 65, 125]) } else { random.pick(&[1, 4, 12]) };
        self.tick(seconds, || seconds > 30 || random.chance(80));
    }

    fn random_commit(&mut self, random: &mut Choices, mix: Mix) {
        let head = self.world.git.head();
        if head > 0 && random.chance(12) {
            self.count("commit: revert");
            return self.revert(if random.chance(70) { head } else { 1 + random.below(head) });
        }
        if head > 1 && random.chance(4) {
            self.count("commit: old version");
            return self.restore(random.below(head - 1));
        }
        if self.world.is_consistent() && self.scope().header().gathering_since.is_none() && random.chance(6) {
            return self.commit_to_app_of_apps(random);
        }
        let mut edits = Vec::new();
        let is_for_tenants = random.chance(30);
        for _ in 0..random.pick(&[1, 1, 1, 2, 3]) {
            let Some(place) = random.choose(self.world.applications.values().map(|it| it.place)) else { return };
            let kind = if is_for_tenants { Kind::Private } else { random.pick(&KINDS) };
            let slot = if kind == Kind::Element { (kind, random.below(ELEMENTS_MAX - 1)) } else { place.slot(kind) };
            let faults = [
                Fault::Degraded,
                Fault::Degraded,
                Fault::DegradedOn(place.cluster),
                Fault::DegradedOn(place.cluster),
                Fault::After(3),
                Fault::After(40),
                Fault::NeverReady,
                Fault::Sync,
                Fault::Check,
                Fault::Render,
                Fault::RenderOn(place.cluster),
            ];
            let can_fail = !matches!(kind, Kind::Hook | Kind::Comment);
            edits.push((slot, (can_fail && random.chance(mix.faults)).then(|| random.pick(&faults))));
            self.count(commit_counter(kind, self.world.git.generates(head, slot.1.min(ELEMENTS_MAX))));
        }
        // Most faults are fixed soon.
        let broken = self.broken_slots();
        if let Some(slot) = random.choose(broken.into_iter()).filter(|_| random.chance(50)) {
            edits = vec![(slot, None)];
            self.count("commit: fix");
        }
        self.commit(&edits);
    }

    pub(crate) fn broken_slots(&self) -> Vec<Slot> {
        let git = &self.world.git;
        let tree = git.commits[git.head()].iter();
        tree.filter(|(_, value)| git.values[**value].fault.is_some()).map(|(slot, _)| *slot).collect()
    }

    /// Changes a file and the ApplicationSet together. The planner sees the file before the parent updates the set.
    pub(crate) fn commit_to_app_of_apps(&mut self, random: &mut Choices) {
        self.count("commit: app-of-apps");
        self.commit(&[((Kind::Base, 0), None), ((Kind::Template, 0), None)]);
        let (git, head) = (&self.world.git, self.world.git.head());
        let mut half = git.commits[head - 1].clone();
        half.insert((Kind::Base, 0), git.commits[head][&(Kind::Base, 0)]);
        for (application, facts) in self.world.applications.values().zip(self.world.facts.values_mut()) {
            facts.render = git.render(&half, head, application.place).map_or(Render::Failed, Render::Done);
        }
        self.tick(random.pick(&[1, 30]), || true);
        self.world.facts.values_mut().for_each(|facts| facts.render = Render::Pending);
    }

    fn random_cluster_event(&mut self, random: &mut Choices) {
        let (index, now) = (random.below(self.world.clusters.len()), self.world.now);
        let count = self.world.clusters.iter().filter(|cluster| !cluster.has_left).count();
        let cluster = &mut self.world.clusters[index];
        let counter = match random.below(10) {
            _ if cluster.has_left => {
                let environment = cluster.environment;
                self.join(index, environment);
                "cluster: joins again"
            }
            _ if cluster.away_since.take().is_some() => "cluster: returns",
            _ if std::mem::take(&mut cluster.is_denied) => "cluster: deny window ends",
            0..4 => {
                cluster.away_since = Some(now.since(windlass_formats::time::Millis::from_secs(random.pick(&[0, 90]))));
                "cluster: disconnects"
            }
            4 => {
                cluster.is_denied = true;
                "cluster: deny window starts"
            }
            5 if count > 2 => {
                cluster.has_left = true;
                self.world.generate();
                "cluster: leaves"
            }
            _ if self.world.clusters.len() < CLUSTERS_MAX => {
                self.join(self.world.clusters.len(), random.below(ENVIRONMENTS));
                return self.count("cluster: joins");
            }
            _ => return,
        };
        self.count(counter);
        self.log(|_| format!("{counter}: c{index}"));
    }

    fn random_mode(&mut self, random: &mut Choices) {
        let index = random.below(self.world.clusters.len());
        let (mode, counter) = random.pick(&[
            (Mode::Paused, "mode: paused"),
            (Mode::Paused, "mode: paused"),
            (Mode::Observed { is_deployed: true }, "mode: observed"),
            (Mode::Observed { is_deployed: false }, "mode: observed"),
            (Mode::Stuck, "mode: stuck"),
        ]);
        let cluster = &mut self.world.clusters[index];
        if cluster.site.is_none() {
            cluster.mode = if cluster.mode == Mode::Managed || random.chance(25) { mode } else { Mode::Managed };
            self.count(counter);
            self.log(|hub| format!("c{index} is {:?}", hub.world.clusters[index].mode));
            self.settle();
        }
    }

    /// Adds a cluster together with a file of its own that breaks its first Application.
    pub(crate) fn add_broken_tenant(&mut self, environment: usize) {
        let cluster = self.world.clusters.len();
        self.count("commit: broken tenant");
        self.commit(&[((Kind::Private, cluster * ELEMENTS_MAX), Some(Fault::Degraded))]);
        self.join(cluster, environment);
    }

    fn random_command(&mut self, random: &mut Choices) {
        let ids = self.named_rollouts();
        let step = Action::RollBackStep(random.below(self.world.policy.steps.len()));
        let Some(action) = random.choose(Action::all().chain([step])) else { return };
        let start = random.below(ids.len().max(1)) * usize::from(random.chance(40));
        // The command arrives while the leader is evaluating the rules.
        let stale = random.chance(25).then(|| self.decide_early()).flatten();
        let _ = ids.iter().rev().skip(start).any(|id| self.request(*id, action));
        stale.into_iter().for_each(|transition| self.store(transition));
    }

    fn random_sync(&mut self, random: &mut Choices) {
        let Some(name) = random.choose(self.world.applications.keys().cloned()) else { return };
        if self.world.cluster(&name).mode != Mode::Managed {
            return;
        }
        let early = random.chance(30).then(|| self.decide_early()).flatten();
        let (ordinal, before) = (self.world.facts[&name].ordinal, self.world.facts[&name].report);
        if random.chance(70) {
            self.sync(&name)
        } else {
            self.roll_back_manually(&name)
        }
        // The oracle judges a transition by the report that the leader read.
        let report = std::mem::replace(&mut self.world.application(&name).1.report, before);
        early.into_iter().for_each(|transition| self.store(transition));
        if self.world.facts[&name].ordinal != ordinal {
            self.world.application(&name).1.report = windlass_rollout::Report { is_applied: false, ..report };
        }
    }

    /// Returns a transition that is stored only after the next event.
    fn decide_early(&mut self) -> Option<windlass_rollout::Transition> {
        self.world.now = self.world.now.plus(windlass_formats::time::Millis::from_secs(12));
        self.world.names().iter().for_each(|name| self.world.run_agent(name));
        self.run_sites();
        self.world.refresh();
        self.oracle.observe(&self.world);
        self.decide()
    }

    fn random_outage(&mut self, random: &mut Choices) {
        self.oracle.needs_help = true;
        if random.chance(30) {
            self.world.has_metrics ^= true;
            return self.log(|hub| format!("metrics: {}", hub.world.has_metrics));
        }
        let is_over = self.world.clusters.iter().any(|cluster| cluster.outage_since.is_some());
        let (share, now) = (random.pick(&[30, 100]), self.world.now);
        for cluster in &mut self.world.clusters {
            cluster.outage_since = (!is_over && random.chance(share)).then_some(now);
        }
        self.count("outage");
        self.log(|hub| format!("outage {:?}", hub.world.clusters.iter().map(|it| it.outage_since).collect::<Vec<_>>()));
    }

    fn random_hub_event(&mut self, random: &mut Choices) {
        if random.chance(6) && self.world.is_governed {
            self.world.is_governed = false;
            self.count("policy removed");
            return self.log(|_| "policy removed".to_owned());
        }
        // The old leader's last transition is lost.
        drop(self.decide_early());
        self.change_leader();
        self.count("leader change");
        self.log(|_| "leader change".to_owned());
    }
}

const fn commit_counter(kind: Kind, is_generated: bool) -> &'static str {
    match kind {
        Kind::Base => "commit: shared file",
        Kind::Chart => "commit: chart version",
        Kind::Tag => "commit: tag",
        Kind::Template => "commit: template",
        Kind::Generator => "commit: generator file",
        Kind::Private => "commit: private file",
        Kind::Element if is_generated => "commit: matrix element",
        Kind::Element => "commit: new matrix element",
        Kind::Hook => "commit: hook",
        Kind::Namespace => "commit: destination",
        Kind::Metadata => "commit: namespace metadata",
        Kind::Comment => "commit: no effect",
    }
}
