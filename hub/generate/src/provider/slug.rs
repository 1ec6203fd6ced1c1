//! Branch names as parts of DNS labels, as Argo CD makes them with `gosimple/slug`.

/// Longest slug: leaves 13 characters of a DNS label for what stands beside it.
const SLUG_BYTES_MAX: usize = 50;

/// Lower case letters, digits and single dashes, cut after a whole word where there is one.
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
        // One byte more than allowed: a word may end exactly at the limit.
        (Some(cut), Some(longer)) => longer.rfind('-').and_then(|end| slug.get(..end)).unwrap_or(cut).to_owned(),
        _ => slug.to_owned(),
    }
}

/// A character in ASCII. Go's table and that of the crate have one origin, `Text::Unidecode`, in two versions.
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
        // These leave nothing in Go.
        '’' | '™' | '\u{80}'..='\u{9f}' | '\u{e000}'..='\u{f8ff}' | '\u{10000}'.. => "",
        _ => unidecode::unidecode_char(c),
    }
}
