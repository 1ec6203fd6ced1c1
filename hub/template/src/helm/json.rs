//! Helm's `fromJson` and `fromJsonArray`, with the error messages of Go's JSON scanner.

use crate::{
    go::{Arguments, Call, Error, Value, lossy},
    sprig::from_json_text,
};

/// Parses JSON that must have the same type as `empty`. For `null`, returns `empty`.
pub(super) fn read(call: &Call<'_>, arguments: Arguments<'_>, empty: Value) -> Result<Value, Error> {
    let text = arguments.bytes(0);
    let value = match from_json_text(call, text) {
        Err(Error::Template(_)) => return Err(syntax_error(text).into()),
        other => other?,
    };
    match value {
        Value::Nil => Ok(empty),
        value if value.kind_name() == empty.kind_name() => Ok(value),
        value => Err(super::mismatch(&value, &empty)),
    }
}

/// Returns Go's error message for the first invalid character in malformed JSON.
fn syntax_error(text: &[u8]) -> String {
    let mut scanner = Scanner { text, place: 0 };
    let found = scanner.value().and_then(|()| match scanner.next_token() {
        None => Ok(()),
        Some(_) => Err(scanner.unexpected("after top-level value")),
    });
    found.err().unwrap_or_else(|| "invalid JSON".to_owned())
}

struct Scanner<'t> {
    text: &'t [u8],
    place: usize,
}

impl Scanner<'_> {
    fn peek(&self) -> Option<u8> {
        self.text.get(self.place).copied()
    }

    /// Skips whitespace and returns the next byte without consuming it.
    fn next_token(&mut self) -> Option<u8> {
        while self.peek().is_some_and(|byte| matches!(byte, b' ' | b'\t' | b'\r' | b'\n')) {
            self.place += 1;
        }
        self.peek()
    }

    fn unexpected(&self, context: &str) -> String {
        let Some(byte) = self.peek() else { return "unexpected end of JSON input".to_owned() };
        let shown = match byte {
            b'\'' => r"'\''".to_owned(),
            b'"' => "'\"'".to_owned(),
            b'\n' => r"'\n'".to_owned(),
            b'\t' => r"'\t'".to_owned(),
            b'\r' => r"'\r'".to_owned(),
            b' '..=b'~' => format!("'{}'", char::from(byte)),
            0x80.. => format!("'{}'", lossy(&[byte])),
            _ => format!(r"'\x{byte:02x}'"),
        };
        format!("invalid character {shown} {context}")
    }

    /// Scans one JSON value. The recursion is bounded because deeper nesting was rejected earlier.
    fn value(&mut self) -> Result<(), String> {
        match self.next_token() {
            Some(b'{') => self.entries(b'}'),
            Some(b'[') => self.entries(b']'),
            Some(b'"') => self.string(),
            Some(b'-' | b'0'..=b'9') => self.number(),
            Some(b't') => self.word("true"),
            Some(b'f') => self.word("false"),
            Some(b'n') => self.word("null"),
            _ => Err(self.unexpected("looking for beginning of value")),
        }
    }

    fn entries(&mut self, end: u8) -> Result<(), String> {
        self.place += 1;
        if self.next_token() == Some(end) {
            self.place += 1;
            return Ok(());
        }
        loop {
            if end == b'}' {
                if self.next_token() != Some(b'"') {
                    return Err(self.unexpected("looking for beginning of object key string"));
                }
                self.string()?;
                if self.next_token() != Some(b':') {
                    return Err(self.unexpected("after object key"));
                }
                self.place += 1;
            }
            self.value()?;
            match self.next_token() {
                Some(b',') => self.place += 1,
                Some(byte) if byte == end => {
                    self.place += 1;
                    return Ok(());
                }
                _ if end == b'}' => return Err(self.unexpected("after object key:value pair")),
                _ => return Err(self.unexpected("after array element")),
            }
        }
    }

    fn string(&mut self) -> Result<(), String> {
        self.place += 1;
        loop {
            match self.peek() {
                Some(b'"') => {
                    self.place += 1;
                    return Ok(());
                }
                Some(b'\\') => {
                    self.place += 1;
                    if !self.peek().is_some_and(|byte| br#""\/bfnrtu"#.contains(&byte)) {
                        return Err(self.unexpected("in string escape code"));
                    }
                }
                Some(0x20..) => {}
                _ => return Err(self.unexpected("in string literal")),
            }
            self.place += 1;
        }
    }

    fn word(&mut self, word: &str) -> Result<(), String> {
        for expected in word.bytes() {
            if self.peek() != Some(expected) {
                let context = format!("in literal {word} (expecting '{}')", char::from(expected));
                return Err(self.unexpected(&context));
            }
            self.place += 1;
        }
        Ok(())
    }

    fn digits(&mut self, context: &str) -> Result<(), String> {
        if !self.peek().is_some_and(|byte| byte.is_ascii_digit()) {
            return Err(self.unexpected(context));
        }
        while self.peek().is_some_and(|byte| byte.is_ascii_digit()) {
            self.place += 1;
        }
        Ok(())
    }

    fn number(&mut self) -> Result<(), String> {
        if self.peek() == Some(b'-') {
            self.place += 1;
        }
        if self.peek() == Some(b'0') {
            self.place += 1
        } else {
            self.digits("in numeric literal")?
        }
        if self.peek() == Some(b'.') {
            self.place += 1;
            self.digits("after decimal point in numeric literal")?;
        }
        if matches!(self.peek(), Some(b'e' | b'E')) {
            self.place += 1;
            if matches!(self.peek(), Some(b'+' | b'-')) {
                self.place += 1;
            }
            self.digits("in exponent of numeric literal")?;
        }
        Ok(())
    }
}
