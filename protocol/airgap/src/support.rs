//! The archive that `windlass support-bundle` and `windlass-agent support-bundle` write.
//!
//! Invariant: every string passes [`without_secrets`] on its way into the archive. That is only the second barrier: the
//! commands copy a list of known fields, and never whole objects.

use std::{
    collections::BTreeMap,
    fmt::Display,
    fs::{self, OpenOptions},
    io::{self, Write as _},
    path::{Path, PathBuf},
};

use flate2::{Compression, write::GzEncoder};
use serde_json::Value;
use windlass_formats::time::Millis;
use windlass_model::{
    repository_url::{UrlSecrets, mask_urls},
    secrets::MASK,
};

/// The directory that contains all files of the archive.
const DIRECTORY: &str = "windlass-support";
/// The file that lists the parts that could not be collected.
const MISSING_FILE: &str = "missing.txt";
/// The fewest characters after the prefix of a Windlass token. Every real token has more.
const TOKEN_CHARS_MIN: usize = 16;

/// The files of a support bundle.
#[derive(Debug, Default)]
pub struct SupportBundle {
    files: BTreeMap<&'static str, String>,
    missing: Vec<String>,
}

/// The reason why a support bundle was not written.
#[derive(Debug, thiserror::Error)]
pub enum SupportBundleError {
    #[error("{} already exists; remove it, or pass another file with --output", .0.display())]
    Exists(PathBuf),
    #[error("cannot write the support bundle to {}", path.display())]
    Write { path: PathBuf, source: io::Error },
}

impl SupportBundle {
    /// Adds a text file.
    pub fn add_text(&mut self, name: &'static str, text: &str) {
        self.files.insert(name, without_secrets(text));
    }

    /// Adds a JSON file.
    pub fn add_json(&mut self, name: &'static str, mut value: Value) {
        let mut pending = vec![&mut value];
        while let Some(next) = pending.pop() {
            match next {
                Value::String(text) => *text = without_secrets(text),
                Value::Array(items) => pending.extend(items),
                Value::Object(fields) => pending.extend(fields.values_mut()),
                Value::Null | Value::Bool(_) | Value::Number(_) => {}
            }
        }
        self.files.insert(name, format!("{value:#}\n"));
    }

    /// Records that a part could not be collected. A bundle is most needed when something fails, so that is no error.
    pub fn note_missing(&mut self, part: &str, reason: impl Display) {
        self.missing.push(without_secrets(&format!("{part}: {reason}")));
    }

    /// Writes the archive to a new file that only its owner can read, and returns the message for the user. Without a
    /// path, the file is in the working directory.
    ///
    /// # Errors
    /// Fails if the file exists or cannot be written.
    pub fn save(mut self, path: Option<PathBuf>, now: Millis) -> Result<String, SupportBundleError> {
        let time = now.rfc3339().replace([':', '-'], "");
        let path = path.unwrap_or_else(|| format!("{DIRECTORY}-{time}.tar.gz").into());
        if !self.missing.is_empty() {
            self.files.insert(MISSING_FILE, self.missing.join("\n") + "\n");
        }
        match self.pack(now).and_then(|archive| write_new(&path, &archive)) {
            Ok(()) => {}
            Err(error) if error.kind() == io::ErrorKind::AlreadyExists => return Err(SupportBundleError::Exists(path)),
            Err(source) => return Err(SupportBundleError::Write { path, source }),
        }
        let names = Vec::from_iter(self.files.into_keys()).join(", ");
        let mut lines = vec![format!("Wrote {}, with {names}", path.display())];
        lines.extend(self.missing.iter().map(|part| format!("Warning: the bundle lacks {part}")));
        lines
            .push("The bundle contains names, addresses and error messages. Review it before you share it.".to_owned());
        Ok(lines.join("\n"))
    }

    fn pack(&self, now: Millis) -> io::Result<Vec<u8>> {
        let mut archive = tar::Builder::new(GzEncoder::new(Vec::new(), Compression::default()));
        for (name, content) in &self.files {
            let mut header = tar::Header::new_gnu();
            header.set_size(u64::try_from(content.len()).map_err(io::Error::other)?);
            header.set_mode(0o600);
            header.set_uid(0);
            header.set_gid(0);
            header.set_mtime(now.0 / 1000);
            archive.append_data(&mut header, format!("{DIRECTORY}/{name}"), content.as_bytes())?;
        }
        archive.into_inner()?.finish()
    }
}

/// Creates and syncs a file, which may be on a drive that is unplugged next.
fn write_new(path: &Path, content: &[u8]) -> io::Result<()> {
    let mut options = OpenOptions::new();
    options.write(true).create_new(true);
    #[cfg(unix)]
    std::os::unix::fs::OpenOptionsExt::mode(&mut options, 0o600);
    let mut file = options.open(path)?;
    file.write_all(content).and_then(|()| file.sync_all()).inspect_err(|_| drop(fs::remove_file(path)))
}

/// Returns a string without private keys, Windlass tokens, `Bearer` tokens, and the logins and queries of URLs.
fn without_secrets(text: &str) -> String {
    let is_separator = |character: char| character.is_whitespace() || matches!(character, '"' | '`');
    let (mut masked, mut follows_bearer) = (String::with_capacity(text.len()), false);
    for piece in without_private_keys(text).split_inclusive(is_separator) {
        let word = piece.trim_end_matches(is_separator);
        if follows_bearer || contains_token(word) {
            masked.push_str(MASK);
        } else {
            masked.push_str(&mask_urls(word, UrlSecrets::Possible));
        }
        masked.push_str(piece.strip_prefix(word).unwrap_or_default());
        follows_bearer = word.ends_with("Bearer");
    }
    masked
}

fn without_private_keys(text: &str) -> String {
    let (mut masked, mut rest) = (String::new(), text);
    while let Some((before, block)) = rest.split_once("-----BEGIN ") {
        masked.extend([before, MASK]);
        // A message may have been cut before the end of the key.
        rest =
            block.split_once("-----END ").and_then(|(_, end)| end.split_once("-----")).map_or("", |(_, after)| after);
    }
    masked + rest
}

/// Returns whether a word contains an age key, or a Windlass token such as `wlj_...`.
fn contains_token(word: &str) -> bool {
    let mut runs = word.split(|character: char| !character.is_ascii_alphanumeric() && !matches!(character, '_' | '-'));
    runs.any(|run| match run.as_bytes() {
        [b'w', b'l', b'a'..=b'z', b'_', secret @ ..] => secret.len() >= TOKEN_CHARS_MIN,
        _ => run.starts_with("AGE-SECRET-KEY-"),
    })
}

#[cfg(test)]
mod tests {
    use std::io::Read as _;

    use serde_json::json;

    use super::*;

    #[test]
    fn credentials_are_masked_in_every_known_form() {
        for text in [
            "fetch https://user:PLANTED@git.example/a.git failed",
            "https://PLANTED@git.example",
            "https://user:a/b@c?PLANTED@git.example/a.git",
            "repo=\"https://s3.example/a?signature=PLANTED\"",
            "https://s3.example/a?user=a@b&signature=PLANTED",
            "--token=wlj_PLANTED-0123456789abcdef,",
            "AGE-SECRET-KEY-1PLANTED",
            "Authorization: Bearer PLANTED",
            "a\n-----BEGIN EC PRIVATE KEY-----\nPLANTED\n-----END EC PRIVATE KEY-----\nb",
            "cut: -----BEGIN PRIVATE KEY-----\nPLANTED",
        ] {
            assert!(!without_secrets(text).contains("PLANTED"), "{}", without_secrets(text));
        }
        assert_eq!(without_secrets("get \"https://u:p@host/a?b\": 401"), "get \"https://***@host/a?***\": 401");
    }

    #[test]
    fn other_text_is_kept() {
        let text = "oci://registry.example/shop@sha256:ab  git@host:a.git\nwlan_0 up{a=\"https://host:1/b\"} 1 ü\n";
        assert_eq!(without_secrets(text), text);
    }

    #[test]
    fn the_archive_is_masked_names_missing_parts_and_replaces_no_file() {
        let directory = tempfile::tempdir().unwrap();
        let path = directory.path().join("bundle.tar.gz");
        let mut bundle = SupportBundle::default();
        bundle.add_json("a.json", json!([{"url": "https://u:PLANTED@host"}]));
        bundle.add_text("b.txt", "https://u:PLANTED@host");
        bundle.note_missing("c.json", "https://u:PLANTED@host is down");
        assert!(bundle.save(Some(path.clone()), Millis(0)).unwrap().contains("lacks c.json"));
        let again = SupportBundle::default().save(Some(path.clone()), Millis(0));
        assert!(matches!(again, Err(SupportBundleError::Exists(_))), "{again:?}");

        let mut archive = tar::Archive::new(flate2::read::GzDecoder::new(fs::File::open(path).unwrap()));
        let mut names = Vec::new();
        for entry in archive.entries().unwrap() {
            let (mut entry, mut text) = (entry.unwrap(), String::new());
            entry.read_to_string(&mut text).unwrap();
            assert!(text.contains("@host") && !text.contains("PLANTED"), "{text}");
            names.push(entry.path().unwrap().display().to_string());
        }
        assert_eq!(names, ["a.json", "b.txt", MISSING_FILE].map(|name| format!("{DIRECTORY}/{name}")));
    }
}
