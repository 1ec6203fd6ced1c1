//! Git LFS: downloads the object behind a pointer file when the file is read, and caches it in the mirror's directory.

use std::{
    collections::BTreeMap,
    fs,
    io::{self, Read as _},
    path::Path,
};

use serde::Deserialize;
use serde_json::{Value, json};
use sha2::{Digest as _, Sha256};
use windlass_formats::hex;
use windlass_outgoing::{Failure, Method, Redirects, Request, StatusCode, Url, header};

use super::{fetch::Server, mirror, resolve::Job};
use crate::{SourceError, credentials::repository::RepositoryLocation, network::request::RESPONSE_BYTES_MAX};

/// The size limit of a pointer file, from the Git LFS specification.
const POINTER_BYTES_MAX: usize = 1024;
const MEDIA_TYPE: &str = "application/vnd.git-lfs+json";

/// A Git LFS pointer, which a commit stores in place of a large file.
#[derive(Clone, Debug)]
pub(crate) struct Pointer {
    /// The SHA-256 of the file's content, in hexadecimal.
    pub(crate) oid: String,
    pub(crate) size: u64,
}

/// A URL on a Git LFS server, with the headers to send to it.
#[derive(Deserialize)]
struct Link {
    href: String,
    header: Option<BTreeMap<String, String>>,
}

impl Link {
    fn with_headers(&self, request: Request) -> Request {
        self.header.iter().flatten().fold(request, |request, (name, value)| request.secret(name, value))
    }
}

impl Pointer {
    pub(crate) fn parse(content: &[u8]) -> Option<Self> {
        let rest = content.strip_prefix(b"version https://git-lfs.github.com/spec/v1")?;
        let text = std::str::from_utf8(rest).ok().filter(|_| content.len() < POINTER_BYTES_MAX)?;
        let field = |name: &str| text.lines().find_map(|line| line.strip_prefix(name));
        let oid =
            field("oid sha256:").filter(|oid| oid.len() == 64 && oid.bytes().all(|byte| byte.is_ascii_hexdigit()))?;
        Some(Self { oid: oid.to_owned(), size: field("size ")?.parse().ok()? })
    }

    /// Returns the object's content if it is cached in `directory` and its checksum matches.
    pub(crate) fn read_cached(&self, directory: &Path) -> Option<Vec<u8>> {
        fs::read(directory.join(&self.oid)).ok().filter(|content| self.matches_checksum(content))
    }

    fn matches_checksum(&self, content: &[u8]) -> bool {
        hex::encode(&Sha256::digest(content)) == self.oid
    }
}

impl Job {
    pub(crate) fn fetch_lfs_object(&self, pointer: &Pointer) -> Result<(), SourceError> {
        let (server, directory) = (self.server(), self.mirror.large_files());
        let disk = |error: io::Error| self.mirror.disk("failed to store a Git LFS object", &error);
        let used: u64 = mirror::entries(&directory).filter_map(|file| Some(file.metadata().ok()?.len())).sum();
        if used.saturating_add(pointer.size) > self.config.max_repository_bytes {
            mirror::remove(&directory).map_err(disk)?;
        }
        self.guard.allow(self.allowance(0)?);
        let content = server.download(&server.locate(pointer)?, pointer.size)?;
        if !pointer.matches_checksum(&content) {
            return Err(server
                .protocol_error(format!("the downloaded Git LFS object {} does not match its checksum", pointer.oid)));
        }
        fs::create_dir_all(&directory).and_then(|()| fs::write(directory.join(&pointer.oid), content)).map_err(disk)
    }
}

impl Server<'_> {
    /// Returns the repository's LFS endpoint, once for each form of the credentials to try.
    fn endpoints(self) -> Result<Vec<Link>, SourceError> {
        if let RepositoryLocation::Ssh(address) = &self.remote.location {
            let pipe = self.execute(address, &format!("git-lfs-authenticate {} download", address.quoted_path()))?;
            let link = Link::deserialize(&mut serde_json::Deserializer::from_reader(pipe.take(RESPONSE_BYTES_MAX)));
            self.guard.check()?;
            return Ok(vec![
                link.map_err(|_| self.protocol_error("git-lfs-authenticate did not return the URL of an LFS server"))?,
            ]);
        }
        let url = &self.remote.label;
        let href = format!("{}.git/info/lfs", url.strip_suffix(".git").unwrap_or(url));
        let link = |value: Option<String>| Link {
            href: href.clone(),
            header: value.map(|value| [("Authorization".to_owned(), value)].into()),
        };
        Ok(self.remote.authorizations(self.credentials()?.as_ref()).into_iter().map(link).collect())
    }

    fn locate(self, Pointer { oid, size }: &Pointer) -> Result<Link, SourceError> {
        let question =
            json!({"operation": "download", "transfers": ["basic"], "objects": [{"oid": oid, "size": size}]});
        for endpoint in self.endpoints()? {
            let url = self.address(None, &format!("{}/objects/batch", endpoint.href.trim_end_matches('/')))?;
            let request = endpoint.with_headers(Request::new(Method::POST, url.clone())).body(question.to_string());
            let request = request.header(header::ACCEPT, MEDIA_TYPE).header(header::CONTENT_TYPE, MEDIA_TYPE);
            let response = match self.send(request.redirects(Redirects::Resending))?.success() {
                Err(Failure { status: Some(StatusCode::UNAUTHORIZED), .. }) => continue,
                response => response.map_err(|failure| self.lfs_error(&failure))?,
            };
            let answer: Value = self.json(response)?;
            let link = answer.pointer("/objects/0/actions/download").and_then(|link| Link::deserialize(link).ok());
            let mut link = link.ok_or_else(|| {
                self.protocol_error(format!("the Git LFS server has no object {oid}; push it with `git lfs push`"))
            })?;
            let is_own = self.address(Some(&url), &link.href)?.origin() == url.origin();
            if is_own && link.header.as_ref().is_none_or(BTreeMap::is_empty) {
                link.header = endpoint.header;
            }
            return Ok(link);
        }
        Err(self.unauthorized("the server refuses the credentials of this repository for Git LFS"))
    }

    fn download(self, link: &Link, size: u64) -> Result<Vec<u8>, SourceError> {
        let response = self.send(link.with_headers(Request::get(self.address(None, &link.href)?)))?;
        self.content(response.success().map_err(|failure| self.lfs_error(&failure))?, size)
    }

    fn lfs_error(self, failure: &Failure) -> SourceError {
        self.unreachable(format!("Git LFS: {failure}"))
    }

    /// Resolves `target` against `from`, and rejects a downgrade from HTTPS to HTTP. The error omits the URL, which can
    /// contain a token.
    fn address(self, from: Option<&Url>, target: &str) -> Result<Url, SourceError> {
        let may_be_plain = from.is_none_or(|from| from.scheme() == "http");
        let url = Url::options().base_url(from).parse(target).ok();
        let url = url.filter(|url| url.scheme() == "https" || (url.scheme() == "http" && may_be_plain));
        url.ok_or_else(|| self.protocol_error("the Git LFS server returned an invalid or insecure URL"))
    }
}
