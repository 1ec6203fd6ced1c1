//! The steps and memory that one evaluation has used.

use std::{
    cell::{Cell, RefCell},
    collections::BTreeMap,
    sync::{Arc, LazyLock},
};

use regex::Regex;
use windlass_template::{
    Limits,
    go::{Call, Functions, Session, Templates, TimeAndSeed},
};

use crate::{DEPTH_MAX, MEMORY_BYTES_MAX, PATTERNS_MAX, STEPS_MAX, error::Fault, patterns};

/// The number of string bytes that cost one step to read.
const BYTES_PER_STEP: usize = 64;

/// The memory charged for one element of a list or map, in bytes.
const ELEMENT_BYTES: usize = 32;

/// The empty template set that the methods of Go values are called with.
static NO_TEMPLATES: LazyLock<Templates> = LazyLock::new(|| Templates::new(Functions::default()));

/// The limits of one evaluation.
#[derive(Debug)]
pub(crate) struct Budget {
    /// The step counter and the current time, which the methods of Go values use too.
    session: Session,
    /// The bytes allocated so far. Freed memory is not subtracted, so the limit also bounds the time spent copying.
    memory: Cell<usize>,
    /// The regular expressions that the evaluation has used.
    patterns: RefCell<BTreeMap<String, Arc<Regex>>>,
}

impl Budget {
    pub(crate) fn new(now_millis: i64) -> Self {
        let limits = Limits { output_bytes: MEMORY_BYTES_MAX, depth: DEPTH_MAX, steps: STEPS_MAX };
        let session = Session::new(&limits, Some(TimeAndSeed { now_millis, seed: [0; 32] }));
        Self { session, memory: Cell::new(0), patterns: RefCell::default() }
    }

    /// Returns the context for calling a method or function of `windlass-template`.
    pub(crate) fn call(&self) -> Call<'_> {
        Call { session: &self.session, templates: &NO_TEMPLATES }
    }

    pub(crate) fn charge_steps(&self, steps: usize) -> Result<(), Fault> {
        Ok(self.session.charge_steps(steps)?)
    }

    /// Returns the work so far in steps, including that of filling memory.
    pub(crate) fn work(&self) -> usize {
        self.session.steps().min(STEPS_MAX) + self.memory.get().min(MEMORY_BYTES_MAX) / BYTES_PER_STEP
    }

    /// Charges for reading a string of `bytes` bytes.
    pub(crate) fn charge_reading(&self, bytes: usize) -> Result<(), Fault> {
        self.charge_steps(bytes / BYTES_PER_STEP)
    }

    /// Charges for `bytes` bytes of memory. Call it before any allocation that can be much larger than its inputs.
    pub(crate) fn charge_memory(&self, bytes: usize) -> Result<(), Fault> {
        self.memory.set(self.memory.get().saturating_add(bytes));
        if self.memory.get() > MEMORY_BYTES_MAX {
            return Err(Fault::limit(MEMORY_BYTES_MAX, "bytes of memory"));
        }
        Ok(())
    }

    /// Charges for building `count` elements of a list or map.
    pub(crate) fn charge_elements(&self, count: usize) -> Result<(), Fault> {
        self.charge_memory(count.saturating_mul(ELEMENT_BYTES))?;
        self.charge_steps(count)
    }

    /// Returns the compiled form of a regular expression.
    pub(crate) fn pattern(&self, pattern: &str) -> Result<Arc<Regex>, Fault> {
        let mut used = self.patterns.borrow_mut();
        if let Some(known) = used.get(pattern) {
            return Ok(Arc::clone(known));
        }
        if used.len() == PATTERNS_MAX {
            return Err(Fault::limit(PATTERNS_MAX, "regular expressions"));
        }
        self.charge_steps(pattern.len().saturating_mul(BYTES_PER_STEP))?;
        let compiled = patterns::compile(pattern)?;
        used.insert(pattern.to_owned(), Arc::clone(&compiled));
        Ok(compiled)
    }
}
