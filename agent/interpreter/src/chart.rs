//! Renders a Helm chart in a new child process, whose memory is returned afterwards. The child has no access to the cluster; it
//! requests each `lookup` from the parent.

use std::{
    io::{self, stdin, stdout},
    process::ExitCode,
    sync::Arc,
    thread,
};

use rustix::process::{Resource, Rlimit, setrlimit};
use serde::{Deserialize, Serialize};
use serde_json::Value;
use windlass_model::helm_release::{Query, ReleaseRequest, RenderedRelease};
use windlass_render::{Cluster, STACK_BYTES, render_release};

use crate::{child::serve_with, frame, parent::Process};

/// The command-line argument that makes the binary render a chart.
const ARGUMENT: &str = "--render-chart";
/// The maximum size of the result, which is twice the limit for all manifests of an Application.
const RESULT_BYTES_MAX: u32 = 128 << 20;
const MEMORY_MAX: u64 = 2 << 30;
const PROCESSOR_SECONDS_MAX: u64 = 90;

#[derive(Serialize, Deserialize)]
enum ChildMessage {
    Lookup(Query),
    Done,
    Failed(String),
}

/// The reason why a chart has no result.
#[derive(Debug, thiserror::Error)]
pub enum ChartError<E> {
    /// Contains Helm's message, which can quote any value.
    #[error("{0}")]
    Failed(String),
    #[error("{0}")]
    Lookup(E),
    #[error("the process that renders the chart has stopped ({0}); it may need more memory or time than the agent has")]
    Process(#[from] io::Error),
}

/// Runs the child process for a chart and returns its exit code, if this process was started as one. Otherwise returns `None`.
#[must_use]
pub fn serve_chart_if_child() -> Option<ExitCode> {
    serve_with(ARGUMENT, serve)
}

/// Renders a chart, and blocks until that has finished. The binary must call [`serve_chart_if_child`] in `main`.
///
/// # Errors
/// Fails if the chart does, and at the first error of `lookup`.
pub fn render_chart<E>(
    request: &ReleaseRequest,
    lookup: &mut dyn FnMut(&Query) -> Result<Value, E>,
) -> Result<RenderedRelease, ChartError<E>> {
    let mut process = Process::start(ARGUMENT)?;
    frame::write(&mut process.requests, request)?;
    // The child's CPU time limit bounds this loop.
    loop {
        match frame::read(&mut process.responses)? {
            ChildMessage::Lookup(query) => {
                let answer = lookup(&query).map_err(ChartError::Lookup)?;
                frame::write(&mut process.requests, &answer)?;
            }
            ChildMessage::Failed(message) => return Err(ChartError::Failed(message)),
            ChildMessage::Done => {
                let result = frame::read_bytes(&mut process.responses, RESULT_BYTES_MAX)?;
                return Ok(serde_json::from_slice(&result).map_err(io::Error::from)?);
            }
        }
    }
}

#[derive(Debug)]
struct Parent;

impl Cluster for Parent {
    fn lookup(&self, query: &Query) -> Result<Value, String> {
        let asked = frame::write(&mut stdout(), &ChildMessage::Lookup(query.clone()));
        asked.and_then(|()| frame::read(&mut stdin())).map_err(|error| error.to_string())
    }
}

fn serve() -> io::Result<()> {
    for (resource, most) in [(Resource::As, MEMORY_MAX), (Resource::Cpu, PROCESSOR_SECONDS_MAX), (Resource::Core, 0)] {
        setrlimit(resource, Rlimit { current: Some(most), maximum: Some(most) })?;
    }
    let request: ReleaseRequest = frame::read(&mut stdin())?;
    let rendering =
        thread::Builder::new().stack_size(STACK_BYTES).spawn(move || render_release(&request, Arc::new(Parent)))?;
    match rendering.join().map_err(|_| io::Error::other("the renderer ended abnormally"))? {
        Ok(release) => {
            frame::write(&mut stdout(), &ChildMessage::Done)?;
            frame::write_bytes(&mut stdout(), &serde_json::to_vec(&release)?, RESULT_BYTES_MAX)
        }
        Err(error) => frame::write(&mut stdout(), &ChildMessage::Failed(error.to_string())),
    }
}
