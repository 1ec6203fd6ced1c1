//! Compresses the control messages for an agent, and restores the agent's compressed messages, so that the session
//! state machine sees only plain ones.

use anyhow::{Context as _, ensure};
use windlass_compression::{MessageHistory, decompress_delta};
use windlass_model::ids::Digest;
use windlass_protocol::{
    codec::Layout,
    message::{AgentControl, DetailBase, HubControl, ReceiptUpload},
    session::BLOB_BYTES_MAX,
};

use super::{Session, Streams};

/// The maximum size of a per-resource status that the session's own task decompresses. That takes less time than a
/// handover to a blocking thread.
const SMALL_DETAIL_BYTES: usize = 32 << 10;

/// The compression histories of the streams of a session.
#[derive(Debug, Default)]
pub(super) struct Histories {
    to_control: MessageHistory,
    from_control: MessageHistory,
    from_receipts: MessageHistory,
}

impl Session {
    /// Sets the layout of the messages to the agent.
    pub(super) fn set_layout(&mut self, streams: &mut Streams, layout: Layout) {
        self.layout = layout;
        self.histories.to_control = MessageHistory::new(layout);
        streams.control.set_layout(layout);
        streams.receipts.set_layout(layout);
    }

    /// Returns the message to send instead of `message`.
    pub(super) fn pack(&mut self, message: HubControl) -> HubControl {
        self.histories.to_control.pack(message)
    }

    /// Passes a message of the control stream to the state machine.
    pub(super) async fn receive_control(&mut self, mut message: AgentControl) -> anyhow::Result<()> {
        if self.admitted {
            message = self.histories.from_control.unpack(message)?;
        }
        match message {
            AgentControl::Releases(report) => Box::pin(self.store_releases(report)).await,
            AgentControl::SiteActions(actions) => Box::pin(self.audit_site_actions(actions)).await,
            AgentControl::Hello { hello, incarnation } => Box::pin(self.receive_hello(hello, incarnation)).await,
            message => Ok(self.machine.handle_control(message)?),
        }
    }

    /// Passes a message of the status report stream to the state machine.
    pub(super) async fn receive_upload(&mut self, mut upload: ReceiptUpload) -> anyhow::Result<()> {
        if self.admitted {
            upload = self.histories.from_receipts.unpack(upload)?;
            if let ReceiptUpload::CompressedDetail { base, frame } = upload {
                upload = self.expand_detail(base, frame).await?;
            }
        }
        Ok(self.machine.handle_receipts(upload)?)
    }

    async fn expand_detail(&mut self, base: Option<DetailBase>, frame: Vec<u8>) -> anyhow::Result<ReceiptUpload> {
        let unstored = base.and_then(|base| self.reports.unstored_detail(&base.digest));
        let bundles = self.gateway.bundles.clone();
        if let Some(base) = base {
            // The agent may use the base again after a newer status has replaced it in the state.
            self.keep_detail(bundles.lease_detail(&base.digest));
        }
        if let Some(upload) =
            expand_small(base, &frame, |digest| unstored.clone().or_else(|| bundles.cached_detail(digest)))
        {
            return Ok(upload);
        }
        let task = tokio::task::spawn_blocking(move || match unstored {
            Some(earlier) => expand_from(base, &earlier, &frame, BLOB_BYTES_MAX),
            None => expand(base, &frame, |digest| bundles.detail_text(digest)),
        });
        task.await.context("cannot decompress the agent's per-resource status")?
    }
}

/// Returns the plain message for a compressed per-resource status. `read` returns a stored status.
fn expand(
    base: Option<DetailBase>,
    frame: &[u8],
    read: impl FnOnce(&Digest) -> Option<String>,
) -> anyhow::Result<ReceiptUpload> {
    let earlier = base.and_then(|base| read(&base.digest)).unwrap_or_default();
    expand_from(base, earlier.as_bytes(), frame, BLOB_BYTES_MAX)
}

/// Returns the same message as [`expand`], if the status and its base are small and `cached` returns the base.
fn expand_small<C: AsRef<[u8]>>(
    base: Option<DetailBase>,
    frame: &[u8],
    cached: impl FnOnce(&Digest) -> Option<C>,
) -> Option<ReceiptUpload> {
    let earlier = match base {
        Some(base) => Some(cached(&base.digest)?),
        None => None,
    };
    let earlier: &[u8] = earlier.as_ref().map(C::as_ref).unwrap_or_default();
    if earlier.len().max(frame.len()) > SMALL_DETAIL_BYTES {
        return None;
    }
    expand_from(base, earlier, frame, SMALL_DETAIL_BYTES).ok()
}

/// Returns the plain message for a status of at most `limit` bytes. `earlier` is the stored content of `base`.
fn expand_from(base: Option<DetailBase>, earlier: &[u8], frame: &[u8], limit: usize) -> anyhow::Result<ReceiptUpload> {
    ensure!(
        base.is_none_or(|base| base == DetailBase::of(earlier)),
        "this hub lacks the earlier per-resource status that the agent's report refers to; the agent will reconnect \
         and send the whole status"
    );
    let content =
        decompress_delta(earlier, frame, limit).context("cannot decompress the agent's per-resource status")?;
    let total = u64::try_from(content.len())?;
    Ok(ReceiptUpload::Detail { digest: Digest::of(&content), offset: 0, total, content })
}

#[cfg(test)]
mod tests {
    use windlass_compression::compress_delta;

    use super::*;

    #[test]
    fn only_a_small_status_with_a_cached_and_proven_base_is_expanded_directly() {
        let (earlier, content) = (r#"{"images":["shop:1"]}"#, br#"{"images":["shop:2"]}"#);
        let (base, frame) = (DetailBase::of(earlier.as_bytes()), compress_delta(earlier.as_bytes(), content).unwrap());
        let stored = |_: &Digest| Some(earlier.to_owned());
        assert_eq!(expand_small(Some(base), &frame, stored), Some(expand(Some(base), &frame, stored).unwrap()));
        assert_eq!(expand_small(Some(base), &frame, |_| None::<String>), None);
        assert_eq!(expand_small(Some(DetailBase { proof: [0; 16], ..base }), &frame, stored), None);
        let large = compress_delta(&[], &vec![b' '; SMALL_DETAIL_BYTES + 1]).unwrap();
        assert_eq!(expand_small(None, &large, stored), None);
        assert!(expand(None, &large, stored).is_ok());
    }

    #[test]
    fn a_delta_needs_a_stored_base_whose_content_the_agent_knows() {
        let (earlier, content) = (r#"{"images":["shop:1"]}"#, br#"{"images":["shop:2"]}"#.to_vec());
        let (base, frame) = (DetailBase::of(earlier.as_bytes()), compress_delta(earlier.as_bytes(), &content).unwrap());
        let stored = |_: &Digest| Some(earlier.to_owned());
        let plain = ReceiptUpload::Detail { digest: Digest::of(&content), offset: 0, total: 21, content };
        assert_eq!(expand(Some(base), &frame, stored).unwrap(), plain);
        let missing = expand(Some(base), &frame, |_| None).unwrap_err();
        let guessed = expand(Some(DetailBase { proof: [0; 16], ..base }), &frame, stored).unwrap_err();
        assert_eq!(missing.to_string(), guessed.to_string(), "an agent must not learn which blobs exist");
    }
}
