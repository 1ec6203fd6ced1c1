//! Translates Go regular expressions to the syntax of the `regex` crate.
//!
//! Both derive from RE2 but differ in details. In Go, `\d`, `\w` and `\s` match only ASCII, `[[a]` is a class of two
//! characters, `[\w-.]` is valid, and the error messages are different.

use regex::{Regex, RegexBuilder};

/// The maximum size of a compiled regular expression, in bytes.
const SIZE_MAX: usize = 1 << 20;

/// Go's maximum repetition count.
const REPEAT_MAX: u32 = 1_000;

/// The maximum nesting depth of groups.
const GROUPS_MAX: usize = 100;

/// Compiles a Go regular expression. If `is_ascii` is set, negated classes are restricted to ASCII, which compiles many
/// times faster.
///
/// # Errors
/// Returns Go's error message, without the `regexp: Compile(...)` prefix.
pub fn compile(pattern: &str, is_ascii: bool) -> Result<Regex, String> {
    RegexBuilder::new(&translate(pattern, is_ascii)?)
        .size_limit(SIZE_MAX)
        .build()
        .map_err(|_| format!("error parsing regexp: expression too large: `{pattern}`"))
}

/// Checks the syntax of a Go regular expression, which is much cheaper than compiling it.
///
/// # Errors
/// Returns Go's error message.
pub fn check(pattern: &str) -> Result<(), String> {
    translate(pattern, false).map(drop)
}

fn translate(pattern: &str, is_ascii: bool) -> Result<String, String> {
    let mut translation = Translation { pattern, rest: pattern, output: String::new(), groups: 0, is_ascii };
    translation.run().map_err(|(what, text)| format!("error parsing regexp: {what}: `{text}`"))?;
    Ok(translation.output)
}

/// A syntax error's description and the part of the pattern that caused it.
type PatternError<'p> = (&'static str, &'p str);

struct Translation<'p> {
    pattern: &'p str,
    rest: &'p str,
    output: String,
    /// The number of unclosed groups.
    groups: usize,
    is_ascii: bool,
}

impl<'p> Translation<'p> {
    fn run(&mut self) -> Result<(), PatternError<'p>> {
        // Track whether the previous item can be repeated, and where the previous repetition operator started.
        let mut repeatable = false;
        let mut repeated: Option<&'p str> = None;
        while let Some(next) = self.rest.chars().next() {
            let start = self.rest;
            if let Some(operator) = self.repetition()? {
                if !repeatable {
                    return Err(("missing argument to repetition operator", operator));
                }
                if let Some(before) = repeated {
                    return Err(("invalid nested repetition operator", self.since(before)));
                }
                repeated = Some(start);
                continue;
            }
            repeated = None;
            repeatable = true;
            match next {
                '(' => {
                    self.group()?;
                    repeatable = false;
                }
                ')' => {
                    self.groups = self.groups.checked_sub(1).ok_or(("unexpected )", self.pattern))?;
                    self.copy(1);
                }
                '|' => {
                    self.copy(1);
                    repeatable = false;
                }
                '[' => self.class()?,
                '\\' => self.escape()?,
                '.' | '^' | '$' => self.copy(1),
                next => self.literal(next),
            }
        }
        if self.groups == 0 { Ok(()) } else { Err(("missing closing )", self.pattern)) }
    }

    /// Returns the part of the pattern consumed since `start`.
    fn since(&self, start: &'p str) -> &'p str {
        start.get(..start.len() - self.rest.len()).unwrap_or_default()
    }

    fn skip(&mut self, bytes: usize) -> &'p str {
        let (skipped, rest) = self.rest.split_at_checked(bytes).unwrap_or((self.rest, ""));
        self.rest = rest;
        skipped
    }

    fn copy(&mut self, bytes: usize) {
        let text = self.skip(bytes);
        self.output.push_str(text);
    }

    fn literal(&mut self, next: char) {
        self.skip(next.len_utf8());
        self.output.push_str(&regex::escape(next.encode_utf8(&mut [0; 4])));
    }

    /// Translates a repetition operator (`*`, `+`, `?` or `{1,2}`, optionally followed by `?`) and returns it. Any
    /// other brace is a literal.
    fn repetition(&mut self) -> Result<Option<&'p str>, PatternError<'p>> {
        let operator = if self.rest.starts_with(['*', '+', '?']) {
            self.skip(1)
        } else if let Some((length, low, high)) = counts(self.rest) {
            let operator = self.skip(length);
            if low > REPEAT_MAX || high.is_some_and(|high| high > REPEAT_MAX || high < low) {
                return Err(("invalid repeat count", operator));
            }
            operator
        } else {
            return Ok(None);
        };
        self.output.push_str(operator);
        if self.rest.starts_with('?') {
            self.copy(1);
        }
        Ok(Some(operator))
    }

    fn group(&mut self) -> Result<(), PatternError<'p>> {
        let start = self.rest;
        self.groups += 1;
        if self.groups > GROUPS_MAX {
            return Err(("expression nests too deeply", self.pattern));
        }
        if !start.starts_with("(?") {
            self.copy(1);
            return Ok(());
        }
        if start.starts_with("(?P<") || start.starts_with("(?<") {
            let length = start.find('>').ok_or(("invalid named capture", start))? + 1;
            let capture = self.skip(length);
            let name = capture.trim_start_matches(['(', '?', 'P']).trim_start_matches('<').trim_end_matches('>');
            if name.is_empty() || !name.chars().all(|next| next.is_ascii_alphanumeric() || next == '_') {
                return Err(("invalid named capture", capture));
            }
            self.output.push_str(&format!("(?P<{name}>"));
            return Ok(());
        }
        let flags = start.get(2..).unwrap_or_default();
        let length = flags.find(|next| !"imsU-".contains(next)).unwrap_or(flags.len());
        match flags.get(length..).and_then(|rest| rest.chars().next()) {
            Some(':') => self.copy(length + 3),
            Some(')') if length > 0 && !flags.starts_with("-)") => {
                self.groups -= 1;
                self.copy(length + 3);
            }
            Some(other) => {
                let wrong = start.get(..2 + length + other.len_utf8()).unwrap_or(start);
                return Err(("invalid or unsupported Perl syntax", wrong));
            }
            None => return Err(("missing closing )", self.pattern)),
        }
        Ok(())
    }

    fn escape(&mut self) -> Result<(), PatternError<'p>> {
        let start = self.rest;
        let Some(letter) = start.chars().nth(1) else { return Err(("trailing backslash at end of expression", "")) };
        if let Some(class) = perl_class(letter) {
            self.skip(2);
            self.nested_class(class);
            return Ok(());
        }
        match letter {
            'A' | 'z' | 'B' => self.copy(2),
            'b' => {
                self.skip(2);
                self.output.push_str(r"(?-u:\b)");
            }
            'p' | 'P' => {
                let class = self.unicode_class()?;
                self.output.push_str(&class);
            }
            'Q' => {
                self.skip(2);
                let length = self.rest.find(r"\E").unwrap_or(self.rest.len());
                let text = self.skip(length);
                self.output.push_str(&regex::escape(text));
                self.skip(2);
            }
            _ => {
                let next = self.escaped_character()?;
                self.output.push_str(&regex::escape(next.encode_utf8(&mut [0; 4])));
            }
        }
        Ok(())
    }

    /// Consumes a Unicode class such as `\pL`, `\p{Greek}` or `\P{^Greek}`, which needs no translation.
    fn unicode_class(&mut self) -> Result<String, PatternError<'p>> {
        let start = self.rest;
        let name = start.get(2..).unwrap_or_default();
        let length = match name.chars().next() {
            Some('{') => name.find('}').map(|end| end + 1),
            Some(letter) => Some(letter.len_utf8()),
            None => None,
        };
        let class = self.skip(2 + length.ok_or(("invalid character class range", start))?);
        if Regex::new(class).is_err() {
            return Err(("invalid character class range", class));
        }
        Ok(class.to_owned())
    }

    /// Consumes an escape sequence that represents one character, inside or outside a class.
    fn escaped_character(&mut self) -> Result<char, PatternError<'p>> {
        let start = self.rest;
        self.skip(1);
        let Some(letter) = self.rest.chars().next() else {
            return Err(("trailing backslash at end of expression", ""));
        };
        self.skip(letter.len_utf8());
        let wrong = ("invalid escape sequence", self.since(start));
        let octal = |text: &str| text.find(|next| !matches!(next, '0'..='7')).unwrap_or(text.len()).min(2);
        Ok(match letter {
            'a' => '\u{7}',
            'f' => '\u{c}',
            'n' => '\n',
            'r' => '\r',
            't' => '\t',
            'v' => '\u{b}',
            'x' => {
                let braces = self.rest.strip_prefix('{').and_then(|inside| inside.split_once('}'));
                let digits = match braces {
                    Some((digits, _)) => {
                        self.skip(digits.len() + 2);
                        digits
                    }
                    None => self.skip(2),
                };
                let wrong = ("invalid escape sequence", self.since(start));
                let valid = !digits.is_empty() && digits.bytes().all(|digit| digit.is_ascii_hexdigit());
                let number = if valid { u32::from_str_radix(digits, 16).ok() } else { None };
                number.and_then(char::from_u32).ok_or(wrong)?
            }
            '0'..='7' if letter == '0' || octal(self.rest) > 0 => {
                let further = self.skip(octal(self.rest));
                let number = u32::from_str_radix(&format!("{letter}{further}"), 8).ok();
                number.and_then(char::from_u32).ok_or(wrong)?
            }
            letter if letter.is_ascii() && !letter.is_ascii_alphanumeric() => letter,
            _ => return Err(wrong),
        })
    }

    fn class(&mut self) -> Result<(), PatternError<'p>> {
        let start = self.rest;
        let is_cut = self.is_ascii && start.starts_with("[^");
        self.output.push_str(if is_cut { "[" } else { "" });
        self.copy(1);
        if self.rest.starts_with('^') {
            self.copy(1);
        }
        let mut first = true;
        while first || !self.rest.starts_with(']') {
            first = false;
            if self.rest.is_empty() {
                return Err(("missing closing ]", start));
            }
            if let Some(inside) = self.rest.strip_prefix("[:")
                && let Some(end) = inside.find(":]")
            {
                let class = self.skip(end + 4);
                if !ASCII_CLASSES.contains(&class.trim_matches(['[', ']', ':', '^'])) {
                    return Err(("invalid character class range", class));
                }
                self.output.push_str(class);
                continue;
            }
            if let Some(letter) = self.rest.strip_prefix('\\').and_then(|rest| rest.chars().next()) {
                if let Some(class) = perl_class(letter) {
                    self.skip(2);
                    self.nested_class(class);
                    continue;
                }
                if matches!(letter, 'p' | 'P') {
                    let class = self.unicode_class()?;
                    self.output.push_str(&class);
                    continue;
                }
            }
            self.range(start)?;
        }
        self.copy(1);
        self.output.push_str(if is_cut { ASCII_ONLY } else { "" });
        Ok(())
    }

    /// Writes a character class with the content `inside`.
    fn nested_class(&mut self, inside: &str) {
        let is_cut = self.is_ascii && inside.starts_with('^');
        let (start, end) = if is_cut { ("[", ASCII_ONLY) } else { ("", "") };
        self.output.push_str(&format!("{start}[{inside}]{end}"));
    }

    /// Translates one character or range, such as `a-z`, inside a character class.
    fn range(&mut self, class: &'p str) -> Result<(), PatternError<'p>> {
        let start = self.rest;
        let low = self.class_character(class)?;
        let mut high = low;
        if self.rest.starts_with('-') && self.rest.len() > 1 && !self.rest.starts_with("-]") {
            self.skip(1);
            high = self.class_character(class)?;
            if high < low {
                return Err(("invalid character class range", self.since(start)));
            }
        }
        self.output.push_str(&format!("\\x{{{:x}}}-\\x{{{:x}}}", u32::from(low), u32::from(high)));
        Ok(())
    }

    fn class_character(&mut self, class: &'p str) -> Result<char, PatternError<'p>> {
        let next = self.rest.chars().next().ok_or(("missing closing ]", class))?;
        if next == '\\' {
            return self.escaped_character();
        }
        self.skip(next.len_utf8());
        Ok(next)
    }
}

/// The suffix that intersects a nested character class with ASCII and closes the outer class.
const ASCII_ONLY: &str = r"&&\x00-\x7f]";

/// The names of the POSIX classes allowed between `[:` and `:]`.
const ASCII_CLASSES: [&str; 14] = [
    "alnum", "alpha", "ascii", "blank", "cntrl", "digit", "graph", "lower", "print", "punct", "space", "upper", "word",
    "xdigit",
];

/// Returns the class content for a Perl escape such as `\d`, or `None` for other letters.
fn perl_class(letter: char) -> Option<&'static str> {
    Some(match letter {
        'd' => "0-9",
        'D' => "^0-9",
        's' => r"\t\n\f\r ",
        'S' => r"^\t\n\f\r ",
        'w' => "0-9A-Za-z_",
        'W' => "^0-9A-Za-z_",
        _ => return None,
    })
}

/// Parses a repetition such as `{2}`, `{2,}` or `{2,3}`. Returns its length in bytes, its lower bound and its upper
/// bound.
fn counts(text: &str) -> Option<(usize, u32, Option<u32>)> {
    let (inside, _) = text.strip_prefix('{')?.split_once('}')?;
    let number = |digits: &str| {
        let valid = !digits.is_empty() && digits.bytes().all(|digit| digit.is_ascii_digit());
        // A count that overflows exceeds the limit anyway.
        valid.then(|| digits.parse().unwrap_or(u32::MAX))
    };
    let (low, high) = match inside.split_once(',') {
        None => (number(inside)?, None),
        Some((low, "")) => (number(low)?, None),
        Some((low, high)) => (number(low)?, Some(number(high)?)),
    };
    Some((inside.len() + 2, low, high))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn ascii_only_compilation_matches_the_same_text() {
        let text = "-Ab_c 1.2\t{k}\n\u{7f}";
        for pattern in
            [r"[^\x00-\x7f]", r"\W+", r"[\D-]", r"(-?[^a-z\d\-])+-?", "(?i)[^K]", r"[^[:alpha:]]", ".", r"[^\W]"]
        {
            let [any, ascii] = [false, true].map(|is_ascii| compile(pattern, is_ascii).unwrap());
            let found = |regex: &Regex| regex.find_iter(text).map(|found| found.range()).collect::<Vec<_>>();
            assert_eq!(found(&any), found(&ascii), "{pattern}");
        }
    }
}
