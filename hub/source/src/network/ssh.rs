//! Runs a command on a repository's ssh server, for a blocking thread. No `ssh` program, agent or file of the machine takes part.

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

use super::guard::Guard;
use crate::{KNOWN_HOSTS_CONFIG_MAP, SourceError, git::fetch::Server};

pub(crate) use self::address::Address;
pub use self::known_hosts::KnownHost;

/// Of what a command writes to its standard error: enough for a forge's explanation.
const COMPLAINT_BYTES_MAX: usize = 600;

#[derive(Debug, thiserror::Error)]
enum SshError {
    #[error("ssh: {0}")]
    Protocol(#[from] russh::Error),
    #[error("{0}")]
    Network(#[from] io::Error),
    #[error("{0}")]
    Refused(String),
}

/// Judges the key that a server shows.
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
        let problem = if self.keys.is_empty() { "is not in" } else { "differs from what is in" };
        Err(SshError::Refused(format!(
            "the host key of {} ({} {}) {problem} {KNOWN_HOSTS_CONFIG_MAP}, or is revoked there; if it is the server's, add it with `windlass cert add-ssh`",
            self.name,
            key.algorithm(),
            key.fingerprint(HashAlg::Sha256)
        )))
    }
}

impl HostCheck {
    fn config(&self) -> Result<client::Config, russh::Error> {
        let mut preferred = Preferred::default();
        // A server has several keys, and shows the kind that is asked for first.
        let is_known = |kind: &Algorithm| {
            self.keys.iter().any(|key| key.algorithm() == *kind || key.algorithm().is_rsa() && kind.clone().is_rsa())
        };
        preferred.key.to_mut().sort_by_key(|kind| !is_known(kind));
        // Servers that follow FIPS may have no others.
        preferred.kex.to_mut().extend([kex::ECDH_SHA2_NISTP256, kex::ECDH_SHA2_NISTP384]);
        // OpenSSH's bounds: some servers have no larger group than the smallest.
        let gex = GexParams::new(2048, 3072, 8192)?;
        Ok(client::Config { preferred, gex, ..client::Config::default() })
    }
}

impl Server<'_> {
    pub(crate) fn execute(self, address: &Address, command: &str) -> Result<Pipe, SourceError> {
        let key = &self.remote.access.ssh_key;
        if key.is_empty() {
            return Err(self.refused(
                "ssh needs a key: register it with `windlass repo add --ssh-private-key-path`, and permit it in the project",
            ));
        }
        let key = russh::keys::decode_secret_key(key, None).map_err(|_| {
            self.refused("sshPrivateKey must be a private key of Ed25519, ECDSA or RSA without a passphrase")
        })?;
        match self.guard.wait(Box::pin(self.start(address, key, command)))? {
            Ok(running) => Ok(Pipe(Rc::new(RefCell::new(running)))),
            Err(SshError::Refused(reason)) => Err(self.refused(reason)),
            Err(error @ (SshError::Protocol(_) | SshError::Network(_))) => Err(self.unreachable(error.to_string())),
        }
    }

    async fn start(self, address: &Address, key: PrivateKey, command: &str) -> Result<Running, SshError> {
        let (access, addresses) = (&self.remote.access, &self.client.addresses);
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
        // A server that does not take it answers in version 0.
        channel.set_env(false, "GIT_PROTOCOL", "version=2").await?;
        channel.exec(true, command).await?;
        let (guard, _connection) = (self.guard.clone(), (session, socket));
        Ok(Running {
            channel,
            guard,
            unsent: Vec::new(),
            unread: Bytes::new(),
            complaint: Vec::new(),
            has_answered: false,
            _connection,
        })
    }
}

/// Ends the connection when it is dropped: russh's task would wait for a silent server for ever.
struct Socket(TcpStream);

impl Drop for Socket {
    fn drop(&mut self) {
        // The server may have been first.
        let _ = self.0.shutdown(Shutdown::Both);
    }
}

struct Running {
    channel: Channel<Msg>,
    guard: Guard,
    /// Sent when it is flushed or an answer is wanted: gix writes a few bytes at a time.
    unsent: Vec<u8>,
    unread: Bytes,
    complaint: Vec<u8>,
    has_answered: bool,
    _connection: (Handle<HostCheck>, Socket),
}

impl Running {
    fn receive(&mut self) -> Result<(), SourceError> {
        match self.guard.wait(self.channel.wait())? {
            Some(ChannelMsg::Data { data }) => {
                self.guard.received(data.len())?;
                (self.unread, self.has_answered) = (data, true);
            }
            Some(ChannelMsg::ExtendedData { data, .. }) => {
                self.guard.received(data.len())?;
                self.complaint.extend_from_slice(&data);
                self.complaint.truncate(COMPLAINT_BYTES_MAX);
            }
            Some(ChannelMsg::Close | ChannelMsg::Failure) => return Err(self.ended()),
            Some(_) => {}
            None if self.complaint.is_empty() => {
                let (repository, reason) = (self.guard.label().to_owned(), "the connection was cut".to_owned());
                return Err(self.guard.fail(SourceError::Unreachable { repository, reason }));
            }
            None => return Err(self.ended()),
        }
        Ok(())
    }

    fn ended(&self) -> SourceError {
        let repository = self.guard.label().to_owned();
        let said = String::from_utf8_lossy(&self.complaint).split_whitespace().collect::<Vec<_>>().join(" ");
        let reason = format!("the server ends with {said:?}");
        if self.has_answered {
            // It may refuse only what was asked for, and the operation can try something else.
            return SourceError::Protocol { repository, reason };
        }
        // As Git, GitHub, GitLab and others say it.
        let absent = ["not appear to be a git repository", "not found", "not be found", "not exist"];
        self.guard.fail(match absent.iter().any(|words| said.contains(words)) && !said.contains("git-") {
            true => SourceError::NotFound { repository },
            false => SourceError::Unauthorized { repository, reason },
        })
    }
}

/// Input and output of the command. Its end is an error: every message says itself where it ends.
#[derive(Clone)]
pub(crate) struct Pipe(Rc<RefCell<Running>>);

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
            // Why a command takes no more is found by reading.
            let _ = running.guard.wait(running.channel.data_bytes(unsent)).map_err(io::Error::other)?;
        }
        Ok(())
    }
}
