//! The `bad-agent` simulation: one agent mixes invalid frames into a normal session. The only permitted consequence is
//! that the hub closes that session.

use windlass_formats::{json::Json, time::Millis};
use windlass_hub_core::State;
use windlass_model::{
    ids::{Digest, Epoch, Generation, Incarnation, NamespacedName, Ordinal, ReceiptSeq},
    status::{HealthStatus, SyncStatus},
};
use windlass_protocol::{
    handshake,
    message::{AgentControl, AssignmentReceipt, FACTS_BYTES_MAX, RECEIPT_BYTES_MAX, Receipt, ReceiptUpload, WANT_MAX},
};

use super::{
    World,
    event::{Event, Stream},
    gateway::{encode, fetch_request},
};
use crate::Trouble;

/// The cluster name of the misbehaving agent.
pub(crate) const BAD: &str = "c0";
/// The average interval between invalid frames.
const PAUSE: Millis = Millis(120);
/// A number of status reports that exceeds the limit for one upload.
const TOO_MANY: u64 = 501;
/// The number of forged status reports about other clusters in one upload.
const ABOUT_OTHERS: usize = 50;

impl World {
    pub(crate) fn is_bad(&self, agent: &str) -> bool {
        self.trouble == Some(Trouble::BadAgent) && agent == BAD
    }

    /// Returns the Cluster UID of the misbehaving agent, if the run has one.
    pub(crate) fn bad_cluster(&self) -> Option<&str> {
        self.agents.get(BAD).filter(|_| self.is_bad(BAD))?.cluster_uid()
    }

    /// Sends one invalid frame and schedules the next. This continues in the liveness phase, because other clusters
    /// must converge anyway.
    pub(crate) fn misbehave(&mut self) {
        let pause = self.time.around(PAUSE);
        self.time.after(pause, Event::Misbehave);
        let link = self.links.iter().find(|(_, link)| link.open && link.agent == BAD);
        let Some((id, hub)) = link.map(|(id, link)| (*id, link.hub)) else { return };
        let Some(state) = self.hubs.get(&hub).map(|node| node.state.clone()) else { return };
        let dice = self.time.random.below_u64(12);
        let (stream, bytes) = self.bad_frame(&state, dice);
        self.coverage.mischief += 1;
        self.time.note(format_args!("{BAD} misbehaves on link {id} ({dice}, {} bytes)", bytes.len()));
        self.send(id, stream, bytes);
    }

    fn bad_frame(&mut self, state: &State, dice: u64) -> (Stream, Vec<u8>) {
        let random = &mut self.time.random;
        let far = ReceiptSeq(random.between(1 << 30, 1 << 40));
        self.forged_reports.insert(far);
        let upload = |receipts: Vec<Receipt>| {
            let receipts = receipts.into_iter().map(|receipt| (far, receipt)).collect();
            (Stream::AgentReceipts, encode(&ReceiptUpload::Receipts { receipts }))
        };
        let control = |message: &AgentControl| (Stream::AgentControl, encode(message));
        let nobody = NamespacedName::new("argocd", "nobody");
        let ended = |application: &NamespacedName, uid: &str| Receipt::Ended {
            application: application.clone(),
            uid: uid.to_owned(),
            kept: String::new(),
        };
        match dice {
            0 => control(&AgentControl::Hello {
                hello: handshake::hello(handshake::AGENT_SOFTWARE),
                incarnation: Incarnation(far.0),
            }),
            1 => control(&AgentControl::Have { epoch: Epoch(far.0), generation: Generation(far.0) }),
            2 => control(&AgentControl::Facts { facts: Json("x".repeat(FACTS_BYTES_MAX * 2).into()) }),
            3 => (Stream::AgentControl, random.bytes16().repeat(100)),
            4 => {
                let digests = (0..=WANT_MAX).map(|number| (Digest::of(&number.to_le_bytes()), None));
                (Stream::AgentBlobs, encode(&fetch_request(digests, u64::MAX)))
            }
            5 => {
                // Request other clusters' bundles, which the hub must report as unavailable.
                let digests =
                    state.assignments().filter_map(|(_, record)| Some((record.target.as_ref()?.digest, None)));
                (Stream::AgentBlobs, encode(&fetch_request(digests.take(WANT_MAX), u64::MAX)))
            }
            6 => upload((0..TOO_MANY).map(|_| ended(&nobody, "nobody")).collect()),
            7 => upload(vec![ended(&nobody, &"x".repeat(RECEIPT_BYTES_MAX))]),
            _ => upload(about_others(state, dice, random.below_u64(1_000))),
        }
    }
}

/// Forges status reports that claim that other clusters' Applications are degraded, deleted or orphaned.
fn about_others(state: &State, dice: u64, skip: u64) -> Vec<Receipt> {
    let skip = usize::try_from(skip).unwrap_or_default() % state.assignments().count().max(1);
    let about = state.assignments().skip(skip).take(ABOUT_OTHERS);
    let tombstones = state.clusters().flat_map(|(_, cluster)| cluster.tombstones.values());
    let ended = tombstones.take(ABOUT_OTHERS).map(|it| (it.application.clone(), it.uid.clone()));
    match dice {
        8 | 9 => about
            .map(|(application, record)| {
                let target = record.target.as_ref().map(|target| target.digest);
                Receipt::V1(AssignmentReceipt {
                    application: application.clone(),
                    uid: record.uid.clone(),
                    ordinal: Ordinal(record.ordinal.0),
                    target,
                    applied: target,
                    sync: SyncStatus::OutOfSync,
                    health: HealthStatus::Degraded,
                    worst_health: HealthStatus::Degraded,
                    message: "everything burns".to_owned(),
                    operation: None,
                    detail: None,
                    observed_at: Millis(0),
                    health_of_existing: None,
                })
            })
            .collect(),
        10 => {
            let living = about.map(|(application, record)| (application.clone(), record.uid.clone()));
            living
                .chain(ended)
                .map(|(application, uid)| Receipt::Ended { application, uid, kept: String::new() })
                .collect()
        }
        _ => {
            let message = "it refuses".to_owned();
            let failed = |(application, uid)| Receipt::EndFailed { application, uid, message: message.clone() };
            let orphaned = about.map(|(application, record)| Receipt::Orphaned {
                application: application.clone(),
                uid: record.uid.clone(),
            });
            orphaned.chain(ended.map(failed)).collect()
        }
    }
}
