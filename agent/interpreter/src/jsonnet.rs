//! Evaluates each Jsonnet file in a new child process. The child opens no files; it requests each import from the
//! parent, which has the repository.
//!
//! ```text
//! Jsonnet::evaluate ── Order, bytes ──► serve_jsonnet_if_asked
//!                   ◄─ Said::Import ──
//!                   ── path, bytes ───►
//!                   ◄─ Said::Done, bytes; or Said::Failed
//! ```

mod child;
mod messages;

use std::{
    io::{self, Read, Write},
    os::unix::process::ExitStatusExt as _,
    process::{Child, ExitCode},
    sync::{
        atomic::{AtomicBool, Ordering},
        mpsc::{self, Receiver, RecvTimeoutError},
    },
    thread,
    time::Duration,
};

use rustix::process::Signal;
use serde::{Deserialize, Serialize};
use serde_json::Value;
use windlass_model::jsonnet::{Evaluator, Failure, File, Imports, JsonnetInputs};

use crate::{child::serve_with, frame, parent::Process};

/// The command-line argument that makes the binary run as the Jsonnet child process.
const ARGUMENT: &str = "--evaluate-jsonnet";
/// The maximum size in bytes of one Jsonnet file or result. It equals the limit for all manifests of an Application.
const TEXT_MAX: u32 = 64 << 20;
/// The interval at which the parent checks whether the rendering was cancelled, in order to kill the child process.
const CANCELLATION_POLL: Duration = Duration::from_millis(20);

/// A Jsonnet evaluator with CPU and memory limits that the kernel enforces. The binary must call
/// [`serve_jsonnet_if_child`] in `main`.
#[derive(Clone, Copy, Debug, Serialize, Deserialize)]
pub struct Jsonnet {
    pub processor_seconds: u64,
    /// The address space limit of the child process.
    pub memory_bytes: u64,
}

#[derive(Debug, Serialize, Deserialize)]
struct EvaluationRequest {
    bounds: Jsonnet,
    path: String,
    inputs: JsonnetInputs,
}

#[derive(Debug, Serialize, Deserialize)]
enum ChildMessage {
    Import { from: String, path: String },
    Done,
    Failed(Failure),
}

/// Runs the Jsonnet child process and returns its exit code, if this process was started as one. Otherwise returns
/// `None`. It is separate from [`crate::serve_if_child`] so that the agent binary does not include Jsonnet.
#[must_use]
pub fn serve_jsonnet_if_child() -> Option<ExitCode> {
    serve_with(ARGUMENT, child::serve)
}

impl Jsonnet {
    /// The default limits. A hub cancels rendering earlier, after `limits.render_seconds`, so the CPU limit matters
    /// only for the CLI and for a child whose hub was killed.
    pub const BOUNDED: Self = Self { processor_seconds: 90, memory_bytes: 1 << 30 };

    /// Kills the child process and returns the reason why it produced no result.
    fn exit_reason(self, child: &mut Child) -> Failure {
        // The result is no longer needed, so kill the process in case it is still running.
        let _ = child.kill();
        let stopped = |reason: String| interruption(format!("Jsonnet evaluation stopped: {reason}"));
        let status = match child.wait() {
            Ok(status) => status,
            Err(error) => return stopped(format!("cannot get the exit status of its process: {error}")),
        };
        match status.signal().and_then(Signal::from_named_raw) {
            Some(Signal::XCPU) => stopped(format!("it did not finish within {} s of CPU time", self.processor_seconds)),
            Some(Signal::ABORT | Signal::SEGV) => failure(format!(
                "Jsonnet evaluation stopped: it needs more than {} MiB of memory, or is nested too deeply",
                self.memory_bytes >> 20
            )),
            _ => stopped(format!("its process exited with {status}")),
        }
    }
}

impl Evaluator for Jsonnet {
    fn evaluate(&self, file: &File, inputs: &JsonnetInputs, imports: &mut dyn Imports) -> Result<Value, Failure> {
        let unavailable = |error: io::Error| interruption(format!("cannot start the Jsonnet evaluator: {error}"));
        let mut process = Process::start(ARGUMENT).map_err(unavailable)?;
        let Process { child, requests: questions, responses: answers } = &mut process;
        let order = EvaluationRequest { bounds: *self, path: file.path.clone(), inputs: inputs.clone() };
        let talked = thread::scope(|scope| {
            let (_talking, over) = mpsc::channel();
            if let Some(given_up) = imports.given_up() {
                thread::Builder::new().spawn_scoped(scope, move || watch(child, &given_up, &over))?;
            }
            Ok(exchange_with_child(questions, answers, &order, file, imports))
        });
        let text = talked.map_err(unavailable)?.map_err(|error| match error.kind() {
            io::ErrorKind::InvalidInput => {
                failure(format!("a Jsonnet file or import is larger than the limit of {TEXT_MAX} bytes"))
            }
            _ => self.exit_reason(&mut process.child),
        })??;
        serde_json::from_slice(&text)
            .map_err(|error| failure(format!("cannot parse the Jsonnet output as JSON: {error}")))
    }
}

fn exchange_with_child(
    to: &mut impl Write,
    child: &mut impl Read,
    order: &EvaluationRequest,
    file: &File,
    imports: &mut dyn Imports,
) -> io::Result<Result<Vec<u8>, Failure>> {
    frame::write(to, order)?;
    frame::write_bytes(to, &file.content, TEXT_MAX)?;
    // The child's CPU time limit bounds this loop.
    loop {
        match frame::read(child)? {
            ChildMessage::Done => return frame::read_bytes(child, TEXT_MAX).map(Ok),
            ChildMessage::Failed(failure) => return Ok(Err(failure)),
            ChildMessage::Import { from, path } => {
                let found = imports.import(&from, &path);
                frame::write(to, &found.as_ref().map(|file| &file.path))?;
                if let Ok(file) = found {
                    frame::write_bytes(to, &file.content, TEXT_MAX)?;
                }
            }
        }
    }
}

/// Kills the child process if the rendering is cancelled. Returns when the sender of `over` is dropped.
fn watch(child: &mut Child, given_up: &AtomicBool, over: &Receiver<()>) {
    while over.recv_timeout(CANCELLATION_POLL) == Err(RecvTimeoutError::Timeout) {
        if given_up.load(Ordering::Relaxed) {
            // The process may already have exited.
            let _ = child.kill();
        }
    }
}

const fn failure(message: String) -> Failure {
    Failure { place: None, message, is_interrupted: false }
}

const fn interruption(message: String) -> Failure {
    Failure { place: None, message, is_interrupted: true }
}
