//! Decides whether the hub can have lost a removal from a key group, because its data directory was reverted.
//!
//! A revert needs a restart of the hubs. So the list of members is verified if that was recorded after the hub's start, or
//! if every member has connected since then: a member that received the removal makes the group unconfirmed when it
//! connects. A removed member can hide the removal, so a group needs two. Air-gapped sites learn of it too late to tell.

use std::time::Duration;

use anyhow::{Result, ensure};
use clap::Args;
use serde_json::{Value, json};
use windlass_formats::{json, time::Millis};
use windlass_hub_core::key_groups::HOLDER_PREFIX;
use windlass_model::{
    manifest,
    resource::{ClusterPhase, Kind},
    views::ClusterRef,
};

use super::{GroupName, entitlement::holder_key};
use crate::{
    client::{Client, Query},
    command::hub::STATUS,
    output::Output,
};

/// The key in a group's ConfigMap with the hub's time, in milliseconds, at which the members were last verified.
const VERIFIED_AT: &str = "verifiedAt";
/// The uptime from which a hub has ended the sessions that it found in its stored state. It takes two checks, 5 s apart.
const SESSIONS_CHECKED_AFTER: Millis = Millis::from_secs(15);
/// The pause between two checks whether a member has received a removal, and their maximum number.
const WITNESS_POLL: Duration = Duration::from_millis(500);
const WITNESS_POLLS_MAX: usize = 10;

/// The user's confirmation of the members that get a key.
#[derive(Args, Debug)]
pub(crate) struct MemberConfirmation {
    /// Confirm that these clusters are still members, if the hub cannot verify that after a restart
    #[arg(long, value_name = "CLUSTER", value_delimiter = ',')]
    confirm_members: Vec<String>,
}

impl MemberConfirmation {
    pub(super) const fn is_given(&self) -> bool {
        !self.confirm_members.is_empty()
    }

    /// Fails unless the flag names every recipient, or the user confirms them on a terminal.
    pub(super) fn require(&self, group: &str, recipients: &[Value], output: &mut Output) -> Result<()> {
        let names: Vec<&str> = recipients.iter().map(manifest::name).collect();
        if names.iter().all(|name| self.confirm_members.iter().any(|it| it.as_str() == *name)) {
            return Ok(());
        }
        let (problem, names) = (unverified_message(group), names.join(","));
        let may_ask = output.is_interactive() && !self.is_given();
        ensure!(
            may_ask && output.confirm(&format!("{problem}. Are all of these still members: {names}?"))?,
            "no key was sent, because {problem}. Run `windlass key-group remove {group}` for each cluster that was removed, \
             and name all others with --confirm-members. The hub lists: {names}"
        );
        Ok(())
    }
}

pub(super) fn unverified_message(group: &str) -> String {
    format!("the hub cannot verify the members of key group {group} since its restart, and may have lost a removal")
}

/// The status of the hub. Read it before the Clusters, and those before the ConfigMap whose entries decide.
pub(super) struct HubRun(Value);

impl HubRun {
    pub(super) async fn fetch(client: &Client) -> Result<Self> {
        Ok(Self(client.get(STATUS).await?))
    }

    /// Returns zero for a hub of an earlier Windlass version, whose groups are then all verified.
    fn millis(&self, field: &str) -> Millis {
        Millis(json::at(&self.0, &["status", field]).and_then(Value::as_u64).unwrap_or_default())
    }

    pub(super) fn now(&self) -> Millis {
        self.millis("timeMilliseconds")
    }

    fn uptime(&self) -> Millis {
        self.millis("uptimeMilliseconds")
    }

    fn start(&self) -> Millis {
        self.now().since(self.uptime())
    }

    /// Returns whether a hub has as many sessions as the Clusters claim. One that is down or has just started has fewer.
    fn has_sessions(&self, node: u64, clusters: &[Value]) -> bool {
        let recorded = clusters.iter().filter(|it| ClusterRef::new(it).status().hub() == Some(node)).count();
        let mut hubs = json::at(&self.0, &["status", "hubs"]).and_then(Value::as_array).into_iter().flatten();
        let hub = hubs.find(|hub| hub.get("node").and_then(Value::as_u64) == Some(node));
        let open = hub.and_then(|hub| usize::try_from(hub.get("sessions")?.as_u64()?).ok());
        open.is_some_and(|open| open >= recorded)
    }

    fn is_recorded(&self, record: &Value) -> bool {
        Millis(json::text(record, &["data", VERIFIED_AT]).parse().unwrap_or_default()) >= self.start()
    }

    /// Returns whether the hub cannot have lost a removal that a member or this ConfigMap would reveal.
    pub(super) fn verifies(&self, record: &Value, clusters: &[Value]) -> bool {
        if self.is_recorded(record) {
            return true;
        }
        let (members, mut nodes) = (listed(record, clusters), Vec::new());
        for member in &members {
            let status = ClusterRef::new(member).status();
            let since = status.last_transition_time().and_then(Millis::parse_rfc3339);
            match status.hub() {
                Some(_) if since.is_some_and(|since| since >= self.start()) => {}
                Some(node) if self.uptime() >= SESSIONS_CHECKED_AFTER => nodes.push(node),
                Some(_) | None => return false,
            }
        }
        nodes.sort_unstable();
        nodes.dedup();
        members.len() > 1 && nodes.into_iter().all(|node| self.has_sessions(node, clusters))
    }
}

/// Returns the Clusters that a group's ConfigMap lists.
fn listed<'a>(record: &Value, clusters: &'a [Value]) -> Vec<&'a Value> {
    clusters.iter().filter(|it| json::at(record, &["data", holder_key(it).as_str()]).is_some()).collect()
}

/// Returns whether `clusters` include every member in a group's ConfigMap.
pub(super) fn include_all_members(record: &Value, clusters: &[Value]) -> bool {
    let fields = record.get("data").and_then(Value::as_object).into_iter().flatten();
    fields.filter(|(field, _)| field.starts_with(HOLDER_PREFIX)).count() == listed(record, clusters).len()
}

/// Returns whether a member's agent has saved its newest desired state, and could therefore reveal a lost removal.
pub(super) fn has_witness(record: &Value, clusters: &[Value]) -> bool {
    listed(record, clusters).into_iter().any(|member| {
        let status = ClusterRef::new(member).status();
        status.generation().is_some() && status.acknowledged_generation() >= status.generation()
    })
}

pub(super) fn no_witness_message(group: &str) -> String {
    format!(
        "warning: no member of key group {group} has acknowledged the last removal, so a hub whose data directory is \
         reverted could lose it unnoticed; rotate the key now"
    )
}

async fn all_clusters(client: &Client) -> Result<Vec<Value>> {
    Ok(client.list(Kind::Cluster, None, &Query { selector: None }).await?)
}

impl GroupName {
    /// Returns the hub's time, and whether the members are verified. A hub that has just started gets time to hear from them.
    pub(super) async fn verify(&self, client: &Client, confirmation: &MemberConfirmation) -> Result<(Millis, bool)> {
        let hub = HubRun::fetch(client).await?;
        let Some(record) = self.find(client).await? else { return Ok((hub.now(), false)) };
        if hub.is_recorded(&record) {
            return Ok((hub.now(), true));
        }
        let clusters = all_clusters(client).await?;
        let (members, is_verified) = (listed(&record, &clusters), hub.verifies(&record, &clusters));
        let may_connect = members.len() > 1 && members.iter().all(|it| !ClusterRef::new(it).spec().is_air_gapped());
        if is_verified || !may_connect || confirmation.is_given() {
            return Ok((hub.now(), is_verified));
        }
        tokio::time::sleep(Duration::from_millis(SESSIONS_CHECKED_AFTER.since(hub.uptime()).0)).await;
        let hub = HubRun::fetch(client).await?;
        Ok((hub.now(), hub.verifies(&record, &all_clusters(client).await?)))
    }

    pub(super) async fn record_verification(&self, client: &Client, time: Millis) -> Result<()> {
        let patch = json!({"data": {VERIFIED_AT: time.0.to_string()}});
        Ok(client.patch_without_response(&self.path(client).await?, &patch).await?)
    }

    /// Waits briefly for a connected member to acknowledge a removal, and returns whether one has.
    pub(super) async fn await_witness(&self, client: &Client) -> Result<bool> {
        let record = self.get(client).await?;
        for _ in 0..WITNESS_POLLS_MAX {
            let clusters = all_clusters(client).await?;
            if has_witness(&record, &clusters) {
                return Ok(true);
            }
            let mut phases = listed(&record, &clusters).into_iter().map(|it| ClusterRef::new(it).phase().known());
            if !phases.any(|phase| phase == Some(ClusterPhase::Connected)) {
                break;
            }
            tokio::time::sleep(WITNESS_POLL).await;
        }
        Ok(false)
    }
}

#[cfg(test)]
mod tests {
    use std::io;

    use super::*;

    /// Returns a hub that started 100 s after the Unix epoch.
    fn hub(uptime_seconds: u64, sessions: usize) -> HubRun {
        let (uptime, hubs) = (uptime_seconds * 1000, json!([{"node": 1, "sessions": sessions}]));
        HubRun(json!({"status": {"timeMilliseconds": 100_000 + uptime, "uptimeMilliseconds": uptime, "hubs": hubs}}))
    }

    fn cluster(name: &str, connected_at: Option<u64>) -> Value {
        let status = connected_at.map(|it| json!({"hub": 1, "lastTransitionTime": Millis::from_secs(it).rfc3339()}));
        json!({"metadata": {"name": name}, "status": status})
    }

    fn record(verified_at: &str) -> Value {
        json!({"data": {"holder.kept": "", "holder.lost": "", VERIFIED_AT: verified_at}})
    }

    #[test]
    fn members_are_verified_only_by_evidence_from_after_the_start() {
        let pair = |kept| [cluster("kept", kept), cluster("lost", Some(101))];
        let old = record("99999");
        assert!(hub(5, 1).verifies(&record("100000"), &pair(None)));
        assert!(hub(5, 2).verifies(&old, &pair(Some(101))));
        assert!(!hub(60, 1).verifies(&old, &pair(None)), "the witness is disconnected");
        assert!(!hub(5, 2).verifies(&old, &pair(Some(50))), "the session may be from the reverted data");
        assert!(!hub(60, 1).verifies(&old, &pair(Some(50))), "the hub lacks the session");
        assert!(hub(60, 2).verifies(&old, &pair(Some(50))));
        assert!(!hub(60, 1).verifies(&old, &[cluster("lost", Some(101))]), "a member vouches for itself");
        assert!(HubRun(json!({})).verifies(&json!({}), &[]), "a hub of an earlier version");
    }

    #[test]
    fn a_script_must_name_every_recipient() {
        let recipients = [cluster("kept", None), cluster("lost", None)];
        let mut output = Output::to(Box::new(io::sink()), Box::new(io::sink()));
        for (names, is_confirmed) in [("", false), ("kept", false), ("lost kept", true)] {
            let flag = MemberConfirmation { confirm_members: names.split_whitespace().map(str::to_owned).collect() };
            assert_eq!(flag.require("prod", &recipients, &mut output).is_ok(), is_confirmed, "{names}");
        }
        assert!(include_all_members(&record(""), &recipients) && !include_all_members(&record(""), &recipients[..1]));
    }

    #[test]
    fn only_a_remaining_member_that_is_up_to_date_witnesses_a_removal() {
        for (name, acknowledged, expected) in [("kept", 2, true), ("kept", 1, false), ("removed", 2, false)] {
            let status = json!({"generation": 2, "acknowledgedGeneration": acknowledged});
            assert_eq!(has_witness(&record(""), &[json!({"metadata": {"name": name}, "status": status})]), expected);
        }
    }
}
