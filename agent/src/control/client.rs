//! The command's end of the control channel.

use std::{process::Stdio, time::Duration};

use anyhow::{Context as _, anyhow};
use serde::de::DeserializeOwned;
use tokio::{
    io::{AsyncRead, AsyncWrite, Join},
    net::UnixStream,
    process::{Child, ChildStdin, ChildStdout, Command},
    time::timeout,
};

use super::{Request, Response, dispatch, frame, server::connect};
use crate::{config::Config, site::Site};

/// The time allowed for one request and its response.
const RESPONSE_DEADLINE: Duration = Duration::from_secs(300);

/// The connection of a subcommand to the agent's data.
#[derive(Debug)]
pub(crate) struct Client {
    route: Route,
}

#[derive(Debug)]
enum Route {
    Socket(UnixStream),
    /// The pipes of the command in `--via`, which is killed when the client is dropped.
    Relay {
        pipes: Box<Join<ChildStdout, ChildStdin>>,
        _child: Box<Child>,
    },
    /// No agent is running, and this process has opened the data directory.
    Local(Box<Site>),
}

impl Client {
    /// Connects to the running agent, or opens its data directory if none is running. `via` is a command line that
    /// runs its further arguments where the agent is.
    pub(crate) async fn open(config: Config, via: Option<&str>) -> anyhow::Result<Self> {
        let route = match via {
            Some(via) => start_relay(&config, via)?,
            None => match connect(&config.data).await? {
                Some(stream) => Route::Socket(stream),
                None => Route::Local(Box::new(Box::pin(Site::open(config)).await?)),
            },
        };
        Ok(Self { route })
    }

    /// Sends a request and returns its result.
    pub(crate) async fn call<T: DeserializeOwned>(&mut self, request: Request) -> anyhow::Result<T> {
        let response = match &mut self.route {
            Route::Socket(stream) => exchange(stream, &request).await.context("the running agent did not respond")?,
            Route::Relay { pipes, .. } => exchange(pipes, &request).await.context(
                "the agent did not respond through --via, whose command must forward standard input and must not \
                 allocate a terminal",
            )?,
            Route::Local(site) => Box::pin(dispatch(site, request)).await,
        };
        serde_json::from_value(response.map_err(|message| anyhow!(message))?)
            .context("cannot parse the agent's response; use the same version of windlass-agent as the agent")
    }
}

fn start_relay(config: &Config, via: &str) -> anyhow::Result<Route> {
    let words = shlex::split(via).unwrap_or_default();
    let (program, arguments) =
        words.split_first().with_context(|| format!("invalid --via {via:?}: expected a command line"))?;
    let mut command = Command::new(program);
    command.args(arguments).args(["windlass-agent", "relay", "--data"]).arg(&config.data);
    command.stdin(Stdio::piped()).stdout(Stdio::piped()).kill_on_drop(true);
    let mut child = command.spawn().with_context(|| format!("cannot run {program}, the command in --via"))?;
    let (output, input) = child.stdout.take().zip(child.stdin.take()).context("the command in --via has no pipes")?;
    Ok(Route::Relay { pipes: Box::new(tokio::io::join(output, input)), _child: Box::new(child) })
}

async fn exchange(stream: &mut (impl AsyncRead + AsyncWrite + Unpin), request: &Request) -> anyhow::Result<Response> {
    let round_trip = async {
        frame::write(stream, request).await?;
        frame::read(stream).await?.context("the connection was closed")
    };
    let json = timeout(RESPONSE_DEADLINE, round_trip).await;
    let json = json.map_err(|_| anyhow!("no response within {} s", RESPONSE_DEADLINE.as_secs()))??;
    Ok(serde_json::from_slice(&json)?)
}
