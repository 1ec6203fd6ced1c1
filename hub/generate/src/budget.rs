//! Limits the memory that one generator run can use.
//!
//! All data that a run keeps is charged to the budget before it is added to a list. A run therefore never exceeds its
//! limits by more than one item, however counts and sizes multiply.

use std::cell::Cell;

use serde_json::{Map, Value};

use super::{Fingerprint, GenerateCause, GenerateLimits, Size, SizeLimit, Sources};

/// The memory limit is divided by this to get the limit for one parameter set, because rendering copies a set several
/// times.
const PARAMETER_SET_DIVISOR: usize = 8;
/// The total that a run may allocate, as a multiple of the memory limit. It bounds the time spent on a matrix whose
/// results are all discarded.
const WORK_FACTOR: usize = 8;

/// Tracks the memory use of one generator run and enforces its limits.
pub(super) struct Budget<'a> {
    limits: &'a GenerateLimits,
    sources: &'a dyn Sources,
    /// The size of the parameter sets and parameter files that are currently in memory.
    parameters: Cell<Size>,
    /// The size of the generated Applications and of the error messages for rejected ones.
    applications: Cell<Size>,
    /// The total memory charged so far, including memory that was released again.
    work: Cell<usize>,
}

impl<'a> Budget<'a> {
    pub(super) fn new(limits: &'a GenerateLimits, sources: &'a dyn Sources) -> Self {
        Self { limits, sources, parameters: Cell::default(), applications: Cell::default(), work: Cell::default() }
    }

    /// Returns an error if a parameter set of this size would exceed the limit for a single set.
    pub(super) fn check_parameter_set(&self, size: Size) -> Result<(), GenerateCause> {
        let limit = self.limits.memory() / PARAMETER_SET_DIVISOR;
        self.require(size.memory, limit, SizeLimit::ParameterSet)
    }

    /// Adds parameter data to the budget until it is released. Fails if a limit is exceeded.
    pub(super) fn charge(&self, size: Size) -> Result<(), GenerateCause> {
        self.parameters.set(self.parameters.get() + size);
        self.require(self.parameters.get().json, self.limits.bytes, SizeLimit::Parameters)?;
        self.charge_work(size)
    }

    pub(super) fn release(&self, size: Size) {
        self.parameters.set(self.parameters.get().saturating_sub(size));
    }

    /// Adds an Application, or its error message, to the budget for the rest of the run.
    pub(super) fn charge_application(&self, size: Size) -> Result<(), GenerateCause> {
        self.applications.set(self.applications.get() + size);
        self.require(self.applications.get().json, self.limits.bytes, SizeLimit::Applications)?;
        self.charge_work(size)
    }

    /// Adds temporary data to the total work and checks the memory limits. All charges call this, so it is also where
    /// the caller can interrupt a run.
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
    sets: Vec<(ParameterSet, Size)>,
}

/// The parameters for one Application, and the generator elements that they come from.
pub(super) struct ParameterSet {
    pub(super) parameters: Map<String, Value>,
    pub(super) elements: Vec<Fingerprint>,
}

impl<'a> ParameterSets<'a> {
    pub(super) const fn new(budget: &'a Budget<'a>) -> Self {
        Self { budget, sets: Vec::new() }
    }

    pub(super) fn push(
        &mut self,
        parameters: Map<String, Value>,
        elements: Vec<Fingerprint>,
    ) -> Result<(), GenerateCause> {
        let size = Size::of_map(&parameters);
        self.budget.check_parameter_set(size)?;
        self.budget.charge(size)?;
        self.sets.push((ParameterSet { parameters, elements }, size));
        Ok(())
    }

    /// Modifies the parameter set at `index` and updates the budget with its new size.
    pub(super) fn update(&mut self, index: usize, change: impl FnOnce(&mut ParameterSet)) -> Result<(), GenerateCause> {
        let Some((set, size)) = self.sets.get_mut(index) else { return Ok(()) };
        change(set);
        self.budget.release(std::mem::replace(size, Size::of_map(&set.parameters)));
        self.budget.check_parameter_set(*size)?;
        self.budget.charge(*size)
    }

    pub(super) const fn len(&self) -> usize {
        self.sets.len()
    }

    pub(super) const fn is_empty(&self) -> bool {
        self.sets.is_empty()
    }

    pub(super) fn get(&self, index: usize) -> Option<&ParameterSet> {
        self.sets.get(index).map(|(set, _)| set)
    }

    pub(super) fn iter(&self) -> impl Iterator<Item = &ParameterSet> {
        self.sets.iter().map(|(set, _)| set)
    }

    /// Returns the parameter sets in order, releasing each from the budget. Sets that are not consumed stay charged, so
    /// stop early only when the run ends.
    pub(super) fn into_sets(mut self) -> impl Iterator<Item = ParameterSet> {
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
