//! One run of a benchmark: its output, its figures, and their comparison with those of other binaries.

use std::{
    fmt,
    ops::Range,
    time::{Duration, Instant},
};

/// A run of a benchmark. It prints lines as they come, and keeps the figures for the final table.
pub struct Benchmark<'a> {
    /// The time for which idle processes are measured.
    pub(super) idle_period: Duration,
    print: &'a mut dyn FnMut(String),
    figures: Figures,
    changes: Vec<Range<Instant>>,
}

impl fmt::Debug for Benchmark<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Benchmark").field("figures", &self.figures).finish_non_exhaustive()
    }
}

impl<'a> Benchmark<'a> {
    /// Starts a run that passes each line of its output to `print`.
    pub fn new(idle_period: Duration, print: &'a mut dyn FnMut(String)) -> Self {
        Self { idle_period, print, figures: Figures::default(), changes: Vec::new() }
    }

    pub(super) fn print(&mut self, line: String) {
        (self.print)(line);
    }

    /// Records one value of a figure. `None` means that the binaries do not report it.
    pub(super) fn record(&mut self, name: &str, value: impl Into<Option<f64>>) {
        self.figures.add(name, value.into());
    }

    /// Records the time that a change has taken from its webhook until its result was visible.
    pub(super) fn record_change(&mut self, name: &str, begun: Instant, time: Duration) {
        self.record(name, time.as_secs_f64());
        self.changes.push(begun..begun + time);
    }

    pub(super) fn is_during_change(&self, time: Instant) -> bool {
        self.changes.iter().any(|change| change.contains(&time))
    }

    /// Ends the run and returns its figures.
    #[must_use]
    pub fn finish(self) -> Figures {
        self.figures
    }
}

/// The measured values of each figure of one build, in the order of their first measurement.
#[derive(Debug, Default)]
pub struct Figures(Vec<(String, Vec<f64>)>);

impl Figures {
    fn add(&mut self, name: &str, values: impl IntoIterator<Item = f64>) {
        match self.0.iter_mut().find(|(known, _)| known == name) {
            Some((_, known)) => known.extend(values),
            None => self.0.push((name.to_owned(), Vec::from_iter(values))),
        }
    }

    /// Adds the values of another run.
    pub(super) fn append(&mut self, run: Self) {
        run.0.into_iter().for_each(|(name, values)| self.add(&name, values));
    }

    /// Returns the median of a figure, or the upper of its two middle values. Returns `None` if it was not measured.
    #[must_use]
    pub fn median(&self, name: &str) -> Option<f64> {
        let mut values = self.0.iter().find(|(known, _)| known == name)?.1.clone();
        values.sort_by(f64::total_cmp);
        values.get(values.len() / 2).copied()
    }

    /// Returns the median of a figure, followed by the range of its values if they differ.
    fn cell(&self, name: &str) -> String {
        let Some(median) = self.median(name) else { return "absent".to_owned() };
        let values = self.0.iter().filter(|(known, _)| known == name).flat_map(|(_, values)| values);
        let (least, most) = values.fold((median, median), |(least, most), value| (least.min(*value), most.max(*value)));
        if least < most { format!("{median:.2} ({least:.2} to {most:.2})") } else { format!("{median:.2}") }
    }

    /// Returns a Markdown table of the medians, with their ratios to those of `baseline` if there is one.
    pub(super) fn table(&self, baseline: Option<&Self>) -> String {
        let rows = self.0.iter().map(|(name, _)| {
            let Some(baseline) = baseline else { return format!("| {name} | {} |", self.cell(name)) };
            let medians = self.median(name).zip(baseline.median(name).filter(|other| *other > 0.0));
            let ratio = medians.map(|(own, other)| format!("{:.2}", own / other)).unwrap_or_default();
            format!("| {name} | {} | {} | {ratio} |", self.cell(name), baseline.cell(name))
        });
        let head = match baseline {
            Some(_) => "| figure | median | baseline | ratio to the baseline |\n|---|--:|--:|--:|",
            None => "| figure | median |\n|---|--:|",
        };
        std::iter::once(head.to_owned()).chain(rows).collect::<Vec<String>>().join("\n")
    }
}

/// Converts a count for use in a figure. No count in a load test exceeds `u32::MAX`.
pub(super) fn to_f64(count: impl TryInto<u32>) -> f64 {
    f64::from(count.try_into().unwrap_or(u32::MAX))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn figures(values: &[(&str, Option<f64>)]) -> Figures {
        let mut print = |_: String| ();
        let mut benchmark = Benchmark::new(Duration::ZERO, &mut print);
        values.iter().for_each(|(name, value)| benchmark.record(name, *value));
        benchmark.finish()
    }

    #[test]
    fn a_median_covers_the_values_of_all_rounds() {
        let mut pool = figures(&[("time", Some(1.0)), ("time", Some(2.0)), ("time", Some(3.0))]);
        pool.append(figures(&[("time", Some(8.0)), ("time", Some(9.0)), ("parses", Some(4.0))]));
        assert_eq!((pool.median("time"), pool.median("parses")), (Some(3.0), Some(4.0)));
    }

    #[test]
    fn the_table_compares_medians_and_shows_a_missing_count_as_absent() {
        let own = figures(&[("time", Some(9.0)), ("parses", Some(3.0)), ("time", Some(1.0)), ("time", Some(2.0))]);
        let table = own.table(Some(&figures(&[("time", Some(8.0)), ("parses", None)])));
        let rows: Vec<&str> = table.lines().skip(2).collect();
        assert_eq!(rows, ["| time | 2.00 (1.00 to 9.00) | 8.00 | 0.25 |", "| parses | 3.00 | absent |  |"]);
    }
}
