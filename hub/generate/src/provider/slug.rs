//! Converts branch names to slugs for DNS labels, as Argo CD does with `gosimple/slug`.

/// The maximum length of a slug, which leaves 13 characters of a DNS label for a prefix or suffix.
const SLUG_BYTES_MAX: usize = 50;

/// Converts `text` to lowercase letters, digits and single dashes. A long slug is truncated at a word boundary if
/// possible.
pub(super) fn slug(text: &str) -> String {
    let mut slug = String::with_capacity(text.len());
    let mut push = |c: char| match c {
        c if c.is_ascii_alphanumeric() => slug.push(c.to_ascii_lowercase()),
        _ if slug.ends_with('-') => {}
        _ => slug.push('-'),
    };
    for c in text.trim().chars() {
        ascii(c).chars().for_each(&mut push);
    }
    let slug = slug.trim_matches('-');
    match (slug.get(..SLUG_BYTES_MAX), slug.get(..=SLUG_BYTES_MAX)) {
        // Search one byte past the limit, because a word may end exactly at it.
        (Some(cut), Some(longer)) => longer.rfind('-').and_then(|end| slug.get(..end)).unwrap_or(cut).to_owned(),
        _ => slug.to_owned(),
    }
}

/// Transliterates a character to ASCII. The special cases cover the differences between `gosimple/slug` and the
/// `unidecode` crate.
fn ascii(c: char) -> &'static str {
    match c {
        '&' => "and",
        '@' => "at",
        'Є' => "ie",
        'Ъ' | 'ъ' => "'",
        '€' => "eu",
        'し' | 'シ' => "shi",
        'ち' | 'チ' => "chi",
        'っ' | 'つ' | 'ッ' | 'ツ' => "tsu",
        // The Go library drops these characters.
        '’' | '™' | '\u{80}'..='\u{9f}' | '\u{e000}'..='\u{f8ff}' | '\u{10000}'.. => "",
        _ => unidecode::unidecode_char(c),
    }
}
