//! The ways in which a file can contain a tag, and the tags that move in a registry.

use windlass_decide::rollouts::images::Image;

use super::checkout::DISTINCT_BYTES_MIN;

/// Returns the pairs of strings that a file may have for two tags, starting with the tags themselves. A template can add
/// the parts that both have in common, as in `v{{ .Values.tag }}-alpine`.
pub(super) fn written_forms(old: &str, new: &str) -> Vec<(String, String)> {
    let word = old.split_inclusive(['-', '_']).next().unwrap_or_default();
    let letters = old.split(|c: char| c.is_ascii_digit()).next().unwrap_or_default();
    let mut forms = Vec::new();
    for prefix in ["", "sha256:", letters, word] {
        let Some((old, new)) = old.strip_prefix(prefix).zip(new.strip_prefix(prefix)) else { continue };
        let suffixes = old.match_indices(['-', '_']).filter_map(|(start, _)| old.get(start..));
        for suffix in [""].into_iter().chain(suffixes) {
            let Some((old, new)) = old.strip_suffix(suffix).zip(new.strip_suffix(suffix)) else { continue };
            let form = (old.to_owned(), new.to_owned());
            if !old.is_empty() && !new.is_empty() && !forms.contains(&form) {
                forms.push(form);
            }
        }
    }
    forms
}

/// Returns a digest without the name of its algorithm, which some charts add themselves.
pub(super) fn digest_digits(digest: &str) -> &str {
    digest.rsplit(':').next().unwrap_or(digest)
}

/// Returns whether an image has no digest, and a tag such as `latest` or `main` that names no particular build.
pub(super) fn is_moving(image: &Image) -> bool {
    let tag = &image.tag;
    let is_commit = |word: &str| word.len() >= DISTINCT_BYTES_MIN && word.chars().all(|c| c.is_ascii_hexdigit());
    let names_build = tag.split('-').any(is_commit)
        || (tag.contains(|c: char| c.is_ascii_digit()) && !tag.split('-').any(|word| word == "latest"));
    !image.chart && image.digest.is_empty() && !names_build
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_parts_that_both_tags_have_can_come_from_a_template() {
        for (old, new, expected) in [
            ("1.0", "2.0", "1.0>2.0"),
            ("v1.0", "2.0", "v1.0>2.0"),
            ("v1-slim", "v2-slim", "v1-slim>v2-slim v1>v2 1-slim>2-slim 1>2"),
            ("sha-ab12", "sha-cd34", "sha-ab12>sha-cd34 ab12>cd34"),
        ] {
            let forms = Vec::from_iter(written_forms(old, new).iter().map(|(old, new)| format!("{old}>{new}")));
            assert_eq!(forms.join(" "), expected);
        }
    }

    #[test]
    fn a_tag_moves_unless_it_names_a_build_or_has_a_digest() {
        for name in ["web:latest", "web:main", "web:latest-alpine3"] {
            assert!(is_moving(&Image::parse(name)), "{name}");
        }
        for name in ["web:1.4", "web:main-12", "web:abcdefa", "web:latest@sha256:ab"] {
            assert!(!is_moving(&Image::parse(name)), "{name}");
        }
    }
}
