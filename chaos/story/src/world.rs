//! The processes, the repository and the declared state of an episode, with the operations that actions are made of.

pub(crate) mod bakery;
pub(crate) mod untidy;

use std::{
    collections::BTreeMap,
    path::PathBuf,
    thread::sleep,
    time::{Duration, Instant},
};

use anyhow::{Context as _, Result};
use serde_json::{Value, json};
use tokio::runtime::{Builder, Runtime};
use windlass_test_host::{Programs, START_DEADLINE, Workdir, wait_until};

use self::untidy::Kiosk;
use crate::{
    Options,
    blueprint::{Blueprint, FIRST_CLUSTERS, Layout},
    history::{Condition, Event, History, PlantEvent, Recorder, Request, SiteView, Verb, Version, rollout_name},
    hub::{APPLICATIONS, CLUSTERS, Hub, ROLLOUTS},
    kubernetes::Kubernetes,
    machines::Machines,
    manifests::{Manifests, Policy, Project, environment},
    plant::{PLANT, Plant},
    promises::is_converged,
    repository::Repository,
    site::{Launcher, Site},
    teams::Teams,
    views::{ApplicationView, RolloutView, items, text},
};

/// The time between two reads of the API.
const POLL_PAUSE: Duration = Duration::from_millis(300);
/// The time after which a version is assumed to start no rollout. This affects only the pace of the story.
const NOTICE_TIME: Duration = Duration::from_secs(2);
/// The time without any event after which a running rollout is assumed to be blocked. It exceeds the step deadline.
const BLOCKED_TIME: Duration = Duration::from_secs(10);

/// A preparation that only the episodes with certain kinds of actions make.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Need {
    Backup,
    Snapshot,
    Disks,
    Clocks,
    Teams,
    Plant,
    Kiosk,
    Bakery,
}

/// A backup or a snapshot of the hubs.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Backup {
    pub(crate) moment: usize,
    /// The number of clusters that it contains.
    pub(crate) clusters: usize,
}

impl Backup {
    pub(crate) fn of(world: &World) -> Self {
        Self { moment: world.history.now(), clusters: world.sites.len() }
    }
}

/// The state of an episode. The processes are dropped before the servers and the directory that they use.
#[derive(Debug)]
pub(crate) struct World {
    pub(crate) sites: BTreeMap<String, Site>,
    pub(crate) teams: Option<Teams>,
    pub(crate) plant: Option<Plant>,
    pub(crate) kiosk: Option<Kiosk>,
    pub(crate) bakery: Option<bakery::Bakery>,
    pub(crate) hub: Hub,
    pub(crate) machines: Machines,
    pub(crate) runtime: Runtime,
    pub(crate) manifests: Manifests,
    pub(crate) blueprint: Blueprint,
    pub(crate) policy: Policy,
    pub(crate) project: Project,
    /// Whether the next commit is planned before it is pushed.
    pub(crate) plans_commits: bool,
    pub(crate) history: History,
    pub(crate) recorder: Recorder,
    pub(crate) backup: Option<Backup>,
    pub(crate) snapshot: Option<Backup>,
    /// The kinds of actions that are impossible to play, each with the reason.
    pub(crate) unplayed: BTreeMap<&'static str, String>,
    repository: Repository,
    pub(crate) programs: Programs,
    edits: u64,
    is_verbose: bool,
    pub(crate) directory: Workdir,
}

impl World {
    /// Starts the processes and publishes the first version. `needing` returns the episode's kinds of actions with a need.
    pub(crate) fn start(
        options: &Options,
        layout: Layout,
        needing: impl Fn(Need) -> Vec<&'static str>,
        first: Blueprint,
    ) -> Result<Self> {
        let directory = Workdir::new("story")?;
        let runtime = Builder::new_multi_thread().worker_threads(1).enable_all().build()?;
        let repository = Repository::create(&directory, "fleet")?;
        let (mut machines, mut unplayed) = (Machines::new(directory.path()), BTreeMap::new());
        for need in [Need::Disks, Need::Clocks].into_iter().filter(|need| !needing(*need).is_empty()) {
            let result =
                if need == Need::Disks { runtime.block_on(machines.enable_disks()) } else { machines.enable_clocks() };
            if let Err(error) = result {
                unplayed.extend(needing(need).into_iter().map(|kind| (kind, format!("{error:#}"))));
            }
        }
        let mut world = Self {
            sites: BTreeMap::new(),
            teams: None,
            plant: None,
            kiosk: None,
            bakery: None,
            hub: runtime.block_on(Hub::start(&options.programs, &directory, &machines, options.hubs))?,
            machines,
            runtime,
            manifests: Manifests { layout, url: repository.url.clone() },
            blueprint: Blueprint { has_sets: false, tenants: BTreeMap::new(), ..first.clone() },
            policy: Policy::patient(),
            project: Project::default(),
            plans_commits: false,
            history: History::new(layout),
            recorder: Recorder::new(),
            backup: None,
            snapshot: None,
            unplayed,
            repository,
            programs: options.programs.clone(),
            edits: 0,
            is_verbose: options.is_verbose,
            directory,
        };
        FIRST_CLUSTERS.into_iter().try_for_each(|name| world.add_cluster(name))?;
        FIRST_CLUSTERS.into_iter().try_for_each(|name| world.wait_for_connection(name, true))?;
        world.apply(&world.manifests.policy(&world.policy))?;
        world.apply(&world.manifests.project(&world.project))?;
        world.publish(first, "the first version")?;
        world.manifests.platform().iter().try_for_each(|object| world.apply(object))?;
        untidy::fill_attic(&world)?;
        Ok(world)
    }

    pub(crate) const fn layout(&self) -> Layout {
        self.manifests.layout
    }

    /// Registers a cluster and starts its agent.
    pub(crate) fn add_cluster(&mut self, name: &str) -> Result<()> {
        let cluster = json!({"metadata": {"name": name, "labels": {"ring": environment(name)}}, "spec": {}});
        let site = self.start_site(&self.hub.token, &cluster)?;
        self.sites.insert(name.to_owned(), site);
        Ok(())
    }

    /// Creates a Cluster with the given fields as the owner of `token`, and starts its agent.
    pub(crate) fn start_site(&self, token: &str, fields: &Value) -> Result<Site> {
        let name = text(fields, "/metadata/name");
        let join = self.runtime.block_on(self.hub.register(token, fields))?;
        let cluster = self.runtime.block_on(Kubernetes::start(name, self.recorder.clone()))?;
        let program = self.programs.path("windlass-agent")?;
        let launcher = Launcher { name: name.to_owned(), program, hub: self.hub.address.clone(), join };
        Site::start(launcher, &self.directory, self.machines.add(&format!("agent-{name}"))?, cluster)
    }

    pub(crate) fn site(&self, name: &str) -> Result<&Site> {
        self.sites.get(name).context("unknown cluster")
    }

    /// Returns whether the cluster's agent runs and can write to its disk.
    pub(crate) fn is_running(&self, name: &str) -> bool {
        ![Condition::Disconnected, Condition::DiskFull].iter().any(|it| self.is_on(&it(name.to_owned())))
    }

    pub(crate) fn backup_file(&self) -> PathBuf {
        self.directory.join("hub.windlass-backup")
    }

    /// Waits until the hub shows the cluster as connected, or as no longer connected.
    pub(crate) fn wait_for_connection(&self, name: &str, is_connected: bool) -> Result<()> {
        self.runtime.block_on(wait_until(START_DEADLINE, format!("the agent of {name}"), async || {
            let cluster = self.hub.get(&format!("{CLUSTERS}/{name}")).await?;
            Ok(((text(&cluster, "/status/phase") == "Connected") == is_connected).then_some(()))
        }))
    }

    pub(crate) fn patch_cluster(&self, name: &str, patch: &Value) -> Result<()> {
        self.runtime.block_on(self.hub.patch(&format!("{CLUSTERS}/{name}"), patch)).map(drop)
    }

    pub(crate) fn apply(&self, object: &Value) -> Result<()> {
        self.runtime.block_on(self.hub.apply_as(&self.hub.token, object)).map(drop)
    }

    /// Returns a number that no earlier edit has used.
    pub(crate) const fn next_number(&mut self) -> u64 {
        self.edits += 1;
        self.edits
    }

    /// Publishes an edit of the newest version, and returns whether it changes anything. `change` gets an unused number.
    /// Every edit also repairs the chart and restores removed ApplicationSets, so that the episode can continue.
    pub(crate) fn edit(&mut self, change: impl FnOnce(&mut Blueprint, u64) -> String) -> Result<bool> {
        let mut next = Blueprint { is_renderable: true, has_sets: true, ..self.blueprint.clone() };
        let summary = change(&mut next, self.next_number());
        let is_changed = next != self.blueprint;
        if is_changed {
            self.publish(next, &summary)?;
        }
        Ok(is_changed)
    }

    /// Commits a new main image without any request to a hub.
    pub(crate) fn commit_offline(&mut self) -> Result<()> {
        let web = format!("web:{}", self.next_number());
        self.plans_commits = false;
        self.publish(Blueprint { web: web.clone(), ..self.blueprint.clone() }, &web)
    }

    /// Pushes the parts of a version that are in Git, and applies the other parts.
    fn publish(&mut self, next: Blueprint, summary: &str) -> Result<()> {
        let layout = self.layout();
        let has_new_specs = !layout.has_parent && self.manifests.specs(&next) != self.manifests.specs(&self.blueprint);
        let is_relabelled =
            |name: &&String| self.blueprint.tenants.contains_key(*name) != next.tenants.contains_key(*name);
        let relabelled: Vec<String> =
            self.sites.keys().filter(|_| !layout.lists_tenants()).filter(is_relabelled).cloned().collect();
        let is_commit = self.repository.write(self.manifests.files(&next))?;
        // The promise about plans can judge only those that no running rollout overtakes.
        let is_at_rest = self.rollouts(|view| !view.is_finished()).is_empty();
        if is_commit && self.plans_commits && is_at_rest && !has_new_specs && relabelled.is_empty() {
            let (checkout, url) = (self.repository.checkout.display().to_string(), self.repository.url.clone());
            self.run(Request::Plan, &["plan", "--local", &checkout, "--repo", &url, "-o", "json"])?;
        }
        let head = self.history.versions.last().map(|(_, version)| version.commit.clone()).unwrap_or_default();
        let commit = if is_commit { self.repository.commit(summary)? } else { head };
        self.record(Event::Published(Box::new(Version {
            blueprint: next.clone(),
            commit,
            summary: summary.to_owned(),
        })));
        self.blueprint = next;
        if is_commit {
            self.repository.push()?;
        }
        for name in relabelled {
            let label = self.blueprint.tenants.contains_key(&name).then_some("yes");
            self.patch_cluster(&name, &json!({"metadata": {"labels": {"shop": label}}}))?;
        }
        if has_new_specs { self.apply_specs() } else { Ok(()) }
    }

    pub(crate) fn apply_specs(&self) -> Result<()> {
        self.manifests.specs(&self.blueprint).values().try_for_each(|object| self.apply(object))
    }

    /// Applies the ApplicationSets again if Applications are missing. An apply during their deletion has no effect.
    pub(crate) fn restore_sets(&self) -> Result<()> {
        let is_incomplete = self.history.tenants(self.history.now()).len() < self.blueprint.tenants.len();
        if is_incomplete && !self.layout().has_parent { self.apply_specs() } else { Ok(()) }
    }

    /// Runs the CLI between two reads of the API, and returns whether it exited with 0.
    pub(crate) fn run(&mut self, request: Request, arguments: &[&str]) -> Result<bool> {
        self.observe()?;
        let arguments = &Vec::from_iter(arguments.iter().copied().map(rollout_name));
        self.record(Event::Began { request, line: arguments.join(" ") });
        let result = self.runtime.block_on(self.hub.run_cli(arguments))?;
        let has_succeeded = result.as_ref().is_some_and(|result| result.status.success());
        self.record(Event::ended(result));
        self.observe().map(|()| has_succeeded)
    }

    /// Returns the output of the last command, or null if it is not JSON.
    pub(crate) fn last_json(&self) -> Value {
        self.history.commands.last().and_then(|it| serde_json::from_str(&it.output).ok()).unwrap_or_default()
    }

    /// Runs `windlass rollout VERB ROLLOUT FLAGS`.
    pub(crate) fn decide(&mut self, verb: Verb, rollout: &str, flags: &[&str]) -> Result<bool> {
        if !matches!(verb, Verb::Approve | Verb::Pause) {
            self.switch(Condition::RolloutsPaused, false);
        }
        self.run(
            Request::Decide(verb, self.history.rollout_key(rollout)),
            &[&["rollout", &verb.name(), rollout], flags].concat(),
        )
    }

    /// Approves a rollout through the API, which takes much less CPU time than the CLI.
    pub(crate) fn approve(&mut self, rollout: &str) -> Result<bool> {
        let line = format!("rollout approve {rollout}    # through the API");
        self.record(Event::Began { request: Request::Decide(Verb::Approve, rollout.to_owned()), line });
        let patch = json!({"metadata": {"annotations": {"windlass.io/decision": "approve"}}});
        let error =
            self.runtime.block_on(self.hub.patch(&format!("{ROLLOUTS}/{}", rollout_name(rollout)), &patch)).err();
        let errors = error.as_ref().map(ToString::to_string).unwrap_or_default();
        self.record(Event::Ended { code: Some(error.is_some().into()), output: String::new(), errors });
        self.observe().map(|()| error.is_none())
    }

    pub(crate) fn is_on(&self, condition: &Condition) -> bool {
        self.history.is_on(condition, self.history.now())
    }

    /// Records that a condition has started or is about to end, unless it already has.
    pub(crate) fn switch(&mut self, condition: Condition, is_on: bool) {
        if self.is_on(&condition) != is_on {
            self.record(Event::Switched(condition, is_on));
        }
    }

    /// Ends the conditions that match. `matches` also gets the moment since which the condition has been on.
    pub(crate) fn switch_off(&mut self, matches: impl Fn(&Condition, usize) -> bool) {
        let now = self.history.now();
        let conditions = self.history.between(0, now).filter_map(|event| match event {
            Event::Switched(it, true) if self.history.on_since(it, now).is_some_and(|since| matches(it, since)) => {
                Some(it.clone())
            }
            _ => None,
        });
        Vec::from_iter(conditions).into_iter().for_each(|condition| self.switch(condition, false));
    }

    /// Performs `change`, which starts or ends the conditions. Each is recorded as on only while it certainly is.
    pub(crate) fn change(
        &mut self,
        conditions: &[(Condition, bool)],
        change: impl FnOnce(&mut Self) -> Result<()>,
    ) -> Result<bool> {
        conditions.iter().filter(|(_, is_on)| !is_on).for_each(|(condition, _)| self.switch(condition.clone(), false));
        change(self)?;
        conditions.iter().filter(|(_, is_on)| *is_on).for_each(|(condition, _)| self.switch(condition.clone(), true));
        Ok(true)
    }

    pub(crate) fn record(&mut self, event: Event) {
        self.recorder.record(event);
        self.collect();
    }

    fn collect(&mut self) {
        for entry in self.recorder.drain() {
            if self.is_verbose {
                eprintln!("{}", entry.describe());
            }
            self.history.push(entry);
        }
    }

    /// Returns the Rollouts that match, from the oldest to the newest.
    pub(crate) fn rollouts(&self, matches: impl Fn(&RolloutView) -> bool) -> Vec<(String, RolloutView)> {
        let rollouts = self.history.rollouts(self.history.now()).into_iter().filter(|(_, view)| matches(view));
        let mut rollouts: Vec<_> = rollouts.map(|(name, view)| (name.to_owned(), view.clone())).collect();
        rollouts.sort_by_cached_key(|(name, view)| (self.history.first_seen(name), view.number));
        rollouts
    }

    /// Reads the Rollouts and Applications, and records those that have changed.
    pub(crate) fn observe(&mut self) -> Result<()> {
        let list = |path| self.runtime.block_on(self.hub.get(path)).with_context(|| self.hub.log_tails());
        let (rollouts, applications, now) = (list(ROLLOUTS)?, list(APPLICATIONS)?, self.history.now());
        for (name, view) in changes(
            &self.history.rollouts(now),
            &rollouts,
            |name| self.history.rollout_key(name),
            |it| RolloutView::of(it).filter(|_| !untidy::is_bystander(text(it, "/metadata/name"))),
        ) {
            self.recorder.record(Event::Rollout(name, view));
        }
        for (name, view) in changes(&self.history.applications(now), &applications, str::to_owned, |it| {
            let name = text(it, "/metadata/name");
            (name != PLANT && !untidy::is_bystander(name)).then(|| ApplicationView::of(it))
        }) {
            self.recorder.record(Event::Application(name, view));
        }
        self.observe_plant(&applications)?;
        self.collect();
        let now = self.history.now();
        let is_news = |event: &Event| !matches!(event, Event::Action(_) | Event::Began { .. });
        let is_recorded =
            self.history.last_converged(now).is_some_and(|at| !self.history.between(at + 1, now).any(is_news));
        if !is_recorded && is_converged(&self.history, now) {
            self.record(Event::Converged);
        }
        Ok(())
    }

    /// Records the hub's view of the air-gapped site if it has changed, and the writes that no command has caused.
    fn observe_plant(&self, applications: &Value) -> Result<()> {
        self.plant.iter().flat_map(Plant::drain_writes).for_each(|event| self.recorder.record(event));
        if let Some(application) = items(applications, "/items").iter().find(|it| text(it, "/metadata/name") == PLANT) {
            let view = SiteView::of(&self.runtime.block_on(self.hub.get(&format!("{CLUSTERS}/{PLANT}")))?, application);
            if view != self.history.plant().shown {
                self.recorder.record(PlantEvent::Shown(view).into());
            }
        }
        Ok(())
    }

    /// Waits for a moment, and reads the API.
    pub(crate) fn tick(&mut self) -> Result<()> {
        sleep(POLL_PAUSE);
        self.observe()
    }

    /// Reads the API repeatedly for `duration`.
    pub(crate) fn wait(&mut self, duration: Duration) -> Result<()> {
        let start = Instant::now();
        while start.elapsed() < duration {
            self.tick()?;
        }
        Ok(())
    }

    /// Returns the time since the last event.
    pub(crate) fn quiet_time(&self) -> Duration {
        self.recorder.elapsed().saturating_sub(self.history.time(self.history.now()))
    }

    /// Waits until nothing changes without a user, but at most for `limit`.
    pub(crate) fn rest(&mut self, limit: Duration) -> Result<()> {
        let start = Instant::now();
        while start.elapsed() < limit {
            self.tick()?;
            let now = self.history.now();
            let published = self.history.published(self.history.version_at(now));
            let is_noticed = self.recorder.elapsed() >= self.history.time(published) + NOTICE_TIME
                || self.history.rollouts(now).keys().any(|name| self.history.first_seen(name) > published);
            let is_busy = !self.rollouts(RolloutView::is_moving).is_empty()
                || self.history.tenants(now).values().any(|it| it.is_deleting || it.operation == "Running");
            let enough = if is_busy { BLOCKED_TIME } else { POLL_PAUSE };
            if is_noticed && self.quiet_time() >= enough {
                break;
            }
        }
        Ok(())
    }
}

/// Returns the objects of `list` whose views differ from the known ones, and `None` for each that is no longer listed.
fn changes<T: PartialEq>(
    known: &BTreeMap<&str, &T>,
    list: &Value,
    key: impl Fn(&str) -> String,
    view: impl Fn(&Value) -> Option<T>,
) -> Vec<(String, Option<T>)> {
    let mut views: BTreeMap<String, Option<T>> = known.keys().map(|name| ((*name).to_owned(), None)).collect();
    views.extend(items(list, "/items").iter().map(|object| (key(text(object, "/metadata/name")), view(object))));
    views.into_iter().filter(|(name, view)| known.get(name.as_str()).copied() != view.as_ref()).collect()
}
