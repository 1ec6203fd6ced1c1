//! Streams blobs between a registry and a layout.

use std::{
    io::{self, Read as _},
    sync::Arc,
    time::Duration,
};

use bytes::Bytes;
use futures::{Stream, stream};
use reqwest::{Body, Method, Response, StatusCode, Url, header};
use tokio::{sync::Notify, task::spawn_blocking, time::timeout};

use super::{Attempts, Registry};
use crate::{
    ImageError,
    digest::Digest,
    layout::{BlobWriter, CHUNK_BYTES, Layout},
    manifest::Descriptor,
};

/// The time after which an upload without progress fails. It includes the time for which the registry verifies and
/// moves a large layer after the last byte.
const UPLOAD_STALL_TIME_MAX: Duration = Duration::from_secs(300);

impl Registry {
    pub(crate) async fn has_blob(&mut self, repository: &str, digest: &Digest) -> Result<bool, ImageError> {
        let request = self.request(Method::HEAD, repository, &format!("blobs/{digest}"));
        let response = self.send(repository, request).await?;
        if response.status() == StatusCode::NOT_FOUND {
            return Ok(false);
        }
        self.require_success(repository, response).await.map(|_| true)
    }

    /// Adds a blob to the layout. An interrupted download continues where it stopped.
    pub(crate) async fn download(
        &mut self,
        repository: &str,
        blob: &Descriptor,
        layout: &Layout,
    ) -> Result<(), ImageError> {
        let (mut writer, mut attempts) = (layout.writer(&blob.digest)?, Attempts::default());
        while writer.length() < blob.size {
            let before = writer.length();
            let mut request = self.request(Method::GET, repository, &format!("blobs/{}", blob.digest));
            if before > 0 {
                request = request.header(header::RANGE, format!("bytes={before}-"));
            }
            let response = self.send(repository, request).await?;
            let response = self.require_success(repository, response).await?;
            let Err(error) = self.receive(response, blob, &mut writer).await else { break };
            if writer.length() > before {
                attempts = Attempts::default();
            }
            attempts.wait_or_fail(error).await?;
        }
        if writer.commit()? {
            return Ok(());
        }
        Err(self.invalid(format!("the content of {} does not match its digest", blob.digest)))
    }

    async fn receive(
        &self,
        mut response: Response,
        blob: &Descriptor,
        writer: &mut BlobWriter,
    ) -> Result<(), ImageError> {
        // A server that ignores the range starts again at the first byte.
        let mut position = if response.status() == StatusCode::PARTIAL_CONTENT { writer.length() } else { 0 };
        while let Some(chunk) = self.next_chunk(&mut response).await? {
            let known = usize::try_from(writer.length().saturating_sub(position)).unwrap_or(usize::MAX);
            position += chunk.len() as u64;
            if position > blob.size {
                return Err(self.invalid(format!("{} is larger than its manifest states", blob.digest)));
            }
            writer.write(chunk.get(known..).unwrap_or_default())?;
        }
        Ok(())
    }

    /// Makes a blob of the repository `source` available in `repository`.
    pub(crate) async fn mount(&mut self, repository: &str, blob: &Descriptor, source: &str) -> Result<(), ImageError> {
        let digest = &blob.digest;
        let request = self.request(Method::POST, repository, &format!("blobs/uploads/?mount={digest}&from={source}"));
        let response = self.send(repository, request.header(header::CONTENT_LENGTH, "0")).await?;
        let response = self.require_success(repository, response).await?;
        if response.status() == StatusCode::CREATED {
            return Ok(());
        }
        // Mounting is optional. A registry that declines has started an ordinary upload.
        let location = self.upload_location(&response, digest)?;
        let request = self.request(Method::GET, source, &format!("blobs/{digest}"));
        let content = self.send(source, request).await?;
        let content = self.require_success(source, content).await?;
        let chunks = stream::try_unfold(content, |mut content| async move {
            let chunk = content.chunk().await.map_err(|error| io::Error::other(error.without_url()))?;
            Ok::<_, io::Error>(chunk.map(|chunk| (chunk, content)))
        });
        self.put_blob(repository, location, blob.size, chunks).await
    }

    /// Sends a blob of the layout. The registry checks it against its digest.
    pub(crate) async fn upload(
        &mut self,
        repository: &str,
        blob: &Descriptor,
        layout: &Layout,
    ) -> Result<(), ImageError> {
        let mut attempts = Attempts::default();
        loop {
            let request = self.request(Method::POST, repository, "blobs/uploads/").header(header::CONTENT_LENGTH, "0");
            let response = self.send(repository, request).await?;
            let location = self.upload_location(&self.require_success(repository, response).await?, &blob.digest)?;
            let chunks = stream::try_unfold(layout.reader(&blob.digest).take(blob.size), |mut reader| async move {
                let read = move || -> io::Result<_> {
                    let mut chunk = Vec::with_capacity(CHUNK_BYTES);
                    let count = reader.by_ref().take(CHUNK_BYTES as u64).read_to_end(&mut chunk)?;
                    Ok((count > 0).then(|| (Bytes::from(chunk), reader)))
                };
                spawn_blocking(read).await.unwrap_or_else(|error| Err(io::Error::other(error)))
            });
            match self.put_blob(repository, location, blob.size, chunks).await {
                Ok(()) => return Ok(()),
                Err(error) => attempts.wait_or_fail(error).await?,
            }
        }
    }

    fn upload_location(&self, response: &Response, digest: &Digest) -> Result<Url, ImageError> {
        let location = response.headers().get(header::LOCATION).and_then(|value| value.to_str().ok());
        let url = location.and_then(|location| response.url().join(location).ok());
        let mut url = url.ok_or_else(|| self.invalid("it has no location for the upload"))?;
        url.query_pairs_mut().append_pair("digest", &digest.to_string());
        Ok(url)
    }

    async fn put_blob(
        &self,
        repository: &str,
        location: Url,
        size: u64,
        chunks: impl Stream<Item = io::Result<Bytes>> + Send + 'static,
    ) -> Result<(), ImageError> {
        let progress = Arc::new(Notify::new());
        let reporter = Arc::clone(&progress);
        let body = Body::wrap_stream(futures::StreamExt::inspect(chunks, move |_| reporter.notify_one()));
        let is_own = location.origin() == self.base.origin();
        let request = self.client.put(location).header(header::CONTENT_TYPE, "application/octet-stream");
        let request = request.header(header::CONTENT_LENGTH, size).body(body);
        let request = if is_own { self.authorize(repository, request) } else { request };
        let stall = async { while timeout(UPLOAD_STALL_TIME_MAX, progress.notified()).await.is_ok() {} };
        let response = tokio::select! {
            result = request.send() => result.map_err(|error| self.connection_error(error))?,
            () = stall => return Err(self.stalled(UPLOAD_STALL_TIME_MAX)),
        };
        self.require_success(repository, response).await.map(drop)
    }
}
