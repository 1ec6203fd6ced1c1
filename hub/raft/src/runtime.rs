//! The runtime that openraft runs on: tokio, with a tick that pauses while the node is the only member.
//!
//! openraft ticks several times a second to send heartbeats and start elections. Disabling the tick does not stop its
//! timer. Only the tick calls [`AsyncRuntime::sleep_until`], so that function is the place to pause it.

use std::{pin::Pin, time::Duration};

use openraft::{AsyncRuntime, OptionalSend, TokioRuntime};
use tokio::{sync::watch, time::Instant};

use super::leadership::Leadership;

/// The longest pause between two ticks.
const PAUSE_MAX: Duration = Duration::from_secs(30);

tokio::task_local! {
    /// The leadership of the node that a task of openraft belongs to.
    static LEADERSHIP: watch::Receiver<Leadership>;
}

/// Runs `start`, which creates a node. The tick of that node pauses while `leadership` shows that it is alone.
pub(super) async fn with_leadership<F: Future>(leadership: watch::Receiver<Leadership>, start: F) -> F::Output {
    LEADERSHIP.scope(leadership, start).await
}

/// openraft's [`TokioRuntime`], with a tick that can pause.
#[derive(Debug, Default, PartialEq, Eq)]
pub(super) struct PausingRuntime;

impl AsyncRuntime for PausingRuntime {
    type JoinError = tokio::task::JoinError;
    type JoinHandle<T: OptionalSend + 'static> = tokio::task::JoinHandle<T>;
    type Sleep = Pin<Box<dyn Future<Output = ()> + Send + Sync>>;
    type Instant = Instant;
    type TimeoutError = tokio::time::error::Elapsed;
    type Timeout<R, T: Future<Output = R> + OptionalSend> = tokio::time::Timeout<T>;
    type ThreadLocalRng = <TokioRuntime as AsyncRuntime>::ThreadLocalRng;
    type OneshotSender<T: OptionalSend> = <TokioRuntime as AsyncRuntime>::OneshotSender<T>;
    type OneshotReceiverError = tokio::sync::oneshot::error::RecvError;
    type OneshotReceiver<T: OptionalSend> = tokio::sync::oneshot::Receiver<T>;

    fn spawn<T>(future: T) -> Self::JoinHandle<T::Output>
    where
        T: Future + OptionalSend + 'static,
        T::Output: OptionalSend + 'static,
    {
        match LEADERSHIP.try_with(Clone::clone) {
            Ok(leadership) => tokio::spawn(LEADERSHIP.scope(leadership, Box::pin(future))),
            Err(_) => tokio::spawn(Box::pin(future)),
        }
    }

    fn sleep(duration: Duration) -> Self::Sleep {
        Box::pin(tokio::time::sleep(duration))
    }

    fn sleep_until(deadline: Self::Instant) -> Self::Sleep {
        let leadership = LEADERSHIP.try_with(Clone::clone).ok();
        Box::pin(async move {
            if let Some(leadership) = leadership {
                let _ = tokio::time::timeout(PAUSE_MAX, wait_for_company(leadership)).await;
            }
            tokio::time::sleep_until(deadline).await;
        })
    }

    fn timeout<R, F: Future<Output = R> + OptionalSend>(duration: Duration, future: F) -> Self::Timeout<R, F> {
        tokio::time::timeout(duration, future)
    }

    fn timeout_at<R, F: Future<Output = R> + OptionalSend>(deadline: Self::Instant, future: F) -> Self::Timeout<R, F> {
        tokio::time::timeout_at(deadline, future)
    }

    fn is_panic(join_error: &Self::JoinError) -> bool {
        join_error.is_panic()
    }

    fn thread_rng() -> Self::ThreadLocalRng {
        TokioRuntime::thread_rng()
    }

    fn oneshot<T>() -> (Self::OneshotSender<T>, Self::OneshotReceiver<T>)
    where
        T: OptionalSend,
    {
        TokioRuntime::oneshot()
    }
}

/// Returns once the node is no longer the leader and the only member, or has stopped.
async fn wait_for_company(mut leadership: watch::Receiver<Leadership>) {
    loop {
        let is_alone = leadership.borrow_and_update().is_alone;
        if !is_alone || leadership.changed().await.is_err() {
            return;
        }
    }
}

#[cfg(test)]
mod tests {
    use futures::FutureExt as _;

    use super::*;

    #[tokio::test]
    async fn the_tick_pauses_only_while_the_node_is_alone() {
        let (publish, leadership) = watch::channel(Leadership { is_alone: true, ..Leadership::default() });
        let due = Instant::now();
        let spawn = || PausingRuntime::spawn(async move { PausingRuntime::sleep_until(due).await });
        let (mut paused,) = with_leadership(leadership, async { (spawn(),) }).await;
        // This tick belongs to no node, and is due at the same time.
        spawn().await.unwrap();
        tokio::task::yield_now().await;
        assert!((&mut paused).now_or_never().is_none());
        publish.send_replace(Leadership::default());
        tokio::time::timeout(PAUSE_MAX / 2, paused).await.unwrap().unwrap();
    }
}
