//! Serves `GET /metrics` over plain HTTP, and streams each response while a blocking thread writes it.

use std::{
    fmt,
    io::{self, Write as _},
    net::{IpAddr, SocketAddr},
    sync::{Arc, Mutex, MutexGuard, PoisonError},
    time::{Duration, Instant, SystemTime},
};

use bytes::Bytes;
use flate2::{Compression, write::GzEncoder};
use futures::stream;
use http::{
    HeaderMap, HeaderValue, Method, Request, Response, StatusCode,
    header::{ACCEPT_ENCODING, ALLOW, CONTENT_ENCODING, CONTENT_TYPE},
};
use http_body_util::{BodyExt as _, Full, StreamBody, combinators::UnsyncBoxBody};
use hyper::{
    body::{Frame, Incoming},
    server::conn::http1,
    service::service_fn,
};
use hyper_util::rt::{TokioIo, TokioTimer};
use prometheus_client::encoding::prometheus_text;
use tokio::{
    net::{TcpListener, TcpStream},
    sync::{Semaphore, mpsc},
    task::JoinSet,
    time::{sleep, timeout},
};

use crate::{
    exposition::{Exporter, Exposition, encode},
    process,
    scrapers::{ScraperId, Scrapers},
};

/// The maximum number of open connections. Further clients wait in the listen backlog.
const CONNECTIONS_MAX: usize = 32;
/// The maximum number of responses that are written at once. It bounds the CPU time that scrapes take from other work.
const SCRAPES_MAX: usize = 4;
const HEADER_TIME_MAX: Duration = Duration::from_secs(5);
const HEADER_BYTES_MAX: usize = 64 * 1024;
/// The maximum duration of a connection, which serves one request.
const CONNECTION_TIME_MAX: Duration = Duration::from_secs(60);
/// The pause after a failed `accept`, which usually means that the process has no free file descriptor.
const ACCEPT_RETRY: Duration = Duration::from_millis(100);
/// The size from which written text is passed on to the connection.
const CHUNK_BYTES: usize = 64 * 1024;
/// The number of chunks that may wait for a slow client before the writing thread blocks.
const CHUNKS_MAX: usize = 16;

type Body = UnsyncBoxBody<Bytes, io::Error>;

/// The socket for `listen_metrics`.
#[derive(Debug)]
pub struct MetricsListener {
    socket: TcpListener,
    address: SocketAddr,
}

impl MetricsListener {
    /// Binds the socket. Must be called inside a tokio runtime.
    ///
    /// # Errors
    /// Fails if the address is unavailable. The message names the setting.
    pub fn bind(address: SocketAddr) -> io::Result<Self> {
        let bind = || {
            let socket = windlass_transport::sockets::tcp_listener(address)?;
            Ok(Self { address: socket.local_addr()?, socket })
        };
        bind().map_err(|error: io::Error| {
            let message =
                format!("cannot listen for metrics on {address}/tcp: {error}. Set listen_metrics to a free address");
            io::Error::new(error.kind(), message)
        })
    }

    #[must_use]
    pub const fn address(&self) -> SocketAddr {
        self.address
    }

    /// Serves the metrics of `exporter` and of the process until the caller drops the future.
    pub async fn serve<E: Exporter>(self, exporter: E) -> ! {
        tracing::info!(address = %self.address, "serving metrics");
        let endpoint = Arc::new(Endpoint {
            exporter: Arc::new(WithProcess { exporter, started: SystemTime::now() }),
            scrapers: Mutex::default(),
            scrapes: Arc::new(Semaphore::new(SCRAPES_MAX)),
        });
        let mut connections = JoinSet::new();
        loop {
            tokio::select! {
                Some(_) = connections.join_next() => {}
                accepted = self.socket.accept(), if connections.len() < CONNECTIONS_MAX => match accepted {
                    Ok((stream, client)) => drop(connections.spawn(Arc::clone(&endpoint).handle(stream, client.ip()))),
                    Err(error) => {
                        tracing::debug!(%error, "failed to accept a connection for metrics");
                        sleep(ACCEPT_RETRY).await;
                    }
                },
            }
        }
    }
}

/// An exporter that adds the process metrics to those of another.
struct WithProcess<E> {
    exporter: E,
    started: SystemTime,
}

impl<E: Exporter> Exporter for WithProcess<E> {
    type Memory = E::Memory;

    fn write(&self, out: &mut Exposition<'_>, memory: &mut Self::Memory) -> fmt::Result {
        self.exporter.write(out, memory)?;
        process::write(out, self.started)
    }
}

/// The state that all connections share.
struct Endpoint<E: Exporter> {
    exporter: Arc<E>,
    scrapers: Mutex<Scrapers<E::Memory>>,
    scrapes: Arc<Semaphore>,
}

impl<E: Exporter> Endpoint<E> {
    async fn handle(self: Arc<Self>, stream: TcpStream, client: IpAddr) {
        let service = service_fn(move |request| Arc::clone(&self).respond(request, client));
        let connection = http1::Builder::new()
            .timer(TokioTimer::new())
            .header_read_timeout(HEADER_TIME_MAX)
            .max_buf_size(HEADER_BYTES_MAX)
            .keep_alive(false)
            .serve_connection(TokioIo::new(stream), service);
        if let Ok(Err(error)) = timeout(CONNECTION_TIME_MAX, connection).await {
            tracing::debug!(%client, %error, "a request for metrics failed");
        }
    }

    async fn respond(self: Arc<Self>, request: Request<Incoming>, client: IpAddr) -> io::Result<Response<Body>> {
        if request.uri().path() != "/metrics" {
            return Ok(refusal(StatusCode::NOT_FOUND));
        }
        if ![Method::GET, Method::HEAD].contains(request.method()) {
            return Ok(refusal(StatusCode::METHOD_NOT_ALLOWED));
        }
        let (scraper, is_gzip) = (ScraperId::of(client, request.headers()), accepts_gzip(request.headers()));
        let permit = Arc::clone(&self.scrapes).acquire_owned().await.map_err(io::Error::other)?;
        let (sender, chunks) = mpsc::channel(CHUNKS_MAX);
        tokio::task::spawn_blocking(move || {
            // An error means that the client has disconnected.
            let _ = self.scrape(scraper, ChunkWriter { sender, text: String::new() });
            drop(permit);
        });
        let mut response = Response::new(body(chunks, is_gzip));
        response.headers_mut().insert(CONTENT_TYPE, HeaderValue::from_static(prometheus_text::CONTENT_TYPE));
        if is_gzip {
            response.headers_mut().insert(CONTENT_ENCODING, HeaderValue::from_static("gzip"));
        }
        Ok(response)
    }

    fn scrape(&self, scraper: Option<ScraperId>, mut writer: ChunkWriter) -> fmt::Result {
        let started = Instant::now();
        let previous = self.scrapers().previous(scraper.as_ref(), started);
        let memory = encode(&self.exporter, previous, &mut writer)?;
        // Record it before the response ends, because the next scrape can start immediately after that.
        if let Some(scraper) = scraper {
            self.scrapers().record(scraper, started, memory);
        }
        writer.send(true)
    }

    fn scrapers(&self) -> MutexGuard<'_, Scrapers<E::Memory>> {
        self.scrapers.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

fn refusal(status: StatusCode) -> Response<Body> {
    let text = Full::new(Bytes::from_static(b"this listener serves only GET /metrics\n"));
    let mut response = Response::new(text.map_err(|never| match never {}).boxed_unsync());
    *response.status_mut() = status;
    response.headers_mut().insert(ALLOW, HeaderValue::from_static("GET, HEAD"));
    response
}

fn accepts_gzip(headers: &HeaderMap) -> bool {
    let lists = headers.get_all(ACCEPT_ENCODING).iter().filter_map(|list| list.to_str().ok());
    lists.flat_map(|list| list.split(',')).any(|coding| {
        let (name, weight) = coding.split_once(';').unwrap_or((coding, ""));
        let is_refused = weight.trim().strip_prefix("q=").is_some_and(|weight| weight.parse() == Ok(0.0_f32));
        name.trim().eq_ignore_ascii_case("gzip") && !is_refused
    })
}

/// A part of a response.
struct Chunk {
    text: String,
    is_last: bool,
}

/// The blocking thread's end of a response.
struct ChunkWriter {
    sender: mpsc::Sender<Chunk>,
    text: String,
}

impl ChunkWriter {
    fn send(&mut self, is_last: bool) -> fmt::Result {
        let text = std::mem::take(&mut self.text);
        self.sender.blocking_send(Chunk { text, is_last }).map_err(|_| fmt::Error)
    }
}

impl fmt::Write for ChunkWriter {
    fn write_str(&mut self, text: &str) -> fmt::Result {
        self.text.push_str(text);
        if self.text.len() >= CHUNK_BYTES { self.send(false) } else { Ok(()) }
    }
}

/// Returns a body that fails if the chunks end early. Prometheus would otherwise accept a part of the series as all of them.
fn body(chunks: mpsc::Receiver<Chunk>, is_gzip: bool) -> Body {
    let gzip = is_gzip.then(|| GzEncoder::new(Vec::new(), Compression::fast()));
    let frames = stream::try_unfold(Some((chunks, gzip)), |open| async move {
        let Some((mut chunks, mut gzip)) = open else { return io::Result::Ok(None) };
        let Chunk { text, is_last } = chunks.recv().await.ok_or(io::ErrorKind::UnexpectedEof)?;
        let bytes = match &mut gzip {
            Some(gzip) => {
                gzip.write_all(text.as_bytes())?;
                if is_last {
                    gzip.try_finish()?;
                }
                std::mem::take(gzip.get_mut())
            }
            None => text.into_bytes(),
        };
        Ok(Some((Frame::data(Bytes::from(bytes)), (!is_last).then_some((chunks, gzip)))))
    });
    StreamBody::new(frames).boxed_unsync()
}

#[cfg(test)]
mod tests {
    use std::io::Read as _;

    use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};

    use super::*;

    /// An exporter with more series than the chunks that may wait. Its memory counts the scrapes of a client.
    struct Numbers;

    const SERIES: u64 = 60_000;

    impl Exporter for Numbers {
        type Memory = u64;

        fn write(&self, out: &mut Exposition<'_>, scrapes: &mut u64) -> fmt::Result {
            *scrapes += 1;
            out.gauge("scrapes", "Scrapes.", *scrapes)?;
            let mut samples = out.gauges("numbers", "Numbers.")?;
            (0..SERIES).try_for_each(|number| samples.add(&[("number", &number.to_string())], number))
        }
    }

    /// Sends an HTTP/1.0 request, whose response is not chunked. Returns the head and the body.
    async fn request(address: SocketAddr, line: &str, headers: &str) -> (String, Vec<u8>) {
        let mut stream = TcpStream::connect(address).await.unwrap();
        stream.write_all(format!("{line} HTTP/1.0\r\n{headers}\r\n").as_bytes()).await.unwrap();
        let mut response = Vec::new();
        stream.read_to_end(&mut response).await.unwrap();
        let body = response.split_off(response.windows(4).position(|it| it == b"\r\n\r\n").unwrap() + 4);
        (String::from_utf8(response).unwrap(), body)
    }

    #[tokio::test]
    async fn serves_only_metrics_with_and_without_gzip() {
        let listener = MetricsListener::bind(([127, 0, 0, 1], 0).into()).unwrap();
        let address = listener.address();
        assert!(MetricsListener::bind(address).unwrap_err().to_string().contains("listen_metrics"));
        tokio::spawn(listener.serve(Numbers));
        assert!(request(address, "GET /", "").await.0.contains(" 404 "));
        assert!(request(address, "POST /metrics", "Content-Length: 0\r\n").await.0.contains(" 405 "));

        let prometheus = "X-Prometheus-Scrape-Timeout-Seconds: 10\r\nAccept-Encoding: br, gzip;q=0.5\r\n";
        for (headers, scrapes) in [(prometheus, 1), ("Accept-Encoding: gzip;q=0\r\n", 1), (prometheus, 2), ("", 1)] {
            let (head, body) = request(address, "GET /metrics", headers).await;
            assert_eq!(head.contains("content-encoding: gzip"), headers == prometheus, "{head}");
            let mut text = String::new();
            if headers == prometheus {
                flate2::read::GzDecoder::new(body.as_slice()).read_to_string(&mut text).unwrap();
            } else {
                text = String::from_utf8(body).unwrap();
            }
            assert!(text.contains(&format!("\nscrapes {scrapes}\n")), "{headers}");
            assert_eq!(text.matches("\nnumbers{").count(), usize::try_from(SERIES).unwrap());
            assert!(text.contains("\nprocess_start_time_seconds "));
        }
    }

    #[tokio::test]
    async fn a_response_that_ends_early_is_an_error() {
        let (sender, chunks) = mpsc::channel(1);
        assert!(sender.send(Chunk { text: "a 1\n".to_owned(), is_last: false }).await.is_ok());
        drop(sender);
        assert!(body(chunks, false).collect().await.is_err());
    }
}
