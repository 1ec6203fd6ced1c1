//! QUIC and TLS for Windlass. This crate wraps quinn, rustls, tokio-rustls, rcgen and x509-parser for the other crates.
//!
//! - [`identity`]: the trust domain, its certificates, and the identity in a peer's certificate.
//! - [`endpoint`]: the listener and dialer, with mutual TLS, resource limits, and a fallback from QUIC to TCP.
//! - [`stream`]: sends [`windlass_protocol::codec`] frames over streams, with timeouts and size limits.
//! - [`https`]: TLS over TCP for the API.
//! - [`root`]: fetches a hub's root certificate, given its pin.
//! - [`servers`]: TLS client configuration for third-party servers.
//! - [`sockets`]: binds the sockets of all listeners, for IPv4 and IPv6.
//! - [`secret_files`]: the permissions of files with keys and of data directories.
//! - [`clock`]: this machine's clock.
//! - [`backoff`]: delays between reconnection attempts.
//! - [`outgoing`]: the IP addresses that outgoing requests must never reach.
//!
//! A successful QUIC handshake does **not** mean that the server accepted the client. In TLS 1.3 the client finishes
//! first and learns of a rejection later. A client is connected only once the hub's hello message arrives on a stream.
//!
//! This crate only carries bytes. It does not handle protocol messages, tokens or revocation. The hub's replicated
//! state determines whether a valid certificate is still *current*.
//!
//! # Where decisions are made
//!
//! | decision | file |
//! |---|---|
//! | which certificate an API client gets | `https/custom.rs`; `hub/src/custom_certificate.rs` reloads the operator's certificate |
//! | which modes secret files and data directories may have | `secret_files.rs` |
//! | at which time an agent with a wrong clock verifies a hub | `tls/signed_time.rs` |
//! | which transport a dial uses, and when an agent returns to QUIC | `endpoint/fallback.rs` |
//! | whether an unreachable hub gets a handshake or a probe | `endpoint/outage.rs` |
//! | which stream sends next over TCP, and how much it may send | `endpoint/tcp/mux.rs`, which does no I/O |
//! | whether a client of the API's port is an agent | `endpoint/tcp/accept.rs`, by ALPN |
//! | when a frame has stalled | `stream.rs` |

pub mod backoff;
pub mod clock;
pub mod endpoint;
pub mod https;
pub mod identity;
pub mod outgoing;
pub mod proxy;
pub mod root;
pub mod secret_files;
pub mod servers;
pub mod sockets;
pub mod stream;
pub mod subjects;

mod admission;
mod throttle;
mod tls;

pub use tls::install_crypto_provider;

#[cfg(test)]
mod tests;
