//! Converts the paths that a render read into the inputs that rollouts compare.

use std::sync::Arc;

use windlass_hub_core::planner::inputs;
use windlass_protocol::{ids::Digest, resource::ApplicationSource};
use windlass_render::Tree;
use windlass_rollout::Input;
use windlass_source::Origin;

use super::ReadPaths;

/// One source of a render, with the paths that were read from it.
pub(super) struct ReadSource<'a> {
    pub(super) source: &'a ApplicationSource,
    pub(super) tree: &'a dyn Tree,
    pub(super) read: &'a ReadPaths,
    /// The commit ID, if the manifests can contain it.
    pub(super) commit: Option<&'a str>,
}

/// Returns one input for each file that was read or found missing, sorted.
///
/// Directories are left out: their IDs change with every file below them, and a file that a listing adds to the result
/// is read too.
pub(super) fn of(sources: &[ReadSource<'_>]) -> Arc<[Input]> {
    let name = |it: &ReadSource<'_>| inputs::repository_name(&it.source.repo_url, &it.source.chart);
    let repositories: Vec<(String, bool)> =
        sources.iter().map(|it| (name(it), Origin::of(it.source).is_git())).collect();
    let mut found = Vec::new();
    for (ReadSource { tree, read, commit, .. }, own) in sources.iter().zip(&repositories) {
        found.extend(commit.map(|commit| inputs::commit(&own.0, commit)));
        for (path, id) in read.iter().filter(|(path, id)| id.is_none() || !matches!(tree.list(path), Ok(Some(_)))) {
            // `$values/a.yaml` is the file `a.yaml` of the source whose `ref` is `values`.
            let referred = path.strip_prefix('$').and_then(|path| path.split_once('/')).and_then(|(name, inside)| {
                let (_, repository) = sources.iter().zip(&repositories).find(|(it, _)| it.source.reference == name)?;
                Some((repository, inside))
            });
            let ((repository, is_git), inside) = referred.unwrap_or((own, path));
            // An ID in a chart or OCI artifact contains the digest of the whole archive, so the content is hashed instead.
            let content = if *is_git { None } else { tree.read(path).ok().flatten() };
            let hashed = content.map(|content| Digest::of(&content).to_string());
            found.push(inputs::file(repository, inside, hashed.as_deref().or(id.as_deref())));
        }
    }
    found.sort_unstable();
    found.dedup();
    found.into()
}

#[cfg(test)]
mod tests {
    use windlass_render::MemoryTree;

    use super::*;

    /// Returns the inputs of a render that lists the root directory and reads `a.yaml`. Like an archive, an OCI source
    /// derives every ID from the whole tree.
    fn inputs_of(url: &str, own: &str, other: &str) -> Arc<[Input]> {
        let mut tree = MemoryTree::default();
        tree.insert("a.yaml", own.as_bytes());
        tree.insert("other/b.yaml", other.as_bytes());
        let id = |path: &str| tree.object_id(if url.starts_with("oci://") { "" } else { path }).unwrap();
        let read = ["", "a.yaml"].map(|path| (path.to_owned(), id(path))).into();
        let source = ApplicationSource { repo_url: url.to_owned(), ..ApplicationSource::default() };
        of(&[ReadSource { source: &source, tree: &tree, read: &read, commit: None }])
    }

    #[test]
    fn inputs_change_only_with_files_that_were_read() {
        for url in ["https://git.example/r", "oci://registry.example/r"] {
            assert_eq!(inputs_of(url, "1", "1"), inputs_of(url, "1", "2"), "{url}");
            assert_ne!(inputs_of(url, "1", "1"), inputs_of(url, "2", "1"), "{url}");
        }
    }
}
