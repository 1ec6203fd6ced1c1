//! Syncs app-of-apps Applications, whose resources are objects in the hub's own API.
//!
//! The leader runs the same sync engine as an agent, and uses the replicated state as the target cluster. Object
//! changes arrive as effects of applied commands, and everything else is read from the current state.
//!
//! The resource inventory and the running operation are stored in the replicated state. A new leader resumes from them
//! with a higher incarnation number, so late reports from the previous leader are rejected.
//!
//! | module | purpose |
//! |---|---|
//! | `children` | The view of a child Application that decides whether its parent waits for it |
//! | `claims` | The ownership of the fields that an import or a user wrote, and that Git has too |
//! | `compare` | Read-only comparison of desired and live objects, for API requests |
//! | `cycles` | The objects of a parent that contain the parent in turn |
//! | `deletions` | The deletions of children that wait, or that their parent takes back |
//! | `denials` | The condition of a parent that lacks the right to write one of its objects |
//! | `holds` | The parents that are held after a restore |
//! | `slot` | The reconciler of one Application, and its status reports |
//! | `port` | The adapter that presents the hub's API to the engine as a cluster |
//! | `removals` | The prunes that wait for a rollout, because they delete Applications under a RolloutPolicy |
//! | `part` | The resources of the same Application that the `in-cluster` agent applies, wave by wave |

mod children;
mod claims;
mod compare;
mod cycles;
mod deletions;
mod denials;
mod dependencies;
mod holds;
mod part;
mod port;
mod removals;
mod slot;

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
    time::{Duration, Instant},
};

use futures::{FutureExt as _, StreamExt as _, stream};
use tokio::sync::broadcast::error::{RecvError, TryRecvError};
use tokio_util::sync::CancellationToken;
use windlass_decide::agents::rules::{self, AffectedClusters};
use windlass_formats::time::Millis;
use windlass_hub_core::{Change, Command, Effect, State, app_of_apps, command::ENVELOPE_OBJECTS_MAX};
use windlass_hub_state::{
    calendar,
    replica::{CommandError, millis},
    wake::{Input, Wakeup},
};
use windlass_interpreter::JqScheduler;
use windlass_model::ids::{Digest, Incarnation, NamespacedName, Ordinal, ReceiptSeq};
use windlass_protocol::message::{AssignmentReceipt, Receipt};

pub(crate) use self::{compare::compare, part::store_share, port::HubApiAdapter};
use self::{holds::HeldParents, slot::ParentSync};

/// The delay after a state change, so that a burst of changes is handled in one pass.
const DEBOUNCE: Duration = Duration::from_millis(10);
/// The interval at which assignments are reloaded even if no change was signalled.
const PERIOD: Millis = Millis::from_secs(30);
/// The delay before a failed status report or takeover from the previous leader is retried.
const RETRY: Millis = Millis::from_secs(1);
/// The maximum number of Applications that are reconciled concurrently.
const CONCURRENT_RECONCILERS: usize = 8;

/// Syncs app-of-apps Applications whenever this hub is the leader, until shutdown.
pub(crate) async fn sync_parents(port: HubApiAdapter, shutdown: CancellationToken) {
    let mut effects = port.replica.live().effects();
    let mut wakeup = Wakeup::new(&port.replica);
    let mut syncer: Option<Syncer> = None;
    loop {
        let can_begin = port.replica.is_leader() && port.replica.state().cluster(app_of_apps::CLUSTER).is_some();
        let wait = syncer.as_ref().map(Syncer::wait).or_else(|| can_begin.then_some(Duration::from_millis(RETRY.0)));
        let deadline = wait.map(|wait| tokio::time::Instant::now() + wait);
        let received = tokio::select! {
            biased;
            () = shutdown.cancelled() => return,
            received = effects.recv() => match received {
                Err(RecvError::Closed) => return,
                received => Some(received.ok()),
            },
            // Parents also read the time, and records whose changes have no effects.
            _ = wakeup.wait(Input::Ticks, deadline) => None,
        };
        if !port.replica.is_leader() {
            syncer = None;
            continue;
        }
        let Some(working) = &mut syncer else {
            syncer = Syncer::begin(&port).await;
            continue;
        };
        if let Some(received) = received {
            working.handle_effects(received.as_deref());
            tokio::time::sleep(DEBOUNCE).await;
        }
        loop {
            match effects.try_recv() {
                Ok(more) => working.handle_effects(Some(&more)),
                Err(TryRecvError::Lagged(_)) => working.handle_effects(None),
                Err(TryRecvError::Empty | TryRecvError::Closed) => break,
            }
        }
        if !working.pass().await {
            syncer = None;
        }
    }
}

/// Returns whether a change to a parent's status or metadata affects its rules, as the end of `PrunePending` does.
fn changes_rules_of_parent(state: &State, change: &Change) -> bool {
    let is_parent = state.assignment(&change.key.name).is_some_and(|it| it.cluster == app_of_apps::CLUSTER);
    is_parent
        && matches!(rules::affected_clusters(state, change), AffectedClusters::These(all) if all.contains(app_of_apps::CLUSTER))
}

/// A monotonic clock that starts at the wall-clock time, so that its readings can be displayed as timestamps.
#[derive(Clone, Copy, Debug)]
struct Clock {
    wall: Millis,
    start: Instant,
}

impl Clock {
    fn now(&self) -> Millis {
        self.wall.plus(millis(self.start.elapsed()))
    }
}

/// The reconcilers of all app-of-apps Applications. It exists only while this hub is the leader.
#[derive(Debug)]
struct Syncer {
    port: HubApiAdapter,
    clock: Clock,
    jq: Arc<JqScheduler>,
    incarnation: Incarnation,
    receipts: ReceiptSeq,
    slots: BTreeMap<(NamespacedName, String), ParentSync>,
    /// Whether the assignments may have changed and must be reloaded in the next pass.
    assignments_changed: bool,
    reload_at: Millis,
    /// The UIDs of deleted children that their parent still lacks at this release and target.
    upheld_deletions: BTreeSet<(String, Ordinal, Option<Digest>)>,
    held: HeldParents,
}

impl Syncer {
    /// Takes over syncing from the previous leader. Returns `None` if there is nothing to sync or the takeover was not
    /// committed.
    async fn begin(port: &HubApiAdapter) -> Option<Self> {
        let known = port.replica.state().cluster(app_of_apps::CLUSTER)?.incarnation;
        let clock = Clock { wall: port.replica.time_of_day(), start: Instant::now() };
        let mut syncer = Self {
            port: port.clone(),
            clock,
            // A parent that waits for a result is polled.
            jq: JqScheduler::new(|| {}),
            incarnation: known.next(),
            receipts: ReceiptSeq::ZERO,
            slots: BTreeMap::new(),
            assignments_changed: true,
            reload_at: clock.now(),
            upheld_deletions: BTreeSet::new(),
            held: HeldParents::new(),
        };
        syncer.commit_reports(Vec::new()).await.ok()?;
        tracing::info!(incarnation = %syncer.incarnation, "this hub is the leader, and now syncs the Applications that create objects on the \
             hub (app-of-apps)");
        Some(syncer)
    }

    /// Returns the time until the next reconciler timer or periodic reload is due.
    fn wait(&self) -> Duration {
        let due =
            self.slots.values().filter_map(ParentSync::next_wake).min().unwrap_or(self.reload_at).min(self.reload_at);
        let wait = due.since(self.clock.now());
        Duration::from_millis(if self.held.is_empty() { wait } else { wait.min(RETRY) }.0)
    }

    /// Passes the effects of an applied command to the reconcilers. `None` means that effects were missed, and
    /// refreshes all Applications.
    fn handle_effects(&mut self, effects: Option<&Vec<Effect>>) {
        let Some(effects) = effects else {
            self.assignments_changed = true;
            self.slots.values_mut().for_each(ParentSync::refresh);
            return;
        };
        let state = self.port.replica.state();
        for effect in effects {
            match effect {
                Effect::Object(change) => {
                    self.assignments_changed |= windlass_hub_core::cluster_modes::pause::is_toggled_by(change)
                        || state.has_dependency_record(app_of_apps::CLUSTER, &change.key.name)
                        || changes_rules_of_parent(&state, change);
                    self.slots.values_mut().for_each(|slot| slot.handle_change(&self.port, &state, change));
                }
                Effect::Desired { cluster, .. } if cluster == app_of_apps::CLUSTER => self.assignments_changed = true,
                Effect::Rules { clusters } => self.assignments_changed |= clusters.contains(app_of_apps::CLUSTER),
                Effect::Refresh { cluster, application, .. } if cluster == app_of_apps::CLUSTER => {
                    let concerned = self.slots.iter_mut().filter(|(key, _)| key.0 == *application);
                    concerned.for_each(|(_, slot)| slot.refresh());
                }
                _ => {}
            }
        }
    }

    /// Runs all reconcilers that have work and reports their status. Returns `false` if another hub has taken over.
    async fn pass(&mut self) -> bool {
        let (state, now) = (self.port.replica.state(), self.clock.now());
        self.assignments_changed |= self.note_holds(&state);
        if std::mem::take(&mut self.assignments_changed) || self.reload_at <= now {
            self.reload_at = now.plus(PERIOD);
            self.assign(&state, now);
        }
        self.cancel_deletions(&state).await;
        self.continue_parents().await;
        self.slots.values_mut().for_each(|slot| slot.wake(&self.port, &state, now));
        let (port, clock, incarnation) = (&self.port, self.clock, self.incarnation);
        self.jq.begin_round();
        let busy = self.slots.values_mut().filter(|slot| slot.is_dirty());
        let work: Vec<_> = busy.map(|slot| slot.drive(port, clock, incarnation).boxed()).collect();
        stream::iter(work).buffer_unordered(CONCURRENT_RECONCILERS).collect::<()>().await;
        self.record_wanted_deletions().await;
        self.report().await
    }

    /// Creates, updates and removes reconcilers to match the assignments and tombstones in the state.
    fn assign(&mut self, state: &State, now: Millis) {
        let Some(hub) = state.cluster(app_of_apps::CLUSTER) else { return };
        let resume = |application: &NamespacedName, uid: &str| {
            state.parent(application).filter(|record| record.uid == uid).map(|record| record.resume.clone())
        };
        let mut current = BTreeMap::new();
        for tombstone in hub.tombstones.values().filter(|it| !self.held.contains_key(&it.application)) {
            let key = (tombstone.application.clone(), tombstone.uid.clone());
            let known = self.slots.remove(&key);
            let mut slot = known.unwrap_or_else(|| {
                let mut assignment = tombstone.assignment();
                assignment.tracking_name = windlass_protocol::message::tracking_name(&key.0, state.control_namespace());
                ParentSync::new(assignment, resume(&key.0, &key.1), &self.jq, now)
            });
            slot.set_rules(rules::of_application(state, &key.0, calendar::moment(state)));
            slot.end(tombstone.cascade);
            current.insert(key, slot);
        }
        for (application, record) in state.assignments_of(app_of_apps::CLUSTER) {
            // Finish deleting an earlier Application of the same name first, because its objects have the same tracking
            // ID.
            if self.held.contains_key(application) || current.keys().any(|(name, _)| name == application) {
                continue;
            }
            let key = (application.clone(), record.uid.clone());
            let assignment = record.assignment(application);
            let mut slot = match self.slots.remove(&key) {
                Some(mut slot) => {
                    slot.assign(assignment);
                    slot
                }
                None => ParentSync::new(assignment, resume(application, &record.uid), &self.jq, now),
            };
            slot.set_rules(rules::of_application(state, application, calendar::moment(state)));
            current.insert(key, slot);
        }
        self.slots = current;
        self.share_dependencies();
    }

    /// Commits the status reports that are due. Returns `false` if they were rejected because another hub has taken
    /// over.
    async fn report(&mut self) -> bool {
        let now = self.clock.now();
        let (mut receipts, mut leases) = (Vec::new(), Vec::new());
        let due: Vec<&mut ParentSync> =
            self.slots.values_mut().filter(|slot| slot.is_report_due(now)).take(ENVELOPE_OBJECTS_MAX).collect();
        for slot in due {
            if let Some((receipt, lease)) = slot.receipt(&self.port, now).await {
                receipts.push(receipt);
                leases.extend(lease);
            }
        }
        if receipts.is_empty() {
            return true;
        }
        let told = self.commit_reports(receipts.clone()).await;
        drop(leases);
        if let Err(error) = &told {
            tracing::warn!(%error, "failed to record the sync status of app-of-apps Applications; retrying");
        }
        for receipt in receipts {
            let (Receipt::V1(AssignmentReceipt { application, uid, .. })
            | Receipt::V2(AssignmentReceipt { application, uid, .. }, _)
            | Receipt::Ended { application, uid, .. }
            | Receipt::Orphaned { application, uid }
            | Receipt::Checked { application, uid, .. }
            | Receipt::EndFailed { application, uid, .. }) = &receipt;
            let key = (application.clone(), uid.clone());
            match (&told, &receipt) {
                (Err(_), _) => self.slots.get_mut(&key).into_iter().for_each(|slot| slot.report_again(now.plus(RETRY))),
                (Ok(()), Receipt::Ended { .. }) => {
                    self.slots.remove(&key);
                    self.assignments_changed = true;
                }
                (Ok(()), _) => self.slots.get_mut(&key).into_iter().for_each(|slot| slot.reported(&receipt)),
            }
        }
        !matches!(told, Err(CommandError::Rejected(_)))
    }

    async fn commit_reports(&mut self, receipts: Vec<Receipt>) -> Result<(), CommandError> {
        let up_to = self.receipts.next();
        let (cluster, incarnation) = (app_of_apps::CLUSTER.to_owned(), self.incarnation);
        let command = Command::Receipts { cluster, incarnation, up_to, receipts };
        self.port.replica.propose("hub", "app-of-apps", Vec::new(), command).await?;
        self.receipts = up_to;
        Ok(())
    }
}
