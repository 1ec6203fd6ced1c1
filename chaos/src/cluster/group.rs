//! A cluster of real hub processes on loopback, which tests can join, kill, pause and restart.
//!
//! Hub indices start at 0; messages and file names use the index plus one. Dropping the value kills all processes. Data
//! and logs are in a work directory, which `WINDLASS_KEEP=1` preserves.

use std::{
    ffi::OsString,
    net::{Ipv4Addr, SocketAddr},
    path::{Path, PathBuf},
    process::{Command, Stdio},
    time::Duration,
};

use anyhow::{Context as _, Result, ensure};
use reqwest::Method;
use serde_json::Value;

use super::{
    api::{Api, ApiResponse, HubAccess},
    links::Links,
};
use crate::host::{Process, Programs, START_DEADLINE, Signal, WAIT_DEADLINE, Workdir, free_port, wait_until};

/// The hubs' `RUST_LOG` filter: detailed enough to diagnose a failure, yet small enough for a thousand rounds.
const LOG_FILTER: &str = "warn,windlass=info";

/// The section of a hub's configuration file that makes it poll Git every second.
pub const FAST_GIT_POLLING: &str = "[git]\npoll_seconds = 1\njitter_seconds = 0\n";

#[derive(Clone, Debug)]
pub struct GroupOptions {
    /// The location of the hub binary to run.
    pub programs: Programs,
    pub size: usize,
    /// The random seed that determines which datagrams the proxies drop, delay and duplicate.
    pub seed: u64,
    /// Whether the hubs connect to each other directly or through proxies.
    pub network: Network,
    /// Additional environment variables for every hub.
    pub environment: Vec<(String, OsString)>,
}

impl GroupOptions {
    /// Returns the options for `size` hubs that connect to each other directly.
    #[must_use]
    pub const fn direct(programs: Programs, size: usize) -> Self {
        Self { programs, size, seed: 1, network: Network::Direct, environment: Vec::new() }
    }
}

/// The way in which the hubs connect to each other.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Network {
    /// The hubs connect directly on loopback.
    Direct,
    /// Each hub is behind a [`Links`] proxy that can inject network faults.
    Proxied,
    /// The hubs connect directly, and advertise this address of a relay to agents.
    AgentsThrough(SocketAddr),
}

/// A Raft cluster of hub processes.
#[derive(Debug)]
pub struct Group {
    hubs: Vec<Hub>,
    links: Option<Links>,
    access: HubAccess,
    api: Api,
    options: GroupOptions,
    program: PathBuf,
    dir: Workdir,
}

/// The configuration of one hub, and its process once started.
#[derive(Debug)]
struct Hub {
    config: PathBuf,
    program: PathBuf,
    process: Option<Process>,
    agents: SocketAddr,
    /// Additional environment variables for this hub only.
    environment: Vec<(String, OsString)>,
}

/// The addresses on which a hub will listen.
struct HubAddresses {
    api: SocketAddr,
    peers: SocketAddr,
}

impl Group {
    /// Initializes the first hub and joins the others one at a time. Returns once all hubs are voters.
    ///
    /// # Errors
    /// Fails if a hub does not start or join. If the hub exited, the error includes the end of its log.
    pub async fn start(options: GroupOptions) -> Result<Self> {
        Self::start_with(options, |config| Ok(config + FAST_GIT_POLLING)).await
    }

    /// Starts the hubs like [`Self::start`], but with the default Git polling. `edit` changes each configuration file.
    pub async fn start_with(options: GroupOptions, edit: impl Fn(String) -> Result<String>) -> Result<Self> {
        ensure!((1..=7).contains(&options.size), "a hub cluster must have 1 to 7 hubs");
        let program = options.programs.path("windlass-hub")?;
        let dir = Workdir::new("cluster")?;
        let address = || Ok::<_, anyhow::Error>(SocketAddr::from((Ipv4Addr::LOCALHOST, free_port()?)));
        let places: Vec<HubAddresses> = (0..options.size)
            .map(|_| Ok(HubAddresses { api: address()?, peers: address()? }))
            .collect::<Result<_>>()?;
        let links = match options.network {
            Network::Direct | Network::AgentsThrough(_) => None,
            Network::Proxied => {
                let ports: Vec<u16> = places.iter().map(|place| place.peers.port()).collect();
                Some(Links::start(&ports, options.seed).await?)
            }
        };
        let mut hubs = Vec::new();
        for (number, place) in places.iter().enumerate() {
            let front = links.as_ref().and_then(|links| links.front(number)).unwrap_or(place.peers);
            let advertised = if let Network::AgentsThrough(relay) = options.network { relay } else { place.api };
            let text = edit(configuration(&dir, number, place, front, advertised))?;
            let config = dir.write(format!("hub-{}.toml", number + 1), text)?;
            hubs.push(Hub {
                config,
                program: program.clone(),
                process: None,
                agents: place.api,
                environment: Vec::new(),
            });
        }
        let first = hubs.first().context("the hub cluster has no hubs")?;
        run(&program, "init", &first.config)?;
        let kubeconfig = std::fs::read_to_string(data(&dir, 0).join("admin.kubeconfig"))
            .context("failed to read admin.kubeconfig")?;
        let access = HubAccess::new(&kubeconfig, places.iter().map(|place| place.api.to_string()).collect())?;
        let api = access.connect()?;
        let mut group = Self { hubs, links, access, api, options, program, dir };
        group.serve(0, &[])?;
        group.ready(0).await?;
        for number in 1..group.size() {
            group.join(number, 0).await?;
        }
        Ok(group)
    }

    #[must_use]
    pub fn size(&self) -> usize {
        self.hubs.len()
    }

    /// Returns the API addresses and credentials, for clients that need their own connections.
    #[must_use]
    pub const fn access(&self) -> &HubAccess {
        &self.access
    }

    #[must_use]
    pub const fn api(&self) -> &Api {
        &self.api
    }

    /// Returns the proxies between the hubs, or an error if the hubs connect directly.
    pub fn links(&self) -> Result<&Links> {
        self.links.as_ref().context("the hub cluster was started without proxies, so network faults cannot be injected")
    }

    /// Returns the work directory, which is deleted when this value is dropped.
    #[must_use]
    pub fn folder(&self) -> &Path {
        self.dir.path()
    }

    #[must_use]
    pub const fn programs(&self) -> &Programs {
        &self.options.programs
    }

    /// Returns the data directory of a hub.
    #[must_use]
    pub fn data(&self, hub: usize) -> PathBuf {
        data(&self.dir, hub)
    }

    /// Returns the path of a hub's configuration file.
    ///
    /// # Errors
    /// Fails if the hub does not exist.
    pub fn config(&self, hub: usize) -> Result<&Path> {
        Ok(&self.hubs.get(hub).with_context(|| format!("there is no hub {}", hub + 1))?.config)
    }

    /// Returns the addresses on which the hubs accept agents.
    #[must_use]
    pub fn agents(&self) -> Vec<String> {
        self.hubs.iter().map(|hub| hub.agents.to_string()).collect()
    }

    /// Sets additional environment variables for one hub, effective from its next start.
    ///
    /// # Errors
    /// Fails if the hub does not exist.
    pub fn set_environment(&mut self, hub: usize, environment: Vec<(String, OsString)>) -> Result<()> {
        self.hub(hub)?.environment = environment;
        Ok(())
    }

    /// Sets the binary that one hub runs, effective from its next start.
    ///
    /// # Errors
    /// Fails if the hub does not exist.
    pub fn set_program(&mut self, hub: usize, program: PathBuf) -> Result<()> {
        self.hub(hub)?.program = program;
        Ok(())
    }

    /// Kills a hub with SIGKILL.
    pub fn kill(&mut self, hub: usize) -> Result<()> {
        match self.hub(hub)?.process.as_mut() {
            Some(process) => process.kill(),
            None => Ok(()),
        }
    }

    /// Returns the process ID of a running hub.
    pub fn pid(&mut self, hub: usize) -> Result<u32> {
        self.process(hub)?.pid().with_context(|| format!("hub {} is not running", hub + 1))
    }

    /// Returns the processes of the hubs that were started.
    pub fn processes(&self) -> impl Iterator<Item = &Process> {
        self.hubs.iter().filter_map(|hub| hub.process.as_ref())
    }

    /// Sends a signal to a running hub.
    pub fn signal(&mut self, hub: usize, signal: Signal) -> Result<()> {
        self.process(hub)?.signal(signal)
    }

    /// Sends SIGTERM to a hub and waits for it to exit.
    ///
    /// # Errors
    /// Fails if the hub exits with an error or does not exit in time.
    pub async fn terminate(&mut self, hub: usize) -> Result<()> {
        let status = self.process(hub)?.terminate().await?;
        ensure!(status.success(), "hub {} exited with {status}:\n{}", hub + 1, self.process(hub)?.tail());
        Ok(())
    }

    /// Restarts a hub with its existing data, killing it first if it is running.
    ///
    /// # Errors
    /// Fails if the binary cannot be started.
    pub fn restart(&mut self, hub: usize) -> Result<()> {
        self.kill(hub)?;
        self.serve(hub, &[])
    }

    /// Returns whether a hub's process is running.
    ///
    /// # Errors
    /// Fails if the process status cannot be read.
    pub fn is_running(&mut self, hub: usize) -> Result<bool> {
        match self.hub(hub)?.process.as_mut() {
            Some(process) => process.is_running(),
            None => Ok(false),
        }
    }

    /// Returns a hub's log output since its last start.
    pub fn log(&mut self, hub: usize) -> Result<String> {
        self.process(hub)?.log()
    }

    /// Waits until a hub is serving requests and knows the leader.
    ///
    /// # Errors
    /// Fails on timeout, or immediately if the hub exits.
    pub async fn ready(&mut self, hub: usize) -> Result<()> {
        let api = self.api.clone();
        let process = self.process(hub)?;
        let answered = wait_until(START_DEADLINE, format!("hub {} to become ready", hub + 1), async || {
            if !process.is_running()? {
                return Ok(Some(false));
            }
            api.ready(hub).await?;
            Ok(Some(true))
        });
        let alive = answered.await?;
        ensure!(alive, "hub {} exited:\n{}", hub + 1, self.process(hub)?.tail());
        Ok(())
    }

    /// Waits until all hubs are serving requests and know the leader.
    ///
    /// # Errors
    /// Fails on timeout, or if a hub exits.
    pub async fn all_ready(&mut self) -> Result<()> {
        for hub in 0..self.size() {
            self.ready(hub).await?;
        }
        Ok(())
    }

    /// Sends a request to each hub in turn until one accepts it. The request must be safe to repeat; `AlreadyExists` is
    /// treated as success.
    ///
    /// # Errors
    /// Fails if no hub accepts the request in time.
    pub async fn request_until_accepted(&self, method: Method, path: &str, body: Option<&Value>) -> Result<Value> {
        let mut hub = 0;
        wait_until(WAIT_DEADLINE, format!("{method} {path}"), async || {
            hub = (hub + 1) % self.size();
            match self.api.send(hub, method.clone(), path, body).await {
                ApiResponse::Refused { reason, .. } if reason == "AlreadyExists" => Ok(Some(Value::Null)),
                answer => answer.ok().map(Some),
            }
        })
        .await
    }

    /// Returns the index of the leader. If several hubs claim to lead, the one with the highest Raft term wins.
    pub async fn leader(&self) -> Option<usize> {
        self.leader_and_term().await.map(|(leader, _)| leader)
    }

    /// Returns the leader's index and its Raft term.
    pub async fn leader_and_term(&self) -> Option<(usize, u64)> {
        let asked = (0..self.size()).map(|hub| async move { (hub, self.api.status(hub).await.ok()) });
        let answers = futures::future::join_all(asked).await;
        let leading = answers.into_iter().filter_map(|(hub, status)| {
            let status = status.filter(|status| status.get("role").and_then(Value::as_str) == Some("Leader"))?;
            Some((hub, status.get("term").and_then(Value::as_u64)?))
        });
        leading.max_by_key(|(_, term)| *term)
    }

    /// Waits until a hub other than `other` is the leader, and returns its index.
    ///
    /// # Errors
    /// Fails on timeout.
    pub async fn leader_other_than(&self, other: Option<usize>, deadline: Duration) -> Result<usize> {
        wait_until(deadline, "a leader", async || {
            let leader = self.leader().await.context("no hub is the leader")?;
            ensure!(Some(leader) != other, "hub {} is still the leader", leader + 1);
            Ok(Some(leader))
        })
        .await
    }

    /// Joins hub `number` to the cluster through hub `member` and waits until it is a voter. Its data directory must be
    /// empty.
    pub async fn join(&mut self, number: usize, member: usize) -> Result<()> {
        let config = self.hub(member)?.config.clone();
        let token = run(&self.program, "token", &config)?;
        let token = token.split_whitespace().last().context("windlass-hub token printed nothing")?.to_owned();
        let address = match &self.links {
            Some(links) => links.front(member).context("the hub has no proxy")?.to_string(),
            None => self.peer_address(member)?,
        };
        self.serve(number, &["--join", &address, "--token", &token])?;
        self.ready(number).await?;
        let api = self.api.clone();
        wait_until(START_DEADLINE, format!("hub {} to become a voter", number + 1), async || {
            let status = api.status(number).await?;
            let node = status.get("node").and_then(Value::as_u64);
            let voters =
                status.get("voters").and_then(Value::as_array).context("the hub status has no `voters` field")?;
            let votes = voters.iter().any(|voter| voter.get("node").and_then(Value::as_u64) == node);
            ensure!(votes && node.is_some(), "the hub is not among the voters: {status}");
            Ok(Some(()))
        })
        .await
    }

    /// Simulates replacing a permanently lost hub: removes it from the cluster, deletes its data and joins it again
    /// through hub `member`.
    ///
    /// # Errors
    /// Fails if the removal or the join is rejected.
    pub async fn replace(&mut self, hub: usize, member: usize) -> Result<()> {
        let node = self
            .api
            .status(hub)
            .await?
            .get("node")
            .and_then(Value::as_u64)
            .context("the hub status has no `node` field")?;
        self.kill(hub)?;
        self.request_until_accepted(Method::POST, &format!("/apis/windlass.io/v1alpha1/hubs/{node}/remove"), None)
            .await?;
        std::fs::remove_dir_all(self.data(hub)).context("failed to delete the hub's data directory")?;
        self.join(hub, member).await
    }

    fn peer_address(&self, hub: usize) -> Result<String> {
        let config = self.hubs.get(hub).context("no such hub")?;
        let text = std::fs::read_to_string(&config.config).context("failed to read the hub configuration")?;
        let line = text.lines().find_map(|line| line.strip_prefix("listen_peers = "));
        Ok(line.context("the hub configuration has no `listen_peers` key")?.trim_matches('"').to_owned())
    }

    fn serve(&mut self, hub: usize, arguments: &[&str]) -> Result<()> {
        let folder = self.dir.path().to_owned();
        let shared = self.options.environment.clone();
        let entry = self.hub(hub)?;
        let mut command = Command::new(&entry.program);
        command.args(["serve", "--config"]).arg(&entry.config).args(arguments).env("RUST_LOG", LOG_FILTER);
        command.envs(shared).envs(entry.environment.iter().cloned());
        let process = Process::start(&format!("hub-{}", hub + 1), &folder, command)?;
        let pid = process.pid();
        entry.process = Some(process);
        if let (Some(links), Some(pid)) = (&self.links, pid) {
            links.started(hub, pid);
        }
        Ok(())
    }

    fn hub(&mut self, hub: usize) -> Result<&mut Hub> {
        self.hubs.get_mut(hub).with_context(|| format!("there is no hub {}", hub + 1))
    }

    fn process(&mut self, hub: usize) -> Result<&mut Process> {
        self.hub(hub)?.process.as_mut().with_context(|| format!("hub {} was never started", hub + 1))
    }
}

fn data(dir: &Workdir, hub: usize) -> PathBuf {
    dir.join(format!("data-{}", hub + 1))
}

/// Returns the TOML configuration of one hub. `front` is the address that it advertises to its peers, and
/// `advertised` the one for agents.
fn configuration(dir: &Workdir, hub: usize, place: &HubAddresses, front: SocketAddr, advertised: SocketAddr) -> String {
    let (data, key) = (data(dir, hub), dir.join("operator.key"));
    let HubAddresses { api, peers } = place;
    format!(
        "data = {data:?}\noperator_key_file = {key:?}\n\
         listen_agents = \"{api}\"\nlisten_api = \"{api}\"\nadvertise = [\"{advertised}\"]\n\
         listen_peers = \"{peers}\"\nadvertise_peers = \"{front}\"\n"
    )
}

/// Runs a `windlass-hub` subcommand to completion and returns its standard output.
fn run(program: &Path, verb: &str, config: &Path) -> Result<String> {
    let mut command = Command::new(program);
    command.args([verb, "--config"]).arg(config).stdin(Stdio::null());
    let output = command.output().context("failed to run windlass-hub")?;
    ensure!(output.status.success(), "`windlass-hub {verb}` failed: {}", String::from_utf8_lossy(&output.stderr));
    Ok(String::from_utf8_lossy(&output.stdout).into_owned())
}
