//! Stores backups in an S3-compatible service. No other module uses the S3 client library.
//!
//! Requests use AWS Signature Version 4. Uploads are multipart, with one part in memory at a time, and a failed upload
//! is aborted. Credentials are read for each run, so they can be rotated without a restart.

mod addressing;
mod credentials;
mod error;
mod provider;
#[cfg(test)]
mod tests;
mod transport;

use std::{env, io, sync::Arc, time::Duration};

use bytes::{Bytes, BytesMut};
use futures::StreamExt as _;
use object_store::{
    ClientOptions, Error, MultipartUpload as _, ObjectStoreExt as _, RetryConfig,
    aws::{AmazonS3, AmazonS3Builder, AmazonS3ConfigKey, Checksum},
    list::{PaginatedListOptions, PaginatedListStore as _},
    path::Path,
};
use tokio::sync::{OnceCell, mpsc};
use windlass_model::backup::is_backup_name;
use windlass_outgoing::{
    Attempts, Failure, FailureKind,
    aws::{Sts, sts_url},
};

pub use self::error::S3Error;
use self::{
    addressing::{Addressing, EndpointVariables},
    credentials::CredentialSource,
    error::{Operation, RequestFailure},
    provider::Provider,
    transport::Transport,
};
use crate::config::S3Settings;

/// The size of one multipart upload part. S3 requires at least 5 MiB and allows 10,000 parts, so a backup can reach
/// about 80 GiB.
const PART_BYTES: usize = 8 << 20;
/// The maximum number of pages in a listing. At S3's 1,000 entries per page, that is far above any usual retention.
const PAGES_MAX: usize = 1_000;
/// The maximum number of times that the library resumes a download.
const RETRIES_MAX: usize = 3;
const RETRY_TIME_MAX: Duration = Duration::from_secs(60);
/// The attempts at one request to S3, or for credentials.
const ATTEMPTS: Attempts = Attempts::new(4, RETRY_TIME_MAX);

/// An S3 client for the backups under one bucket and prefix.
#[derive(Clone, Debug)]
pub(super) struct S3 {
    client: Arc<AmazonS3>,
    /// A client with virtual-hosted URLs, if only the service can show whether the endpoint's host selects the bucket.
    alternative: Option<Arc<AmazonS3>>,
    uses_alternative: OnceCell<bool>,
    /// The name of the service that receives the requests, for messages.
    service: String,
    settings: S3Settings,
    source: CredentialSource,
}

impl S3 {
    /// Builds the client, without connecting. Uploaded parts carry a checksum, which Object Lock requires.
    pub(super) fn open(settings: &S3Settings) -> Result<Self, S3Error> {
        Self::build(settings, Some(Checksum::SHA256))
    }

    /// Returns a client for the same bucket that sends no checksums, because some services do not support them.
    pub(super) fn without_checksums(&self) -> Result<Self, S3Error> {
        Self::build(&self.settings, None)
    }

    fn build(settings: &S3Settings, checksum: Option<Checksum>) -> Result<Self, S3Error> {
        let source = CredentialSource::select(settings, &variable)?;
        let transport = Transport::new(settings)?;
        let mut builder = builder_for(settings, &source, &transport)?;
        if let Some(region) = &settings.region {
            builder = builder.with_region(region);
        }
        if let Some(checksum) = checksum {
            builder = builder.with_checksum_algorithm(checksum);
        }
        let retry = RetryConfig { max_retries: RETRIES_MAX, retry_timeout: RETRY_TIME_MAX, ..RetryConfig::default() };
        builder = builder
            .with_bucket_name(&settings.bucket)
            // The `AWS_` variables do not set options of the HTTP client.
            .with_client_options(ClientOptions::default())
            .with_http_connector(transport)
            .with_retry(retry)
            // Some S3-compatible services lack bulk delete, and retention usually deletes one file per day.
            .with_disable_bulk_delete(true);
        let variables = EndpointVariables {
            s3: builder.get_config_value(&AmazonS3ConfigKey::S3Endpoint),
            general: builder.get_config_value(&AmazonS3ConfigKey::Endpoint),
        };
        let service = variables.service_name(settings);
        if variables.overrides(settings) {
            tracing::warn!(service, "ignoring backup.s3.endpoint; unset AWS_ENDPOINT_URL_S3 to use that setting");
        }
        let (endpoint, addressing) = addressing::of(settings, variables.preferred());
        if let Some(endpoint) = endpoint {
            let key =
                if settings.endpoint.is_some() { AmazonS3ConfigKey::Endpoint } else { AmazonS3ConfigKey::S3Endpoint };
            builder = builder.with_config(key, endpoint);
        }
        let build = |is_in_host: bool| {
            let client = builder.clone().with_virtual_hosted_style_request(is_in_host).build();
            client.map(Arc::new).map_err(|error| S3Error::Settings { name: "endpoint", message: error.to_string() })
        };
        Ok(Self {
            client: build(addressing == Addressing::Host)?,
            alternative: (addressing == Addressing::Unknown).then(|| build(true)).transpose()?,
            uses_alternative: OnceCell::new(),
            service,
            settings: settings.clone(),
            source,
        })
    }

    /// Returns the client that reaches the bucket. Obtains the credentials first, so that a failure of the identity is
    /// not blamed on the bucket.
    async fn connect(&self) -> Result<&AmazonS3, S3Error> {
        if let Err(error) = self.client.credentials().get_credential().await {
            let failure = std::error::Error::source(&error).and_then(|cause| cause.downcast_ref::<Failure>());
            let is_throttled = failure.is_some_and(|failure| failure.kind == FailureKind::Throttled);
            return Err(S3Error::Identity {
                origin: self.source.description(),
                advice: if is_throttled { "this is a rate limit, so try again later" } else { self.source.advice() },
                detail: RequestFailure::of(&error).detail,
            });
        }
        let Some(alternative) = self.alternative.as_deref() else { return Ok(self.client.as_ref()) };
        let probe =
            || Box::pin(async { addressing::is_in_host(self.list(alternative).await, self.list(&self.client).await) });
        Ok(if *self.uses_alternative.get_or_try_init(probe).await? { alternative } else { self.client.as_ref() })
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
        let client = self.connect().await?;
        let path = self.path(name);
        let failed = |error| self.error(Operation::Put, name, &error);
        let mut upload = client.put_multipart(&path).await.map_err(failed)?;
        let mut part = BytesMut::new();
        let mut bytes = 0_u64;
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
            let Err(error) = upload.complete().await else { return Ok(()) };
            // If a response was lost, the object exists, and the repeated request finds no upload.
            let is_stored = Box::pin(client.head(&path)).await.is_ok_and(|object| object.size == bytes);
            if is_stored { Ok(()) } else { Err(failed(error)) }
        }
        .await;
        if let Err(error) = sent {
            // If the abort fails too, only the bucket's lifecycle rules can remove the parts.
            if let Err(error) = upload.abort().await {
                tracing::warn!(
                    error = RequestFailure::of(&error).detail,
                    "failed to abort an S3 upload, which needs s3:AbortMultipartUpload; its parts may remain in the bucket"
                );
            }
            return Err(error);
        }
        Ok(bytes)
    }

    /// Downloads an object into `pieces`. If the download fails, the error is sent as the last item.
    pub(super) async fn get(&self, name: &str, pieces: mpsc::Sender<io::Result<Bytes>>) {
        let result = async {
            let client = self.connect().await?;
            let failed = |error| self.error(Operation::Get, name, &error);
            let found = client.get(&self.path(name)).await.map_err(failed)?;
            let mut stream = found.into_stream();
            while let Some(piece) = stream.next().await {
                let piece = piece.map_err(failed)?;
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
        self.list(self.connect().await?).await
    }

    async fn list(&self, client: &AmazonS3) -> Result<Vec<String>, S3Error> {
        let prefix = Path::from(self.settings.prefix.as_str());
        let prefix = (!prefix.as_ref().is_empty()).then(|| format!("{prefix}/"));
        let (mut names, mut page_token) = (Vec::new(), None);
        for _ in 0..PAGES_MAX {
            // With a delimiter, a folder is one entry, however many objects it has.
            let options = PaginatedListOptions { delimiter: Some("/".into()), page_token, ..Default::default() };
            let page = client.list_paginated(prefix.as_deref(), options).await;
            let page = page.map_err(|error| self.error(Operation::List, "", &error))?;
            names.extend(page.result.objects.iter().filter_map(|object| {
                let name = object.location.filename().filter(|name| is_backup_name(name))?;
                (self.path(name) == object.location).then(|| name.to_owned())
            }));
            page_token = page.page_token.filter(|token| !token.is_empty());
            if page_token.is_none() {
                return Ok(names);
            }
        }
        let message = format!("its listing has more than {PAGES_MAX} pages; use a prefix that contains only backups");
        Err(S3Error::Settings { name: "prefix", message })
    }

    /// Deletes an object. In a versioned bucket this only adds a delete marker, which Object Lock permits.
    pub(super) async fn delete(&self, name: &str) -> Result<(), S3Error> {
        let client = self.connect().await?;
        client.delete(&self.path(name)).await.map_err(|error| self.error(Operation::Delete, name, &error))
    }

    fn path(&self, name: &str) -> Path {
        Path::from(format!("{}/{name}", self.settings.prefix))
    }

    fn error(&self, operation: Operation, name: &str, error: &Error) -> S3Error {
        RequestFailure::of(error).classify(&self.service, &self.settings.bucket, &self.source, (operation, name))
    }
}

/// Returns a builder that takes its credentials from `source` and from nowhere else.
fn builder_for(
    settings: &S3Settings,
    source: &CredentialSource,
    transport: &Transport,
) -> Result<AmazonS3Builder, S3Error> {
    Ok(match source {
        CredentialSource::KeyFiles { id, secret } => AmazonS3Builder::new()
            .with_access_key_id(read(id, "access_key_file")?)
            .with_secret_access_key(read(secret, "secret_key_file")?),
        CredentialSource::Environment(source) => {
            let builder = builder_from_environment();
            let region = settings.region.clone().or_else(|| builder.get_config_value(&AmazonS3ConfigKey::Region));
            let sts = Sts {
                client: transport.client.clone(),
                url: sts_url(region.as_deref().unwrap_or("us-east-1")),
                session_name: "WebIdentitySession",
            };
            builder.with_credentials(Arc::new(Provider::new(source.clone(), sts)))
        }
    })
}

/// Returns a builder with the settings of the `AWS_` variables, except for an access key, which would take precedence
/// over an identity.
fn builder_from_environment() -> AmazonS3Builder {
    let names = env::vars_os().filter_map(|(name, _)| name.into_string().ok()).filter(|name| name.starts_with("AWS_"));
    let settings = names.filter_map(|name| Some((name.to_ascii_lowercase().parse().ok()?, variable(&name)?)));
    settings
        .filter(|(key, _)| !matches!(key, AmazonS3ConfigKey::AccessKeyId | AmazonS3ConfigKey::SecretAccessKey))
        .fold(AmazonS3Builder::new(), |builder, (key, value)| builder.with_config(key, value))
}

/// Returns the value of an environment variable, unless it is empty.
fn variable(name: &str) -> Option<String> {
    env::var(name).ok().filter(|value| !value.is_empty())
}

fn read(path: &std::path::Path, name: &'static str) -> Result<String, S3Error> {
    let text = windlass_transport::secret_files::read_to_string(path);
    let text = text.map_err(|error| S3Error::Settings { name, message: format!("{}: {error}", path.display()) })?;
    Ok(text.trim().to_owned())
}
