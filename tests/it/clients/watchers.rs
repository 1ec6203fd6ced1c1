//! Clients that watch the hub: client-go and Python subprocesses, and kube-rs in the test process.

use std::{
    collections::BTreeSet,
    env,
    path::{Path, PathBuf},
    process::Stdio,
    sync::{Arc, Mutex},
    time::Duration,
};

use anyhow::{Context as _, Result, ensure};
use futures::{StreamExt as _, TryStreamExt as _};
use k8s_openapi::api::core::v1::ConfigMap;
use kube::{
    Api, Client, ResourceExt as _,
    api::{DeleteParams, PostParams},
};
use kube_runtime::{
    Controller, WatchStreamExt as _,
    controller::Action,
    finalizer::{Event, finalizer},
    reflector::{self, Store as Cache},
    watcher,
};
use serde_json::{Value, json};
use tokio::{
    io::{AsyncBufReadExt as _, AsyncWriteExt as _, BufReader},
    process::{Child, ChildStdin, Command},
    sync::mpsc,
    task::JoinHandle,
    time::timeout,
};
use windlass_tests::{START_DEADLINE, WAIT_DEADLINE, built, skip, wait_until, workspace_root};

use super::{COUNTER, SharedState, Store, lock};

const FINALIZER: &str = "tests.windlass.io/cleanup";
const FINALIZED: usize = 5;

/// The watch events that a client received, in order, as (resource, name, counter).
#[derive(Clone, Debug, Default)]
pub(crate) struct Log {
    pub(crate) name: String,
    pub(crate) seen: Vec<(String, String, String)>,
}

/// A client subprocess that prints its watch events. Dropping it kills the process.
pub(crate) struct ClientProcess {
    log: Log,
    resources: &'static [&'static str],
    lines: mpsc::Receiver<Value>,
    stdin: ChildStdin,
    _child: Child,
}

impl ClientProcess {
    /// Starts a subprocess that runs client-go informers.
    pub(crate) fn informers(kubeconfig: &Path, namespace: &str) -> Result<Self> {
        let mut command = Command::new(clients()?.join("bin/informers"));
        command.arg("-kubeconfig").arg(kubeconfig).args(["-namespace", namespace]);
        Self::start("client-go", &["configmaps", "applications"], command)
    }

    /// Starts a subprocess that runs the Kubernetes Python client. Returns `None` if Python is not installed.
    pub(crate) fn python(kubeconfig: &Path, namespace: &str) -> Result<Option<Self>> {
        let Some(python) = python("python3")? else { return Ok(None) };
        let mut command = Command::new(python);
        command.arg(workspace_root().join("tests/tools/clients/follow.py")).arg(kubeconfig).arg(namespace);
        Self::start("Python", &["configmaps"], command).map(Some)
    }

    fn start(name: &str, resources: &'static [&'static str], mut command: Command) -> Result<Self> {
        command.stdin(Stdio::piped()).stdout(Stdio::piped()).kill_on_drop(true);
        let mut child = command.spawn().with_context(|| format!("start the follower on {name}"))?;
        let stdin = child.stdin.take().context("an input")?;
        let output = child.stdout.take().context("an output")?;
        let (sender, lines) = mpsc::channel(100_000);
        tokio::spawn(async move {
            let mut output = BufReader::new(output).lines();
            while let Ok(Some(line)) = output.next_line().await {
                let line = serde_json::from_str(&line).unwrap_or(Value::String(line));
                if sender.send(line).await.is_err() {
                    return;
                }
            }
        });
        let log = Log { name: name.to_owned(), seen: Vec::new() };
        Ok(Self { log, resources, lines, stdin, _child: child })
    }

    /// Waits until the client has finished its initial list.
    pub(crate) async fn synced(&mut self) -> Result<()> {
        self.until("synced", START_DEADLINE).await.map(drop)
    }

    /// Waits until the client's caches equal `store`.
    pub(crate) async fn equals(&mut self, store: &Store) -> Result<()> {
        let deadline = tokio::time::Instant::now() + WAIT_DEADLINE;
        loop {
            self.stdin.write_all(b"dump\n").await.context("request a cache dump")?;
            let mut same = true;
            let mut last = Value::Null;
            for resource in self.resources {
                last = self.until("cache", WAIT_DEADLINE).await?;
                ensure!(last.get("resource") == Some(&json!(resource)), "{}: {last}", self.log.name);
                let cache = last.get("cache").cloned().unwrap_or_else(|| json!({}));
                same &= Some(cache) == store.get(*resource).map(|objects| json!(objects));
            }
            if same {
                return Ok(());
            }
            let name = &self.log.name;
            ensure!(tokio::time::Instant::now() < deadline, "{name}: the cache is {last}, the store {store:?}");
            // The client does not signal cache updates, so poll.
            tokio::time::sleep(Duration::from_millis(100)).await;
        }
    }

    pub(crate) fn log(&self) -> Log {
        self.log.clone()
    }

    /// Returns the next output line of type `event`. Watch events before it are appended to the log.
    async fn until(&mut self, event: &str, within: Duration) -> Result<Value> {
        let name = self.log.name.clone();
        let next = async {
            loop {
                let line = self.lines.recv().await.with_context(|| format!("the {name} client exited"))?;
                if line.get("event").and_then(Value::as_str) == Some(event) {
                    return Ok::<_, anyhow::Error>(line);
                }
                let text = |field: &str| line.get(field).and_then(Value::as_str).unwrap_or_default().to_owned();
                self.log.seen.push((text("resource"), text("name"), text("counter")));
            }
        };
        timeout(within, next)
            .await
            .with_context(|| format!("timed out waiting for output of the {} client", self.log.name))?
    }
}

/// A kube-rs reflector in the test process. Dropping it stops its task.
pub(crate) struct Follower {
    cache: Cache<ConfigMap>,
    seen: SharedState<Log>,
    task: JoinHandle<()>,
}

impl Follower {
    pub(crate) fn reflector(client: &Client, namespace: &str) -> Self {
        let (cache, writer) = reflector::store();
        let log = Log { name: "kube-rs".to_owned(), seen: Vec::new() };
        let seen: SharedState<Log> = Arc::new(Mutex::new(log));
        let maps: Api<ConfigMap> = Api::namespaced(client.clone(), namespace);
        let stream = watcher(maps, watcher::Config::default().streaming_lists());
        let events = reflector::reflector(writer, stream).default_backoff().touched_objects();
        let shared = Arc::clone(&seen);
        let task = tokio::spawn(async move {
            let mut events = std::pin::pin!(events);
            while let Some(event) = events.next().await {
                // The watcher recovers from connection errors automatically.
                let Ok(object) = event else { continue };
                let counter = object.annotations().get(COUNTER).cloned().unwrap_or_default();
                lock(&shared).seen.push(("configmaps".to_owned(), object.name_any(), counter));
            }
        });
        Self { cache, seen, task }
    }

    pub(crate) async fn equals(&mut self, store: &Store) -> Result<()> {
        wait_until(WAIT_DEADLINE, "the reflector's cache to equal the hub's objects", async || {
            let cache = self.cache.state();
            let counter = |map: &ConfigMap| map.annotations().get(COUNTER).cloned().unwrap_or_default();
            let cache = cache.iter().map(|map| (map.name_any(), counter(map))).collect();
            Ok((store.get("configmaps") == Some(&cache)).then_some(()))
        })
        .await
    }

    pub(crate) fn log(&self) -> Log {
        lock(&self.seen).clone()
    }
}

impl Drop for Follower {
    fn drop(&mut self) {
        self.task.abort();
    }
}

/// A kube-rs controller that adds a finalizer to ConfigMaps and records their cleanup. Dropping it stops its task.
pub(crate) struct FinalizerController {
    cleaned: SharedState<BTreeSet<String>>,
    task: JoinHandle<()>,
}

impl FinalizerController {
    pub(crate) fn start(client: &Client, namespace: &str) -> Self {
        let cleaned: SharedState<BTreeSet<String>> = SharedState::default();
        let maps: Api<ConfigMap> = Api::namespaced(client.clone(), namespace);
        let config = watcher::Config::default().labels("tests.windlass.io/finalized=true");
        let context = Arc::new((maps.clone(), Arc::clone(&cleaned)));
        let reconcile = async |map: Arc<ConfigMap>, context: Arc<(Api<ConfigMap>, SharedState<BTreeSet<String>>)>| {
            finalizer(&context.0, FINALIZER, map, async |event| {
                if let Event::Cleanup(map) = event {
                    lock(&context.1).insert(map.name_any());
                }
                Ok::<_, !>(Action::await_change())
            })
            .await
        };
        let retry = |_: Arc<ConfigMap>, _: &_, _: Arc<_>| Action::requeue(Duration::from_millis(200));
        let run = Controller::new(maps, config).run(reconcile, retry, context);
        let task = tokio::spawn(async move {
            // Errors are retried by the controller.
            let _ = run.map(Ok::<_, !>).try_for_each(async |_| Ok(())).await;
        });
        Self { cleaned, task }
    }

    /// Creates ConfigMaps, waits for their finalizers, deletes them, and checks that each is cleaned up and removed.
    pub(crate) async fn removed(&self, client: &Client, namespace: &str) -> Result<()> {
        let maps: Api<ConfigMap> = Api::namespaced(client.clone(), namespace);
        let names: BTreeSet<String> = (0..FINALIZED).map(|number| format!("finalized-{number}")).collect();
        for name in &names {
            let labels = json!({"tests.windlass.io/finalized": "true"});
            let map = json!({"metadata": {"name": name, "labels": labels}});
            maps.create(&PostParams::default(), &serde_json::from_value(map)?).await?;
        }
        for name in &names {
            wait_until(WAIT_DEADLINE, "the finalizer", async || {
                Ok((!maps.get(name).await?.finalizers().is_empty()).then_some(()))
            })
            .await?;
            maps.delete(name, &DeleteParams::default()).await?;
        }
        for name in &names {
            let gone = async || Ok(maps.get_opt(name).await?.is_none().then_some(()));
            wait_until(WAIT_DEADLINE, "the deletion of a finalized object", gone).await?;
        }
        ensure!(*lock(&self.cleaned) == names, "cleaned up: {:?}", lock(&self.cleaned));
        Ok(())
    }
}

impl Drop for FinalizerController {
    fn drop(&mut self) {
        self.task.abort();
    }
}

/// Returns the directory of the client binaries, and runs `tests/tools/clients/build` unless `WINDLASS_CLIENTS` is set.
pub(crate) fn clients() -> Result<PathBuf> {
    if let Some(made) = env::var_os("WINDLASS_CLIENTS") {
        return Ok(made.into());
    }
    built("clients", "")
}

/// Returns the path of an executable in the Python virtual environment, or `None` if it is not installed.
pub(crate) fn python(program: &str) -> Result<Option<PathBuf>> {
    let found = clients()?.join("python/bin").join(program);
    if found.exists() {
        return Ok(Some(found));
    }
    skip::without_peer(&format!("{program} of the Python clients is not installed: it needs python3 with venv"));
    Ok(None)
}
