//! The threads that serve the API.
//!
//! A commit wakes thousands of agent sessions at once, and a runtime runs its tasks in the order in which they woke. On the
//! hub's main runtime, each step of an API request would wait behind those sessions and behind the planner.

use tokio::runtime::{Builder, Handle, Runtime};

/// The runtime of the API's sockets and requests. Dropping it does not wait for its threads, so it can be dropped in async
/// code.
#[derive(Debug)]
pub(super) struct ApiRuntime {
    handle: Handle,
    runtime: Option<Runtime>,
}

impl ApiRuntime {
    pub(super) fn start() -> std::io::Result<Self> {
        let runtime = Builder::new_multi_thread()
            .thread_name("windlass-api")
            // Some requests render manifests.
            .thread_stack_size(windlass_render::STACK_BYTES)
            .enable_all()
            .build()?;
        Ok(Self { handle: runtime.handle().clone(), runtime: Some(runtime) })
    }

    pub(super) const fn handle(&self) -> &Handle {
        &self.handle
    }

    /// Calls `bind` so that the sockets and tasks that it creates belong to this runtime.
    pub(super) fn within<T>(&self, bind: impl FnOnce() -> T) -> T {
        let _inside = self.handle.enter();
        bind()
    }
}

impl Drop for ApiRuntime {
    fn drop(&mut self) {
        if let Some(runtime) = self.runtime.take() {
            runtime.shutdown_background();
        }
    }
}
