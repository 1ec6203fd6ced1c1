//! Verifies the provenance file that `helm package --sign` writes next to a chart's archive.
//!
//! The file is an OpenPGP cleartext message with two YAML documents: `Chart.yaml`, and the digest of the archive.

use std::sync::Arc;

use serde_json::Value;
use windlass_formats::{json, yaml};
use windlass_outgoing::Url;

use super::{
    ArchiveDigest, manifests::Layer, registry::Registry, signatures::Rejection, source::ChartClient,
    transfer::SizeLimit,
};
use crate::{Keyring, SourceError};

/// The file contains `Chart.yaml`, whose annotations can have tens of kilobytes.
const PROVENANCE: SizeLimit = SizeLimit { name: "the size of a provenance file in bytes", bytes: 1 << 20 };
const LAYER_TYPE: &str = "application/vnd.cncf.helm.chart.provenance.v1.prov";

/// The chart and the archive that a provenance file must name.
#[derive(Clone, Copy, Debug)]
pub(super) struct Expected<'a> {
    /// The name and the version. An artifact has neither.
    pub(super) chart: Option<(&'a str, &'a str)>,
    pub(super) archive: ArchiveDigest,
}

/// Verifies the provenance of the archive at `url`. Returns the Unix time at which the signature or its key expires.
pub(super) async fn verify(
    client: &ChartClient<'_>,
    mut url: Url,
    expected: Expected<'_>,
    keys: &[String],
    keyring: &Arc<Keyring>,
) -> Result<u64, Rejection> {
    if keys.is_empty() {
        let reason = "is in a Helm repository, but the project's rule for it has no provenanceKeys";
        return Err(Rejection::Unsigned(reason.to_owned()));
    }
    let _permits = client.backend.permits(client.remote).await;
    url.set_path(&format!("{}.prov", url.path()));
    let response = client.get(&url, &[]).await?;
    if let Some(failure) = response.failure() {
        return Err(match failure.is_transient() {
            true => client.transfer.error(None, failure).into(),
            false => Rejection::Unsigned(format!("has no provenance file (HTTP {})", response.status())),
        });
    }
    let file = client.transfer.read(response, PROVENANCE).await?;
    check_file(file, expected, keys, keyring).await
}

/// Like [`verify`], for the layer in which `helm push` stores the file.
pub(super) async fn verify_layer(
    registry: &mut Registry<'_>,
    layers: &[Layer],
    expected: Expected<'_>,
    keys: &[String],
    keyring: &Arc<Keyring>,
) -> Result<u64, Rejection> {
    let digest = layers.iter().find(|it| it.media_type == LAYER_TYPE).and_then(|it| ArchiveDigest::parse(&it.digest));
    let digest = digest.ok_or_else(|| Rejection::Unsigned("has no provenance file".to_owned()))?;
    check_file(registry.download(digest, PROVENANCE).await?, expected, keys, keyring).await
}

async fn check_file(
    file: Vec<u8>,
    expected: Expected<'_>,
    keys: &[String],
    keyring: &Arc<Keyring>,
) -> Result<u64, Rejection> {
    let (keyring, keys) = (Arc::clone(keyring), keys.to_vec());
    let checking = tokio::task::spawn_blocking(move || keyring.verify_cleartext(&file, &keys));
    let checked = checking.await.map_err(|_| SourceError::Closed)?;
    let (text, until) =
        checked.map_err(|reason| Rejection::Unsigned(format!("has a provenance file that {reason}")))?;
    check_content(&text, expected).map(|()| until)
}

fn check_content(text: &str, expected: Expected<'_>) -> Result<(), Rejection> {
    let text = text.replace("\r\n", "\n");
    let (metadata, sums) = text.split_once("\n...\n").unwrap_or_default();
    let [metadata, sums] = [metadata, sums].map(|part| yaml::value(part).unwrap_or_default());
    let is_archive = |digest: &Value| digest.as_str().and_then(ArchiveDigest::parse) == Some(expected.archive);
    if !sums.get("files").and_then(Value::as_object).is_some_and(|files| files.values().any(is_archive)) {
        return Err(Rejection::Unsigned(format!(
            "has the digest sha256:{}, which its provenance file does not list",
            expected.archive
        )));
    }
    // The index is not signed, so it could offer an old version or another chart under this name.
    let signed = (json::text(&metadata, &["name"]), json::text(&metadata, &["version"]));
    if expected.chart.is_some_and(|chart| chart != signed) {
        return Err(Rejection::Unsigned(format!("has the provenance file of chart {} {}", signed.0, signed.1)));
    }
    Ok(())
}
