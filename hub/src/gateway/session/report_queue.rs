//! Holds a session's status reports until the details that they reference are stored.
//!
//! The session keeps reading meanwhile. Details are stored in paced batches, so a session that waited for each one would
//! commit only a few reports per second.

use std::collections::VecDeque;

use bytes::Bytes;
use futures::{FutureExt as _, StreamExt as _, future::BoxFuture, stream::FuturesOrdered};
use windlass_model::ids::Digest;

/// The number of queued status reports from which a session stops reading.
pub(super) const QUEUED_REPORTS_MAX: usize = 500;
/// The number of details being stored from which a session stops reading.
const UNSTORED_DETAILS_MAX: usize = 256;
/// The total size of the details being stored from which a session stops reading.
const UNSTORED_BYTES_MAX: usize = 2 << 20;

/// The reports of type `R` that are not yet being committed. Storing a detail has a result of type `S`.
pub(super) struct ReportQueue<R, S> {
    /// The reports whose details are stored.
    ready: Vec<R>,
    /// One entry for each future in `storing`, in the same order.
    unstored: VecDeque<UnstoredDetail<R>>,
    storing: FuturesOrdered<BoxFuture<'static, S>>,
}

struct UnstoredDetail<R> {
    digest: Digest,
    content: Bytes,
    /// The reports that arrived between this detail and the next one.
    reports: Vec<R>,
}

impl<R, S> ReportQueue<R, S> {
    pub(super) fn new() -> Self {
        Self { ready: Vec::new(), unstored: VecDeque::new(), storing: FuturesOrdered::new() }
    }

    pub(super) fn push_detail(&mut self, digest: Digest, content: Bytes, store: BoxFuture<'static, S>) {
        self.unstored.push_back(UnstoredDetail { digest, content, reports: Vec::new() });
        self.storing.push_back(store);
    }

    /// Queues reports behind all earlier details.
    pub(super) fn push_reports(&mut self, reports: Vec<R>) {
        match self.unstored.back_mut() {
            Some(detail) => detail.reports.extend(reports),
            None => self.ready.extend(reports),
        }
    }

    /// Waits for the oldest detail. Returns its result and those of the following details that have finished too, so that
    /// their reports share a log entry. Cancelling the call loses nothing.
    pub(super) async fn stored(&mut self) -> Vec<S> {
        let mut results = Vec::new();
        let mut next = self.storing.next().await;
        while let Some(result) = next {
            results.push(result);
            self.ready.extend(self.unstored.pop_front().into_iter().flat_map(|detail| detail.reports));
            next = self.storing.next().now_or_never().flatten();
        }
        if self.unstored.is_empty() {
            // An idle session keeps no buffers.
            (self.unstored, self.storing) = (VecDeque::new(), FuturesOrdered::new());
        }
        results
    }

    /// Removes as many of the oldest reports with stored details as `count` returns for them.
    pub(super) fn take_ready(&mut self, count: impl FnOnce(&[R]) -> usize) -> Vec<R> {
        let rest = self.ready.split_off(count(&self.ready).min(self.ready.len()));
        std::mem::replace(&mut self.ready, rest)
    }

    /// Returns the content of a detail that is being stored.
    pub(super) fn unstored_detail(&self, digest: &Digest) -> Option<Bytes> {
        self.unstored.iter().find(|detail| detail.digest == *digest).map(|detail| detail.content.clone())
    }

    pub(super) fn is_storing(&self) -> bool {
        !self.unstored.is_empty()
    }

    pub(super) fn report_count(&self) -> usize {
        self.ready.len() + self.unstored.iter().map(|detail| detail.reports.len()).sum::<usize>()
    }

    /// Returns whether the session may read another message.
    pub(super) fn has_room(&self) -> bool {
        self.unstored.len() < UNSTORED_DETAILS_MAX
            && self.unstored.iter().map(|detail| detail.content.len()).sum::<usize>() < UNSTORED_BYTES_MAX
            && self.report_count() < QUEUED_REPORTS_MAX
    }
}

#[cfg(test)]
mod tests {
    use futures::channel::oneshot;

    use super::*;

    fn push_detail(queue: &mut ReportQueue<u8, ()>, content: &[u8]) -> oneshot::Sender<()> {
        let (finish, finished) = oneshot::channel();
        queue.push_detail(Digest::of(content), Bytes::copy_from_slice(content), finished.map(drop).boxed());
        finish
    }

    #[test]
    fn reports_wait_for_all_earlier_details_and_then_leave_together() {
        let mut queue = ReportQueue::new();
        queue.push_reports(vec![0]);
        let mut details: VecDeque<_> = (1..=3)
            .map(|number| {
                let finish = push_detail(&mut queue, &[number]);
                queue.push_reports(vec![number]);
                finish
            })
            .collect();
        assert_eq!(queue.take_ready(<[u8]>::len), [0]);

        details.remove(1).unwrap().send(()).unwrap();
        assert!(queue.stored().now_or_never().is_none());
        assert!(queue.take_ready(<[u8]>::len).is_empty());
        assert_eq!(queue.unstored_detail(&Digest::of(&[1])).unwrap(), [1].as_slice());

        details.pop_front().unwrap().send(()).unwrap();
        assert_eq!(queue.stored().now_or_never().unwrap().len(), 2);
        assert_eq!(queue.take_ready(<[u8]>::len), [1, 2]);
        assert_eq!(queue.report_count(), 1);
        assert!(queue.unstored_detail(&Digest::of(&[1])).is_none());
    }

    #[test]
    fn each_limit_stops_the_reading() {
        let mut reports = ReportQueue::<u8, ()>::new();
        reports.push_reports(vec![0; QUEUED_REPORTS_MAX]);
        assert!(!reports.has_room());
        reports.take_ready(|_| 1);
        assert!(reports.has_room());

        for (count, size) in [(UNSTORED_DETAILS_MAX, 1), (1, UNSTORED_BYTES_MAX)] {
            let mut queue = ReportQueue::new();
            let details: Vec<_> = (0..count).map(|_| push_detail(&mut queue, &vec![0; size])).collect();
            assert!(!queue.has_room());
            drop(details);
            assert_eq!(queue.stored().now_or_never().unwrap().len(), count);
            assert!(queue.has_room());
        }
    }
}
