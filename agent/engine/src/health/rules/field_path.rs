//! Field paths in health rules, such as `.status.listeners[].name` or `.metadata.labels[example.com/tier]`.

use std::borrow::Cow;

use serde_json::Value;

/// A path into an object.
///
/// `[]` selects all elements of a list or map, `[=text]` those that equal a string, `[0]` the first, `[-1]` the last, and `[name]` a
/// key with dots. `.a|.b` falls back to `.b` if `.a` is empty. `.a+.b` selects both, so their amount is the sum.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct FieldPath {
    /// Whether the path starts at the current list element (`{name}`, `@.name`) instead of the object
    /// (`{.metadata.name}`).
    is_relative: bool,
    /// Whether the path has the prefix `#`, and evaluates to the number of selected values.
    is_count: bool,
    segments: Vec<Segment>,
    next: Option<(Join, Box<Self>)>,
}

/// The operator between two field paths: `|` or `+`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Join {
    Fallback,
    Sum,
}

#[derive(Clone, Debug, PartialEq, Eq)]
enum Segment {
    Key(&'static str),
    All,
    Equal(&'static str),
    First,
    Last,
}

/// One value that a field path selects. `value` is `None` if the field is missing.
#[derive(Clone, Copy, Debug)]
pub(super) struct SelectedValue<'a> {
    /// The innermost list element on the path, or the object itself if the path has no list.
    pub(super) element: &'a Value,
    pub(super) value: Option<&'a Value>,
}

/// A field value in the form used for comparisons. A missing field equals both zero and the empty string, because
/// Kubernetes omits those values.
#[derive(Clone, Debug, PartialEq)]
pub(super) enum FieldValue<'a> {
    Nothing,
    Number(f64),
    Text(Cow<'a, str>),
}

impl FieldPath {
    /// Parses a field path. Returns `None` if a bracket is not closed or a field name is empty.
    pub(super) fn parse(text: &'static str) -> Option<Self> {
        let (text, next) = match text.split_at(text.find(['|', '+']).unwrap_or(text.len())) {
            (text, "") => (text, None),
            (text, rest) => {
                let join = if rest.starts_with('|') { Join::Fallback } else { Join::Sum };
                (text, Some((join, Box::new(Self::parse(rest.get(1..)?)?))))
            }
        };
        let (is_count, text) = text.strip_prefix('#').map_or((false, text), |rest| (true, rest));
        let text = text.strip_prefix("@.").unwrap_or(text);
        let (is_relative, mut rest) = text.strip_prefix('.').map_or((true, text), |rest| (false, rest));
        let mut segments = Vec::new();
        while !rest.is_empty() {
            if let Some(inner) = rest.strip_prefix('[') {
                let (name, behind) = inner.split_once(']')?;
                segments.push(match name {
                    "" => Segment::All,
                    "-1" => Segment::Last,
                    "0" => Segment::First,
                    name => name.strip_prefix('=').map_or(Segment::Key(name), Segment::Equal),
                });
                rest = behind.strip_prefix('.').unwrap_or(behind);
            } else {
                let end = rest.find(['.', '[']).unwrap_or(rest.len());
                let (name, behind) = rest.split_at(end);
                if name.is_empty() {
                    return None;
                }
                segments.push(Segment::Key(name));
                rest = behind.strip_prefix('.').unwrap_or(behind);
            }
        }
        (!segments.is_empty()).then_some(Self { is_relative, is_count, segments, next })
    }

    pub(super) const fn is_relative(&self) -> bool {
        self.is_relative
    }

    pub(super) const fn is_count(&self) -> bool {
        self.is_count
    }

    /// Returns the last field name in the path.
    pub(super) fn name(&self) -> &'static str {
        let keys = self.segments.iter().rev();
        keys.filter_map(|segment| if let Segment::Key(name) = segment { Some(*name) } else { None })
            .next()
            .unwrap_or("")
    }

    pub(super) fn find<'a>(&self, object: &'a Value, element: &'a Value) -> Vec<SelectedValue<'a>> {
        let mut found = Vec::new();
        let start = if self.is_relative { element } else { object };
        walk(&self.segments, start, start, &mut found);
        let is_empty = |found: &SelectedValue<'_>| found.value.is_none_or(|value| value == "");
        match &self.next {
            Some((Join::Sum, next)) => found.extend(next.find(object, element)),
            Some((Join::Fallback, next)) if found.iter().all(is_empty) => return next.find(object, element),
            Some((Join::Fallback, _)) | None => {}
        }
        found
    }

    /// Returns the selected values combined into one: their count for a `#` path, otherwise their sum or their joined
    /// strings.
    pub(super) fn amount<'a>(&self, object: &'a Value, element: &'a Value) -> FieldValue<'a> {
        let found = self.find(object, element);
        let values = found.iter().filter_map(|it| it.value);
        if self.is_count {
            // Lists of a Kubernetes object are far from 2^32 elements.
            return FieldValue::Number(f64::from(u32::try_from(values.count()).unwrap_or(u32::MAX)));
        }
        values.map(FieldValue::of).fold(FieldValue::Nothing, FieldValue::and)
    }
}

fn walk<'a>(segments: &[Segment], value: &'a Value, element: &'a Value, found: &mut Vec<SelectedValue<'a>>) {
    let Some((segment, rest)) = segments.split_first() else {
        found.push(SelectedValue { element, value: Some(value).filter(|value| !value.is_null()) });
        return;
    };
    match (segment, value) {
        (Segment::Key(name), _) => match value.get(name) {
            Some(inner) => walk(rest, inner, element, found),
            // A missing list selects no values, whereas a missing field selects one missing value.
            None if rest.contains(&Segment::All) => {}
            None => found.push(SelectedValue { element, value: None }),
        },
        (Segment::All, Value::Array(list)) => list.iter().for_each(|inner| walk(rest, inner, inner, found)),
        (Segment::All, Value::Object(map)) => map.values().for_each(|inner| walk(rest, inner, inner, found)),
        (Segment::Equal(text), _) => {
            let mut all = Vec::new();
            walk(&[Segment::All], value, element, &mut all);
            let equal = all.iter().filter_map(|it| it.value).filter(|inner| inner.as_str() == Some(*text));
            equal.for_each(|inner| walk(rest, inner, inner, found));
        }
        (Segment::First, Value::Array(list)) => {
            list.first().into_iter().for_each(|inner| walk(rest, inner, inner, found))
        }
        (Segment::Last, Value::Array(list)) => {
            list.last().into_iter().for_each(|inner| walk(rest, inner, inner, found))
        }
        (Segment::All | Segment::First | Segment::Last, _) => {}
    }
}

impl<'a> FieldValue<'a> {
    pub(super) fn of(value: &'a Value) -> Self {
        match value {
            Value::String(text) => Self::read(Cow::Borrowed(text)),
            Value::Number(number) => number.as_f64().map_or(Self::Nothing, Self::Number),
            Value::Bool(true) => Self::Text(Cow::Borrowed("true")),
            Value::Bool(false) => Self::Text(Cow::Borrowed("false")),
            Value::Null | Value::Array(_) | Value::Object(_) => Self::Nothing,
        }
    }

    /// Converts a string, treating a numeric string as a number. Some controllers write `observedGeneration: "3"`.
    pub(super) fn read(text: Cow<'a, str>) -> Self {
        if text.is_empty() {
            return Self::Nothing;
        }
        // A longer string of digits is probably a hash.
        let is_number = text.len() <= 15 && text.bytes().all(|byte| byte.is_ascii_digit() || b".-".contains(&byte));
        match text.parse::<f64>() {
            Ok(number) if is_number => Self::Number(number),
            _ => Self::Text(text),
        }
    }

    fn and(self, other: Self) -> Self {
        match (self, other) {
            (Self::Nothing, other) | (other, Self::Nothing) => other,
            (Self::Number(a), Self::Number(b)) => Self::Number(a + b),
            (a, b) => Self::Text(Cow::Owned(format!("{a}, {b}"))),
        }
    }

    /// Compares two values. Returns `None` if one is a number and the other is a string.
    pub(super) fn compare(&self, other: &Self) -> Option<std::cmp::Ordering> {
        match (self, other) {
            (Self::Nothing, Self::Nothing) => Some(std::cmp::Ordering::Equal),
            (Self::Nothing, Self::Number(b)) => 0.0_f64.partial_cmp(b),
            (Self::Number(a), Self::Nothing) => a.partial_cmp(&0.0),
            (Self::Number(a), Self::Number(b)) => a.partial_cmp(b),
            (Self::Nothing, Self::Text(b)) => Some("".cmp(b)),
            (Self::Text(a), Self::Nothing) => Some((**a).cmp("")),
            (Self::Text(a), Self::Text(b)) => Some(a.cmp(b)),
            (Self::Number(_), Self::Text(_)) | (Self::Text(_), Self::Number(_)) => None,
        }
    }
}

impl std::fmt::Display for FieldValue<'_> {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        match self {
            Self::Nothing => Ok(()),
            Self::Number(number) => write!(f, "{number}"),
            Self::Text(text) => f.write_str(text),
        }
    }
}
