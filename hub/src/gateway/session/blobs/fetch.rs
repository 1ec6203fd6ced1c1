//! Responds to an agent's [`FetchRequest`] with ranges of compressed blobs.
//!
//! A response depends only on the request and the stored blobs, so any hub can continue a transfer that another began.

use std::{collections::VecDeque, sync::Arc};

use anyhow::Context as _;
use windlass_hub_state::blobs::Bundles;
use windlass_protocol::{
    ids::Digest,
    message::{BlobEncoding, BlobReply, FETCH_BYTES_MAX, FetchRequest, WantedBlob},
};

use crate::gateway::Gateway;

/// The maximum number of partly sent blobs that a session keeps in memory. Others are compressed again for each range.
const CACHED_BLOBS_MAX: usize = 2;

/// A compressed blob.
#[derive(Debug)]
struct EncodedBlob {
    digest: Digest,
    encoding: BlobEncoding,
    frame: Vec<u8>,
}

/// The blobs that a session has partly sent, oldest first.
#[derive(Debug, Default)]
pub(super) struct EncodingCache(VecDeque<EncodedBlob>);

impl EncodingCache {
    /// Returns the position of the encoding that `wanted` continues.
    fn find(&self, wanted: &WantedBlob) -> Option<usize> {
        let checksum = wanted.resume?.checksum;
        self.0.iter().position(|blob| blob.digest == wanted.digest && blob.encoding.checksum == checksum)
    }

    fn insert(&mut self, blob: EncodedBlob) {
        if self.0.len() >= CACHED_BLOBS_MAX {
            self.0.pop_front();
        }
        self.0.push_back(blob);
    }
}

/// Returns the frames of the response to `request`.
pub(super) async fn respond(
    gateway: &Gateway,
    cluster: String,
    request: FetchRequest,
    cache: &mut EncodingCache,
) -> anyhow::Result<Vec<BlobReply>> {
    let contents = match request.blobs.as_slice() {
        // The session was permitted to read this blob when it was cached.
        [wanted] if cache.find(wanted).is_some() => vec![None],
        blobs => {
            let digests = blobs.iter().map(|blob| blob.digest).collect();
            let served = gateway.bundles.clone().serve(gateway.replica.state(), cluster, digests).await?;
            served.into_iter().map(|(_, content)| content).collect()
        }
    };
    let (bundles, mut moved) = (gateway.bundles.clone(), std::mem::take(cache));
    let task = tokio::task::spawn_blocking(move || (replies(&bundles, &request, contents, &mut moved), moved));
    let (replies, moved) = task.await.context("the task that compresses manifests for the agent failed")?;
    *cache = moved;
    replies
}

fn replies(
    bundles: &Bundles,
    request: &FetchRequest,
    contents: Vec<Option<Arc<Vec<u8>>>>,
    cache: &mut EncodingCache,
) -> anyhow::Result<Vec<BlobReply>> {
    let (mut replies, mut room) = (Vec::new(), request.bytes_max.min(FETCH_BYTES_MAX));
    for (wanted, content) in request.blobs.iter().zip(contents) {
        if room == 0 {
            break;
        }
        let blob = match (cache.find(wanted).and_then(|position| cache.0.remove(position)), content) {
            (Some(blob), _) => blob,
            (None, Some(content)) => encode(bundles, wanted, &content)?,
            (None, None) => {
                replies.push(BlobReply::Unavailable { digest: wanted.digest });
                continue;
            }
        };
        let parts = wanted.parts(blob.encoding, &blob.frame, &mut room);
        if parts.last().is_some_and(|part| part.offset + (part.content.len() as u64) < blob.encoding.size) {
            cache.insert(blob);
        }
        replies.extend(parts.into_iter().map(BlobReply::Part));
    }
    replies.push(BlobReply::End);
    Ok(replies)
}

/// Compresses a blob, as a delta if this hub has the base that the agent offers.
fn encode(bundles: &Bundles, wanted: &WantedBlob, content: &[u8]) -> anyhow::Result<EncodedBlob> {
    let base = wanted.base.and_then(|base| Some((base.digest, bundles.delta_base(&base)?)));
    let frame = match &base {
        Some((_, base)) => windlass_compression::compress_delta(base, content)?,
        None => windlass_compression::compress(content)?,
    };
    let encoding = BlobEncoding::new(&frame, base.map(|(digest, _)| digest));
    Ok(EncodedBlob { digest: wanted.digest, encoding, frame })
}
