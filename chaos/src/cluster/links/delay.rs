//! A bounded queue that sends delayed datagrams when they are due.

use std::{
    cmp::{Ordering, Reverse},
    collections::BinaryHeap,
    net::SocketAddr,
    sync::Arc,
};

use tokio::{
    net::UdpSocket,
    sync::mpsc,
    time::{Instant, sleep_until},
};
use tokio_util::{sync::CancellationToken, task::TaskTracker};

/// The maximum number of queued datagrams: 0.5 s of traffic at 10,000 per second, or about 6 MiB.
const QUEUED_MAX: usize = 5_000;

/// A datagram to send at a later time.
#[derive(Debug)]
pub(crate) struct DelayedDatagram {
    pub(crate) due: Instant,
    pub(crate) socket: Arc<UdpSocket>,
    /// The destination, or `None` if the socket is connected.
    pub(crate) to: Option<SocketAddr>,
    pub(crate) bytes: Vec<u8>,
}

/// A handle for adding datagrams to the delay queue.
#[derive(Debug)]
pub(crate) struct DelayLine {
    queue: mpsc::Sender<DelayedDatagram>,
}

impl DelayLine {
    pub(crate) fn start(tasks: &TaskTracker, stop: CancellationToken) -> Self {
        let (queue, incoming) = mpsc::channel(QUEUED_MAX);
        tasks.spawn(run(incoming, stop));
        Self { queue }
    }

    /// Queues a datagram. Returns `false` and drops it if the queue is full, as a congested router would.
    pub(crate) fn push(&self, delayed: DelayedDatagram) -> bool {
        self.queue.try_send(delayed).is_ok()
    }
}

async fn run(mut incoming: mpsc::Receiver<DelayedDatagram>, stop: CancellationToken) {
    let mut waiting: BinaryHeap<Reverse<QueueEntry>> = BinaryHeap::new();
    let mut number = 0_u64;
    loop {
        let due = waiting.peek().map(|Reverse(queued)| queued.delayed.due);
        tokio::select! {
            () = stop.cancelled() => return,
            delayed = incoming.recv(), if waiting.len() < QUEUED_MAX => {
                let Some(delayed) = delayed else { return };
                number += 1;
                waiting.push(Reverse(QueueEntry { delayed, number }));
            }
            () = sleep_until(due.unwrap_or_else(Instant::now)), if due.is_some() => {
                if let Some(Reverse(QueueEntry { delayed, .. })) = waiting.pop() {
                    // Dropping a datagram when the socket buffer is full is normal for UDP.
                    let _ = match delayed.to {
                        Some(to) => delayed.socket.try_send_to(&delayed.bytes, to),
                        None => delayed.socket.try_send(&delayed.bytes),
                    };
                }
            }
        }
    }
}

/// A queue entry, ordered by due time and then by arrival.
#[derive(Debug)]
struct QueueEntry {
    delayed: DelayedDatagram,
    number: u64,
}

impl Ord for QueueEntry {
    fn cmp(&self, other: &Self) -> Ordering {
        (self.delayed.due, self.number).cmp(&(other.delayed.due, other.number))
    }
}

impl PartialOrd for QueueEntry {
    fn partial_cmp(&self, other: &Self) -> Option<Ordering> {
        Some(self.cmp(other))
    }
}

impl PartialEq for QueueEntry {
    fn eq(&self, other: &Self) -> bool {
        self.cmp(other) == Ordering::Equal
    }
}

impl Eq for QueueEntry {}
