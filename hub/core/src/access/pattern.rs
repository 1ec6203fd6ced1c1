//! One field of a rule. Most are a word, or a word and a star: those are compared as texts, and can be judged for a whole project at once.

use regex::{Regex, RegexBuilder};
use windlass_protocol::glob::{Dialect, Glob};

/// Bytes of one compiled expression: a policy has thousands, and the owners of projects write some of them.
const REGEX_BYTES_MAX: usize = 256 * 1024;

const SPECIAL: [char; 5] = ['*', '?', '[', '{', '\\'];

/// `policy.matchMode`
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) enum MatchMode {
    #[default]
    Glob,
    Regex,
}

/// For how many objects of some group something holds.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Extent {
    None,
    /// Each has to be looked at.
    Some,
    All,
}

#[derive(Debug)]
pub(super) struct Pattern {
    pub(super) text: String,
    /// What every match begins with.
    start: String,
    rest: Rest,
}

#[derive(Debug)]
enum Rest {
    Nothing,
    Anything,
    /// `*/*`
    Path,
    /// One star and this text, which in Argo CD may overlap the start: `a/*/web` matches `a/web`.
    End(String),
    Glob(Glob),
    Regex(Regex),
}

impl Pattern {
    pub(super) fn new(text: &str, mode: MatchMode) -> Result<Self, String> {
        let (start, rest) = match mode {
            MatchMode::Regex if text == ".*" => ("", Rest::Anything),
            MatchMode::Regex if text == ".*/.*" => ("", Rest::Path),
            MatchMode::Regex => {
                let regex = RegexBuilder::new(text).size_limit(REGEX_BYTES_MAX).build();
                ("", Rest::Regex(regex.map_err(|_| format!("{text:?} is no regular expression (policy.matchMode)"))?))
            }
            MatchMode::Glob => {
                let (start, rest) = text.split_at(text.find(SPECIAL).unwrap_or(text.len()));
                let end = rest.trim_start_matches('*');
                let rest = match rest {
                    "" => Rest::Nothing,
                    "*" | "**" => Rest::Anything,
                    "*/*" => Rest::Path,
                    _ if !end.contains(SPECIAL) => Rest::End(end.to_owned()),
                    _ => Rest::Glob(Glob::new(text, Dialect::Text).map_err(|error| error.to_string())?),
                };
                (start, rest)
            }
        };
        Ok(Self { text: text.to_owned(), start: start.to_owned(), rest })
    }

    pub(super) fn word(text: &str) -> Self {
        Self { text: text.to_owned(), start: text.to_owned(), rest: Rest::Nothing }
    }

    pub(super) fn anything() -> Self {
        Self { text: "*".to_owned(), start: String::new(), rest: Rest::Anything }
    }

    /// What every match begins with.
    pub(super) fn start(&self) -> &str {
        &self.start
    }

    pub(super) fn matches(&self, text: &str) -> bool {
        text.strip_prefix(&self.start).is_some_and(|rest| match &self.rest {
            Rest::Nothing => rest.is_empty(),
            Rest::Anything => true,
            Rest::Path => rest.contains('/'),
            Rest::End(end) => text.ends_with(end),
            Rest::Glob(glob) => glob.matches(text),
            Rest::Regex(regex) => regex.is_match(text),
        })
    }

    /// Which of the texts that begin so it matches.
    pub(super) fn covers(&self, prefix: &str) -> Extent {
        match (prefix.strip_prefix(&self.start), &self.rest) {
            (Some(_), Rest::Anything) => Extent::All,
            (Some(rest), Rest::Path) if rest.contains('/') => Extent::All,
            (Some(_), Rest::Path | Rest::End(_) | Rest::Glob(_) | Rest::Regex(_)) => Extent::Some,
            _ if self.start.starts_with(prefix) => Extent::Some,
            _ => Extent::None,
        }
    }

    /// Whether it matches every text with a slash.
    pub(super) fn covers_paths(&self) -> bool {
        self.start.is_empty() && matches!(self.rest, Rest::Path)
    }
}

impl PartialEq for Pattern {
    fn eq(&self, other: &Self) -> bool {
        self.text == other.text && std::mem::discriminant(&self.rest) == std::mem::discriminant(&other.rest)
    }
}
