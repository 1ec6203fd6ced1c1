//! The result of a breadth run: one row for each operation, worst first.

use std::time::Duration;

use super::run::Cost;
use crate::load::benchmark::{Benchmark, to_f64};

/// The highest acceptable growth for ten times the input.
const GROWTH_MAX: f64 = 13.0;
/// The CPU time at the larger size below which a growth is mostly noise.
const SIGNIFICANT: Duration = Duration::from_millis(50);

/// The costs of one operation at both sizes.
pub(super) struct Row {
    pub(super) name: &'static str,
    pub(super) sizes: String,
    pub(super) small: Cost,
    pub(super) large: Cost,
}

impl Row {
    /// Returns the ratio of the CPU times, or `None` if they are too short for one.
    fn growth(&self) -> Option<f64> {
        let (small, large) = (self.small.cpu.max(self.small.resolution), self.large.cpu);
        (large >= SIGNIFICANT).then(|| large.div_duration_f64(small))
    }
}

/// Prints the rows, and records their figures for a comparison of rounds or builds.
pub(super) fn print(mut rows: Vec<Row>, benchmark: &mut Benchmark<'_>) {
    if rows.is_empty() {
        return;
    }
    rows.sort_by(|a, b| b.growth().unwrap_or_default().total_cmp(&a.growth().unwrap_or_default()));
    benchmark.print(format!("{:<42} {:<26} {:>16} {:>7} {:>6}", "operation", "sizes", "CPU ms", "growth", "MiB"));
    for row in &rows {
        let Row { name, sizes, small, large } = row;
        let times = format!("{}, {}", small.cpu.as_millis(), large.cpu.as_millis());
        let growth = row.growth().map_or_else(|| "-".to_owned(), |growth| format!("{growth:.1}"));
        benchmark.print(format!("{name:<42} {sizes:<26} {times:>16} {growth:>7} {:>6}", large.peak_kib >> 10));
        benchmark.record(&format!("{name}: CPU time at the smaller size, ms"), small.cpu.as_secs_f64() * 1e3);
        benchmark.record(&format!("{name}: CPU time at the larger size, ms"), large.cpu.as_secs_f64() * 1e3);
        benchmark.record(&format!("{name}: peak memory, MiB"), to_f64(large.peak_kib) / 1024.0);
    }
    let steep = rows.iter().filter(|row| row.growth().is_some_and(|growth| growth > GROWTH_MAX)).count();
    benchmark.print(format!("{steep} of {} rows grow more than {GROWTH_MAX} times", rows.len()));
}
