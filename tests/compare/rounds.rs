//! Decides how often a step is repeated. The kernel reports CPU time in ticks of 10 ms, which is too coarse for a short step.

use std::{ops::RangeInclusive, time::Duration};

use crate::report::Cost;

/// The total CPU time from which one tick is at most 1 % of the result.
const CPU_TIME_MIN: Duration = Duration::from_secs(1);
/// The maximum number of rounds of a step. Each one includes several seconds of waiting for idle processes.
pub(crate) const ROUNDS_MAX: usize = 30;

/// The costs of the rounds of one step.
pub(crate) struct Rounds {
    limits: RangeInclusive<usize>,
    /// Returns the CPU time that must add up to [`CPU_TIME_MIN`].
    cpu_time: fn(&Cost) -> Duration,
    costs: Vec<Cost>,
}

impl Rounds {
    /// Returns the rounds of a product's step, whose number is within `limits`.
    pub(crate) fn new(limits: RangeInclusive<usize>) -> Self {
        Self { limits, cpu_time: |cost| cost.cpu, costs: Vec::new() }
    }

    /// Returns the rounds of a step in which only the CPU time of Kubernetes is measured.
    pub(crate) fn of_kubernetes() -> Self {
        Self { cpu_time: |cost| cost.kubernetes_cpu, ..Self::new(1..=ROUNDS_MAX) }
    }

    /// Returns the index of the next round, or `None` if the step has been measured precisely enough.
    pub(crate) fn next_round(&self) -> Option<usize> {
        let (done, total) = (self.costs.len(), self.costs.iter().map(self.cpu_time).sum::<Duration>());
        let is_needed = done < *self.limits.start() || (done < *self.limits.end() && total < CPU_TIME_MIN);
        is_needed.then_some(done)
    }

    pub(crate) fn record(&mut self, cost: Cost) {
        self.costs.push(cost);
    }

    pub(crate) fn mean(&self) -> Cost {
        Cost::mean(&self.costs)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_step_is_repeated_until_it_has_used_a_second_of_cpu_time() {
        for (limits, milliseconds, expected) in
            [(1..=30, 1_000, 1), (1..=30, 90, 12), (5..=30, 3_000, 5), (1..=30, 0, 30)]
        {
            let mut rounds = Rounds::new(limits);
            while rounds.next_round().is_some() {
                rounds.record(Cost { cpu: Duration::from_millis(milliseconds), ..Cost::default() });
            }
            assert_eq!(rounds.costs.len(), expected, "{milliseconds} ms");
        }
    }
}
