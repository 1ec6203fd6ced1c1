//! The OCI generator, which works like the Git generator on the files of an OCI artifact.
//!
//! Only the `files` patterns differ, as in Argo CD: `*` does not match `/`, a segment `**` matches any number of
//! directories, and `{a,b}` lists alternatives.

use windlass_formats::glob::{Dialect, Glob, GlobError, PATTERN_BYTES_MAX};
use windlass_model::resource::{GitGenerator, GitItem};

use super::{GenerateCause, Inputs, ParameterSets, git};

/// The maximum number of patterns that the alternatives of one `files` pattern expand to. Each is tried on every file.
const ALTERNATIVES_MAX: usize = 256;
const SPECIAL: [char; 7] = ['*', '?', '[', ']', '{', '}', '\\'];

pub(super) fn sets<'a>(generator: &GitGenerator, inputs: &Inputs<'a>) -> Result<ParameterSets<'a>, GenerateCause> {
    // The sources would take any other URL for a Git repository.
    if !generator.repo_url.starts_with("oci://") {
        let (path, message) = ("repoURL".to_owned(), "must start with oci://".to_owned());
        return Err(GenerateCause::Element { path, message });
    }
    if !generator.directories.is_empty() || generator.files.is_empty() {
        return git::sets(generator, inputs);
    }
    let (mut included, mut excluded, mut pathspecs) = (Vec::new(), Vec::new(), Vec::new());
    for item in &generator.files {
        let path = if matches!(item.path.as_str(), "" | ".") { "**" } else { item.path.as_str() };
        if path.split('/').any(|segment| matches!(segment, "" | "." | "..")) {
            let effect = if item.exclude { "excludes" } else { "matches" };
            inputs.warn(format!("files: the path {path:?} {effect} nothing: remove any ./, ../, // or outer /"));
        } else if item.exclude {
            excluded.extend(FilePattern::compile_all(path)?);
        } else {
            included.extend(FilePattern::compile_all(path)?);
            pathspecs.push(GitItem { path: covering_pathspec(path), exclude: false });
        }
    }
    let matches = |patterns: &[FilePattern], path: &str| patterns.iter().any(|pattern| pattern.matches(path));
    git::sets_of_files(generator, &pathspecs, &|path| matches(&included, path) && !matches(&excluded, path), inputs)
}

/// Returns a Git pathspec that matches at least the files of `pattern`, because the sources search with pathspecs.
fn covering_pathspec(pattern: &str) -> String {
    // A leading colon would be the magic prefix of a pathspec.
    let start = pattern.split(SPECIAL).next().filter(|start| !start.starts_with(':')).unwrap_or_default();
    if start == pattern {
        return pattern.to_owned();
    }
    let end = pattern.rsplit(SPECIAL).next().unwrap_or_default();
    format!("{start}*{}", end.trim_start_matches('/'))
}

/// A `files` pattern without alternatives.
struct FilePattern(Vec<Segment>);

enum Segment {
    /// Any number of directories, including none.
    Directories,
    Name(Glob),
}

impl FilePattern {
    /// Returns one pattern for each combination of the alternatives in `pattern`.
    fn compile_all(pattern: &str) -> Result<Vec<Self>, GlobError> {
        let refuse = |problem| GlobError { pattern: pattern.chars().take(80).collect(), problem };
        if pattern.len() > PATTERN_BYTES_MAX {
            return Err(refuse("is too long"));
        }
        let (mut compiled, mut open) = (Vec::new(), vec![pattern.to_owned()]);
        while let Some(text) = open.pop() {
            match expand_first_group(&text).map_err(refuse)? {
                Some(alternatives) => open.extend(alternatives),
                None => compiled.push(Self::compile(&text).map_err(|error| refuse(error.problem))?),
            }
            if compiled.len() + open.len() > ALTERNATIVES_MAX {
                return Err(refuse("has too many alternatives"));
            }
        }
        Ok(compiled)
    }

    fn compile(pattern: &str) -> Result<Self, GlobError> {
        let mut segments = Vec::new();
        for name in pattern.split('/') {
            segments.push(match name {
                "**" => Segment::Directories,
                _ => Segment::Name(Glob::new(&with_caret_negation(name), Dialect::GoPath)?),
            });
        }
        if matches!(segments.last(), Some(Segment::Directories)) {
            segments.push(Segment::Name(Glob::new("*", Dialect::GoPath)?));
        }
        Ok(Self(segments))
    }

    fn matches(&self, path: &str) -> bool {
        let names: Vec<&str> = path.split('/').collect();
        // The numbers of names that the segments so far can have consumed, in ascending order.
        let mut consumed = vec![0];
        for segment in &self.0 {
            let Some(&least) = consumed.first() else { return false };
            consumed = match segment {
                Segment::Directories => (least..names.len()).collect(),
                Segment::Name(glob) => {
                    consumed.retain(|count| names.get(*count).is_some_and(|name| glob.matches(name)));
                    consumed.into_iter().map(|count| count + 1).collect()
                }
            };
        }
        consumed.contains(&names.len())
    }
}

/// Returns `pattern` once for each alternative of its first `{a,b}`, or `None` if it has no such group.
fn expand_first_group(pattern: &str) -> Result<Option<Vec<String>>, &'static str> {
    let (mut before, mut alternatives, mut current) = (String::new(), Vec::new(), String::new());
    let (mut characters, mut depth, mut is_in_class) = (pattern.chars(), 0_usize, false);
    while let Some(character) = characters.next() {
        match character {
            '\\' => current.extend(std::iter::once(character).chain(characters.next())),
            '{' if !is_in_class && depth == 0 => (before, depth) = (std::mem::take(&mut current), 1),
            ',' if !is_in_class && depth == 1 => alternatives.push(std::mem::take(&mut current)),
            '}' if !is_in_class && depth == 1 => {
                alternatives.push(current);
                let after = characters.as_str();
                return Ok(Some(alternatives.iter().map(|middle| format!("{before}{middle}{after}")).collect()));
            }
            _ => {
                match character {
                    '[' | ']' => is_in_class = character == '[',
                    '{' if !is_in_class => depth += 1,
                    '}' if !is_in_class => depth = depth.saturating_sub(1),
                    _ => {}
                }
                current.push(character);
            }
        }
    }
    if depth == 0 { Ok(None) } else { Err("has a { without a }") }
}

/// Rewrites `[!a]` as `[^a]`, the only negation that [`Dialect::GoPath`] has.
fn with_caret_negation(name: &str) -> String {
    let (mut result, mut characters, mut is_in_class) = (String::new(), name.chars().peekable(), false);
    while let Some(character) = characters.next() {
        result.push(character);
        match character {
            '\\' => result.extend(characters.next()),
            '[' if !is_in_class => {
                is_in_class = true;
                result.extend(characters.next_if_eq(&'!').map(|_| '^'));
            }
            ']' => is_in_class = false,
            _ => {}
        }
    }
    result
}
