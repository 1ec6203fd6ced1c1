//! Streams a list response in chunks, each encoded on a blocking thread. A long list is never fully in memory, a slow
//! client does not occupy a thread, and long lists are compressed if the client accepts gzip.

use std::{
    io::Write as _,
    sync::{Arc, Mutex, PoisonError},
    time::Duration,
};

use axum::body::Body;
use bytes::Bytes;
use flate2::{Compression, write::GzEncoder};
use http::{HeaderMap, HeaderValue, Response, StatusCode, header};
use windlass_model::{ids::NamespacedName, repository_url::mask_passwords};

use super::{
    derived_events::DerivedEvents, object::View, paging::Page, read::off_thread, selector::Selector,
    table::Presentation,
};
use crate::server::{concurrency::Permit, entry::ApiRequest, error::ApiError, masking::reveals_passwords, response};

/// The approximate size of one chunk. As in Kubernetes, a smaller list is neither streamed nor compressed.
const CHUNK_BYTES: usize = 128 * 1024;
/// The time limit for a client to read a list. An unfinished list keeps a snapshot of the state in memory.
const READ_TIME_MAX: Duration = Duration::from_secs(120);

/// A list response that is being streamed.
pub(crate) struct ListStream {
    pub(crate) view: View,
    pub(crate) presentation: Presentation,
    pub(crate) selector: Selector,
    pub(crate) namespace: Option<String>,
    pub(crate) page: Page,
    pub(crate) derived: DerivedEvents,
    /// The concurrency slot of the request, which stays occupied until the client has read the list.
    pub(crate) _permit: Option<Arc<Permit>>,
}

/// The progress of encoding a list.
struct ListEncoder {
    list: ListStream,
    after: Option<NamespacedName>,
    first: bool,
    finished: bool,
    gzip: Option<GzEncoder<Vec<u8>>>,
}

impl ListStream {
    pub(crate) async fn response(self, request: &ApiRequest) -> Result<Response<Body>, ApiError> {
        // A compressed list is always masked.
        let zip = accepts_gzip(&request.headers) && !reveals_passwords(request);
        let after = self.page.after.clone();
        let writing = ListEncoder { after, list: self, first: true, finished: false, gzip: None };
        let (mut writing, text) = off_thread(move || writing.encode_chunk()).await?;
        let zip = zip && text.len() >= CHUNK_BYTES;
        if zip {
            writing.gzip = Some(GzEncoder::new(Vec::new(), Compression::fast()));
        }
        let mut response = if writing.finished && !zip {
            response::json_text(StatusCode::OK, text)
        } else {
            let (writing, first) = off_thread(move || writing.compress(text)).await?;
            let rest = futures::stream::unfold(Some(share_with_deadline(writing)), next_chunk);
            let first = futures::stream::iter([Ok::<Bytes, std::io::Error>(first)]);
            let mut response = Response::new(Body::from_stream(futures::StreamExt::chain(first, rest)));
            let headers = response.headers_mut();
            headers.insert(header::CONTENT_TYPE, HeaderValue::from_static("application/json"));
            headers.insert(header::CACHE_CONTROL, HeaderValue::from_static("no-cache, private"));
            response
        };
        let headers = response.headers_mut();
        headers.insert(header::VARY, HeaderValue::from_static("Accept-Encoding"));
        if zip {
            headers.insert(header::CONTENT_ENCODING, HeaderValue::from_static("gzip"));
        }
        Ok(response)
    }
}

type Chunk = Result<Bytes, std::io::Error>;

/// The shared encoder of a partly sent list. A timer removes it if the client does not read the list in time.
type SharedEncoder = Arc<Mutex<Option<ListEncoder>>>;

fn share_with_deadline(writing: ListEncoder) -> SharedEncoder {
    let lent = Arc::new(Mutex::new(Some(writing)));
    let held = Arc::downgrade(&lent);
    // The stream is not polled while its client does not read, so a timer must release the snapshot and the concurrency
    // slot.
    tokio::spawn(async move {
        tokio::time::sleep(READ_TIME_MAX).await;
        if let Some(lent) = held.upgrade() {
            take(&lent);
        }
    });
    lent
}

fn take(lent: &SharedEncoder) -> Option<ListEncoder> {
    lent.lock().unwrap_or_else(PoisonError::into_inner).take()
}

async fn next_chunk(lent: Option<SharedEncoder>) -> Option<(Chunk, Option<SharedEncoder>)> {
    let lent = lent?;
    let Some(writing) = take(&lent) else {
        return Some((Err(std::io::Error::other("the client did not read the list within the time limit")), None));
    };
    if writing.finished && writing.gzip.is_none() {
        return None;
    }
    let packed = off_thread(move || {
        let (writing, text) = if writing.finished { (writing, String::new()) } else { writing.encode_chunk()? };
        writing.compress(text)
    });
    match packed.await {
        Ok((writing, bytes)) => {
            *lent.lock().unwrap_or_else(PoisonError::into_inner) = Some(writing);
            Some((Ok(bytes), Some(lent)))
        }
        // The status code has already been sent, so aborting the transfer is the only way to report the error.
        Err(error) => Some((Err(std::io::Error::other(error.message)), None)),
    }
}

impl ListEncoder {
    /// Encodes about [`CHUNK_BYTES`] more of the list.
    fn encode_chunk(mut self) -> Result<(Self, String), ApiError> {
        let mut text = String::with_capacity(CHUNK_BYTES + CHUNK_BYTES / 4);
        let ListStream { view, presentation, selector, namespace, page, derived, .. } = &self.list;
        if self.after == page.after && self.first {
            presentation.begin_list(&page.meta, &mut text);
        }
        let kind = presentation.kind;
        let mut last = None;
        let mut objects = page.objects(&view.state, kind, namespace.as_deref(), self.after.as_ref());
        let more = loop {
            let Some((key, record)) = objects.next() else { break false };
            last = Some(&key.name);
            if selector.matches(key, record) {
                if !std::mem::take(&mut self.first) {
                    text.push(',');
                }
                presentation.item(view, key, record, &mut text)?;
                if text.len() >= CHUNK_BYTES {
                    break true;
                }
            }
        };
        let last = last.cloned();
        drop(objects);
        if !more {
            for (key, record) in derived {
                if !std::mem::take(&mut self.first) {
                    text.push(',');
                }
                presentation.item(view, key, record, &mut text)?;
            }
            text.push_str("]}");
        }
        self.finished = !more;
        self.after = last.or(self.after);
        Ok((self, text))
    }

    /// Returns the bytes to send for a chunk, compressed if gzip is in use. The last chunk finishes the gzip stream.
    fn compress(mut self, text: String) -> Result<(Self, Bytes), ApiError> {
        let Some(mut gzip) = self.gzip.take() else { return Ok((self, text.into())) };
        let failed = |error: std::io::Error| ApiError::internal(format!("the list cannot be compressed: {error}"));
        gzip.write_all(mask_passwords(&text).as_bytes()).map_err(failed)?;
        if self.finished {
            return Ok((self, gzip.finish().map_err(failed)?.into()));
        }
        let bytes = std::mem::take(gzip.get_mut());
        self.gzip = Some(gzip);
        Ok((self, bytes.into()))
    }
}

/// Returns whether the client accepts gzip (RFC 9110, section 12.5.3).
fn accepts_gzip(headers: &HeaderMap) -> bool {
    let values = headers.get_all(header::ACCEPT_ENCODING).iter().filter_map(|value| value.to_str().ok());
    values.flat_map(|value| value.split(',')).any(|coding| {
        let mut parts = coding.split(';').map(str::trim);
        let name = parts.next().unwrap_or_default();
        name.eq_ignore_ascii_case("gzip")
            && !parts.any(|quality| matches!(quality, "q=0" | "q=0.0" | "q=0.00" | "q=0.000"))
    })
}
