//! The one rule for the permissions of secret files and data directories, in hubs and agents.
//!
//! A mode never prevents a start, because the kubelet sets the modes in a Pod: Secret volumes belong to root, and
//! `fsGroup` adds group access at every start. Instead, the process removes the access that is too wide, and warns if
//! a path stays open to all users. All functions block on disk IO.

use std::{
    collections::BTreeSet,
    fs::{self, Permissions},
    io,
    os::unix::fs::PermissionsExt as _,
    path::{Path, PathBuf},
    sync::{Mutex, PoisonError},
};

const GROUP: u32 = 0o070;
const OTHERS: u32 = 0o007;

/// Reads a secret file, and applies [`protect`] to it.
pub fn read(path: &Path) -> io::Result<Vec<u8>> {
    fs::read(path).inspect(|_| protect(path))
}

/// Reads a secret file as text, and applies [`protect`] to it. A byte order mark is not part of the text.
pub fn read_to_string(path: &Path) -> io::Result<String> {
    let text = fs::read_to_string(path).inspect(|_| protect(path))?;
    Ok(text.trim_start_matches('\u{feff}').to_owned())
}

/// Removes the access of other users from a secret file or a data directory, if the process is allowed to.
///
/// A file keeps the access of its group, through which an operator can share it with another service.
pub fn protect(path: &Path) {
    let Ok(metadata) = fs::metadata(path) else { return };
    let mode = metadata.permissions().mode() & 0o7777;
    let unwanted = match metadata.file_type() {
        kind if kind.is_dir() => GROUP | OTHERS,
        kind if kind.is_file() => OTHERS,
        // A pipe or a device, such as `/dev/stdin`, stores nothing.
        _ => 0,
    };
    if mode & unwanted == 0 {
        return;
    }
    let changed = fs::set_permissions(path, Permissions::from_mode(mode & !unwanted));
    if mode & OTHERS == 0 {
        return;
    }
    let file = path.display();
    match changed {
        Ok(()) if metadata.is_dir() => {}
        Ok(()) => tracing::warn!(%file, "a secret file was accessible to all users; removed their access"),
        Err(_) if is_secret_volume(path) || !is_first_warning(path) => {}
        Err(error) => tracing::warn!(
            %file,
            %error,
            "a secret file or data directory is accessible to all users, and its mode cannot be changed; run `chmod \
             o-rwx` on it"
        ),
    }
}

/// Returns whether this is the first call for `path`. Some files are read every few seconds.
fn is_first_warning(path: &Path) -> bool {
    // The paths come from the configuration, which bounds their number.
    static WARNED: Mutex<BTreeSet<PathBuf>> = Mutex::new(BTreeSet::new());
    WARNED.lock().unwrap_or_else(PoisonError::into_inner).insert(path.to_owned())
}

/// Returns whether `path` is on a read-only tmpfs, as the Secret volumes of a Pod are. Their default mode is 0644, but
/// only the Pod's containers can see them.
#[cfg(target_os = "linux")]
fn is_secret_volume(path: &Path) -> bool {
    use rustix::fs::{FsWord, StatVfsMountFlags, statfs, statvfs};
    const TMPFS_MAGIC: FsWord = 0x0102_1994;
    statfs(path).is_ok_and(|found| found.f_type == TMPFS_MAGIC)
        && statvfs(path).is_ok_and(|found| found.f_flag.contains(StatVfsMountFlags::RDONLY))
}

#[cfg(not(target_os = "linux"))]
const fn is_secret_volume(_path: &Path) -> bool {
    false
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_byte_order_mark_is_not_part_of_the_secret() {
        let file = tempfile::NamedTempFile::new().unwrap();
        fs::write(&file, "\u{feff}secret").unwrap();
        assert_eq!(read_to_string(file.path()).unwrap(), "secret");
    }

    #[test]
    fn files_keep_their_group_and_directories_do_not() {
        let folder = tempfile::tempdir().unwrap();
        let file = folder.path().join("key");
        fs::write(&file, "secret").unwrap();
        for (path, before, after) in [
            (file.as_path(), 0o600, 0o600),
            (file.as_path(), 0o660, 0o660),
            (file.as_path(), 0o644, 0o640),
            (folder.path(), 0o770, 0o700),
            (folder.path(), 0o755, 0o700),
        ] {
            fs::set_permissions(path, Permissions::from_mode(before)).unwrap();
            protect(path);
            assert_eq!(fs::metadata(path).unwrap().permissions().mode() & 0o777, after, "{before:o}");
        }
    }
}
