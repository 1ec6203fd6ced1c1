//! Renders Handlebars blocks in templates that are not Go templates: `{{#if (eq a "b")}} … {{else if …}} … {{else}} …
//! {{/if}}`.
//!
//! Only `if` is supported. Each condition must be a parameter name, or `eq`, `ne`, `and`, `or` or `not` applied to
//! parameter names and literals. Any other `{{#` block is left unchanged with its content, because Helm values and
//! patches can contain templates for other tools.
//!
//! As in Handlebars, a line that contains only a block tag is removed. Parameters are strings, so the empty string,
//! `false`, `0` and `<nil>` are treated as false.

mod condition;

use std::{borrow::Cow, ops::Range};

use self::condition::Condition;
use crate::{Budget, Params, TemplateErrorKind};

/// The maximum nesting depth of Handlebars blocks, which bounds recursion.
const DEPTH: usize = 32;

/// Replaces each supported block with its selected branch, leaving plain tags for the next pass. Returns `text`
/// borrowed if it has no such block.
pub(crate) fn render<'a>(
    text: &'a str,
    params: &Params,
    budget: &mut Budget,
) -> Result<Cow<'a, str>, TemplateErrorKind> {
    if !text.contains("{{#") {
        return Ok(Cow::Borrowed(text));
    }
    let tags = scan(text, budget)?;
    let blocks = pair(text, &tags, params)?;
    if blocks.iter().all(|block| matches!(block, Some(Block { branches: None, .. }) | None)) {
        return Ok(Cow::Borrowed(text));
    }
    let renderer = Renderer { text, tags: &tags, blocks: &blocks, params };
    let mut output = String::with_capacity(text.len());
    renderer.walk(0..tags.len(), 0..text.len(), &mut output);
    Ok(Cow::Owned(output))
}

/// A Handlebars tag that opens, splits or closes a block.
struct Tag<'a> {
    /// The byte range to remove: the whole line if the tag is alone on it, otherwise just the tag.
    outer: Range<usize>,
    /// The byte range of the tag itself.
    inner: Range<usize>,
    kind: Kind<'a>,
}

#[derive(Clone, Copy)]
enum Kind<'a> {
    Open {
        name: &'a str,
        condition: &'a str,
    },
    ElseIf(&'a str),
    Else,
    /// An unsupported tag such as `{{else unless …}}`, which leaves the whole block unrendered.
    ElseOther,
    Close(&'a str),
}

fn scan<'a>(text: &'a str, budget: &mut Budget) -> Result<Vec<Tag<'a>>, TemplateErrorKind> {
    let mut tags = Vec::new();
    let mut from = 0;
    while let Some(start) = find(text, from, "{{") {
        budget.step()?;
        let Some(close) = find(text, start + 2, "}}") else { break };
        from = close + 2;
        let content = text.get(start + 2..close).unwrap_or_default();
        if let Some(kind) = classify(content.trim()) {
            tags.push(Tag { outer: line_of(text, start..from), inner: start..from, kind });
        }
    }
    Ok(tags)
}

fn find(text: &str, from: usize, needle: &str) -> Option<usize> {
    text.get(from..)?.find(needle).map(|at| from + at)
}

fn classify(content: &str) -> Option<Kind<'_>> {
    if let Some(open) = content.strip_prefix('#') {
        let open = open.trim_start();
        let end = open.find(|c: char| c.is_whitespace() || c == '(').unwrap_or(open.len());
        let (name, condition) = open.split_at_checked(end)?;
        return Some(Kind::Open { name, condition: condition.trim() });
    }
    if let Some(close) = content.strip_prefix('/') {
        return Some(Kind::Close(close.trim()));
    }
    let rest = content.strip_prefix("else")?;
    if rest.is_empty() {
        return Some(Kind::Else);
    }
    if !rest.starts_with(char::is_whitespace) {
        return None;
    }
    match rest.trim_start().strip_prefix("if") {
        Some(condition) if condition.starts_with(|c: char| c.is_whitespace() || c == '(') => {
            Some(Kind::ElseIf(condition.trim()))
        }
        _ => Some(Kind::ElseOther),
    }
}

/// Returns the range of the tag's line, including the newline, if the tag is alone on it. Otherwise returns `tag`.
fn line_of(text: &str, tag: Range<usize>) -> Range<usize> {
    let is_blank = |part: &str| part.bytes().all(|byte| byte == b' ' || byte == b'\t');
    let before = text.get(..tag.start).unwrap_or_default();
    let after = text.get(tag.end..).unwrap_or_default();
    let line_start = before.rfind('\n').map_or(0, |at| at + 1);
    let (rest, end) = match after.find('\n') {
        Some(at) => (after.get(..at).unwrap_or_default(), tag.end + at + 1),
        None => (after, text.len()),
    };
    let rest = rest.strip_suffix('\r').unwrap_or(rest);
    if is_blank(before.get(line_start..).unwrap_or_default()) && is_blank(rest) { line_start..end } else { tag }
}

/// A matched Handlebars block, described by indexes into the list of tags.
struct Block {
    close: usize,
    /// The opening tag index and the condition of each branch, or `None` if the block is left unrendered.
    branches: Option<Vec<(usize, Option<Condition>)>>,
}

/// A block whose closing tag has not been reached yet.
struct OpenBlock<'a> {
    tag: usize,
    name: &'a str,
    branches: Option<Vec<(usize, Option<Condition>)>>,
    /// Whether the block's final `{{else}}` has been reached.
    last: bool,
    problem: Option<&'static str>,
}

/// Matches opening and closing tags. Returns one entry per tag, which is `Some` for a tag that opens a block.
fn pair(text: &str, tags: &[Tag<'_>], params: &Params) -> Result<Vec<Option<Block>>, TemplateErrorKind> {
    let mut blocks: Vec<Option<Block>> = tags.iter().map(|_| None).collect();
    let mut stack: Vec<OpenBlock<'_>> = Vec::new();
    for (index, tag) in tags.iter().enumerate() {
        match tag.kind {
            Kind::Open { name, condition } => {
                let ours = name == "if" && stack.iter().all(|outer| outer.branches.is_some());
                let condition = if ours { Condition::parse(condition, params) } else { None };
                if stack.len() == DEPTH {
                    if condition.is_none() {
                        continue;
                    }
                    return Err(TemplateErrorKind::Limit { name: "nested blocks", limit: DEPTH });
                }
                let branches = condition.map(|condition| vec![(index, Some(condition))]);
                stack.push(OpenBlock { tag: index, name, branches, last: false, problem: None });
            }
            Kind::ElseIf(condition) => split(stack.last_mut(), index, Some(condition), params),
            Kind::Else => split(stack.last_mut(), index, None, params),
            Kind::ElseOther => {
                if let Some(open) = stack.last_mut() {
                    open.branches = None;
                }
            }
            Kind::Close(name) => {
                let Some(at) = stack.iter().rposition(|open| open.name == name) else { continue };
                let inner = stack.split_off(at);
                let mut inner = inner.into_iter();
                let Some(open) = inner.next() else { continue };
                // An unclosed inner block is an error if it is a supported one.
                inner.try_for_each(|unclosed| check_unclosed(text, tags, &unclosed))?;
                if let (Some(problem), Some(_)) = (open.problem, &open.branches) {
                    return Err(block_error(text, tags, open.tag, problem));
                }
                if let Some(place) = blocks.get_mut(open.tag) {
                    *place = Some(Block { close: index, branches: open.branches });
                }
            }
        }
    }
    stack.iter().try_for_each(|unclosed| check_unclosed(text, tags, unclosed))?;
    Ok(blocks)
}

fn split(open: Option<&mut OpenBlock<'_>>, index: usize, condition: Option<&str>, params: &Params) {
    let Some(open) = open else { return };
    let Some(branches) = &mut open.branches else { return };
    if open.last {
        open.problem = Some("has a branch after {{else}}");
    }
    match condition.map(|condition| Condition::parse(condition, params)) {
        None => {
            open.last = true;
            branches.push((index, None));
        }
        Some(Some(condition)) => branches.push((index, Some(condition))),
        // One unsupported condition leaves the whole block unrendered.
        Some(None) => open.branches = None,
    }
}

fn check_unclosed(text: &str, tags: &[Tag<'_>], open: &OpenBlock<'_>) -> Result<(), TemplateErrorKind> {
    if open.branches.is_some() { Err(block_error(text, tags, open.tag, "is never closed")) } else { Ok(()) }
}

fn block_error(text: &str, tags: &[Tag<'_>], tag: usize, problem: &'static str) -> TemplateErrorKind {
    let range = tags.get(tag).map(|tag| tag.inner.clone()).unwrap_or_default();
    let tag = text.get(range).unwrap_or_default().chars().take(80).collect();
    TemplateErrorKind::Block { tag, problem }
}

struct Renderer<'a> {
    text: &'a str,
    tags: &'a [Tag<'a>],
    blocks: &'a [Option<Block>],
    params: &'a Params,
}

impl Renderer<'_> {
    /// Appends the source range `text` to `output`, replacing each block in `tags` with its selected branch.
    fn walk(&self, tags: Range<usize>, text: Range<usize>, output: &mut String) {
        let mut copied = text.start;
        let mut index = tags.start;
        while index < tags.end {
            let Some(Some(block)) = self.blocks.get(index) else {
                index += 1;
                continue;
            };
            if let Some(branches) = &block.branches {
                output.push_str(self.text.get(copied..self.outer(index).start).unwrap_or_default());
                copied = self.outer(block.close).end;
                self.choose(branches, block.close, output);
            }
            // An unsupported block is copied unchanged, including its content.
            index = block.close + 1;
        }
        output.push_str(self.text.get(copied..text.end).unwrap_or_default());
    }

    fn choose(&self, branches: &[(usize, Option<Condition>)], close: usize, output: &mut String) {
        let holds = |condition: &Option<Condition>| condition.as_ref().is_none_or(|it| it.evaluate(self.params));
        let Some(at) = branches.iter().position(|(_, condition)| holds(condition)) else { return };
        let start = branches.get(at).map_or(close, |(tag, _)| *tag);
        let end = branches.get(at + 1).map_or(close, |(tag, _)| *tag);
        self.walk(start + 1..end, self.outer(start).end..self.outer(end).start, output);
    }

    fn outer(&self, tag: usize) -> Range<usize> {
        self.tags.get(tag).map(|tag| tag.outer.clone()).unwrap_or_default()
    }
}
