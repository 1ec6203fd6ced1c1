//! The template lexer, equivalent to that of Go's `text/template/parse`.
//!
//! The parser requests one token at a time, and the lexer alone tracks whether it is inside `{{ }}`. Error messages use
//! byte offsets from the start of the text and 1-based line numbers.

use super::{
    quote::{char_name, is_alphanumeric, quoted},
    tree::Span,
};

const OPEN: &str = "{{";
const CLOSE: &str = "}}";

/// The kind of a template token.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Kind {
    Error,
    Bool,
    /// Any other printable ASCII character, such as a comma.
    Character,
    CharacterConstant,
    Complex,
    Assign,
    Declare,
    End,
    Field,
    Identifier,
    LeftDelimiter,
    LeftParenthesis,
    Number,
    Pipe,
    RawText,
    RightDelimiter,
    RightParenthesis,
    Space,
    QuotedText,
    Text,
    Variable,
    Keyword(Keyword),
}

/// The reserved words of the template language.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Keyword {
    Block,
    Break,
    Continue,
    Dot,
    Define,
    Else,
    End,
    If,
    Nil,
    Range,
    Template,
    With,
}

impl Keyword {
    fn of(word: &str) -> Option<Self> {
        Some(match word {
            "." => Self::Dot,
            "block" => Self::Block,
            "break" => Self::Break,
            "continue" => Self::Continue,
            "define" => Self::Define,
            "else" => Self::Else,
            "end" => Self::End,
            "if" => Self::If,
            "nil" => Self::Nil,
            "range" => Self::Range,
            "template" => Self::Template,
            "with" => Self::With,
            _ => return None,
        })
    }
}

/// A token's kind and position in the source. The message of an error token is in [`Lexer::error`].
#[derive(Clone, Copy, Debug)]
pub(super) struct Token {
    pub(super) kind: Kind,
    pub(super) span: Span,
}

/// A lexer for Go template source.
#[derive(Debug)]
pub(super) struct Lexer<'s> {
    input: &'s str,
    /// The byte offset at which the current token starts.
    start: usize,
    /// The byte offset up to which the current token has been read.
    position: usize,
    inside_action: bool,
    parentheses: usize,
    /// The error message for a [`Kind::Error`] token.
    pub(super) error: String,
    /// The byte offset of the error token, if any. Line numbers are not counted past it.
    failed: Option<usize>,
}

impl<'s> Lexer<'s> {
    pub(super) fn new(input: &'s str) -> Self {
        Self { input, start: 0, position: 0, inside_action: false, parentheses: 0, error: String::new(), failed: None }
    }

    pub(super) fn token(&mut self) -> Token {
        if self.inside_action { self.in_action() } else { self.in_text() }
    }

    pub(super) fn text(&self, token: Token) -> &'s str {
        self.input.get(token.span.start()..token.span.end()).unwrap_or_default()
    }

    /// Returns the line on which `token` starts. It is computed on demand because only error messages need it.
    pub(super) fn line(&self, token: Token) -> usize {
        let start = token.span.start().min(self.failed.unwrap_or(usize::MAX));
        let before = self.input.as_bytes().get(..start).unwrap_or_default();
        before.iter().filter(|byte| **byte == b'\n').count() + 1
    }

    /// Formats `token` as Go does in error messages.
    pub(super) fn describe(&self, token: Token) -> String {
        let text = self.text(token);
        match token.kind {
            Kind::End => "EOF".to_owned(),
            Kind::Keyword(_) => format!("<{text}>"),
            _ if text.len() > 10 => format!("{}...", quoted(&text.chars().take(10).collect::<String>())),
            _ => quoted(text),
        }
    }

    fn rest(&self) -> &'s str {
        self.input.get(self.position..).unwrap_or_default()
    }

    #[inline]
    fn next(&mut self) -> Option<char> {
        let next = self.peek()?;
        self.position += next.len_utf8();
        Some(next)
    }

    fn peek(&self) -> Option<char> {
        match self.bytes().first() {
            Some(byte) if byte.is_ascii() => Some(char::from(*byte)),
            _ => self.rest().chars().next(),
        }
    }

    /// Returns the unread input.
    fn bytes(&self) -> &'s [u8] {
        self.input.as_bytes().get(self.position..).unwrap_or_default()
    }

    fn emit(&mut self, kind: Kind) -> Token {
        let token = Token { kind, span: Span::new(self.start, self.position) };
        self.ignore();
        token
    }

    /// Discards the input read since the last token.
    fn ignore(&mut self) {
        self.start = self.position;
    }

    fn fail(&mut self, message: impl Into<String>) -> Token {
        self.error = message.into();
        self.failed = Some(self.start);
        let token = Token { kind: Kind::Error, span: Span::new(self.start, self.start) };
        // Skip the rest of the input, so that no token follows the error.
        self.position = self.input.len();
        self.start = self.position;
        self.inside_action = false;
        token
    }

    fn in_text(&mut self) -> Token {
        loop {
            let rest = self.rest();
            let Some(length) = find_open(rest) else {
                self.position = self.input.len();
                return self.emit(if rest.is_empty() { Kind::End } else { Kind::Text });
            };
            let (text, action) = rest.split_at(length);
            let trimmed = has_left_trim_marker(action.get(OPEN.len()..).unwrap_or_default());
            let last = || text.bytes().rposition(|byte| !is_blank(byte));
            let kept = if trimmed { last().map_or(0, |last| last + 1) } else { length };
            if kept > 0 {
                self.position += kept;
                let token = self.emit(Kind::Text);
                self.position += length - kept;
                self.ignore();
                return token;
            }
            self.position += length;
            self.ignore();
            if let Some(token) = self.left_delimiter() {
                return token;
            }
        }
    }

    /// Lexes an opening `{{`. Returns `None` if it starts a comment, which is skipped.
    fn left_delimiter(&mut self) -> Option<Token> {
        let after = self.rest().get(OPEN.len()..).unwrap_or_default();
        let marker = if has_left_trim_marker(after) { 2 } else { 0 };
        if after.get(marker..).is_some_and(|rest| rest.starts_with("/*")) {
            self.position += OPEN.len() + marker;
            self.ignore();
            return self.comment();
        }
        self.position += OPEN.len();
        let token = self.emit(Kind::LeftDelimiter);
        self.position += marker;
        self.ignore();
        self.inside_action = true;
        self.parentheses = 0;
        Some(token)
    }

    fn comment(&mut self) -> Option<Token> {
        self.position += 2;
        let Some(length) = self.rest().find("*/") else { return Some(self.fail("unclosed comment")) };
        self.position += length + 2;
        let Some(trimmed) = right_delimiter(self.bytes()) else {
            return Some(self.fail("comment ends before closing delimiter"));
        };
        self.position += if trimmed { 2 + CLOSE.len() } else { CLOSE.len() };
        self.ignore();
        if trimmed {
            self.skip_blanks();
        }
        None
    }

    fn skip_blanks(&mut self) {
        self.skip_bytes(is_blank);
        self.ignore();
    }

    fn close_action(&mut self, trimmed: bool) -> Token {
        if trimmed {
            self.position += 2;
            self.ignore();
        }
        self.position += CLOSE.len();
        let token = self.emit(Kind::RightDelimiter);
        if trimmed {
            self.skip_blanks();
        }
        self.inside_action = false;
        token
    }

    fn in_action(&mut self) -> Token {
        if let Some(trimmed) = right_delimiter(self.bytes()) {
            return if self.parentheses == 0 { self.close_action(trimmed) } else { self.fail("unclosed left paren") };
        }
        let Some(next) = self.next() else { return self.fail("unclosed action") };
        match next {
            ' ' | '\t' | '\r' | '\n' => self.space(),
            '=' => self.emit(Kind::Assign),
            ':' if self.next() == Some('=') => self.emit(Kind::Declare),
            ':' => self.fail("expected :="),
            '|' => self.emit(Kind::Pipe),
            '"' => self.quoted('"', Kind::QuotedText, "unterminated quoted string"),
            '\'' => self.quoted('\'', Kind::CharacterConstant, "unterminated character constant"),
            '`' => {
                let Some(length) = self.rest().find('`') else { return self.fail("unterminated raw quoted string") };
                self.position += length + 1;
                self.emit(Kind::RawText)
            }
            '$' => self.name(Kind::Variable),
            '.' if !self.peek().is_some_and(|next| next.is_ascii_digit()) && !self.rest().is_empty() => {
                self.name(Kind::Field)
            }
            '.' | '+' | '-' | '0'..='9' => {
                self.position = self.start;
                self.number()
            }
            '(' => {
                self.parentheses += 1;
                self.emit(Kind::LeftParenthesis)
            }
            ')' if self.parentheses == 0 => self.fail("unexpected right paren"),
            ')' => {
                self.parentheses -= 1;
                self.emit(Kind::RightParenthesis)
            }
            next if is_alphanumeric(next) => self.word(),
            ' '..='~' => self.emit(Kind::Character),
            next => self.fail(format!("unrecognized character in action: {}", char_name(next))),
        }
    }

    fn space(&mut self) -> Token {
        self.skip_bytes(is_blank);
        // The last space may belong to a trim marker: ` -}}`.
        let last = self.position - 1;
        if self.input.as_bytes().get(last..).is_some_and(|rest| right_delimiter(rest) == Some(true)) {
            self.position = last;
            if self.position == self.start {
                return self.close_action(true);
            }
        }
        self.emit(Kind::Space)
    }

    fn word(&mut self) -> Token {
        self.skip_alphanumeric();
        if !self.at_terminator() {
            return self.bad_character();
        }
        let word = self.input.get(self.start..self.position).unwrap_or_default();
        match Keyword::of(word) {
            Some(keyword) => self.emit(Kind::Keyword(keyword)),
            None if matches!(word, "true" | "false") => self.emit(Kind::Bool),
            None => self.emit(Kind::Identifier),
        }
    }

    /// Lexes the rest of a field or variable name after its leading `.` or `$`.
    fn name(&mut self, kind: Kind) -> Token {
        if self.at_terminator() {
            return self.emit(if kind == Kind::Field { Kind::Keyword(Keyword::Dot) } else { kind });
        }
        self.skip_alphanumeric();
        if self.at_terminator() { self.emit(kind) } else { self.bad_character() }
    }

    fn skip_alphanumeric(&mut self) {
        self.skip_bytes(is_name);
        if self.bytes().first().is_some_and(|byte| !byte.is_ascii()) {
            while self.peek().is_some_and(is_alphanumeric) {
                self.next();
            }
        }
    }

    /// Advances past all bytes that satisfy `is_skipped`.
    fn skip_bytes(&mut self, is_skipped: impl Fn(u8) -> bool) {
        let rest = self.bytes();
        self.position += rest.iter().position(|byte| !is_skipped(*byte)).unwrap_or(rest.len());
    }

    fn bad_character(&mut self) -> Token {
        let name = char_name(self.peek().unwrap_or_default());
        self.fail(format!("bad character {name}"))
    }

    /// Returns whether the next character may follow an identifier.
    fn at_terminator(&self) -> bool {
        match self.bytes() {
            [] | [b' ' | b'\t' | b'\r' | b'\n' | b'.' | b',' | b'|' | b':' | b')' | b'(', ..] => true,
            rest => rest.starts_with(CLOSE.as_bytes()),
        }
    }

    fn quoted(&mut self, quote: char, kind: Kind, unterminated: &str) -> Token {
        loop {
            self.skip_bytes(|byte| byte.is_ascii() && !matches!(byte, b'"' | b'\'' | b'\\' | b'\n'));
            let next = match self.next() {
                Some('\\') => self.next().filter(|escaped| *escaped != '\n').map(|_| '\\'),
                next => next.filter(|next| *next != '\n'),
            };
            match next {
                None => return self.fail(unterminated),
                Some(next) if next == quote => return self.emit(kind),
                Some(_) => {}
            }
        }
    }

    fn number(&mut self) -> Token {
        let mut fine = self.scan_number();
        let mut kind = Kind::Number;
        if fine && matches!(self.peek(), Some('+' | '-')) {
            kind = Kind::Complex;
            fine = self.scan_number() && self.input.get(..self.position).is_some_and(|read| read.ends_with('i'));
        }
        if fine {
            return self.emit(kind);
        }
        let text = self.input.get(self.start..self.position).unwrap_or_default();
        self.fail(format!("bad number syntax: {}", quoted(text)))
    }

    fn scan_number(&mut self) -> bool {
        self.accept("+-");
        let mut digits = "0123456789_";
        if self.accept("0") {
            if self.accept("xX") {
                digits = "0123456789abcdefABCDEF_";
            } else if self.accept("oO") {
                digits = "01234567_";
            } else if self.accept("bB") {
                digits = "01_";
            }
        }
        self.accept_run(digits);
        if self.accept(".") {
            self.accept_run(digits);
        }
        let exponent = match digits.len() {
            11 => "eE",
            23 => "pP",
            _ => "",
        };
        if self.accept(exponent) {
            self.accept("+-");
            self.accept_run("0123456789_");
        }
        self.accept("i");
        if self.peek().is_some_and(is_alphanumeric) {
            self.next();
            return false;
        }
        true
    }

    fn accept(&mut self, valid: &str) -> bool {
        let accepted = self.peek().is_some_and(|next| valid.contains(next));
        if accepted {
            self.next();
        }
        accepted
    }

    fn accept_run(&mut self, valid: &str) {
        while self.accept(valid) {}
    }
}

/// Returns the byte offset of the first `{{` in `text`.
fn find_open(text: &str) -> Option<usize> {
    let bytes = text.as_bytes();
    let mut from = 0;
    loop {
        from += bytes.get(from..)?.iter().position(|byte| *byte == b'{')?;
        if bytes.get(from + 1) == Some(&b'{') {
            return Some(from);
        }
        from += 1;
    }
}

/// A bit set of the ASCII letters, digits and underscore. It speeds up lexing names, which make up most of the input.
const NAME: [u64; 4] = [0x03ff_0000_0000_0000, 0x07ff_fffe_87ff_fffe, 0, 0];

fn is_name(byte: u8) -> bool {
    NAME.get(usize::from(byte >> 6)).is_some_and(|bits| bits >> (byte & 63) & 1 == 1)
}

fn is_blank(byte: u8) -> bool {
    matches!(byte, b' ' | b'\t' | b'\r' | b'\n')
}

fn has_left_trim_marker(text: &str) -> bool {
    matches!(text.as_bytes(), [b'-', next, ..] if is_blank(*next))
}

/// Returns `Some(has_trim_marker)` if `rest` starts with a closing `}}` or ` -}}`.
fn right_delimiter(rest: &[u8]) -> Option<bool> {
    match rest {
        [b'}', b'}', ..] => Some(false),
        [first, b'-', b'}', b'}', ..] if is_blank(*first) => Some(true),
        _ => None,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn names_are_made_of_ascii_letters_digits_and_underscores() {
        assert!((0..=u8::MAX).all(|byte| is_name(byte) == (byte.is_ascii_alphanumeric() || byte == b'_')));
    }
}
