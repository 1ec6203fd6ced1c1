//! Checks that a crate's top-level modules have no import cycles, so that each can be read, tested and moved
//! independently.

use std::collections::{BTreeMap, BTreeSet, VecDeque};

use super::source::{Name, SourceFile, without_tests};

/// The source directories of the crates that are checked for import cycles.
pub(super) const CHECKED_CRATES: [&str; 2] = ["hub/src", "hub/state/src"];

/// For each top-level module, the modules that it imports and the location of the first such import.
type Graph<'a> = BTreeMap<&'a str, BTreeMap<&'a str, String>>;

/// Returns one violation for each import cycle among the top-level modules in `folder`. Test code is ignored.
pub(super) fn check(folder: &str, files: &[SourceFile]) -> Vec<String> {
    let graph = graph(folder, files);
    let mut seen = BTreeSet::new();
    let mut violations = Vec::new();
    for module in graph.keys() {
        // Report each module only once. Its other cycles appear after this one is fixed.
        if seen.contains(module) {
            continue;
        }
        if let Some(cycle) = shortest_cycle(&graph, module) {
            let steps = cycle.iter().zip(cycle.iter().skip(1));
            let places: Vec<&str> = steps.map(|(from, to)| graph[from][to].as_str()).collect();
            violations.push(format!("{folder}: {} is a cycle: {}", cycle.join(" -> "), places.join(", ")));
            seen.extend(cycle);
        }
    }
    violations
}

/// Returns one violation for each top-level module in `folder` that imports `top`, which no other module may depend on.
pub(super) fn check_top(folder: &str, top: &str, files: &[SourceFile]) -> Vec<String> {
    let graph = graph(folder, files);
    if !graph.contains_key(top) {
        return vec![format!("{folder} has no module {top}")];
    }
    graph.into_values().filter_map(|mut imports| imports.remove(top)).collect()
}

fn graph<'a>(folder: &str, files: &'a [SourceFile]) -> Graph<'a> {
    let within = |file: &&'a SourceFile| module_path(folder, &file.path).is_some();
    let files: Vec<&SourceFile> = without_tests(files).filter(within).collect();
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
        let files: Vec<SourceFile> =
            files.iter().map(|(path, text)| SourceFile::new(&format!("hub/src/{path}"), (*text).to_owned())).collect();
        check("hub/src", &files)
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
