//! Runs a command on a repository's SSH server from a blocking thread. It uses no `ssh` binary, SSH agent or local SSH
//! configuration.

mod address;
mod known_hosts;

use std::{
    cell::RefCell,
    io::{self, Read, Write},
    net::{Shutdown, TcpStream},
    rc::Rc,
    sync::Arc,
};

use bytes::{Buf as _, Bytes};
use russh::{
    Channel, ChannelMsg, Preferred,
    client::{self, GexParams, Handle, Msg},
    kex,
    keys::{Algorithm, HashAlg, PrivateKey, PrivateKeyWithHashAlg, PublicKey, PublicKeyOrCertificate},
};
use windlass_model::repository_settings::certificates::KNOWN_HOSTS_CONFIG_MAP;

use super::guard::Guard;
use crate::{SourceError, git::fetch::Server};

pub(crate) use self::address::Address;
pub use self::known_hosts::KnownHost;

/// How much of a remote command's standard error is kept. It is enough for a Git provider's error message.
const STDERR_BYTES_MAX: usize = 600;

#[derive(Debug, thiserror::Error)]
enum SshError {
    #[error("ssh: {0}")]
    Protocol(#[from] russh::Error),
    #[error("{0}")]
    Network(#[from] io::Error),
    #[error("{0}")]
    Refused(String),
}

/// Verifies an SSH server's host key against the known hosts.
struct HostCheck {
    name: String,
    keys: Vec<PublicKey>,
    is_unverified: bool,
}

impl client::Handler for HostCheck {
    type Error = SshError;

    async fn check_server_key(&mut self, shown: &PublicKeyOrCertificate) -> Result<bool, SshError> {
        let PublicKeyOrCertificate::PublicKey { key, .. } = shown else { return Ok(false) };
        if self.is_unverified || self.keys.iter().any(|known| known.key_data() == key.key_data()) {
            return Ok(true);
        }
        let problem = if self.keys.is_empty() { "is not in" } else { "differs from the key in" };
        Err(SshError::Refused(format!(
            "the SSH host key of {} ({} {}) {problem} {KNOWN_HOSTS_CONFIG_MAP}, or is revoked there; if you trust \
             this key, add it with `windlass cert add-ssh`, or for one repository with `--ssh-known-hosts-path`",
            self.name,
            key.algorithm(),
            key.fingerprint(HashAlg::Sha256)
        )))
    }
}

impl HostCheck {
    fn config(&self) -> Result<client::Config, russh::Error> {
        let mut preferred = Preferred::default();
        // A server has several host keys and presents the type that the client lists first, so put the known types
        // first.
        let is_known = |kind: &Algorithm| {
            self.keys.iter().any(|key| key.algorithm() == *kind || (key.algorithm().is_rsa() && kind.clone().is_rsa()))
        };
        preferred.key.to_mut().sort_by_key(|kind| !is_known(kind));
        // Servers in FIPS mode may support only these key exchanges.
        preferred.kex.to_mut().extend([kex::ECDH_SHA2_NISTP256, kex::ECDH_SHA2_NISTP384]);
        // Use OpenSSH's range of group sizes. Some servers only have 2048-bit groups.
        let gex = GexParams::new(2048, 3072, 8192)?;
        let mut config = client::Config::default();
        (config.preferred, config.gex) = (preferred, gex);
        Ok(config)
    }
}

impl Server<'_> {
    pub(crate) fn execute(self, address: &Address, command: &str) -> Result<Pipe, SourceError> {
        let key = &self.remote.access.ssh_key;
        if key.is_empty() {
            return Err(self.unauthorized(
                "an SSH repository needs a key; add one with `windlass repo add --ssh-private-key-path`, and \
                 permit the repository in the project's sourceRepos",
            ));
        }
        let key = russh::keys::decode_secret_key(key, None).map_err(|_| {
            self.unauthorized("sshPrivateKey must be an Ed25519, ECDSA or RSA private key without a passphrase")
        })?;
        match self.guard.wait(Box::pin(self.start(address, key, command)))? {
            Ok(running) => Ok(Pipe(Rc::new(RefCell::new(running)))),
            Err(SshError::Refused(reason)) => Err(self.unauthorized(reason)),
            Err(error @ (SshError::Protocol(_) | SshError::Network(_))) => Err(self.unreachable(error.to_string())),
        }
    }

    async fn start(self, address: &Address, key: PrivateKey, command: &str) -> Result<RemoteCommand, SshError> {
        let access = &self.remote.access;
        let addresses = self.client.addresses.limited_to(access.private_hosts.as_ref());
        let proxy = access.proxy_url().map_err(SshError::Refused)?;
        let stream = match proxy.filter(|_| !windlass_transport::proxy::is_exempt(&address.host, &access.no_proxy)) {
            Some(proxy) => addresses.tunnel(&proxy, &address.host, address.port).await?,
            None => addresses.connect(&address.host, address.port).await?,
        };
        let socket = Socket(stream.into_std()?);
        let stream = tokio::net::TcpStream::from_std(socket.0.try_clone()?)?;
        let name = address.known_as();
        let keys = known_hosts::keys(&access.known_hosts, &name);
        let check = HostCheck { name, keys, is_unverified: access.tls.is_unverified };
        let mut session = client::connect_stream(Arc::new(check.config()?), stream, check).await?;
        let hash = match key.algorithm().is_rsa() {
            true => session.best_supported_rsa_hash().await?.unwrap_or(Some(HashAlg::Sha256)),
            false => None,
        };
        let (user, fingerprint) = (&address.user, key.fingerprint(HashAlg::Sha256));
        if !session.authenticate_publickey(user, PrivateKeyWithHashAlg::new(Arc::new(key), hash)).await?.success() {
            return Err(SshError::Refused(format!("the server refuses the key {fingerprint} for user {user:?}")));
        }
        let channel = session.channel_open_session().await?;
        // A server that ignores this variable uses protocol version 0.
        channel.set_env(false, "GIT_PROTOCOL", "version=2").await?;
        channel.exec(true, command).await?;
        let (guard, _connection) = (self.guard.clone(), (session, socket));
        Ok(RemoteCommand {
            channel,
            guard,
            unsent: Vec::new(),
            unread: Bytes::new(),
            stderr: Vec::new(),
            has_output: false,
            _connection,
        })
    }
}

/// A TCP socket that is shut down on drop. Otherwise russh's task would wait forever for an unresponsive server.
struct Socket(TcpStream);

impl Drop for Socket {
    fn drop(&mut self) {
        // The server may already have closed the connection.
        let _ = self.0.shutdown(Shutdown::Both);
    }
}

struct RemoteCommand {
    channel: Channel<Msg>,
    guard: Guard,
    /// Buffered output, which is sent on flush or before a read. gix writes only a few bytes at a time.
    unsent: Vec<u8>,
    unread: Bytes,
    stderr: Vec<u8>,
    has_output: bool,
    _connection: (Handle<HostCheck>, Socket),
}

impl RemoteCommand {
    fn receive(&mut self) -> Result<(), SourceError> {
        match self.guard.wait(self.channel.wait())? {
            Some(ChannelMsg::Data { data }) => {
                self.guard.received(data.len())?;
                (self.unread, self.has_output) = (data, true);
            }
            Some(ChannelMsg::ExtendedData { data, .. }) => {
                self.guard.received(data.len())?;
                self.stderr.extend_from_slice(&data);
                self.stderr.truncate(STDERR_BYTES_MAX);
            }
            Some(ChannelMsg::Close | ChannelMsg::Failure) => return Err(self.ended()),
            Some(_) => {}
            None if self.stderr.is_empty() => {
                let (repository, reason) =
                    (self.guard.label().to_owned(), "the SSH connection was closed unexpectedly".to_owned());
                return Err(self.guard.fail(SourceError::Unreachable { repository, reason }));
            }
            None => return Err(self.ended()),
        }
        Ok(())
    }

    fn ended(&self) -> SourceError {
        let repository = self.guard.label().to_owned();
        let stderr = String::from_utf8_lossy(&self.stderr).split_whitespace().collect::<Vec<_>>().join(" ");
        let reason = format!("the SSH server ended the command with the message {stderr:?}");
        if self.has_output {
            // The server may have rejected only this request. Do not stop the guard, so that the operation can try
            // another one.
            return SourceError::Protocol { repository, reason };
        }
        // The messages of Git, GitHub, GitLab and others for a missing repository.
        let absent = ["not appear to be a git repository", "not found", "not be found", "not exist"];
        self.guard.fail(match absent.iter().any(|words| stderr.contains(words)) && !stderr.contains("git-") {
            true => SourceError::NotFound { repository },
            false => SourceError::Unauthorized { repository, reason },
        })
    }
}

/// The standard input and output of a remote SSH command. End of output is an error, because Git's messages carry their
/// own length.
#[derive(Clone)]
pub(crate) struct Pipe(Rc<RefCell<RemoteCommand>>);

impl Read for Pipe {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        self.flush()?;
        let mut running = self.0.borrow_mut();
        while running.unread.is_empty() && !buffer.is_empty() {
            running.receive().map_err(io::Error::other)?;
        }
        (&mut running.unread).reader().read(buffer)
    }
}

impl Write for Pipe {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        self.0.borrow_mut().unsent.write(bytes)
    }

    fn flush(&mut self) -> io::Result<()> {
        let mut running = self.0.borrow_mut();
        let unsent = std::mem::take(&mut running.unsent);
        if !unsent.is_empty() {
            // Ignore a failed send. The next read reports why the command stopped.
            let _ = running.guard.wait(running.channel.data_bytes(unsent)).map_err(io::Error::other)?;
        }
        Ok(())
    }
}
