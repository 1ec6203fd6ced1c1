//! The simulated clusters, agents and planner, and the facts that the rules read about them.

use std::{
    cell::RefCell,
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
};

use windlass_formats::time::Millis;
use windlass_model::{
    ids::{NamespacedName, Ordinal},
    resource::StepWindow,
    status::{
        HealthStatus,
        blocker::{Guard, Guards},
    },
};
use windlass_rollout::{
    CheckRules, CheckState, Comparison, Facts, Fleet, JoinRender, Link, Plan, Presence, Recipe, Render, Repetition,
    Report, RolloutId, Share, Step, Version,
};

use crate::{
    git::{Content, ELEMENTS_MAX, Fault, Git, Place},
    planted::Bug,
    policy::{Policy, ScopeKind},
    random::Choices,
    sites::Site,
};

/// The time after which the hub considers a disconnected agent lost.
const HEARTBEAT_TIMEOUT: Millis = Millis::from_secs(90);

/// The response of a connected agent to a release.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) enum Mode {
    #[default]
    Managed,
    Paused,
    /// The agent only reports. Another tool may deploy each release.
    Observed {
        is_deployed: bool,
    },
    /// The agent starts no sync, as when it cannot decrypt a release.
    Stuck,
}

#[derive(Clone, Debug, Default)]
pub(crate) struct Cluster {
    pub(crate) mode: Mode,
    pub(crate) environment: usize,
    pub(crate) has_left: bool,
    /// The start of a disconnection, or of a local hold if the cluster is air-gapped.
    pub(crate) away_since: Option<Millis>,
    pub(crate) is_denied: bool,
    /// The start of a failure that no change has caused.
    pub(crate) outage_since: Option<Millis>,
    pub(crate) site: Option<Site>,
}

impl Cluster {
    /// Returns whether the cluster can get a release now.
    pub(crate) fn is_reachable(&self) -> bool {
        self.away_since.is_none() && !self.is_denied && self.mode != Mode::Paused
    }
}

#[derive(Clone, Debug)]
pub(crate) struct Application {
    pub(crate) place: Place,
    /// The newest commit when the Application was created.
    pub(crate) born: usize,
    /// The commit that the planner has rendered, if any.
    pub(crate) rendered: Option<usize>,
    pub(crate) released: Option<Content>,
    /// The version in the cluster, with the time of its sync.
    pub(crate) live: Option<(Content, Millis)>,
    /// The version that a user has rolled back.
    pub(crate) held: Option<Content>,
}

#[derive(Debug)]
pub(crate) struct World {
    pub(crate) now: Millis,
    pub(crate) led_since: Millis,
    pub(crate) git: Git,
    pub(crate) policy: Policy,
    pub(crate) is_governed: bool,
    pub(crate) is_window_open: bool,
    pub(crate) has_metrics: bool,
    /// The policy's `maxLost`, or `None` if the silence of these clusters is no evidence.
    pub(crate) max_lost: Option<usize>,
    pub(crate) clusters: Vec<Cluster>,
    pub(crate) applications: BTreeMap<NamespacedName, Application>,
    pub(crate) facts: BTreeMap<NamespacedName, Facts>,
    /// The leader's caches.
    pub(crate) comparisons: BTreeMap<Comparison, Repetition>,
    pub(crate) joins: BTreeMap<(RolloutId, NamespacedName), JoinRender>,
    /// The comparisons that the rules have read since the last check.
    pub(crate) compared: RefCell<BTreeSet<Comparison>>,
    pub(crate) bug: Option<Bug>,
    pub(crate) specs: crate::specs::Specs,
    /// The number of Applications that were ever created.
    pub(crate) created: usize,
    /// The clusters below this index have existed since the first commit.
    pub(crate) first_clusters: usize,
    /// The chance in percent that a new cluster is air-gapped, and the generator that decides it.
    pub(crate) site_draws: (usize, Choices),
    pub(crate) dropped: crate::removals::Dropped,
}

pub(crate) fn name(cluster: usize, element: usize) -> NamespacedName {
    NamespacedName::new("a", format!("c{cluster}e{element}"))
}

impl World {
    /// Returns a fleet that runs the first commit. It has one cluster for each entry of `environments`.
    pub(crate) fn new(policy: Policy, environments: &[usize], elements: usize, bug: Option<Bug>) -> Self {
        let mut world = Self {
            now: Millis::from_secs(1000),
            led_since: Millis(0),
            git: Git::new(elements),
            policy,
            is_governed: true,
            is_window_open: true,
            has_metrics: true,
            max_lost: None,
            clusters: environments.iter().map(|it| Cluster { environment: *it, ..Cluster::default() }).collect(),
            applications: BTreeMap::new(),
            facts: BTreeMap::new(),
            comparisons: BTreeMap::new(),
            joins: BTreeMap::new(),
            compared: RefCell::default(),
            bug,
            specs: crate::specs::Specs::default(),
            created: 0,
            first_clusters: environments.len(),
            site_draws: (0, Choices::new(0)),
            dropped: crate::removals::Dropped::default(),
        };
        world.generate();
        for name in world.names() {
            world.render(&name);
            world.release(&name, Content::default());
            world.run_agent(&name);
        }
        world.now = world.now.plus(Millis::from_secs(100));
        world.names().iter().for_each(|name| world.run_agent(name));
        world
    }

    pub(crate) fn names(&self) -> Vec<NamespacedName> {
        self.applications.keys().cloned().collect()
    }

    pub(crate) fn application(&mut self, name: &NamespacedName) -> (&mut Application, &mut Facts) {
        self.applications.get_mut(name).zip(self.facts.get_mut(name)).expect("the Application exists")
    }

    /// Creates and deletes Applications, as the ApplicationSet controller does.
    pub(crate) fn generate(&mut self) {
        let head = self.git.head();
        let exists = |cluster: usize, element| {
            !self.clusters[cluster].has_left
                && self.git.generates(head, element)
                && !self.dropped.deleted.contains(&name(cluster, element))
        };
        self.applications.retain(|_, it| exists(it.place.cluster, it.place.element));
        self.facts.retain(|name, _| self.applications.contains_key(name));
        self.dropped.waiting.retain(|name, _| self.applications.contains_key(name));
        for (cluster, Cluster { environment, .. }) in self.clusters.iter().enumerate() {
            for element in (0..ELEMENTS_MAX).filter(|element| exists(cluster, *element)) {
                let place = Place { cluster, environment: *environment, element };
                if self.applications.values().any(|it| it.place == place) {
                    continue;
                }
                self.created += 1;
                let new = Application { place, born: head, rendered: None, released: None, live: None, held: None };
                let facts = Facts {
                    uid: self.created.to_string(),
                    ordinal: Ordinal::default(),
                    render: Render::Pending,
                    link: Link::Connected,
                    report: Report::NONE,
                    guards: Guards::collect(|_| false),
                    is_governed: true,
                    is_assigned: true,
                    is_waiting: false,
                    is_lost_after_apply: false,
                    site: None,
                };
                self.applications.insert(name(cluster, element), new);
                self.facts.insert(name(cluster, element), facts);
            }
        }
    }

    pub(crate) fn render_at(&self, commit: usize, place: Place) -> Option<Arc<Version>> {
        let version = self.git.render(&self.git.commits[commit], commit, place)?;
        Some(self.bug.map_or_else(|| Arc::clone(&version), |bug| bug.tamper_with_render(&version, commit)))
    }

    pub(crate) fn render(&mut self, name: &NamespacedName) {
        let head = self.git.head();
        let render = self.render_at(head, self.applications[name].place).map_or(Render::Failed, Render::Done);
        let (application, facts) = self.application(name);
        (application.rendered, facts.render) = (Some(head), render);
    }

    /// Returns the version that the planner has rendered.
    pub(crate) fn target(&self, name: &NamespacedName) -> Option<Content> {
        if let Render::Done(version) = &self.facts[name].render { Some(Content::of(version)) } else { None }
    }

    pub(crate) fn release(&mut self, name: &NamespacedName, content: Content) {
        let (application, facts) = self.application(name);
        application.released = Some(content);
        facts.ordinal = facts.ordinal.next();
        facts.report = Report { is_applied: false, has_synced: false, has_sync_failed: false, ..facts.report };
        self.refresh_site_facts(name);
    }

    pub(crate) fn cluster(&self, name: &NamespacedName) -> &Cluster {
        &self.clusters[self.applications[name].place.cluster]
    }

    /// Lets a connected agent apply its release and report.
    pub(crate) fn run_agent(&mut self, name: &NamespacedName) {
        let is_connected = self.cluster(name).away_since.is_none() && self.cluster(name).site.is_none();
        let is_running = is_connected && self.cluster(name).mode != Mode::Paused;
        let Some(released) = self.applications[name].released.filter(|_| is_running) else { return };
        let report = self.apply(name, released, self.facts[name].report);
        self.application(name).1.report = report;
    }

    /// Syncs a release unless `report` has its outcome. Returns the new status.
    pub(crate) fn apply(&mut self, name: &NamespacedName, released: Content, mut report: Report) -> Report {
        let (cluster, now) = (self.cluster(name), self.now);
        let Application { place, mut live, .. } = self.applications[name];
        let is_deployed = matches!(cluster.mode, Mode::Managed | Mode::Observed { is_deployed: true });
        if !report.is_applied && !report.has_sync_failed && !cluster.is_denied && is_deployed {
            match live {
                Some((old, at)) if old.differs_only_in_hook(released) => live = Some((released, at)),
                Some((old, _)) if old == released => report.has_synced = true,
                _ if self.git.faults(released).any(|fault| fault == Fault::Sync) => report.has_sync_failed = true,
                _ => (live, report.has_synced) = (Some((released, now)), true),
            }
            report.is_applied = !report.has_sync_failed;
        }
        report.health = live.map_or(HealthStatus::Missing, |(content, at)| {
            let health = self.git.faults(content).map(|fault| match fault {
                Fault::Degraded => HealthStatus::Degraded,
                Fault::DegradedOn(on) if on == place.cluster => HealthStatus::Degraded,
                Fault::After(delay) if at.plus(Millis::from_secs(delay)) <= now => HealthStatus::Degraded,
                Fault::NeverReady => HealthStatus::Progressing,
                _ => HealthStatus::Healthy,
            });
            // The agent ignores a resource that was unhealthy before the sync.
            let outage = cluster.outage_since.filter(|since| *since > at).map(|_| HealthStatus::Degraded);
            health.chain(outage).max().unwrap_or(HealthStatus::Healthy)
        });
        report.new_health = report.health;
        if report.health > HealthStatus::Progressing {
            report.interrupted_at = now;
        }
        self.application(name).0.live = live;
        report
    }

    /// Updates the facts that follow from the clusters and the time.
    pub(crate) fn refresh(&mut self) {
        for (application, facts) in self.applications.values().zip(self.facts.values_mut()) {
            let cluster = &self.clusters[application.place.cluster];
            facts.link = match cluster.away_since.filter(|_| self.bug != Some(Bug::HidesDisconnections)) {
                None => Link::Connected,
                Some(since) if cluster.site.is_none() && self.now < since.plus(HEARTBEAT_TIMEOUT) => Link::Disconnected,
                Some(_) => Link::Lost,
            };
            facts.is_governed = self.is_governed;
            facts.guards = Guards::collect(|guard| match guard {
                Guard::Paused => cluster.mode == Mode::Paused,
                Guard::ObserveMode => {
                    matches!(cluster.mode, Mode::Observed { .. }) && self.bug != Some(Bug::HidesObserveMode)
                }
                Guard::SyncWindow => cluster.is_denied,
                Guard::Quarantined => {
                    matches!(&facts.render, Render::Done(it) if application.held == Some(Content::of(it)))
                }
                _ => false,
            });
        }
        if self.clusters.iter().any(|cluster| cluster.site.is_some()) {
            self.names().iter().for_each(|name| self.refresh_site_facts(name));
        }
    }

    /// Returns the state of the checks for the version in the cluster.
    pub(crate) fn live_checks(&self, name: &NamespacedName) -> CheckState {
        match (self.has_metrics, self.fails_check(name)) {
            (false, _) => CheckState::Waiting,
            (true, true) => CheckState::Failed,
            (true, false) => CheckState::Within,
        }
    }

    pub(crate) fn fails_check(&self, name: &NamespacedName) -> bool {
        let live = self.applications[name].live;
        live.is_some_and(|(content, _)| self.git.faults(content).any(|fault| fault == Fault::Check))
    }
}

impl Fleet for World {
    fn dependencies(&self, _: &NamespacedName) -> &[NamespacedName] {
        &[]
    }

    fn awaits_release_of(&self, _: &NamespacedName, _: &NamespacedName) -> bool {
        false
    }

    fn dependency_state(&self, _: &NamespacedName) -> windlass_rollout::DependencyState {
        windlass_rollout::DependencyState::Met
    }

    fn presence(&self, application: &NamespacedName) -> Presence {
        match self.facts[application].link {
            _ if self.max_lost.is_none() || self.cluster(application).site.is_some() => Presence::Exempt,
            Link::Connected => Presence::Connected,
            Link::Disconnected => Presence::Absent,
            Link::Lost => Presence::Silent,
        }
    }

    fn max_lost(&self, _: &Step) -> Share {
        if self.bug == Some(Bug::ToleratesAllLosses) {
            return Share::Percent(100);
        }
        Share::Count(self.max_lost.unwrap_or_default())
    }

    fn is_undone(&self, _: &NamespacedName) -> bool {
        false
    }

    fn applied(&self, _: &NamespacedName) -> Option<windlass_model::ids::Digest> {
        None
    }

    fn can_withdraw(&self, _: &NamespacedName) -> bool {
        false
    }

    // A random policy does not depend on the clusters that the fleet has.
    fn is_optional(&self, _: &Step) -> bool {
        true
    }

    fn now(&self) -> Millis {
        self.now
    }

    fn wall(&self) -> Millis {
        self.now
    }

    fn led_since(&self) -> Millis {
        self.led_since
    }

    fn applications(&self) -> &BTreeMap<NamespacedName, Facts> {
        &self.facts
    }

    fn released(&self, application: &NamespacedName) -> Option<Version> {
        let application = self.applications.get(application)?;
        Some(application.released?.version(application.place, 0))
    }

    fn assigned_rules(&self, application: &NamespacedName) -> Option<windlass_rollout::SyncRules> {
        self.effective(application).map(crate::specs::rules)
    }

    fn requested_rules(&self, application: &NamespacedName) -> Option<windlass_rollout::SyncRules> {
        self.requested(application).map(crate::specs::rules)
    }

    fn last_good(&self, _: &NamespacedName) -> Option<Version> {
        None
    }

    fn is_consistent(&self) -> bool {
        self.applications.values().all(|application| application.rendered == Some(self.git.head()))
    }

    fn plan(&self, applications: &[NamespacedName]) -> Option<Plan> {
        let selection = |name| self.policy.selection(self.applications[name].place.environment).collect();
        let mut plan =
            Plan { steps: self.policy.steps.clone(), selections: applications.iter().map(selection).collect() };
        self.bug.inspect(|bug| bug.tamper_with_plan(&mut plan));
        self.is_governed.then_some(plan)
    }

    fn recipe(&self) -> Option<Recipe> {
        let recipe = Recipe { spec: self.git.head().to_string(), revisions: Vec::new() };
        (self.policy.kind != ScopeKind::Project).then_some(recipe)
    }

    fn removals(&self) -> BTreeMap<NamespacedName, String> {
        self.gated_removals()
    }

    fn rollout_name(&self, id: RolloutId) -> NamespacedName {
        NamespacedName::new("a", id.0.to_string())
    }

    fn is_open(&self, _: &StepWindow) -> bool {
        self.is_window_open
    }

    fn checks(&self, application: &NamespacedName, _: &[CheckRules]) -> CheckState {
        match self.measurement(application) {
            Some(measurement) => measurement.checks,
            None if self.cluster(application).away_since.is_some() => CheckState::Waiting,
            None => self.live_checks(application),
        }
    }

    fn detail(&self, _: &NamespacedName, _: &[CheckRules]) -> String {
        String::new()
    }

    fn symptom(&self, application: &NamespacedName) -> Option<String> {
        let facts = self.facts.get(application)?;
        let is_unreported = facts.site.is_some() && facts.report == Report::NONE;
        let is_unhealthy = facts.report.health != HealthStatus::Healthy && !is_unreported;
        let cause = if self.cluster(application).outage_since.is_some() { "outage" } else { "fault" };
        is_unhealthy.then(|| cause.to_owned())
    }

    fn repetition(&self, comparison: &Comparison) -> Option<Repetition> {
        self.compared.borrow_mut().insert(*comparison);
        if self.bug == Some(Bug::SeesNoRepetition) {
            return Some(Repetition::Nothing);
        }
        if self.bug == Some(Bug::SeesOnlyWholeChanges) {
            return Some(crate::git::compare(comparison))
                .map(|it| if it == Repetition::All { it } else { Repetition::Nothing });
        }
        self.comparisons.get(comparison).copied()
    }

    fn joined(&self, rollout: RolloutId, application: &NamespacedName) -> Option<JoinRender> {
        self.joins.get(&(rollout, application.clone())).cloned()
    }
}
