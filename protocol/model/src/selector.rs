//! Parses and evaluates the text form of a Kubernetes label selector, as in `tier in (gold,silver),!muted`.
//!
//! All uses share one syntax. Each [`Grammar`] restricts its operators and values.

#[cfg(test)]
mod tests;

use std::collections::BTreeMap;

/// The selectors that one use accepts. Stored selectors must keep their meaning, so a grammar must not change.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Grammar {
    /// The `labelSelector` of an API request. A value may be almost any text, but does not end with `)`.
    Api,
    /// Kustomize's `labelSelector` and `annotationSelector`. A value may be almost any text, but has no `(`.
    Kustomize,
    /// The selector of a notification subscription. A value has only the characters of a key.
    Subscription,
    /// A selector in `windlass.io/depends-on`, which `State::apply` parses. It has only `=`, `==`, `!=`, `in` and
    /// `notin`, because a key alone would look like an Application name. A value has only the characters of a key.
    DependsOn,
}

/// A parsed label selector, which matches if all its requirements are met.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct TextSelector(Vec<Requirement>);

/// One comma-separated part of a selector.
#[derive(Clone, Debug, PartialEq, Eq)]
struct Requirement {
    key: String,
    condition: LabelCondition,
}

#[derive(Clone, Debug, PartialEq, Eq)]
enum LabelCondition {
    Exists,
    DoesNotExist,
    /// The values of this and the next variant are sorted.
    In(Vec<String>),
    NotIn(Vec<String>),
    GreaterThan(i64),
    LessThan(i64),
}

/// The text of a requirement that the grammar does not accept. Each use has its own error message.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct InvalidRequirement<'a>(pub &'a str);

/// Returns the non-empty, trimmed parts between the commas that are outside parentheses.
pub fn split(text: &str) -> impl Iterator<Item = &str> {
    let mut is_in_list = false;
    let parts = text.split(move |character| {
        is_in_list = character == '(' || (is_in_list && character != ')');
        character == ',' && !is_in_list
    });
    parts.map(str::trim).filter(|part| !part.is_empty())
}

impl TextSelector {
    /// Parses a selector. An empty one matches everything.
    ///
    /// # Errors
    /// Returns the first requirement that `grammar` does not accept.
    pub fn parse(text: &str, grammar: Grammar) -> Result<Self, InvalidRequirement<'_>> {
        Self::from_parts(split(text), grammar)
    }

    /// Parses the parts that [`split`] has returned, for a caller that limits their number.
    ///
    /// # Errors
    /// Returns the first requirement that `grammar` does not accept.
    pub fn from_parts<'a>(
        parts: impl IntoIterator<Item = &'a str>,
        grammar: Grammar,
    ) -> Result<Self, InvalidRequirement<'a>> {
        let parse = |part| grammar.parse_requirement(part).ok_or(InvalidRequirement(part));
        parts.into_iter().map(parse).collect::<Result<_, _>>().map(Self)
    }

    /// Returns the number of requirements.
    #[must_use]
    pub const fn len(&self) -> usize {
        self.0.len()
    }

    #[must_use]
    pub const fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    #[must_use]
    pub fn matches(&self, labels: &BTreeMap<String, String>) -> bool {
        self.0.iter().all(|Requirement { key, condition }| {
            let value = labels.get(key);
            let number = || value.and_then(|value| value.parse::<i64>().ok());
            match condition {
                LabelCondition::Exists => value.is_some(),
                LabelCondition::DoesNotExist => value.is_none(),
                LabelCondition::In(values) => value.is_some_and(|value| values.binary_search(value).is_ok()),
                LabelCondition::NotIn(values) => value.is_none_or(|value| values.binary_search(value).is_err()),
                LabelCondition::GreaterThan(bound) => number().is_some_and(|number| number > *bound),
                LabelCondition::LessThan(bound) => number().is_some_and(|number| number < *bound),
            }
        })
    }
}

/// The operators that compare with one value. An operator takes precedence over those after it.
const EQUALITY_OPERATORS: [&str; 3] = ["!=", "==", "="];

impl Grammar {
    fn parse_requirement(self, text: &str) -> Option<Requirement> {
        let (key, condition) = match text.strip_prefix('!') {
            Some(key) => (key.trim(), LabelCondition::DoesNotExist),
            None => {
                let (key, rest) = text.split_at(text.find(|it| !is_key_character(it)).unwrap_or(text.len()));
                (key, self.parse_condition(rest)?)
            }
        };
        let has_values = matches!(condition, LabelCondition::In(_) | LabelCondition::NotIn(_));
        let is_valid = !key.is_empty() && is_word(key) && (has_values || self != Self::DependsOn);
        is_valid.then(|| Requirement { key: key.to_owned(), condition })
    }

    /// Parses the text that follows the key.
    fn parse_condition(self, text: &str) -> Option<LabelCondition> {
        let (space, text) = text.split_at(text.len() - text.trim_start().len());
        if text.is_empty() {
            return Some(LabelCondition::Exists);
        }
        if let Some(bound) = text.strip_prefix('>') {
            return bound.trim().parse().ok().map(LabelCondition::GreaterThan);
        }
        if let Some(bound) = text.strip_prefix('<') {
            return bound.trim().parse().ok().map(LabelCondition::LessThan);
        }
        if let Some((operator, value)) = EQUALITY_OPERATORS.iter().find_map(|it| Some((*it, text.strip_prefix(it)?))) {
            let values = self.accepts_value(operator, value.trim()).then(|| vec![value.trim().to_owned()])?;
            return Some(if operator == "!=" { LabelCondition::NotIn(values) } else { LabelCondition::In(values) });
        }
        let (operator, list) = text.strip_suffix(')')?.split_once('(')?;
        let mut values: Vec<String> = list.split(',').map(|value| value.trim().to_owned()).collect();
        values.sort_unstable();
        match operator.trim_end() {
            "in" if self.accepts_list(space, &values) => Some(LabelCondition::In(values)),
            "notin" if self.accepts_list(space, &values) => Some(LabelCondition::NotIn(values)),
            _ => None,
        }
    }

    fn accepts_value(self, operator: &str, value: &str) -> bool {
        // In `a=b!=c`, the operator is `!=`, and `a=b` is not a key.
        let is_ambiguous = EQUALITY_OPERATORS.iter().take_while(|it| **it != operator).any(|it| value.contains(it));
        match self {
            Self::Api => !is_ambiguous && !value.ends_with(')'),
            Self::Kustomize => !is_ambiguous && !value.contains('('),
            Self::Subscription | Self::DependsOn => is_word(value),
        }
    }

    /// Returns whether `in` or `notin` is valid with these values, and with `space` between it and the key.
    fn accepts_list(self, space: &str, values: &[String]) -> bool {
        let are_words = || values.iter().all(|value| is_word(value));
        match self {
            Self::Api | Self::Kustomize => true,
            Self::Subscription => are_words(),
            Self::DependsOn => space.ends_with(' ') && are_words(),
        }
    }
}

fn is_word(text: &str) -> bool {
    text.chars().all(is_key_character)
}

const fn is_key_character(character: char) -> bool {
    character.is_ascii_alphanumeric() || matches!(character, '-' | '_' | '.' | '/')
}
