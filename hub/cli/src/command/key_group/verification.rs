//! Asks the hub which key groups it has verified since its start, and asks the user to confirm the members of the others.

use anyhow::{Result, ensure};
use clap::Args;
use serde_json::Value;
use windlass_formats::json;
use windlass_model::{manifest, resource::Kind};

use super::GROUP_LABEL;
use crate::{
    client::{Client, Query},
    command::hub::STATUS,
    output::Output,
};

/// The party that vouches for the members that get a key.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Voucher {
    Hub,
    /// The hub, for a key file that is ahead of it. That may be due to a revert, so connected members are no evidence.
    LaggingHub,
    User,
}

impl Voucher {
    /// Returns the query of a write of keys.
    pub(super) const fn query(self) -> &'static str {
        match self {
            Self::Hub => "",
            Self::LaggingHub => "?restoredKeys=true",
            Self::User => "?confirmMember=true",
        }
    }
}

/// The user's confirmation of the members that get a key.
#[derive(Args, Debug)]
pub(crate) struct MemberConfirmation {
    /// Confirm that these clusters are still members, if the hub cannot verify that after a restart
    #[arg(long, value_name = "CLUSTER", value_delimiter = ',')]
    confirm_members: Vec<String>,
}

impl MemberConfirmation {
    /// Fails unless the flag names every recipient, or the user confirms them on a terminal.
    pub(super) fn require(&self, group: &str, recipients: &[Value], output: &mut Output) -> Result<Voucher> {
        let names: Vec<&str> = recipients.iter().map(manifest::name).collect();
        if names.iter().all(|name| self.confirm_members.iter().any(|it| it.as_str() == *name)) {
            return Ok(Voucher::User);
        }
        let (problem, names) = (unverified_message(group), names.join(","));
        let may_ask = output.is_interactive() && self.confirm_members.is_empty();
        ensure!(
            may_ask && output.confirm(&format!("{problem}. Are all of these still members: {names}?"))?,
            "no key was sent, because {problem}. Run `windlass key-group remove {group}` for each cluster that was removed, \
             and name all others with --confirm-members. The hub lists: {names}"
        );
        Ok(Voucher::User)
    }
}

pub(super) fn unverified_message(group: &str) -> String {
    format!("the hub cannot verify the members of key group {group} since its restart, and may have lost a removal")
}

/// Returns whether the hub is known to have `key_groups.confirm_after_restart`, with which a removal needs no witness.
pub(super) async fn is_confirmation_required(client: &Client) -> bool {
    let status = client.get(STATUS).await.unwrap_or_default();
    json::at(&status, &["status", "confirmsKeyGroups"]) == Some(&Value::Bool(true))
}

/// Returns the warning of `windlass proj lint` if the user can see a key group whose removals a revert could undo.
pub(crate) async fn revert_warning(client: &Client, control: &str) -> Option<String> {
    let query = Query { selector: Some(GROUP_LABEL.to_owned()) };
    let records = client.list(Kind::ConfigMap, Some(control), &query).await.ok()?;
    let groups: Vec<&str> = records.iter().filter_map(|record| manifest::label(record, GROUP_LABEL)).collect();
    if groups.is_empty() || is_confirmation_required(client).await {
        return None;
    }
    Some(format!(
        "warning: a reverted data directory of the hub can bring back a removed member of these key groups, unless the hub \
         configuration has key_groups.confirm_after_restart = true: {}",
        groups.join(", ")
    ))
}

/// The hub's status with its verified groups. Read it before a group's ConfigMap, which a connecting member can change.
pub(super) struct VerifiedGroups(Value);

impl VerifiedGroups {
    pub(super) async fn fetch(client: &Client) -> Result<Self> {
        Ok(Self(client.get(&format!("{STATUS}?keyGroups=true")).await?))
    }

    /// Returns whether the hub accepts keys for a group with this voucher. A hub of an earlier Windlass version accepts all.
    pub(super) fn include(&self, group: &str, voucher: Voucher) -> bool {
        let field = match voucher {
            Voucher::Hub => "verifiedKeyGroups",
            Voucher::LaggingHub => "restorableKeyGroups",
            Voucher::User => return true,
        };
        let groups = json::at(&self.0, &["status", field]).and_then(Value::as_array);
        groups.is_none_or(|groups| groups.iter().any(|it| it.as_str() == Some(group)))
    }
}

#[cfg(test)]
mod tests {
    use std::io;

    use serde_json::json;

    use super::*;

    #[test]
    fn a_key_file_that_is_ahead_needs_more_than_a_verified_group() {
        let groups = VerifiedGroups(json!({"status": {"verifiedKeyGroups": ["prod"], "restorableKeyGroups": []}}));
        assert!(groups.include("prod", Voucher::Hub) && !groups.include("prod", Voucher::LaggingHub));
        assert!(VerifiedGroups(json!({"status": {}})).include("prod", Voucher::LaggingHub));
    }

    #[test]
    fn a_script_must_name_every_recipient() {
        let recipients = ["kept", "lost"].map(|name| json!({"metadata": {"name": name}}));
        let mut output = Output::to(Box::new(io::sink()), Box::new(io::sink()));
        for (names, is_confirmed) in [("", false), ("kept", false), ("lost kept", true)] {
            let flag = MemberConfirmation { confirm_members: names.split_whitespace().map(str::to_owned).collect() };
            assert_eq!(flag.require("prod", &recipients, &mut output).is_ok(), is_confirmed, "{names}");
        }
    }
}
