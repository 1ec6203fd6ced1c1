//! The types with which a [`ClusterPort`](super::ClusterPort) runs a command in a container.

use tokio::sync::mpsc;
use windlass_protocol::terminal::TerminalInput;

use super::ClusterError;

/// The number of messages that are queued in each direction. A full queue pauses the sender.
const QUEUED_MESSAGES_MAX: usize = 32;

/// A command to run in a container.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct ExecRequest {
    pub namespace: String,
    pub pod: String,
    pub container: String,
    /// The executable, which gets no arguments.
    pub command: String,
    /// Whether the command gets a terminal and input.
    pub is_interactive: bool,
}

/// An event of a running command.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum ExecOutput {
    Bytes(Vec<u8>),
    Exited(i32),
    /// The container runtime could not run the command.
    Failed(String),
}

/// A running command. Dropping it closes the connection to the container.
#[derive(Debug)]
pub struct ExecSession {
    pub input: mpsc::Sender<TerminalInput>,
    pub output: mpsc::Receiver<ExecOutput>,
}

impl ExecSession {
    /// Returns a session and the other ends of its queues, for the task that is connected to the container.
    pub(super) fn new() -> (Self, mpsc::Receiver<TerminalInput>, mpsc::Sender<ExecOutput>) {
        let (input, input_receiver) = mpsc::channel(QUEUED_MESSAGES_MAX);
        let (output_sender, output) = mpsc::channel(QUEUED_MESSAGES_MAX);
        (Self { input, output }, input_receiver, output_sender)
    }

    /// Returns the next event.
    ///
    /// # Errors
    /// Fails if the connection ended without the command's result.
    pub async fn next(&mut self) -> Result<ExecOutput, ClusterError> {
        let interrupted = || ClusterError::Unreachable("the connection to the container was interrupted".to_owned());
        self.output.recv().await.ok_or_else(interrupted)
    }
}
