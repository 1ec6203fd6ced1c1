//! Sets one value in the text of a YAML file, and adds the keys that lead to it. All other bytes stay as they are.
//!
//! Invariant: an edit is returned only if the new text parses to the old content with exactly that value set.

use serde_json::{Value, json};
use windlass_formats::yaml::{self, Limits, Outline, OutlineContent};

use super::checkout::replace_version;

const BOM: char = '\u{feff}';
/// The spellings of a value without content, which an edit may replace.
const EMPTY_VALUES: [&str; 7] = ["", "{}", "[]", "null", "~", "\"\"", "''"];

/// One part of the path to a value.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum PathPart {
    Key(String),
    /// An item of a list. The list's length appends one.
    Index(usize),
}

impl PathPart {
    pub(super) fn key(name: &str) -> Self {
        Self::Key(name.to_owned())
    }
}

/// A scalar that only keys lead to. Helm can override no other value by itself, because it replaces a list as a whole.
pub(super) struct KeyedScalar {
    pub(super) keys: Vec<String>,
    pub(super) text: String,
    /// The offset of its first byte in the file.
    pub(super) offset: usize,
}

/// Returns the content of a file with one document, or null for any other file.
pub(super) fn content(text: &str) -> Value {
    yaml::value(text.trim_start_matches(BOM)).unwrap_or_default()
}

/// Returns the scalars outside lists, in the order of the file.
pub(super) fn keyed_scalars(file: &str) -> Vec<KeyedScalar> {
    let text = YamlText(file.trim_start_matches(BOM));
    let documents = yaml::outline(text.0, &Limits::DEFAULT).unwrap_or_default();
    let (mut open, mut found) = (Vec::from_iter(documents.first().map(|root| (Vec::new(), root))), Vec::new());
    while let Some((keys, node)) = open.pop() {
        if let OutlineContent::Scalar { text: scalar, block: false } = &node.content {
            let offset = file.len() - text.0.len() + text.start(node);
            found.push(KeyedScalar { keys, text: scalar.clone(), offset });
            continue;
        }
        for (key, value) in node.entries().iter().rev() {
            open.push(([keys.as_slice(), &[key.text().to_owned()]].concat(), value));
        }
    }
    found
}

/// Returns the file with a string at `path`, or `None` if its structure does not permit that.
pub(super) fn set(file: &str, path: &[PathPart], value: &str) -> Option<String> {
    let text = YamlText(file.trim_start_matches(BOM));
    let mut expected = yaml::value(text.0).ok()?;
    let is_empty = expected.is_null();
    *slot(&mut expected, path)? = json!(value);
    let edited = if is_empty {
        text.insert_lines(text.0.len(), &text.block(path, value, 0))
    } else {
        text.set(yaml::outline(text.0, &Limits::DEFAULT).ok()?.first()?, path, value)?
    };
    let mark = file.strip_suffix(text.0)?;
    (yaml::value(&edited).ok()? == expected).then(|| format!("{mark}{edited}"))
}

/// Returns the value at `path`, which it creates if necessary.
fn slot<'v>(root: &'v mut Value, path: &[PathPart]) -> Option<&'v mut Value> {
    let mut value = root;
    for part in path {
        if value.is_null() {
            *value = if matches!(part, PathPart::Key(_)) { json!({}) } else { json!([]) };
        }
        value = match part {
            PathPart::Key(key) => value.as_object_mut()?.entry(key.as_str()).or_insert(Value::Null),
            PathPart::Index(index) => {
                let items = value.as_array_mut()?;
                if *index == items.len() {
                    items.push(Value::Null);
                }
                items.get_mut(*index)?
            }
        };
    }
    Some(value)
}

/// The text of a file without its byte order mark.
#[derive(Clone, Copy)]
struct YamlText<'t>(&'t str);

impl YamlText<'_> {
    fn set(self, root: &Outline, path: &[PathPart], value: &str) -> Option<String> {
        let (mut node, mut key, mut rest) = (root, None, path);
        while let Some((part, tail)) = rest.split_first() {
            let child = match part {
                PathPart::Key(name) => node.entry(name).map(|(key, value)| (Some(key), value)),
                PathPart::Index(index) => node.items().get(*index).map(|item| (None, item)),
            };
            let Some(child) = child else { break };
            (key, node) = child;
            rest = tail;
        }
        let children = Vec::from_iter(node.entries().iter().map(|(key, _)| key).chain(node.items()));
        if let Some((first, last)) = children.first().zip(children.last()) {
            return self.add(first, last, rest, value);
        }
        if let Some(filled) = key.and_then(|key| self.fill(key, rest, value)) {
            return Some(filled);
        }
        let start = self.start(node);
        if rest.is_empty() {
            let offset = start + self.0.get(start..)?.find(node.text())?;
            return Some(replace_version("", self.0, offset, node.text(), value));
        }
        let inside = start + self.0.get(start..)?.find(['{', '['])? + 1;
        self.splice(inside, inside, &self.flow(rest, value))
    }

    /// Adds an entry or item to the collection with these first and last keys or items.
    fn add(self, first: &Outline, last: &Outline, rest: &[PathPart], value: &str) -> Option<String> {
        let before = self.0.get(..self.start(first))?.trim_end();
        match rest.first()? {
            PathPart::Key(_) if before.ends_with('{') => {
                self.splice(before.len(), before.len(), &format!("{}, ", self.flow(rest, value)))
            }
            PathPart::Index(_) if before.ends_with('[') => {
                let end = self.start(last) + self.0.get(self.start(last)..)?.find(']')?;
                let end = self.0.get(..end)?.trim_end().trim_end_matches(',').len();
                self.splice(end, end, &format!(", {}", self.flow(rest, value)))
            }
            PathPart::Key(_) => {
                let indent = self.indent(last);
                Some(self.insert_lines(self.block_end(last, indent, true), &self.block(rest, value, indent)))
            }
            PathPart::Index(_) => {
                let indent = before.rsplit('\n').next()?.find('-')?;
                Some(self.insert_lines(self.block_end(last, indent, false), &self.block(rest, value, indent)))
            }
        }
    }

    /// Replaces the empty value of a key that has a line of its own.
    fn fill(self, key: &Outline, rest: &[PathPart], value: &str) -> Option<String> {
        let start = self.start(key);
        let line = self.0.get(start..)?.split_inclusive('\n').next()?;
        let (name, tail) = line.split_once(':')?;
        let code = tail.split(" #").next()?.trim_end();
        if !EMPTY_VALUES.contains(&code.trim_start()) || self.is_json() {
            return None;
        }
        let (from, to) = (start + name.len() + 1, start + name.len() + 1 + code.len());
        let Some(next) = rest.first() else { return self.splice(from, to, &format!(" {}", scalar(value))) };
        let lines = self.block(rest, value, self.indent(key) + self.step(next));
        let cleared = self.splice(from, to, "")?;
        Some(YamlText(&cleared).insert_lines(start + line.len() - code.len(), &lines))
    }

    /// Returns the offset after the last line of the entry or item that starts at `node`.
    fn block_end(self, node: &Outline, indent: usize, is_entry: bool) -> usize {
        let mut offset = self.start(node);
        let mut end = offset;
        for (index, line) in self.0.get(offset..).unwrap_or_default().split_inclusive('\n').enumerate() {
            let code = line.trim_start();
            let depth = line.len() - code.len();
            offset += line.len();
            // A list may have the indentation of its key.
            let is_item = is_entry && depth == indent && code.starts_with("- ");
            if index == 0 || (!code.is_empty() && (depth > indent || is_item)) {
                end = offset;
            } else if !code.is_empty() && !code.starts_with('#') {
                break;
            }
        }
        end
    }

    /// Returns the lines that lead to a value.
    fn block(self, path: &[PathPart], value: &str, mut indent: usize) -> String {
        let (mut lines, mut is_item) = (String::new(), false);
        for (index, part) in path.iter().enumerate() {
            if index > 0 && !is_item {
                lines.push_str(self.newline());
                indent += self.step(part);
            }
            lines.push_str(&" ".repeat(if is_item { 1 } else { indent }));
            indent += if is_item { 2 } else { 0 };
            is_item = matches!(part, PathPart::Index(_));
            match part {
                PathPart::Key(key) => lines.push_str(&format!("{}:", scalar(key))),
                PathPart::Index(_) => lines.push('-'),
            }
        }
        format!("{lines} {}{}", scalar(value), self.newline())
    }

    /// Returns the entry or item that leads to a value, for a collection in brackets.
    fn flow(self, path: &[PathPart], value: &str) -> String {
        let quoted = |text: &str| if self.is_json() { json!(text).to_string() } else { scalar(text) };
        let mut text = quoted(value);
        for (index, part) in path.iter().enumerate().rev() {
            text = match (part, index) {
                (PathPart::Key(key), 0) => format!("{}: {text}", quoted(key)),
                (PathPart::Key(key), _) => format!("{{{}: {text}}}", quoted(key)),
                (PathPart::Index(_), 0) => text,
                (PathPart::Index(_), _) => format!("[{text}]"),
            };
        }
        text
    }

    /// Returns how much deeper than its key a collection starts. Lists follow the style of the file.
    fn step(self, first: &PathPart) -> usize {
        if matches!(first, PathPart::Index(_)) && self.0.contains("\n- ") { 0 } else { 2 }
    }

    fn insert_lines(self, offset: usize, lines: &str) -> String {
        let (before, after) = self.0.split_at_checked(offset).unwrap_or((self.0, ""));
        let separator = if before.is_empty() || before.ends_with('\n') { "" } else { self.newline() };
        format!("{before}{separator}{lines}{after}")
    }

    fn splice(self, from: usize, to: usize, new: &str) -> Option<String> {
        Some(format!("{}{new}{}", self.0.get(..from)?, self.0.get(to..)?))
    }

    /// Returns the offset of a node's first byte.
    fn start(self, node: &Outline) -> usize {
        let lines = usize::try_from(node.place.line).unwrap_or_default().saturating_sub(1);
        let line: usize = self.0.split_inclusive('\n').take(lines).map(str::len).sum();
        let before = self.0.get(line..).unwrap_or_default().chars().take(self.indent(node));
        line + before.map(char::len_utf8).sum::<usize>()
    }

    fn indent(self, node: &Outline) -> usize {
        usize::try_from(node.place.column).unwrap_or_default().saturating_sub(1)
    }

    fn is_json(self) -> bool {
        self.0.trim_start().starts_with('{')
    }

    fn newline(self) -> &'static str {
        if self.0.contains("\r\n") { "\r\n" } else { "\n" }
    }
}

/// Returns a string as YAML, with quotes only if it could be read as a number, a date or another type.
fn scalar(text: &str) -> String {
    let may_be_date = text.split_once('-').is_some_and(|(year, _)| year.parse::<u16>().is_ok());
    if !may_be_date && yaml::value(text).is_ok_and(|it| it == text) { text.to_owned() } else { json!(text).to_string() }
}

#[cfg(test)]
mod tests;
