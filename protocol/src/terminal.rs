//! The messages and limits of a terminal into a Pod, which runs over [on-demand requests](crate::ask).
//!
//! ```text
//! hub                                       agent
//!   AskRequest::Terminal ------------------>  checks its own setting and the Pod's owner, and starts a shell
//!   <---------------------- TerminalEvent...  the response, until the shell exits or the hub closes the stream
//!   AskRequest::TerminalInput ------------->  a request of its own; the next one is sent after its response
//! ```
//!
//! Input uses separate requests because hubs forward only responses as streams. A terminal therefore works through any hub.

use std::fmt;

use serde::{Deserialize, Serialize};
use windlass_model::manifest::ResourceKey;

/// The maximum number of open terminals per cluster. They share the slots of followed logs, and leave half of them free.
pub const TERMINALS_MAX: usize = 4;
/// The maximum duration of a terminal in seconds: one working day.
pub const TERMINAL_SECONDS: u64 = 8 * 3_600;
/// The maximum number of shells in `exec.shells`. The agent tries each one before its first response is due.
pub const SHELLS_MAX: usize = 8;

/// The random identifier that the hub gives to a terminal. Input requests refer to it.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct TerminalId(pub [u8; 16]);

impl fmt::Display for TerminalId {
    /// Writes a prefix, which is enough to match the log lines and audit records of one terminal.
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.iter().take(4).try_for_each(|byte| write!(f, "{byte:02x}"))
    }
}

/// A request to start a shell in a container.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct TerminalRequest {
    pub id: TerminalId,
    pub pod: ResourceKey,
    /// The container name. Empty selects the Pod's default container.
    pub container: String,
    /// The shells to try, in order.
    pub shells: Vec<String>,
    /// The user who opens the terminal, for the agent's log.
    pub subject: String,
}

/// An action of the user of a terminal. `Debug` hides keystrokes, which can be passwords.
#[derive(Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum TerminalInput {
    Keys(String),
    Resize { columns: u16, rows: u16 },
}

impl fmt::Debug for TerminalInput {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Keys(_) => f.write_str("Keys(hidden)"),
            Self::Resize { columns, rows } => write!(f, "Resize({columns}x{rows})"),
        }
    }
}

/// One line of the response to a terminal request, sent as JSON.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub enum TerminalEvent {
    /// The shell is running. This is the first event.
    Started {
        container: String,
        shell: String,
    },
    Output(String),
    /// The shell exited with this code. This is the last event.
    Exited(i32),
}

/// A UTF-8 decoder for output whose chunks can end in the middle of a character.
#[derive(Debug, Default)]
pub struct Utf8Decoder {
    /// The first bytes of an incomplete character: at most three.
    pending: Vec<u8>,
}

impl Utf8Decoder {
    /// Returns the characters that `bytes` completes. Invalid bytes become U+FFFD.
    pub fn push(&mut self, bytes: &[u8]) -> String {
        let mut all = std::mem::take(&mut self.pending);
        all.extend_from_slice(bytes);
        let last = all.utf8_chunks().last().map(|chunk| chunk.invalid()).unwrap_or_default();
        if str::from_utf8(last).is_err_and(|error| error.error_len().is_none()) {
            let complete = all.len() - last.len();
            self.pending = all.split_off(complete);
        }
        String::from_utf8_lossy(&all).into_owned()
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    proptest! {
        #[test]
        fn decoding_does_not_depend_on_the_chunks(
            pieces in prop::collection::vec(prop_oneof![
                any::<char>().prop_map(|letter| letter.to_string().into_bytes()),
                any::<u8>().prop_map(|byte| vec![byte]),
            ], 0..40),
            size in 1_usize..6,
        ) {
            let bytes = [pieces.concat(), b"\n".to_vec()].concat();
            let mut decoder = Utf8Decoder::default();
            let decoded: String = bytes.chunks(size).map(|chunk| decoder.push(chunk)).collect();
            prop_assert_eq!(decoded, String::from_utf8_lossy(&bytes));
        }
    }

    #[test]
    fn debug_output_hides_keystrokes() {
        assert!(!format!("{:?}", TerminalInput::Keys("hunter2".to_owned())).contains("hunter2"));
    }
}
