//! Listing and fetching over HTTP and ssh with gix.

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
    old_protocol::Dialect,
    reference::{CommitId, ListedRef},
};
use crate::{
    SourceError,
    credentials::repository::{Place, Remote},
    network::{
        guard::{Allowance, Guard},
        http::Client,
    },
};

/// One repository on a server, for one operation.
#[derive(Clone, Copy)]
pub(crate) struct Server<'a> {
    pub(crate) client: &'a Arc<Client>,
    pub(crate) remote: &'a Arc<Remote>,
    pub(crate) guard: &'a Guard,
}

/// How much of the history is fetched.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Depth {
    /// The commit itself with its files: all that is ever rendered.
    Newest,
    /// Everything behind it, to find a commit that the server gives out in no other way.
    Whole,
}

impl Depth {
    fn shallow(self, mirror: &gix::Repository) -> Shallow {
        match self {
            Self::Newest => Shallow::DepthAtRemote(NonZeroU32::MIN),
            Self::Whole if mirror.is_shallow().unwrap_or(true) => Shallow::undo(),
            Self::Whole => Shallow::NoChange,
        }
    }
}

/// Where a fetched reference is kept in the mirror. Hashed, because names of a server may collide in time as files do:
/// a branch `a` that becomes `a/b`.
pub(crate) fn tracking_ref(name: &str) -> String {
    let hash = blake3::hash(name.as_bytes()).to_hex();
    let hash: String = hash.chars().take(32).collect();
    format!("refs/windlass/{hash}")
}

impl Server<'_> {
    /// Branches, tags and `HEAD`, without objects. `mirror` is needed by gix but not changed.
    pub(crate) fn list(self, mirror: &gix::Repository) -> Result<Vec<ListedRef>, SourceError> {
        // Nothing is stored under the right sides: patterns must have one.
        let specs = ["HEAD", "refs/heads/*:refs/listed/heads/*", "refs/tags/*:refs/listed/tags/*"];
        self.list_only(mirror, &specs)
    }

    /// At least the references that `specs` name.
    pub(crate) fn list_only(self, mirror: &gix::Repository, specs: &[&str]) -> Result<Vec<ListedRef>, SourceError> {
        let refs = self.run(mirror, specs, |remote, transport| {
            let (map, _) = remote
                .to_connection_with_transport(transport)
                .with_credentials(|_| Ok(None))
                .ref_map(gix::progress::Discard, options(true))?;
            Ok(map.remote_refs)
        })?;
        Ok(convert(&refs))
    }

    /// Fetches `specs` into `mirror`; gives the references as they were at that moment.
    pub(crate) fn fetch(
        self,
        mirror: &gix::Repository,
        specs: &[String],
        depth: Depth,
        allowance: Allowance,
    ) -> Result<Vec<ListedRef>, SourceError> {
        self.guard.allow(allowance);
        let refs = self.run(mirror, specs, |remote, transport| {
            let prepared = remote
                .to_connection_with_transport(transport)
                .with_credentials(|_| Ok(None))
                .prepare_fetch(gix::progress::Discard, options(false))?
                .with_shallow(depth.shallow(mirror));
            let refs = prepared.ref_map().remote_refs.clone();
            prepared.receive(gix::progress::Discard, self.guard.interrupt())?;
            Ok(refs)
        })?;
        Ok(convert(&refs))
    }

    fn run<S: AsRef<str>>(
        self,
        mirror: &gix::Repository,
        specs: &[S],
        work: impl Fn(&gix::Remote<'_>, Dialect<'_>) -> gix::Result<Vec<Ref>>,
    ) -> Result<Vec<Ref>, SourceError> {
        let is_terse = Cell::new(false);
        let attempt = |mirror: &gix::Repository| {
            let remote = mirror.remote_at_without_url_rewrite(self.url()?).and_then(|remote| {
                remote
                    .with_fetch_tags(Tags::None)
                    .with_refspecs(specs.iter().map(|spec| BStr::new(spec.as_ref())), Direction::Fetch)
            });
            let transport = Dialect::new(self.connect()?, &is_terse);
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
        match &self.remote.place {
            Place::Http(url) => {
                let session = self.client.session(self.remote, url, self.credentials()?.as_ref(), self.guard);
                Ok(Box::new(http::Transport::new_http(session, self.url()?, Protocol::V2, false)))
            }
            Place::Ssh(address) => {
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
            Place::Local(_) => Err(self.strange("it is on the hub's disk, and has no server to fetch from")),
        }
    }

    fn url(self) -> Result<gix::Url, SourceError> {
        gix::url::parse(self.remote.label.as_bytes().as_bstr()).map_err(|error| self.cause(&error))
    }

    /// What the guard saw comes first; gix only saw a read fail.
    fn cause(self, error: &gix::Error) -> SourceError {
        self.guard.fault().unwrap_or_else(|| self.strange(describe(error)))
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

/// gix's error with its causes on one line, bounded.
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
