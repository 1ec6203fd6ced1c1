//! Finds and replaces versions in the text of a checkout's files. All other bytes stay as they are.
//!
//! The search does not parse the files, because a version can be in a template, a patch or inline values. It only proposes
//! places, and a render decides among them.

use std::{
    collections::{BTreeMap, BTreeSet},
    fs,
    io::Write as _,
    path::{Path, PathBuf},
};

use anyhow::{Context as _, Result, ensure};
use windlass_formats::yaml;

use crate::command::plan::local::git;

/// The endings of the names of the files that are searched, in addition to the files without an extension.
const ENDINGS: [&str; 7] = [".yaml", ".yml", ".json", ".jsonnet", ".libsonnet", ".env", ".tpl"];
/// The maximum size of a searched file. A larger one is rarely handwritten.
pub(super) const FILE_BYTES_MAX: usize = 1 << 20;
/// The parts of the keys under which a version such as `2` or `main` is looked for.
const VERSION_KEYS: [&str; 8] = ["tag", "version", "image", "revision", "release", "value", "build", "chart"];
/// The length from which a version is unlikely to mean anything else: that of a short commit SHA.
pub(super) const DISTINCT_BYTES_MIN: usize = 7;
/// The maximum number of commits in which earlier versions of a file are looked for.
const HISTORY_MAX: usize = 20;
/// The maximum number of commits whose changes are searched for a digest. Each costs a diff.
const SEARCHED_COMMITS_MAX: usize = 200;

/// The text of files, by their path in the repository.
pub(super) type Files = BTreeMap<String, String>;

/// One occurrence of a version.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct VersionPlace {
    pub(super) path: String,
    pub(super) offset: usize,
}

/// A Git checkout with edits that are not written yet.
pub(super) struct Checkout {
    root: PathBuf,
    /// The files that Git does not ignore. No other file is read or written.
    paths: BTreeSet<String>,
    /// The files that may be edited, as they are on disk.
    pub(super) original: Files,
    pub(super) edited: Files,
}

impl Checkout {
    pub(super) fn open(directory: &Path) -> Result<Self> {
        let root = git(directory, &["rev-parse", "--show-toplevel"])?;
        let root = PathBuf::from(root.trim_end_matches('\n'));
        let paths = git(&root, &["ls-files", "--cached", "--others", "--exclude-standard", "-z"])?;
        let paths = paths.split_terminator('\0').map(str::to_owned).collect();
        Ok(Self { root, paths, original: Files::new(), edited: Files::new() })
    }

    pub(super) fn has(&self, path: &str) -> bool {
        self.paths.contains(path)
    }

    /// Returns whether the checked-out commit is `commit` or one of its descendants.
    pub(super) fn contains_commit(&self, commit: &str) -> bool {
        git(&self.root, &["merge-base", "--is-ancestor", "--end-of-options", commit, "HEAD"]).is_ok()
    }

    /// Returns a file with the edits so far, or `None` if it cannot be read as text.
    pub(super) fn text(&self, path: &str) -> Option<String> {
        self.read(path).ok()?
    }

    /// Returns the [`text`](Self::text) of a file that may be edited next.
    pub(super) fn load(&mut self, path: &str) -> Option<String> {
        let text = self.text(path)?;
        self.original.entry(path.to_owned()).or_insert_with(|| text.clone());
        Some(text)
    }

    /// Returns the committed versions of a file, newest first.
    pub(super) fn history(&self, path: &str) -> Vec<String> {
        let arguments = ["log", "--first-parent", "--format=%H", &format!("--max-count={HISTORY_MAX}"), "--", path];
        let commits = git(&self.root, &arguments).unwrap_or_default();
        commits.lines().filter_map(|commit| git(&self.root, &["show", &format!("{commit}:{path}")]).ok()).collect()
    }

    /// Returns the lines of the tracked files that contain a string, and then the recent diffs that add or remove it.
    pub(super) fn lines_with(&self, text: &str) -> String {
        let current = git(&self.root, &["grep", "--no-color", "-I", "-h", "--fixed-strings", "-e", text]);
        let options = ["log", "--first-parent", "--format=", "--no-color", "--no-textconv", "--unified=0", "-S", text];
        let log = |commits: &str| git(&self.root, &[options.as_slice(), &[commits, "--"]].concat());
        // The range is invalid in a shorter history.
        let earlier = log(&format!("HEAD~{SEARCHED_COMMITS_MAX}..HEAD")).or_else(|_| log("HEAD"));
        [current.unwrap_or_default(), earlier.unwrap_or_default()].concat()
    }

    /// Returns the path, the earlier text and the current text of each file that was edited after the edits `before`.
    pub(super) fn changes_since(&self, before: &Files) -> Vec<(String, String, String)> {
        let change = |(path, new): (&String, &String)| {
            let old = before.get(path).or_else(|| self.original.get(path)).filter(|old| *old != new)?;
            Some((path.clone(), old.clone(), new.clone()))
        };
        self.edited.iter().filter_map(change).collect()
    }

    fn read(&self, path: &str) -> Result<Option<String>> {
        if let Some(known) = self.edited.get(path).or_else(|| self.original.get(path)) {
            return Ok(Some(known.clone()));
        }
        let file = self.root.join(path);
        let is_small =
            |it: fs::Metadata| it.is_file() && usize::try_from(it.len()).is_ok_and(|it| it <= FILE_BYTES_MAX);
        if !self.has(path) || !fs::symlink_metadata(&file).is_ok_and(is_small) {
            return Ok(None);
        }
        Ok(String::from_utf8(fs::read(&file).with_context(|| format!("cannot read {}", file.display()))?).ok())
    }

    /// Returns the places that may set a version, in order.
    pub(super) fn find(&mut self, version: &str) -> Result<Vec<VersionPlace>> {
        Ok(self.find_all(&BTreeSet::from([version]))?.into_keys().collect())
    }

    /// Returns the places that may set one of several versions, each with its version.
    pub(super) fn find_all<'v>(&mut self, versions: &BTreeSet<&'v str>) -> Result<BTreeMap<VersionPlace, &'v str>> {
        let is_searched = |path: &&String| {
            ENDINGS.iter().any(|ending| path.ends_with(ending)) || Path::new(path).extension().is_none()
        };
        let mut places = BTreeMap::new();
        for path in self.paths.iter().filter(is_searched) {
            let Some(text) = self.read(path)? else { continue };
            let count = places.len();
            for &version in versions {
                let offsets = find_version(&text, version).into_iter();
                places.extend(offsets.map(|offset| (VersionPlace { path: path.clone(), offset }, version)));
            }
            if places.len() > count {
                self.original.entry(path.clone()).or_insert(text);
            }
        }
        Ok(places)
    }

    /// Returns all edited files after replacing `old` in sorted places. `new` gets the index of the place.
    pub(super) fn with(&self, places: &[VersionPlace], old: &str, new: impl Fn(usize) -> String) -> Files {
        self.with_all(&places.iter().enumerate().map(|(index, place)| (place.clone(), (old, new(index)))).collect())
    }

    /// Returns all edited files after replacing the old version in each place with the new one.
    pub(super) fn with_all(&self, edits: &BTreeMap<VersionPlace, (&str, String)>) -> Files {
        let mut files = self.edited.clone();
        for (VersionPlace { path, offset }, (old, new)) in edits.iter().rev() {
            let text =
                files.entry(path.clone()).or_insert_with(|| self.original.get(path).cloned().unwrap_or_default());
            *text = replace_version(path, text, *offset, old, new);
        }
        files
    }

    /// Returns the same files as `edited`, with only the edits so far.
    pub(super) fn before(&self, edited: &Files) -> Files {
        let text = |path: &String| self.edited.get(path).or_else(|| self.original.get(path)).cloned();
        edited.keys().filter_map(|path| Some((path.clone(), text(path)?))).collect()
    }

    /// Writes the edited files. It replaces none of them until all are prepared.
    pub(super) fn write(&self) -> Result<()> {
        let prepare = |path: &String, text: &String| {
            let file = self.root.join(path);
            ensure!(
                self.original.get(path) == Some(&fs::read_to_string(&file)?),
                "it has changed; run the command again"
            );
            let mut new = tempfile::NamedTempFile::new_in(file.parent().unwrap_or(&self.root))?;
            new.write_all(text.as_bytes())?;
            new.as_file().set_permissions(fs::metadata(&file)?.permissions())?;
            Ok((new.into_temp_path(), file))
        };
        let prepared =
            self.edited.iter().map(|(path, text)| prepare(path, text).with_context(|| format!("cannot write {path}")));
        for (new, file) in prepared.collect::<Result<Vec<_>>>()? {
            new.persist(&file).with_context(|| format!("cannot write {}", file.display()))?;
        }
        Ok(())
    }
}

/// Returns the offsets at which a version is a whole value, or the end of an image name, outside comments.
pub(super) fn find_version(text: &str, version: &str) -> Vec<usize> {
    let is_part = |c: char| c.is_alphanumeric() || "._-+/".contains(c);
    let is_distinct = version.contains(['.', '-']) || version.len() >= DISTINCT_BYTES_MIN;
    let is_place = |offset: &usize| {
        let (before, after) = surroundings(text, *offset, version);
        let line = before.rsplit('\n').next().unwrap_or_default().trim_start_matches(['\u{feff}', ' ', '\t']);
        let is_in_name = line.strip_suffix([':', '@', '=']).is_some_and(|name| name.ends_with(is_part));
        let key = line.rsplit([',', '{']).next().unwrap_or_default().to_lowercase().replace("apiversion", "");
        let is_whole = !line.ends_with(is_part) && !after.starts_with(is_part) && !after.starts_with(':');
        // An odd number of quotes shows that the sign is part of a string.
        let is_comment =
            line.starts_with('#') || line.split_once(" #").is_some_and(|(code, _)| code.matches('"').count() % 2 == 0);
        let is_whole_file = text.trim() == version;
        is_whole
            && !is_comment
            && (is_distinct || is_whole_file || is_in_name || VERSION_KEYS.iter().any(|it| key.contains(it)))
    };
    text.match_indices(version).map(|(offset, _)| offset).filter(is_place).collect()
}

/// Replaces the version at an offset. It adds quotes only if the value would not be a string, as with `1.10`.
pub(super) fn replace_version(path: &str, text: &str, offset: usize, old: &str, new: &str) -> String {
    let (before, after) = surroundings(text, offset, old);
    let is_bare = (before.ends_with([' ', '\t']) || before.ends_with("\":"))
        && after.chars().next().is_none_or(|next| next.is_whitespace() || ",}]".contains(next));
    let needs_quotes = is_bare && (path.ends_with(".json") || !yaml::value(new).is_ok_and(|it| it == new));
    let quote = if needs_quotes { "\"" } else { "" };
    format!("{before}{quote}{new}{quote}{after}")
}

fn surroundings<'t>(text: &'t str, offset: usize, version: &str) -> (&'t str, &'t str) {
    (text.get(..offset).unwrap_or_default(), text.get(offset + version.len()..).unwrap_or_default())
}
