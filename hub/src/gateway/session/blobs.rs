//! Sends requested blobs to an agent. A task exists only while a request is being served.

pub(super) mod attached;
mod fetch;

use std::collections::VecDeque;

use anyhow::Context as _;
use tokio_util::task::AbortOnDropHandle;
use windlass_protocol::message::FetchRequest;
use windlass_transport::stream::FrameSender;

use self::fetch::EncodingCache;
use super::super::Gateway;

/// The maximum number of queued blob requests. At this limit, the session stops reading requests.
const WAITING_MAX: usize = 8;

/// The sending half of a session's blob stream, which serves requests in order.
pub(super) struct BlobStream {
    idle: Option<(FrameSender, EncodingCache)>,
    sending: Option<AbortOnDropHandle<anyhow::Result<(FrameSender, EncodingCache)>>>,
    waiting: VecDeque<(Gateway, String, FetchRequest)>,
}

impl BlobStream {
    pub(super) fn new(sender: FrameSender) -> Self {
        Self { idle: Some((sender, EncodingCache::default())), sending: None, waiting: VecDeque::new() }
    }

    pub(super) const fn is_sending(&self) -> bool {
        self.sending.is_some()
    }

    pub(super) fn has_room(&self) -> bool {
        self.waiting.len() < WAITING_MAX
    }

    pub(super) fn serve(&mut self, gateway: &Gateway, cluster: &str, request: FetchRequest) {
        self.waiting.push_back((gateway.clone(), cluster.to_owned(), request));
        self.next();
    }

    /// Waits until the current request has been served, then starts the next one. Cancel-safe.
    pub(super) async fn sent(&mut self) -> anyhow::Result<()> {
        let Some(sending) = &mut self.sending else { return std::future::pending().await };
        let sender = sending.await.context("the task that sends manifests to the agent failed");
        self.sending = None;
        self.idle = Some(sender??);
        self.next();
        Ok(())
    }

    fn next(&mut self) {
        if self.waiting.is_empty() {
            self.waiting = VecDeque::new();
            return;
        }
        let Some(sender) = self.idle.take() else { return };
        let Some((gateway, cluster, request)) = self.waiting.pop_front() else { return };
        self.sending = Some(AbortOnDropHandle::new(tokio::spawn(send(gateway, cluster, request, sender))));
    }
}

async fn send(
    gateway: Gateway,
    cluster: String,
    request: FetchRequest,
    (mut sender, mut cache): (FrameSender, EncodingCache),
) -> anyhow::Result<(FrameSender, EncodingCache)> {
    let replies = fetch::respond(&gateway, cluster, request, &mut cache).await?;
    sender.send_all(&replies).await?;
    Ok((sender, cache))
}
