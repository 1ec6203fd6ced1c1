//! Starts each task of a hub once the replicated state has the version that the task needs.
//!
//! The state version never falls, so a task that has started need not check it.

use tokio_util::{sync::CancellationToken, task::TaskTracker};
use windlass_hub_core::State;
use windlass_hub_state::{
    replica::Replica,
    wake::{Input, Wakeup},
};
use windlass_transport::endpoint::{CloseCode, Listener};

use crate::gateway::Gateway;

/// The reason with which agents are refused until the state can be served.
const NOT_SERVING: &str = "this hub is migrating its data or joining the hub cluster; see `windlass hub status`";

/// The tasks that wait for one state version.
#[derive(Clone)]
pub(super) struct Stage {
    replica: Replica,
    is_reached: fn(&State) -> bool,
    tasks: TaskTracker,
    shutdown: CancellationToken,
}

impl Stage {
    /// Returns the stage of the tasks that serve users and agents. They also run while older hubs are members.
    pub(super) fn serving(replica: &Replica, tasks: &TaskTracker, shutdown: &CancellationToken) -> Self {
        Self {
            replica: replica.clone(),
            is_reached: State::can_serve,
            tasks: tasks.clone(),
            shutdown: shutdown.clone(),
        }
    }

    /// Returns the stage of the tasks that decide what is deployed or deleted. They run only once every hub is upgraded, so
    /// that the decisions of two Windlass versions never alternate.
    pub(super) fn planning(replica: &Replica, tasks: &TaskTracker, shutdown: &CancellationToken) -> Self {
        Self { is_reached: State::is_upgraded, ..Self::serving(replica, tasks, shutdown) }
    }

    pub(super) fn spawn(&self, task: impl Future<Output = ()> + Send + 'static) {
        self.tasks.spawn(self.delay(task));
    }

    /// Returns a future that runs `task` from this stage on. It drops the task if the hub stops before that.
    pub(super) fn delay<F: Future<Output = ()> + Send + 'static>(
        &self,
        task: F,
    ) -> impl Future<Output = ()> + Send + use<F> {
        let (stage, task) = (self.clone(), Box::pin(task));
        async move {
            if stage.wait().await {
                task.await;
            }
        }
    }

    /// Serves agents from this stage on. Until then, it closes their connections, so that they try another hub.
    pub(super) fn spawn_gateway(&self, gateway: Gateway, mut listener: Listener) {
        let stage = self.clone();
        self.tasks.spawn(async move {
            loop {
                tokio::select! {
                    biased;
                    is_reached = stage.wait() => if is_reached { break },
                    Some(connection) = listener.accept() => connection.close(CloseCode::BUSY, NOT_SERVING),
                }
                if stage.shutdown.is_cancelled() {
                    return listener.control().close(CloseCode::DONE, "the hub is shutting down");
                }
            }
            Box::pin(gateway.run(listener, stage.shutdown)).await;
        });
    }

    /// Waits for this stage. Returns `false` if the hub stops first.
    async fn wait(&self) -> bool {
        let mut wakeup = Wakeup::new(&self.replica);
        while !(self.is_reached)(&self.replica.state()) {
            if self.shutdown.run_until_cancelled(wakeup.wait(Input::Changes, None)).await.is_none() {
                return false;
            }
        }
        true
    }
}
