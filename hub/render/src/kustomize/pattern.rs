//! Compiles regular expressions with Go's syntax, in which stray braces and brackets, and `&&` in a character class,
//! are literals.

use regex::Regex;

use crate::error::Problem;

/// Compiles the Go regular expression `expression`. Errors quote `written`, the part that the user wrote.
pub(super) fn compile(expression: &str, written: &str) -> Result<Regex, Problem> {
    Regex::new(&translate(expression))
        .map_err(|error| Problem::field(format!("'{written}' is not a regular expression: {error}")))
}

fn translate(expression: &str) -> String {
    let mut out = String::with_capacity(expression.len() + 8);
    let mut rest = expression;
    // Inside a character class, this is the previous character. Outside one, it is `None`.
    let mut class: Option<char> = None;
    while let Some(next) = rest.chars().next() {
        let length = match (next, class) {
            ('\\', _) => escape_length(rest),
            ('{', None) => repetition_length(rest).unwrap_or(0),
            ('[', Some(_)) if rest.starts_with("[:") => rest.find(":]").map_or(0, |end| end + 2),
            ('[', None) => {
                class = Some('[');
                let length = if rest.starts_with("[^") { 2 } else { 1 };
                let (open, after) = rest.split_at_checked(length).unwrap_or((rest, ""));
                out.push_str(open);
                // A `]` at the start of a class is a literal.
                rest = after.strip_prefix(']').inspect(|_| out.push_str(r"\]")).unwrap_or(after);
                continue;
            }
            (']', Some(_)) => {
                class = None;
                out.push(']');
                rest = rest.get(1..).unwrap_or_default();
                continue;
            }
            ('[' | '&' | '~', Some(_)) | ('-', Some('-')) | ('}', None) => 0,
            _ => next.len_utf8(),
        };
        if length == 0 {
            out.push('\\');
        }
        let (part, after) = rest.split_at_checked(length.max(next.len_utf8())).unwrap_or((rest, ""));
        out.push_str(part);
        rest = after;
        class = class.map(|_| next);
    }
    out
}

fn escape_length(text: &str) -> usize {
    text.chars().take(2).map(char::len_utf8).sum()
}

/// Returns the length of a repetition such as `{2}`, `{2,}` or `{2,3}` at the start of `text`.
fn repetition_length(text: &str) -> Option<usize> {
    let (inside, _) = text.strip_prefix('{')?.split_once('}')?;
    let is_number = |part: &str| !part.is_empty() && part.bytes().all(|byte| byte.is_ascii_digit());
    let (low, high) = inside.split_once(',').unwrap_or((inside, ""));
    (is_number(low) && (high.is_empty() || is_number(high))).then_some(inside.len() + 2)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn stray_braces_and_brackets_are_literals() {
        for (expression, fits, not) in [
            ("^(?:${APP})$", "", "APP"),
            ("^a{2}$", "aa", "a{2}"),
            ("^a{,2}$", "a{,2}", "aa"),
            ("^a{b}}$", "a{b}}", "a"),
            ("^[a&&b]$", "&", "c"),
            ("^[[a]$", "[", "b"),
            ("^[]a]$", "]", "b"),
            ("^[^]a]$", "b", "]"),
            ("^[+--]$", ",", "/"),
            ("^[[:digit:]{]+$", "1{", "d"),
            (r"^\{{1}$", "{", "1"),
        ] {
            let regex = compile(expression, expression).unwrap();
            assert!(fits.is_empty() || regex.is_match(fits), "{expression} {fits}");
            assert!(!regex.is_match(not), "{expression} {not}");
        }
        assert!(compile("(", "(").unwrap_err().message.starts_with("'(' is not a regular expression"));
    }
}
