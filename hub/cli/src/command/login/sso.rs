//! Single sign-on: opens the identity provider in a browser, and waits on a loopback port for the authorization code.
//!
//! The hub redeems the code. It requires the encrypted PKCE verifier that it issued to this process.

use std::{
    net::Ipv4Addr,
    process::{Command, Stdio},
    time::Duration,
};

use anyhow::{Context as _, Result};
use clap::{ArgAction, Args};
use serde_json::{Value, json};
use tokio::{
    io::{AsyncBufReadExt as _, AsyncReadExt as _, AsyncWriteExt as _, BufReader},
    net::{TcpListener, TcpStream},
    task::JoinSet,
    time::timeout,
};
use windlass_formats::{json, percent};

use crate::{
    client::Client,
    failure::Failure,
    output::{Output, clean},
};

/// The time that the user has to log in. The hub uses the same limit.
const WAIT_MAX: Duration = Duration::from_secs(600);
/// The timeout for one callback connection. Browsers open connections that they never use.
const REQUEST_TIME_MAX: Duration = Duration::from_secs(30);
const CONNECTIONS_MAX: usize = 32;
const HEAD_BYTES_MAX: u64 = 64 * 1024;
/// The default callback port. It is the same as argocd's, so the redirect URL registered with the provider still works.
pub(super) const PORT: u16 = 8085;

#[derive(Args, Debug)]
pub(super) struct Browser {
    /// Local port for the single sign-on callback [default: 8085]
    #[arg(long, value_name = "PORT")]
    pub(super) sso_port: Option<u16>,
    /// Open a browser for single sign-on; with false, only print the login URL
    #[arg(
        long, value_name = "BOOL", default_value_t = true, action = ArgAction::Set, num_args = 0..=1,
        require_equals = true, default_missing_value = "true"
    )]
    sso_launch_browser: bool,
}

/// Runs the browser login, and returns the hub's response with the session.
pub(super) async fn log_in(client: &Client, browser: &Browser, output: &mut Output) -> Result<Value> {
    let port = browser.sso_port.unwrap_or(PORT);
    let listener = TcpListener::bind((Ipv4Addr::LOCALHOST, port)).await;
    let listener =
        listener.with_context(|| format!("cannot listen on localhost:{port}: choose another port with --sso-port"))?;
    let mut session = attempt(client, (browser, &listener), false, output).await?;
    if session.get("needsConsent") == Some(&Value::Bool(true)) {
        output.print_message("the identity provider needs your consent to keep you logged in");
        session = attempt(client, (browser, &listener), true, output).await?;
    }
    if let Some(warning) = session.get("warning").and_then(Value::as_str) {
        output.print_message(format!("warning: {}", clean(warning)));
    }
    Ok(session)
}

async fn attempt(
    client: &Client,
    (browser, listener): (&Browser, &TcpListener),
    asks_for_consent: bool,
    output: &mut Output,
) -> Result<Value> {
    let question = json!({"port": listener.local_addr()?.port(), "consent": asks_for_consent});
    let begun = client.create("/auth/login", &question).await.map_err(super::sign_in_error)?;
    let [url, state, flow] = ["url", "state", "flow"].map(|field| json::text(&begun, &[field]));
    output.print_message(format!("log in with your browser at\n{}", clean(url)));
    if browser.sso_launch_browser && !launch(url) {
        output.print_message("cannot start a browser: open the URL above manually");
    }
    let late = |_| Failure::new(format!("single sign-on timed out after {} minutes", WAIT_MAX.as_secs() / 60));
    let query = timeout(WAIT_MAX, callback(listener, state)).await.map_err(late)??;
    let Some(code) = parameter(&query, "code") else {
        let details: Vec<_> =
            ["error", "error_description"].iter().filter_map(|name| parameter(&query, name)).collect();
        let message = format!("the identity provider rejected the login: {}", clean(&details.join(": ")));
        return Err(Failure::new(message).into());
    };
    let proof = json!({"flow": flow, "state": state, "code": code});
    client.create(super::TOKEN_PATH, &proof).await.map_err(super::sign_in_error)
}

fn launch(url: &str) -> bool {
    let mut command = Command::new(if cfg!(target_os = "macos") { "open" } else { "xdg-open" });
    command.arg(url).stdin(Stdio::null()).stdout(Stdio::null()).stderr(Stdio::null());
    // Pass only web URLs, because these commands also open files and start applications.
    (url.starts_with("https://") || url.starts_with("http://")) && command.spawn().is_ok()
}

/// Waits for the first callback request with the matching `state`, and returns its query string.
async fn callback(listener: &TcpListener, state: &str) -> Result<String> {
    let mut requests = JoinSet::new();
    loop {
        tokio::select! {
            accepted = listener.accept(), if requests.len() < CONNECTIONS_MAX => {
                let (stream, _) = accepted.context("cannot accept the browser's connection")?;
                requests.spawn(timeout(REQUEST_TIME_MAX, handle_callback(stream, state.to_owned())));
            }
            Some(done) = requests.join_next() => {
                if let Ok(Ok(Some(query))) = done {
                    return Ok(query);
                }
            }
        }
    }
}

async fn handle_callback(mut stream: TcpStream, state: String) -> Option<String> {
    let mut lines = BufReader::new((&mut stream).take(HEAD_BYTES_MAX)).lines();
    let first = lines.next_line().await.ok()??;
    while !lines.next_line().await.ok()??.is_empty() {}
    let query = first.strip_prefix("GET /auth/callback?").and_then(|rest| rest.split(' ').next());
    let query = query.filter(|query| parameter(query, "state").as_ref() == Some(&state));
    let (status, text) = match query {
        Some(_) => ("200 OK", "You can close this page and go back to the terminal."),
        None => {
            ("404 Not Found", "This browser request does not belong to the `windlass login` command that is running.")
        }
    };
    let head = format!("Content-Type: text/plain\r\nContent-Length: {}\r\nConnection: close", text.len());
    // The authorization code is valid even if the browser has already disconnected.
    let _ = stream.write_all(format!("HTTP/1.1 {status}\r\n{head}\r\n\r\n{text}").as_bytes()).await;
    query.map(str::to_owned)
}

fn parameter(query: &str, name: &str) -> Option<String> {
    let value = query.split('&').find_map(|pair| pair.strip_prefix(name)?.strip_prefix('='))?;
    Some(percent::decode(&value.replace('+', " ")))
}
