//! Streams blobs between a registry and a layout.

use std::{
    io::{self, Read as _},
    time::Duration,
};

use bytes::Bytes;
use futures::{
    Stream,
    stream::{self, BoxStream},
};
use tokio::task::spawn_blocking;
use windlass_outgoing::{Failure, Method, Request, Response, StatusCode, Url, header};

use super::{ATTEMPTS, Registry};
use crate::{
    ImageError,
    digest::Digest,
    layout::{BlobWriter, CHUNK_BYTES, Layout},
    manifest::Descriptor,
};

/// The time after which an upload without progress fails. It includes the time for which the registry verifies and
/// moves a large layer after the last byte.
const UPLOAD_STALL_TIME_MAX: Duration = Duration::from_secs(300);

/// The place from which an upload reads its blob.
#[derive(Clone, Copy)]
enum BlobOrigin<'a> {
    Layout(&'a Layout),
    /// Another repository of the same registry.
    Repository(&'a str),
}

impl Registry {
    pub(crate) async fn has_blob(&mut self, repository: &str, digest: &Digest) -> Result<bool, ImageError> {
        let found = self.api.find(repository, self.blob_request(Method::HEAD, repository, digest)).await;
        Ok(found.map_err(|failure| self.error(repository, failure))?.is_some())
    }

    /// Adds a blob to the layout. An interrupted download continues where it stopped.
    pub(crate) async fn download(
        &mut self,
        repository: &str,
        blob: &Descriptor,
        layout: &Layout,
    ) -> Result<(), ImageError> {
        let (mut writer, mut attempts) = (layout.writer(&blob.digest)?, ATTEMPTS);
        while writer.length() < blob.size {
            let before = writer.length();
            let mut request = self.blob_request(Method::GET, repository, &blob.digest);
            if before > 0 {
                request = request.header(header::RANGE, format!("bytes={before}-"));
            }
            let response = self.fetch(repository, request).await?;
            let Some(failure) = self.receive(response, blob, &mut writer).await? else { break };
            if writer.length() > before {
                attempts = ATTEMPTS;
            }
            if !attempts.wait_after(&failure).await {
                return Err(self.error(repository, failure));
            }
        }
        if writer.commit()? {
            return Ok(());
        }
        Err(self.invalid(format!("the content of {} does not match its digest", blob.digest)))
    }

    /// Writes a response to `writer`. Returns the failure that has interrupted it, if any.
    async fn receive(
        &self,
        mut response: Response,
        blob: &Descriptor,
        writer: &mut BlobWriter,
    ) -> Result<Option<Failure>, ImageError> {
        // A server that ignores the range starts again at the first byte.
        let mut position = if response.status() == StatusCode::PARTIAL_CONTENT { writer.length() } else { 0 };
        loop {
            let chunk = match response.chunk().await {
                Ok(Some(chunk)) => chunk,
                ended => return Ok(ended.err()),
            };
            let known = usize::try_from(writer.length().saturating_sub(position)).unwrap_or(usize::MAX);
            position += chunk.len() as u64;
            if position > blob.size {
                return Err(self.invalid(format!("{} is larger than its manifest states", blob.digest)));
            }
            writer.write(chunk.get(known..).unwrap_or_default())?;
        }
    }

    /// Makes a blob of the repository `source` available in `repository`. If the registry does not mount it, uploads
    /// it from the layout, or else from `source`.
    pub(crate) async fn mount(
        &mut self,
        repository: &str,
        blob: &Descriptor,
        source: &str,
        layout: &Layout,
    ) -> Result<(), ImageError> {
        let digest = &blob.digest;
        let request =
            self.api.request(Method::POST, repository, &format!("blobs/uploads/?mount={digest}&from={source}"));
        // Mounting is optional. A registry that declines has started an ordinary upload, or has refused the request.
        let location = match self.api.fetch(repository, request).await {
            Ok(response) if response.status() == StatusCode::CREATED => return Ok(()),
            Ok(response) => Some(self.upload_location(&response, digest)?),
            Err(failure) if failure.is_transient() => return Err(self.error(repository, failure)),
            Err(_) => None,
        };
        let is_in_layout = layout.verify(blob).unwrap_or(false);
        let origin = if is_in_layout { BlobOrigin::Layout(layout) } else { BlobOrigin::Repository(source) };
        Box::pin(self.send_blob(repository, blob, origin, location)).await
    }

    /// Sends a blob of the layout. The registry checks it against its digest.
    pub(crate) async fn upload(
        &mut self,
        repository: &str,
        blob: &Descriptor,
        layout: &Layout,
    ) -> Result<(), ImageError> {
        Box::pin(self.send_blob(repository, blob, BlobOrigin::Layout(layout), None)).await
    }

    /// Uploads a blob, and starts again after a transient failure. `started` is an upload that the registry has opened.
    async fn send_blob(
        &mut self,
        repository: &str,
        blob: &Descriptor,
        origin: BlobOrigin<'_>,
        mut started: Option<Url>,
    ) -> Result<(), ImageError> {
        let (mut attempts, mut may_renew) = (ATTEMPTS, true);
        loop {
            let location = match started.take() {
                Some(location) => location,
                None => self.start_upload(repository, &blob.digest).await?,
            };
            let chunks = self.open_blob(blob, origin).await?;
            let Err(failure) = self.put_blob(repository, location, blob.size, chunks).await else { return Ok(()) };
            // The token may have expired during the upload. Starting the next upload then renews it.
            let is_renewed = failure.status == Some(StatusCode::UNAUTHORIZED) && std::mem::take(&mut may_renew);
            if !is_renewed && !attempts.wait_after(&failure).await {
                return Err(self.error(repository, failure));
            }
        }
    }

    async fn open_blob(
        &mut self,
        blob: &Descriptor,
        origin: BlobOrigin<'_>,
    ) -> Result<BoxStream<'static, io::Result<Bytes>>, ImageError> {
        match origin {
            BlobOrigin::Layout(layout) => Ok(read_chunks(layout, blob)),
            BlobOrigin::Repository(source) => {
                let content = self.fetch(source, self.blob_request(Method::GET, source, &blob.digest)).await?;
                let chunks = stream::try_unfold(content, |mut content| async move {
                    let chunk = content.chunk().await.map_err(io::Error::other)?;
                    Ok::<_, io::Error>(chunk.map(|chunk| (chunk, content)))
                });
                Ok(Box::pin(chunks))
            }
        }
    }

    async fn start_upload(&mut self, repository: &str, digest: &Digest) -> Result<Url, ImageError> {
        let response = self.fetch(repository, self.api.request(Method::POST, repository, "blobs/uploads/")).await?;
        self.upload_location(&response, digest)
    }

    fn upload_location(&self, response: &Response, digest: &Digest) -> Result<Url, ImageError> {
        let location = response.header("location");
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
    ) -> Result<(), Failure> {
        let request = Request::new(Method::PUT, location).header(header::CONTENT_TYPE, "application/octet-stream");
        let request = self.api.authorize(repository, request.header(header::CONTENT_LENGTH, size.to_string()));
        Box::pin(self.client.upload(request, chunks, UPLOAD_STALL_TIME_MAX)).await?.success().map(drop)
    }
}

fn read_chunks(layout: &Layout, blob: &Descriptor) -> BoxStream<'static, io::Result<Bytes>> {
    let chunks = stream::try_unfold(layout.reader(&blob.digest).take(blob.size), |mut reader| async move {
        let read = move || -> io::Result<_> {
            let mut chunk = Vec::with_capacity(CHUNK_BYTES);
            let count = reader.by_ref().take(CHUNK_BYTES as u64).read_to_end(&mut chunk)?;
            Ok((count > 0).then(|| (Bytes::from(chunk), reader)))
        };
        spawn_blocking(read).await.unwrap_or_else(|error| Err(io::Error::other(error)))
    });
    Box::pin(chunks)
}
