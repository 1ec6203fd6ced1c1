//! Keeps the newer keys of a key group from a member whose removal the hub has lost with a reverted data directory.
//!
//! A revert needs a restart of the hubs. So a member is verified if its copy of the keys was written after this hub's start.
//! A whole group is verified once all members have connected since then, because a member that received a removal makes the
//! group unconfirmed when it connects. A removed member can hide its removal, so that takes two members. Air-gapped sites
//! learn of a removal too late to reveal it.
//!
//! This module gathers the evidence. [`CopyWrite::required_evidence`] decides which of it a write needs.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::{Mutex, MutexGuard, PoisonError, Weak},
    time::Duration,
};

use serde_json::Value;
use tokio::sync::OnceCell;
use windlass_decide::key_groups::{CopyWrite, RequiredEvidence, StoredCopy};
use windlass_formats::{json, time::Millis};
use windlass_hub_core::{
    ObjectKey, Rejection, State,
    command::{Part, Write},
    key_groups::{HOLDER_PREFIX, UNCONFIRMED_ENTRY, is_group_record},
};
use windlass_hub_state::replica::CommandError;
use windlass_model::{
    ids::Digest,
    resource::Kind,
    sops::{GROUP_ANNOTATION_PREFIX, GROUP_RECORD_PREFIX, GroupMembership},
};
use windlass_raft::ProposeError;

use crate::server::entry::{ApiRequest, ApiServer};

/// The query parameter with which a user confirms that the Cluster of a write is still a member.
const CONFIRMATION_PARAMETER: &str = "confirmMember";
/// The query parameter with which a client reports that its key file has a key that the hub's record of the group lacks.
const RESTORATION_PARAMETER: &str = "restoredKeys";
/// The maximum number of attempts to list the inherited copies at the start. They take at least ten minutes.
const LISTING_ATTEMPTS_MAX: u32 = 2_400;
/// The uptime until which a request waits for members to connect. By then, the hubs have also ended the sessions that they
/// found in their stored state, which takes two checks, 5 s apart.
const SESSIONS_CHECKED_AFTER: Millis = Millis::from_secs(15);
const POLL_INTERVAL: Duration = Duration::from_millis(250);
/// The time for which a check waits for the other hubs to report their sessions.
const PROBE_TIMEOUT: Duration = Duration::from_secs(2);

/// The facts about key groups that this hub has gathered since its start. They are never stored, so no revert brings them back.
#[derive(Debug, Default)]
pub(crate) struct GroupEvidence {
    /// The digests of the copies of keys that existed at the start.
    inherited: OnceCell<BTreeSet<Digest>>,
    /// The names of the groups whose members have all connected.
    connected: Mutex<BTreeSet<String>>,
}

/// The names of the groups whose members get newer keys without a confirmation.
#[derive(Debug, Default)]
pub(crate) struct VerifiedGroups {
    pub(crate) for_rotation: Vec<String>,
    /// The groups for which that also applies to a key file that is ahead of the hub.
    pub(crate) for_restoration: Vec<String>,
}

impl GroupEvidence {
    fn connected(&self) -> MutexGuard<'_, BTreeSet<String>> {
        self.connected.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Returns whether a copy of keys may be older than the hub's start.
    fn is_inherited(&self, copy: &GroupMembership) -> bool {
        self.inherited.get().is_none_or(|copies| copies.contains(&Digest::of(copy.wrapped.as_bytes())))
    }

    fn classify(&self, copy: Option<&GroupMembership>) -> StoredCopy {
        match copy {
            None => StoredCopy::Absent,
            Some(copy) if self.is_inherited(copy) => StoredCopy::Inherited,
            Some(_) => StoredCopy::Fresh,
        }
    }
}

/// Returns the copies of keys that the Cluster with this name has, by group name.
fn copies_of(state: &State, cluster: &str) -> BTreeMap<String, GroupMembership> {
    let record = state.object(&ObjectKey::new(Kind::Cluster, "", cluster));
    record.map(|record| GroupMembership::of_cluster(&record.value())).unwrap_or_default()
}

/// Returns the entries in a group's ConfigMap, by the name of the Cluster.
fn entries(record: &Value) -> BTreeMap<String, String> {
    let fields = record.get("data").and_then(Value::as_object).into_iter().flatten();
    fields
        .filter_map(|(field, entry)| Some((field.strip_prefix(HOLDER_PREFIX)?.to_owned(), entry.as_str()?.to_owned())))
        .collect()
}

fn listed_members(state: &State, group: &str) -> Vec<String> {
    let record = state.object(&state.control_key(Kind::ConfigMap, format!("{GROUP_RECORD_PREFIX}{group}")));
    record.map(|record| entries(&record.value()).into_keys().collect()).unwrap_or_default()
}

/// Returns the UIDs of a group's members, unless their connections cannot verify the group.
fn possible_witnesses(state: &State, group: &str) -> Option<Vec<String>> {
    let uid = |name: &String| Some(state.object(&ObjectKey::new(Kind::Cluster, "", name.as_str()))?.uid.clone());
    let members: Vec<String> = listed_members(state, group).iter().filter_map(uid).collect();
    (members.len() > 1 && !members.iter().any(|member| state.is_air_gapped(member))).then_some(members)
}

fn refusal(group: &str, cluster: &str) -> CommandError {
    CommandError::Rejected(Rejection::Forbidden(format!(
        "the hub cannot verify since its restart that cluster {cluster} is still a member of key group {group}. With a CLI \
         of the hub's Windlass version, run `windlass key-group remove {group}` for each cluster that was removed, \
         `windlass key-group add {group}` for all others, and then `windlass key-group rotate {group}`"
    )))
}

/// Lists the inherited copies as soon as the hub has a majority, so that later writes through other hubs count as new.
pub(crate) async fn list_copies_at_start(server: Weak<ApiServer>) {
    for _ in 0..LISTING_ATTEMPTS_MAX {
        let Some(running) = server.upgrade() else { return };
        if running.catch_up_on_copies().await.is_ok() {
            return;
        }
        drop(running);
        tokio::time::sleep(POLL_INTERVAL).await;
    }
    tracing::warn!(
        attempts = LISTING_ATTEMPTS_MAX,
        "failed to list the members of key groups, because this hub has had no majority since its start; it treats every \
         member as unverified that gets its keys before this hub's next key group request"
    );
}

impl ApiServer {
    /// Waits for the newest state, and lists the inherited copies if this is the first time.
    async fn catch_up_on_copies(&self) -> Result<(), CommandError> {
        let state =
            Box::pin(self.newest_state()).await.map_err(|_| ProposeError::NotLeader { leader: None, address: None })?;
        let list = || {
            let clusters = state.objects(Kind::Cluster, None);
            let members = clusters.filter(|(_, record)| record.has_annotation_with_prefix(GROUP_ANNOTATION_PREFIX));
            let copies = members.flat_map(|(_, record)| GroupMembership::of_cluster(&record.value()).into_values());
            let digests: BTreeSet<Digest> = copies.map(|copy| Digest::of(copy.wrapped.as_bytes())).collect();
            std::future::ready(digests)
        };
        self.key_groups.inherited.get_or_init(list).await;
        Ok(())
    }

    /// Rejects a write of a member's keys that lacks the required evidence.
    pub(crate) async fn check_group_keys(&self, request: &ApiRequest, write: &Write) -> Result<(), CommandError> {
        let Write::Replace { key, part: Part::Main, body, .. } = write else { return Ok(()) };
        let (replica, cluster) = (&self.context.replica, key.name.name.as_str());
        let parse = || serde_json::from_str::<Value>(body).unwrap_or_default();
        if key.kind == Kind::ConfigMap && is_group_record(replica.state().control_namespace(), &key.name) {
            return self.check_group_entries(key, &parse()).await;
        }
        if key.kind != Kind::Cluster {
            return Ok(());
        }
        let copies = GroupMembership::of_cluster(&parse());
        if copies.is_empty() || copies == copies_of(&replica.state(), cluster) {
            return Ok(());
        }
        self.catch_up_on_copies().await?;
        if request.query.flag(CONFIRMATION_PARAMETER) {
            return Ok(());
        }
        let stored = copies_of(&replica.state(), cluster);
        let is_restored = request.query.flag(RESTORATION_PARAMETER);
        for (group, new) in &copies {
            let old = stored.get(group);
            let added_keys = new.generation.saturating_sub(old.map_or(0, |old| old.generation));
            let change = CopyWrite { stored: self.key_groups.classify(old), added_keys, is_restored };
            if old != Some(new) && !self.has_evidence(group, change).await {
                return Err(refusal(group, cluster));
            }
        }
        Ok(())
    }

    /// Returns whether the hub accepts a write without the user's confirmation.
    async fn has_evidence(&self, group: &str, write: CopyWrite) -> bool {
        match write.required_evidence(self.context.confirm_key_groups) {
            RequiredEvidence::Nothing => true,
            RequiredEvidence::Connections => Box::pin(self.await_members(group)).await,
            RequiredEvidence::Confirmation => false,
        }
    }

    /// Rejects the empty entry with which an earlier CLI's `restore` would confirm a member that no user has added again.
    async fn check_group_entries(&self, key: &ObjectKey, new: &Value) -> Result<(), CommandError> {
        let mut emptied = entries(new);
        emptied.retain(|_, entry| entry.is_empty());
        if emptied.is_empty() {
            return Ok(());
        }
        self.catch_up_on_copies().await?;
        let (state, group) = (self.context.replica.state(), key.name.name.strip_prefix(GROUP_RECORD_PREFIX));
        let (Some(old), Some(group)) = (state.object(key).map(|record| record.value()), group) else { return Ok(()) };
        let is_unverified = |cluster: &&String| {
            json::text(&old, &["data", format!("{HOLDER_PREFIX}{cluster}").as_str()]) == UNCONFIRMED_ENTRY
                && self.has_inherited_copy(&state, cluster, group)
        };
        emptied.keys().find(is_unverified).map_or(Ok(()), |cluster| Err(refusal(group, cluster)))
    }

    fn has_inherited_copy(&self, state: &State, cluster: &str, group: &str) -> bool {
        copies_of(state, cluster).get(group).is_some_and(|copy| self.key_groups.is_inherited(copy))
    }

    /// Returns the verified groups. A caller that may not read all ConfigMaps gets none.
    pub(crate) async fn verified_groups(&self, request: &ApiRequest) -> Result<VerifiedGroups, CommandError> {
        if request.has_partial_access(Kind::ConfigMap) {
            return Ok(VerifiedGroups::default());
        }
        self.catch_up_on_copies().await?;
        let state = self.context.replica.state();
        let groups: Vec<String> = state
            .objects(Kind::ConfigMap, Some(state.control_namespace()))
            .filter_map(|(key, _)| key.name.name.strip_prefix(GROUP_RECORD_PREFIX).map(str::to_owned))
            .collect();
        let mut verified = VerifiedGroups::default();
        for group in groups {
            let is_old = listed_members(&state, &group).iter().any(|it| self.has_inherited_copy(&state, it, &group));
            let rotation = CopyWrite::rotation(if is_old { StoredCopy::Inherited } else { StoredCopy::Fresh });
            if self.has_evidence(&group, CopyWrite { is_restored: true, ..rotation }).await {
                verified.for_restoration.push(group.clone());
            }
            if self.has_evidence(&group, rotation).await {
                verified.for_rotation.push(group);
            }
        }
        Ok(verified)
    }

    /// Returns whether the connections of its members verify a group. A hub that has just started waits for them.
    async fn await_members(&self, group: &str) -> bool {
        loop {
            if self.key_groups.connected().contains(group) {
                return true;
            }
            let is_last_try = self.context.fitness.uptime() >= SESSIONS_CHECKED_AFTER;
            let state = self.context.replica.state();
            let Some(members) = possible_witnesses(&state, group) else { return false };
            if self.have_sessions(&state, &members, is_last_try).await {
                self.key_groups.connected().insert(group.to_owned());
                return true;
            }
            if is_last_try {
                return false;
            }
            tokio::time::sleep(POLL_INTERVAL).await;
        }
    }

    /// Returns whether the Clusters with these UIDs are all connected. The stored sessions of other hubs count only if they
    /// `are_checked`, because they may come from the reverted data.
    pub(crate) async fn have_sessions(&self, state: &State, clusters: &[String], are_checked: bool) -> bool {
        let (own, mut others) = (self.context.replica.raft().identity().node, BTreeSet::new());
        for cluster in clusters {
            if self.context.backend.has_session(cluster) {
                continue;
            }
            let node = state.cluster(cluster).and_then(|record| record.session);
            let Some(node) = node.filter(|node| are_checked && *node != own) else { return false };
            others.insert(node);
        }
        if others.is_empty() {
            return true;
        }
        // A hub that is down or has just started has fewer sessions than the state records.
        let reported = Box::pin(self.context.fitness.probe_members(PROBE_TIMEOUT)).await;
        others.into_iter().all(|node| {
            let recorded = state.clusters().filter(|(_, record)| record.session == Some(node)).count();
            reported.get(&node).is_some_and(|hub| usize::try_from(hub.sessions).is_ok_and(|open| open >= recorded))
        })
    }
}
