//! Runs a hub in a StatefulSet: it founds the hub cluster, joins it, replaces a lost member, and follows scaling.
//!
//! | module | purpose |
//! |---|---|
//! | `rules` | The decisions and their invariants, without I/O |
//! | `record` | The founding record that the Pods share in a Secret |
//! | `installation` | The flags, access to the record, and the messages of a waiting hub |
//! | `leader` | Invitations and removals |
//! | `credentials` | Founding, and the Secrets with keys and tokens |
//! | `volume` | The data directory of a hub that is not running |
//! | `kubernetes` | The adapter for the Kubernetes API |
//!
//! Each round observes the volume and the record, and takes one step. A crash therefore loses nothing but time.

mod credentials;
mod installation;
mod kubernetes;
mod leader;
mod record;
mod rules;
#[cfg(test)]
mod tests;
mod volume;

use std::time::Duration;

use anyhow::bail;
use tokio::time::{Instant, sleep, timeout};
use windlass_store::StoreId;

pub(crate) use self::installation::{STATEFUL_SET_VARIABLE, StatefulSetFlags};
use self::{
    installation::{Installation, Observation},
    record::ordinal_of,
    rules::{Pod, PodStep, Volume, WaitReason, next_step},
};
use crate::{config::Config, group::join::join_as, node::Node, recovery::recover, stop::Stopper};

/// The interval at which a hub reads the founding record.
const PERIOD: Duration = Duration::from_secs(1);
/// The interval at which a serving hub reads the Secrets with the operator key and the agent's token.
const SECRETS_PERIOD: Duration = Duration::from_secs(5);
/// The time limit for one attempt to join.
const JOIN_TIME_MAX: Duration = Duration::from_secs(15);
/// The delay after a failure to found or join. Each attempt to join uses one of a limited number of tokens.
const FAILURE_PAUSE: Duration = Duration::from_secs(20);
/// How long a join request may go unanswered before the hub logs the commands for lost volumes.
const INVITATION_DELAY: Duration = Duration::from_secs(5);
/// The time limit for confirming that the hub cluster has a majority.
const MAJORITY_TIME_MAX: Duration = Duration::from_secs(2);
/// How long a request to recover must stay in place, without a leader that removes it, before it is carried out.
const RECOVERY_DELAY: Duration = Duration::from_secs(10);
/// How long a Pod that is scaled down keeps voting after SIGTERM, so that the leader can remove its member.
const LEAVE_TIME_MAX: Duration = Duration::from_secs(25);
/// The interval at which an unchanged problem is logged again.
const REPEAT_PERIOD: Duration = Duration::from_secs(60);

/// Runs the hub of one Pod of `stateful_set` until a signal arrives.
///
/// # Errors
/// Fails if the settings are invalid, or if the hub cannot start or has a fatal error.
pub(crate) async fn serve(
    config: &Config,
    stateful_set: &str,
    flags: &StatefulSetFlags,
    stopper: &Stopper,
) -> anyhow::Result<()> {
    let mut hub = PodHub {
        installation: Installation::new(config, stateful_set, flags).await?,
        next_store: StoreId::random()?,
        has_observed: false,
        chosen_since: None,
        majority_at: None,
        requested_at: Instant::now(),
        secrets_due: Instant::now(),
        was_leader: false,
        problem: RepeatedWarning::default(),
        secrets_problem: RepeatedWarning::default(),
        choice_problem: RepeatedWarning::default(),
    };
    let stop = stopper.requested();
    while stop.run_until_cancelled(Box::pin(hub.prepare())).await.is_some() {
        let node = Box::pin(Node::start(config)).await?;
        hub.majority_at = Some(Instant::now());
        let failure = tokio::select! {
            () = Box::pin(hub.follow(&node)) => None,
            () = stop.cancelled() => None,
            reason = node.failed() => Some(reason),
        };
        if stop.is_cancelled() {
            Box::pin(hub.leave(&node, stopper)).await;
        }
        if stop.is_cancelled() || failure.is_some() {
            return stopper.stop(node, failure).await;
        }
        node.stop().await;
    }
    Ok(())
}

/// The state that a Pod's hub keeps between rounds. None of it needs to survive a restart.
struct PodHub<'a> {
    installation: Installation<'a>,
    next_store: StoreId,
    /// Whether this process has ever read the founding record.
    has_observed: bool,
    /// The time since which the record has named this Pod as the one to recover from.
    chosen_since: Option<Instant>,
    /// The last time at which this hub started, or reached a majority.
    majority_at: Option<Instant>,
    /// The time of this Pod's last join request.
    requested_at: Instant,
    secrets_due: Instant,
    was_leader: bool,
    problem: RepeatedWarning,
    secrets_problem: RepeatedWarning,
    choice_problem: RepeatedWarning,
}

impl PodHub<'_> {
    /// Takes steps until the volume is ready to be served.
    async fn prepare(&mut self) {
        loop {
            match self.prepare_once().await {
                Ok(None) => return,
                Ok(Some(pause)) => sleep(pause).await,
                Err(error) => {
                    self.problem.log(format!("{error:#}"));
                    sleep(PERIOD).await;
                }
            }
        }
    }

    /// Takes one step. Returns the delay before the next one, or `None` if the hub can serve.
    async fn prepare_once(&mut self) -> anyhow::Result<Option<Duration>> {
        let config = self.installation.config;
        let copied = credentials::copy_operator_key(&self.installation).await;
        let has_key = copied.is_ok() || config.operator_key_file.exists();
        let volume = volume::inspect(&config.data)?;
        let observed = match self.installation.observe().await {
            // An outage of the Kubernetes API must not stop the hubs. Raft rejects a member that was removed.
            Err(_) if has_key && !self.has_observed && matches!(volume, Volume::Member { .. }) => return Ok(None),
            observed => observed?,
        };
        let step = self.decide(volume, &observed);
        if !has_key && matches!(step, PodStep::Serve | PodStep::Join(_) | PodStep::Recover) {
            copied?;
        }
        let is_costly = matches!(step, PodStep::Found | PodStep::Join(_));
        let pause = match step {
            PodStep::Serve => return Ok(None),
            PodStep::Wait(_) => PERIOD,
            _ => PERIOD / 20,
        };
        match self.take(step, &observed).await {
            Err(error) if is_costly => {
                self.problem.log(format!("{error:#}"));
                Ok(Some(FAILURE_PAUSE))
            }
            taken => taken.map(|()| Some(pause)),
        }
    }

    fn decide(&mut self, volume: Volume, observed: &Observation) -> PodStep {
        self.has_observed = true;
        self.check_choice(&volume, observed);
        let is_named = observed.record.recover_from.as_deref() == Some(self.installation.pod);
        self.chosen_since = is_named.then(|| self.chosen_since.unwrap_or_else(Instant::now));
        let pod = Pod {
            ordinal: self.installation.ordinal,
            volume,
            next_store: self.next_store.to_string(),
            may_found: !self.installation.flags.await_restore,
            is_chosen: self.chosen_since.is_some_and(|since| since.elapsed() >= RECOVERY_DELAY)
                && self.lacks_majority(),
        };
        next_step(&pod, &observed.record, observed.replicas)
    }

    /// Warns about a request to recover that no Pod will carry out.
    fn check_choice(&mut self, volume: &Volume, observed: &Observation) {
        let Some(chosen) = &observed.record.recover_from else { return };
        let reason = match ordinal_of(self.installation.stateful_set, chosen) {
            Some(ordinal) if ordinal == self.installation.ordinal && *volume == Volume::Empty => "its volume is empty",
            Some(ordinal) if ordinal < observed.replicas => return,
            _ => "the StatefulSet has no such Pod",
        };
        let command = self.installation.recover_command("SURVIVING_POD");
        self.choice_problem.log(format!("cannot recover from {chosen}, because {reason}; run `{command}`"));
    }

    fn lacks_majority(&self) -> bool {
        self.majority_at.is_none_or(|time| time.elapsed() >= RECOVERY_DELAY)
    }

    async fn take(&mut self, step: PodStep, observed: &Observation) -> anyhow::Result<()> {
        let installation = &self.installation;
        let (config, ordinal) = (installation.config, installation.ordinal);
        match step {
            PodStep::Serve => {}
            PodStep::Wait(WaitReason::Leader) if self.requested_at.elapsed() < INVITATION_DELAY => {}
            PodStep::Wait(reason) => self.problem.log(installation.explain(&reason)),
            PodStep::Request => {
                self.requested_at = Instant::now();
                let store = self.next_store.to_string();
                installation.update(observed, |record| record.request(ordinal, &store)).await?;
            }
            PodStep::Withdraw => installation.update(observed, |record| drop(record.requests.remove(&ordinal))).await?,
            PodStep::Found => Box::pin(credentials::found(installation)).await?,
            PodStep::Install(cluster) => installation.update(observed, |record| record.install(&cluster)).await?,
            PodStep::FinishFounding => credentials::finish_founding(installation).await?,
            PodStep::Discard => {
                volume::discard(&config.data)?;
                tracing::info!("deleted this Pod's data, which belongs to no current member of the hub cluster");
            }
            PodStep::Retire => {
                let path = volume::retire(&config.data)?;
                tracing::warn!(path = %path.display(), "moved aside the data of a hub cluster that was replaced");
            }
            PodStep::Join(invitation) => {
                // A failed attempt may leave a member behind. The next store ID makes the leader remove it.
                let store = std::mem::replace(&mut self.next_store, StoreId::random()?);
                // An interrupted attempt may also leave a partly created store.
                volume::discard(&config.data)?;
                Box::pin(join_as(config, store, &invitation.address, &invitation.token, JOIN_TIME_MAX)).await?;
            }
            PodStep::Recover => {
                // Recovery is refused if a majority has returned. That majority may need this member to elect a leader.
                recover(config).await.inspect_err(|_| self.chosen_since = None)?;
            }
        }
        Ok(())
    }

    /// Performs the duties of a serving hub. Returns when the hub must stop serving its volume.
    async fn follow(&mut self, node: &Node) {
        loop {
            match self.follow_once(node).await {
                Ok(None) => return,
                Ok(Some(pause)) => sleep(pause).await,
                Err(error) => {
                    self.problem.log(format!("{error:#}"));
                    sleep(PERIOD).await;
                }
            }
        }
    }

    /// Runs one round. Returns the delay before the next one, or `None` if the hub must stop serving its volume.
    async fn follow_once(&mut self, node: &Node) -> anyhow::Result<Option<Duration>> {
        let (replica, identity) = (&node.replica, node.replica.raft().identity());
        // The record is read first, so that the confirmed state is at least as new as the record.
        let observed = self.installation.observe().await?;
        let has_majority = matches!(timeout(MAJORITY_TIME_MAX, replica.read_barrier()).await, Ok(Ok(())));
        if has_majority {
            self.majority_at = Some(Instant::now());
        }
        match self.decide(Volume::Member { cluster: identity.cluster.to_string(), node: identity.node }, &observed) {
            PodStep::Serve => {}
            PodStep::Withdraw => return self.take(PodStep::Withdraw, &observed).await.map(|()| Some(PERIOD / 20)),
            _ => {
                tracing::info!("stopping this member, because it was removed or its hub cluster is being replaced");
                return Ok(None);
            }
        }
        let is_leader = has_majority && replica.is_leader();
        self.sync_secrets(node, is_leader && observed.record.cluster.is_some()).await;
        if self.lacks_majority() {
            bail!(
                "this hub cannot reach a majority of the members. If the StatefulSet was scaled down, scale it up \
                 again. If the other volumes are lost for good, run `{}`",
                self.installation.recover_command(self.installation.pod)
            );
        }
        let has_changed = is_leader && Box::pin(leader::lead(&self.installation, node, &observed)).await?;
        Ok(Some(if has_changed { PERIOD / 20 } else { PERIOD }))
    }

    async fn sync_secrets(&mut self, node: &Node, is_leader: bool) {
        let was_leader = std::mem::replace(&mut self.was_leader, is_leader);
        if Instant::now() < self.secrets_due && was_leader == is_leader {
            return;
        }
        self.secrets_due = Instant::now() + SECRETS_PERIOD;
        let mut result = credentials::copy_operator_key(&self.installation).await;
        if is_leader {
            result = result.and(Box::pin(credentials::confirm_supplied_password(&self.installation, node)).await);
            result = result.and(Box::pin(credentials::enrol_in_cluster(&self.installation, node)).await);
        }
        if let Err(error) = result {
            self.secrets_problem.log(format!("{error:#}"));
        }
    }

    /// Keeps serving after SIGTERM until this member is removed, if its Pod is being scaled down. Kubernetes stops all
    /// surplus Pods at once, and they may be the majority.
    async fn leave(&mut self, node: &Node, stopper: &Stopper) {
        let installation = &self.installation;
        let replicas = timeout(MAJORITY_TIME_MAX, installation.namespace.replicas(installation.stateful_set)).await;
        if !matches!(replicas, Ok(Ok(replicas)) if (1..=installation.ordinal).contains(&replicas)) {
            return;
        }
        stopper.extend(LEAVE_TIME_MAX + MAJORITY_TIME_MAX);
        tracing::info!("the StatefulSet was scaled down; waiting for the leader to remove this member");
        if timeout(LEAVE_TIME_MAX, Box::pin(self.follow(node))).await.is_err() {
            tracing::warn!("this member was not removed in time; if the hubs have no majority, scale them up again");
        }
    }
}

/// A warning that is logged when it changes, and otherwise once per [`REPEAT_PERIOD`].
#[derive(Debug, Default)]
struct RepeatedWarning(Option<(String, Instant)>);

impl RepeatedWarning {
    fn log(&mut self, text: String) {
        if self.0.as_ref().is_none_or(|(last, time)| *last != text || time.elapsed() >= REPEAT_PERIOD) {
            tracing::warn!("{text}");
            self.0 = Some((text, Instant::now()));
        }
    }
}
