//! Resolves the files that `valueFiles` and `fileParameters` name, in the order in which Argo CD passes them to Helm.

use std::collections::BTreeSet;

use windlass_formats::glob::{Dialect, Glob};
use windlass_model::{
    resource::{ALLOW_UNRESOLVED_SECRETS_ANNOTATION, ApplicationSource},
    sops::HELM_KEYS_LABEL,
    sources,
};

use crate::{
    environment::RecordedEnvironment,
    error::{Problem, ProblemKind},
    helm::NamedFiles,
    path,
    reader::Reader,
    remote::is_web_address,
    tree::EntryKind,
};

const FIELD: &str = "spec.source.helm.valueFiles";
/// Characters with a special meaning inside a pattern.
const WILD: [char; 4] = ['*', '?', '[', '{'];
/// Characters that make Argo CD treat a name as a pattern: braces alone do not.
const PATTERN_MARKS: [char; 3] = ['*', '?', '['];

/// A resolver for the Helm file names in one Application source.
pub(super) struct FileResolver<'a> {
    pub(super) root: &'a str,
    pub(super) source: &'a ApplicationSource,
    pub(super) environment: &'a RecordedEnvironment<'a>,
}

impl FileResolver<'_> {
    /// Returns the path of a file in the tree. A leading slash means the repository's root, and `$ref` the root of another source.
    pub(super) fn locate(&self, written: &str) -> Result<String, Problem> {
        let Self { root, source, environment } = self;
        if let Some((name, rest)) = sources::split_source_ref(written)
            && let Some(other) = environment.references.get(name)
        {
            let inside = path::join("", environment.expand(rest, source).trim_start_matches('/'))?;
            return path::join(other.as_deref().ok_or_else(|| Problem::remote(written))?, &inside);
        }
        let first = written.split('/').next().unwrap_or_default();
        if first.starts_with('$') && !first.contains("ARGOCD_") && environment.expand(first, source).is_empty() {
            // Fail here, because `ignoreMissingValueFiles` would otherwise silently deploy the chart's defaults.
            let message = format!("{written}: no source has this `ref`; the expected form is $NAME/PATH");
            return Err(Problem::new(ProblemKind::Syntax, message).in_field("spec.source.helm"));
        }
        let name = environment.expand(written, source);
        match name.strip_prefix('/') {
            Some(name) => path::join("", name),
            None => path::join(root, &name),
        }
    }

    /// Returns the URL scheme of a file name, or `None` if it is a path. `a:b.yaml` is a path if that file exists.
    pub(super) fn url_scheme(&self, reader: &mut Reader<'_>, written: &str) -> Result<Option<String>, Problem> {
        let name = self.environment.expand(written, self.source);
        let is_scheme = |text: &&str| {
            text.starts_with(|first: char| first.is_ascii_alphabetic())
                && text.chars().all(|next| next.is_ascii_alphanumeric() || matches!(next, '+' | '-' | '.'))
        };
        // The scheme can also follow a prefix, as in `$values/secrets://a.yaml`.
        if let Some(scheme) = name.split_once("://").and_then(|(start, _)| start.rsplit(['/', ' ']).next()) {
            return Ok(Some(scheme).filter(is_scheme).map(str::to_owned));
        }
        let Some(scheme) = name.split_once(':').map(|(start, _)| start).filter(is_scheme) else { return Ok(None) };
        Ok(reader.file(&self.locate(written)?)?.is_none().then(|| scheme.to_owned()))
    }

    /// Returns the value files with their contents.
    pub(super) fn read(
        &self,
        reader: &mut Reader<'_>,
        listed: &[String],
        ignores_missing: bool,
    ) -> Result<NamedFiles, Problem> {
        let entries = self.entries(reader, listed, ignores_missing).map_err(|problem| problem.in_field(FIELD))?;
        let explicit: BTreeSet<&String> = entries.iter().filter(|entry| !entry.is_pattern).map(|it| &it.path).collect();
        let (mut contents, mut seen) = (Vec::new(), BTreeSet::new());
        for entry in &entries {
            let mut files = vec![entry.path.clone()];
            if entry.is_pattern {
                files = matching(reader, &entry.path)?;
                if files.is_empty() && !ignores_missing {
                    let message = format!("values file glob {:?} matched no files", entry.path);
                    return Err(Problem::new(ProblemKind::NotFound, message).in_field(FIELD));
                }
                // A file that is also listed by name is applied at that position.
                files.retain(|file| !explicit.contains(file));
            }
            for file in files {
                let Some(content) = reader.file(&file)? else {
                    if entry.is_pattern || ignores_missing {
                        continue;
                    }
                    return Err(absent(&file, "valueFiles"));
                };
                // Argo CD resolves symbolic links in names, but not in the matches of a pattern.
                let target = if entry.is_pattern { None } else { reader.without_links(&file)? };
                if seen.insert(target.unwrap_or_else(|| file.clone())) {
                    let content = match entry.is_encrypted {
                        true => reader.sops.helm_values(&file, content, self.environment.namespace())?,
                        false => content,
                    };
                    contents.push((file, content));
                }
            }
        }
        Ok(contents)
    }

    fn entries(
        &self,
        reader: &mut Reader<'_>,
        listed: &[String],
        ignores_missing: bool,
    ) -> Result<Vec<ListedFile>, Problem> {
        let mut entries = Vec::new();
        for (index, written) in listed.iter().enumerate() {
            let name = self.environment.expand(written, self.source);
            if is_web_address(&name) {
                entries.push(ListedFile { path: reader.remote(&name)?, is_pattern: false, is_encrypted: false });
            } else if let Some(file) = encrypted_file(written).filter(|_| reader.sops.reads_helm_values()) {
                // `ignoreMissingValueFiles` would otherwise skip these as missing paths.
                if file.contains("://") || file.starts_with('?') {
                    let message = "secrets:// must be followed by the path of a file in a source of the Application";
                    return Err(
                        Problem::new(ProblemKind::UnresolvedSecret, message).in_field(format!("{FIELD}[{index}]"))
                    );
                }
                entries.push(ListedFile {
                    path: self.locate(&file)?,
                    is_pattern: file.contains(PATTERN_MARKS),
                    is_encrypted: true,
                });
            } else if let Some(scheme) = self.url_scheme(reader, written)? {
                let field = format!("{FIELD}[{index}]");
                if !(ignores_missing && self.environment.allows_unresolved_secrets) {
                    return Err(unsupported_scheme(&scheme, true).in_field(field));
                }
                reader.warnings.push(format!("{field} is skipped: the URL scheme '{scheme}' is not supported"));
            } else {
                entries.push(ListedFile {
                    path: self.locate(written)?,
                    is_pattern: name.contains(PATTERN_MARKS),
                    is_encrypted: false,
                });
            }
        }
        Ok(entries)
    }
}

/// An entry of `valueFiles`.
struct ListedFile {
    /// The path or pattern, relative to the repository root.
    path: String,
    is_pattern: bool,
    is_encrypted: bool,
}

/// Returns the file in a URL of helm-secrets. The key that such a URL may name is not used, because only the project's keys are.
fn encrypted_file(written: &str) -> Option<String> {
    let (start, rest) = written.split_once("://")?;
    // The scheme can follow a source's `ref`, as in `$values/secrets://a.yaml`.
    let (prefix, scheme) = start.split_at_checked(start.rfind('/').map_or(0, |slash| slash + 1))?;
    let file = match scheme.strip_suffix("-kubernetes").unwrap_or(scheme) {
        "secrets" => rest,
        "secrets+age-import" | "secrets+gpg-import" => rest.split_once('?')?.1,
        _ => return None,
    };
    Some(format!("{prefix}{file}"))
}

/// Returns the error for a file that a Helm plugin would download or decrypt. The URL is not quoted, because it may
/// contain a key.
pub(super) fn unsupported_scheme(scheme: &str, can_be_skipped: bool) -> Problem {
    let mut message = match can_be_skipped && encrypted_file(&format!("{scheme}://?")).is_some() {
        true => format!(
            "the URL scheme '{scheme}' needs a key: only a hub decrypts Helm values, with a Secret that has the label \
             {HELM_KEYS_LABEL} for the Application's project (how-to/use-sops.md)"
        ),
        false => format!(
            "the URL scheme '{scheme}' is not allowed: Windlass runs no Helm plugins, and cannot read {scheme}:// files. Use a \
             plain file, or a SOPS file as secrets://FILE in valueFiles"
        ),
    };
    if can_be_skipped {
        message.push_str(&format!(
            ". To deploy without this file, set ignoreMissingValueFiles and the annotation {ALLOW_UNRESOLVED_SECRETS_ANNOTATION}: \
             \"true\" on the Application"
        ));
    }
    Problem::new(ProblemKind::UnresolvedSecret, message)
}

pub(super) fn absent(file: &str, field: &str) -> Problem {
    let message = format!("open {file}: no such file or directory");
    Problem::new(ProblemKind::NotFound, message).in_field(format!("spec.source.helm.{field}"))
}

/// Returns the files that match a pattern; `**` matches any number of directories.
fn matching(reader: &mut Reader<'_>, pattern: &str) -> Result<Vec<String>, Problem> {
    let glob = Glob::new(&from_doublestar(pattern), Dialect::Url)
        .map_err(|error| Problem::field(error.to_string()).in_field(FIELD))?;
    let plain = pattern.split('/').take_while(|part| !part.contains(WILD)).collect::<Vec<_>>().join("/");
    let (mut open, mut found) = (vec![plain], Vec::new());
    while let Some(directory) = open.pop() {
        for entry in reader.directory(&directory)?.unwrap_or_default() {
            let file = path::join(&directory, &entry.name)?;
            match entry.kind {
                EntryKind::Directory => open.push(file),
                EntryKind::File | EntryKind::Symlink if glob.matches(&file) => found.push(file),
                _ => {}
            }
        }
    }
    found.sort();
    // Argo CD lists the files of a directory before those of its subdirectories.
    found.sort_by_cached_key(|file| {
        let directory = file.rsplit_once('/').map_or("", |(directory, _)| directory);
        directory.split('/').map(str::to_owned).collect::<Vec<_>>()
    });
    Ok(found)
}

/// Translates a pattern of Go's `doublestar`, which Argo CD uses here, to [`Dialect::Url`].
///
/// In `doublestar`, `**/` also matches no directory at all, `**` inside a name is `*`, and `[^a]` is `[!a]`.
fn from_doublestar(pattern: &str) -> String {
    let translate = |segment: &str| match segment {
        "**/" => "{,**/}".to_owned(),
        "**" => segment.to_owned(),
        _ => {
            let mut characters: Vec<char> = segment.replace("[^", "[!").chars().collect();
            characters.dedup_by(|next, previous| *next == '*' && *previous == '*');
            characters.into_iter().collect()
        }
    };
    pattern.split_inclusive('/').map(translate).collect()
}
