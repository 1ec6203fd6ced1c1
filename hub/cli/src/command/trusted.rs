//! Reads and edits the ConfigMaps in which `cert`, `gpg` and `proj trust` store trusted keys, certificates and projects.

use std::{fs::File, io::Read, path::Path};

use anyhow::{Context as _, Result, bail, ensure};
use serde_json::Value;
use windlass_model::{
    repository_settings::config_map::{self, ConfigData},
    resource::Kind,
};

use crate::client::{ApiError, Client, WriteRequest};

/// The maximum number of attempts to update a ConfigMap that is being changed concurrently.
const ATTEMPTS: usize = 10;
/// The size limit for input, which is the size limit of a ConfigMap.
const INPUT_BYTES_MAX: u64 = 1 << 20;

/// Returns the data of a ConfigMap, or an empty map if the ConfigMap does not exist.
pub(super) async fn read(client: &Client, name: &str) -> Result<ConfigData> {
    Ok(config_map::data(find(client, name).await?.as_ref()))
}

/// Applies `change` to the data of a ConfigMap, creating the ConfigMap if necessary. On a conflict, `change` runs
/// again.
pub(super) async fn edit<T>(client: &Client, name: &str, change: impl Fn(&mut ConfigData) -> Result<T>) -> Result<T> {
    edit_with(client, name, change, async |request| Ok(client.send(request).await)).await
}

/// Like [`edit`], and sends the request with `send`.
pub(super) async fn edit_with<T>(
    client: &Client,
    name: &str,
    change: impl Fn(&mut ConfigData) -> Result<T>,
    mut send: impl AsyncFnMut(&WriteRequest) -> Result<Result<Value, ApiError>>,
) -> Result<T> {
    for _ in 0..ATTEMPTS {
        let (request, outcome) = request(client, name, &change).await?;
        let Some(request) = request else { return Ok(outcome) };
        match send(&request).await? {
            Ok(_) => return Ok(outcome),
            Err(error) if error.is_conflict() || error.is_already_exists() => {}
            Err(error) => return Err(error.into()),
        }
    }
    bail!("cannot update ConfigMap {name} because another client keeps changing it: try again")
}

/// Returns the request that applies `change` to a ConfigMap, if one is needed, and the result of `change`.
pub(super) async fn request<T>(
    client: &Client,
    name: &str,
    change: impl Fn(&mut ConfigData) -> Result<T>,
) -> Result<(Option<WriteRequest>, T)> {
    let known = find(client, name).await?;
    let mut wanted = config_map::data(known.as_ref());
    let outcome = change(&mut wanted)?;
    let request = match config_map::with_data(known.as_ref(), client.control_namespace().await?, name, &wanted) {
        None => None,
        Some(object) if known.is_some() => {
            Some(WriteRequest::put(client.control_path(Kind::ConfigMap, Some(name)).await?, object))
        }
        Some(object) => Some(WriteRequest::post(client.control_path(Kind::ConfigMap, None).await?, object)),
    };
    Ok((request, outcome))
}

/// Reads a file, or standard input if `from` is `None`. Returns the contents and a name for error messages.
pub(super) fn input(from: Option<&Path>) -> Result<(Vec<u8>, String)> {
    let name = from.map_or_else(|| "standard input".to_owned(), |path| path.display().to_string());
    let unreadable = || format!("cannot read {name}");
    let source: Box<dyn Read> = match from {
        Some(path) => Box::new(File::open(path).with_context(unreadable)?),
        None => Box::new(std::io::stdin()),
    };
    let (mut source, mut bytes) = (source.take(INPUT_BYTES_MAX), Vec::new());
    source.read_to_end(&mut bytes).with_context(unreadable)?;
    ensure!(source.limit() > 0, "{name} is too large: a ConfigMap can store at most {INPUT_BYTES_MAX} bytes");
    Ok((bytes, name))
}

async fn find(client: &Client, name: &str) -> Result<Option<Value>> {
    match client.get(&client.control_path(Kind::ConfigMap, Some(name)).await?).await {
        Err(error) if error.is_not_found() => Ok(None),
        found => Ok(Some(found?)),
    }
}
