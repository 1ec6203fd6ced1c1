//! Enforces the time, rate and size limits of one remote operation, and records why the operation was stopped.
//!
//! gix only sees an interrupt flag and failed reads. The caller reports the first error that was recorded here.

use std::{
    future::Future,
    sync::{
        Arc, Mutex, PoisonError,
        atomic::{AtomicBool, Ordering},
    },
    time::Duration,
};

use tokio::{runtime::Handle, time::Instant};
use tokio_util::sync::CancellationToken;

use crate::{SourceConfig, SourceError};

/// Enforces the limits of one remote operation. It is shared by the blocking thread that does the work and the task
/// that waits for it.
#[derive(Debug, Clone)]
pub(crate) struct Guard {
    inner: Arc<Inner>,
}

#[derive(Debug)]
struct Inner {
    label: String,
    /// The interrupt flag that gix checks between objects.
    interrupt: AtomicBool,
    cancelled: CancellationToken,
    deadline: Instant,
    timeout: Duration,
    window: Duration,
    window_bytes: u64,
    progress: Mutex<Progress>,
    runtime: Handle,
}

#[derive(Debug)]
struct Progress {
    fault: Option<SourceError>,
    waited: Duration,
    received: u64,
    total: u64,
    allowance: Allowance,
}

/// The number of bytes that an operation may receive, and the name of that limit for error messages.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Allowance {
    pub(crate) limit: &'static str,
    pub(crate) bytes: u64,
    /// Whether the limit is the free disk space.
    pub(crate) is_disk: bool,
}

impl Guard {
    /// Creates a guard whose timeout starts now. Must be called inside the tokio runtime. `cancelled` is the shutdown
    /// token.
    pub(crate) fn new(label: &str, config: &SourceConfig, cancelled: CancellationToken) -> Self {
        Self {
            inner: Arc::new(Inner {
                label: label.to_owned(),
                interrupt: AtomicBool::new(false),
                cancelled,
                deadline: Instant::now() + config.operation_timeout,
                timeout: config.operation_timeout,
                window: config.stall_window,
                window_bytes: config.stall_min_bytes,
                progress: Mutex::new(Progress {
                    fault: None,
                    waited: Duration::ZERO,
                    received: 0,
                    total: 0,
                    allowance: Allowance {
                        limit: "max_listing_bytes",
                        bytes: config.max_listing_bytes,
                        is_disk: false,
                    },
                }),
                runtime: Handle::current(),
            }),
        }
    }

    pub(crate) fn label(&self) -> &str {
        &self.inner.label
    }

    /// Returns whether gix must stop its work.
    pub(crate) fn is_interrupted(&self) -> bool {
        self.inner.interrupt.load(Ordering::Relaxed)
    }

    pub(crate) fn deadline(&self) -> Instant {
        self.inner.deadline
    }

    /// Resets the count of received bytes and sets a new size limit.
    pub(crate) fn allow(&self, allowance: Allowance) {
        let mut progress = self.progress();
        progress.total = 0;
        progress.allowance = allowance;
    }

    /// Returns the free disk space in bytes, if the operation has needed more.
    pub(crate) fn lacked_disk(&self) -> Option<u64> {
        let progress = self.progress();
        let Allowance { bytes, is_disk, .. } = progress.allowance;
        (is_disk && progress.total > bytes).then_some(bytes)
    }

    /// Stops the operation and records `fault` unless an error is already recorded. Returns the first recorded error.
    pub(crate) fn fail(&self, fault: SourceError) -> SourceError {
        self.inner.interrupt.store(true, Ordering::Relaxed);
        self.progress().fault.get_or_insert(fault).clone()
    }

    /// Returns the error that stopped the operation, if any.
    pub(crate) fn fault(&self) -> Option<SourceError> {
        self.progress().fault.clone()
    }

    /// Stops the operation with a timeout error.
    pub(crate) fn expire(&self) -> SourceError {
        self.fail(SourceError::TimedOut { repository: self.inner.label.clone(), seconds: self.inner.timeout.as_secs() })
    }

    /// Fails if the operation was stopped, cancelled or has timed out. Call this in loops that do not wait on the
    /// network.
    pub(crate) fn check(&self) -> Result<(), SourceError> {
        if let Some(fault) = self.fault() {
            return Err(fault);
        }
        if self.inner.cancelled.is_cancelled() {
            return Err(self.fail(SourceError::Closed));
        }
        if Instant::now() >= self.inner.deadline {
            return Err(self.expire());
        }
        Ok(())
    }

    /// Adds `bytes` to the received total. Fails if the total exceeds the size limit.
    pub(crate) fn received(&self, bytes: usize) -> Result<(), SourceError> {
        let bytes = u64::try_from(bytes).unwrap_or(u64::MAX);
        let mut progress = self.progress();
        progress.received = progress.received.saturating_add(bytes);
        progress.total = progress.total.saturating_add(bytes);
        let Allowance { limit, bytes: allowed, .. } = progress.allowance;
        let exceeded = progress.total > allowed;
        drop(progress);
        if exceeded {
            return Err(self.fail(SourceError::TooLarge { repository: self.inner.label.clone(), limit, allowed }));
        }
        Ok(())
    }

    /// Blocks the current thread on a network future while enforcing the limits. Only time spent waiting counts towards
    /// the stall window.
    pub(crate) fn wait<T>(&self, work: impl Future<Output = T>) -> Result<T, SourceError> {
        self.check()?;
        let started = Instant::now();
        let window_left = self.inner.window.saturating_sub(self.progress().waited);
        let inner = &self.inner;
        let outcome = inner.runtime.block_on(async {
            let mut work = std::pin::pin!(work);
            let mut window_left = window_left;
            loop {
                tokio::select! {
                    biased;
                    () = inner.cancelled.cancelled() => return Err(self.fail(SourceError::Closed)),
                    value = &mut work => return Ok(value),
                    () = tokio::time::sleep_until(inner.deadline) => return Err(self.expire()),
                    () = tokio::time::sleep(window_left) => {
                        self.end_window()?;
                        window_left = inner.window;
                    }
                }
            }
        })?;
        let elapsed = started.elapsed();
        let mut progress = self.progress();
        // A window that ended during the wait was already checked, and the rest of the wait is shorter than a window.
        progress.waited += if elapsed > window_left { Duration::ZERO } else { elapsed };
        let is_window_complete = progress.waited >= inner.window;
        drop(progress);
        if is_window_complete {
            self.end_window()?;
        }
        Ok(outcome)
    }

    fn end_window(&self) -> Result<(), SourceError> {
        let mut progress = self.progress();
        let received = std::mem::take(&mut progress.received);
        progress.waited = Duration::ZERO;
        drop(progress);
        if received < self.inner.window_bytes {
            return Err(self.fail(SourceError::Stalled {
                repository: self.inner.label.clone(),
                bytes: self.inner.window_bytes,
                seconds: self.inner.window.as_secs(),
            }));
        }
        Ok(())
    }

    fn progress(&self) -> std::sync::MutexGuard<'_, Progress> {
        self.inner.progress.lock().unwrap_or_else(PoisonError::into_inner)
    }
}
