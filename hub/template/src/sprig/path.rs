//! Sprig's path functions. The `os*` variants behave the same, as they do on Linux.

use super::{Entry, ok};
use crate::go::Type::Text as T;

pub(super) const TABLE: &[Entry] = &[
    ("base", &[T], None, |_, a| ok(base(&a.text(0)))),
    ("osBase", &[T], None, |_, a| ok(base(&a.text(0)))),
    ("dir", &[T], None, |_, a| ok(directory(&a.text(0)))),
    ("osDir", &[T], None, |_, a| ok(directory(&a.text(0)))),
    ("clean", &[T], None, |_, a| ok(clean(&a.text(0)))),
    ("osClean", &[T], None, |_, a| ok(clean(&a.text(0)))),
    ("ext", &[T], None, |_, a| ok(extension(&a.text(0)))),
    ("osExt", &[T], None, |_, a| ok(extension(&a.text(0)))),
    ("isAbs", &[T], None, |_, a| ok(a.bytes(0).starts_with(b"/"))),
    ("osIsAbs", &[T], None, |_, a| ok(a.bytes(0).starts_with(b"/"))),
];

fn base(path: &str) -> &str {
    if path.is_empty() {
        return ".";
    }
    let path = path.trim_end_matches('/');
    let name = path.rsplit('/').next().unwrap_or_default();
    if name.is_empty() { "/" } else { name }
}

fn directory(path: &str) -> String {
    clean(path.rfind('/').and_then(|slash| path.get(..=slash)).unwrap_or_default())
}

/// Resolves `.`, `..` and repeated slashes lexically, like Go's `path.Clean`.
fn clean(path: &str) -> String {
    let rooted = path.starts_with('/');
    let mut kept: Vec<&str> = Vec::new();
    for name in path.split('/') {
        match name {
            "" | "." => {}
            ".." if kept.last().is_some_and(|last| *last != "..") => {
                kept.pop();
            }
            ".." if rooted => {}
            name => kept.push(name),
        }
    }
    let path = kept.join("/");
    if rooted {
        format!("/{path}")
    } else if path.is_empty() {
        ".".to_owned()
    } else {
        path
    }
}

fn extension(path: &str) -> &str {
    let name = path.rsplit('/').next().unwrap_or_default();
    name.rfind('.').and_then(|dot| name.get(dot..)).unwrap_or_default()
}
