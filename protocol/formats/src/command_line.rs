//! Commands that Windlass prints for a user to paste into a shell.
//!
//! A name, a path or a branch can contain any character, and its author is often not the user who pastes the command.
//! A [`CommandLine`] therefore keeps its arguments apart, and quotes them when it is displayed. Create one with
//! [`command!`](crate::command).

use std::borrow::Cow;
use std::fmt::{self, Display};

/// Creates a [`CommandLine`] from literal words, in which each `{}` is a value that a shell must read literally.
///
/// The literal words are printed unchanged, so they can be placeholders such as `NAME`. A word that follows a flag is
/// that flag's value, so write a flag without a value after the operands.
///
/// ```
/// let command = windlass_formats::command!("windlass app sync {} --resource {}", "shop", ":Role:readers of $TEAM");
/// assert_eq!(command.to_string(), "windlass app sync shop --resource ':Role:readers of $TEAM'");
/// ```
#[macro_export]
macro_rules! command {
    ($words:literal $(, $value:expr)* $(,)?) => {{
        // The compiler checks that there is one value for each `{}`.
        let _ = ::std::format_args!(::std::concat!($words) $(, ::std::stringify!($value))*);
        $crate::command_line::CommandLine::new($words, &[$(&$value),*])
    }};
}

/// A command, or a part of one, as a list of arguments.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct CommandLine(Vec<Argument>);

#[derive(Clone, Debug, PartialEq, Eq)]
struct Argument {
    /// The argument as it is typed into a shell.
    quoted: String,
    kind: Kind,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Kind {
    Flag,
    Word,
    /// A value that starts with a dash, which the program would mistake for a flag.
    DashedValue,
}

impl CommandLine {
    /// Returns the arguments in `words`, with `values` in place of each `{}`. Use [`command!`](crate::command), which
    /// checks their number.
    #[must_use]
    pub fn new(words: &'static str, values: &[&dyn Display]) -> Self {
        let mut values = values.iter().map(ToString::to_string);
        let arguments = words.split_whitespace().map(|word| {
            let mut literals = word.split("{}");
            let mut quoted = literals.next().unwrap_or_default().to_owned();
            let mut kind = if word.starts_with('-') && word != "-" { Kind::Flag } else { Kind::Word };
            for (literal, value) in literals.zip(&mut values) {
                if quoted.is_empty() && value.starts_with('-') {
                    kind = Kind::DashedValue;
                }
                // An empty value needs quotes only if it is the whole argument.
                if !value.is_empty() || word == "{}" {
                    quoted.push_str(&quote(&value));
                }
                quoted.push_str(literal);
            }
            Argument { quoted, kind }
        });
        Self(arguments.collect())
    }

    /// Returns this command with the arguments of each of `parts` at its end.
    #[must_use]
    pub fn with(mut self, parts: impl IntoIterator<Item = Self>) -> Self {
        self.0.extend(parts.into_iter().flat_map(|part| part.0));
        self
    }

    /// Returns this command with the arguments of `part` at its end.
    #[must_use]
    pub fn and(self, part: Self) -> Self {
        self.with([part])
    }

    /// Returns this command with each of `values` as one more argument.
    #[must_use]
    pub fn operands(self, values: impl IntoIterator<Item = impl Display>) -> Self {
        self.with(values.into_iter().map(|value| Self::new("{}", &[&value])))
    }
}

impl Display for CommandLine {
    /// Writes the command for a POSIX shell.
    ///
    /// A value that starts with a dash is joined to its flag with `=`. If it is an operand, it moves behind `--` with
    /// the operands that follow it.
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        let (mut line, mut operands) = (Vec::new(), Vec::new());
        let mut follows_flag = false;
        for Argument { quoted, kind } in &self.0 {
            match (kind, follows_flag) {
                (Kind::DashedValue, true) => line.extend(["=", quoted.as_str()]),
                (Kind::Flag, _) | (Kind::Word, true) => line.extend([" ", quoted.as_str()]),
                (Kind::Word, false) if operands.is_empty() => line.extend([" ", quoted.as_str()]),
                (Kind::Word | Kind::DashedValue, false) => operands.push(quoted.as_str()),
            }
            follows_flag = *kind == Kind::Flag && !quoted.contains('=');
        }
        formatter.write_str(line.concat().trim_start())?;
        if operands.is_empty() { Ok(()) } else { write!(formatter, " -- {}", operands.join(" ")) }
    }
}

impl From<CommandLine> for String {
    fn from(command: CommandLine) -> Self {
        command.to_string()
    }
}

/// Returns the arguments that a shell reads from a printed command, or `None` if a quote is not closed.
#[must_use]
pub fn split(command: &str) -> Option<Vec<String>> {
    shlex::split(command)
}

/// Returns `value` as one literal word of a shell.
fn quote(value: &str) -> String {
    let quote = |text: &str| shlex::try_quote(text).map(Cow::into_owned).unwrap_or_default();
    // shlex also quotes `,` and `=`, which are literal inside an argument and common in selectors.
    let without_separators = value.replace([',', '='], "-");
    if !value.starts_with('=') && quote(&without_separators) == without_separators {
        return value.to_owned();
    }
    // No argument can contain NUL, which is the only character that shlex refuses.
    quote(&value.replace('\0', "\u{fffd}"))
}

#[cfg(test)]
mod tests {
    use proptest::proptest;

    #[test]
    fn ordinary_values_and_placeholders_are_not_quoted() {
        let command = command!("windlass freeze {} -l {} -o export-{} --reason REASON", "argocd/shop", "a=b,c=d", 7);
        assert_eq!(command.to_string(), "windlass freeze argocd/shop -l a=b,c=d -o export-7 --reason REASON");
    }

    #[test]
    fn a_value_with_a_dash_does_not_become_a_flag() {
        assert_eq!(command!("windlass-hub serve --data {}", "-a b").to_string(), "windlass-hub serve --data='-a b'");
        let command = command!("git fetch origin {} {} --depth 1 --quiet", "--all", "main");
        assert_eq!(command.to_string(), "git fetch origin --depth 1 --quiet -- --all main");
    }

    proptest! {
        #[test]
        fn each_value_stays_one_argument(first in "[^\\x00-][^\\x00]{0,8}|", second in "[ -~\n]{0,8}") {
            let words = super::split(&command!("tool {} --flag={}", first, second).to_string());
            assert_eq!(words, Some(vec!["tool".to_owned(), first, format!("--flag={second}")]));
        }
    }
}
