//! "Did you mean" suggestions for misspelled names.

/// Longest name that is compared or quoted. The comparison is quadratic, and no implemented name is longer.
const NAME_CHARS_MAX: usize = 100;
/// Names shorter than this may differ by one edit, and longer names by two. Two edits turn many short words into other words.
const LONG_NAME_CHARS: usize = 9;
/// Names shorter than this must match exactly, apart from case and separators.
const SHORT_NAME_CHARS: usize = 4;

/// Returns the candidate that `name` most likely misspells. Case, `-`, `_` and `.` are ignored.
pub fn closest<'a>(name: &str, candidates: impl IntoIterator<Item = &'a str>) -> Option<&'a str> {
    if name.len() > NAME_CHARS_MAX {
        return None;
    }
    let name = normalize(name);
    let distances = candidates.into_iter().filter_map(|candidate| {
        let normalized = normalize(candidate);
        let allowed = match normalized.len() {
            ..SHORT_NAME_CHARS => 0,
            SHORT_NAME_CHARS..LONG_NAME_CHARS => 1,
            _ => 2,
        };
        let is_similar_length = name.len().abs_diff(normalized.len()) <= allowed;
        let distance = is_similar_length.then(|| strsim::osa_distance(&name, &normalized))?;
        (distance <= allowed).then_some((distance, candidate))
    });
    distances.min_by_key(|(distance, _)| *distance).map(|(_, candidate)| candidate)
}

/// Returns user input in a form that is safe to quote in a message: bounded, and on one line.
#[must_use]
pub fn shorten(text: &str) -> String {
    let mut characters = text.chars().map(|character| if character.is_control() { ' ' } else { character });
    let mut short: String = characters.by_ref().take(NAME_CHARS_MAX).collect();
    short.extend(characters.next().map(|_| "..."));
    short
}

fn normalize(name: &str) -> String {
    name.replace(['-', '_', '.'], "").to_ascii_lowercase()
}
