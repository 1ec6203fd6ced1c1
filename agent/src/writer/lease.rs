//! Reads and writes the Lease that elects the active agent. [`Writer`](windlass_engine::writer::Writer) determines its
//! content.
//!
//! The Lease's name derives from the trust domain and the Cluster's name, so agents of other Clusters or hubs can share
//! the API server. Every update is conditional on the `resourceVersion` that was read.

mod object;

use std::{fs, os::unix::fs::MetadataExt as _, path::Path, sync::Arc, time::Duration};

use ring::rand::{SecureRandom as _, SystemRandom};
use serde_json::{Value, json};
use tokio::time::{sleep, timeout};
use windlass_engine::writer::{Position, Role, WriteBlock, lease::LeaseRecord};
use windlass_formats::backoff::Backoff;
use windlass_model::{
    ids::Digest,
    status::{LEASE_WARNING, WRITES_BLOCKED},
};

use super::{LeaseNotice, SharedWriter, describe};
use crate::{
    clock,
    cluster::{ClusterError, ClusterPort, Freshness, ResourceType, Target, Write, WriteOptions},
};

/// The interval at which the holder renews the Lease. Each renewal is a write to etcd, and most of an idle agent's work.
/// If one fails, five retries still fit into the lifetime of the write permit.
const RENEW_INTERVAL: Duration = Duration::from_secs(4);
/// The interval at which a standby reads the Lease, and at which a failed attempt is retried.
const POLL_INTERVAL: Duration = Duration::from_secs(1);
/// The delay before the Lease is read again after a write conflict.
const CONFLICT_PAUSE: Duration = Duration::from_millis(100);
/// The maximum backoff when access to the Lease is denied. Each attempt adds a denial to the cluster's audit log.
const DENIED_INTERVAL: Duration = Duration::from_secs(30);
/// The timeout for one attempt to acquire or renew the Lease. After a slower response, the write permit would already
/// have expired.
const ATTEMPT_DEADLINE: Duration = Duration::from_secs(8);
/// The timeout for releasing the Lease at shutdown. If the release fails, the Lease expires instead.
const RELEASE_DEADLINE: Duration = Duration::from_secs(3);
/// The maximum length of an API server error in a report to the hub, in characters. All cluster facts share a limit of
/// 16 KiB.
const ERROR_CHARS_MAX: usize = 400;

/// The task that acquires and renews the agent's Lease.
#[derive(Debug)]
pub(crate) struct LeaseKeeper {
    /// A cluster client that needs no write permit. It has its own request limit, so a large sync cannot delay a
    /// renewal.
    port: Arc<dyn ClusterPort>,
    namespace: String,
    writer: SharedWriter,
    /// The Lease as this process last renewed it, which saves a read.
    renewed: Option<Value>,
    /// The current backoff delay after a failed attempt.
    denied_pause: Duration,
    /// The holder that was last logged.
    logged_holder: Option<String>,
}

impl LeaseKeeper {
    pub(crate) fn new(port: Arc<dyn ClusterPort>, namespace: String, writer: SharedWriter) -> Self {
        Self { port, namespace, writer, renewed: None, denied_pause: Duration::ZERO, logged_holder: None }
    }

    /// Acquires, renews or watches the Lease of the present identity.
    pub(crate) async fn run(&mut self) -> ! {
        let writer = self.writer.clone();
        loop {
            writer.until(|writer| writer.cluster().is_some()).await;
            let cluster = writer.read(|writer, _| writer.cluster().unwrap_or_default().to_owned());
            let target = self.target();
            self.renewed = None;
            tokio::select! {
                biased;
                () = writer.until(|writer| writer.cluster() != Some(cluster.as_str())) => {}
                never = self.keep(&target) => return never,
            }
        }
    }

    /// Releases the Lease, so that a standby takes over immediately. Call it after the last write.
    pub(crate) async fn release(&self) {
        if !self.writer.read(|writer, _| writer.is_lease_holder()) {
            return;
        }
        let target = self.target();
        let release = async {
            loop {
                let Some(found) = self.port.get(&target).await? else { return Ok(()) };
                let mut planned = None;
                self.writer.update(|writer, _| planned = writer.plan_release(&object::read(&found)));
                let Some(record) = planned else { return Ok(()) };
                match self.store(&target, Some(found), &record).await {
                    // An interrupted renewal may have arrived after the read.
                    Err(error) if error.code() == 409 => sleep(CONFLICT_PAUSE).await,
                    result => return result.map(drop),
                }
            }
        };
        let result = timeout(RELEASE_DEADLINE, release).await;
        if let Err(error) = result.unwrap_or(Err(ClusterError::Timeout(RELEASE_DEADLINE.as_secs()))) {
            tracing::warn!(lease = target.name, %error, "failed to release the leader election Lease; a standby agent takes over when the Lease expires");
        }
    }

    async fn keep(&mut self, target: &Target) -> ! {
        let writer = self.writer.clone();
        loop {
            writer.until(|writer| writer.role() != Role::Stopped || writer.is_lease_holder()).await;
            let attempt = timeout(ATTEMPT_DEADLINE, self.attempt(target)).await;
            let error = attempt.unwrap_or(Err(ClusterError::Timeout(ATTEMPT_DEADLINE.as_secs()))).err();
            let pause = match &error {
                None if writer.read(|writer, _| writer.is_lease_holder()) => RENEW_INTERVAL,
                None => POLL_INTERVAL,
                Some(error) => self.handle_error(error),
            };
            self.publish_notice(target, error.as_ref());
            tokio::select! {
                () = sleep(pause) => {}
                () = writer.until(|writer| writer.is_lease_outdated()), if error.is_none() => {}
            }
        }
    }

    async fn attempt(&mut self, target: &Target) -> Result<(), ClusterError> {
        let found = match self.renewed.take() {
            Some(renewed) => Some(renewed),
            None => self.port.get(target).await?,
        };
        let (record, timestamp) = (found.as_ref().map(object::read), object::timestamp(clock::wall()));
        let cluster = self.writer.read(|writer, _| writer.cluster().map(str::to_owned));
        self.writer.history.send_modify(|it| it.read(found.as_ref().zip(record.as_ref()), cluster.as_deref()));
        let mut planned = None;
        self.writer.update(|writer, now| {
            planned = writer.plan_lease(record.as_ref(), &timestamp, now).map(|record| (record, now));
        });
        let Some((record, planned_at)) = planned else {
            self.log_holder(target, record.and_then(|record| record.holder));
            return Ok(());
        };
        let stored = self.store(target, found, &record).await?;
        self.writer.update(|writer, _| writer.handle_lease_written(&record, planned_at));
        self.renewed = self.writer.read(|writer, _| writer.is_lease_holder()).then_some(stored);
        self.log_holder(target, record.holder);
        Ok(())
    }

    async fn store(&self, target: &Target, found: Option<Value>, record: &LeaseRecord) -> Result<Value, ClusterError> {
        let (exists, options) = (found.is_some(), WriteOptions::default());
        let mut lease = object::write(found.unwrap_or_else(|| object::empty(target)), record);
        self.writer.history.borrow().write(&mut lease);
        if exists {
            match self.port.write(target, Write::Replace(&lease), options).await {
                // The Lease was deleted after it was read.
                Err(error) if error.is_not_found() => {
                    Err(ClusterError::Refused { code: 409, reason: "Conflict".to_owned(), message: error.to_string() })
                }
                result => result,
            }
        } else {
            match self.port.write(target, Write::Create(&lease), options).await {
                Err(error) if error.is_not_found() => {
                    self.create_namespace().await?;
                    self.port.write(target, Write::Create(&lease), options).await
                }
                result => result,
            }
        }
    }

    /// Creates the Lease's namespace. An agent that runs outside its cluster has no installation manifest that would
    /// create it.
    async fn create_namespace(&self) -> Result<(), ClusterError> {
        // Discovery also fails if the kubeconfig is that of a hub.
        let resource = self.port.discovery(Freshness::Cached).await?.find("", "Namespace", None)?.clone();
        let target = Target { resource, namespace: String::new(), name: self.namespace.clone() };
        let namespace = json!({"apiVersion": "v1", "kind": "Namespace", "metadata": {"name": self.namespace}});
        self.port.write(&target, Write::Create(&namespace), WriteOptions::default()).await.map(drop)
    }

    /// Records a failed attempt in the writer state, and returns the delay before the next attempt.
    fn handle_error(&mut self, error: &ClusterError) -> Duration {
        match error.code() {
            409 => return CONFLICT_PAUSE,
            // RBAC, an admission policy, or a namespace that is being deleted.
            400 | 403 | 404 | 405 | 422 => self.writer.update(|writer, now| writer.handle_lease_denied(now)),
            _ => self.writer.update(|writer, _| writer.handle_lease_unreachable()),
        }
        let is_denied = self.writer.read(|writer, _| writer.is_lease_denied());
        let longest = if is_denied { DENIED_INTERVAL } else { POLL_INTERVAL };
        self.denied_pause = Backoff::doubling(POLL_INTERVAL, longest).delay_after(self.denied_pause);
        self.denied_pause
    }

    fn publish_notice(&self, target: &Target, error: Option<&ClusterError>) {
        let notice = self.notice(target, error);
        self.writer.notice.send_if_modified(|known| {
            // The details of a lasting error vary, and each changed fact is an entry in the hubs' log.
            let is_new = known.as_ref().map(|(name, _)| name) != notice.as_ref().map(|(name, _)| name);
            if is_new {
                match &notice {
                    Some((_, message)) => tracing::warn!("{message}"),
                    None => {
                        tracing::info!(lease = target.name, "the agent can use its leader election Lease again")
                    }
                }
                *known = notice;
            }
            is_new
        });
    }

    fn notice(&self, target: &Target, error: Option<&ClusterError>) -> Option<LeaseNotice> {
        let lease = format!("{}/{}", target.namespace, target.name);
        let cause: String = error.map(ToString::to_string).unwrap_or_default().chars().take(ERROR_CHARS_MAX).collect();
        self.writer.read(|writer, now| match writer.permit(writer.version(), now) {
            Err(block @ WriteBlock::LeaseUnconfirmed) => {
                Some((WRITES_BLOCKED, format!("{} {lease}: {cause}", describe(block))))
            }
            _ if writer.is_lease_denied() => Some((
                LEASE_WARNING,
                format!(
                    "the agent is running without the Lease {lease}, so two replicas could both write while no \
                     hub is reachable; allow the agent to get, create and update Leases in that namespace: {cause}"
                ),
            )),
            // An empty checkpoint is the normal start of a takeover.
            Err(block @ WriteBlock::Behind { checkpoint, .. }) if checkpoint != Position::default() => {
                Some((WRITES_BLOCKED, describe(block)))
            }
            Ok(_) | Err(_) => None,
        })
    }

    fn log_holder(&mut self, target: &Target, holder: Option<String>) {
        if holder != self.logged_holder {
            let is_own = self.writer.read(|writer, _| writer.is_lease_holder());
            tracing::info!(
                lease = target.name,
                holder = holder.as_deref(),
                is_own,
                "the leader election Lease of the cluster's agents has a new holder"
            );
            self.logged_holder = holder;
        }
    }

    fn target(&self) -> Target {
        let resource = ResourceType {
            group: "coordination.k8s.io".to_owned(),
            version: "v1".to_owned(),
            kind: "Lease".to_owned(),
            plural: "leases".to_owned(),
            namespaced: true,
            watchable: true,
        };
        let scope = self.writer.read(|writer, _| Digest::of(writer.lease_scope().as_bytes()));
        let name = format!("windlass-agent-{}", scope.short());
        Target { resource, namespace: self.namespace.clone(), name }
    }
}

/// Returns the name of this process in the Lease. Call it while the checkpoint in `data` is locked.
///
/// A process that restarts in the same directory gets the same name and need not wait for its own Lease to expire; the lock
/// proves that its predecessor has ended. A copy of the directory, or another machine, gets another name.
pub(crate) fn holder_name(data: &Path) -> anyhow::Result<String> {
    let kernel = |name: &str| fs::read_to_string(Path::new("/proc/sys/kernel").join(name));
    let unique = match (kernel("random/boot_id"), fs::metadata(data)) {
        (Ok(boot), Ok(directory)) => {
            let place = format!("{boot} {} {} {:?}", directory.dev(), directory.ino(), directory.created().ok());
            Digest::of(place.as_bytes())
        }
        _ => {
            let mut bytes = [0; 32];
            SystemRandom::new()
                .fill(&mut bytes)
                .map_err(|_| anyhow::anyhow!("the operating system provides no random numbers"))?;
            Digest(bytes)
        }
    };
    let host = kernel("hostname").unwrap_or_else(|_| "agent".to_owned());
    Ok(format!("{}_{}", host.trim(), unique.short()))
}
