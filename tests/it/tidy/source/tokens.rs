//! A minimal Rust tokenizer for finding paths, which skips comments and string and character literals.

use std::{iter::Peekable, str::Chars};

/// A word, `::` or one punctuation character, with its line number.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Token {
    pub(crate) line: usize,
    pub(crate) text: String,
}

/// Splits Rust source into tokens, without comments and string or character literals.
pub(crate) fn tokens(text: &str) -> Vec<Token> {
    let mut tokens = Vec::new();
    let mut input = Input { rest: text.chars().peekable(), line: 1 };
    while let Some(first) = input.next() {
        let line = input.line;
        let token = match first {
            '/' if input.rest.peek() == Some(&'/') => {
                input.skip_line();
                continue;
            }
            '/' if input.rest.peek() == Some(&'*') => {
                input.skip_comment();
                continue;
            }
            '"' => {
                input.skip_string();
                continue;
            }
            '\'' => {
                input.skip_quote();
                continue;
            }
            ':' if input.rest.next_if_eq(&':').is_some() => "::".to_owned(),
            _ if first.is_alphanumeric() || first == '_' => {
                let word = input.word(first);
                if input.skip_prefixed_literal(&word) {
                    continue;
                }
                word
            }
            _ if first.is_whitespace() => continue,
            _ => first.to_string(),
        };
        tokens.push(Token { line, text: token });
    }
    tokens
}

/// The remaining characters and the current line number.
struct Input<'a> {
    rest: Peekable<Chars<'a>>,
    line: usize,
}

impl Input<'_> {
    fn next(&mut self) -> Option<char> {
        let next = self.rest.next();
        // Tokens never start with a newline, so counting it here gives them the correct line.
        if next == Some('\n') {
            self.line += 1;
        }
        next
    }

    fn word(&mut self, first: char) -> String {
        let mut word = String::from(first);
        while let Some(next) = self.rest.next_if(|next| next.is_alphanumeric() || *next == '_') {
            word.push(next);
        }
        word
    }

    fn skip_line(&mut self) {
        while self.next().is_some_and(|next| next != '\n') {}
    }

    fn skip_comment(&mut self) {
        let mut depth = 1;
        self.next();
        while depth > 0 {
            match self.next() {
                Some('/') if self.rest.next_if_eq(&'*').is_some() => depth += 1,
                Some('*') if self.rest.next_if_eq(&'/').is_some() => depth -= 1,
                Some(_) => {}
                None => return,
            }
        }
    }

    /// Skips the rest of a string literal, after its opening quote.
    fn skip_string(&mut self) {
        while let Some(next) = self.next() {
            match next {
                '\\' => drop(self.next()),
                '"' => return,
                _ => {}
            }
        }
    }

    /// Skips the rest of a character literal, after its apostrophe. A lifetime is left to be read as a word.
    fn skip_quote(&mut self) {
        let mut ahead = self.rest.clone();
        match ahead.next() {
            Some('\\') => {
                self.next();
                self.next();
                while self.next().is_some_and(|next| next != '\'') {}
            }
            Some(_) if ahead.next() == Some('\'') => {
                self.next();
                self.next();
            }
            _ => {}
        }
    }

    /// Skips the literal that follows a prefix such as `r`, `b` or `br`, and returns whether there was one. Also drops
    /// the `r#` of a raw identifier.
    fn skip_prefixed_literal(&mut self, prefix: &str) -> bool {
        let raw = matches!(prefix, "r" | "br" | "cr");
        if !raw && !matches!(prefix, "b" | "c") {
            return false;
        }
        match self.rest.peek() {
            Some('"') if !raw => {
                self.next();
                self.skip_string();
                true
            }
            Some('\'') if prefix == "b" => {
                self.next();
                self.skip_quote();
                true
            }
            Some('"' | '#') if raw => {
                self.skip_raw();
                true
            }
            _ => false,
        }
    }

    /// Skips a raw string literal with any number of `#`, after its prefix.
    fn skip_raw(&mut self) {
        let mut marks = 0;
        while self.rest.next_if_eq(&'#').is_some() {
            marks += 1;
        }
        if self.rest.next_if_eq(&'"').is_none() {
            return;
        }
        while let Some(next) = self.next() {
            let closes = next == '"' && self.rest.clone().take(marks).filter(|mark| *mark == '#').count() == marks;
            if closes {
                return; // The trailing `#` become tokens, which the parser ignores.
            }
        }
    }
}
