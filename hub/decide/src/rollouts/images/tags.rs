//! Compares the tags of one repository, as far as their text has an order.

use std::cmp::Ordering;

use windlass_formats::semver;

use super::Image;

/// The variants that precede their version.
const PRERELEASES: [&str; 5] = ["alpha", "beta", "rc", "pre", "dev"];
/// The length from which a tag of only digits may be a commit, which has no order.
const COMMIT_DIGITS_MIN: usize = 7;

/// The parts of a tag such as `v1.25-alpine3`.
pub(super) struct TagParts<'a> {
    tag: &'a str,
    numbers: Vec<u64>,
    /// The first word after the numbers, without its digits. Empty if that may be a commit.
    variant: &'a str,
}

impl<'a> TagParts<'a> {
    pub(super) fn of(image: &'a Image) -> Option<Self> {
        let tag = image.tag.as_str();
        let (version, suffix) = tag.split_once(['-', '+', '_']).unwrap_or((tag, ""));
        let numbers = version.trim_start_matches('v').split('.').map(|it| it.parse().ok()).collect::<Option<_>>()?;
        let word = suffix.split(['-', '.']).next().unwrap_or_default();
        let is_commit = word.trim_start_matches('g').chars().all(|c| c.is_ascii_hexdigit());
        let variant = if is_commit { "" } else { word.trim_end_matches(|c: char| c.is_ascii_digit()) };
        (version.contains('.') || version.len() < COMMIT_DIGITS_MIN).then_some(Self { tag, numbers, variant })
    }

    /// Compares the numbers, and then numbered pre-releases such as `rc.2`. Any other suffix has no order.
    pub(super) fn order(&self, other: &Self) -> Ordering {
        let numbers = self.numbers.iter().zip(&other.numbers).map(|(own, other)| own.cmp(other)).find(|it| it.is_ne());
        let prereleases = || Some(self.prerelease()?.cmp(&other.prerelease()?));
        numbers.or_else(prereleases).unwrap_or(Ordering::Equal)
    }

    /// Returns the kind and number of a pre-release. Unlike in Semantic Versioning, `rc10` follows `rc9`.
    fn prerelease(&self) -> Option<(&'a str, u64)> {
        let suffix = semver::Version::parse(self.tag).ok()?.prerelease;
        let number = suffix.strip_prefix(self.variant)?.trim_start_matches(['.', '-']).parse().ok()?;
        PRERELEASES.contains(&self.variant).then_some((self.variant, number))
    }

    /// Returns whether `new` is another variant, as `1.0` is of `1.0-hotfix`. A pre-release becomes its release.
    pub(super) fn changes_variant(&self, new: &Self) -> bool {
        self.variant != new.variant && !PRERELEASES.contains(&self.variant)
    }

    /// Returns whether `new` is another major version, or replaces one variant with another.
    pub(super) fn changes_line(&self, new: &Self) -> bool {
        // A tag of one bare number is usually a build number.
        let has_major = self.numbers.len() > 1 || !self.variant.is_empty();
        (has_major && self.numbers.first() != new.numbers.first())
            || (self.changes_variant(new) && !self.variant.is_empty() && !new.variant.is_empty())
    }

    pub(super) fn has_line_of(&self, other: &Self) -> bool {
        (self.numbers.first(), self.variant) == (other.numbers.first(), other.variant)
    }
}

pub(super) fn is_higher(image: &Image, than: &Image) -> bool {
    TagParts::of(image).zip(TagParts::of(than)).is_some_and(|(image, than)| image.order(&than).is_gt())
}

pub(super) fn has_same_major(one: &Image, other: &Image) -> bool {
    one.tag.split_once('.').zip(other.tag.split_once('.')).is_some_and(|((one, _), (other, _))| one == other)
}
