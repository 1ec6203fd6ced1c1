//! The processes, the repository and the declared state of an episode, with the operations that actions are made of.

use std::{
    collections::BTreeMap,
    process::Command,
    thread::sleep,
    time::{Duration, Instant},
};

use anyhow::{Context as _, Result};
use serde_json::{Value, json};
use tokio::runtime::{Builder, Runtime};
use windlass_test_host::{Process, Programs, START_DEADLINE, Workdir, wait_until};

use crate::{
    Options,
    blueprint::{Blueprint, FIRST_CLUSTERS, Layout},
    history::{Condition, Event, History, Recorder, Request, Verb, Version},
    hub::{APPLICATIONS, CLUSTERS, Hub, ROLLOUTS},
    kubernetes::Kubernetes,
    manifests::{Manifests, Policy, Project, environment},
    promises::is_converged,
    repository::Repository,
    views::{ApplicationView, RolloutView, items, text},
};

/// The time between two reads of the API.
const POLL_PAUSE: Duration = Duration::from_millis(300);
/// The time after which a version is assumed to start no rollout. This affects only the pace of the story.
const NOTICE_TIME: Duration = Duration::from_secs(2);
/// The time without any event after which a running rollout is assumed to be blocked. It exceeds the step deadline.
const BLOCKED_TIME: Duration = Duration::from_secs(10);

/// A cluster and its agent.
#[derive(Debug)]
pub(crate) struct Site {
    pub(crate) agent: Process,
    pub(crate) cluster: Kubernetes,
}

/// The state of an episode. The processes are dropped before the servers and the directory that they use.
#[derive(Debug)]
pub(crate) struct World {
    pub(crate) sites: BTreeMap<String, Site>,
    pub(crate) hub: Hub,
    pub(crate) runtime: Runtime,
    pub(crate) manifests: Manifests,
    pub(crate) blueprint: Blueprint,
    pub(crate) policy: Policy,
    pub(crate) project: Project,
    /// Whether the next commit is planned before it is pushed.
    pub(crate) plans_commits: bool,
    pub(crate) history: History,
    pub(crate) recorder: Recorder,
    repository: Repository,
    programs: Programs,
    edits: u64,
    is_verbose: bool,
    directory: Workdir,
}

impl World {
    /// Starts the processes and publishes the first version.
    pub(crate) fn start(options: &Options, layout: Layout, first: Blueprint) -> Result<Self> {
        let directory = Workdir::new("story")?;
        let runtime = Builder::new_multi_thread().worker_threads(1).enable_all().build()?;
        let repository = Repository::create(&directory)?;
        let mut world = Self {
            sites: BTreeMap::new(),
            hub: runtime.block_on(Hub::start(&options.programs, &directory, options.hubs))?,
            runtime,
            manifests: Manifests { layout, url: repository.url.clone() },
            blueprint: Blueprint { has_sets: false, tenants: BTreeMap::new(), ..first.clone() },
            policy: Policy::patient(),
            project: Project::default(),
            plans_commits: false,
            history: History::new(layout),
            recorder: Recorder::new(),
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
        Ok(world)
    }

    pub(crate) const fn layout(&self) -> Layout {
        self.manifests.layout
    }

    /// Registers a cluster and starts its agent.
    pub(crate) fn add_cluster(&mut self, name: &str) -> Result<()> {
        let object = json!({"apiVersion": "windlass.io/v1alpha1", "kind": "Cluster",
            "metadata": {"name": name, "labels": {"ring": environment(name)}}, "spec": {}});
        self.runtime.block_on(self.hub.post(CLUSTERS, &object))?;
        let join = self.runtime.block_on(self.hub.post(&format!("{CLUSTERS}/{name}/token"), &json!({})))?;
        let cluster = self.runtime.block_on(Kubernetes::start(name, self.recorder.clone()))?;
        let mut command = Command::new(self.programs.path("windlass-agent")?);
        // No variable of the caller may point the agent at a real cluster or a proxy.
        command.env_clear().env("WINDLASS_AGENT_TOKEN", text(&join, "/status/token"));
        command.args(["--hub", &self.hub.address, "--root-pin", text(&join, "/status/rootPin")]);
        command.arg("--kubeconfig").arg(self.directory.write(format!("{name}.kubeconfig"), cluster.kubeconfig())?);
        command.args(["--endpoint", &format!("shop={}", cluster.url())]);
        command.arg("--data").arg(self.directory.join(format!("agent-{name}")));
        let agent = Process::start(&format!("agent-{name}"), self.directory.path(), command)?;
        self.sites.insert(name.to_owned(), Site { agent, cluster });
        Ok(())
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
        self.runtime.block_on(self.hub.apply(object)).map(drop)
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

    fn apply_specs(&self) -> Result<()> {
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
        self.record(Event::Began { request, line: arguments.join(" ") });
        let result = self.runtime.block_on(self.hub.run_cli(arguments))?;
        let code = result.as_ref().and_then(|result| result.status.code());
        let streams = result.map(|result| [result.stdout, result.stderr]).unwrap_or_default();
        let [output, errors] = streams.map(|bytes| String::from_utf8_lossy(&bytes).into_owned());
        self.record(Event::Ended { code, output, errors });
        self.observe()?;
        Ok(code == Some(0))
    }

    /// Runs `windlass rollout VERB ROLLOUT FLAGS`.
    pub(crate) fn decide(&mut self, verb: Verb, rollout: &str, flags: &[&str]) -> Result<bool> {
        if !matches!(verb, Verb::Approve | Verb::Pause) {
            self.switch(Condition::Frozen, false);
        }
        self.run(Request::Decide(verb, rollout.to_owned()), &[&["rollout", &verb.name(), rollout], flags].concat())
    }

    /// Approves a rollout through the API, which takes much less CPU time than the CLI.
    pub(crate) fn approve(&mut self, rollout: &str) -> Result<bool> {
        let line = format!("rollout approve {rollout}    # through the API");
        self.record(Event::Began { request: Request::Decide(Verb::Approve, rollout.to_owned()), line });
        let patch = json!({"metadata": {"annotations": {"windlass.io/decision": "approve"}}});
        let error = self.runtime.block_on(self.hub.patch(&format!("{ROLLOUTS}/{rollout}"), &patch)).err();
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
        for (name, view) in changes(&self.history.rollouts(now), &rollouts, RolloutView::of) {
            self.recorder.record(Event::Rollout(name, view));
        }
        for (name, view) in changes(&self.history.applications(now), &applications, |it| Some(ApplicationView::of(it)))
        {
            self.recorder.record(Event::Application(name, view));
        }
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

    /// Waits for a moment, and reads the API.
    pub(crate) fn tick(&mut self) -> Result<()> {
        sleep(POLL_PAUSE);
        self.observe()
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
    view: impl Fn(&Value) -> Option<T>,
) -> Vec<(String, Option<T>)> {
    let mut views: BTreeMap<&str, Option<T>> = known.keys().map(|name| (*name, None)).collect();
    views.extend(items(list, "/items").iter().map(|object| (text(object, "/metadata/name"), view(object))));
    let changed = views.into_iter().filter(|(name, view)| known.get(name).copied() != view.as_ref());
    changed.map(|(name, view)| (name.to_owned(), view)).collect()
}
