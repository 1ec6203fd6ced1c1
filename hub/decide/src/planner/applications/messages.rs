//! Builds an Application's blockers and warnings, with messages of a limited length.

use windlass_model::status::blocker::{Blocker, Reason};

/// The maximum length of a condition message. It is enough for files and line numbers, and keeps log entries small.
const CONDITION_CHARS_MAX: usize = 4_000;
/// The number of characters that are kept from the end of a longer message.
const CONDITION_END_CHARS: usize = 500;

pub(super) fn invalid(message: String) -> Blocker {
    blocker(Reason::InvalidSpec, message)
}

pub(super) fn blocker(reason: Reason, message: String) -> Blocker {
    Blocker::new(reason, shortened(message))
}

/// A long message loses its middle, because its start names the object and its end the remedy.
pub(super) fn shortened(message: String) -> String {
    if message.chars().count() <= CONDITION_CHARS_MAX {
        return message;
    }
    let start: String = message.chars().take(CONDITION_CHARS_MAX - CONDITION_END_CHARS).collect();
    let end: String = message.chars().skip(message.chars().count() - CONDITION_END_CHARS).collect();
    format!("{start}…{end}")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_long_condition_keeps_its_object_and_its_remedy() {
        let message = invalid(format!("web/app.yaml: {}: rename the file", "é".repeat(CONDITION_CHARS_MAX))).message;
        assert!(message.starts_with("web/app.yaml: ") && message.ends_with(": rename the file"));
        assert_eq!(message.chars().count(), CONDITION_CHARS_MAX + 1);
    }
}
