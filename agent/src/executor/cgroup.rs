//! Reads the memory limit of the control group that this process runs in.

use std::{fs, path::Path};

/// cgroup v1 writes "no limit" as a number near `i64::MAX`.
const UNLIMITED_FROM: u64 = 1 << 60;

/// Returns the lowest memory limit of this process's cgroup and its ancestors, or `None` if none can be found.
pub(super) fn memory_limit() -> Option<u64> {
    lowest_limit(&fs::read_to_string("/proc/self/cgroup").ok()?, Path::new("/sys/fs/cgroup"))
}

/// Returns the lowest memory limit of the cgroups in `membership` (the content of `/proc/self/cgroup`) and their
/// ancestors. Checking ancestors also covers a container that sees its own cgroup at the root of `mount`.
fn lowest_limit(membership: &str, mount: &Path) -> Option<u64> {
    let mut limits = Vec::new();
    for line in membership.lines() {
        let Some((controllers, group)) = line.split_once(':').and_then(|(_, rest)| rest.split_once(':')) else {
            continue;
        };
        let (root, file) = match controllers {
            "" => (mount.to_owned(), "memory.max"),
            _ if controllers.split(',').any(|name| name == "memory") => (mount.join("memory"), "memory.limit_in_bytes"),
            _ => continue,
        };
        let read = |group: &Path| fs::read_to_string(root.join(group).join(file)).ok()?.trim().parse::<u64>().ok();
        limits.extend(Path::new(group.trim_start_matches('/')).ancestors().filter_map(read));
    }
    limits.into_iter().filter(|limit| *limit < UNLIMITED_FROM).min()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn limit(membership: &str, files: &[(&str, &str)]) -> Option<u64> {
        let mount = tempfile::tempdir().unwrap();
        for (name, content) in files {
            let path = mount.path().join(name);
            fs::create_dir_all(path.parent().unwrap()).unwrap();
            fs::write(path, content).unwrap();
        }
        lowest_limit(membership, mount.path())
    }

    #[test]
    fn the_lowest_limit_of_all_ancestors_applies() {
        assert_eq!(limit("0::/\n", &[("memory.max", "256\n")]), Some(256));
        let nested = [("a/memory.max", "128\n"), ("a/b/memory.max", "max\n"), ("other/memory.max", "1\n")];
        assert_eq!(limit("0::/a/b\n", &nested), Some(128));
        assert_eq!(limit("5:cpu:/x\n4:memory:/pods/x\n", &[("memory/memory.limit_in_bytes", "64\n")]), Some(64));
    }

    #[test]
    fn groups_without_a_limit_have_none() {
        assert_eq!(limit("0::/\n", &[("memory.max", "max\n")]), None);
        assert_eq!(limit("4:memory:/\n", &[("memory/memory.limit_in_bytes", "9223372036854771712\n")]), None);
        assert_eq!(limit("", &[]), None);
    }
}
