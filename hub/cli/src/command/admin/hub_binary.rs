//! Finds the `windlass-hub` binary and replaces this process with it.

use std::{
    env,
    os::unix::process::CommandExt as _,
    path::{Path, PathBuf},
    process::Command,
};

use anyhow::anyhow;

use crate::failure::Failure;

const PROGRAM: &str = "windlass-hub";

/// Replaces this process with `windlass-hub`, called with the arguments `words`. Returns only if that fails.
///
/// Output, exit code and signal handling are then those of `windlass-hub`.
pub(super) fn exec_hub_binary(words: &[String]) -> anyhow::Error {
    let beside = env::current_exe().ok().and_then(|path| Some(path.parent()?.to_owned()));
    let path = env::var_os("PATH").unwrap_or_default();
    let Some(program) = find(beside.as_deref(), env::split_paths(&path)) else {
        return Failure::new(format!(
            "this command needs the {PROGRAM} binary, which is neither next to {} nor in PATH: install the \
             binary, or run the command on a hub's host",
            beside.unwrap_or_default().join("windlass").display()
        ))
        .into();
    };
    let error = Command::new(&program).args(words).exec();
    anyhow!("cannot run {}: {error}", program.display())
}

fn find(beside: Option<&Path>, path: impl Iterator<Item = PathBuf>) -> Option<PathBuf> {
    beside.map(Path::to_owned).into_iter().chain(path).map(|folder| folder.join(PROGRAM)).find(|file| file.is_file())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_binary_in_the_same_directory_is_preferred_to_path() {
        let (beside, other) = (tempfile::tempdir().unwrap(), tempfile::tempdir().unwrap());
        let path = || std::iter::once(other.path().to_owned());
        assert_eq!(find(Some(beside.path()), path()), None);
        std::fs::write(other.path().join(PROGRAM), "").unwrap();
        assert_eq!(find(Some(beside.path()), path()), Some(other.path().join(PROGRAM)));
        std::fs::write(beside.path().join(PROGRAM), "").unwrap();
        assert_eq!(find(Some(beside.path()), path()), Some(beside.path().join(PROGRAM)));
    }
}
