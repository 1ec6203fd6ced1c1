//! `windlass key-group`: manages age keys that several clusters share for SOPS files.
//!
//! Private keys never reach the hub unencrypted. A ConfigMap records the group's public key, and an annotation of each member
//! Cluster contains the private keys, encrypted to that cluster's agent.

mod audience;
mod delivery;
mod entitlement;
mod key_file;
pub(super) mod kits;
mod verification;

use std::{
    collections::BTreeSet,
    fs,
    path::{Path, PathBuf},
};

use anyhow::{Context as _, Result, ensure};
use clap::{Args, Subcommand};
use serde_json::{Value, json};
use windlass_encryption::{Keyring, Recipient, encrypt_armored};
use windlass_formats::{command, json};
use windlass_hub_core::key_groups::{HOLDER_PREFIX, ROTATION_DUE};
use windlass_model::{
    ids::Epoch,
    manifest,
    resource::Kind,
    sops::{GROUP_ANNOTATION_PREFIX, GroupMembership, KeySource},
    status::RECIPIENT,
    views::ClusterRef,
};
use windlass_sops::{GROUP_FINGERPRINTS, fingerprint};

use self::{
    audience::Audience,
    entitlement::{generation, holder, holder_key, is_unconfirmed, roster},
    key_file::GroupKeys,
    verification::{MemberConfirmation, VerifiedGroups, Voucher},
};
use super::{
    cluster::recipients::{ClusterSelection, print_rule, recipient_of},
    revocations::Revocations,
};
use crate::{
    client::{Client, Query, WriteRequest, path},
    forecast::{WriteFlags, Writer},
    output::{Output, Table},
};

/// The label of a group's ConfigMap, with the group's name.
const GROUP_LABEL: &str = "windlass.io/key-group";
/// The maximum length of a group's name, which is a label value and part of an annotation's name.
const NAME_CHARS_MAX: usize = 63;

#[derive(Debug, Subcommand)]
pub(crate) enum KeyGroupCommand {
    /// Create a key group, and write its private key to a new key file
    ///
    /// Keep the key file safe. You need it to add members and to rotate the key, and the hub has no readable copy.
    Create(Members),
    /// List the key groups and their members
    #[command(visible_alias = "ls")]
    List,
    /// Print a .sops.yaml that encrypts to the current key of a group
    Recipients(GroupName),
    /// Add clusters to a key group
    ///
    /// The clusters can then decrypt every file of the group, without a commit.
    Add(Members),
    /// Remove clusters from a key group
    ///
    /// A removed cluster may have kept the keys. Rotate the group's key and change the secrets afterwards.
    Remove {
        #[command(flatten)]
        group: GroupName,
        #[command(flatten)]
        clusters: ClusterSelection,
        /// Key file in which to record the removal, for a rotation on another machine after the hub was reverted
        #[arg(long, value_name = "FILE")]
        key_file: Option<PathBuf>,
        #[command(flatten)]
        write: WriteFlags,
    },
    /// Add a new key to a group, and give it to the current members
    ///
    /// Members keep the earlier keys, so that existing files and rollbacks keep working.
    Rotate {
        #[command(flatten)]
        group: GroupWithKeys,
        /// Only print the clusters that would get the new key
        #[arg(long)]
        dry_run: bool,
        #[command(flatten)]
        confirmation: MemberConfirmation,
    },
    /// Print the keys of a group, encrypted to an age recipient
    Backup {
        #[command(flatten)]
        group: GroupWithKeys,
        /// Public age key that can decrypt the backup
        #[arg(long, value_name = "RECIPIENT")]
        to: String,
    },
    /// Restore a key file from a backup, or a group from its key file
    ///
    /// The command registers the group if the hub lacks it, and finishes an interrupted rotation. After a restore of the
    /// hub, add the members again.
    Restore(Restore),
    /// Delete a key group that has no members
    Delete {
        #[command(flatten)]
        group: GroupName,
        #[command(flatten)]
        write: WriteFlags,
    },
}

#[derive(Args, Debug)]
pub(crate) struct GroupName {
    /// Name of the key group
    #[arg(value_parser = parse_name)]
    name: String,
}

#[derive(Args, Debug)]
pub(crate) struct GroupWithKeys {
    #[command(flatten)]
    group: GroupName,
    /// File with the private keys of the group
    #[arg(long, value_name = "FILE")]
    key_file: PathBuf,
}

#[derive(Args, Debug)]
pub(crate) struct Members {
    #[command(flatten)]
    group: GroupWithKeys,
    #[command(flatten)]
    clusters: ClusterSelection,
}

#[derive(Args, Debug)]
pub(crate) struct Restore {
    #[command(flatten)]
    group: GroupWithKeys,
    /// Backup from which to create the key file
    #[arg(long, value_name = "FILE", requires = "identity")]
    from: Option<PathBuf>,
    /// File with the private age key that decrypts the backup
    #[arg(long, value_name = "FILE", requires = "from")]
    identity: Option<PathBuf>,
    #[command(flatten)]
    confirmation: MemberConfirmation,
}

/// The origin of the newest key that a command publishes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum KeyOrigin {
    Generated,
    KeyFile,
}

impl KeyOrigin {
    /// Returns whether the rotation that a group's ConfigMap calls for is still due. A removed member or a revoked kit may
    /// have any key that existed before this command.
    fn stays_due(self, record: Option<&Value>) -> bool {
        self == Self::KeyFile && record.is_some_and(|record| json::at(record, &["data", ROTATION_DUE]).is_some())
    }
}

fn parse_name(name: &str) -> Result<String, String> {
    let is_valid = KeySource::parse(&format!("group:{name}")).is_some()
        && name.len() <= NAME_CHARS_MAX
        && !name.ends_with(['-', '.']);
    let expected = || format!("expected up to {NAME_CHARS_MAX} lower-case letters, digits and inner hyphens");
    is_valid.then(|| name.to_owned()).ok_or_else(expected)
}

pub(crate) async fn run(client: &Client, command: KeyGroupCommand, output: &mut Output) -> Result<()> {
    if !matches!(command, KeyGroupCommand::Remove { .. }) {
        Revocations::of_user().check_kits(client).await?;
    }
    match command {
        KeyGroupCommand::Create(options) => Box::pin(create(client, &options, output)).await,
        KeyGroupCommand::List => list(client, output).await,
        KeyGroupCommand::Recipients(group) => {
            let recipient: Recipient = json::text(&group.get(client).await?, &["data", RECIPIENT]).parse()?;
            print_rule(&[(recipient.to_string(), format!("group:{}", group.name))], output)
        }
        KeyGroupCommand::Add(Members { group, clusters }) => {
            add_members(client, &group, &selected(client, &clusters).await?, output).await
        }
        KeyGroupCommand::Remove { group, clusters, key_file, write } => {
            Box::pin(remove(write.writer(client, output), group, &clusters, key_file)).await
        }
        KeyGroupCommand::Rotate { group, dry_run, confirmation } => {
            Box::pin(rotate(client, &group, (dry_run, &confirmation), output)).await
        }
        KeyGroupCommand::Backup { group, to } => {
            output.raw(&encrypt_armored(&to, group.keys(client).await?.text().as_bytes()).context("invalid --to")?)
        }
        KeyGroupCommand::Restore(options) => Box::pin(restore(client, &options, output)).await,
        KeyGroupCommand::Delete { group, write } => {
            let (name, count) = (&group.name, group.members(client).await?.len());
            ensure!(
                count == 0,
                "key group {name} has {count} members; run `{}` first",
                command!("windlass key-group remove {}", name)
            );
            let options = json!({"kind": "DeleteOptions", "apiVersion": "v1"});
            write.writer(client, output).send(&WriteRequest::delete(group.path(client).await?, options)).await??;
            output.line(format!("key group '{name}' deleted"))
        }
    }
}

/// Returns the hub's epoch, which each restore increases.
async fn epoch(client: &Client) -> Result<Epoch> {
    let status = client.get(super::hub::STATUS).await?;
    let epoch = json::at(&status, &["status", "epoch"]).and_then(Value::as_u64);
    Ok(Epoch(epoch.context("the hub's status has no epoch")?))
}

async fn add_members(client: &Client, group: &GroupWithKeys, members: &[Value], output: &mut Output) -> Result<()> {
    let mut keys = group.keys(client).await?;
    members.iter().try_for_each(|cluster| recipient_of(cluster).map(drop))?;
    // While a rotation is unfinished, only the clusters in the key file stay members.
    let is_ahead = keys.generation() > generation(&group.group.get(client).await?);
    if is_ahead {
        keys.roster.extend(roster(members));
    }
    if members.iter().filter(|cluster| keys.removed.remove(manifest::name(cluster))).count() > 0 || is_ahead {
        keys.save(&group.key_file)?;
    }
    let revocations = Revocations::of_user();
    for recipient in (1..=keys.generation()).map(|generation| keys.recipient(generation)) {
        members.iter().try_for_each(|cluster| revocations.readmit(&recipient, manifest::name(cluster)))?;
    }
    // The hub refuses keys for a removed cluster until the group lists it again.
    group.group.record_holders(client, members).await?;
    group.group.add(client, &keys, (members, Voucher::User), output).await
}

async fn rotate(
    client: &Client,
    options: &GroupWithKeys,
    (is_dry_run, confirmation): (bool, &MemberConfirmation),
    output: &mut Output,
) -> Result<()> {
    let (group, name) = (&options.group, &options.group.name);
    let verified = VerifiedGroups::fetch(client).await?;
    let mut keys = options.keys(client).await?;
    let audience = Box::pin(Audience::of(client, group, &keys)).await?;
    let (is_verified, unconfirmed) = (verified.include(name), &audience.unconfirmed);
    ensure!(
        unconfirmed.is_empty(),
        "the key was not rotated, because these members predate a restore, a reverted hub or an import of the group, \
         so they may have been removed since: {}. Confirm each with `{}`, or run `{}`",
        unconfirmed.join(", "),
        command!("windlass key-group add {}", name),
        command!("windlass key-group remove {}", name)
    );
    output.print_message(audience.describe());
    if is_dry_run {
        if !is_verified {
            output.print_message(format!("warning: {}", verification::unverified_message(name)));
        }
        return Ok(());
    }
    let voucher = if is_verified && !confirmation.is_given() {
        Voucher::Hub
    } else {
        confirmation.require(name, &audience.holders(), output)?
    };
    keys.rotate(roster(&audience.holders()))?;
    keys.save(&options.key_file)?;
    group.distribute(client, (&keys, KeyOrigin::Generated), (audience, voucher), output).await?;
    output.print_message(format!(
        "Back up the key file. Put the output of `{}` into .sops.yaml, then run `sops updatekeys` and `sops rotate \
         --in-place` on each file.",
        command!("windlass key-group recipients {}", name)
    ));
    Ok(())
}

async fn selected(client: &Client, clusters: &ClusterSelection) -> Result<Vec<Value>> {
    ensure!(!clusters.is_empty(), "name the clusters, or select them with --selector");
    clusters.fetch(client).await
}

impl GroupName {
    fn record_name(&self) -> String {
        format!("{}{}", windlass_model::sops::GROUP_RECORD_PREFIX, self.name)
    }

    async fn path(&self, client: &Client) -> Result<String> {
        Ok(client.control_path(Kind::ConfigMap, Some(&self.record_name())).await?)
    }

    async fn find(&self, client: &Client) -> Result<Option<Value>> {
        Ok(client.find(&self.path(client).await?).await?)
    }

    async fn get(&self, client: &Client) -> Result<Value> {
        let missing = || format!("key group {} does not exist; run `windlass key-group list`", self.name);
        self.find(client).await?.with_context(missing)
    }

    /// Records the newest public key and its holders, with the `kept` entries. `existing` is the group's ConfigMap, if it has one.
    async fn publish(
        &self,
        client: &Client,
        (keys, origin): (&GroupKeys, KeyOrigin),
        (holders, kept): (&[Value], Vec<(String, Value)>),
        existing: Option<Value>,
    ) -> Result<()> {
        let epoch = epoch(client).await?;
        let mut data = Value::Object(holders.iter().map(|it| holder(it, epoch)).chain(kept).collect());
        json::set(&mut data, &[RECIPIENT], keys.recipient(keys.generation()).into());
        json::set(&mut data, &["generation"], keys.generation().to_string().into());
        json::set(&mut data, &[GROUP_FINGERPRINTS], keys.fingerprints().into());
        let current = roster(holders);
        if origin.stays_due(existing.as_ref())
            || !keys.removed.is_empty()
            || keys.roster.keys().any(|name| !current.contains_key(name))
        {
            json::set(&mut data, &[ROTATION_DUE], "true".into());
        }
        match existing {
            Some(record) if generation(&record) == keys.generation() => {}
            Some(mut record) => {
                json::set(&mut record, &["data"], data);
                client.replace(&self.path(client).await?, &record).await?;
            }
            None => {
                let metadata = json!({"name": self.record_name(), "labels": {GROUP_LABEL: self.name}});
                let record = json!({"apiVersion": "v1", "kind": "ConfigMap", "metadata": metadata, "data": data});
                client.create(&client.control_path(Kind::ConfigMap, None).await?, &record).await?;
            }
        }
        Ok(())
    }

    async fn members(&self, client: &Client) -> Result<Vec<(Value, GroupMembership)>> {
        let clusters = client.list(Kind::Cluster, None, &Query { selector: None }).await?;
        let member = |cluster: Value| GroupMembership::of_cluster(&cluster).remove(&self.name).map(|it| (cluster, it));
        Ok(clusters.into_iter().filter_map(member).collect())
    }

    /// Returns the request that sets or removes the group's annotation on a Cluster.
    fn annotation(&self, cluster: &str, value: Option<&str>, voucher: Voucher) -> WriteRequest {
        let patch = json!({"metadata": {"annotations": {format!("{GROUP_ANNOTATION_PREFIX}{}", self.name): value}}});
        let target = format!("{}{}", path(Kind::Cluster, None, Some(cluster)), voucher.query());
        WriteRequest::merge_patch(target, patch).without_response()
    }

    async fn annotate(&self, client: &Client, cluster: &str, copy: &str, voucher: Voucher) -> Result<()> {
        let patched = client.send(&self.annotation(cluster, Some(copy), voucher)).await.map(drop);
        patched.with_context(|| format!("cannot update cluster {cluster}"))
    }

    async fn add(
        &self,
        client: &Client,
        keys: &GroupKeys,
        (clusters, voucher): (&[Value], Voucher),
        output: &mut Output,
    ) -> Result<()> {
        let recipients = clusters.iter().map(recipient_of).collect::<Result<Vec<_>>>()?;
        for (object, recipient) in clusters.iter().zip(recipients) {
            let (cluster, delay) = (manifest::name(object), delivery::delay_note(object));
            let copy = serde_json::to_string(&keys.wrap(cluster, &recipient)?)?;
            self.annotate(client, cluster, &copy, voucher).await?;
            output.line(format!(
                "cluster '{cluster}' has key {} of group '{}'{delay}",
                keys.generation(),
                self.name
            ))?;
        }
        Ok(())
    }

    async fn record_holders(&self, client: &Client, clusters: &[Value]) -> Result<()> {
        let epoch = epoch(client).await?;
        let data: serde_json::Map<String, Value> = clusters.iter().map(|it| holder(it, epoch)).collect();
        Ok(client.patch_without_response(&self.path(client).await?, &json!({"data": data})).await?)
    }

    /// Gives the newest key to the members that are entitled to it, and then publishes it.
    async fn distribute(
        &self,
        client: &Client,
        (keys, origin): (&GroupKeys, KeyOrigin),
        (audience, voucher): (Audience, Voucher),
        output: &mut Output,
    ) -> Result<()> {
        let holders = audience.holders();
        let Audience { record, entitled, skipped, kept, .. } = audience;
        let outdated = entitled.into_iter().filter(|(_, membership)| membership.generation < keys.generation());
        let outdated: Vec<Value> = outdated.map(|(cluster, _)| cluster).collect();
        let name = &self.name;
        let unfinished =
            || format!("some members lack the newest key; run `{}`", command!("windlass key-group restore {}", name));
        self.add(client, keys, (outdated.as_slice(), voucher), output).await.with_context(unfinished)?;
        self.publish(client, (keys, origin), (holders.as_slice(), kept), record).await.with_context(unfinished)?;
        ensure!(
            skipped.is_empty(),
            "these clusters were skipped, because they were removed, have missed a rotation, have a new age key or \
             only a kit, or their membership predates a restore: {}. Verify them, then run `{}` or `{}`",
            skipped.join(", "),
            command!("windlass key-group add {}", name),
            command!("windlass key-group remove {}", name)
        );
        Ok(())
    }
}

impl GroupWithKeys {
    /// Reads the key file, and checks that it has the group's current key.
    async fn keys(&self, client: &Client) -> Result<GroupKeys> {
        let mut keys = GroupKeys::read(&self.key_file)?;
        self.reconcile(&mut keys, &self.key_file, &self.group.get(client).await?)?;
        Ok(keys)
    }

    /// Checks that `keys` include the current key of the group's ConfigMap, and adds this machine's removals since that key.
    fn reconcile(&self, keys: &mut GroupKeys, origin: &Path, record: &Value) -> Result<()> {
        ensure!(
            keys.recipient(generation(record)) == json::text(record, &["data", RECIPIENT]),
            "{} lacks the current key of group {}: it belongs to another group, or predates a rotation",
            origin.display(),
            self.group.name
        );
        for generation in generation(record)..=keys.generation() {
            let removed = Revocations::of_user().removed(&keys.recipient(generation))?;
            keys.removed.extend(removed);
        }
        Ok(())
    }
}

async fn create(client: &Client, Members { group, clusters }: &Members, output: &mut Output) -> Result<()> {
    let GroupWithKeys { group, key_file } = group;
    ensure!(group.find(client).await?.is_none(), "key group {} already exists", group.name);
    let members = if clusters.is_empty() { Vec::new() } else { clusters.fetch(client).await? };
    members.iter().try_for_each(|cluster| recipient_of(cluster).map(drop))?;
    let keys = GroupKeys::generate(roster(&members));
    keys.create(key_file)?;
    let retry = || {
        format!(
            "the key file was written; run `{}` to register it",
            command!("windlass key-group restore {}", group.name)
        )
    };
    group
        .publish(client, (&keys, KeyOrigin::Generated), (members.as_slice(), Vec::new()), None)
        .await
        .with_context(retry)?;
    output.line(format!("key group '{}' created", group.name))?;
    output.print_message(format!("Back up {}: the hub has no readable copy of the key.", key_file.display()));
    group.add(client, &keys, (members.as_slice(), Voucher::User), output).await
}

async fn remove(
    mut writer: Writer<'_>,
    group: GroupName,
    clusters: &ClusterSelection,
    key_file: Option<PathBuf>,
) -> Result<()> {
    let client = writer.client;
    let (name, record) = (&group.name, group.find(client).await?);
    let mut members = selected(client, clusters).await?;
    let has_key = |key: String| record.as_ref().is_some_and(|it| json::at(it, &["data", key.as_str()]).is_some());
    // A ConfigMap that 0.2.0 wrote can mark a removal that the user has to repeat.
    let is_repeated = |cluster: &Value| has_key(format!("removed.{}", manifest::name(cluster)));
    // A member could hide from its removal by taking the annotation off for a while.
    members
        .retain(|it| GroupMembership::of_cluster(it).contains_key(name) || has_key(holder_key(it)) || is_repeated(it));
    ensure!(!members.is_empty(), "none of the selected clusters is a member of key group {name}");
    let names: Vec<&str> = members.iter().map(manifest::name).collect();
    let mut data = Value::Object(members.iter().map(|cluster| (holder_key(cluster), Value::Null)).collect());
    json::set(&mut data, &[ROTATION_DUE], "true".into());
    let of_group = WriteRequest::merge_patch(group.path(client).await?, json!({"data": data}));
    let of_group = record.is_some().then_some(of_group);
    let of_clusters = Vec::from_iter(names.iter().map(|cluster| group.annotation(cluster, None, Voucher::Hub)));
    writer.review(&Vec::from_iter(of_group.iter().chain(&of_clusters).cloned())).await?;
    let recorded = record.as_ref().map_or(Ok(()), |record| expose(record, &names));
    if let Some(key_file) = key_file {
        let mut keys =
            GroupWithKeys { group: GroupName { name: name.clone() }, key_file: key_file.clone() }.keys(client).await?;
        keys.removed.extend(members.iter().map(|cluster| manifest::name(cluster).to_owned()));
        keys.save(&key_file)?;
        writer.output.print_message(format!("{} records the removal; replace its other copies.", key_file.display()));
    } else if let Err(error) = recorded {
        writer.output.print_message(format!(
            "warning: cannot record the removal on this machine: {error:#}. Rotate the key now, because restoring \
             the hub from a backup would undo the removal"
        ));
    }
    if let Some(request) = &of_group {
        writer.send(request).await??;
    }
    for (member, request) in members.iter().zip(&of_clusters) {
        let (cluster, delay) = (manifest::name(member), delivery::delay_note(member));
        writer.send(request).await?.with_context(|| format!("cannot update cluster {cluster}"))?;
        writer.output.line(format!("cluster '{cluster}' removed from group '{name}'{delay}"))?;
    }
    writer.output.print_message(format!(
        "A removed cluster may have kept the keys and the decrypted values. Run `{}`, then change the secrets in the \
         group's files.",
        command!("windlass key-group rotate {}", name)
    ));
    Ok(())
}

/// Records on this machine that the current key of a group's ConfigMap must be rotated, without the `removed` clusters.
fn expose(record: &Value, removed: &[&str]) -> Result<()> {
    Revocations::of_user().expose(json::text(record, &["data", RECIPIENT]), removed)
}

async fn restore(client: &Client, options: &Restore, output: &mut Output) -> Result<()> {
    let Restore { group, from, identity, confirmation } = options;
    let is_verified = VerifiedGroups::fetch(client).await?.include(&group.group.name);
    let mut keys = match from.as_ref().zip(identity.as_ref()) {
        None => GroupKeys::read(&group.key_file)?,
        Some((backup, identity)) => {
            let decrypt = || {
                let keyring = Keyring::from_identity_file(&fs::read_to_string(identity)?)?;
                GroupKeys::parse(&String::from_utf8(keyring.decrypt(&fs::read(backup)?)?)?)
            };
            decrypt().with_context(|| format!("cannot decrypt {} with {}", backup.display(), identity.display()))?
        }
    };
    if let Some(record) = group.group.find(client).await? {
        group.reconcile(&mut keys, from.as_ref().unwrap_or(&group.key_file), &record)?;
    } else {
        output.print_message(
            "The hub has no record of this group. Rotate its key if a cluster has left since the last rotation.",
        );
    }
    let audience = Box::pin(Audience::of(client, &group.group, &keys)).await?;
    let sends_keys = audience.entitled.iter().any(|(_, membership)| membership.generation < keys.generation());
    let voucher = if (is_verified && !confirmation.is_given()) || !sends_keys {
        Voucher::Hub
    } else {
        confirmation.require(&group.group.name, &audience.holders(), output)?
    };
    if from.is_some() {
        keys.create(&group.key_file).context("--from restores a lost key file; omit it to use the existing one")?;
    }
    output.print_message(audience.describe());
    group.group.distribute(client, (&keys, KeyOrigin::KeyFile), (audience, voucher), output).await?;
    output.line(format!("key group '{}' restored", group.group.name))
}

async fn list(client: &Client, output: &mut Output) -> Result<()> {
    let query = Query { selector: Some(GROUP_LABEL.to_owned()) };
    // Reading the groups does not imply the permission to read the hub's status.
    let (verified, epoch) = (VerifiedGroups::fetch(client).await.ok(), epoch(client).await.ok());
    let clusters = client.list(Kind::Cluster, None, &Query { selector: None }).await?;
    let records = client.list(Kind::ConfigMap, Some(client.control_namespace().await?), &query).await?;
    let memberships: Vec<_> = clusters.iter().map(|cluster| (cluster, GroupMembership::of_cluster(cluster))).collect();
    let is_unconfirmed = |record: &Value, cluster: &Value| epoch.is_some_and(|it| is_unconfirmed(record, cluster, it));
    let mut table = Table::new(&["NAME", "KEYS", "STATUS", "MEMBERS"]);
    for record in &records {
        let name = manifest::label(record, GROUP_LABEL).unwrap_or_default();
        let describe = |cluster: &Value, membership: &GroupMembership| {
            let is_current = membership.generation >= generation(record)
                && membership.cluster_key == fingerprint(ClusterRef::new(cluster).status().recipient());
            let note = if delivery::is_undelivered(cluster, name, membership) { " (undelivered)" } else { "" };
            let note = if is_current { note } else { " (outdated)" };
            let note = if is_unconfirmed(record, cluster) { " (unconfirmed)" } else { note };
            format!("{}{note}", manifest::name(cluster))
        };
        let members = memberships.iter().filter_map(|(cluster, groups)| match groups.get(name) {
            Some(membership) => Some(describe(cluster, membership)),
            None => delivery::has_reported_keys(cluster, name)
                .then(|| format!("{} (removal undelivered)", manifest::name(cluster))),
        });
        let current = memberships.iter().filter(|(_, groups)| groups.contains_key(name));
        let current: BTreeSet<&str> = current.map(|(cluster, _)| manifest::name(cluster)).collect();
        let is_due = |key: &String| {
            key == ROTATION_DUE || key.strip_prefix(HOLDER_PREFIX).is_some_and(|it| !current.contains(it))
        };
        let data = record.get("data").and_then(Value::as_object);
        let is_exposed = Revocations::of_user().is_exposed(json::text(record, &["data", RECIPIENT]));
        let status = if is_exposed || data.is_some_and(|data| data.keys().any(is_due)) {
            "RotationDue"
        } else if clusters.iter().any(|cluster| is_unconfirmed(record, cluster)) {
            "Unconfirmed"
        } else if verified.as_ref().is_some_and(|groups| groups.include(name)) {
            "Ready"
        } else {
            "Unverified"
        };
        table.row([name, &generation(record).to_string(), status, &members.collect::<Vec<_>>().join(", ")]);
    }
    output.table(&table)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_new_key_ends_a_due_rotation() {
        let (due, ready) = (json!({"data": {ROTATION_DUE: "true"}}), json!({"data": {}}));
        assert!(KeyOrigin::KeyFile.stays_due(Some(&due)));
        assert!(!KeyOrigin::Generated.stays_due(Some(&due)) && !KeyOrigin::KeyFile.stays_due(Some(&ready)));
    }
}
