//! The key groups of a kit for an air-gapped site.

use std::path::PathBuf;

use anyhow::Result;
use serde_json::{Value, json};
use windlass_formats::json;
use windlass_hub_core::key_groups::ROTATION_DUE;
use windlass_model::{manifest, resource::Kind, sops::GroupMembership};

use super::{GROUP_LABEL, GroupName, GroupWithKeys, add_members, entitlement::holder_key, parse_name};
use crate::{
    client::{Client, Query, path},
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

/// Marks the groups of a cluster for rotation, and returns their names. A cluster without an agent also leaves them.
pub(crate) async fn mark_for_rotation(client: &Client, name: &str, has_agent: bool) -> Result<Vec<String>> {
    let cluster = client.get(&path(Kind::Cluster, None, Some(name))).await?;
    let (memberships, holder) = (GroupMembership::of_cluster(&cluster), holder_key(&cluster));
    let query = Query { selector: Some(GROUP_LABEL.to_owned()) };
    let records = client.strict().list(Kind::ConfigMap, Some(client.control_namespace().await?), &query).await?;
    let mut marked = Vec::new();
    for record in &records {
        let group = GroupName { name: manifest::label(record, GROUP_LABEL).unwrap_or_default().to_owned() };
        if !memberships.contains_key(&group.name) && json::at(record, &["data", holder.as_str()]).is_none() {
            continue;
        }
        let mut data = json!({ROTATION_DUE: "true"});
        if !has_agent {
            json::set(&mut data, &[holder.as_str()], Value::Null);
        }
        client.patch(&group.path(client).await?, &json!({"data": data})).await?;
        if !has_agent {
            group.annotate(client, name, None).await?;
        }
        marked.push(group.name);
    }
    Ok(marked)
}
