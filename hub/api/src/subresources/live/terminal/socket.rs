//! The WebSocket of a terminal, with Argo CD's JSON messages. No other module of the hub uses the tungstenite crate.

use std::time::Duration;

use axum::body::Body;
use futures::{
    SinkExt as _, StreamExt as _,
    stream::{ReadyChunks, SplitSink, SplitStream},
};
use http::{HeaderValue, Response, StatusCode, header, request::Parts};
use hyper::upgrade::{OnUpgrade, Upgraded};
use hyper_util::rt::TokioIo;
use serde::{Deserialize, Serialize};
use tokio::time::timeout;
use tokio_tungstenite::{
    WebSocketStream,
    tungstenite::{
        Error, Message,
        handshake::derive_accept_key,
        protocol::{CloseFrame, Role, WebSocketConfig, frame::coding::CloseCode},
    },
};
use windlass_protocol::{ask::STALL_SECONDS, terminal::TerminalInput};

use crate::server::error::ApiError;

/// The maximum size of a message from the client. The web UI splits longer pastes.
const MESSAGE_BYTES_MAX: usize = 32 * 1024;
/// The maximum number of messages in one request to the agent. Together they must fit into a request between hubs.
const BATCH_MESSAGES_MAX: usize = 16;
/// The time limit for the last message and the closing handshake.
const CLOSE_DEADLINE: Duration = Duration::from_secs(2);

type Socket = WebSocketStream<TokioIo<Upgraded>>;

/// A valid request to upgrade a connection to a WebSocket.
pub(super) struct Handshake {
    upgrade: OnUpgrade,
    accept_key: HeaderValue,
}

/// Both directions of a terminal's WebSocket.
pub(super) struct TerminalSocket {
    pub(super) sender: SocketSender,
    pub(super) receiver: SocketReceiver,
}

pub(super) struct SocketSender(SplitSink<Socket, Message>);

pub(super) struct SocketReceiver(ReadyChunks<SplitStream<Socket>>);

/// A message to the client. Argo CD defines only `stdout`.
#[derive(Serialize)]
#[serde(tag = "operation", rename_all = "lowercase")]
pub(super) enum ServerMessage<'a> {
    Start {
        container: &'a str,
        shell: &'a str,
    },
    Stdout {
        data: &'a str,
    },
    /// The last message. `data` is the reason, and `code` is the shell's exit code if it exited.
    Exit {
        data: &'a str,
        code: Option<i32>,
    },
}

#[derive(Deserialize)]
#[serde(tag = "operation", rename_all = "lowercase")]
enum ClientMessage {
    Stdin { data: String },
    Resize { cols: u16, rows: u16 },
}

/// The reason why a WebSocket can no longer be used. It never quotes a message, which could contain keystrokes.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub(super) enum SocketError {
    #[error("the client closed the connection")]
    Closed,
    #[error("the client read no output for {STALL_SECONDS} s")]
    Stalled,
    #[error("the client sent a message that is larger than {MESSAGE_BYTES_MAX} bytes")]
    TooLarge,
    #[error("the client sent an invalid message: expected JSON with the operation stdin or resize")]
    Invalid,
}

impl Handshake {
    /// Takes the pending upgrade from a request. Fails if the request is not a WebSocket handshake.
    pub(super) fn take(parts: &mut Parts) -> Result<Self, ApiError> {
        let value = |name| parts.headers.get(name).map(HeaderValue::as_bytes);
        let is_websocket = value(header::UPGRADE).is_some_and(|name| name.eq_ignore_ascii_case(b"websocket"))
            && value(header::SEC_WEBSOCKET_VERSION) == Some(b"13");
        let key = value(header::SEC_WEBSOCKET_KEY).filter(|_| is_websocket);
        let accept_key = key.and_then(|key| HeaderValue::from_str(&derive_accept_key(key)).ok());
        let (Some(upgrade), Some(accept_key)) = (parts.extensions.remove::<OnUpgrade>(), accept_key) else {
            let message = "a terminal needs a WebSocket over HTTP/1.1: if the hub is behind a proxy, configure the proxy to \
                           pass WebSockets and the Host header";
            return Err(ApiError::new(StatusCode::UPGRADE_REQUIRED, "UpgradeRequired", message));
        };
        Ok(Self { upgrade, accept_key })
    }

    /// Returns the response, and the socket that opens once the response is sent. There is no socket if the client has left.
    pub(super) fn accept(self) -> (Response<Body>, impl Future<Output = Option<TerminalSocket>>) {
        let Self { upgrade, accept_key } = self;
        let mut response = Response::new(Body::empty());
        *response.status_mut() = StatusCode::SWITCHING_PROTOCOLS;
        let headers = response.headers_mut();
        headers.insert(header::CONNECTION, HeaderValue::from_static("Upgrade"));
        headers.insert(header::UPGRADE, HeaderValue::from_static("websocket"));
        headers.insert(header::SEC_WEBSOCKET_ACCEPT, accept_key);
        let socket = async move {
            let limit = Some(MESSAGE_BYTES_MAX);
            let config = WebSocketConfig::default().max_message_size(limit).max_frame_size(limit);
            let stream = TokioIo::new(upgrade.await.ok()?);
            let (sink, stream) = WebSocketStream::from_raw_socket(stream, Role::Server, Some(config)).await.split();
            let receiver = SocketReceiver(stream.ready_chunks(BATCH_MESSAGES_MAX));
            Some(TerminalSocket { sender: SocketSender(sink), receiver })
        };
        (response, socket)
    }
}

impl TerminalSocket {
    /// Sends the last message and closes the connection.
    pub(super) async fn close(mut self, last: &ServerMessage<'_>) {
        let closing = async {
            let _ = self.sender.send(last).await;
            let frame = CloseFrame { code: CloseCode::Normal, reason: "".into() };
            let _ = self.sender.write(Message::Close(Some(frame))).await;
            // Closing a connection with unread input resets it, which can discard the last message.
            while self.receiver.0.next().await.is_some() {}
        };
        let _ = timeout(CLOSE_DEADLINE, closing).await;
    }
}

impl SocketSender {
    pub(super) async fn send(&mut self, message: &ServerMessage<'_>) -> Result<(), SocketError> {
        self.write(Message::text(serde_json::to_string(message).unwrap_or_default())).await
    }

    pub(super) async fn ping(&mut self) -> Result<(), SocketError> {
        self.write(Message::Ping(bytes::Bytes::new())).await
    }

    async fn write(&mut self, message: Message) -> Result<(), SocketError> {
        let sent = timeout(Duration::from_secs(STALL_SECONDS), self.0.send(message)).await;
        sent.map_err(|_| SocketError::Stalled)?.map_err(|_| SocketError::Closed)
    }
}

impl SocketReceiver {
    /// Waits for input, and returns all input that has arrived.
    pub(super) async fn next(&mut self) -> Result<Vec<TerminalInput>, SocketError> {
        let mut inputs = Vec::new();
        while inputs.is_empty() {
            for message in self.0.next().await.ok_or(SocketError::Closed)? {
                inputs.extend(input_of(message)?);
            }
        }
        Ok(inputs)
    }
}

/// Returns the input in a message, or `None` for a control message. The stream ends after a close message.
fn input_of(message: Result<Message, Error>) -> Result<Option<TerminalInput>, SocketError> {
    let message = message.map_err(|error| match error {
        Error::Capacity(_) => SocketError::TooLarge,
        _ => SocketError::Closed,
    })?;
    if !message.is_text() && !message.is_binary() {
        return Ok(None);
    }
    Ok(Some(match serde_json::from_slice(&message.into_data()).map_err(|_| SocketError::Invalid)? {
        ClientMessage::Stdin { data } => TerminalInput::Keys(data),
        ClientMessage::Resize { cols, rows } => TerminalInput::Resize { columns: cols, rows },
    }))
}
