//! One gRPC call on its own HTTP/2 connection: a stream of request messages, and one response.
//!
//! Dropping the call closes the connection, and the sidecar then ends the plugin's command.

use std::time::Duration;

use bytes::Bytes;
use futures::stream::{self, BoxStream, StreamExt as _};
use http::{HeaderMap, Request};
use http_body_util::{BodyExt as _, StreamBody};
use hyper::{body::Frame, client::conn::http2};
use hyper_util::rt::{TokioExecutor, TokioIo};
use tokio::{
    io::{AsyncRead, AsyncWrite},
    net::{TcpStream, UnixStream},
    task::JoinSet,
};
use windlass_grpc::{
    frame::{self, Decoder, FrameError},
    wire::WireError,
};

use crate::settings::Endpoint;

/// The time that a sidecar gets after the deadline. It allows a command five seconds to end, and then reports the
/// command's standard error.
const GRACE: Duration = Duration::from_secs(6);
/// The maximum size of response headers, which carry the standard error of a failed command.
const HEADER_BYTES_MAX: u32 = 1 << 20;
/// The number of characters that an error keeps from each end of a plugin's message.
const MESSAGE_END_CHARS: usize = 1_500;
/// The words with which `argocd-cmp-server` reports invalid YAML. The parser's message follows, and can quote a secret.
const INVALID_OUTPUT: &str = "failed to unmarshal manifest";

type RequestBody = StreamBody<BoxStream<'static, Result<Frame<Bytes>, !>>>;

/// The reason why a call failed.
#[derive(Clone, Debug, thiserror::Error)]
pub enum CallError {
    #[error("cannot connect to its sidecar: {0}. Check that the sidecar is running")]
    Unreachable(String),
    #[error(
        "its address is on another host, and calls to plugins are not encrypted. Use a socket or a loopback address, or set \
         plugins.allow_plaintext if a service mesh protects the connection"
    )]
    Plaintext,
    #[error("the connection to its sidecar failed: {0}. Check the sidecar's log")]
    Broken(String),
    #[error("it did not finish within {seconds} s (plugins.timeout_seconds){message}")]
    Timeout { seconds: u64, message: String },
    /// The sidecar's message, which contains the standard error of a failed command.
    #[error("{0}")]
    Failed(String),
    #[error("its response is invalid or exceeds limits.bundle_bytes: {0}")]
    Frame(#[from] FrameError),
    #[error("its response is invalid: {0}")]
    Wire(#[from] WireError),
}

/// A method of the plugin service, with the limits on calling it.
pub(crate) struct Call {
    pub(crate) method: &'static str,
    pub(crate) timeout: Duration,
    pub(crate) response_bytes_max: usize,
}

impl Call {
    /// Sends `messages` and returns the response message.
    pub(crate) async fn send(
        &self,
        endpoint: &Endpoint,
        messages: BoxStream<'static, Vec<u8>>,
    ) -> Result<Vec<u8>, CallError> {
        let (started, seconds) = (tokio::time::Instant::now(), self.timeout.as_secs());
        let body: RequestBody = StreamBody::new(messages.map(data_frame).boxed());
        let calling = async {
            let unreachable = |error: std::io::Error| CallError::Unreachable(error.to_string());
            match endpoint {
                Endpoint::Socket(path) => {
                    self.exchange(UnixStream::connect(path).await.map_err(unreachable)?, body).await
                }
                Endpoint::Tcp(address) => {
                    self.exchange(TcpStream::connect(address.as_str()).await.map_err(unreachable)?, body).await
                }
            }
        };
        match tokio::time::timeout(self.timeout + GRACE, Box::pin(calling)).await {
            // The sidecar ends the command slightly before the deadline.
            Ok(Err(CallError::Failed(message) | CallError::Broken(message)))
                if started.elapsed() + Duration::from_millis(200) >= self.timeout =>
            {
                Err(CallError::Timeout { seconds, message: format!(": {message}") })
            }
            Ok(result) => result,
            Err(_) => Err(CallError::Timeout { seconds, message: String::new() }),
        }
    }

    async fn exchange<S>(&self, socket: S, body: RequestBody) -> Result<Vec<u8>, CallError>
    where
        S: AsyncRead + AsyncWrite + Unpin + Send + 'static,
    {
        let mut builder = http2::Builder::new(TokioExecutor::new());
        builder.max_header_list_size(HEADER_BYTES_MAX);
        let (mut sender, connection) =
            builder.handshake::<_, RequestBody>(TokioIo::new(socket)).await.map_err(broken)?;
        let mut driver = JoinSet::new();
        driver.spawn(connection);
        let request = Request::post(format!("http://localhost/plugin.ConfigManagementPluginService/{}", self.method))
            .header("content-type", "application/grpc")
            .header("te", "trailers")
            .header("grpc-timeout", format!("{}m", self.timeout.as_millis()))
            .body(body)
            .map_err(broken)?;
        let (head, mut body) = sender.send_request(request).await.map_err(broken)?.into_parts();
        // A call that fails without a response has its status in the headers.
        let mut status = read_status(&head.headers);
        let (mut decoder, mut response) = (Decoder::new(self.response_bytes_max), None);
        while status.is_none()
            && let Some(frame) = body.frame().await
        {
            let frame = frame.map_err(broken)?;
            status = frame.trailers_ref().and_then(read_status);
            if let Some(chunk) = frame.data_ref().filter(|_| response.is_none()) {
                decoder.push(chunk);
                response = decoder.next_message()?;
            }
        }
        status.unwrap_or_else(|| Err(broken("the response has no gRPC status")))?;
        response.ok_or_else(|| broken("the response has no message"))
    }
}

/// Returns the stream of a request that has no fields.
pub(crate) fn empty_request() -> BoxStream<'static, Vec<u8>> {
    stream::iter([Vec::new()]).boxed()
}

fn data_frame(message: Vec<u8>) -> Result<Frame<Bytes>, !> {
    Ok(Frame::data(frame::encode(&message).into()))
}

fn broken(error: impl std::fmt::Display) -> CallError {
    CallError::Broken(error.to_string())
}

fn read_status(headers: &HeaderMap) -> Option<Result<(), CallError>> {
    let code = headers.get("grpc-status")?;
    if code == "0" {
        return Some(Ok(()));
    }
    let message = headers.get("grpc-message").map(|message| message.as_bytes()).unwrap_or_default();
    let message = percent_encoding::percent_decode(message).decode_utf8_lossy();
    let message = match message.split_once(INVALID_OUTPUT) {
        Some((start, _)) => format!("{start}{INVALID_OUTPUT}: the output is not valid YAML. See the sidecar's log"),
        None => message.to_string(),
    };
    Some(Err(CallError::Failed(if message.is_empty() { format!("gRPC status {code:?}") } else { shorten(&message) })))
}

/// Drops the middle of a long message. The start names the command, and the end usually names the cause.
fn shorten(message: &str) -> String {
    let length = message.chars().count();
    if length <= 2 * MESSAGE_END_CHARS {
        return message.to_owned();
    }
    let (start, end) = (message.chars().take(MESSAGE_END_CHARS), message.chars().skip(length - MESSAGE_END_CHARS));
    start.chain(" … ".chars()).chain(end).collect()
}
