//! Updates the comment that names the version of a digest, as in `image: web@sha256:… # v1.4.2`.

use std::{cell::LazyCell, collections::BTreeSet};

use windlass_decide::rollouts::images::Image;

use super::{
    checkout::{Checkout, Files},
    tags::digest_digits,
};

/// A line that ends with a digest and a comment with only a version.
struct CommentedLine<'t> {
    /// The text before the comment.
    code: &'t str,
    /// The text before the version.
    start: &'t str,
    version: &'t str,
    /// The line break.
    end: &'t str,
}

/// Updates the comments in the lines that got the digest of `to` after `before`.
pub(super) fn update_comments(checkout: &mut Checkout, before: &Files, (from, to): (&Image, &Image)) {
    let mut files = Files::new();
    {
        let known = LazyCell::new(|| version_in(&checkout.lines_with(digest_digits(&to.digest)), to));
        for (path, old, new) in checkout.changes_since(before) {
            files.insert(path, with_new_comments((&old, &new), (from, to), || (*known).clone()));
        }
    }
    checkout.edited.extend(files);
}

/// Returns the first version that a comment in these lines has for the digest of an image.
fn version_in(lines: &str, image: &Image) -> Option<String> {
    let mut versions = lines.lines().filter_map(|line| CommentedLine::parse(line, image)).map(|it| it.version);
    versions.find(|it| is_version(it)).map(str::to_owned)
}

/// Returns the new text of a file. A comment is removed if neither the tag nor `known` has the digest's version.
fn with_new_comments(
    (old, new): (&str, &str),
    (from, to): (&Image, &Image),
    known: impl Fn() -> Option<String>,
) -> String {
    let unchanged = BTreeSet::from_iter(old.split_inclusive('\n'));
    let update = |line: &str| {
        let parsed = CommentedLine::parse(line, to).filter(|_| !unchanged.contains(line));
        let Some(CommentedLine { code, start, version, end }) = parsed else { return line.to_owned() };
        let replacement = if version == from.tag && !to.tag.is_empty() {
            Some(to.tag.clone())
        } else if version == from.tag || is_version(version) {
            known().or_else(|| is_version(&to.tag).then(|| to.tag.clone()))
        } else {
            return line.to_owned();
        };
        match replacement {
            Some(version) => format!("{start}{version}{end}"),
            None => format!("{code}{end}"),
        }
    };
    new.split_inclusive('\n').map(update).collect()
}

impl<'t> CommentedLine<'t> {
    fn parse(line: &'t str, image: &Image) -> Option<Self> {
        let text = line.trim_end();
        let (_, rest) = text.split_once(digest_digits(&image.digest))?;
        let (gap, comment) = rest.split_once('#')?;
        let version = comment.rsplit([' ', '=', ':']).next()?;
        let label = comment.strip_suffix(version)?.trim_start();
        let is_comment = gap.ends_with([' ', '\t']) && gap.chars().all(|c| "\"',}] \t".contains(c));
        let is_label = !label.contains(' ') || matches!(label.trim_end_matches([' ', ':']), "tag" | "version");
        let is_tag = !version.is_empty() && version.chars().all(|c| c.is_ascii_alphanumeric() || "._-+".contains(c));
        let code = text.strip_suffix(comment)?.strip_suffix('#')?.trim_end();
        let (start, end) = (text.strip_suffix(version)?, line.strip_prefix(text)?);
        (is_comment && is_label && is_tag).then_some(Self { code, start, version, end })
    }
}

/// Returns whether a word looks like `1.4` or `v2`, unlike a date or the number of a ticket.
fn is_version(word: &str) -> bool {
    let number = word.strip_prefix('v').unwrap_or(word);
    number.starts_with(|c: char| c.is_ascii_digit()) && (number != word || number.contains('.'))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_comment_with_nothing_but_a_version_follows_its_digest() {
        for (tags, elsewhere, comment, expected) in [
            ((":1", ":2"), "", " # 1", " # 2"),
            ((":1.0", ":2.0"), "", "  # version: v1.0", "  # version: 2.0"),
            ((":main", ":main"), "x: sha256:bb # tag=2.0", " # web:1.0", " # web:2.0"),
            (("", ""), "-x: sha256:bb # pinned\n+x: 'sha256:bb' # v2", " #v1", " #v2"),
            (("", ""), "x: sha256:cc # v3", " # v1", ""),
            ((":1.0", ":2.0"), "", " # newer than 1.0", " # newer than 1.0"),
            (("", ""), "", " # 2027-01-02", " # 2027-01-02"),
        ] {
            let [from, to] =
                [(tags.0, "aa"), (tags.1, "bb")].map(|it| Image::parse(&format!("web{}@sha256:{}", it.0, it.1)));
            let file = |digest: &str, comment: &str| format!("a: \"{digest}\"{comment}\r\nb: sha256:bb # 0.9\r\n");
            let (old, new) = (file(&from.digest, comment), file(&to.digest, comment));
            let updated = with_new_comments((&old, &new), (&from, &to), || version_in(elsewhere, &to));
            assert_eq!(updated, file(&to.digest, expected), "{comment}");
        }
    }
}
