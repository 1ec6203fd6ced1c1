//! The Kubernetes objects of one installation, as one Pod reads and writes them.

use anyhow::{Context as _, bail};
use clap::Args;
use windlass_formats::command;

use super::{
    kubernetes::{KubernetesError, OwnNamespace, SecretCopy},
    record::{FoundingRecord, ordinal_of},
    rules::WaitReason,
};
use crate::config::Config;

/// The environment variable that is set in the Pods of a StatefulSet.
pub(crate) const STATEFUL_SET_VARIABLE: &str = "WINDLASS_HUB_STATEFUL_SET";

/// The key of the founding record in its Secret.
const RECORD_KEY: &str = "record";
/// The annotation with which an operator chooses the Pod whose data becomes the hub cluster.
const RECOVER_FROM: &str = "windlass.io/recover-from";

/// The flags of `windlass-hub serve` for hubs in a StatefulSet.
#[derive(Args, Clone, Debug)]
pub(crate) struct StatefulSetFlags {
    /// Found or join the hub cluster of this StatefulSet through the Kubernetes API. --name must be the Pod's name.
    #[arg(long, env = STATEFUL_SET_VARIABLE, value_name = "NAME", conflicts_with_all = ["join", "node"])]
    pub(crate) stateful_set: Option<String>,
    /// Copy the operator key from this Secret to --operator-key-file. The founding hub creates a missing Secret.
    #[arg(long, env = "WINDLASS_HUB_OPERATOR_KEY_SECRET", value_name = "NAME", requires = "stateful_set")]
    pub(super) operator_key_secret: Option<String>,
    /// Create the Cluster in-cluster, and write a join token for its agent into this Secret.
    #[arg(long, env = "WINDLASS_HUB_IN_CLUSTER_SECRET", value_name = "NAME", requires = "stateful_set")]
    pub(super) in_cluster_secret: Option<String>,
    /// Never found a hub cluster. Wait until a backup is restored into one of the Pods.
    #[arg(long, env = "WINDLASS_HUB_AWAIT_RESTORE", requires = "stateful_set")]
    pub(super) await_restore: bool,
}

/// This Pod's view of its StatefulSet.
pub(super) struct Installation<'a> {
    pub(super) config: &'a Config,
    pub(super) flags: &'a StatefulSetFlags,
    pub(super) namespace: OwnNamespace,
    pub(super) stateful_set: &'a str,
    pub(super) pod: &'a str,
    pub(super) ordinal: u32,
}

/// The founding record and the size of the StatefulSet at one time.
pub(super) struct Observation {
    secret: SecretCopy,
    pub(super) record: FoundingRecord,
    pub(super) replicas: u32,
}

impl<'a> Installation<'a> {
    /// Checks the settings that a hub in a StatefulSet needs, and creates the Kubernetes client.
    pub(super) async fn new(
        config: &'a Config,
        stateful_set: &'a str,
        flags: &'a StatefulSetFlags,
    ) -> anyhow::Result<Self> {
        let pod = config.name.as_deref().unwrap_or_default();
        let ordinal = ordinal_of(stateful_set, pod).with_context(|| {
            format!(
                "name: {pod:?} is not a Pod of the StatefulSet {stateful_set}: set WINDLASS_HUB_NAME to the Pod's name"
            )
        })?;
        if config.advertise_peers.is_none() {
            bail!("advertise_peers: set WINDLASS_HUB_ADVERTISE_PEERS to the Pod's address in the headless Service");
        }
        if config.operator_key_file.starts_with(&config.data) {
            bail!(
                "operator_key_file: all hubs of a StatefulSet need the same key, so it cannot be in the data \
                 directory: set WINDLASS_HUB_OPERATOR_KEY_FILE to a mounted Secret, or to a path in an emptyDir \
                 together with WINDLASS_HUB_OPERATOR_KEY_SECRET"
            );
        }
        Ok(Self { config, flags, namespace: OwnNamespace::connect().await?, stateful_set, pod, ordinal })
    }

    fn record_secret(&self) -> String {
        format!("{}-cluster", self.stateful_set)
    }

    pub(super) async fn observe(&self) -> anyhow::Result<Observation> {
        let name = self.record_secret();
        let secret = self.namespace.read(&name).await?;
        let mut record = FoundingRecord::default();
        if secret.exists() {
            // The parser's message is dropped, because it could quote a token.
            record = secret.get(RECORD_KEY).and_then(|text| serde_json::from_str(&text).ok()).with_context(|| {
                format!(
                    "the Secret {name} contains no valid founding record: delete it, and the leader writes it again"
                )
            })?;
        }
        record.recover_from = secret.annotation(RECOVER_FROM);
        Ok(Observation { secret, record, replicas: self.namespace.replicas(self.stateful_set).await? })
    }

    /// Applies `change` to the record that was observed. If another hub changed the record first, nothing is written,
    /// and the caller decides again after its next observation.
    pub(super) async fn update(
        &self,
        observed: &Observation,
        change: impl FnOnce(&mut FoundingRecord),
    ) -> anyhow::Result<()> {
        let (mut secret, mut record) = (observed.secret.clone(), observed.record.clone());
        change(&mut record);
        secret.set(RECORD_KEY, Some(&serde_json::to_string(&record)?));
        if record.recover_from.is_none() {
            secret.remove_annotation(RECOVER_FROM);
        }
        match self.namespace.write(&secret).await {
            Ok(()) | Err(KubernetesError::Conflict(_)) => Ok(()),
            Err(error) => Err(error.into()),
        }
    }

    /// Returns the command that makes the data of `pod` the hub cluster.
    pub(super) fn recover_command(&self, pod: &str) -> String {
        command!(
            "kubectl -n {} annotate --overwrite secret {} {}={}",
            self.namespace.name,
            self.record_secret(),
            RECOVER_FROM,
            pod
        )
        .to_string()
    }

    /// Returns the log message for a hub that waits, with the operator's next step.
    pub(super) fn explain(&self, reason: &WaitReason) -> String {
        let (namespace, set, pod) = (&self.namespace.name, self.stateful_set, self.pod);
        let restore =
            command!("kubectl -n {} exec -i {} -- windlass-hub restore --backup - < FILE", namespace, pod).to_string();
        match reason {
            WaitReason::Unreported(ordinals) => {
                let pods: Vec<String> = ordinals.iter().map(|ordinal| format!("{set}-{ordinal}")).collect();
                format!(
                    "waiting for {} to report an empty volume before a hub cluster is founded; check that all Pods \
                     run, and that the StatefulSet has podManagementPolicy: Parallel",
                    pods.join(", ")
                )
            }
            WaitReason::Founder => format!("waiting for {set}-0 to found the hub cluster"),
            WaitReason::Restore => format!("waiting for a restore into one of the Pods; run `{restore}`"),
            WaitReason::RestoreUnfinished => {
                format!("waiting for the restore to finish; if it was interrupted, run `{restore}` again")
            }
            WaitReason::Leader => format!(
                "waiting for the leader of the existing hub cluster to admit this Pod; it will not found a second \
                 hub cluster. No action is needed while most hubs have their volumes. If most volumes are lost, run \
                 `{}`. If all are lost, run `{restore}`. To start again without any data, delete all volumes and run \
                 `{}`",
                self.recover_command("SURVIVING_POD"),
                command!("kubectl -n {} delete secret {}", namespace, self.record_secret())
            ),
            WaitReason::ForeignVolume => format!(
                "this volume belongs to another hub cluster than the Secret {} names. If you restored a backup into \
                 it, run `{}`. Otherwise delete this Pod and its PersistentVolumeClaim",
                self.record_secret(),
                self.recover_command(pod)
            ),
            WaitReason::ScaledDown => format!("the StatefulSet {set} was scaled down and no longer includes this Pod"),
        }
    }
}
