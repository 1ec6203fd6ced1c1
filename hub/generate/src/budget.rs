//! The byte budget of one run of the generators.
//!
//! Invariant: everything that a run keeps is charged here before it is added to a list. A run therefore never uses more memory than
//! its limits plus one item, however counts and sizes multiply.

use std::cell::Cell;

use serde_json::{Map, Value};

use super::{GenerateCause, GenerateLimits, Size, SizeLimit, Sources};

/// One set of parameters may use this fraction of the memory limit, because rendering copies it several times.
const PARAMETER_SET_DIVISOR: usize = 8;
/// A run may allocate this multiple of the memory limit in total. This limits the time of a matrix whose results are all discarded.
const WORK_FACTOR: usize = 8;

/// The bytes that one run uses.
pub(super) struct Budget<'a> {
    limits: &'a GenerateLimits,
    sources: &'a dyn Sources,
    /// Parameters and parameter files that are alive.
    parameters: Cell<Size>,
    /// Applications, and the reasons for refused ones.
    applications: Cell<Size>,
    /// Memory that was ever charged.
    work: Cell<usize>,
}

impl<'a> Budget<'a> {
    pub(super) fn new(limits: &'a GenerateLimits, sources: &'a dyn Sources) -> Self {
        Self { limits, sources, parameters: Cell::default(), applications: Cell::default(), work: Cell::default() }
    }

    /// Checks the size of one set of parameters that is about to be built.
    pub(super) fn check_parameter_set(&self, size: Size) -> Result<(), GenerateCause> {
        let limit = self.limits.memory() / PARAMETER_SET_DIVISOR;
        self.require(size.memory, limit, SizeLimit::ParameterSet)
    }

    /// Charges data that generators read or produce, until it is released.
    pub(super) fn charge(&self, size: Size) -> Result<(), GenerateCause> {
        self.parameters.set(self.parameters.get() + size);
        self.require(self.parameters.get().json, self.limits.bytes, SizeLimit::Parameters)?;
        self.charge_work(size)
    }

    pub(super) fn release(&self, size: Size) {
        self.parameters.set(self.parameters.get().saturating_sub(size));
    }

    /// Charges an Application, or the reason why it is refused, until the end of the run.
    pub(super) fn charge_application(&self, size: Size) -> Result<(), GenerateCause> {
        self.applications.set(self.applications.get() + size);
        self.require(self.applications.get().json, self.limits.bytes, SizeLimit::Applications)?;
        self.charge_work(size)
    }

    /// Charges data that is dropped at once. Every charge ends here, so this is also where a run is interrupted.
    pub(super) fn charge_work(&self, size: Size) -> Result<(), GenerateCause> {
        self.work.set(self.work.get().saturating_add(size.memory));
        let memory = (self.parameters.get() + self.applications.get()).memory;
        self.require(memory, self.limits.memory(), SizeLimit::Memory)?;
        self.require(self.work.get(), self.limits.memory().saturating_mul(WORK_FACTOR), SizeLimit::Work)?;
        Ok(self.sources.reserve(memory)?)
    }

    const fn require(&self, bytes: usize, limit: usize, kind: SizeLimit) -> Result<(), GenerateCause> {
        if bytes > limit {
            return Err(GenerateCause::TooLarge { kind, limit, configured: self.limits.bytes });
        }
        Ok(())
    }
}

/// A list of parameter sets that are charged to a [`Budget`] for as long as they are in the list.
pub(super) struct ParameterSets<'a> {
    budget: &'a Budget<'a>,
    sets: Vec<(Map<String, Value>, Size)>,
}

impl<'a> ParameterSets<'a> {
    pub(super) const fn new(budget: &'a Budget<'a>) -> Self {
        Self { budget, sets: Vec::new() }
    }

    pub(super) fn push(&mut self, set: Map<String, Value>) -> Result<(), GenerateCause> {
        let size = Size::of_map(&set);
        self.budget.check_parameter_set(size)?;
        self.budget.charge(size)?;
        self.sets.push((set, size));
        Ok(())
    }

    /// Changes the set at an index, and charges its new size.
    pub(super) fn update(
        &mut self,
        index: usize,
        change: impl FnOnce(&mut Map<String, Value>),
    ) -> Result<(), GenerateCause> {
        let Some((set, size)) = self.sets.get_mut(index) else { return Ok(()) };
        change(set);
        self.budget.release(std::mem::replace(size, Size::of_map(set)));
        self.budget.check_parameter_set(*size)?;
        self.budget.charge(*size)
    }

    pub(super) const fn len(&self) -> usize {
        self.sets.len()
    }

    pub(super) const fn is_empty(&self) -> bool {
        self.sets.is_empty()
    }

    pub(super) fn get(&self, index: usize) -> Option<&Map<String, Value>> {
        self.sets.get(index).map(|(set, _)| set)
    }

    pub(super) fn iter(&self) -> impl Iterator<Item = &Map<String, Value>> {
        self.sets.iter().map(|(set, _)| set)
    }

    /// Returns the sets in order, and releases each one when it is handed out. Stop early only to end the run.
    pub(super) fn into_sets(mut self) -> impl Iterator<Item = Map<String, Value>> {
        let budget = self.budget;
        std::mem::take(&mut self.sets).into_iter().map(move |(set, size)| {
            budget.release(size);
            set
        })
    }
}

impl Drop for ParameterSets<'_> {
    fn drop(&mut self) {
        self.budget.release(self.sets.iter().map(|(_, size)| *size).sum());
    }
}
