//! `windlass gpg`: manages the public keys that verify commit signatures.

use std::path::{Path, PathBuf};

use anyhow::{Context as _, Result, ensure};
use clap::Subcommand;
use serde_json::{Value, json};
use windlass_formats::json;
use windlass_model::repository_settings::{
    config_map::ConfigData,
    gpg_keys::{self, GPG_KEYS_CONFIG_MAP, KeyImport, PublicKey as _},
};
use windlass_source::GpgKey;

use super::{
    list::{self, Columns},
    trusted,
};
use crate::{
    client::{Client, WriteRequest},
    forecast::WriteFlags,
    output::{Document, ListFormat, Output, clean},
};

#[derive(Debug, Subcommand)]
pub(crate) enum Gpg {
    /// Add GPG public keys, or update them from a newer export
    Add {
        /// File with the keys, armored or binary [default: standard input]
        #[arg(short, long, value_name = "FILE")]
        from: Option<PathBuf>,
    },
    /// List GPG public keys
    #[command(visible_alias = "ls")]
    List {
        /// Output format
        #[arg(short, long, value_enum, default_value = "table", hide_default_value = true)]
        output: ListFormat,
    },
    /// Show a GPG public key
    Get {
        /// ID or fingerprint of the key
        key: String,
        /// Output format
        #[arg(short, long, value_enum, default_value = "table", hide_default_value = true)]
        output: ListFormat,
    },
    /// Remove a GPG public key
    #[command(visible_alias = "remove")]
    Rm {
        /// ID or fingerprint of the key
        key: String,
        #[command(flatten)]
        write: WriteFlags,
    },
}

pub(crate) async fn run(client: &Client, command: Gpg, output: &mut Output) -> Result<()> {
    match command {
        Gpg::Add { from } => add(client, from.as_deref(), output).await,
        Gpg::List { output: format } => {
            let shown = keys(client, output).await?.iter().map(GpgKey::to_argo).collect();
            let columns = Columns { narrow: &["KEYID", "TYPE", "IDENTITY"], wide: &["FINGERPRINT"] };
            let row = |key: &Value| {
                ["keyID", "subType", "owner", "fingerprint"].map(|field| json::text(key, &[field]).to_owned()).into()
            };
            list::print(output, format, &columns, shown, |key| json::text(key, &["keyID"]).to_owned(), row)
        }
        Gpg::Get { key, output: format } => {
            let found = keys(client, output).await?.into_iter().find(|known| known.has_id(&key));
            print(&found.with_context(|| absent(&key))?, format, output)
        }
        Gpg::Rm { key, write } => {
            let mut writer = write.writer(client, output);
            let send = async |request: &WriteRequest| writer.send(request).await;
            let is_removed = trusted::edit_with(client, GPG_KEYS_CONFIG_MAP, |data| remove(data, &key), send).await?;
            ensure!(is_removed, absent(&key));
            output.line(format!("Deleted key with key ID {key}"))
        }
    }
}

async fn add(client: &Client, from: Option<&Path>, output: &mut Output) -> Result<()> {
    let (bytes, name) = trusted::input(from)?;
    let keys = GpgKey::parse(&bytes).context(name)?;
    let change = |data: &mut ConfigData| {
        let mut lines = Vec::new();
        for key in &keys {
            let result = match gpg_keys::add(data, key)? {
                KeyImport::Added => "added",
                KeyImport::Updated => "updated",
                KeyImport::Unchanged => "unchanged",
                KeyImport::KeptRevoked => {
                    "was not updated: the stored copy of the key is revoked, and the imported copy is not"
                }
            };
            lines.push(format!("Key {} {result}", key.id()));
        }
        Ok(lines)
    };
    trusted::edit(client, GPG_KEYS_CONFIG_MAP, change).await?.into_iter().try_for_each(|line| output.line(line))
}

/// Removes a key, and an invalid ConfigMap entry with the same name. Returns whether either existed.
fn remove(data: &mut ConfigData, name: &str) -> Result<bool> {
    let had_invalid_entry = gpg_keys::remove_invalid_entry::<GpgKey>(data, name);
    Ok(gpg_keys::remove::<GpgKey>(data, name)? || had_invalid_entry)
}

async fn keys(client: &Client, output: &mut Output) -> Result<Vec<GpgKey>> {
    let mut keys = Vec::new();
    for (entry, text) in trusted::read(client, GPG_KEYS_CONFIG_MAP).await? {
        match GpgKey::parse(text.as_bytes()) {
            Ok(found) => keys.extend(found),
            Err(error) => output.print_message(format!("{GPG_KEYS_CONFIG_MAP}: {entry}: {error}")),
        }
    }
    Ok(keys)
}

fn print(key: &GpgKey, format: ListFormat, output: &mut Output) -> Result<()> {
    let (mut shown, armored) = (key.to_argo(), key.armored()?);
    json::set(&mut shown, &["keyData"], json!(armored));
    match format {
        ListFormat::Json => output.document(Document::Json, &shown),
        ListFormat::Yaml => output.document(Document::Yaml, &shown),
        ListFormat::Name => output.line(key.id()),
        ListFormat::Table | ListFormat::Wide => {
            for (name, value) in [
                ("ID:", key.id()),
                ("fingerprint:", key.fingerprint()),
                ("subtype:", key.algorithm()),
                ("owner:", key.owner()),
            ] {
                output.line(format!("Key {name:<12} {}", clean(&value)))?;
            }
            armored.lines().try_for_each(|line| output.line(line))
        }
    }
}

fn absent(name: &str) -> String {
    format!("GPG key {name} not found: see `windlass gpg list`")
}
