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
//!
//! A random value or a time in a Pod's annotation or a Job's name exists to restart or rerun something at each upgrade. It is
//! derived from the content of the trial, so it changes with the manifests and only then.

mod fields;

use std::collections::BTreeMap;

use sha2::{Digest as _, Sha256};
use windlass_model::generated_values::GeneratedField;
use windlass_template::go::{Drawn, Draws, Text, TimeAndSeed};

pub(super) use self::fields::{Field, fields, gather};
use self::fields::{ValueLocation, masked};
use super::manifest::ChartDocument;
use crate::error::Problem;

/// The maximum number of random calls whose output field is tracked. Later calls are seeded by call order.
const DRAWS_MAX: usize = 64;
/// The minimum length of a random value that is searched for in the output. Shorter strings could match by accident.
const FOUND_MIN: usize = 8;
/// The range of the times that stand for a change of the manifests: one year, in milliseconds.
const TIMES: i64 = 365 * 86_400_000;
/// A shift that changes every part of a formatted time.
const TIME_SHIFT: i64 = 400 * 86_400_000 + 3_661_001;

type Seed = [u8; 32];

/// The result of one rendering.
pub(super) struct Pass {
    pub(super) documents: Vec<ChartDocument>,
    pub(super) drawn: Vec<Drawn>,
    pub(super) has_used_time: bool,
}

/// A value that the chart has generated, with the whole text of its field in a Secret.
#[derive(Clone, Debug)]
pub(crate) struct GeneratedValue {
    pub(crate) field: GeneratedField,
    pub(crate) text: Vec<u8>,
}

/// The inputs of a stable rendering.
pub(super) struct StableRender<'r> {
    pub(super) circumstances: TimeAndSeed,
    /// Whether the time changes with each revision by itself.
    pub(super) is_time_real: bool,
    /// Renders the chart with these random values, and this result of `now`.
    pub(super) render: &'r dyn Fn(Draws, i64) -> Result<Pass, Problem>,
    /// Returns the value that a field already has in the cluster.
    pub(super) known: &'r dyn Fn(&Field) -> Result<Option<String>, Problem>,
}

/// The first trial, with which the others are compared.
struct Baseline {
    seeds: Vec<Seed>,
    fields: Vec<Field>,
    drawn: Vec<Drawn>,
    /// The digest of everything but the random values.
    content: Seed,
}

/// The main location of a generated value in a Secret.
struct SecretValue {
    index: usize,
    /// The number of bytes before and after the value, unless it is alone.
    margins: Option<(usize, usize)>,
    is_replaceable: bool,
    is_certificate: bool,
}

impl StableRender<'_> {
    /// Renders the chart with each random value derived from the seed and from the field in which the value appears.
    pub(super) fn run(&self) -> Result<(Vec<ChartDocument>, Vec<GeneratedValue>), Problem> {
        let now = self.circumstances.now_millis;
        let first = self.first_trial()?;
        let shifts_time = first.has_used_time && !self.is_time_real;
        if first.drawn.is_empty() && !shifts_time {
            return Ok((first.documents, Vec::new()));
        }
        let content = first.documents.iter().fold(Sha256::new(), |digest, it| digest.chain_update(&it.text));
        let (fields, content) = (fields(&first.documents, &first.drawn), content.finalize().into());
        let baseline = Baseline { seeds: trial_seeds("plain"), fields, drawn: first.drawn, content };
        let now = if shifts_time { self.time(&baseline)? } else { now };
        let (draws, in_secrets) = self.plan_draws(&baseline)?;
        let Pass { documents, drawn, .. } = (self.render)(draws, now)?;
        let fields = if in_secrets.is_empty() { Vec::new() } else { self::fields(&documents, &drawn) };
        let generated = in_secrets.into_iter().filter_map(|(number, place)| {
            let field = fields.get(place.index)?;
            let text = drawn.get(number).and_then(|it| it.text.as_ref()).map(Text::to_str);
            let found = text.and_then(|text| field.text.find(&*text).map(|start| start..start + text.len()));
            let between = place.margins.map(|(start, end)| start..field.text.len().saturating_sub(end));
            let part = between.map(|between| found.unwrap_or(between));
            let (key, text) = field.secret.as_ref().map(|it| (it.key.clone(), it.bytes.clone()))?;
            let SecretValue { is_replaceable, is_certificate, .. } = place;
            Some(GeneratedValue { field: GeneratedField { key, part, is_replaceable, is_certificate }, text })
        });
        Ok((documents, generated.collect()))
    }

    /// Renders the chart once, with cheap stand-ins for its random values.
    pub(super) fn first_trial(&self) -> Result<Pass, Problem> {
        self.trial(trial_seeds("plain"), self.circumstances.now_millis)
    }

    fn trial(&self, seeds: Vec<Seed>, now: i64) -> Result<Pass, Problem> {
        (self.render)(Draws::new(seeds, seed(&Seed::default(), "trial")).on_trial(), now)
    }

    fn trial_fields(&self, seeds: Vec<Seed>, now: i64) -> Result<Vec<Field>, Problem> {
        self.trial(seeds, now).map(|pass| fields(&pass.documents, &pass.drawn))
    }

    /// Returns the result of `now`.
    fn time(&self, baseline: &Baseline) -> Result<i64, Problem> {
        let now = self.circumstances.now_millis;
        let shifted = self.trial_fields(baseline.seeds.clone(), now.saturating_add(TIME_SHIFT))?;
        let is_trigger =
            baseline.fields.iter().zip(&shifted).any(|(one, other)| one.is_trigger && one.text != other.text);
        let offset = baseline.content.first_chunk().map_or(0, |bytes| i64::from_le_bytes(*bytes).rem_euclid(TIMES));
        Ok(if is_trigger { now.saturating_sub(offset) } else { now })
    }

    /// Returns the fields that change with one draw.
    fn changed_by<'f>(&self, baseline: &'f Baseline, number: usize) -> Result<Vec<ValueLocation<'f>>, Problem> {
        let mut seeds = baseline.seeds.clone();
        seeds.iter_mut().skip(number).take(1).for_each(|own| *own = seed(own, "changed"));
        let other = self.trial_fields(seeds, self.circumstances.now_millis)?;
        let pairs = baseline.fields.iter().zip(&other).enumerate();
        Ok(pairs.filter_map(|(index, (field, other))| ValueLocation::of_change(index, field, other)).collect())
    }

    /// Returns the random source of the final rendering, and the draws that end up in Secrets.
    fn plan_draws(&self, baseline: &Baseline) -> Result<(Draws, Vec<(usize, SecretValue)>), Problem> {
        let secret = &self.circumstances.seed;
        let (mut seeds, mut values, mut in_secrets) = (Vec::new(), BTreeMap::new(), Vec::new());
        if baseline.drawn.is_empty() {
            return Ok((Draws::new(seeds, seed(secret, "others 0")), in_secrets));
        }
        // Render again with other seeds: text that appears in both outputs is not random.
        let other = self.trial(trial_seeds("other"), self.circumstances.now_millis)?;
        let written = fields(&other.documents, &other.drawn);
        let has_hidden_copies = baseline.fields.iter().zip(&written).any(|(one, two)| {
            one.text != two.text && masked(&one.text, &baseline.drawn) != masked(&two.text, &other.drawn)
        });
        let mut taken: BTreeMap<(&str, String), usize> = BTreeMap::new();
        for (number, drawn) in baseline.drawn.iter().take(DRAWS_MAX).enumerate() {
            let text = drawn.text.as_ref().map(Text::to_str).unwrap_or_default();
            let found: Vec<ValueLocation<'_>> = if text.len() < FOUND_MIN {
                Vec::new()
            } else {
                ValueLocation::all_of(&baseline.fields, &text).collect()
            };
            let is_searched = !found.is_empty();
            let places = if is_searched { found } else { self.changed_by(baseline, number)? };
            let rank =
                |place: &&ValueLocation<'_>| (!place.field.is_in_secret, !place.is_alone, place.field.name.clone());
            let Some(place) = places.iter().min_by_key(rank) else {
                seeds.push(seed(secret, &format!("draw {number}")));
                continue;
            };
            let word = written.get(place.index).map(|written| place.word(written)).unwrap_or_default();
            let others = taken.entry((place.field.name.as_str(), word.clone())).or_default();
            *others += 1;
            let is_trigger = places.iter().any(|it| it.field.is_trigger) && places.iter().all(|it| it.field.may_vary);
            let source = if is_trigger { &baseline.content } else { secret };
            seeds.push(seed(source, &format!("place {} {word} {others}", place.field.name)));
            if !drawn.is_pure {
                in_secrets.extend(SecretValue::certificates(&places).map(|value| (number, value)));
                continue;
            }
            if place.field.text.eq_ignore_ascii_case(&text) {
                values.extend((self.known)(place.field)?.map(|value| (number, value)));
            }
            if place.field.secret.is_some() {
                let exact =
                    (is_searched && has_hidden_copies).then(|| self.changed_by(baseline, number)).transpose()?;
                in_secrets.push((number, SecretValue::at(place, exact.as_deref().unwrap_or(&places))));
            }
        }
        Ok((Draws::new(seeds, seed(secret, "others 0")).with_values(values), in_secrets))
    }
}

impl SecretValue {
    /// `affected` are all fields that change with the value.
    fn at(place: &ValueLocation<'_>, affected: &[ValueLocation<'_>]) -> Self {
        let value = &place.field.text;
        let is_literal_copy = |other: &ValueLocation<'_>| {
            other.field.secret.is_some() && value.len() >= FOUND_MIN && other.field.text.contains(value)
        };
        Self {
            index: place.index,
            margins: (!place.is_alone).then_some((place.start, place.after)),
            is_replaceable: place.is_alone && affected.iter().all(|it| it.index == place.index || is_literal_copy(it)),
            is_certificate: false,
        }
    }

    /// Returns the certificates and keys among the fields that change with one draw.
    fn certificates<'a>(affected: &'a [ValueLocation<'_>]) -> impl Iterator<Item = Self> + 'a {
        let is_pem = |it: &&ValueLocation<'_>| it.field.secret.is_some() && it.field.text.starts_with("-----BEGIN ");
        let is_replaceable = affected.iter().all(|it| is_pem(&it));
        let indices: Vec<usize> = affected.iter().filter(is_pem).map(|it| it.index).collect();
        indices.into_iter().map(move |index| Self { index, margins: None, is_replaceable, is_certificate: true })
    }
}

/// Returns the seeds of a trial. They are the same on every hub, and so is the content of the trial.
fn trial_seeds(name: &str) -> Vec<Seed> {
    (0..DRAWS_MAX).map(|number| seed(&Seed::default(), &format!("{name} {number}"))).collect()
}

fn seed(secret: &Seed, what: &str) -> Seed {
    Sha256::new().chain_update(secret).chain_update(what).finalize().into()
}
