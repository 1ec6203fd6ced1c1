//! Checks that a crate's top-level modules have no import cycles, so that each can be read, tested and moved
//! independently. In the sync engine, the same applies to single files, and imports follow the order of its stages.

use std::collections::{BTreeMap, BTreeSet, VecDeque};

use super::source::{Name, SourceFile, without_tests};

/// The cycles that still exist: a source directory, and the modules that can all reach each other.
///
/// This list may only shrink. The check fails if a module joins a cycle, and if a listed module has left one.
pub(super) const EXCEPTIONS: &[(&str, &str)] = &[
    ("chaos/src", "invariants sim"),
    ("chaos/src", "cli cluster load slow_links"),
    ("hub/api/src", "administration argo authentication authorization kubernetes server subresources web"),
    ("hub/cli/src", "argocd args client command demo follow forecast kubeconfig manifest output secret_input view"),
    (
        "hub/core/src",
        "air_gap app_of_apps applications apply audit changes cluster_modes command deletion_safeguard \
         dependencies effect fleet_tokens gating legacy names notifications operations ownership rollouts \
         state status status_inputs",
    ),
    ("hub/decide/src", "agents planner rollouts settings status"),
    ("hub/lint/src", "fleet policies"),
    ("hub/lint/src", "patches repository"),
    ("hub/notify/src", "catalogue event services settings"),
    ("hub/raft/src", "node serve"),
    ("hub/raft/src", "codec snapshot types"),
    (
        "hub/render/src",
        "build_options dependencies detect directory encoding environment error helm jsonnet kustomize \
         overrides path plugin reader remote request secrets sops",
    ),
    ("hub/source/src", "charts credentials git network"),
    ("hub/store/src", "committer journal"),
    ("protocol/model/src", "secrets sops"),
    ("protocol/model/src", "application application_status resource"),
    ("protocol/model/src", "older_peers status"),
    ("protocol/sops/src", "decrypt emit error file metadata parse reference tree"),
    ("protocol/transport/src", "endpoint stream"),
    ("tests/compare", "clusters observer repository"),
];

/// The modules of `agent/engine/src/sync`. Each may import only those before it.
const SYNC_STAGES: &[&str] = &["inputs", "comparison", "decision", "operation", "report", "reconciler"];

/// For each module or file, those that it imports and the location of the first such import.
type Graph<'a> = BTreeMap<&'a str, BTreeMap<&'a str, String>>;

/// Checks the library or binary of every crate in `files`. Test code is ignored.
pub(super) fn check(files: &[SourceFile], exceptions: &[(&str, &str)]) -> Vec<String> {
    let roots = files
        .iter()
        .filter_map(|file| file.path.strip_suffix("/lib.rs").or_else(|| file.path.strip_suffix("/main.rs")));
    let folders: BTreeSet<&str> = roots.chain(exceptions.iter().map(|(folder, _)| *folder)).collect();
    let product: Vec<&SourceFile> = without_tests(files).collect();
    let check_folder = |folder: &str| {
        let listed = exceptions.iter().filter(|(place, _)| *place == folder);
        let allowed: Vec<_> = listed.map(|(_, modules)| modules.split_whitespace().collect()).collect();
        compare(folder, &graph(folder, &product), &allowed)
    };
    folders.into_iter().filter(|folder| !folder.starts_with("tests/it")).flat_map(check_folder).collect()
}

/// Returns one violation for each cycle that is not allowed, and for each allowed cycle that has become smaller.
fn compare(folder: &str, graph: &Graph<'_>, allowed: &[BTreeSet<&str>]) -> Vec<String> {
    let groups = cyclic_groups(graph);
    let mut violations = Vec::new();
    for group in groups.iter().filter(|group| !allowed.iter().any(|known| group.is_subset(known))) {
        let is_listed = |module: &str| allowed.iter().any(|known| known.contains(module));
        let start = group.iter().min_by_key(|module| is_listed(module));
        let cycle = start.and_then(|module| shortest_cycle(graph, module)).unwrap_or_default();
        let steps = cycle.iter().zip(cycle.iter().skip(1));
        let places: Vec<&str> = steps.map(|(from, to)| graph[from][to].as_str()).collect();
        violations.push(format!("{folder}: {} is a cycle: {}", cycle.join(" -> "), places.join(", ")));
    }
    for known in allowed.iter().filter(|known| !groups.iter().any(|group| known.is_subset(group))) {
        let left: Vec<Vec<_>> = groups.iter().filter(|group| !group.is_disjoint(known)).map(Vec::from_iter).collect();
        violations.push(format!("{folder}: a cycle has shrunk to {left:?}: update EXCEPTIONS in {}", file!()));
    }
    violations
}

/// Returns the largest groups of modules in which each module imports every other, directly or indirectly.
fn cyclic_groups<'a>(graph: &Graph<'a>) -> BTreeSet<BTreeSet<&'a str>> {
    let reached: BTreeMap<&str, BTreeSet<&str>> = graph.keys().map(|name| (*name, reachable(graph, name))).collect();
    let group = |(module, others): (&&str, &BTreeSet<&'a str>)| -> BTreeSet<&'a str> {
        others.iter().copied().filter(|other| reached[other].contains(module)).collect()
    };
    reached.iter().map(group).filter(|group| !group.is_empty()).collect()
}

fn reachable<'a>(graph: &Graph<'a>, start: &'a str) -> BTreeSet<&'a str> {
    let (mut seen, mut open) = (BTreeSet::new(), vec![start]);
    while let Some(module) = open.pop() {
        open.extend(graph[module].keys().copied().filter(|next| seen.insert(*next)));
    }
    seen
}

/// Returns one violation for each top-level module in `folder` that imports `top`, which no other module may depend on.
pub(super) fn check_top(folder: &str, top: &str, files: &[SourceFile]) -> Vec<String> {
    let graph = graph(folder, &without_tests(files).collect::<Vec<_>>());
    if !graph.contains_key(top) {
        return vec![format!("{folder} has no module {top}")];
    }
    graph.into_values().filter_map(|mut imports| imports.remove(top)).collect()
}

pub(super) fn check_sync_engine(files: &[SourceFile]) -> Vec<String> {
    check_stages("agent/engine/src", "sync", SYNC_STAGES, files)
}

/// Checks the files of the top-level `module` of the crate in `folder`: each belongs to one of the `stages`, imports no
/// later stage, and is in no cycle. A parent and its child are two files, and a `mod` declaration is not an import.
fn check_stages(folder: &str, module: &str, stages: &[&str], files: &[SourceFile]) -> Vec<String> {
    let modules: BTreeMap<Vec<&str>, &SourceFile> =
        without_tests(files).filter_map(|file| Some((module_path(folder, &file.path)?, file))).collect();
    let mut violations = Vec::new();
    for stage in stages.iter().filter(|stage| !modules.keys().any(|path| *path == [module, **stage])) {
        violations.push(format!("{folder}/{module} has no stage {stage}"));
    }
    let position = |stage: &str| stages.iter().position(|known| *known == stage);
    let mut graph = Graph::new();
    for (path, file) in modules.iter().filter(|(path, _)| path.len() > 1 && path[0] == module) {
        let imports = graph.entry(file.path.as_str()).or_default();
        let Some(own) = position(path[1]) else {
            violations.push(format!("{} is in no stage: move it into one of {}", file.path, stages.join(", ")));
            continue;
        };
        for name in file.names.iter().filter(|name| !name.in_test) {
            let mut target = absolute_path(name, path);
            // This is the visibility `pub(in crate::module)`.
            if target == [module] {
                continue;
            }
            while !target.is_empty() && !modules.contains_key(&target) {
                target.pop();
            }
            let place = format!("{}:{} imports {name}", file.path, name.line);
            if target.is_empty() || target == [module] {
                violations.push(format!("{place} through a re-export, which hides its stage: name its module"));
            } else if target[0] == module && target != *path {
                if position(target[1]).is_some_and(|stage| stage > own) {
                    violations.push(format!("{place}, but the stage {} comes after {}", target[1], path[1]));
                }
                imports.entry(modules[&target].path.as_str()).or_insert(place);
            }
        }
    }
    violations.extend(compare(folder, &graph, &[]));
    violations
}

/// Returns the path of a name from the crate root, when used in `module`. A name from another crate, or one that a `use`
/// has brought into scope, looks like an item of `module` itself.
fn absolute_path<'a>(name: &'a Name, module: &[&'a str]) -> Vec<&'a str> {
    let mut path = module.to_vec();
    for segment in name.segments() {
        match segment.as_str() {
            "crate" => path.clear(),
            "super" => path.truncate(path.len().saturating_sub(1)),
            "self" => {}
            segment => path.push(segment),
        }
    }
    path
}

fn graph<'a>(folder: &str, files: &[&'a SourceFile]) -> Graph<'a> {
    let within = |file: &&'a SourceFile| module_path(folder, &file.path).is_some();
    let files: Vec<&SourceFile> = files.iter().copied().filter(within).collect();
    let mut graph = Graph::new();
    for file in &files {
        if let Some(module) = module_path(folder, &file.path).and_then(|path| path.first().copied()) {
            graph.entry(module).or_default();
        }
    }
    let modules: BTreeSet<&str> = graph.keys().copied().collect();
    for file in files {
        let Some(path) = module_path(folder, &file.path) else { continue };
        let Some(module) = path.first().copied() else { continue };
        for name in file.names.iter().filter(|name| !name.in_test) {
            let named = top_level(name, path.len()).filter(|named| *named != module && modules.contains(named));
            if let (Some(named), Some(known)) = (named, graph.get_mut(module)) {
                known.entry(named).or_insert_with(|| format!("{}:{} imports {named}", file.path, name.line));
            }
        }
    }
    graph
}

/// Returns the module path of a file, which is empty for the crate root, or `None` if the file is outside `folder`.
fn module_path<'a>(folder: &str, path: &'a str) -> Option<Vec<&'a str>> {
    let inside = path.strip_prefix(folder)?.strip_prefix('/')?.strip_suffix(".rs")?;
    let path: Vec<&str> = inside.split('/').filter(|part| *part != "mod").collect();
    Some(if matches!(path.as_slice(), ["lib" | "main"]) { Vec::new() } else { path })
}

/// Returns the top-level module that a `crate::` or `super::` path refers to, when used in a module nested `depth`
/// levels deep.
fn top_level(name: &Name, depth: usize) -> Option<&str> {
    let parents = name.segments().iter().take_while(|segment| *segment == "super").count();
    let below_root = if name.root() == "crate" { 1 } else { parents };
    let reaches_root = name.root() == "crate" || (parents > 0 && parents == depth);
    name.segments().get(below_root).filter(|_| reaches_root).map(String::as_str)
}

/// Returns the shortest import cycle through `start`, with `start` at both ends.
fn shortest_cycle<'a>(graph: &Graph<'a>, start: &'a str) -> Option<Vec<&'a str>> {
    let mut ways = VecDeque::from([vec![start]]);
    let mut seen = BTreeSet::new();
    while let Some(way) = ways.pop_front() {
        for next in way.last().and_then(|last| graph.get(last)).into_iter().flat_map(BTreeMap::keys) {
            let way = || way.iter().copied().chain([*next]).collect();
            if *next == start {
                return Some(way());
            }
            if seen.insert(*next) {
                ways.push_back(way());
            }
        }
    }
    None
}

#[cfg(test)]
mod tests {
    use super::*;

    fn cycles(files: &[(&str, &str)]) -> Vec<String> {
        cycles_except(files, &[])
    }

    fn cycles_except(files: &[(&str, &str)], exceptions: &[(&str, &str)]) -> Vec<String> {
        let files: Vec<SourceFile> =
            files.iter().map(|(path, text)| SourceFile::new(&format!("hub/src/{path}"), (*text).to_owned())).collect();
        check(&files, exceptions)
    }

    #[test]
    fn an_exception_must_name_exactly_the_modules_of_a_cycle() {
        let pair = [("lib.rs", ""), ("a.rs", "use crate::b;"), ("b.rs", "use crate::{a, c};"), ("c.rs", "")];
        let mut triple = pair;
        triple[3].1 = "use crate::b;";
        assert_eq!(cycles_except(&pair, &[("hub/src", "a b")]), [""; 0]);
        assert_eq!(cycles_except(&triple, &[("hub/src", "a b c")]), [""; 0]);
        let [grown] = &cycles_except(&triple, &[("hub/src", "a b")])[..] else { panic!("c has joined the cycle") };
        assert!(grown.starts_with("hub/src: c -> b -> c"), "{grown}");
        assert_eq!(cycles_except(&pair, &[("hub/src", "a b c")]).len(), 1, "c has left the cycle");
        assert_eq!(cycles_except(&pair, &[("hub/src", "a b"), ("gone/src", "a b")]).len(), 1);
    }

    #[test]
    fn finds_a_cycle_through_any_import_syntax() {
        for text in ["use crate::api::Server;", "use crate::{api::{self, Server}, store};", "use super::super::api;"] {
            let found = cycles(&[
                ("lib.rs", "mod api; mod backup; mod store;"),
                ("api.rs", "fn f() { crate::store::open() }\nuse crate::store;"),
                ("store.rs", "use super::backup;"),
                ("backup/desk.rs", text),
            ]);
            let expected = "hub/src: api -> store -> backup -> api is a cycle: hub/src/api.rs:1 imports store, \
                 hub/src/store.rs:1 imports backup, hub/src/backup/desk.rs:1 imports api";
            assert_eq!(found, [expected], "{text}");
        }
    }

    #[test]
    fn finds_an_import_of_the_top_module() {
        let files = [("access.rs", "use crate::state;"), ("state.rs", "use crate::access::Policy;")]
            .map(|(path, text)| SourceFile::new(&format!("hub/core/src/{path}"), text.to_owned()));
        assert_eq!(check_top("hub/core/src", "access", &files), ["hub/core/src/state.rs:1 imports access"]);
        assert_eq!(check_top("hub/core/src", "access", &files[..1]), [""; 0]);
    }

    /// Checks a module with the stages `read` and `write`, after replacing or adding the `changed` files.
    fn stages(changed: &[(&str, &str)]) -> Vec<String> {
        let mut files = BTreeMap::from([
            ("lib.rs", "pub use self::sync::Writer;"),
            ("json.rs", ""),
            ("sync.rs", "mod read; mod write; pub use self::write::Writer;"),
            ("sync/read.rs", "pub(super) mod cache; use self::cache::Cache;"),
            ("sync/read/cache.rs", "use crate::json; #[cfg(test)] mod tests { use crate::sync::write; }"),
            ("sync/write.rs", "mod plan; mod run; use super::read::cache::Cache; use std::sync::Arc;"),
            ("sync/write/plan.rs", "use super::Writer; pub(in crate::sync) fn plan() {}"),
            ("sync/write/run.rs", "use super::{Writer, plan}; fn run() { plan::plan() }"),
        ]);
        files.extend(changed.iter().copied());
        let files: Vec<SourceFile> =
            files.iter().map(|(path, text)| SourceFile::new(&format!("src/{path}"), (*text).to_owned())).collect();
        check_stages("src", "sync", &["read", "write"], &files)
    }

    #[test]
    fn finds_an_import_of_a_later_stage() {
        assert_eq!(stages(&[]), [""; 0]);
        for text in ["use crate::sync::{write::plan};", "fn f() { super::super::write::run::run() }"] {
            let [found] = &stages(&[("sync/read/list.rs", text)])[..] else { panic!("{text}") };
            assert!(found.starts_with("src/sync/read/list.rs:1 imports"), "{found}");
            assert!(found.ends_with("but the stage write comes after read"), "{found}");
        }
    }

    #[test]
    fn finds_a_cycle_of_files_within_a_stage() {
        for (path, text, cycle) in [
            ("sync/write/plan.rs", "use super::run::run;", "plan.rs -> src/sync/write/run.rs -> "),
            ("sync/write.rs", "mod plan; fn f() { plan::plan() }", "write.rs -> src/sync/write/plan.rs -> "),
        ] {
            let [found] = &stages(&[(path, text)])[..] else { panic!("{text}") };
            assert!(found.contains(cycle), "{found}");
        }
    }

    #[test]
    fn finds_code_that_evades_the_stages() {
        for text in ["use crate::Writer;", "use crate::sync::Writer;"] {
            let [found] = &stages(&[("sync/read/cache.rs", text)])[..] else { panic!("{text}") };
            assert!(found.contains("through a re-export"), "{found}");
        }
        assert_eq!(
            stages(&[("sync/misc.rs", "")]),
            ["src/sync/misc.rs is in no stage: move it into one of read, write"]
        );
        assert_eq!(check_stages("src", "sync", &["read"], &[]), ["src/sync has no stage read"]);
    }

    #[test]
    fn accepts_acyclic_imports_test_code_and_the_crate_root() {
        let layers = [
            ("lib.rs", "mod api; pub use self::api::Server; use crate::store::Store;"),
            ("api.rs", "use crate::store; mod parts; use self::parts::Part; #[cfg(test)] mod fixture;"),
            ("api/parts.rs", "use super::Server; use super::super::store; use crate::api::fixture;"),
            ("api/fixture.rs", "use crate::node;"),
            ("store.rs", "use std::api; #[cfg(test)] mod tests { use crate::api; }"),
            ("store/tests.rs", "use crate::api;"),
            ("node.rs", "use crate::{api, store};"),
        ];
        assert_eq!(cycles(&layers), [""; 0]);
    }
}
