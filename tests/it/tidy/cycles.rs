//! The top-level modules of a shell lie in layers: none names itself through others, so each can be read, tested and moved
//! with only what lies below it.

use std::collections::{BTreeMap, BTreeSet, VecDeque};

use super::source::{Name, SourceFile, without_tests};

/// The folders of the shells that are held to it.
pub(super) const SHELLS: [&str; 2] = ["hub/src", "hub/state/src"];

/// Which top-level module names which other one, and where first.
type Graph<'a> = BTreeMap<&'a str, BTreeMap<&'a str, String>>;

/// The cycles among the top-level modules of a crate whose sources lie in `folder`, one sentence each. Tests may name anything.
pub(super) fn check(folder: &str, files: &[SourceFile]) -> Vec<String> {
    let graph = graph(folder, files);
    let mut seen = BTreeSet::new();
    let mut violations = Vec::new();
    for module in graph.keys() {
        // One sentence for a tangle: what is left of it shows once this one is cut.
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
                known.entry(named).or_insert_with(|| format!("{}:{} names {named}", file.path, name.line));
            }
        }
    }
    graph
}

/// The modules that lead to a file of the crate; none for its root, which names them all.
fn module_path<'a>(folder: &str, path: &'a str) -> Option<Vec<&'a str>> {
    let inside = path.strip_prefix(folder)?.strip_prefix('/')?.strip_suffix(".rs")?;
    let path: Vec<&str> = inside.split('/').filter(|part| *part != "mod").collect();
    Some(if matches!(path.as_slice(), ["lib" | "main"]) { Vec::new() } else { path })
}

/// The top-level module that a name in a module of this depth leads to.
fn top_level(name: &Name, depth: usize) -> Option<&str> {
    let parents = name.segments().iter().take_while(|segment| *segment == "super").count();
    let below_root = if name.root() == "crate" { 1 } else { parents };
    let reaches_root = name.root() == "crate" || (parents > 0 && parents == depth);
    name.segments().get(below_root).filter(|_| reaches_root).map(String::as_str)
}

/// The shortest way from a module back to itself, with the module at both ends.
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
    fn finds_a_cycle_however_it_is_named() {
        for text in ["use crate::api::Server;", "use crate::{api::{self, Server}, store};", "use super::super::api;"] {
            let found = cycles(&[
                ("lib.rs", "mod api; mod backup; mod store;"),
                ("api.rs", "fn f() { crate::store::open() }\nuse crate::store;"),
                ("store.rs", "use super::backup;"),
                ("backup/desk.rs", text),
            ]);
            let expected = "hub/src: api -> store -> backup -> api is a cycle: hub/src/api.rs:1 names store, \
                            hub/src/store.rs:1 names backup, hub/src/backup/desk.rs:1 names api";
            assert_eq!(found, [expected], "{text}");
        }
    }

    #[test]
    fn finds_an_import_of_the_top_module() {
        let files = [("access.rs", "use crate::state;"), ("state.rs", "use crate::access::Policy;")]
            .map(|(path, text)| SourceFile::new(&format!("hub/core/src/{path}"), text.to_owned()));
        assert_eq!(check_top("hub/core/src", "access", &files), ["hub/core/src/state.rs:1 names access"]);
        assert_eq!(check_top("hub/core/src", "access", &files[..1]), [""; 0]);
    }

    #[test]
    fn lets_layers_tests_and_the_root_through() {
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
