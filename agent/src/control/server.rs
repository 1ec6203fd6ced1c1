//! The agent's end of the control channel: a Unix socket in the data directory, for the agent's user and root.

use std::{
    fs::{self, File, Permissions},
    future::pending,
    io::{self, ErrorKind},
    os::{
        fd::AsRawFd as _,
        unix::fs::{MetadataExt as _, PermissionsExt as _},
    },
    path::{Path, PathBuf},
    time::Duration,
};

use futures::{StreamExt as _, stream::FuturesUnordered};
use tokio::{
    io::{AsyncRead, AsyncWrite},
    net::{UnixListener, UnixStream},
    sync::Mutex,
    time::sleep,
};

use super::{Request, Response, dispatch, frame};
use crate::{config::Config, site::Site};

/// The name of the socket in the data directory.
const SOCKET: &str = "control.sock";
/// The longest path that every system accepts for a socket.
const SOCKET_PATH_MAX: usize = 100;
/// The maximum number of connected commands. Further commands wait.
const CONNECTIONS_MAX: usize = 8;
/// The pause after a failure to accept a connection, such as a lack of file descriptors.
const ACCEPT_RETRY: Duration = Duration::from_secs(1);

/// Serves commands until the caller drops the future. An agent that cannot create the socket works without it.
pub(crate) async fn serve(site: &Site) -> ! {
    let (listener, owner) = match bind(&site.config.data) {
        Ok(bound) => bound,
        Err(error) => {
            tracing::warn!(%error, "cannot create {SOCKET} in the data directory; subcommands need the agent stopped");
            pending::<!>().await
        }
    };
    let turn = Mutex::new(());
    let mut connections = FuturesUnordered::new();
    loop {
        tokio::select! {
            accepted = listener.accept(), if connections.len() < CONNECTIONS_MAX => match accepted {
                // The socket is briefly open to other users, between its creation and the change of its mode.
                Ok((stream, _)) if stream.peer_cred().is_ok_and(|peer| [0, owner].contains(&peer.uid())) => {
                    connections.push(Box::pin(respond(site, &turn, stream)));
                }
                Ok(_) => {}
                Err(_) => sleep(ACCEPT_RETRY).await,
            },
            Some(ended) = connections.next() => {
                if let Err(error) = ended {
                    tracing::warn!(error = format!("{error:#}"), "the connection to a windlass-agent command failed");
                }
            }
        }
    }
}

/// Serves one command on standard input and output, through the running agent if there is one.
pub(crate) async fn relay(config: Config) -> anyhow::Result<()> {
    let mut command = tokio::io::join(tokio::io::stdin(), tokio::io::stdout());
    let Some(mut agent) = connect(&config.data).await? else {
        let site = Site::open(config).await?;
        return Box::pin(respond(&site, &Mutex::new(()), command)).await;
    };
    // Standard input is read only between requests, because a pending read would keep the process from exiting.
    while let Some(request) = frame::read(&mut command).await? {
        frame::write(&mut agent, &serde_json::from_slice::<&serde_json::value::RawValue>(&request)?).await?;
        let Some(response) = frame::read(&mut agent).await? else { break };
        frame::write(&mut command, &serde_json::from_slice::<&serde_json::value::RawValue>(&response)?).await?;
    }
    Ok(())
}

/// Returns whether an agent is running with a data directory.
pub(crate) async fn is_served(data: &Path) -> anyhow::Result<bool> {
    Ok(connect(data).await?.is_some())
}

/// Connects to the agent that uses a data directory. Returns `None` if no agent is running.
pub(super) async fn connect(data: &Path) -> anyhow::Result<Option<UnixStream>> {
    let connected = match SocketPath::in_directory(data) {
        Ok(socket) => UnixStream::connect(&socket.path).await,
        Err(error) => Err(error),
    };
    match connected {
        Ok(stream) => Ok(Some(stream)),
        Err(error) if matches!(error.kind(), ErrorKind::NotFound | ErrorKind::ConnectionRefused) => Ok(None),
        Err(error) => anyhow::bail!(
            "cannot connect to the agent at {}: {error}; check --data, and run the command as root or as the agent's user",
            data.join(SOCKET).display()
        ),
    }
}

/// Responds to the requests of one command. A request that has started also finishes if the command disconnects.
async fn respond(site: &Site, turn: &Mutex<()>, mut stream: impl AsyncRead + AsyncWrite + Unpin) -> anyhow::Result<()> {
    while let Some(json) = frame::read(&mut stream).await? {
        let response: Response = match serde_json::from_slice::<Request>(&json) {
            Ok(request) => {
                let _turn = turn.lock().await;
                Box::pin(dispatch(site, request)).await
            }
            Err(error) => Err(format!(
                "the agent cannot parse the request ({error}); use windlass-agent {}, which is the agent's version",
                env!("CARGO_PKG_VERSION")
            )),
        };
        frame::write(&mut stream, &response).await?;
    }
    Ok(())
}

/// Creates the socket, and returns it with the agent's user ID. The caller has locked the checkpoint, so an existing
/// socket belongs to a process that has ended.
fn bind(data: &Path) -> io::Result<(UnixListener, u32)> {
    let socket = SocketPath::in_directory(data)?;
    match fs::remove_file(&socket.path) {
        Err(error) if error.kind() != ErrorKind::NotFound => return Err(error),
        _ => {}
    }
    let listener = UnixListener::bind(&socket.path)?;
    fs::set_permissions(&socket.path, Permissions::from_mode(0o600))?;
    Ok((listener, fs::metadata(&socket.path)?.uid()))
}

/// A path to the socket that is short enough for a socket address.
struct SocketPath {
    path: PathBuf,
    /// The open data directory, if the path refers to its descriptor.
    _directory: Option<File>,
}

impl SocketPath {
    fn in_directory(data: &Path) -> io::Result<Self> {
        let path = data.join(SOCKET);
        if path.as_os_str().len() <= SOCKET_PATH_MAX {
            return Ok(Self { path, _directory: None });
        }
        let directory = File::open(data)?;
        let path = format!("/proc/self/fd/{}/{SOCKET}", directory.as_raw_fd()).into();
        Ok(Self { path, _directory: Some(directory) })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn the_socket_is_found_only_while_an_agent_listens_even_below_a_long_path() {
        let folder = tempfile::tempdir().unwrap();
        let data = folder.path().join("d".repeat(200));
        assert!(connect(&data).await.unwrap().is_none());
        fs::create_dir(&data).unwrap();
        for _restart in 0..2 {
            let listener = bind(&data).unwrap();
            assert!(connect(&data).await.unwrap().is_some());
            assert_eq!(fs::metadata(data.join(SOCKET)).unwrap().mode() & 0o777, 0o600);
            drop(listener);
            assert!(connect(&data).await.unwrap().is_none());
        }
    }
}
