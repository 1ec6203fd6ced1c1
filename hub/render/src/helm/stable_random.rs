//! Keeps a chart's random values, such as generated passwords, stable between renderings.
//!
//! Helm generates new values every time, so such a chart would never be in sync. Here each call to a random function (a
//! draw) is seeded from the location of its result: the resource, the field and, in a longer string, the preceding
//! word. The value therefore survives reordered templates, chart upgrades and additional draws.
//!
//! A trial rendering shows where each result appears. If a result cannot be found by searching (a key, a short number
//! or a hash), an extra rendering changes only that draw and the changed fields identify it. Among several locations,
//! the one that a new chart version is least likely to have added is chosen: Secrets first, then fields that contain
//! only the value.

use std::{borrow::Cow, collections::BTreeMap};

use base64::{Engine as _, engine::general_purpose::STANDARD};
use serde_json::Value as Json;
use sha2::{Digest as _, Sha256};
use windlass_template::go::{Draws, Text};

use super::manifest::ChartDocument;
use crate::error::Problem;

/// The maximum number of random calls whose output field is tracked. Later calls are seeded by call order.
const DRAWS_MAX: usize = 64;
/// The minimum length of a random value that is searched for in the output. Shorter strings could match by accident.
const FOUND_MIN: usize = 8;
/// The minimum length of a random value that is masked in resource names. Shorter strings could match by accident.
const MASKED_MIN: usize = 4;

/// The minimum length of a word that identifies a position in a line. Shorter words could match by accident.
const WORD_MIN: usize = 3;

type Seed = [u8; 32];

/// A callback that renders the chart with the given seeds. It returns the documents and the result of each random call
/// that produced a string.
pub(super) type Render<'r> = dyn Fn(Draws) -> Result<(Vec<ChartDocument>, Vec<Option<Text>>), Problem> + 'r;

/// Renders a chart with each random value derived from `secret` and from the field in which the value appears.
pub(super) fn render_with_stable_values(secret: &Seed, render: &Render<'_>) -> Result<Vec<ChartDocument>, Problem> {
    let ours = |what: &str, number: usize| seed(secret, &format!("{what} {number}"));
    let plain: Vec<Seed> = (0..DRAWS_MAX).map(|number| ours("plain", number)).collect();
    let trial = |seeds| render(Draws::new(seeds, ours("trial", 0)).on_trial());
    let (first, drawn) = trial(plain.clone())?;
    if drawn.is_empty() {
        return Ok(first);
    }
    let fields = fields(&first, &drawn);
    // Render again with other seeds: text that appears in both outputs is not random.
    let (other, others) = trial((0..DRAWS_MAX).map(|number| ours("other", number)).collect())?;
    let written = self::fields(&other, &others);
    let mut taken: BTreeMap<(&str, String), usize> = BTreeMap::new();
    let mut seeds = Vec::with_capacity(drawn.len().min(DRAWS_MAX));
    for (number, text) in drawn.iter().take(DRAWS_MAX).enumerate() {
        let text = text.as_ref().map(Text::to_str).filter(|text| text.len() >= FOUND_MIN);
        let mut places: Vec<ValueLocation<'_>> =
            text.iter().flat_map(|text| ValueLocation::all_of(&fields, text)).collect();
        if places.is_empty() {
            let mut seeds = plain.clone();
            seeds.iter_mut().skip(number).take(1).for_each(|seed| *seed = ours("changed", number));
            let (other, drawn) = trial(seeds)?;
            let other = self::fields(&other, &drawn);
            let pairs = fields.iter().zip(&other).enumerate();
            places.extend(pairs.filter_map(|(index, (field, other))| ValueLocation::of_change(index, field, other)));
        }
        seeds.push(
            match places.iter().min_by_key(|place| (!place.field.is_secret, !place.is_alone, place.field.name.as_str()))
            {
                None => ours("draw", number),
                Some(place) => {
                    let word = written.get(place.index).map(|written| place.word(written)).unwrap_or_default();
                    let others = taken.entry((place.field.name.as_str(), word.clone())).or_default();
                    *others += 1;
                    seed(secret, &format!("place {} {word} {others}", place.field.name))
                }
            },
        );
    }
    render(Draws::new(seeds, ours("others", 0))).map(|(documents, _)| documents)
}

fn seed(secret: &Seed, what: &str) -> Seed {
    Sha256::new().chain_update(secret).chain_update(what).finalize().into()
}

/// A scalar field of a rendered resource.
struct Field {
    /// The resource's identity and the field path, with random parts of the identity masked.
    name: String,
    is_secret: bool,
    /// The field's value, base64-decoded if it is in a Secret's `data`.
    text: String,
}

/// A position in the rendered output at which a random value appears.
struct ValueLocation<'f> {
    index: usize,
    field: &'f Field,
    start: usize,
    /// Whether the random value is the field's entire content.
    is_alone: bool,
}

impl<'f> ValueLocation<'f> {
    fn all_of(fields: &'f [Field], text: &str) -> impl Iterator<Item = Self> {
        fields.iter().enumerate().filter_map(move |(index, field)| {
            let start = field.text.find(text)?;
            Some(Self { index, field, start, is_alone: field.text.trim().len() == text.trim().len() })
        })
    }

    /// Returns the position at which `field` and `other` start to differ, or `None` if they are equal.
    fn of_change(index: usize, field: &'f Field, other: &Field) -> Option<Self> {
        if field.text == other.text {
            return None;
        }
        let same = |(one, other): &(char, char)| one == other;
        let before = field.text.chars().zip(other.text.chars()).take_while(same);
        let start: usize = before.map(|(one, _)| one.len_utf8()).sum();
        let after = field.text.chars().rev().zip(other.text.chars().rev()).take_while(same).count();
        // Two random values can share a few characters by accident.
        Some(Self { index, field, start, is_alone: start < MASKED_MIN && after < MASKED_MIN })
    }

    /// Returns the last non-random word before this position on the same line, which is typically a configuration key.
    fn word(&self, written: &Field) -> String {
        if self.is_alone {
            return String::new();
        }
        let line = self.field.text.get(..self.start).and_then(|before| before.rsplit('\n').next()).unwrap_or_default();
        // The characters directly before the position may belong to the random value.
        let line = line.trim_end_matches(char::is_alphanumeric);
        let words = line.rsplit(|char: char| !char.is_alphanumeric() && !matches!(char, '_' | '-' | '.'));
        let mut words = words.filter(|word| word.len() >= WORD_MIN);
        words.find(|word| written.text.contains(word)).unwrap_or_default().to_owned()
    }
}

/// Returns `text` with each random value replaced by `*`.
fn masked(text: &str, drawn: &[Cow<'_, str>]) -> String {
    let mut masked = text.to_owned();
    for one in drawn.iter().filter(|one| one.len() >= MASKED_MIN) {
        if masked.contains(&**one) {
            masked = masked.replace(&**one, "*");
        }
    }
    masked
}

fn fields(documents: &[ChartDocument], drawn: &[Option<Text>]) -> Vec<Field> {
    let drawn: Vec<Cow<'_, str>> = drawn.iter().flatten().map(Text::to_str).collect();
    let mut fields = Vec::new();
    for value in documents.iter().flat_map(|document| &document.values) {
        let part = |name: &str| value.pointer(name).and_then(Json::as_str).unwrap_or_default();
        let object = ["/apiVersion", "/kind", "/metadata/namespace", "/metadata/name"].map(part).join(" ");
        let is_secret = part("/kind") == "Secret";
        gather(value, is_secret, &mut masked(&object, &drawn), &mut fields);
    }
    fields
}

fn gather(value: &Json, is_secret: bool, path: &mut String, fields: &mut Vec<Field>) {
    let length = path.len();
    let mut go_on = |step: &str, value: &Json| {
        path.push('/');
        path.push_str(step);
        gather(value, is_secret, path, fields);
        path.truncate(length);
    };
    match value {
        Json::Object(map) => map.iter().for_each(|(key, value)| go_on(key, value)),
        Json::Array(list) => {
            for (index, value) in list.iter().enumerate() {
                // Use the name of a container or variable if it has one, because its index changes when items are
                // inserted.
                match value.get("name").and_then(Json::as_str) {
                    Some(name) => go_on(name, value),
                    None => go_on(&index.to_string(), value),
                }
            }
        }
        _ => {
            let text = value.as_str().map_or_else(|| value.to_string(), str::to_owned);
            let is_encoded = is_secret && path.contains("/data/");
            let decoded = is_encoded.then(|| STANDARD.decode(&text).ok()).flatten();
            let text = decoded.and_then(|bytes| String::from_utf8(bytes).ok()).unwrap_or(text);
            fields.push(Field { name: path.clone(), is_secret, text });
        }
    }
}
