//! Asks the hub which key groups it has verified since its start, and asks the user to confirm the members of the others.

use anyhow::{Result, ensure};
use clap::Args;
use serde_json::Value;
use windlass_formats::{command, json};
use windlass_model::manifest;

use crate::{client::Client, command::hub::STATUS, output::Output};

/// The party that vouches for the members that get a key.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Voucher {
    Hub,
    User,
}

impl Voucher {
    /// Returns the query of a write of keys.
    pub(super) const fn query(self) -> &'static str {
        match self {
            Self::Hub => "",
            Self::User => "?confirmMember=true",
        }
    }
}

/// The user's confirmation of the members that get a key.
#[derive(Args, Debug)]
pub(crate) struct MemberConfirmation {
    /// Send keys only if these clusters are all the members; needed after a restart with key_groups.confirm_after_restart
    #[arg(long, value_name = "CLUSTER", value_delimiter = ',')]
    confirm_members: Vec<String>,
}

impl MemberConfirmation {
    pub(super) const fn is_given(&self) -> bool {
        !self.confirm_members.is_empty()
    }

    /// Fails unless the flag names every recipient, or the user confirms them on a terminal.
    pub(super) fn require(&self, group: &str, recipients: &[Value], output: &mut Output) -> Result<Voucher> {
        let names: Vec<&str> = recipients.iter().map(manifest::name).collect();
        if names.iter().all(|name| self.confirm_members.iter().any(|it| it.as_str() == *name)) {
            return Ok(Voucher::User);
        }
        let problem =
            if self.is_given() { "--confirm-members omits a member".to_owned() } else { unverified_message(group) };
        let names = names.join(",");
        let may_ask = output.is_interactive() && self.confirm_members.is_empty();
        ensure!(
            may_ask && output.confirm(&format!("{problem}. Are all of these still members: {names}?"))?,
            "no key was sent, because {problem}. Run `{}` for each cluster that was removed, and name all others \
             with --confirm-members. The hub lists: {names}",
            command!("windlass key-group remove {}", group)
        );
        Ok(Voucher::User)
    }
}

pub(super) fn unverified_message(group: &str) -> String {
    format!("the hub cannot verify the members of key group {group} since its restart, and may have lost a removal")
}

/// The hub's status with its verified groups. Read it before a group's ConfigMap, which a connecting member can change.
pub(super) struct VerifiedGroups(Value);

impl VerifiedGroups {
    pub(super) async fn fetch(client: &Client) -> Result<Self> {
        Ok(Self(client.get(&format!("{STATUS}?keyGroups=true")).await?))
    }

    /// Returns whether the hub accepts keys for a group without a confirmation.
    pub(super) fn include(&self, group: &str) -> bool {
        let groups = json::at(&self.0, &["status", "verifiedKeyGroups"]).and_then(Value::as_array);
        groups.is_some_and(|groups| groups.iter().any(|it| it.as_str() == Some(group)))
    }
}

#[cfg(test)]
mod tests {
    use std::io;

    use serde_json::json;

    use super::*;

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
