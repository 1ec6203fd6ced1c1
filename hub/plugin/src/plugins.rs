//! Selects the plugin for a source as Argo CD does, and requests the manifests from it.
//!
//! Each plugin has its own limit on simultaneous calls, so a plugin that hangs cannot use up the calls of another.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::{Arc, Mutex, MutexGuard, PoisonError, Weak},
    time::Duration,
};

use futures::{StreamExt as _, stream};
use tokio::{sync::Semaphore, time::Instant};
use windlass_grpc::wire::{self, WireError, Writer};
use windlass_render::{Limits, PluginCall};

use crate::{
    archive::{self, Archive, ArchiveError, Repository, SharedArchive},
    grpc::{self, Call, CallError},
    settings::{Endpoint, PluginSettings},
};

/// The size of the parts in which an archive is sent.
const CHUNK_BYTES: usize = 64 << 10;
/// The time limit for reading a plugin's configuration, which runs no command.
const CHECK_TIMEOUT: Duration = Duration::from_secs(5);
/// The age at which the configuration of a plugin without discovery is read again.
const CHECK_PERIOD: Duration = Duration::from_secs(60);

/// The plugins of one hub. Cheap to clone.
#[derive(Clone, Debug)]
pub struct Plugins(Arc<Inner>);

#[derive(Debug)]
struct Inner {
    settings: PluginSettings,
    limits: Limits,
    calls: Mutex<BTreeMap<String, Arc<Semaphore>>>,
    /// The plugins that have reported that they have no `discover` section, each with the time of the last check.
    without_discovery: Mutex<BTreeMap<String, Instant>>,
    /// The plugins whose output a deployed Application has.
    in_use: Mutex<BTreeSet<String>>,
    /// The plugins that are known to discover sources.
    expected: Mutex<BTreeSet<String>>,
    /// The archives that calls are using, by [`Repository::identity`].
    archives: Mutex<BTreeMap<String, Weak<SharedArchive>>>,
}

/// The result of a successful plugin run.
pub struct PluginOutput {
    /// The name of the plugin.
    pub plugin: String,
    /// The manifests, as JSON or YAML.
    pub documents: Vec<String>,
    /// Whether the plugin has `provideGitCreds`, which the hub does not support.
    pub expects_credentials: bool,
}

impl std::fmt::Debug for PluginOutput {
    fn fmt(&self, formatter: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        formatter.debug_struct("PluginOutput").field("plugin", &self.plugin).finish_non_exhaustive()
    }
}

/// The reason why no plugin rendered a source.
#[derive(Clone, Debug, thiserror::Error)]
pub enum PluginError {
    #[error("the hub has no config management plugin named {name:?}. {advice}")]
    Unknown { name: String, advice: String },
    #[error("the `discover` rule of plugin {0} does not match the source. Check spec.source.path")]
    Unmatched(String),
    #[error(
        "no config management plugin that the project permits discovers the source. Set spec.source.plugin.name, or \
         check the plugin's `discover` rule"
    )]
    Undiscovered,
    #[error("cannot send the repository to a plugin: {0}. List the paths that plugins do not need in plugins.exclude")]
    Archive(#[from] ArchiveError),
    #[error("the discovery of plugin {plugin} failed: {error}")]
    Discovery { plugin: String, error: CallError },
    #[error("plugin {plugin} failed: {error}")]
    Call { plugin: String, error: CallError },
}

/// The response to `CheckPluginConfiguration`.
struct Configuration {
    has_discovery: bool,
    expects_credentials: bool,
}

impl Plugins {
    /// Creates a client. `limits` bound the repository that is sent and the output that is accepted.
    #[must_use]
    pub fn new(settings: PluginSettings, limits: Limits) -> Self {
        Self(Arc::new(Inner {
            settings,
            limits,
            calls: Mutex::default(),
            without_discovery: Mutex::default(),
            in_use: Mutex::default(),
            expected: Mutex::default(),
            archives: Mutex::default(),
        }))
    }

    #[must_use]
    pub fn settings(&self) -> &PluginSettings {
        &self.0.settings
    }

    /// Returns whether the configuration names any place at which a plugin may listen.
    #[must_use]
    pub fn is_configured(&self) -> bool {
        self.0.settings.socket_directory.is_some() || !self.0.settings.addresses.is_empty()
    }

    /// Returns whether a plugin has a socket or an address.
    #[must_use]
    pub fn contains(&self, plugin: &str) -> bool {
        self.0.settings.endpoints().contains_key(plugin)
    }

    /// Records that an Application depends on a plugin. Such a plugin needs no `allow_plaintext`, so that an upgrade stops
    /// no Application.
    pub fn note_in_use(&self, plugin: &str) {
        lock(&self.0.in_use).insert(plugin.to_owned());
    }

    fn check_transport(&self, plugin: &str, endpoint: &Endpoint) -> Result<(), CallError> {
        let is_allowed =
            endpoint.is_local() || self.0.settings.allow_plaintext || lock(&self.0.in_use).contains(plugin);
        if is_allowed { Ok(()) } else { Err(CallError::Plaintext) }
    }

    /// Records that a plugin discovers sources, so that it is [missed](Self::missing) when its socket is gone.
    pub fn note_discovering(&self, plugin: &str) {
        lock(&self.0.expected).insert(plugin.to_owned());
    }

    /// Returns the plugins that discover sources, and whose sidecars have no socket now.
    #[must_use]
    pub fn missing(&self) -> Vec<String> {
        let endpoints = self.0.settings.endpoints();
        lock(&self.0.expected).iter().filter(|plugin| !endpoints.contains_key(*plugin)).cloned().collect()
    }

    /// Returns the plugins that may have a `discover` section, in the order in which they are tried. Never waits for a
    /// plugin.
    #[must_use]
    pub fn discovering(&self) -> Vec<String> {
        let mut found = Vec::new();
        for (plugin, endpoint) in self.0.settings.endpoints() {
            match lock(&self.0.without_discovery).get_mut(&plugin) {
                None => found.push(plugin),
                Some(checked) if checked.elapsed() >= CHECK_PERIOD => {
                    *checked = Instant::now();
                    let plugins = self.clone();
                    tokio::spawn(async move { plugins.check(&plugin, &endpoint).await.is_ok() });
                }
                Some(_) => {}
            }
        }
        found
    }

    /// Renders a source with the plugin that it names, or else with the first of `candidates` that discovers it. Returns
    /// `None` if the source does not require a plugin and none discovers it.
    ///
    /// # Errors
    /// Returns [`PluginError`] if a required plugin is not found, or if a plugin fails.
    pub async fn render(
        &self,
        call: &PluginCall,
        repository: &Repository,
        candidates: &[String],
    ) -> Result<Option<PluginOutput>, PluginError> {
        let (endpoints, is_named) = (self.0.settings.endpoints(), !call.name.is_empty());
        for plugin in if is_named { std::slice::from_ref(&call.name) } else { candidates } {
            let endpoint = endpoints.get(plugin).ok_or_else(|| unknown_plugin(plugin, &endpoints))?;
            let failed = |error| PluginError::Call { plugin: plugin.clone(), error };
            let undecided =
                |error| if is_named { failed(error) } else { PluginError::Discovery { plugin: plugin.clone(), error } };
            let Configuration { has_discovery, expects_credentials } =
                self.check(plugin, endpoint).await.map_err(undecided)?;
            if !has_discovery && !is_named {
                continue;
            }
            let _permit = self.calls_of(plugin).acquire_owned().await;
            let (_shared, archive) = self.pack(repository).await?;
            if has_discovery {
                let response = self.send("MatchRepository", endpoint, call, &archive).await.map_err(undecided)?;
                if !flag(&response, 1).map_err(|error| undecided(error.into()))? {
                    continue;
                }
            }
            let response = self.send("GenerateManifest", endpoint, call, &archive).await.map_err(failed)?;
            let documents = texts(&response, 1).map_err(|error| failed(error.into()))?;
            return Ok(Some(PluginOutput { plugin: plugin.clone(), documents, expects_credentials }));
        }
        match (is_named, call.is_required) {
            (true, _) => Err(PluginError::Unmatched(call.name.clone())),
            (false, true) => Err(PluginError::Undiscovered),
            (false, false) => Ok(None),
        }
    }

    fn calls_of(&self, plugin: &str) -> Arc<Semaphore> {
        let new = || Arc::new(Semaphore::new(self.0.settings.concurrency));
        Arc::clone(lock(&self.0.calls).entry(plugin.to_owned()).or_insert_with(new))
    }

    async fn check(&self, plugin: &str, endpoint: &Endpoint) -> Result<Configuration, CallError> {
        // Every other call follows this one.
        self.check_transport(plugin, endpoint)?;
        // These calls have their own limit, so that they do not wait for running commands.
        let _permit = self.calls_of(&format!("{plugin}/configuration")).acquire_owned().await;
        let call = Call { method: "CheckPluginConfiguration", timeout: CHECK_TIMEOUT, response_bytes_max: CHUNK_BYTES };
        let response = call.send(endpoint, grpc::empty_request()).await?;
        let (has_discovery, expects_credentials) = (flag(&response, 1)?, flag(&response, 2)?);
        if has_discovery {
            lock(&self.0.without_discovery).remove(plugin);
            self.note_discovering(plugin);
        } else {
            lock(&self.0.expected).remove(plugin);
            lock(&self.0.without_discovery).insert(plugin.to_owned(), Instant::now());
        }
        Ok(Configuration { has_discovery, expects_credentials })
    }

    /// Returns the archive of a repository. Other calls reuse it until the first value is dropped.
    async fn pack(&self, repository: &Repository) -> Result<(Arc<SharedArchive>, Archive), ArchiveError> {
        let shared = {
            let mut archives = lock(&self.0.archives);
            archives.retain(|_, archive| archive.strong_count() > 0);
            let shared: Arc<SharedArchive> =
                archives.get(&repository.identity).and_then(Weak::upgrade).unwrap_or_default();
            archives.insert(repository.identity.clone(), Arc::downgrade(&shared));
            shared
        };
        let (inner, tree) = (Arc::clone(&self.0), Arc::clone(&repository.tree));
        let packing = tokio::task::spawn_blocking(move || {
            let packed = shared.get_or_init(|| archive::pack(&*tree, &inner.settings.exclude, &inner.limits)).clone();
            packed.map(|archive| (shared, archive))
        });
        packing.await.map_err(|error| ArchiveError::Write(error.to_string()))?
    }

    async fn send(
        &self,
        method: &'static str,
        endpoint: &Endpoint,
        call: &PluginCall,
        archive: &Archive,
    ) -> Result<Vec<u8>, CallError> {
        let messages = request_messages(call, archive);
        let timeout = Duration::from_secs(self.0.settings.timeout_seconds);
        Call { method, timeout, response_bytes_max: self.0.limits.bundle_bytes }.send(endpoint, messages).await
    }
}

/// Returns the error for a plugin without an endpoint, with the most likely fix.
fn unknown_plugin(name: &str, endpoints: &BTreeMap<String, Endpoint>) -> PluginError {
    let prefix = format!("{name}-");
    let advice = match endpoints.keys().find(|known| known.starts_with(&prefix)) {
        Some(known) => format!("Did you mean {known:?}? The name includes the plugin's version"),
        None if name.contains("ksops") => {
            "ksops needs no plugin: remove spec.source.plugin (how-to/use-sops.md)".into()
        }
        None => "Add its sidecar to every hub, and write the name as NAME-VERSION if the plugin has a version".into(),
    };
    PluginError::Unknown { name: name.to_owned(), advice }
}

/// Returns the `AppStreamRequest` messages of a call: its metadata, and then the archive in chunks.
fn request_messages(call: &PluginCall, archive: &Archive) -> stream::BoxStream<'static, Vec<u8>> {
    let directory = if call.directory.is_empty() { "." } else { call.directory.as_str() };
    let mut metadata = Writer::default();
    metadata.text(1, directory.rsplit('/').next().unwrap_or_default()).text(2, directory).text(3, &archive.checksum);
    metadata.varint(4, u64::try_from(archive.content.len()).unwrap_or(u64::MAX));
    for (name, value) in &call.variables {
        metadata.message(5, Writer::default().text(1, name).text(2, value));
    }
    let first = Writer::default().message(1, &metadata).as_bytes().to_vec();
    let mut rest = archive.content.clone();
    let chunks = std::iter::from_fn(move || {
        let chunk = Some(rest.split_to(rest.len().min(CHUNK_BYTES))).filter(|chunk| !chunk.is_empty())?;
        Some(Writer::default().message(2, Writer::default().bytes(1, &chunk)).as_bytes().to_vec())
    });
    stream::iter(std::iter::once(first).chain(chunks)).boxed()
}

fn flag(message: &[u8], number: u32) -> Result<bool, WireError> {
    let mut is_set = false;
    for field in wire::fields(message) {
        let (found, value) = field?;
        if found == number {
            is_set = value.varint()? != 0;
        }
    }
    Ok(is_set)
}

fn texts(message: &[u8], number: u32) -> Result<Vec<String>, WireError> {
    let mut texts = Vec::new();
    for field in wire::fields(message) {
        let (found, value) = field?;
        // An empty string has no manifest, and takes far more memory than bytes in the response.
        if found == number && !value.bytes()?.is_empty() {
            texts.push(value.text()?.to_owned());
        }
    }
    Ok(texts)
}

fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}

#[cfg(test)]
mod tests {
    use super::*;

    /// These checks send nothing.
    #[test]
    fn a_plugin_on_another_host_needs_consent_unless_it_is_in_use() {
        let plugins = |allow_plaintext| {
            Plugins::new(PluginSettings { allow_plaintext, ..PluginSettings::default() }, Limits::default())
        };
        let allows = |plugins: &Plugins, plugin: &str, address: &str| {
            plugins.check_transport(plugin, &Endpoint::Tcp(address.to_owned())).is_ok()
        };
        let strict = plugins(false);
        for (address, is_local) in [
            ("localhost:1", true),
            ("127.0.0.2:1", true),
            ("[::1]:1", true),
            ("192.0.2.1:1", false),
            ("localhost.test:1", false),
        ] {
            assert_eq!(allows(&strict, "cue", address), is_local, "{address}");
            assert!(allows(&plugins(true), "cue", address), "{address}");
        }
        strict.note_in_use("cue");
        assert!(allows(&strict, "cue", "cue.test:1") && !allows(&strict, "vault", "vault.test:1"));
    }
}
