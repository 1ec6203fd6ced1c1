//! Copies repository and cluster Secrets from an agent's cluster to the hub, as [`windlass_decide::settings::secret_mirror`] decides.
//!
//! The leader requests the whole list periodically. It changes nothing unless the list has arrived completely, so the
//! copies stay usable while the agent is disconnected.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
    time::Duration,
};

use anyhow::{Context as _, anyhow, ensure};
use futures::StreamExt as _;
use serde_json::Value;
use tokio_util::sync::CancellationToken;
use windlass_decide::{
    access::Rights,
    settings::{
        secret_mirror::{MIRRORED_SECRETS_MAX, MirrorChange, MirrorSource, is_reserved, listed_names},
        validate::{Scope, validate},
    },
};
use windlass_hub_api::ScopedRequest;
use windlass_hub_core::{
    Command, ObjectKey, Precondition, State,
    command::{Part, Write},
};
use windlass_hub_state::{replica::Replica, sealing::Sealer, wake};
use windlass_model::resource::Kind;
use windlass_protocol::ask::{AGENT_RESPONSE_BYTES_MAX, AskRequest, AskScope};

use crate::gateway::AgentRequests;

/// The interval at which the Secrets are requested.
const PERIOD: Duration = Duration::from_secs(10);

/// The task that mirrors Secrets while this hub is the leader.
#[derive(Debug)]
pub(crate) struct SecretMirror {
    pub(crate) replica: Replica,
    pub(crate) sealer: Arc<Sealer>,
    pub(crate) agents: AgentRequests,
}

impl SecretMirror {
    /// Runs until shutdown. Each problem is logged when it first appears.
    pub(crate) async fn run(self, shutdown: CancellationToken) {
        let mut known = BTreeSet::new();
        while shutdown.run_until_cancelled(wake::beat(&self.replica, PERIOD)).await.is_some() {
            let Some(source) = MirrorSource::of(&self.replica.state()).filter(|_| self.replica.is_leader()) else {
                continue;
            };
            let Some(result) = shutdown.run_until_cancelled(self.mirror(&source)).await else { return };
            let problems = result.unwrap_or_else(|error| BTreeSet::from([format!("{error:#}")]));
            for error in problems.difference(&known) {
                tracing::warn!(cluster = source.cluster, error, "cannot mirror Secrets from the cluster");
            }
            known = problems;
        }
    }

    /// Updates the copies, and returns the problems of single Secrets.
    async fn mirror(&self, source: &MirrorSource) -> anyhow::Result<BTreeSet<String>> {
        let (namespace, mut problems) = (source.namespace.clone(), BTreeSet::new());
        let found = self.request(source, AskRequest::MirroredSecrets { namespace: namespace.clone() }).await?;
        let (names, mut named) = (Vec::from_iter(listed_names(&self.replica.state())), Vec::new());
        if !names.is_empty() {
            match self.request(source, AskRequest::NamedSecrets { namespace, names }).await {
                Ok(secrets) => named = secrets,
                Err(error) => problems.extend([format!("the Secrets that are listed by name: {error:#}")]),
            }
        }
        let state = self.replica.state();
        let (control, listed) = (state.control_namespace(), listed_names(&state));
        if MirrorSource::of(&state).as_ref() != Some(source) {
            return Ok(problems);
        }
        let mut stored = BTreeMap::new();
        for (key, record) in state.objects(Kind::Secret, Some(state.control_namespace())) {
            let mut secret = record.value();
            if let Some(sealed) =
                record.sealed.as_ref().filter(|_| source.owns(&secret) || listed.contains(&key.name.name))
            {
                self.sealer.join_secret(&mut secret, sealed).with_context(|| format!("cannot decrypt {key}"))?;
            }
            stored.insert(key.name.name.clone(), secret);
        }
        let changes = [source.plan(control, &stored, &found), source.plan_named(control, &listed, &stored, &named)];
        for change in changes.into_iter().flatten() {
            let (MirrorChange::Store(name, _)
            | MirrorChange::Delete(name)
            | MirrorChange::Conflict(name)
            | MirrorChange::HubIdentity(name)) = &change;
            let key = ObjectKey::new(Kind::Secret, state.control_namespace(), name.as_str());
            if let Err(error) = self.carry_out(&state, source, (key.clone(), stored.get(&key.name.name)), change).await
            {
                problems.insert(format!("{key}: {error:#}"));
            }
        }
        Ok(problems)
    }

    async fn request(&self, source: &MirrorSource, request: AskRequest) -> anyhow::Result<Vec<Value>> {
        let key = ObjectKey::new(Kind::Cluster, "", source.cluster.as_str());
        let cluster = self.replica.state().object(&key).map(|record| record.uid.clone());
        let uid = cluster.context("the Cluster is not registered; check windlass.mirrorSecrets in argocd-cm")?;
        let request = ScopedRequest { request, scope: AskScope::default() };
        let (mut parts, mut text) = (self.agents.ask(&uid, request).await?, Vec::new());
        while let Some(part) = parts.next().await {
            text.extend_from_slice(&part?);
            ensure!(text.len() <= AGENT_RESPONSE_BYTES_MAX, "the Secrets exceed {AGENT_RESPONSE_BYTES_MAX} bytes");
        }
        let secrets = serde_json::Deserializer::from_slice(&text).into_iter::<Value>().take(MIRRORED_SECRETS_MAX + 1);
        let secrets = secrets.collect::<Result<Vec<_>, _>>().context("the agent's response is not JSON")?;
        ensure!(secrets.len() <= MIRRORED_SECRETS_MAX, "there are more than {MIRRORED_SECRETS_MAX} labelled Secrets");
        Ok(secrets)
    }

    /// Proposes one change, on condition that the Secret is as it was in `state`. `stored` is that Secret with its values.
    async fn carry_out(
        &self,
        state: &State,
        source: &MirrorSource,
        (key, stored): (ObjectKey, Option<&Value>),
        change: MirrorChange,
    ) -> anyhow::Result<()> {
        let old = state.object(&key);
        if old.is_some_and(|old| old.deleting) {
            return Ok(());
        }
        let unchanged = old.map(|old| Precondition::Object {
            key: key.clone(),
            uid: old.uid.clone(),
            revision: Some(old.revision),
        });
        let write = match change {
            MirrorChange::Conflict(name) if is_reserved(&name) => {
                anyhow::bail!("the name is reserved for the hub's own Secrets; rename the Secret in the cluster")
            }
            MirrorChange::Conflict(name) if listed_names(state).contains(&name) => {
                anyhow::bail!("the hub has a repository or cluster Secret with this name; delete that Secret")
            }
            MirrorChange::Conflict(_) => anyhow::bail!(
                "the hub has another Secret with this name. To replace that Secret, give it the annotation \
                 windlass.io/mirrored-from={source}"
            ),
            MirrorChange::HubIdentity(_) => {
                anyhow::bail!(
                    "the Secret would use the hub's cloud identity, so an administrator must create it on the hub"
                )
            }
            MirrorChange::Delete(_) => {
                Rights::of_mirror(state).authorize_change(state, &key, stored, None)?;
                Write::Delete { key }
            }
            MirrorChange::Store(_, mut secret) => {
                Rights::of_mirror(state).authorize_change(state, &key, stored, Some(&secret))?;
                let sealed = Some(self.sealer.split_secret(&mut secret)?);
                validate(&key, Scope::Main, &secret)
                    .map_err(|errors| anyhow!(errors.iter().map(ToString::to_string).collect::<Vec<_>>().join("; ")))?;
                let body = secret.to_string();
                match old {
                    Some(_) => Write::Replace { key, part: Part::Main, body, sealed },
                    None => Write::Create { key, uid: self.replica.new_uid()?, body, sealed },
                }
            }
        };
        let command = Command::Write { writes: vec![write] };
        self.replica.propose("hub", "secret-mirror", unchanged.into_iter().collect(), command).await?;
        Ok(())
    }
}
