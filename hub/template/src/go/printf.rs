//! Implements `printf`: verbs, flags, widths, precisions and argument indexes, including Go's `%!` error markers.

use super::{
    Error,
    format::{Flags, Printer},
    session::Session,
    text::lossy,
    value::Value,
};

/// The largest width, precision or argument index that Go accepts.
const NUMBER_MAX: usize = 1_000_000;

pub(super) fn printf(format: &[u8], values: &[Value], session: &Session) -> Result<Vec<u8>, Error> {
    let mut printer = Printer::new(session);
    let mut next = 0;
    let mut reordered = false;
    let mut rest = format;
    while let Some(position) = rest.iter().position(|byte| *byte == b'%') {
        let (text, directive) = rest.split_at(position);
        printer.write(text)?;
        let mut directive = Directive { rest: directive.get(1..).unwrap_or_default(), next, fine: true, reordered };
        printer.flags = Flags::default();
        let complete = directive.read(&mut printer, values)?;
        (next, reordered) = (directive.next, directive.reordered);
        rest = directive.rest;
        if !complete {
            printer.write(b"%!(NOVERB)")?;
            break;
        }
    }
    printer.write(rest)?;
    let extra = values.get(next..).unwrap_or_default();
    if !reordered && !extra.is_empty() {
        printer.flags = Flags::default();
        printer.write(b"%!(EXTRA ")?;
        for (index, value) in extra.iter().enumerate() {
            if index > 0 {
                printer.write(b", ")?;
            }
            if !value.is_nil() {
                printer.write(format!("{}=", value.type_name()).as_bytes())?;
            }
            printer.argument(value, 'v')?;
        }
        printer.write(b")")?;
    }
    printer.finish()
}

/// The parser state for one `%` directive.
struct Directive<'f> {
    rest: &'f [u8],
    /// The index of the next argument to use.
    next: usize,
    /// Whether all explicit argument indexes were valid.
    fine: bool,
    reordered: bool,
}

impl Directive<'_> {
    /// Parses the directive and prints its argument. Returns `false` if the format ends before the verb.
    fn read(&mut self, printer: &mut Printer<'_>, values: &[Value]) -> Result<bool, Error> {
        self.flags(&mut printer.flags);
        let mut indexed = self.index(values.len());
        if self.accept(b'*') {
            match self.number_argument(values) {
                Some(width) => {
                    printer.flags.width = usize::try_from(width.unsigned_abs()).ok();
                    if width < 0 {
                        printer.flags.minus = true;
                        printer.flags.zero = false;
                    }
                }
                None => printer.write(b"%!(BADWIDTH)")?,
            }
            indexed = false;
        } else {
            printer.flags.width = self.number();
            self.fine &= !(indexed && printer.flags.width.is_some());
        }
        // A dot at the very end is treated as the verb.
        if self.rest.len() > 1 && self.accept(b'.') {
            self.fine &= !indexed;
            indexed = self.index(values.len());
            if self.accept(b'*') {
                let precision = self.number_argument(values).and_then(|precision| usize::try_from(precision).ok());
                printer.flags.precision = precision;
                if precision.is_none() {
                    printer.write(b"%!(BADPREC)")?;
                }
                indexed = false;
            } else {
                printer.flags.precision = Some(self.number().unwrap_or_default());
            }
        }
        if !indexed {
            self.index(values.len());
        }
        let Some(verb) = self.verb() else { return Ok(false) };
        self.print(printer, values, verb)?;
        Ok(true)
    }

    fn print(&mut self, printer: &mut Printer<'_>, values: &[Value], verb: char) -> Result<(), Error> {
        if verb == '%' {
            return printer.write(b"%");
        }
        if !self.fine {
            return printer.write(format!("%!{verb}(BADINDEX)").as_bytes());
        }
        let Some(value) = values.get(self.next) else {
            return printer.write(format!("%!{verb}(MISSING)").as_bytes());
        };
        self.next += 1;
        let flags = &mut printer.flags;
        if matches!(verb, 'v' | 'w') {
            flags.sharp_value = std::mem::take(&mut flags.sharp);
            flags.plus_value = std::mem::take(&mut flags.plus);
        }
        printer.argument(value, verb)
    }

    fn flags(&mut self, flags: &mut Flags) {
        while let Some((first, rest)) = self.rest.split_first() {
            match first {
                b'#' => flags.sharp = true,
                b'0' => flags.zero = true,
                b'+' => flags.plus = true,
                b'-' => flags.minus = true,
                b' ' => flags.space = true,
                _ => return,
            }
            self.rest = rest;
        }
    }

    fn accept(&mut self, byte: u8) -> bool {
        let rest = self.rest.strip_prefix(&[byte]);
        self.rest = rest.unwrap_or(self.rest);
        rest.is_some()
    }

    /// Parses an explicit argument index such as `[3]`, and returns whether there was one.
    fn index(&mut self, count: usize) -> bool {
        let Some(inside) = self.rest.strip_prefix(b"[") else { return false };
        self.reordered = true;
        let closing = inside.iter().position(|byte| *byte == b']');
        let Some(length) = closing.filter(|_| inside.len() > 1) else {
            self.fine = false;
            self.rest = inside;
            return false;
        };
        let (digits, after) = inside.split_at(length);
        self.rest = after.get(1..).unwrap_or_default();
        let number = parse(digits);
        match number.and_then(|number| number.checked_sub(1)).filter(|index| *index < count) {
            Some(index) => {
                self.next = index;
                true
            }
            None => {
                self.fine = false;
                number.is_some()
            }
        }
    }

    fn number(&mut self) -> Option<usize> {
        let length = self.rest.iter().take_while(|byte| byte.is_ascii_digit()).count();
        let (digits, rest) = self.rest.split_at(length);
        let number = parse(digits);
        // Like Go, abandon the rest of the format if a number is too large.
        self.rest = if number.is_none() && length > 0 { &[] } else { rest };
        number
    }

    /// Consumes the integer argument for a `*` width or precision.
    fn number_argument(&mut self, values: &[Value]) -> Option<i64> {
        let value = values.get(self.next)?;
        self.next += 1;
        match value {
            Value::Int(number, _) if number.unsigned_abs() <= NUMBER_MAX as u64 => Some(*number),
            _ => None,
        }
    }

    fn verb(&mut self) -> Option<char> {
        let length = (1..=4.min(self.rest.len())).find(|length| self.rest.get(..*length).is_some_and(is_character));
        let (verb, rest) = self.rest.split_at_checked(length.unwrap_or(1))?;
        self.rest = rest;
        lossy(verb).chars().next()
    }
}

fn is_character(bytes: &[u8]) -> bool {
    str::from_utf8(bytes).is_ok()
}

fn parse(digits: &[u8]) -> Option<usize> {
    let digits = str::from_utf8(digits).ok().filter(|digits| !digits.starts_with('+'))?;
    digits.parse::<usize>().ok().filter(|number| *number <= NUMBER_MAX)
}
