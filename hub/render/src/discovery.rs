//! Finds the directories of a repository that an Application can deploy, and the tool that renders each of them.

use std::collections::BTreeMap;

use windlass_model::resource::ApplicationSource;

use crate::{
    detect::{self, SourceType},
    error::RenderError,
    kustomize::file::FILE_NAMES,
    limits::Limits,
    path,
    reader::Reader,
    request::check_root,
    tree::{EntryKind, Tree},
};

const MANIFEST_ENDINGS: [&str; 4] = [".yaml", ".yml", ".json", ".jsonnet"];

/// Returns the charts, the kustomizations and the other directories with YAML, JSON or Jsonnet files, by path. The root is `.`.
/// Hidden directories, links and submodules are skipped, and no file is read.
///
/// # Errors
/// The tree cannot be read, or exceeds a limit.
pub fn deployable_directories(tree: &dyn Tree, limits: &Limits) -> Result<BTreeMap<String, SourceType>, RenderError> {
    let (mut reader, mut found) = (Reader::new(tree, limits), BTreeMap::new());
    let mut pending = vec![(String::new(), false)];
    while let Some((directory, is_in_chart)) = pending.pop() {
        let mut entries = reader.directory(&directory)?.unwrap_or_default();
        entries.retain(|entry| !entry.name.starts_with('.'));
        let files = || entries.iter().filter(|entry| entry.kind != EntryKind::Directory).map(|it| it.name.as_str());
        let is_chart = files().any(|name| name == "Chart.yaml");
        let has_manifests = files().any(|name| MANIFEST_ENDINGS.iter().any(|ending| name.ends_with(ending)));
        let source_type = if files().any(|name| FILE_NAMES.contains(&name)) {
            Some(SourceType::Kustomize)
        } else if is_chart {
            Some(SourceType::Helm)
        } else {
            (has_manifests && !is_in_chart).then_some(SourceType::Directory)
        };
        for entry in entries.iter().filter(|entry| entry.kind == EntryKind::Directory) {
            pending.push((path::join(&directory, &entry.name)?, is_in_chart || is_chart));
        }
        if let Some(source_type) = source_type {
            found.insert(if directory.is_empty() { ".".to_owned() } else { directory }, source_type);
        }
    }
    Ok(found)
}

/// Returns the tool that a source names, or else the one that its files need.
///
/// # Errors
/// The source's path is no directory of the tree, or the source names several tools.
pub fn detect_source_type(
    tree: &dyn Tree,
    source: &ApplicationSource,
    limits: &Limits,
) -> Result<SourceType, RenderError> {
    let (mut reader, root) = (Reader::new(tree, limits), path::join("", source.path.trim_matches('/'))?);
    check_root(&mut reader, &root)?;
    Ok(detect::source_type(&mut reader, &root, source)?)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::tree::MemoryTree;

    #[test]
    fn the_templates_of_a_chart_and_hidden_directories_are_not_offered() {
        let files = [
            "app.json",
            ".github/ci.yml",
            "docs/README.md",
            "chart/Chart.yaml",
            "chart/templates/web.yaml",
            "overlays/prod/kustomization.yaml",
            "plain/web.yml",
        ];
        let found = deployable_directories(&MemoryTree::new(files.map(|path| (path, ""))), &Limits::default()).unwrap();
        let found = Vec::from_iter(found.iter().map(|(path, tool)| format!("{path} {}", tool.name())));
        assert_eq!(found, [". Directory", "chart Helm", "overlays/prod Kustomize", "plain Directory"]);
    }
}
