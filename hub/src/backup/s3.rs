//! Stores backups in an S3-compatible service. No other module uses the S3 client library.
//!
//! Requests use AWS Signature Version 4. Uploads are multipart, with one part in memory at a time, and a failed upload
//! is aborted. Credentials are read for each run, so they can be rotated without a restart.

use std::{fs, io, sync::Arc, time::Duration};

use bytes::{Bytes, BytesMut};
use futures::{StreamExt as _, TryStreamExt as _};
use object_store::{
    Certificate, ClientConfigKey, ClientOptions, Error, MultipartUpload as _, ObjectStore, ObjectStoreExt as _,
    RetryConfig,
    aws::{AmazonS3, AmazonS3Builder},
    path::Path,
};
use tokio::sync::mpsc;
use windlass_protocol::backup::is_file_name;

use crate::config::S3Settings;

/// The size of one multipart upload part. S3 requires at least 5 MiB and allows 10,000 parts, so a backup can reach
/// about 80 GiB.
const PART_BYTES: usize = 8 << 20;
/// The maximum number of objects listed under the prefix, which is far above any usual retention.
const NAMES_MAX: usize = 100_000;
const RETRIES_MAX: usize = 3;
const RETRY_TIME_MAX: Duration = Duration::from_secs(60);
const CONNECT_TIME_MAX: Duration = Duration::from_secs(10);
/// The S3 read timeout. It applies to each uploaded part and each downloaded chunk, not to a whole transfer.
const READ_TIMEOUT: &str = "300 seconds";
/// The region that is used if none is configured.
const REGION: &str = "us-east-1";
/// Environment variables from which the S3 client can obtain credentials: an access key, or the identity of the Pod or
/// container.
const CREDENTIAL_VARIABLES: [&str; 4] = [
    "AWS_ACCESS_KEY_ID",
    "AWS_WEB_IDENTITY_TOKEN_FILE",
    "AWS_CONTAINER_CREDENTIALS_RELATIVE_URI",
    "AWS_CONTAINER_CREDENTIALS_FULL_URI",
];

/// An error of an S3 request or of the S3 settings.
#[derive(Debug, thiserror::Error)]
pub enum S3Error {
    #[error("[backup.s3] {name}: {message}")]
    Settings {
        name: &'static str,
        /// The problem and how to fix it.
        message: String,
    },
    /// The credentials are invalid or lack permission.
    #[error(
        "S3 at {service} rejected the credentials for bucket {bucket:?}: check access_key_file, secret_key_file \
         and the bucket policy ({detail})"
    )]
    Refused { service: String, bucket: String, detail: String },
    #[error("S3 at {service} has no bucket {bucket:?}: create it, or correct backup.s3.bucket")]
    NoBucket { service: String, bucket: String },
    #[error(
        "S3 at {service} has no object {name:?} in bucket {bucket:?}: run `windlass admin backup list` to see the \
         available backups"
    )]
    NoObject { service: String, bucket: String, name: String },
    /// The service did not respond, or returned an unexpected error.
    #[error(
        "S3 at {service} cannot be reached or returned an error: check backup.s3.endpoint and the network \
         ({detail})"
    )]
    Unreachable { service: String, detail: String },
    /// The upload was aborted because writing the backup failed.
    #[error("aborted the S3 upload because the backup could not be written")]
    Aborted,
}

/// An S3 client for the backups under one bucket and prefix.
#[derive(Clone, Debug)]
pub(super) struct S3 {
    client: Arc<AmazonS3>,
    settings: S3Settings,
}

impl S3 {
    /// Reads the credentials and builds the client, without connecting.
    pub(super) fn open(settings: &S3Settings) -> Result<Self, S3Error> {
        let bad = |name: &'static str, message: String| S3Error::Settings { name, message };
        let mut options = ClientOptions::new()
            .with_connect_timeout(CONNECT_TIME_MAX)
            .with_timeout_disabled()
            .with_config(ClientConfigKey::ReadTimeout, READ_TIMEOUT)
            .with_allow_http(settings.endpoint.as_deref().is_some_and(|url| url.starts_with("http://")));
        if let Some(path) = &settings.ca_file {
            let pem = fs::read(path).map_err(|error| bad("ca_file", format!("{}: {error}", path.display())))?;
            let certificates = Certificate::from_pem_bundle(&pem)
                .map_err(|error| bad("ca_file", format!("{}: {error}", path.display())))?;
            for certificate in certificates {
                options = options.with_root_certificate(certificate);
            }
        }
        let retry = RetryConfig { max_retries: RETRIES_MAX, retry_timeout: RETRY_TIME_MAX, ..RetryConfig::default() };
        let region = settings.region.clone();
        let mut builder = match (&settings.access_key_file, &settings.secret_key_file) {
            (Some(id), Some(secret)) => AmazonS3Builder::new()
                .with_access_key_id(read(id, "access_key_file")?)
                .with_secret_access_key(read(secret, "secret_key_file")?)
                .with_region(region.unwrap_or_else(|| REGION.to_owned())),
            (None, None) if CREDENTIAL_VARIABLES.iter().any(|name| std::env::var_os(name).is_some()) => {
                let builder = AmazonS3Builder::from_env();
                let known = std::env::var_os("AWS_REGION").or_else(|| std::env::var_os("AWS_DEFAULT_REGION"));
                match region {
                    Some(region) => builder.with_region(region),
                    None if known.is_some() => builder,
                    None => builder.with_region(REGION),
                }
            }
            (None, None) => {
                let message = "no S3 credentials are configured: set access_key_file and secret_key_file, or \
                     AWS_ACCESS_KEY_ID and AWS_SECRET_ACCESS_KEY";
                return Err(bad("access_key_file", message.to_owned()));
            }
            _ => {
                return Err(bad(
                    "access_key_file",
                    "set both access_key_file and secret_key_file, or neither".to_owned(),
                ));
            }
        };
        let (endpoint, is_in_host) = address(settings);
        builder = builder
            .with_bucket_name(&settings.bucket)
            .with_virtual_hosted_style_request(is_in_host)
            .with_client_options(options)
            .with_retry(retry)
            // Some S3-compatible services lack bulk delete, and retention usually deletes one file per day.
            .with_disable_bulk_delete(true);
        if let Some(endpoint) = endpoint {
            builder = builder.with_allow_http(endpoint.starts_with("http://")).with_endpoint(endpoint);
        }
        let client = builder.build().map_err(|error| bad("endpoint", error.to_string()))?;
        Ok(Self { client: Arc::new(client), settings: settings.clone() })
    }

    /// Returns the URL `s3://bucket/prefix/NAME` for messages.
    pub(super) fn address(&self, name: &str) -> String {
        format!("s3://{}/{}", self.settings.bucket, self.path(name))
    }

    /// Uploads the received chunks as the object `name` and returns its size. Aborts the upload if `whole` resolves to
    /// false.
    pub(super) async fn put(
        &self,
        name: &str,
        mut pieces: mpsc::Receiver<Bytes>,
        whole: impl Future<Output = bool>,
    ) -> Result<u64, S3Error> {
        let path = self.path(name);
        let failed = |error| self.error(name, error);
        let mut upload = self.client.put_multipart(&path).await.map_err(failed)?;
        let mut part = BytesMut::new();
        let mut bytes = 0;
        let sent = async {
            while let Some(piece) = pieces.recv().await {
                bytes += piece.len() as u64;
                part.extend_from_slice(&piece);
                if part.len() >= PART_BYTES {
                    let full = part.split_to(PART_BYTES).freeze();
                    upload.put_part(full.into()).await.map_err(failed)?;
                }
            }
            drop(pieces);
            if !whole.await {
                return Err(S3Error::Aborted);
            }
            upload.put_part(part.split().freeze().into()).await.map_err(failed)?;
            upload.complete().await.map_err(failed)
        }
        .await;
        if let Err(error) = sent {
            // If the abort fails too, only the bucket's lifecycle rules can remove the parts.
            if let Err(error) = upload.abort().await {
                tracing::warn!(error = %self.error(name, error), "failed to abort an incomplete S3 upload; its parts may remain in the bucket");
            }
            return Err(error);
        }
        Ok(bytes)
    }

    /// Downloads an object into `pieces`. If the download fails, the error is sent as the last item.
    pub(super) async fn get(&self, name: &str, pieces: mpsc::Sender<io::Result<Bytes>>) {
        let result = async {
            let found = self.client.get(&self.path(name)).await.map_err(|error| self.error(name, error))?;
            let mut stream = found.into_stream();
            while let Some(piece) = stream.next().await {
                let piece = piece.map_err(|error| self.error(name, error))?;
                if pieces.send(Ok(piece)).await.is_err() {
                    break;
                }
            }
            Ok::<(), S3Error>(())
        };
        if let Err(error) = result.await {
            let _ = pieces.send(Err(io::Error::other(super::BackupError::from(error)))).await;
        }
    }

    /// Returns the names of the backups directly under the prefix, in no particular order. Other objects are skipped.
    pub(super) async fn names(&self) -> Result<Vec<String>, S3Error> {
        let prefix = Path::from(self.settings.prefix.as_str());
        let prefix = (!prefix.as_ref().is_empty()).then_some(prefix);
        let listed: Vec<_> = self
            .client
            .list(prefix.as_ref())
            .take(NAMES_MAX)
            .try_collect()
            .await
            .map_err(|error| self.error("", error))?;
        let ours = listed.into_iter().filter_map(|object| {
            let name = object.location.filename().filter(|name| is_file_name(name))?;
            (self.path(name) == object.location).then(|| name.to_owned())
        });
        Ok(ours.collect())
    }

    pub(super) async fn delete(&self, name: &str) -> Result<(), S3Error> {
        self.client.delete(&self.path(name)).await.map_err(|error| self.error(name, error))
    }

    fn path(&self, name: &str) -> Path {
        Path::from(format!("{}/{name}", self.settings.prefix))
    }

    fn error(&self, name: &str, error: Error) -> S3Error {
        let (service, bucket) =
            (self.settings.endpoint.as_deref().unwrap_or("AWS").to_owned(), self.settings.bucket.clone());
        let detail = detail(&error);
        match error {
            Error::Unauthenticated { .. } | Error::PermissionDenied { .. } => {
                S3Error::Refused { service, bucket, detail }
            }
            Error::NotFound { .. } if detail.contains("NoSuchKey") => {
                S3Error::NoObject { service, bucket, name: name.to_owned() }
            }
            Error::NotFound { .. } => S3Error::NoBucket { service, bucket },
            _ => S3Error::Unreachable { service, detail },
        }
    }
}

/// Returns the endpoint URL, and whether to use virtual-hosted-style requests. AWS expects the bucket in the host name,
/// while most compatible services expect it in the path.
fn address(settings: &S3Settings) -> (Option<String>, bool) {
    let Some(url) = settings.endpoint.as_deref().map(|url| url.trim_end_matches('/')) else {
        return (None, !settings.path_style);
    };
    let (scheme, host) = url.split_once("://").unwrap_or(("https", url));
    let bucket = settings.bucket.as_str();
    let has_bucket = host == bucket || host.strip_prefix(bucket).is_some_and(|rest| rest.starts_with('.'));
    // A certificate for `*.s3...` does not cover a bucket with a dot.
    let is_aws = host.contains(".amazonaws.com") && !bucket.contains('.');
    match (settings.path_style, has_bucket, is_aws) {
        (true, _, _) | (false, false, false) => (Some(url.to_owned()), false),
        (false, true, _) => (Some(url.to_owned()), true),
        (false, false, true) => (Some(format!("{scheme}://{bucket}.{host}")), true),
    }
}

/// Returns the innermost causes of an S3 error as one line. It is limited to 300 characters, because a service may
/// return a whole HTML page.
fn detail(error: &Error) -> String {
    let mut texts: Vec<String> = Vec::new();
    let mut cause: Option<&dyn std::error::Error> = Some(error);
    while let Some(error) = cause {
        let text = error.to_string();
        // Drop outer errors that only repeat this cause.
        texts.retain(|outer| !outer.contains(&text));
        texts.push(text);
        cause = error.source();
    }
    texts.join(": ").chars().filter(|char| !char.is_control()).take(300).collect()
}

fn read(path: &std::path::Path, name: &'static str) -> Result<String, S3Error> {
    let text = fs::read_to_string(path);
    let text = text.map_err(|error| S3Error::Settings { name, message: format!("{}: {error}", path.display()) })?;
    Ok(text.trim().to_owned())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_bucket_goes_in_the_host_or_the_path_as_the_service_expects() {
        let at = |endpoint: Option<&str>, bucket: &str, path_style: bool| {
            let endpoint = endpoint.map(str::to_owned);
            let (endpoint, is_in_host) =
                address(&S3Settings { endpoint, bucket: bucket.to_owned(), path_style, ..S3Settings::default() });
            (endpoint.unwrap_or_default(), is_in_host)
        };
        let aws = "https://s3.eu-central-1.amazonaws.com";
        assert_eq!(at(Some(aws), "b", false), ("https://b.s3.eu-central-1.amazonaws.com".to_owned(), true));
        assert_eq!(at(Some(aws), "b", true), (aws.to_owned(), false));
        assert_eq!(at(Some(aws), "b.example.com", false), (aws.to_owned(), false));
        assert_eq!(at(Some("http://minio:9000/"), "b", false), ("http://minio:9000".to_owned(), false));
        let own = "https://b.store.example.com";
        assert_eq!(at(Some(own), "b", false), (own.to_owned(), true));
        assert_eq!(at(None, "b", false), (String::new(), true));
    }
}
