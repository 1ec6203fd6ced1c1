//! Lists references and fetches objects over HTTP and SSH, using gix.

use std::{cell::Cell, num::NonZeroU32, sync::Arc};

use gix::{
    bstr::{BStr, ByteSlice},
    protocol::{
        handshake::Ref,
        transport::{
            Protocol,
            client::{
                blocking_io::{Transport, http},
                git::{ConnectMode, blocking_io::Connection},
            },
        },
    },
    remote::{
        Direction,
        fetch::{Shallow, Tags},
        ref_map,
    },
};

use super::{
    old_protocol::CompatTransport,
    reference::{CommitId, ListedRef},
};
use crate::{
    SourceError, SourceMetrics,
    credentials::repository::{Remote, RepositoryLocation},
    metrics::GitRequest,
    network::{
        guard::{Allowance, Guard},
        http::Client,
    },
};

/// A client for one remote Git repository. It is used for a single operation.
#[derive(Clone, Copy)]
pub(crate) struct Server<'a> {
    pub(crate) client: &'a Arc<Client>,
    pub(crate) remote: &'a Arc<Remote>,
    pub(crate) guard: &'a Guard,
    pub(crate) metrics: &'a SourceMetrics,
}

/// The number of commits in [`Depth::Recent`]. The whole history of a large repository would delay its polls for minutes.
const RECENT_COMMITS: NonZeroU32 = NonZeroU32::MIN.saturating_add(499);

/// How much history a fetch downloads.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Depth {
    /// Only the commit and its files, which is all that rendering needs.
    Newest,
    /// The latest commits, in which a branch has usually left its base.
    Recent,
    /// The full history. It is needed to find a commit that the server does not serve directly, or to verify the
    /// history's signatures.
    Whole,
}

impl Depth {
    fn shallow(self, mirror: &gix::Repository) -> Shallow {
        match self {
            Self::Newest => Shallow::DepthAtRemote(NonZeroU32::MIN),
            Self::Recent => Shallow::DepthAtRemote(RECENT_COMMITS),
            Self::Whole if mirror.is_shallow().unwrap_or(true) => Shallow::undo(),
            Self::Whole => Shallow::NoChange,
        }
    }
}

/// Returns the name under which a fetched reference is stored in the mirror. The name is hashed to avoid file and
/// directory conflicts, as when branch `a` is replaced by `a/b`.
pub(crate) fn tracking_ref(name: &str) -> String {
    let hash = blake3::hash(name.as_bytes()).to_hex();
    let hash: String = hash.chars().take(32).collect();
    format!("refs/windlass/{hash}")
}

impl Server<'_> {
    /// Lists the branches, tags and `HEAD` without fetching objects. gix requires `mirror` but does not change it.
    pub(crate) fn list(self, mirror: &gix::Repository) -> Result<Vec<ListedRef>, SourceError> {
        // A refspec with a pattern must have a destination, but nothing is stored there.
        let specs = ["HEAD", "refs/heads/*:refs/listed/heads/*", "refs/tags/*:refs/listed/tags/*"];
        self.list_only(mirror, &specs)
    }

    /// Lists the references that match `specs`. The server may return others as well.
    pub(crate) fn list_only(self, mirror: &gix::Repository, specs: &[&str]) -> Result<Vec<ListedRef>, SourceError> {
        let refs = self.metrics.measure(&self.remote.label, GitRequest::List, || {
            self.run(mirror, specs, |remote, transport| {
                let (map, _) = remote
                    .to_connection_with_transport(transport)
                    .with_credentials(|_| Ok(None))
                    .ref_map(gix::progress::Discard, options(true))?;
                Ok(map.remote_refs)
            })
        })?;
        Ok(convert(&refs))
    }

    /// Fetches `specs` into `mirror`. Returns the references that the server advertised for this fetch.
    pub(crate) fn fetch(
        self,
        mirror: &gix::Repository,
        specs: &[String],
        depth: Depth,
        allowance: Allowance,
    ) -> Result<Vec<ListedRef>, SourceError> {
        self.guard.allow(allowance);
        let refs = self.metrics.measure(&self.remote.label, GitRequest::Fetch, || {
            self.run(mirror, specs, |remote, transport| {
                let prepared = remote
                    .to_connection_with_transport(transport)
                    .with_credentials(|_| Ok(None))
                    .prepare_fetch(gix::progress::Discard, options(false))?
                    .with_shallow(depth.shallow(mirror));
                let refs = prepared.ref_map().remote_refs.clone();
                prepared.receive(gix::progress::Discard, &|| self.guard.is_interrupted())?;
                Ok(refs)
            })
        })?;
        Ok(convert(&refs))
    }

    fn run<S: AsRef<str>>(
        self,
        mirror: &gix::Repository,
        specs: &[S],
        work: impl Fn(&gix::Remote<'_>, CompatTransport<'_>) -> gix::Result<Vec<Ref>>,
    ) -> Result<Vec<Ref>, SourceError> {
        let is_terse = Cell::new(false);
        let attempt = |mirror: &gix::Repository| {
            let remote = mirror.remote_at_without_url_rewrite(self.remote.label.as_str()).and_then(|remote| {
                remote
                    .with_fetch_tags(Tags::None)
                    .with_refspecs(specs.iter().map(|spec| BStr::new(spec.as_ref())), Direction::Fetch)
            });
            let transport = CompatTransport::new(self.connect()?, self.guard, &is_terse);
            remote.and_then(|remote| work(&remote, transport)).map_err(|error| self.cause(&error))
        };
        match attempt(mirror) {
            Err(SourceError::Protocol { .. }) if is_terse.get() => {
                let mut silent = mirror.clone();
                let mut config = silent.config_snapshot_mut();
                config
                    .set_value(&gix::config::tree::Fetch::NEGOTIATION_ALGORITHM, "noop")
                    .map_err(|error| self.cause(&error))?;
                attempt(config.commit().map_err(|error| self.cause(&error))?)
            }
            Err(error @ SourceError::Unauthorized { .. }) => {
                self.forget_token();
                Err(error)
            }
            outcome => outcome,
        }
    }

    fn connect(self) -> Result<Box<dyn Transport>, SourceError> {
        match &self.remote.location {
            RepositoryLocation::Http(url) => {
                let session = self.client.session(self.remote, url, self.credentials()?.as_ref(), self.guard);
                Ok(Box::new(http::Transport::new_http(session, self.url()?, Protocol::V2, false)))
            }
            RepositoryLocation::Ssh(address) => {
                let pipe = self.execute(address, &format!("git-upload-pack {}", address.quoted_path()))?;
                Ok(Box::new(Connection::new(
                    pipe.clone(),
                    pipe,
                    Protocol::V2,
                    "/",
                    None::<(&str, _)>,
                    ConnectMode::Process,
                    false,
                )))
            }
            RepositoryLocation::Local(_) => Err(self.protocol_error(
                "internal error: a network fetch was attempted for a repository on the hub's own disk",
            )),
        }
    }

    fn url(self) -> Result<gix::Url, SourceError> {
        gix::url::parse(self.remote.label.as_bytes().as_bstr()).map_err(|error| self.cause(&error))
    }

    /// Converts a gix error. An error that the guard recorded takes precedence, because gix only sees a failed read.
    fn cause(self, error: &gix::Error) -> SourceError {
        self.guard.fault().unwrap_or_else(|| self.protocol_error(describe(error)))
    }
}

fn options(filter: bool) -> ref_map::Options {
    ref_map::Options { prefix_from_spec_as_filter_on_remote: filter, ..ref_map::Options::default() }
}

fn convert(refs: &[Ref]) -> Vec<ListedRef> {
    refs.iter()
        .filter_map(|listed| {
            let (name, target, tag) = match listed {
                Ref::Peeled { full_ref_name, object, tag } => (full_ref_name, object, Some(*tag)),
                Ref::Direct { full_ref_name, object } => (full_ref_name, object, None),
                Ref::Symbolic { full_ref_name, object, tag, .. } => (full_ref_name, object, *tag),
                Ref::Unborn { .. } => return None,
            };
            Some(ListedRef { name: name.to_str().ok()?.to_owned(), target: CommitId::from(*target), tag })
        })
        .collect()
}

/// Formats a gix error and its causes as one line of at most 600 characters.
pub(crate) fn describe(error: &gix::Error) -> String {
    let mut text = error.to_string();
    let mut source = std::error::Error::source(error);
    while let Some(cause) = source {
        let cause_text = cause.to_string();
        if !text.contains(&cause_text) {
            text.push_str(": ");
            text.push_str(&cause_text);
        }
        if text.len() > 600 {
            break;
        }
        source = cause.source();
    }
    let line = text.split_whitespace().collect::<Vec<_>>().join(" ");
    line.chars().take(600).collect()
}
