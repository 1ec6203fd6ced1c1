//! Formats template values like Go's `fmt` package.

use super::{
    Error,
    float::format_float,
    quote::{is_printable, quoted_bytes},
    session::Session,
    text::{Chunk, chunks},
    value::{NESTING_MAX, Value, Width, too_deep},
};

/// Formats `value` as the action `{{ value }}` prints it.
pub(super) fn display(value: &Value, session: &Session) -> Result<Vec<u8>, Error> {
    print(std::slice::from_ref(value), session)
}

/// Implements `print`, which puts a space between two adjacent values if neither is a string.
pub(super) fn print(values: &[Value], session: &Session) -> Result<Vec<u8>, Error> {
    let mut printer = Printer::new(session);
    let mut after_text = true;
    for value in values {
        let text = matches!(value, Value::Text(_));
        if !text && !after_text {
            printer.write(b" ")?;
        }
        printer.argument(value, 'v')?;
        after_text = text;
    }
    printer.finish()
}

/// Implements `println`, which separates all values with spaces and appends a newline.
pub(super) fn print_line(values: &[Value], session: &Session) -> Result<Vec<u8>, Error> {
    let mut printer = Printer::new(session);
    for (index, value) in values.iter().enumerate() {
        if index > 0 {
            printer.write(b" ")?;
        }
        printer.argument(value, 'v')?;
    }
    printer.write(b"\n")?;
    printer.finish()
}

/// The flags, width and precision of a `printf` directive.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Flags {
    pub(super) width: Option<usize>,
    pub(super) precision: Option<usize>,
    pub(super) minus: bool,
    pub(super) plus: bool,
    pub(super) sharp: bool,
    pub(super) space: bool,
    pub(super) zero: bool,
    /// Whether the directive is `%+v`. Like `%#v`, it also applies to nested values.
    pub(super) plus_value: bool,
    pub(super) sharp_value: bool,
}

/// An output buffer that formats values like Go's `fmt` and enforces the session's limits.
pub(super) struct Printer<'s> {
    session: &'s Session,
    output: Vec<u8>,
    pub(super) flags: Flags,
}

impl<'s> Printer<'s> {
    pub(super) fn new(session: &'s Session) -> Self {
        Self { session, output: Vec::new(), flags: Flags::default() }
    }

    pub(super) fn write(&mut self, bytes: &[u8]) -> Result<(), Error> {
        // Check only the length here. `finish` charges the cost once.
        self.session.check_size(self.output.len().saturating_add(bytes.len()))?;
        self.output.extend_from_slice(bytes);
        Ok(())
    }

    pub(super) fn finish(self) -> Result<Vec<u8>, Error> {
        self.session.charge_text(self.output.len())?;
        Ok(self.output)
    }

    fn fill(&mut self, count: usize) -> Result<(), Error> {
        let filler = if self.flags.zero && !self.flags.minus { b'0' } else { b' ' };
        self.session.check_size(self.output.len().saturating_add(count))?;
        self.output.extend(std::iter::repeat_n(filler, count));
        Ok(())
    }

    /// Writes `bytes` padded to the directive's width, which is measured in characters.
    fn pad(&mut self, bytes: &[u8]) -> Result<(), Error> {
        let Some(width) = self.flags.width else { return self.write(bytes) };
        let length: usize = chunks(bytes)
            .map(|chunk| match chunk {
                Chunk::Text(text) => text.chars().count(),
                Chunk::Invalid(_) => 1,
            })
            .sum();
        let missing = width.saturating_sub(length);
        if !self.flags.minus {
            self.fill(missing)?;
        }
        self.write(bytes)?;
        if self.flags.minus { self.fill(missing) } else { Ok(()) }
    }

    /// Writes `bytes` padded with spaces, even if the `0` flag is set, because zeros must not precede a sign or prefix.
    fn pad_with_blanks(&mut self, bytes: &[u8]) -> Result<(), Error> {
        let zero = std::mem::take(&mut self.flags.zero);
        self.pad(bytes)?;
        self.flags.zero = zero;
        Ok(())
    }

    pub(super) fn argument(&mut self, value: &Value, verb: char) -> Result<(), Error> {
        match (value, verb) {
            (Value::Missing | Value::Nil, 'T' | 'v') => self.pad(b"<nil>"),
            (_, 'T') => {
                let name = value.type_name();
                self.text(name.as_bytes())
            }
            (Value::List(_) | Value::Map(_), 'p') => {
                Err("the format verb %p is not supported, because a template must produce the same output on every \
                     rendering"
                    .into())
            }
            _ => self.value(value, verb, 0),
        }
    }

    fn value(&mut self, value: &Value, verb: char, level: usize) -> Result<(), Error> {
        if level > NESTING_MAX {
            return Err(too_deep());
        }
        match value {
            Value::Missing | Value::Nil if level == 0 => self.bad_verb(value, verb),
            Value::Missing | Value::Nil if self.flags.sharp_value => self.write(b"interface {}(nil)"),
            Value::Missing | Value::Nil => self.write(b"<nil>"),
            Value::Bool(truth) if matches!(verb, 't' | 'v') => self.pad(truth.to_string().as_bytes()),
            Value::Bool(_) => self.bad_verb(value, verb),
            Value::Int(number, width) => self.integer(*number, *width, verb),
            Value::Float(number) => self.float(*number, verb),
            Value::Text(text) => self.string(value, text.bytes(), verb),
            Value::List(list) if self.flags.sharp_value && list.is_none() => {
                self.write(format!("{}(nil)", value.type_name()).as_bytes())
            }
            Value::List(list) => {
                let sharp = self.flags.sharp_value;
                if sharp {
                    self.write(value.type_name().as_bytes())?;
                }
                self.write(if sharp { b"{" } else { b"[" })?;
                for (index, item) in list.items().iter().enumerate() {
                    self.separate(index)?;
                    self.value(item, verb, level + 1)?;
                }
                self.write(if sharp { b"}" } else { b"]" })
            }
            Value::Map(map) => {
                let sharp = self.flags.sharp_value;
                if sharp {
                    self.write(value.type_name().as_bytes())?;
                    self.write(b"{")?;
                } else {
                    self.write(b"map[")?;
                }
                for (index, (key, item)) in map.entries().iter().enumerate() {
                    self.separate(index)?;
                    self.string(&Value::Text(key.clone()), key.bytes(), verb)?;
                    self.write(b":")?;
                    self.value(item, verb, level + 1)?;
                }
                self.write(if sharp { b"}" } else { b"]" })
            }
            Value::Object(object) if "sqxX".contains(verb) && object.bytes().is_some() => {
                self.string(value, object.bytes().unwrap_or_default(), verb)
            }
            Value::Object(object) => match object.text() {
                Some(text) if !self.flags.sharp_value && "vsxXq".contains(verb) => {
                    self.string(value, text.as_bytes(), verb)
                }
                _ if object.is_struct() => self.structure(&object.plain(), verb, level),
                _ => self.value(&object.plain(), verb, level + 1),
            },
        }
    }

    fn separate(&mut self, index: usize) -> Result<(), Error> {
        match index {
            0 => Ok(()),
            _ if self.flags.sharp_value => self.write(b", "),
            _ => self.write(b" "),
        }
    }

    /// Writes the fields of a struct. Unlike in Go, they are in name order instead of declaration order.
    fn structure(&mut self, fields: &Value, verb: char, level: usize) -> Result<(), Error> {
        let Value::Map(fields) = fields else { return self.value(fields, verb, level + 1) };
        self.write(b"{")?;
        for (index, (name, field)) in fields.entries().iter().enumerate() {
            self.separate(index)?;
            if self.flags.plus_value || self.flags.sharp_value {
                self.write(name.bytes())?;
                self.write(b":")?;
            }
            self.value(field, verb, level + 1)?;
        }
        self.write(b"}")
    }

    /// Writes Go's marker for a verb that does not fit the value, such as `%!d(string=hi)`.
    fn bad_verb(&mut self, value: &Value, verb: char) -> Result<(), Error> {
        self.write(format!("%!{verb}(").as_bytes())?;
        if value.is_nil() {
            self.write(b"<nil>")?;
        } else {
            self.write(value.type_name().as_bytes())?;
            self.write(b"=")?;
            self.value(value, 'v', 0)?;
        }
        self.write(b")")
    }

    fn integer(&mut self, number: i64, width: Width, verb: char) -> Result<(), Error> {
        let character = || u32::try_from(number).ok().and_then(char::from_u32).unwrap_or(char::REPLACEMENT_CHARACTER);
        match verb {
            'v' if self.flags.sharp_value && width == Width::Uint8 => self.write(format!("{number:#x}").as_bytes()),
            'v' | 'd' => self.digits(number, format!("{}", number.unsigned_abs()), ""),
            'b' => self.digits(number, format!("{:b}", number.unsigned_abs()), "0b"),
            'o' => self.digits(number, format!("{:o}", number.unsigned_abs()), "0"),
            'O' => self.digits(number, format!("{:o}", number.unsigned_abs()), "0o"),
            'x' => self.digits(number, format!("{:x}", number.unsigned_abs()), "0x"),
            'X' => self.digits(number, format!("{:X}", number.unsigned_abs()), "0X"),
            'c' => self.pad(character().encode_utf8(&mut [0; 4]).as_bytes()),
            'q' => {
                let character = character();
                let text = character.encode_utf8(&mut [0; 4]).as_bytes().to_vec();
                self.pad(quoted_bytes(&text, '\'', self.flags.plus).as_bytes())
            }
            'U' => {
                let digits = format!("{number:04X}");
                let zeros = self.flags.precision.unwrap_or_default().saturating_sub(digits.len());
                self.session.check_size(self.output.len().saturating_add(zeros))?;
                let mut text = ["U+", &"0".repeat(zeros), &digits].concat();
                if self.flags.sharp && u32::try_from(number).ok().and_then(char::from_u32).is_some_and(is_printable) {
                    text.push_str(&format!(" '{}'", character()));
                }
                self.pad_with_blanks(text.as_bytes())
            }
            _ => self.bad_verb(&Value::Int(number, width), verb),
        }
    }

    /// Writes an integer's sign, base prefix and digits, with any zero padding between the prefix and the digits.
    fn digits(&mut self, number: i64, mut digits: String, prefix: &str) -> Result<(), Error> {
        let flags = self.flags;
        let sign = match number {
            ..0 => "-",
            _ if flags.plus => "+",
            _ if flags.space => " ",
            _ => "",
        };
        let wanted = match (flags.precision, flags.width) {
            (Some(0), width) if number == 0 => {
                self.flags.zero = false;
                self.fill(width.unwrap_or_default())?;
                self.flags.zero = flags.zero;
                return Ok(());
            }
            (Some(precision), _) => precision,
            (None, Some(width)) if flags.zero && !flags.minus => width - sign.len().min(width),
            _ => 0,
        };
        self.session.check_size(self.output.len().saturating_add(wanted))?;
        if let Some(zeros) = wanted.checked_sub(digits.len()) {
            digits.insert_str(0, &"0".repeat(zeros));
        }
        let prefix = match prefix {
            "0o" => prefix,
            "0" if digits.starts_with('0') => "",
            _ if flags.sharp => prefix,
            _ => "",
        };
        self.pad_with_blanks([sign, prefix, &digits].concat().as_bytes())
    }

    fn float(&mut self, number: f64, verb: char) -> Result<(), Error> {
        let (notation, precision) = match verb {
            'v' => ('g', None),
            'b' | 'g' | 'G' | 'x' | 'X' => (verb, None),
            'f' | 'e' | 'E' => (verb, Some(6)),
            'F' => ('f', Some(6)),
            _ => return self.bad_verb(&Value::Float(number), verb),
        };
        let precision = self.flags.precision.or(precision);
        self.session.check_size(self.output.len().saturating_add(precision.unwrap_or_default()))?;
        let text = format_float(number, notation, precision);
        let (sign, mut text) = match text.as_bytes() {
            [b'-', ..] => ('-', text.get(1..).unwrap_or_default().to_owned()),
            [b'+', ..] => ('+', text.get(1..).unwrap_or_default().to_owned()),
            _ => ('+', text),
        };
        let sign = if sign == '+' && self.flags.space && !self.flags.plus { ' ' } else { sign };
        let shown = self.flags.plus || sign != '+';
        if !number.is_finite() {
            let shown = if number.is_nan() { self.flags.space || self.flags.plus } else { true };
            let sign = if shown { sign.to_string() } else { String::new() };
            // Go always prints the sign of an infinity.
            return self.pad_with_blanks([sign, text].concat().as_bytes());
        }
        if self.flags.sharp && verb != 'b' {
            text = with_point(&text, notation, precision);
        }
        if !shown {
            return self.pad(text.as_bytes());
        }
        let signed = format!("{sign}{text}");
        if self.flags.zero && !self.flags.minus && self.flags.width.is_some_and(|width| width > signed.len()) {
            self.write(sign.to_string().as_bytes())?;
            self.fill(self.flags.width.unwrap_or_default() - signed.len())?;
            return self.write(text.as_bytes());
        }
        self.pad(signed.as_bytes())
    }

    /// Writes a string, truncated to the precision in characters.
    fn text(&mut self, bytes: &[u8]) -> Result<(), Error> {
        let cut = self.cut(bytes);
        self.pad(cut)
    }

    fn cut<'b>(&self, bytes: &'b [u8]) -> &'b [u8] {
        let Some(mut left) = self.flags.precision else { return bytes };
        let mut length = 0;
        for chunk in chunks(bytes) {
            let (characters, size) = match chunk {
                Chunk::Text(text) => {
                    let taken = text.chars().take(left);
                    (text.chars().count(), taken.map(char::len_utf8).sum())
                }
                Chunk::Invalid(_) => (1, left.min(1)),
            };
            length += size;
            left = left.saturating_sub(characters);
        }
        bytes.get(..length).unwrap_or(bytes)
    }

    fn string(&mut self, value: &Value, bytes: &[u8], verb: char) -> Result<(), Error> {
        match verb {
            'q' => self.quoted(bytes),
            'v' if self.flags.sharp_value => self.quoted(bytes),
            'v' | 's' => self.text(bytes),
            'x' | 'X' => self.hexadecimal(bytes, verb == 'X'),
            _ => self.bad_verb(value, verb),
        }
    }

    fn quoted(&mut self, bytes: &[u8]) -> Result<(), Error> {
        let bytes = self.cut(bytes);
        let raw = self.flags.sharp && can_backquote(bytes);
        if raw {
            return self.pad(&[b"`", bytes, b"`"].concat());
        }
        self.pad(quoted_bytes(bytes, '"', self.flags.plus).as_bytes())
    }

    fn hexadecimal(&mut self, bytes: &[u8], upper: bool) -> Result<(), Error> {
        let length = self.flags.precision.map_or(bytes.len(), |precision| precision.min(bytes.len()));
        self.session.check_size(self.output.len().saturating_add(length.saturating_mul(5)))?;
        let prefix = if upper { "0X" } else { "0x" };
        let mut text = String::new();
        for (index, byte) in bytes.iter().take(length).enumerate() {
            if index > 0 && self.flags.space {
                text.push(' ');
            }
            if self.flags.sharp && (index == 0 || self.flags.space) {
                text.push_str(prefix);
            }
            text.push_str(&if upper { format!("{byte:02X}") } else { format!("{byte:02x}") });
        }
        self.pad(text.as_bytes())
    }
}

/// Applies the `#` flag to a formatted float: always include a decimal point, and keep trailing zeros up to the
/// precision.
fn with_point(text: &str, notation: char, precision: Option<usize>) -> String {
    let mark = if matches!(notation, 'x' | 'X') { ['p', 'P'] } else { ['e', 'E'] };
    let (number, tail) = text.split_at(text.find(mark).unwrap_or(text.len()));
    let mut missing = if matches!(notation, 'g' | 'G' | 'x') { precision.unwrap_or(6) } else { 0 };
    let significant = number.chars().filter(|next| *next != '.').skip_while(|next| *next == '0').count();
    missing = missing.saturating_sub(significant.max(usize::from(number == "0")));
    let point = if number.contains('.') { "" } else { "." };
    [number, point, &"0".repeat(missing), tail].concat()
}

/// Returns whether the string can be written unchanged as a Go raw string literal.
fn can_backquote(bytes: &[u8]) -> bool {
    let fine = |next: char| next != '`' && next != '\u{feff}' && next != '\u{7f}' && (next >= ' ' || next == '\t');
    str::from_utf8(bytes).is_ok_and(|text| text.chars().all(fine))
}
