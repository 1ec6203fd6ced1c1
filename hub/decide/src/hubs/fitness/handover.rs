//! Decides when an unfit hub hands over its leadership and its agents. All times are monotonic.
//!
//! Invariant: a hub hands over only while another voter is known to be fit. A problem that all hubs share therefore changes
//! nothing.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};
use windlass_formats::time::Millis;

/// How long a problem must last before the hub acts. The other hubs have reported the same problem by then, if they share it.
pub(super) const SETTLE_TIME: Millis = Millis::from_secs(5);
/// How long a hub must have been without a problem before it takes over.
pub(super) const RECOVERY_TIME: Millis = Millis::from_secs(60);
/// The minimum interval between two hand-overs of a hub's leadership, and between two of its agents.
pub(super) const COOL_DOWN: Millis = Millis::from_secs(120);
/// The delay after a failed transfer of the leadership. It doubles up to [`COOL_DOWN`], because each attempt pauses writes.
pub(super) const FIRST_RETRY: Millis = Millis::from_secs(15);
/// How long an agent is refused. An agent that has found no other hub by then is better served by an unfit hub than by none.
pub(super) const REFUSAL_TIME: Millis = Millis::from_secs(15);

/// Whether a hub can take over the leadership and agents.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Suitability {
    Fit,
    /// The hub has a problem that causes a hand-over.
    Unfit,
    /// The hub is unreachable or is not serving.
    #[serde(other)]
    Unknown,
}

/// The inputs of one decision.
#[derive(Clone, Debug)]
pub struct HandoverView {
    pub own: Suitability,
    pub is_leader: bool,
    /// The other voters.
    pub voters: BTreeMap<u64, Suitability>,
}

/// The actions of a hub until its next decision.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct HandoverDecision {
    /// The hub to which the leadership must be transferred now.
    pub successor: Option<u64>,
    pub agents: AgentHandover,
}

/// The treatment of a hub's agents.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum AgentHandover {
    /// Agents are served.
    #[default]
    Serve,
    /// The connected agents are asked to leave, and new ones are redirected.
    Start,
    /// New agents are redirected.
    Continue,
}

/// One hub's memory of earlier decisions.
#[derive(Debug, Default)]
pub struct Handover {
    unfit_since: Option<Millis>,
    /// The time at which each other voter was last unfit.
    last_unfit: BTreeMap<u64, Millis>,
    transfers: LeadershipTransfers,
    agents: AgentHandover,
    next_agent_handover: Millis,
}

/// The schedule of one hub's attempts to transfer its leadership.
#[derive(Debug, Default)]
pub(super) struct LeadershipTransfers {
    /// The last attempt to transfer the leadership, while this hub still leads.
    attempt: Option<TransferAttempt>,
    next_transfer: Millis,
}

#[derive(Clone, Copy, Debug)]
struct TransferAttempt {
    at: Millis,
    successor: u64,
    retry_delay: Millis,
}

impl Handover {
    /// Returns the actions for the current situation. Call it about once per second.
    pub fn decide(&mut self, now: Millis, view: &HandoverView) -> HandoverDecision {
        self.unfit_since = (view.own == Suitability::Unfit).then(|| self.unfit_since.unwrap_or(now));
        let unfit = view.voters.iter().filter(|(_, suitability)| **suitability == Suitability::Unfit);
        self.last_unfit.extend(unfit.map(|(node, _)| (*node, now)));
        self.last_unfit.retain(|_, at| now.since(*at) < RECOVERY_TIME);
        let must_hand_over = self.unfit_since.is_some_and(|since| now.since(since) >= SETTLE_TIME);
        let is_target = |node: &u64, suitability: Suitability| {
            must_hand_over && suitability == Suitability::Fit && !self.last_unfit.contains_key(node)
        };
        let targets: Vec<u64> =
            view.voters.iter().filter(|(node, it)| is_target(node, **it)).map(|(node, _)| *node).collect();
        let successor = self.transfers.choose_successor(now, view.is_leader, &targets, COOL_DOWN);
        self.agents = match self.agents {
            _ if targets.is_empty() => AgentHandover::Serve,
            AgentHandover::Start | AgentHandover::Continue => AgentHandover::Continue,
            AgentHandover::Serve if now < self.next_agent_handover => AgentHandover::Serve,
            AgentHandover::Serve => {
                self.next_agent_handover = now.plus(COOL_DOWN);
                AgentHandover::Start
            }
        };
        HandoverDecision { successor, agents: self.agents }
    }
}

impl LeadershipTransfers {
    /// Returns the target of the attempt that is due. None is due for `cool_down` after a transfer.
    pub(super) fn choose_successor(
        &mut self,
        now: Millis,
        is_leader: bool,
        targets: &[u64],
        cool_down: Millis,
    ) -> Option<u64> {
        if !is_leader {
            if let Some(attempt) = self.attempt.take() {
                self.next_transfer = attempt.at.plus(cool_down);
            }
            return None;
        }
        if now < self.next_transfer {
            return None;
        }
        // After a failure, the next hub gets its turn.
        let failed = self.attempt.map(|attempt| attempt.successor);
        let successor = *targets.iter().find(|node| Some(**node) > failed).or_else(|| targets.first())?;
        let retry_delay = self.attempt.map_or(FIRST_RETRY, |it| it.retry_delay.plus(it.retry_delay).min(COOL_DOWN));
        self.attempt = Some(TransferAttempt { at: now, successor, retry_delay });
        self.next_transfer = now.plus(retry_delay);
        Some(successor)
    }
}

/// The time at which this hub first refused each agent that has found no other hub since, by Cluster UID.
#[derive(Debug, Default)]
pub struct RedirectedAgents(BTreeMap<String, Millis>);

impl RedirectedAgents {
    /// Returns whether a hub that hands over its agents refuses the agent of `cluster`.
    pub fn refuse(&mut self, now: Millis, cluster: &str) -> bool {
        now.since(*self.0.entry(cluster.to_owned()).or_insert(now)) < REFUSAL_TIME
    }

    /// Forgets the agents that have a session with another hub, or whose Cluster was deleted.
    pub fn forget(&mut self, has_left: impl Fn(&str) -> bool) {
        self.0.retain(|cluster, _| !has_left(cluster));
    }
}
