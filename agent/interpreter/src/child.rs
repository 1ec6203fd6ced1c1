//! The child process for Lua and jq. It handles requests until its input closes, and exits if a script exceeds its time
//! limit.

use std::{
    io::{self, BufReader, BufWriter},
    process::ExitCode,
    sync::mpsc::{self, Receiver, RecvTimeoutError},
    thread,
    time::{Duration, Instant},
};

use rustix::{
    process::{Resource, Rlimit, setrlimit},
    time::{ClockId, clock_gettime},
};
use serde_json::Value;

use crate::{InterpreterError, LIMIT, ScriptRequest, frame, jq::Filters, lua};

/// The command-line argument that makes the binary run as the Lua and jq child process.
pub(crate) const ARGUMENT: &str = "--answer-scripts";
/// The exit code of the child process when a script exceeds its time limit.
pub(crate) const TOO_LONG: u8 = 3;
/// The address space limit of the child process. It bounds jq, which has no limit of its own; Lua has a much lower one.
const MEMORY_MAX: u64 = 512 * 1024 * 1024;
/// The wall-clock limit for one request. It applies when the machine is too busy to give a script its CPU time.
const WALL_MAX: Duration = Duration::from_secs(10);

/// Runs the Lua and jq child process and returns its exit code, if this process was started as one. Otherwise returns
/// `None`. Call it at the start of `main`.
#[must_use]
pub fn serve_if_child() -> Option<ExitCode> {
    serve_with(ARGUMENT, serve)
}

/// Runs `serve` and returns its exit code if `argument` is the only command-line argument. Otherwise returns `None`.
pub(crate) fn serve_with(argument: &str, serve: fn() -> io::Result<()>) -> Option<ExitCode> {
    let mut arguments = std::env::args_os().skip(1);
    let is_asked = arguments.next().is_some_and(|first| first == argument) && arguments.next().is_none();
    is_asked.then(|| match serve() {
        Ok(()) => ExitCode::SUCCESS,
        // The parent process has most likely closed the pipes.
        Err(_) => ExitCode::FAILURE,
    })
}

fn serve() -> io::Result<()> {
    for (resource, most) in [(Resource::As, MEMORY_MAX), (Resource::Core, 0)] {
        setrlimit(resource, Rlimit { current: Some(most), maximum: Some(most) })?;
    }
    let (events, watched) = mpsc::channel();
    thread::spawn(move || watch(&watched));
    let (mut questions, mut answers) = (BufReader::new(io::stdin()), BufWriter::new(io::stdout()));
    let mut filters = Filters::default();
    loop {
        let question = match frame::read(&mut questions) {
            Err(error) if error.kind() == io::ErrorKind::UnexpectedEof => return Ok(()),
            question => question?,
        };
        let watcher_is_gone =
            |_| io::Error::other("internal error: the thread that enforces the script time limit has stopped");
        events.send(Event::Begun).map_err(watcher_is_gone)?;
        let answer = handle_request(question, &mut filters);
        events.send(Event::Ended).map_err(watcher_is_gone)?;
        frame::write(&mut answers, &answer)?;
    }
}

/// The response to a request. An error consists of a flag that marks a syntax error, and a message.
pub(crate) type ScriptResponse = Result<Value, (bool, String)>;

fn handle_request(question: ScriptRequest, filters: &mut Filters) -> ScriptResponse {
    let answered = match question {
        ScriptRequest::Health { script, object } => lua::health(&script, &object),
        ScriptRequest::Offers { script, object } => lua::offers(&script, &object),
        ScriptRequest::Act { script, object, parameters } => lua::act(&script, &object, &parameters),
        ScriptRequest::Paths { expression, object } => filters.paths(&expression, &object),
    };
    answered.map_err(|error| (matches!(error, InterpreterError::Syntax(_)), error.to_string()))
}

enum Event {
    Begun,
    Ended,
}

/// Exits the process when a request exceeds its CPU time or wall-clock limit.
fn watch(events: &Receiver<Event>) {
    while let Ok(Event::Begun) = events.recv() {
        let (begun, used) = (Instant::now(), cpu_time());
        loop {
            match events.recv_timeout(LIMIT) {
                Ok(Event::Ended) => break,
                Ok(Event::Begun) | Err(RecvTimeoutError::Disconnected) => return,
                Err(RecvTimeoutError::Timeout) => {
                    if cpu_time().saturating_sub(used) >= LIMIT || begun.elapsed() >= WALL_MAX {
                        std::process::exit(i32::from(TOO_LONG));
                    }
                }
            }
        }
    }
}

fn cpu_time() -> Duration {
    clock_gettime(ClockId::ProcessCPUTime).try_into().unwrap_or_default()
}
