//! The key groups of a kit for an air-gapped site.

use std::path::PathBuf;

use anyhow::Result;
use windlass_model::resource::Kind;

use super::{GroupName, GroupWithKeys, add_members, expose, parse_name};
use crate::{
    client::{Client, path},
    output::Output,
};

/// A key group that a kit gets the keys of.
#[derive(Clone, Debug)]
pub(crate) struct KitGroup {
    name: String,
    key_file: PathBuf,
}

impl KitGroup {
    /// Parses `NAME=KEYFILE`.
    pub(crate) fn parse(text: &str) -> Result<Self, String> {
        let (name, key_file) = text.split_once('=').ok_or("expected NAME=KEYFILE")?;
        Ok(Self { name: parse_name(name)?, key_file: key_file.into() })
    }

    fn with_keys(&self) -> GroupWithKeys {
        GroupWithKeys { group: GroupName { name: self.name.clone() }, key_file: self.key_file.clone() }
    }

    /// Checks that the group exists, and that the key file has its current key.
    pub(crate) async fn check(&self, client: &Client) -> Result<()> {
        self.with_keys().keys(client).await.map(drop)
    }

    /// Does the same as `windlass key-group add`.
    pub(crate) async fn add(&self, client: &Client, cluster: &str, output: &mut Output) -> Result<()> {
        let member = client.get(&path(Kind::Cluster, None, Some(cluster))).await?;
        add_members(client, &self.with_keys(), &[member], output).await
    }
}

/// Records on this machine that a lost kit has the current key of a group, if the user may read the group.
pub(crate) async fn expose_group(client: &Client, name: &str) -> Result<()> {
    let record = GroupName { name: name.to_owned() }.find(client).await.ok().flatten();
    record.map_or(Ok(()), |record| expose(&record, &[]))
}
