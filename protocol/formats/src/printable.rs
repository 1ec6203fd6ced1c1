//! Makes text from users, repositories and clusters safe to write to a terminal or a log.
//!
//! Invariant: no result can move the cursor, change colours or reorder the text around it. Every function that writes to
//! a terminal or a log applies one of these, so its callers need not.

use std::fmt::Write as _;

/// Returns whether a terminal or a log viewer would interpret a character instead of showing it: control characters, Unicode's
/// line separators, and the overrides of the writing direction.
fn is_interpreted(character: char) -> bool {
    character.is_control() || matches!(character, '\u{2028}'..='\u{202e}' | '\u{2066}'..='\u{2069}')
}

fn visible(character: char) -> char {
    if is_interpreted(character) { char::REPLACEMENT_CHARACTER } else { character }
}

/// Returns `text` as one line. Line breaks and tabs become spaces, and other control characters become U+FFFD.
#[must_use]
pub fn line(text: &str) -> String {
    text.chars().map(|it| if matches!(it, '\n' | '\r' | '\t') { ' ' } else { visible(it) }).collect()
}

/// Returns `text` with its line breaks and tabs. Other control characters become U+FFFD.
#[must_use]
pub fn lines(text: &str) -> String {
    text.replace("\r\n", "\n").chars().map(|it| if matches!(it, '\n' | '\t') { it } else { visible(it) }).collect()
}

/// Returns an error message whose later lines are indented, so that none of them looks like another message.
#[must_use]
pub fn message(text: &str) -> String {
    lines(text.trim_end()).replace('\n', "\n  ")
}

/// Returns `text` as one line of a log, with control characters as JSON's escape sequences. Compact JSON keeps its value.
#[must_use]
pub fn escaped(text: &str) -> String {
    let mut result = String::with_capacity(text.len());
    for character in text.chars() {
        match character {
            '\n' => result.push_str("\\n"),
            '\t' => result.push_str("\\t"),
            // Writing to a String cannot fail.
            _ if is_interpreted(character) => write!(result, "\\u{:04x}", u32::from(character)).unwrap_or_default(),
            _ => result.push(character),
        }
    }
    result
}

/// Returns serialized JSON with the same value and layout. JSON itself escapes only some control characters.
#[must_use]
pub fn json(text: &str) -> String {
    text.split('\n').map(escaped).collect::<Vec<_>>().join("\n")
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;
    use serde_json::Value;

    use super::*;

    const HOSTILE: &str = "[a é\\[\\\\\"\n\r\t\u{0}\u{7}\u{8}\u{1b}\u{7f}\u{85}\u{9b}\u{2028}\u{202e}\u{2067}]{0,24}";

    proptest! {
        #[test]
        fn no_text_controls_a_terminal_or_forges_a_line(text in HOSTILE) {
            let is_shown = |it: char| matches!(it, ' '..='~' | 'é' | char::REPLACEMENT_CHARACTER);
            prop_assert!(line(&text).chars().chain(escaped(&text).chars()).all(is_shown));
            prop_assert!(lines(&text).chars().all(|it| is_shown(it) || it == '\n' || it == '\t'));
            prop_assert!(message(&text).lines().skip(1).all(|later| later.starts_with("  ")));
        }

        #[test]
        fn json_keeps_its_value(text in HOSTILE) {
            let value = Value::from(vec![text]);
            let printed = json(&serde_json::to_string_pretty(&value).unwrap());
            prop_assert!(printed.chars().all(|it| matches!(it, ' '..='~' | 'é' | '\n')));
            prop_assert_eq!(serde_json::from_str::<Value>(&printed).unwrap(), value);
        }
    }
}
