//! Reads a commit's submodules from `.gitmodules` and resolves their URLs.

use gix::{
    bstr::ByteSlice,
    config::{File, file::Metadata},
};
use windlass_render::{EntryKind, Tree as _, TreeError};

use crate::{CommitId, CommitTree};

/// One submodule of a commit.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Submodule {
    /// The submodule's path, relative to the repository root.
    pub(crate) path: String,
    /// The URL from `.gitmodules`. It can be relative, starting with `./` or `../`.
    pub(crate) url: String,
    pub(crate) commit: CommitId,
}

impl Submodule {
    /// Returns the submodule's URL. As in Git, a relative URL is resolved against `around`, the URL of the parent
    /// repository.
    pub(crate) fn resolve_url(&self, around: &str) -> String {
        if !self.url.starts_with("./") && !self.url.starts_with("../") {
            return self.url.clone();
        }
        let (mut base, mut rest) = (around.trim_end_matches('/'), self.url.as_str());
        loop {
            if let Some(tail) = rest.strip_prefix("./") {
                rest = tail;
            } else if let Some(tail) = rest.strip_prefix("../") {
                rest = tail;
                // Never remove the host, however many `../` a malicious file contains.
                base = match base.rsplit_once('/') {
                    Some((head, _)) if !head.ends_with('/') => head,
                    // `git@host:path`
                    None => base.split_inclusive(':').next().unwrap_or(base),
                    Some(_) => base,
                };
            } else {
                return if base.ends_with(':') { format!("{base}{rest}") } else { format!("{base}/{rest}") };
            }
        }
    }
}

impl CommitTree {
    /// Returns the submodules that are both listed in `.gitmodules` and present in the commit. Blocks on disk I/O.
    pub(crate) fn submodules(&self) -> Result<Vec<Submodule>, TreeError> {
        const FILE: &str = ".gitmodules";

        let Some(content) = self.read(FILE)? else { return Ok(Vec::new()) };
        let unreadable = |message: String| TreeError::Io { path: FILE.to_owned(), message };
        let file = File::from_bytes_no_includes(&content, Metadata::api(), gix::config::file::init::Options::default())
            .map_err(|error| unreadable(super::fetch::describe(&error)))?;
        let mut submodules = Vec::new();
        for section in file.sections_by_name("submodule").into_iter().flatten() {
            let text = |name: &str| section.value(name).and_then(|value| Some(value.to_str().ok()?.to_owned()));
            let (Some(path), Some(url)) = (text("path"), text("url")) else { continue };
            let path = path.trim_matches('/').to_owned();
            if let Some((EntryKind::Submodule, id)) = self.entry(&path)? {
                submodules.push(Submodule { path, url, commit: CommitId::from(id) });
            }
        }
        Ok(submodules)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn relative_urls_start_at_the_repository() {
        let check = |url: &str, expect: &str| {
            let commit = CommitId::parse(&"0".repeat(40)).unwrap();
            let submodule = Submodule { path: "a".to_owned(), url: url.to_owned(), commit };
            assert_eq!(submodule.resolve_url("https://h/o/r.git"), expect, "{url}");
        };
        check("https://other/x", "https://other/x");
        check("../s.git", "https://h/o/s.git");
        check("./s", "https://h/o/r.git/s");
        check("../../p/s", "https://h/p/s");
        check("../../../../s", "https://h/s");
    }
}
