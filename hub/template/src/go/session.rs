//! The state of one rendering: its remaining limits, and the time and random seed that the caller supplies.

use std::{
    cell::{Cell, RefCell},
    collections::BTreeMap,
    rc::Rc,
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering},
    },
};

use regex::Regex;

use super::{
    Error,
    text::Text,
    value::{Map, Value},
};
use crate::Limits;

/// The maximum nesting depth of statements and pipelines across all running templates, which bounds stack use. Each
/// recursive template call uses about four levels.
const LEVELS_MAX: usize = 600;

/// The number of string bytes that cost one step to create.
const BYTES_PER_STEP: usize = 64;

/// The maximum number of cached compiled regular expressions. Charts reuse a few patterns, and each can take megabytes.
const EXPRESSIONS_MAX: usize = 16;

/// The current time and random seed for a rendering. The caller supplies both so that rendering is reproducible.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct TimeAndSeed {
    /// The value of `now`, in milliseconds since the Unix epoch.
    pub now_millis: i64,
    /// The seed for all random functions. Equal seeds produce equal values.
    pub seed: [u8; 32],
}

/// A random source with a separate seed for each call of a random function (a draw), so that each result can be
/// controlled individually.
#[derive(Debug)]
pub struct Draws {
    seeds: Vec<[u8; 32]>,
    others: [u8; 32],
    is_trial: bool,
    /// The finished random calls.
    given: RefCell<Vec<Drawn>>,
    /// The texts that replace the results of some calls, by the call's number.
    values: BTreeMap<usize, String>,
    /// The number of random bytes that the current function call has used, or `None` if it has used none yet.
    used: Cell<Option<u64>>,
}

/// The result of one call of a random function.
#[derive(Clone, Debug)]
pub struct Drawn {
    /// `None` if the result is not a string.
    pub text: Option<Text>,
    /// Whether any other result would do. A hash or a certificate also depends on the call's arguments.
    pub is_pure: bool,
}

/// The source of the objects that Helm's `lookup` returns.
pub trait Objects: std::fmt::Debug {
    /// Returns the object or list for an API version, a kind, a namespace and a name.
    ///
    /// # Errors
    /// Returns the message with which the template fails.
    fn lookup(&self, arguments: [String; 4]) -> Result<serde_json::Value, String>;
}

impl Draws {
    /// Creates a source that uses `seeds` for the first random calls. Later seeds are derived from `others` and the
    /// call's number.
    #[must_use]
    pub fn new(seeds: Vec<[u8; 32]>, others: [u8; 32]) -> Self {
        Self {
            seeds,
            others,
            is_trial: false,
            given: RefCell::default(),
            values: BTreeMap::new(),
            used: Cell::new(None),
        }
    }

    /// Marks the rendering as a trial whose output is discarded, which allows generating shorter keys.
    #[must_use]
    pub fn on_trial(self) -> Self {
        Self { is_trial: true, ..self }
    }

    #[must_use]
    pub const fn is_trial(&self) -> bool {
        self.is_trial
    }

    /// Replaces the results of the calls with these numbers.
    #[must_use]
    pub fn with_values(self, values: BTreeMap<usize, String>) -> Self {
        Self { values, ..self }
    }

    fn fill(&self, bytes: &mut [u8]) {
        let number = self.given.borrow().len();
        let seed = self.seeds.get(number).copied().unwrap_or_else(|| {
            let number = u64::try_from(number).unwrap_or(u64::MAX);
            *blake3::keyed_hash(&self.others, &number.to_le_bytes()).as_bytes()
        });
        let mut stream = blake3::Hasher::new_keyed(&seed).finalize_xof();
        stream.set_position(self.used.get().unwrap_or_default());
        stream.fill(bytes);
        self.used.set(Some(stream.position()));
    }

    fn end(&self, function: &str, result: Option<&mut Value>) {
        if self.used.take().is_none() {
            return;
        }
        let mut given = self.given.borrow_mut();
        let text = match result {
            Some(result @ Value::Text(_)) => {
                if let Some(value) = self.values.get(&given.len()) {
                    *result = value.as_str().into();
                }
                if let Value::Text(text) = result { Some(text.clone()) } else { None }
            }
            _ => None,
        };
        let is_pure = function.starts_with("rand") || matches!(function, "uuidv4" | "genPrivateKey");
        given.push(Drawn { text, is_pure });
    }
}

/// The limits, caches and random source shared by all templates of one rendering.
#[derive(Debug)]
pub struct Session {
    limits: Limits,
    circumstances: Option<TimeAndSeed>,
    has_used_circumstances: Cell<bool>,
    has_used_time: Cell<bool>,
    /// The time for which certificates are issued, if it is not the result of `now`.
    certificate_millis: Option<i64>,
    has_issued_certificate: Cell<bool>,
    objects: Option<Rc<dyn Objects>>,
    draws: Option<Draws>,
    given_up: Option<Arc<AtomicBool>>,
    steps: Cell<usize>,
    output: Cell<usize>,
    levels: Cell<usize>,
    /// The number of random bytes used so far.
    drawn: Cell<u64>,
    /// The map entries that were set to a container during rendering. Only these can form reference cycles, so they are
    /// removed on drop to avoid leaks.
    changed: RefCell<Vec<(Map, Text)>>,
    /// The cache of compiled regular expressions: one map for any input, and one for ASCII-only input.
    expressions: RefCell<[BTreeMap<String, Rc<Regex>>; 2]>,
}

impl Session {
    /// Creates a rendering session. If `circumstances` is `None`, functions that need the time or random values return
    /// an error.
    #[must_use]
    pub fn new(limits: &Limits, circumstances: Option<TimeAndSeed>) -> Self {
        Self {
            limits: *limits,
            circumstances,
            has_used_circumstances: Cell::new(false),
            has_used_time: Cell::new(false),
            certificate_millis: None,
            has_issued_certificate: Cell::new(false),
            objects: None,
            draws: None,
            given_up: None,
            steps: Cell::new(0),
            output: Cell::new(0),
            levels: Cell::new(0),
            drawn: Cell::new(0),
            changed: RefCell::new(Vec::new()),
            expressions: RefCell::default(),
        }
    }

    /// Uses `draws` as the random source instead of the session's seed.
    #[must_use]
    pub fn with_draws(mut self, draws: Draws) -> Self {
        self.draws = Some(draws);
        self
    }

    /// Issues certificates that are valid at this time, whatever `now` returns.
    #[must_use]
    pub const fn with_certificate_time(mut self, millis: Option<i64>) -> Self {
        self.certificate_millis = millis;
        self
    }

    /// Answers `lookup` from `objects`. It otherwise finds nothing.
    #[must_use]
    pub fn with_objects(mut self, objects: Rc<dyn Objects>) -> Self {
        self.objects = Some(objects);
        self
    }

    pub(crate) fn objects(&self) -> Option<&dyn Objects> {
        self.objects.as_deref()
    }

    /// Sets a cancellation flag. The rendering fails soon after the flag becomes true.
    #[must_use]
    pub fn with_cancellation(mut self, given_up: Option<Arc<AtomicBool>>) -> Self {
        self.given_up = given_up;
        self
    }

    /// Takes the results of the random calls recorded since [`Self::with_draws`].
    #[must_use]
    pub fn drawn(&self) -> Vec<Drawn> {
        self.draws.as_ref().map(|draws| draws.given.take()).unwrap_or_default()
    }

    /// Returns whether this is a trial rendering whose output is discarded.
    pub(crate) fn is_trial(&self) -> bool {
        self.draws.as_ref().is_some_and(|draws| draws.is_trial)
    }

    /// Records that a function has returned, so that the next random call gets a new seed.
    pub(super) fn end_draw(&self, function: &str, result: Option<&mut Value>) {
        if let Some(draws) = &self.draws {
            draws.end(function, result);
        }
    }

    /// Charges `steps` to the work limit. A statement, a call or a list element costs one step.
    ///
    /// # Errors
    /// Returns [`Error::Limit`] if the step limit is exceeded. Also fails if the rendering was cancelled.
    pub fn charge_steps(&self, steps: usize) -> Result<(), Error> {
        if self.given_up.as_ref().is_some_and(|given_up| given_up.load(Ordering::Relaxed)) {
            return Err("rendering took too long".into());
        }
        self.steps.set(self.steps.get().saturating_add(steps));
        let limit = self.limits.steps;
        if self.steps.get() > limit { Err(Error::Limit { name: "steps", limit }) } else { Ok(()) }
    }

    /// Returns the number of steps used so far.
    #[must_use]
    pub fn steps(&self) -> usize {
        self.steps.get()
    }

    /// Charges for a string of length `bytes` before it is built, so that a short template cannot allocate a huge one.
    ///
    /// # Errors
    /// Returns [`Error::Limit`] if the string is too long or the step limit is exceeded.
    pub fn charge_text(&self, bytes: usize) -> Result<(), Error> {
        self.check_size(bytes)?;
        self.charge_steps(bytes / BYTES_PER_STEP)
    }

    /// Checks that a string of length `bytes` is within the output size limit.
    pub(crate) fn check_size(&self, bytes: usize) -> Result<(), Error> {
        let limit = self.limits.output_bytes;
        if bytes > limit { Err(Error::Limit { name: "bytes", limit }) } else { Ok(()) }
    }

    /// Adds `bytes` to the total output size and checks the limit.
    pub(crate) fn output(&self, bytes: usize) -> Result<(), Error> {
        self.output.set(self.output.get().saturating_add(bytes));
        let limit = self.limits.output_bytes;
        if self.output.get() > limit { Err(Error::Limit { name: "bytes", limit }) } else { Ok(()) }
    }

    /// Enters a nesting level and checks the depth limit. Pair it with [`Self::leave`].
    pub(super) fn enter(&self) -> Result<(), Error> {
        self.levels.set(self.levels.get() + 1);
        if self.levels.get() > LEVELS_MAX {
            return Err(Error::Limit { name: "levels of nested templates", limit: LEVELS_MAX });
        }
        Ok(())
    }

    pub(super) fn leave(&self) {
        self.levels.set(self.levels.get().saturating_sub(1));
    }

    /// Returns whether a template has used the time or a random value. If not, the output is independent of both.
    #[must_use]
    pub const fn has_used_circumstances(&self) -> bool {
        self.has_used_circumstances.get()
    }

    /// Returns whether a template has used the result of `now`.
    #[must_use]
    pub const fn has_used_time(&self) -> bool {
        self.has_used_time.get()
    }

    #[must_use]
    pub const fn has_issued_certificate(&self) -> bool {
        self.has_issued_certificate.get()
    }

    /// Returns the time at which a new certificate must be valid.
    pub(crate) fn certificate_millis(&self) -> Result<i64, Error> {
        self.has_issued_certificate.set(true);
        self.certificate_millis.map_or_else(|| self.now_millis(), Ok)
    }

    /// Returns the value of `now`, in milliseconds since the Unix epoch.
    ///
    /// # Errors
    /// The caller supplied no time.
    pub fn now_millis(&self) -> Result<i64, Error> {
        self.has_used_circumstances.set(true);
        self.has_used_time.set(true);
        let now = self.circumstances.map(|circumstances| circumstances.now_millis);
        now.ok_or_else(|| {
            Error::from(
                "the current time is not available in this template, because it must produce the same \
                 output on every rendering",
            )
        })
    }

    /// Fills `bytes` with pseudorandom data, which is the same in every rendering with the same seed.
    ///
    /// # Errors
    /// The caller supplied no seed.
    pub fn random(&self, bytes: &mut [u8]) -> Result<(), Error> {
        self.has_used_circumstances.set(true);
        if let Some(draws) = &self.draws {
            draws.fill(bytes);
            return Ok(());
        }
        let seed = self.circumstances.map(|circumstances| circumstances.seed);
        let seed = seed.ok_or(
            "random values are not available in this template, because it must produce the same \
             output on every rendering",
        )?;
        let mut stream = blake3::Hasher::new_keyed(&seed).finalize_xof();
        stream.set_position(self.drawn.get());
        stream.fill(bytes);
        self.drawn.set(stream.position());
        Ok(())
    }

    /// Returns the compiled regular expression for `pattern`, from the cache if possible.
    pub(crate) fn expression(
        &self,
        pattern: &str,
        is_ascii: bool,
        compile: fn(&str, bool) -> Result<Regex, String>,
    ) -> Result<Rc<Regex>, String> {
        let mut expressions = self.expressions.borrow_mut();
        let [any, ascii] = &mut *expressions;
        let count = any.len() + ascii.len();
        let kept = if is_ascii { ascii } else { any };
        if let Some(known) = kept.get(pattern) {
            return Ok(Rc::clone(known));
        }
        let compiled = Rc::new(compile(pattern, is_ascii)?);
        if count < EXPRESSIONS_MAX {
            kept.insert(pattern.to_owned(), Rc::clone(&compiled));
        }
        Ok(compiled)
    }

    /// Sets a key in a shared map. A container value is removed again when the session ends, to break reference cycles.
    pub fn insert(&self, map: &Map, key: Text, value: Value) {
        if matches!(value, Value::Map(_) | Value::List(_) | Value::Object(_)) {
            self.changed.borrow_mut().push((map.clone(), key.clone()));
        }
        map.insert(key, value);
    }
}

impl Drop for Session {
    fn drop(&mut self) {
        for (map, key) in self.changed.take() {
            map.remove(key.bytes());
        }
    }
}
