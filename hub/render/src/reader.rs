//! The one way to the tree: counts what is read, remembers it for the memo, and keeps the limits.

use std::{
    borrow::Cow,
    collections::{BTreeMap, BTreeSet},
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering},
    },
};

use windlass_protocol::yaml::{self, Dialect, DuplicateKeys, Node};

use crate::{
    corrections::Corrections,
    error::{Problem, ProblemKind},
    limits::Limits,
    path,
    secrets::EncryptedInputs,
    tree::{Entry, Tree, TreeError},
};

/// A tree with a memory of what was asked of it.
pub(crate) struct Reader<'t> {
    tree: &'t dyn Tree,
    pub(crate) limits: &'t Limits,
    /// All of them, unless an Application is rendered at an earlier state version.
    pub(crate) corrections: Corrections,
    /// Every path that was asked for, absent ones too: they matter as much.
    read: BTreeSet<String>,
    pub(crate) warnings: Vec<String>,
    /// Files that were passed over because nobody can read them.
    pub(crate) unreadable: Vec<String>,
    /// Charts were rendered: they see what the cluster is, and draw by chance.
    pub(crate) has_charts: bool,
    /// Ciphertext in the Helm values and generator inputs that were read.
    pub(crate) encrypted: EncryptedInputs,
    bytes: u64,
    steps: usize,
    entries: usize,
    /// What comes from elsewhere: URL and root, which is empty until it is fetched.
    remotes: BTreeMap<String, String>,
    /// Files that were parsed: their documents are kept from the second time on, since most are read once.
    parsed: BTreeMap<String, Option<Arc<[Node]>>>,
    /// As the tree has it.
    given_up: Option<Arc<AtomicBool>>,
}

impl<'t> Reader<'t> {
    pub(crate) fn new(tree: &'t dyn Tree, limits: &'t Limits) -> Self {
        Self {
            tree,
            limits,
            corrections: Corrections::default(),
            read: BTreeSet::new(),
            warnings: Vec::new(),
            unreadable: Vec::new(),
            has_charts: false,
            encrypted: EncryptedInputs::default(),
            bytes: 0,
            steps: 0,
            entries: 0,
            parsed: BTreeMap::new(),
            remotes: BTreeMap::new(),
            given_up: tree.given_up(),
        }
    }

    /// Set by whoever does not wait for the result any more.
    pub(crate) fn given_up(&self) -> Option<Arc<AtomicBool>> {
        self.given_up.clone()
    }

    /// The path of what `url` names; a problem that asks for it when it was not fetched.
    pub(crate) fn remote(&mut self, url: &str) -> Result<String, Problem> {
        let remote = self.tree.remote(url);
        let root = remote.as_ref().map(|remote| remote.root.clone()).unwrap_or_default();
        self.remotes.insert(url.to_owned(), root);
        if self.remotes.len() > self.limits.remotes {
            return Err(Problem::limit("remotes", self.limits.remotes));
        }
        remote.map(|remote| remote.path).ok_or_else(|| Problem::remote(url))
    }

    /// The root of what came from elsewhere and holds a path; `None` for the source's own files.
    pub(crate) fn remote_root(&self, path: &str) -> Option<&str> {
        let roots = self.remotes.values().filter(|root| !root.is_empty());
        roots.filter(|root| path::is_within(path, root)).max_by_key(|root| root.len()).map(String::as_str)
    }

    /// The file at `path`, or `None`.
    pub(crate) fn file(&mut self, path: &str) -> Result<Option<Arc<[u8]>>, Problem> {
        self.note(path);
        self.spend(1)?;
        let content = self.tree.read(path).map_err(Problem::from)?;
        if let Some(content) = &content {
            let size = u64::try_from(content.len()).unwrap_or(u64::MAX);
            if size > self.limits.source_file_bytes {
                let message = format!(
                    "has {size} bytes, which exceeds the limit `source_file_bytes` of {}",
                    self.limits.source_file_bytes
                );
                return Err(Problem::new(ProblemKind::Limit, message).in_file(path));
            }
            self.hold(content.len()).map_err(|problem| problem.in_file(path))?;
        }
        Ok(content)
    }

    /// Counts bytes that are in memory now.
    ///
    /// # Errors
    /// They are more than one rendering may have.
    pub(crate) fn hold(&mut self, bytes: usize) -> Result<(), Problem> {
        self.bytes = self.bytes.saturating_add(u64::try_from(bytes).unwrap_or(u64::MAX));
        let limit = self.limits.render_bytes;
        if self.bytes > limit { Err(Problem::limit("render_bytes", limit)) } else { Ok(()) }
    }

    /// The entries of the directory at `path`, or `None`.
    pub(crate) fn directory(&mut self, path: &str) -> Result<Option<Vec<Entry>>, Problem> {
        self.note(path);
        let entries = self.tree.list(path).map_err(Problem::from)?;
        self.entries = self.entries.saturating_add(entries.as_ref().map_or(0, Vec::len));
        if self.entries > self.limits.tree_files {
            return Err(Problem::limit("tree_files", self.limits.tree_files).in_file(path));
        }
        Ok(entries)
    }

    /// Whether a directory is at `path`.
    pub(crate) fn is_directory(&mut self, path: &str) -> Result<bool, Problem> {
        Ok(self.tree.list(path).map_err(Problem::from)?.is_some())
    }

    /// Whether the symbolic link at `path` leads to a file, or nothing, rather than a directory; why it leads nowhere that may be read.
    pub(crate) fn link(&mut self, path: &str) -> Result<Result<bool, &'static str>, Problem> {
        match self.tree.list(path) {
            Ok(entries) => {
                self.note(path);
                Ok(Ok(entries.is_none()))
            }
            // What it says is part of its directory.
            Err(TreeError::Link { message, .. }) => Ok(Err(message)),
            Err(error) => Err(error.into()),
        }
    }

    /// The path of what is at `path` without symbolic links; `None` when it has none.
    pub(crate) fn without_links(&mut self, path: &str) -> Result<Option<String>, Problem> {
        let real = self.tree.without_links(path).map_err(Problem::from)?;
        if real.is_some() {
            // Where it leads may change while all that is read there stays.
            self.note(path);
        }
        Ok(real)
    }

    /// The documents of the file at `path` as Kustomize reads them; no file is parsed more than twice.
    pub(crate) fn documents(&mut self, path: &str, content: &[u8]) -> Result<Vec<Node>, Problem> {
        match self.parsed.get(path) {
            Some(Some(known)) => Ok(known.to_vec()),
            Some(None) => {
                let nodes = parse(path, content, &mut Vec::new())?;
                self.parsed.insert(path.to_owned(), Some(nodes.as_slice().into()));
                Ok(nodes)
            }
            None => {
                self.parsed.insert(path.to_owned(), None);
                parse(path, content, &mut self.warnings)
            }
        }
    }

    /// Object ids of everything that was asked for; `None` for what is absent.
    pub(crate) fn object_ids(&self) -> Result<BTreeMap<String, Option<String>>, Problem> {
        let id = |path: &String| Ok((path.clone(), self.tree.object_id(path).map_err(Problem::from)?));
        self.read.iter().map(id).collect()
    }

    /// Counts work that is about to be done.
    ///
    /// # Errors
    /// It is more than one rendering may do, or nobody waits for it any more.
    pub(crate) fn spend(&mut self, steps: usize) -> Result<(), Problem> {
        self.steps = self.steps.saturating_add(steps);
        if self.steps > self.limits.steps {
            return Err(Problem::limit("steps", self.limits.steps));
        }
        let given_up = self.given_up.as_ref().is_some_and(|given_up| given_up.load(Ordering::Relaxed));
        if given_up { Err(Problem::new(ProblemKind::Limit, "took too long")) } else { Ok(()) }
    }

    /// Remembers a path.
    fn note(&mut self, path: &str) {
        if !self.read.contains(path) {
            self.read.insert(path.to_owned());
        }
    }
}

/// Parses a text of resources or patches; `name` is what problems and warnings call it.
pub(crate) fn parse(name: &str, content: &[u8], warnings: &mut Vec<String>) -> Result<Vec<Node>, Problem> {
    let options = yaml::Options {
        dialect: Dialect::Kyaml,
        duplicates: DuplicateKeys::MergeInArgo,
        limits: yaml::Limits { bytes: usize::MAX, ..yaml::Limits::default() },
    };
    let content = text(name, content)?;
    check_separators(name, content.as_bytes())?;
    let documents = yaml::parse_documents(&content, &options).map_err(|error| Problem::from_yaml(name, &error))?;
    let mut nodes = Vec::with_capacity(documents.len());
    for document in documents {
        warnings
            .extend(document.warnings.iter().map(|warning| format!("{name}:{}: {}", warning.line, warning.message)));
        nodes.push(document.node);
    }
    Ok(nodes)
}

/// The text of a file that Kustomize reads; what is none is refused, not mended.
pub(crate) fn text<'c>(name: &str, content: &'c [u8]) -> Result<Cow<'c, str>, Problem> {
    yaml::text(content).map_err(|error| Problem::from_yaml(name, &error))
}

/// Kustomize cuts a text into documents at its lines, before it is YAML: only a comment may follow `---`.
fn check_separators(name: &str, content: &[u8]) -> Result<(), Problem> {
    for (index, line) in content.split(|byte| *byte == b'\n').enumerate().skip(1) {
        let Some(rest) = line.strip_prefix(b"---") else { continue };
        let rest = rest.trim_ascii();
        if !rest.is_empty() && !rest.starts_with(b"#") {
            // The rest of the line is not quoted: it may be a Secret in flow style.
            let message = "invalid document separator: only a comment may follow ---";
            let line = u32::try_from(index + 1).unwrap_or(u32::MAX);
            return Err(Problem::new(ProblemKind::Syntax, message).in_file(name).at_line(line));
        }
    }
    Ok(())
}
