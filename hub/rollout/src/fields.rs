//! Determines whether a document still contains part of a change, field by field.

use std::collections::{BTreeMap, BTreeSet};

use serde_json::Value;

use crate::Repetition;

/// The field that identifies an item in most lists of Kubernetes.
const ITEM_KEY: &str = "name";

/// The part of a change that a later version keeps.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct KeptFields {
    /// The paths of the kept fields, without their values.
    pub paths: Vec<String>,
    /// Whether another field of the change is not kept.
    pub is_partial: bool,
}

impl KeptFields {
    /// Returns the result for manifests that cannot be read. They count as keeping the whole change.
    #[must_use]
    pub fn unknown() -> Self {
        Self { paths: vec!["manifests that the hub cannot read".to_owned()], is_partial: false }
    }

    #[must_use]
    pub const fn repetition(&self) -> Repetition {
        match (self.paths.is_empty(), self.is_partial) {
            (true, _) => Repetition::Nothing,
            (false, true) => Repetition::Part,
            (false, false) => Repetition::All,
        }
    }
}

/// Returns the differences between `good` and `bad` that `candidate` keeps: the values that `bad` has set, and the absence
/// of those that `bad` has removed.
///
/// List items are matched by name. Items without a name, and the lines of a string, are matched by value, so that an
/// insertion does not hide a value that is kept.
#[must_use]
pub fn kept_fields(good: &Value, bad: &Value, candidate: &Value) -> KeptFields {
    let [good, bad, candidate] = [good, bad, candidate].map(flatten);
    let paths: BTreeSet<&Path<'_>> = good.keys().chain(bad.keys()).collect();
    let none = Values::new();
    let changed = paths.into_iter().filter_map(|path| {
        let [good, bad, candidate] = [&good, &bad, &candidate].map(|fields| fields.get(path).unwrap_or(&none));
        let is_removed = bad.is_empty() && !path.contains(&Segment::Any);
        let is_kept = if is_removed { candidate.is_empty() } else { keeps_values(good, bad, candidate) };
        // The fields of an object are compared on their own.
        (good != bad && !bad.contains_key(&Atom::Fields)).then_some((path, is_kept))
    });
    let changed: Vec<(&Path<'_>, bool)> = changed.collect();
    let mut found = KeptFields::default();
    for (index, (path, is_kept)) in changed.iter().enumerate() {
        // A list stands for its order only if none of its items has changed.
        let mut below = changed.iter().skip(index + 1).take_while(|(other, _)| other.starts_with(path));
        if *is_kept {
            found.paths.extend((!below.any(|(_, is_kept)| *is_kept)).then(|| describe(path)));
        } else {
            found.is_partial |= below.next().is_none();
        }
    }
    found
}

fn describe(path: &Path<'_>) -> String {
    let segments = path.iter().map(|segment| match segment {
        Segment::Field(field) => format!(".{field}"),
        Segment::Named(name) => format!("[{name}]"),
        Segment::Any => "[]".to_owned(),
    });
    String::from_iter(segments).trim_start_matches('.').to_owned()
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum Segment<'a> {
    Field(&'a str),
    Named(&'a str),
    /// An item without a name, or a line.
    Any,
}

#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum Atom {
    /// An object that is not empty.
    Fields,
    Text(String),
}

type Path<'a> = Vec<Segment<'a>>;
/// The number of times that each value occurs at one path.
type Values = BTreeMap<Atom, usize>;

fn keeps_values(good: &Values, bad: &Values, candidate: &Values) -> bool {
    let count = |values: &Values, atom: &Atom| values.get(atom).copied().unwrap_or_default();
    let added = || bad.iter().map(|(atom, times)| (atom, times.saturating_sub(count(good, atom))));
    let missing = good.iter().map(|(atom, times)| times.saturating_sub(count(bad, atom).max(count(candidate, atom))));
    // Each added value may have replaced a missing one, which need not come back.
    added().any(|(atom, times)| times > 0 && count(candidate, atom) > count(good, atom))
        || missing.sum::<usize>() > added().map(|(_, times)| times).sum()
}

fn flatten(document: &Value) -> BTreeMap<Path<'_>, Values> {
    let mut found: BTreeMap<Path<'_>, Values> = BTreeMap::new();
    let mut add = |path, atom| *found.entry(path).or_default().entry(atom).or_default() += 1;
    let mut pending = vec![(Path::new(), document)];
    while let Some((path, value)) = pending.pop() {
        let below = |segment| [path.as_slice(), &[segment]].concat();
        match value {
            Value::Object(fields) if !fields.is_empty() => {
                let is_named = matches!(path.last(), Some(Segment::Named(_))) && fields.len() > 1;
                let own = fields.iter().filter(|(field, _)| !is_named || *field != ITEM_KEY);
                pending.extend(own.map(|(field, value)| (below(Segment::Field(field)), value)));
                add(path, Atom::Fields);
                continue;
            }
            Value::Array(items) => pending.extend(items.iter().map(|item| {
                (below(item.get(ITEM_KEY).and_then(Value::as_str).map_or(Segment::Any, Segment::Named)), item)
            })),
            Value::String(text) if text.contains('\n') => {
                text.lines().for_each(|line| add(below(Segment::Any), Atom::Text(line.to_owned())));
            }
            _ => {}
        }
        // A list or a string is also compared as a whole, because a change can consist only of its order.
        add(path, Atom::Text(value.to_string()));
    }
    found
}
