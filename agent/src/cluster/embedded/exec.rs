//! The shell of the simulated cluster's containers. It knows `echo`, `hostname`, `stty size` and `exit`.

use tokio::sync::mpsc;
use windlass_protocol::terminal::TerminalInput;

use crate::cluster::{ExecOutput, ExecRequest, ExecSession};

const PROMPT: &str = "$ ";
/// The maximum length of a command line in bytes, as in Linux's terminal driver.
const LINE_BYTES_MAX: usize = 4_096;

/// Starts a command in a simulated container, whose only executable is `sh`.
pub(super) fn start(request: ExecRequest) -> ExecSession {
    let (session, input, output) = ExecSession::new();
    tokio::spawn(async move {
        let result = match request.command.as_str() {
            "sh" if request.is_interactive => run_shell(&request.pod, input, &output).await.map(ExecOutput::Exited),
            "sh" => Some(ExecOutput::Exited(0)),
            other => Some(ExecOutput::Failed(format!("{other}: executable file not found"))),
        };
        if let Some(result) = result {
            let _ = output.send(result).await;
        }
    });
    session
}

/// Returns the shell's exit code, or `None` if the session was dropped.
async fn run_shell(
    pod: &str,
    mut input: mpsc::Receiver<TerminalInput>,
    output: &mpsc::Sender<ExecOutput>,
) -> Option<i32> {
    let (mut line, mut size, mut printed) = (String::new(), (0, 0), PROMPT.to_owned());
    loop {
        output.send(ExecOutput::Bytes(std::mem::take(&mut printed).into_bytes())).await.ok()?;
        let keys = loop {
            match input.recv().await? {
                TerminalInput::Keys(keys) => break keys,
                TerminalInput::Resize { columns, rows } => size = (rows, columns),
            }
        };
        for key in keys.chars() {
            if key == '\u{7f}' && line.pop().is_some() {
                printed.push_str("\u{8} \u{8}");
            } else if !key.is_control() && line.len() < LINE_BYTES_MAX {
                line.push(key);
                printed.push(key);
            } else if key == '\r' {
                let answer = match line.split_whitespace().collect::<Vec<_>>().as_slice() {
                    [] => String::new(),
                    ["echo", words @ ..] => format!("{}\r\n", words.join(" ")),
                    ["hostname"] => format!("{pod}\r\n"),
                    ["stty", "size"] => format!("{} {}\r\n", size.0, size.1),
                    ["exit", code @ ..] => return Some(code.first().and_then(|code| code.parse().ok()).unwrap_or(0)),
                    [name, ..] => format!("sh: {name}: not found in this simulated container\r\n"),
                };
                printed.extend(["\r\n", &answer, PROMPT]);
                line.clear();
            }
        }
    }
}
