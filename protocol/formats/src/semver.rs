//! Semantic versions and version constraints, compatible with Masterminds/semver v3.4, which Argo CD, Helm and sprig
//! use.
//!
//! `v1.2` parses as 1.2.0. In a constraint such as `>=1.2 <2 || ~3.1`, spaces and commas mean "and". `1.2.x`, `1.2` and
//! `~1.2` are equivalent, and `1.2 - 2.0` is an inclusive range. A pre-release matches only a group of comparisons in
//! which at least one has a pre-release.

use std::{cmp::Ordering, fmt};

/// The maximum length of a version or constraint, in bytes.
pub const TEXT_BYTES_MAX: usize = 4096;

/// A semantic version. Omitted minor and patch numbers are 0.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Version {
    /// Major, minor and patch.
    pub numbers: [u64; 3],
    /// The pre-release identifiers after the `-`. Empty for a stable version.
    pub prerelease: String,
    /// The build metadata after the `+`. It is ignored when versions are compared.
    pub metadata: String,
}

/// The reason why a string is not a valid version. The messages match Masterminds/semver.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum VersionError {
    /// The string does not have the syntax of a version.
    #[error("invalid semantic version")]
    Form,
    /// A numeric pre-release identifier has a leading zero.
    #[error("version segment starts with 0")]
    LeadingZero,
    /// A number does not fit into 64 bits.
    #[error("error parsing version segment: strconv.ParseUint: parsing {0:?}: value out of range")]
    TooLarge(String),
}

/// The reason why a string is not a valid constraint. The messages match Masterminds/semver.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum ConstraintError {
    /// This `||`-separated part of the constraint has invalid syntax.
    #[error("improper constraint: {0}")]
    Form(String),
    /// A comparison contains an invalid version.
    #[error("constraint parser error")]
    Version,
    /// The constraint is longer than [`TEXT_BYTES_MAX`].
    #[error("the constraint is longer than {TEXT_BYTES_MAX} bytes")]
    TooLong,
}

impl Version {
    /// Parses a version.
    ///
    /// # Errors
    /// Fails if Masterminds/semver would reject the string, or if it exceeds [`TEXT_BYTES_MAX`].
    pub fn parse(text: &str) -> Result<Self, VersionError> {
        if text.len() > TEXT_BYTES_MAX {
            return Err(VersionError::Form);
        }
        let Some((written, "")) = VersionParts::read(text) else { return Err(VersionError::Form) };
        let number = |digits: Option<&str>| match digits {
            None => Ok(0),
            Some(digits) if !digits.bytes().all(|digit| digit.is_ascii_digit()) => Err(VersionError::Form),
            Some(digits) => digits.parse::<u64>().map_err(|_| VersionError::TooLarge(digits.to_owned())),
        };
        let [major, minor, patch] = written.numbers;
        let numbers = [number(major)?, number(minor)?, number(patch)?];
        let leading_zero =
            |part: &str| part.len() > 1 && part.starts_with('0') && part.bytes().all(|byte| byte.is_ascii_digit());
        if written.prerelease.split('.').any(leading_zero) {
            return Err(VersionError::LeadingZero);
        }
        Ok(Self { numbers, prerelease: written.prerelease.to_owned(), metadata: written.metadata.to_owned() })
    }

    /// Compares two versions by precedence, as defined in section 11 of Semantic Versioning 2.0.
    #[must_use]
    pub fn precedence(&self, other: &Self) -> Ordering {
        self.numbers.cmp(&other.numbers).then_with(|| match (&*self.prerelease, &*other.prerelease) {
            ("", "") => Ordering::Equal,
            ("", _) => Ordering::Greater,
            (_, "") => Ordering::Less,
            (own, others) => compare_prereleases(own, others),
        })
    }
}

impl fmt::Display for Version {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let [major, minor, patch] = self.numbers;
        write!(f, "{major}.{minor}.{patch}")?;
        if !self.prerelease.is_empty() {
            write!(f, "-{}", self.prerelease)?;
        }
        if !self.metadata.is_empty() {
            write!(f, "+{}", self.metadata)?;
        }
        Ok(())
    }
}

fn compare_prereleases(own: &str, others: &str) -> Ordering {
    let (mut own, mut others) = (own.split('.'), others.split('.'));
    loop {
        let order = match (own.next(), others.next()) {
            (None, None) => return Ordering::Equal,
            (None, _) => Ordering::Less,
            (_, None) => Ordering::Greater,
            (Some(own), Some(other)) => match (own.parse::<u64>(), other.parse::<u64>()) {
                (Ok(own), Ok(other)) => own.cmp(&other),
                (Ok(_), Err(_)) => Ordering::Less,
                (Err(_), Ok(_)) => Ordering::Greater,
                (Err(_), Err(_)) => own.cmp(other),
            },
        };
        if order != Ordering::Equal {
            return order;
        }
    }
}

/// The unparsed parts of a version. Numbers can be missing or be the wildcards `x`, `X` or `*`.
struct VersionParts<'t> {
    numbers: [Option<&'t str>; 3],
    prerelease: &'t str,
    metadata: &'t str,
}

impl<'t> VersionParts<'t> {
    /// Splits a version off the start of `text` and returns it with the rest.
    fn read(text: &'t str) -> Option<(Self, &'t str)> {
        let (major, mut rest) = run(text.strip_prefix('v').unwrap_or(text), is_of_number)?;
        let mut numbers = [Some(major), None, None];
        for number in numbers.iter_mut().skip(1) {
            let Some((found, after)) = rest.strip_prefix('.').and_then(|after| run(after, is_of_number)) else { break };
            *number = Some(found);
            rest = after;
        }
        let (prerelease, rest) = extra(rest, '-');
        let (metadata, rest) = extra(rest, '+');
        Some((Self { numbers, prerelease, metadata }, rest))
    }
}

/// Returns whether a character can be part of a version number. Masterminds/semver also accepts `|` here and rejects it
/// later.
fn is_of_number(next: char) -> bool {
    next.is_ascii_digit() || matches!(next, 'x' | 'X' | '*' | '|')
}

/// Splits off the longest non-empty prefix whose characters satisfy `fits`, and returns it with the rest.
fn run(text: &str, fits: fn(char) -> bool) -> Option<(&str, &str)> {
    let (run, rest) = text.split_at(text.find(|next| !fits(next)).unwrap_or(text.len()));
    (!run.is_empty()).then_some((run, rest))
}

/// Splits off the dot-separated identifiers that follow `sign`, and returns them (empty if none) with the rest.
fn extra(text: &str, sign: char) -> (&str, &str) {
    let word = |text| run(text, |next| next.is_ascii_alphanumeric() || next == '-');
    let Some(whole) = text.strip_prefix(sign) else { return ("", text) };
    let Some((_, mut rest)) = word(whole) else { return ("", text) };
    while let Some((_, after)) = rest.strip_prefix('.').and_then(word) {
        rest = after;
    }
    whole.split_at_checked(whole.len() - rest.len()).unwrap_or(("", text))
}

/// A version constraint: alternatives separated by `||`, each a group of comparisons that must all match.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Constraint(Vec<Vec<Comparison>>);

#[derive(Clone, Debug, PartialEq, Eq)]
struct Comparison {
    operator: Operator,
    version: Version,
    /// The number of version components that were specified: 0 for `*`, 2 for `1.2`.
    given: usize,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Operator {
    Equal,
    NotEqual,
    Greater,
    GreaterEqual,
    Less,
    LessEqual,
    Tilde,
    Caret,
}

impl Operator {
    /// Splits an operator off the start of `text` and returns it with the rest. The default is `Equal`.
    fn read(text: &str) -> (Self, &str) {
        // Longer operators come before their prefixes.
        const SIGNS: [(&str, Operator); 11] = [
            ("!=", Operator::NotEqual),
            (">=", Operator::GreaterEqual),
            ("=>", Operator::GreaterEqual),
            ("<=", Operator::LessEqual),
            ("=<", Operator::LessEqual),
            ("~>", Operator::Tilde),
            ("=", Operator::Equal),
            (">", Operator::Greater),
            ("<", Operator::Less),
            ("~", Operator::Tilde),
            ("^", Operator::Caret),
        ];
        let mut signs = SIGNS.iter();
        signs.find_map(|(sign, operator)| Some((*operator, text.strip_prefix(sign)?))).unwrap_or((Self::Equal, text))
    }
}

impl Constraint {
    /// Parses a constraint. A bare version matches itself, and a partial one such as `1.2` matches all `1.2.x`.
    ///
    /// # Errors
    /// Fails if Masterminds/semver would reject the string, or if it exceeds [`TEXT_BYTES_MAX`].
    pub fn parse(text: &str) -> Result<Self, ConstraintError> {
        if text.len() > TEXT_BYTES_MAX {
            return Err(ConstraintError::TooLong);
        }
        without_ranges(text).split("||").map(group).collect::<Result<_, _>>().map(Self)
    }

    /// Returns whether `version` satisfies the constraint.
    #[must_use]
    pub fn allows(&self, version: &Version) -> bool {
        self.0.iter().any(|group| {
            let prereleases = || group.iter().any(|comparison| !comparison.version.prerelease.is_empty());
            (version.prerelease.is_empty() || prereleases())
                && group.iter().all(|comparison| comparison.matches(version))
        })
    }
}

fn group(text: &str) -> Result<Vec<Comparison>, ConstraintError> {
    let improper = || ConstraintError::Form(text.to_owned());
    let mut comparisons = Vec::new();
    let mut rest = text.trim_start();
    loop {
        let (operator, version) = Operator::read(rest);
        let (version, after) = VersionParts::read(version.trim_start()).ok_or_else(improper)?;
        comparisons.push(Comparison::new(operator, &version)?);
        let next = after.trim_start();
        let comma = next.strip_prefix(',');
        if next.is_empty() {
            return Ok(comparisons);
        }
        if comma.is_none() && next.len() == after.len() {
            return Err(improper());
        }
        rest = comma.unwrap_or(next).trim_start();
    }
}

/// Rewrites ranges such as `1.2 - 2.0` to `>= 1.2, <= 2.0`. The spaces distinguish a range from a pre-release.
fn without_ranges(text: &str) -> String {
    let mut output = String::new();
    let mut rest = text;
    while let Some((before, after)) = split_at_dash(rest) {
        let start = before.rfind(|next: char| next.is_whitespace() || matches!(next, ',' | '|')).map_or(0, |at| at + 1);
        let (kept, low) = before.split_at_checked(start).unwrap_or((before, ""));
        let Some((_, behind)) = VersionParts::read(after) else { break };
        let high = after.get(..after.len() - behind.len()).unwrap_or_default();
        output.push_str(&format!("{}>= {low}, <= {high} ", kept.trim_end()));
        rest = behind.trim_start();
    }
    output + rest
}

/// Splits `text` at the first dash that has whitespace on both sides, and trims that whitespace.
fn split_at_dash(text: &str) -> Option<(&str, &str)> {
    text.match_indices('-').find_map(|(at, _)| {
        let (before, after) = (text.get(..at)?, text.get(at + 1..)?);
        let blanks = before.ends_with(char::is_whitespace) && after.starts_with(char::is_whitespace);
        blanks.then(|| (before.trim_end(), after.trim_start()))
    })
}

impl Comparison {
    fn new(operator: Operator, version: &VersionParts<'_>) -> Result<Self, ConstraintError> {
        let is_wild = |number: &Option<&str>| number.is_none_or(|number| matches!(number, "x" | "X" | "*"));
        let given = version.numbers.iter().position(is_wild).unwrap_or(3);
        let numbers: Vec<&str> =
            version.numbers.iter().take(given).flatten().copied().chain(["0"; 3]).take(3).collect();
        let dash = if version.prerelease.is_empty() { "" } else { "-" };
        let text = format!("{}{dash}{}", numbers.join("."), version.prerelease);
        let version = Version::parse(&text).map_err(|_| ConstraintError::Version)?;
        Ok(Self { operator, version, given })
    }

    fn matches(&self, version: &Version) -> bool {
        let order = version.precedence(&self.version);
        let first = |version: &Version, count: usize| version.numbers.into_iter().take(count);
        let same = |count: usize| first(version, count).eq(first(&self.version, count));
        let [major, minor, _] = self.version.numbers;
        let partial = self.given < 3;
        match self.operator {
            Operator::Equal if partial => self.tilde(order.is_ge(), &same),
            Operator::Equal => order.is_eq(),
            Operator::NotEqual if matches!(self.given, 0 | 3) => order.is_ne(),
            Operator::NotEqual => {
                !same(self.given) || (self.given == 2 && version.prerelease != self.version.prerelease)
            }
            // `>11` begins at 12, `>11.1` at 11.2.
            Operator::Greater if matches!(self.given, 1 | 2) => {
                first(version, self.given).gt(first(&self.version, self.given))
            }
            Operator::Greater => order.is_gt(),
            Operator::GreaterEqual => order.is_ge(),
            Operator::Less => order.is_lt(),
            // `<=11` includes 11.9.
            Operator::LessEqual if partial => {
                let count = if self.given == 1 { 1 } else { 2 };
                first(version, count).le(first(&self.version, count))
            }
            Operator::LessEqual => order.is_le(),
            Operator::Tilde => self.tilde(order.is_ge(), &same),
            Operator::Caret if major > 0 || self.given == 1 => order.is_ge() && same(1),
            Operator::Caret if minor > 0 || self.given == 2 => order.is_ge() && same(2),
            Operator::Caret => order.is_ge() && same(3),
        }
    }

    /// Evaluates `~`: at least this version, with the same major number and, if specified, the same minor number.
    /// `~0.0.0` matches any version.
    fn tilde(&self, at_least: bool, same: &dyn Fn(usize) -> bool) -> bool {
        let anything = self.version.numbers == [0, 0, 0] && matches!(self.given, 0 | 3);
        at_least && (anything || same(self.given.clamp(1, 2)))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const VERSIONS: [&str; 12] = [
        "0.0.3",
        "0.2.3",
        "0.2.9",
        "0.3.0",
        "1.0.0",
        "1.2.0",
        "1.2.7",
        "1.10.1",
        "2.0.0-rc.1",
        "2.0.0-rc.10",
        "2.0.0",
        "3.1.0",
    ];

    /// Checks the lowest and highest of `VERSIONS` that a constraint allows.
    #[track_caller]
    fn check(constraint: &str, expect: &str) {
        let parsed = Constraint::parse(constraint).unwrap_or_else(|error| panic!("{constraint}: {error}"));
        let allowed: Vec<&str> =
            VERSIONS.into_iter().filter(|version| parsed.allows(&Version::parse(version).unwrap())).collect();
        let ends = match allowed.as_slice() {
            [] => String::new(),
            [only] => (*only).to_owned(),
            [first, .., last] => format!("{first} {last}"),
        };
        assert_eq!(ends, expect, "{constraint}");
    }

    #[test]
    fn constraints_allow_what_masterminds_allows() {
        check("*", "0.0.3 3.1.0");
        check("^1.2.0", "1.2.0 1.10.1");
        check("~1.2", "1.2.0 1.2.7");
        check("1.2.x", "1.2.0 1.2.7");
        check("v1.x", "1.0.0 1.10.1");
        check("^0.2.3", "0.2.3 0.2.9");
        check("^0.0.3", "0.0.3");
        check("^0", "0.0.3 0.3.0");
        check("^*", "");
        check(">= 1.0.0, < 1.10", "1.0.0 1.2.7");
        check("1.0 - 1.2", "1.0.0 1.2.7");
        check("1.0 - 1.2 || >2", "1.0.0 3.1.0");
        check("<=1.2", "0.0.3 1.2.7");
        check(">1.2 <2", "1.10.1");
        check(">3", "");
        check("!=3.1.0", "0.0.3 2.0.0");
        check("~0.2 || ^1.2", "0.2.3 1.10.1");
        check("4.x", "");
    }

    #[test]
    fn a_prerelease_is_allowed_where_its_group_names_one() {
        check(">1.10.1 <2.0.0", "");
        check(">1.10.1 <2.0.0-rc.99", "2.0.0-rc.1 2.0.0-rc.10");
        check(">=2.0.0-0 <2", "2.0.0-rc.1 2.0.0-rc.10");
        check(">1.10.1 <2.0.0 || 0.0.1-a", "");
    }

    #[test]
    fn invalid_constraints_are_rejected() {
        for text in ["", "main", "release-1.x", "feature/x", "^", ">= ", "1.x,", "1 ||", ">1<2", "1 - ", "1.2.3.4 - 5"]
        {
            assert!(matches!(Constraint::parse(text), Err(ConstraintError::Form(_))), "{text}");
        }
        assert_eq!(Constraint::parse("1|2"), Err(ConstraintError::Version));
        assert_eq!(Constraint::parse(&"1 - 2 ".repeat(1000)), Err(ConstraintError::TooLong));
    }

    #[test]
    fn versions_may_be_short() {
        let read = |text: &str| Version::parse(text).map(|version| version.to_string());
        assert_eq!(read("v1.2").as_deref(), Ok("1.2.0"));
        assert_eq!(read("1.02.3-beta.1+123").as_deref(), Ok("1.2.3-beta.1+123"));
        assert_eq!(read("1.x"), Err(VersionError::Form));
        assert_eq!(read("1.2.3-01"), Err(VersionError::LeadingZero));
        let large = "99999999999999999999";
        assert_eq!(read(large), Err(VersionError::TooLarge(large.to_owned())));
    }
}
