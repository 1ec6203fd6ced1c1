//! Splits an expression into tokens.

use crate::error::{ErrorKind, Fault};

/// A token of an expression.
#[derive(Clone, Debug)]
pub(crate) struct Token<'s> {
    pub(crate) kind: TokenKind,
    /// The token as it is written.
    pub(crate) text: &'s str,
    /// The byte offset in the expression.
    pub(crate) offset: usize,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum TokenKind {
    Name,
    Number,
    /// A string literal, with its decoded value.
    String(String),
    /// An operator, bracket or keyword.
    Symbol,
    /// `#`, `#index` or `#acc`.
    Pointer,
    End,
}

const KEYWORDS: [&str; 11] =
    ["not", "in", "or", "and", "matches", "contains", "startsWith", "endsWith", "let", "if", "else"];

/// The operators and brackets. If one is a prefix of another, the longer one comes first.
const SYMBOLS: [&str; 33] = [
    "?.", "??", "||", "&&", "==", "!=", "<=", ">=", "**", "..", "::", "?", "|", ":", "(", ")", "[", "]", "{", "}", ",",
    ";", "%", "+", "-", "^", "*", "/", "!", "=", "<", ">", ".",
];

/// Returns the tokens of `source`. The last one is [`TokenKind::End`].
pub(crate) fn tokens(source: &str) -> Result<Vec<Token<'_>>, Fault> {
    let mut tokens = Vec::new();
    let mut rest = source;
    loop {
        rest = rest.trim_start();
        let offset = source.len() - rest.len();
        if let Some(comment) = rest.strip_prefix("//") {
            rest = comment.split_once('\n').map_or("", |(_, after)| after);
        } else if let Some(comment) = rest.strip_prefix("/*") {
            rest = comment.split_once("*/").ok_or_else(|| Fault::syntax(offset, "unclosed comment"))?.1;
        } else {
            let (kind, after) = read_token(rest).map_err(|fault| fault.at(offset))?;
            let is_last = kind == TokenKind::End;
            tokens.push(Token { kind, text: prefix(rest, after), offset });
            if is_last {
                return Ok(tokens);
            }
            rest = after;
        }
    }
}

/// Returns the part of `text` that precedes its suffix `after`.
fn prefix<'s>(text: &'s str, after: &str) -> &'s str {
    text.get(..text.len() - after.len()).unwrap_or_default()
}

pub(crate) fn is_name_character(next: char) -> bool {
    next.is_alphanumeric() || matches!(next, '_' | '$')
}

fn invalid(message: impl Into<String>) -> Fault {
    Fault::new(ErrorKind::Syntax, message)
}

/// Reads the token at the start of `text`, and returns it with the remaining text.
fn read_token(text: &str) -> Result<(TokenKind, &str), Fault> {
    let mut characters = text.chars();
    let Some(first) = characters.next() else { return Ok((TokenKind::End, text)) };
    let after = characters.as_str();
    match (first, characters.next()) {
        ('\'' | '"', _) => read_string(after, first),
        ('`', _) => read_raw_string(after),
        ('b' | 'B', Some('\'' | '"')) => {
            Err(Fault::new(ErrorKind::Unsupported, "byte literals are not supported: use a string"))
        }
        ('0'..='9', _) | ('.', Some('0'..='9')) => read_number(text),
        ('#', _) => Ok((TokenKind::Pointer, after.trim_start_matches(is_name_character))),
        _ if is_name_character(first) => {
            let after = text.trim_start_matches(is_name_character);
            Ok((if KEYWORDS.contains(&prefix(text, after)) { TokenKind::Symbol } else { TokenKind::Name }, after))
        }
        _ => {
            let after = SYMBOLS.iter().find_map(|symbol| text.strip_prefix(*symbol));
            Ok((TokenKind::Symbol, after.ok_or_else(|| invalid(format!("unrecognized character {first:?}")))?))
        }
    }
}

/// Returns the base of a number literal, and the text after its prefix.
pub(crate) fn split_radix(text: &str) -> (u32, &str) {
    match text.split_at_checked(2) {
        Some(("0x" | "0X", digits)) => (16, digits),
        Some(("0o" | "0O", digits)) => (8, digits),
        Some(("0b" | "0B", digits)) => (2, digits),
        _ => (10, text),
    }
}

fn read_number(text: &str) -> Result<(TokenKind, &str), Fault> {
    let (radix, digits) = split_radix(text);
    let is_digit = |next: char| next.is_digit(radix) || next == '_';
    let mut rest = digits.trim_start_matches(is_digit);
    // In `1..5`, the dots are the range operator.
    if let Some(fraction) = rest.strip_prefix('.').filter(|fraction| !fraction.starts_with('.')) {
        rest = fraction.trim_start_matches(is_digit);
    }
    if let Some(exponent) = rest.strip_prefix(['e', 'E']) {
        rest = exponent.strip_prefix(['+', '-']).unwrap_or(exponent).trim_start_matches(is_digit);
    }
    if rest.starts_with(is_name_character) {
        let word = prefix(text, rest.trim_start_matches(is_name_character));
        return Err(invalid(format!("bad number syntax: {word:?}")));
    }
    Ok((TokenKind::Number, rest))
}

/// Reads a string in backquotes, in which two backquotes stand for one.
fn read_raw_string(mut rest: &str) -> Result<(TokenKind, &str), Fault> {
    let mut value = String::new();
    loop {
        let (part, after) = rest.split_once('`').ok_or_else(|| invalid("literal not terminated"))?;
        value.push_str(part);
        let Some(after) = after.strip_prefix('`') else { return Ok((TokenKind::String(value), after)) };
        value.push('`');
        rest = after;
    }
}

fn read_string(text: &str, quote: char) -> Result<(TokenKind, &str), Fault> {
    let mut value = String::new();
    let mut characters = text.chars();
    loop {
        match characters.next() {
            None | Some('\n') => return Err(invalid("literal not terminated")),
            Some('\\') => {
                let (decoded, after) = read_escape(characters.as_str(), quote).ok_or_else(|| {
                    invalid("invalid char escape: double the backslash, or write the string in backquotes")
                })?;
                value.push(decoded);
                characters = after.chars();
            }
            Some(next) if next == quote => return Ok((TokenKind::String(value), characters.as_str())),
            Some(next) => value.push(next),
        }
    }
}

/// Decodes the escape sequence after a backslash, and returns it with the remaining text.
fn read_escape(text: &str, quote: char) -> Option<(char, &str)> {
    let mut characters = text.chars();
    let letter = characters.next()?;
    let after = characters.as_str();
    let (radix, (digits, after)) = match letter {
        'x' => (16, after.split_at_checked(2)?),
        'u' if after.starts_with('{') => (16, after.strip_prefix('{')?.split_once('}')?),
        'u' => (16, after.split_at_checked(4)?),
        'U' => (16, after.split_at_checked(8)?),
        '0'..='3' => (8, text.split_at_checked(3)?),
        _ if letter == quote || letter == '\\' => return Some((letter, after)),
        _ => return Some(("\x07\x08\x0c\n\r\t\x0b".chars().nth("abfnrtv".find(letter)?)?, after)),
    };
    let number = u32::from_str_radix(digits, radix).ok().filter(|_| !digits.starts_with('+'))?;
    Some((char::from_u32(number)?, after))
}
