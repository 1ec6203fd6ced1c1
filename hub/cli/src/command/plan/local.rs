//! Collects the changes in a local checkout with the `git` binary.

use std::{
    collections::{BTreeMap, BTreeSet},
    fs, io,
    path::Path,
    process::Command,
};

use anyhow::{Context as _, Result, bail, ensure};
use base64::{Engine as _, engine::general_purpose::STANDARD};
use windlass_formats::command;

/// The maximum total size of the changed files. It is that of the largest Application.
const UPLOAD_BYTES_MAX: u64 = 64 << 20;

pub(crate) fn git(directory: &Path, arguments: &[&str]) -> Result<String> {
    let result = Command::new("git").arg("-C").arg(directory).args(arguments).output().context("cannot run git")?;
    let (command, error) = (arguments.join(" "), String::from_utf8_lossy(&result.stderr));
    ensure!(result.status.success(), "`git {command}` failed in {}: {}", directory.display(), error.trim());
    String::from_utf8(result.stdout).with_context(|| format!("`git {command}` printed a path that is not UTF-8"))
}

/// Returns the URL of the remote `origin`, without the credentials that CI systems put into it.
pub(crate) fn origin_url(directory: &Path) -> Result<String> {
    let url = git(directory, &["config", "--get", "remote.origin.url"]);
    let url = url.context("cannot determine the repository from the remote \"origin\": specify --repo")?;
    Ok(windlass_decide::access::without_password(url.trim()))
}

/// Returns the files that differ from the commit at which the checkout left the base branch. A deleted file is `None`.
pub(crate) fn changed_files(directory: &Path, base: Option<&str>) -> Result<BTreeMap<String, Option<String>>> {
    let root = git(directory, &["rev-parse", "--show-toplevel"])?;
    let root = Path::new(root.trim_end_matches('\n'));
    let branches =
        base.map_or_else(|| vec!["HEAD", "main", "master"], |base| vec![base.trim_start_matches("refs/heads/")]);
    let fork = branches
        .iter()
        .find_map(|branch| git(root, &["merge-base", "HEAD", &format!("refs/remotes/origin/{branch}")]).ok());
    let fork = fork.with_context(|| {
        let branch = base.unwrap_or("main");
        format!(
            "{} shares no commit with origin/{branch}: run `{}`, with its history",
            root.display(),
            command!("git fetch origin {}", branch)
        )
    })?;
    let tracked =
        git(root, &["diff", "--name-only", "--no-renames", "--ignore-submodules=dirty", "-z", fork.trim(), "--"])?;
    let untracked = git(root, &["ls-files", "--others", "--exclude-standard", "-z"])?;
    let indexed = git(root, &["ls-files", "--cached", "-z"])?;
    let committable: BTreeSet<&str> = indexed.split('\0').chain(untracked.split('\0')).collect();
    let (mut files, mut bytes) = (BTreeMap::new(), 0_u64);
    for path in tracked.split('\0').chain(untracked.split('\0')).filter(|path| !path.is_empty()) {
        let file = root.join(path);
        let content = match fs::symlink_metadata(&file) {
            // After `git rm --cached`, an ignored file is still on the disk, but the next commit deletes it.
            Ok(metadata) if !metadata.is_dir() && !committable.contains(path) => None,
            Ok(metadata) if metadata.is_file() => {
                bytes = bytes.saturating_add(metadata.len());
                ensure!(
                    bytes <= UPLOAD_BYTES_MAX,
                    "the changed files exceed {} MiB: push them and use --revision",
                    UPLOAD_BYTES_MAX >> 20
                );
                Some(STANDARD.encode(fs::read(&file).with_context(|| format!("cannot read {}", file.display()))?))
            }
            // A directory has replaced the file, and its files are listed separately.
            Ok(metadata) if metadata.is_dir() && !file.join(".git").exists() => None,
            Ok(_) => {
                bail!("cannot upload {path}, because it is a symbolic link or a submodule: push it and use --revision")
            }
            Err(error) if matches!(error.kind(), io::ErrorKind::NotFound | io::ErrorKind::NotADirectory) => None,
            Err(error) => return Err(error).with_context(|| format!("cannot read {}", file.display())),
        };
        files.insert(path.to_owned(), content);
    }
    Ok(files)
}
