//! A Git server on loopback that requires a password. Any tenant could read a `file://` repository.

use std::{path::PathBuf, process::Stdio};

use anyhow::{Context as _, Result};
use axum::{
    Router,
    body::Bytes,
    extract::State,
    http::{HeaderMap, Method, StatusCode, header},
    response::{IntoResponse as _, Response},
};
use base64::{Engine as _, engine::general_purpose::STANDARD};
use tokio::{io::AsyncWriteExt as _, net::TcpListener, process::Command};

use super::{Repository, git_command};

/// The user name for every repository.
pub(crate) const USER: &str = "git";

#[derive(Clone, Debug)]
struct Server {
    directory: PathBuf,
    authorization: String,
}

impl Repository {
    /// Serves the repository under every path until the runtime is dropped, and returns the server's URL.
    pub(crate) async fn serve(&self, password: &str) -> Result<String> {
        let listener = TcpListener::bind("127.0.0.1:0").await.context("failed to listen for a Git server")?;
        let url = format!("http://{}", listener.local_addr()?);
        let authorization = format!("Basic {}", STANDARD.encode(format!("{USER}:{password}")));
        let router = Router::new().fallback(respond).with_state(Server { directory: self.bare.clone(), authorization });
        tokio::spawn(async move { axum::serve(listener, router).await });
        Ok(url)
    }
}

async fn respond(State(server): State<Server>, method: Method, headers: HeaderMap, body: Bytes) -> Response {
    if headers.get(header::AUTHORIZATION).is_none_or(|it| *it != server.authorization) {
        return (StatusCode::UNAUTHORIZED, [(header::WWW_AUTHENTICATE, "Basic")]).into_response();
    }
    let is_advertisement = method == Method::GET;
    let protocol = headers.get("Git-Protocol").and_then(|it| it.to_str().ok()).unwrap_or_default();
    let mut command = Command::from(git_command(&server.directory));
    command.args(["upload-pack", "--stateless-rpc"]).args(is_advertisement.then_some("--advertise-refs")).arg(".");
    let Ok(output) = exchange(command.env("GIT_PROTOCOL", protocol), &body).await else {
        return StatusCode::INTERNAL_SERVER_ERROR.into_response();
    };
    let (kind, preamble) =
        if is_advertisement { ("advertisement", "001e# service=git-upload-pack\n0000") } else { ("result", "") };
    let content_type = format!("application/x-git-upload-pack-{kind}");
    ([(header::CONTENT_TYPE, content_type)], [preamble.as_bytes(), &output].concat()).into_response()
}

async fn exchange(command: &mut Command, input: &[u8]) -> Result<Vec<u8>> {
    let mut child = command.stdin(Stdio::piped()).stdout(Stdio::piped()).stderr(Stdio::null()).spawn()?;
    child.stdin.take().context("git has no input")?.write_all(input).await?;
    Ok(child.wait_with_output().await?.stdout)
}
