//! Tests remote references in kustomizations: they are requested, read from their mount, and confined to it.

use std::sync::Arc;

use serde_json::Value;
use windlass_render::{
    GitDirectory, KustomizeFlags, KustomizeOutput, Limits, LoadRestrictions, MemoryTree, MountedTree, ProblemKind,
    RenderError, Tree, kustomize_build,
};

const FILE: &str = "https://files.example/a.yaml";
const BASE: &str = "https://git.example/o/r/deploy/base?ref=v1";
const CONFIG_MAP: &str = "apiVersion: v1\nkind: ConfigMap\nmetadata: {name: NAME}\n";

fn tree(files: &[(&str, &str)]) -> Arc<dyn Tree> {
    Arc::new(MemoryTree::new(files.iter().copied()))
}

fn build(tree: &dyn Tree) -> Result<KustomizeOutput, RenderError> {
    let flags = KustomizeFlags { load_restrictions: LoadRestrictions::None, ..KustomizeFlags::default() };
    kustomize_build(tree, ".", &flags, &Limits::default())
}

/// Returns a kustomization with a remote file and a remote base, with `repository` mounted as the base's repository.
fn mounted(repository: &[(&str, &str)]) -> MountedTree {
    let text = format!("namePrefix: x-\nbuildMetadata: [originAnnotations]\nresources:\n- {FILE}\n- {BASE}\n");
    let mut mounted = MountedTree::new(tree(&[("kustomization.yaml", &text), ("secret", "own")]));
    let missing = build(&mounted).expect_err("nothing is fetched yet");
    assert_eq!(missing.remotes(), [FILE, BASE], "{missing}");
    mounted.add_file(FILE, CONFIG_MAP.replace("NAME", "a").into_bytes());
    let directory = GitDirectory::parse(BASE).expect("a repository");
    mounted.add_repository(&directory, tree(repository));
    assert!(mounted.refer(BASE, &directory));
    mounted
}

#[test]
fn remote_files_and_bases_are_built_once_mounted() {
    let base = CONFIG_MAP.replace("NAME", "b");
    let common = CONFIG_MAP.replace("NAME", "c");
    let mounted = mounted(&[
        ("deploy/base/kustomization.yaml", "resources: [b.yaml, ../common]\n"),
        ("deploy/base/b.yaml", &base),
        ("deploy/common/kustomization.yaml", "resources: [c.yaml]\n"),
        ("deploy/common/c.yaml", &common),
    ]);
    let built = build(&mounted).unwrap_or_else(|error| panic!("{error}"));
    let names: Vec<&str> = built.manifests.iter().filter_map(|one| one.pointer("/metadata/name")?.as_str()).collect();
    assert_eq!(names, ["x-a", "x-b", "x-c"]);
    let origin = built.manifests[1].pointer("/metadata/annotations/config.kubernetes.io~1origin");
    let expected = "path: deploy/base/b.yaml\nrepo: https://git.example/o/r\nref: v1\n";
    assert_eq!(origin.and_then(Value::as_str), Some(expected));
}

#[test]
fn a_remote_base_stays_in_its_repository() {
    let outside = "../../../../../..";
    for (kustomization, kind) in [
        (format!("resources: [{outside}]\n"), ProblemKind::Escape),
        // A remote base may read only files below its directory, even though the flags lift that restriction for the
        // local repository.
        (format!("configMapGenerator:\n- name: a\n  files: [{outside}/secret]\n"), ProblemKind::Escape),
        ("configMapGenerator:\n- name: a\n  files: [../f]\n".to_owned(), ProblemKind::Escape),
        (format!("resources: ['{BASE}']\n"), ProblemKind::Cycle),
    ] {
        let mounted = mounted(&[("deploy/base/kustomization.yaml", &kustomization), ("deploy/f", "f")]);
        let error = build(&mounted).expect_err("refused");
        let kinds: Vec<ProblemKind> = error.problems.iter().map(|problem| problem.kind).collect();
        assert_eq!(kinds, [kind], "{kustomization}: {error}");
    }
}

#[test]
fn repository_url_is_rejected_where_a_file_is_expected() {
    let text = format!("resources: [a]\npatches: [{{path: '{BASE}'}}]\n");
    let mut mounted = MountedTree::new(tree(&[("kustomization.yaml", &text), ("a", CONFIG_MAP)]));
    let directory = GitDirectory::parse(BASE).expect("a repository");
    assert_eq!(build(&mounted).expect_err("not fetched").remotes(), [BASE]);
    mounted.add_repository(&directory, tree(&[("deploy/base", "a file")]));
    mounted.refer(BASE, &directory);
    let error = build(&mounted).expect_err("a repository");
    assert!(error.remotes().is_empty() && error.to_string().contains("names a repository"), "{error}");
}

#[test]
fn number_of_remotes_is_limited() {
    let entries: String = (0..40).map(|number| format!("- https://files.example/{number}.yaml\n")).collect();
    let error =
        build(tree(&[("kustomization.yaml", &format!("resources:\n{entries}"))]).as_ref()).expect_err("too many");
    assert!(error.remotes().is_empty() && error.to_string().contains("`remotes`"), "{error}");
}
