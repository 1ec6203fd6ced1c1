//! Metrics that record events as they occur: counters, gauges and histograms with `N` labels, and recent maximums.

use std::{
    collections::BTreeMap,
    fmt,
    sync::{Arc, Mutex, MutexGuard, PoisonError},
    time::{Duration, Instant},
};

use prometheus_client::metrics::MetricType;

use crate::exposition::Exposition;

/// The maximum number of series in one metric. At the limit the metric starts again from zero, which drops the series of deleted
/// objects. Prometheus treats that like a restart.
const SERIES_MAX: usize = 20_000;
/// A [`Peak`] remembers a value for between one and two of these periods.
const PEAK_PERIOD: Duration = Duration::from_secs(3_600);

/// The series of one metric, by their label values.
#[derive(Debug)]
struct Series<const N: usize, T>(Mutex<BTreeMap<[String; N], T>>);

impl<const N: usize, T> Default for Series<N, T> {
    fn default() -> Self {
        Self(Mutex::default())
    }
}

impl<const N: usize, T: Clone + Default> Series<N, T> {
    fn update(&self, values: [String; N], change: impl FnOnce(&mut T)) {
        let mut series = lock(&self.0);
        if series.len() >= SERIES_MAX && !series.contains_key(&values) {
            series.clear();
        }
        change(series.entry(values).or_default());
    }

    /// Returns a copy, so that a slow client does not block the recording of events.
    fn snapshot(&self) -> BTreeMap<[String; N], T> {
        lock(&self.0).clone()
    }
}

fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}

fn labels<'a, const N: usize>(names: [&'a str; N], values: &'a [String; N]) -> Vec<(&'a str, &'a str)> {
    names.into_iter().zip(values.iter().map(String::as_str)).collect()
}

/// A counter with `N` labels.
#[derive(Debug, Default)]
pub struct Counters<const N: usize>(Series<N, Count>);

#[derive(Clone, Copy, Debug)]
struct Count {
    value: u64,
    created: Instant,
}

impl Default for Count {
    fn default() -> Self {
        Self { value: 0, created: Instant::now() }
    }
}

impl<const N: usize> Counters<N> {
    pub fn increment(&self, values: [&str; N]) {
        self.0.update(values.map(str::to_owned), |count| count.value = count.value.saturating_add(1));
    }

    /// Sets a series to a total that is counted elsewhere.
    pub fn set(&self, values: [&str; N], total: u64) {
        self.0.update(values.map(str::to_owned), |count| count.value = total);
    }

    /// Writes all series. One that Prometheus has not seen yet is written as 0, because `increase()` ignores the first sample.
    ///
    /// # Errors
    /// Fails if the client has disconnected.
    pub fn write(&self, out: &mut Exposition<'_>, name: &'static str, help: &str, names: [&str; N]) -> fmt::Result {
        let previous_scrape = out.previous_scrape;
        let mut samples = out.counters(name, help)?;
        self.0.snapshot().iter().try_for_each(|(values, count)| {
            let is_new = previous_scrape.is_some_and(|scrape| count.created >= scrape);
            samples.add(&labels(names, values), if is_new { 0 } else { count.value })
        })
    }
}

/// A gauge with `N` labels that counts activities in progress.
#[derive(Debug, Default)]
pub struct Gauges<const N: usize>(Arc<Series<N, u64>>);

/// One activity in [`Gauges`], which ends when this is dropped.
#[derive(Debug)]
pub struct GaugeGuard<const N: usize> {
    series: Arc<Series<N, u64>>,
    values: [String; N],
}

impl<const N: usize> Gauges<N> {
    #[must_use]
    pub fn enter(&self, values: [&str; N]) -> GaugeGuard<N> {
        let values = values.map(str::to_owned);
        self.0.update(values.clone(), |count| *count = count.saturating_add(1));
        GaugeGuard { series: Arc::clone(&self.0), values }
    }

    /// Returns the number of activities in progress.
    #[must_use]
    pub fn total(&self) -> u64 {
        lock(&self.0.0).values().sum()
    }

    /// Writes all series.
    ///
    /// # Errors
    /// Fails if the client has disconnected.
    pub fn write(&self, out: &mut Exposition<'_>, name: &'static str, help: &str, names: [&str; N]) -> fmt::Result {
        let mut samples = out.gauges(name, help)?;
        self.0.snapshot().iter().try_for_each(|(values, count)| samples.add(&labels(names, values), *count))
    }
}

impl<const N: usize> Drop for GaugeGuard<N> {
    fn drop(&mut self) {
        self.series.update(self.values.clone(), |count| *count = count.saturating_sub(1));
    }
}

/// A histogram of durations with `N` labels.
#[derive(Debug)]
pub struct Histograms<const N: usize> {
    bounds: &'static [f64],
    series: Series<N, Histogram>,
}

#[derive(Clone, Debug, Default)]
struct Histogram {
    sum: Duration,
    /// The number of observations in each bucket, followed by the number above the last bound.
    buckets: Vec<u64>,
}

impl Histogram {
    fn add(&mut self, sum: Duration, buckets: impl ExactSizeIterator<Item = u64>) {
        self.sum = self.sum.saturating_add(sum);
        self.buckets.resize(buckets.len(), 0);
        self.buckets.iter_mut().zip(buckets).for_each(|(count, more)| *count = count.saturating_add(more));
    }
}

impl<const N: usize> Histograms<N> {
    /// Creates a histogram with these ascending upper bounds, in seconds.
    #[must_use]
    pub fn new(bounds: &'static [f64]) -> Self {
        Self { bounds, series: Series::default() }
    }

    pub fn observe(&self, values: [&str; N], time: Duration) {
        let bucket = self.bounds.partition_point(|bound| *bound < time.as_secs_f64());
        let buckets = (0..self.bounds.len() + 1).map(|index| u64::from(index == bucket));
        self.series.update(values.map(str::to_owned), |histogram| histogram.add(time, buckets));
    }

    /// Writes all series with the label values that `relabel` returns. `None` omits a series, and series with equal values are
    /// added up.
    ///
    /// # Errors
    /// Fails if the client has disconnected.
    pub fn write(
        &self,
        out: &mut Exposition<'_>,
        (name, help): (&'static str, &str),
        names: [&str; N],
        relabel: impl Fn([String; N]) -> Option<[String; N]>,
    ) -> fmt::Result {
        let mut merged: BTreeMap<[String; N], Histogram> = BTreeMap::new();
        for (values, histogram) in self.series.snapshot() {
            if let Some(values) = relabel(values) {
                merged.entry(values).or_default().add(histogram.sum, histogram.buckets.into_iter());
            }
        }
        let mut samples = out.start(name, help, MetricType::Histogram)?;
        merged.iter().try_for_each(|(values, Histogram { sum, buckets })| {
            let bounded: Vec<_> = self.bounds.iter().copied().zip(buckets.iter().copied()).collect();
            samples.add_histogram(&labels(names, values), (*sum, buckets.iter().sum()), &bounded)
        })
    }
}

/// The largest value of the last one to two hours. Unlike an all-time maximum, it lets an alert end.
#[derive(Debug, Default)]
pub struct Peak<T>(Mutex<PeakPeriods<T>>);

#[derive(Debug, Default)]
struct PeakPeriods<T> {
    /// The start of the current period, or `None` before the first use.
    start: Option<Instant>,
    current: T,
    previous: T,
}

impl<T: Copy + Default + Ord> PeakPeriods<T> {
    /// Records `value` at the time `now`, and returns the maximum.
    fn record(&mut self, value: T, now: Instant) -> T {
        let start = *self.start.get_or_insert(now);
        let age = now.saturating_duration_since(start);
        if age >= PEAK_PERIOD * 2 {
            *self = Self { start: Some(now), ..Self::default() };
        } else if age >= PEAK_PERIOD {
            *self = Self { start: Some(start + PEAK_PERIOD), current: T::default(), previous: self.current };
        }
        self.current = self.current.max(value);
        self.current.max(self.previous)
    }
}

impl<T: Copy + Default + Ord> Peak<T> {
    pub fn observe(&self, value: T) {
        lock(&self.0).record(value, Instant::now());
    }

    #[must_use]
    pub fn get(&self) -> T {
        lock(&self.0).record(T::default(), Instant::now())
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{Exporter, encode};

    struct Requests {
        failures: Counters<1>,
        durations: Histograms<1>,
    }

    impl Exporter for Requests {
        type Memory = ();

        fn write(&self, out: &mut Exposition<'_>, (): &mut ()) -> fmt::Result {
            self.failures.write(out, "failures_total", "Failures.", ["repo"])?;
            let merge = |[repo]: [String; 1]| (repo != "deleted").then(|| ["all".to_owned()]);
            self.durations.write(out, ("seconds", "Durations."), ["repo"], merge)
        }
    }

    fn requests() -> Arc<Requests> {
        Arc::new(Requests { failures: Counters::default(), durations: Histograms::new(&[1.0, 2.0]) })
    }

    fn scrape(requests: &Arc<Requests>, previous: Option<Instant>) -> Vec<String> {
        let mut text = String::new();
        encode(requests, previous.map(|at| (at, ())), &mut text).unwrap();
        text.lines().filter(|line| !line.starts_with('#')).map(str::to_owned).collect()
    }

    #[test]
    fn a_new_counter_is_zero_in_the_first_scrape_that_has_it() {
        let (requests, before) = (requests(), Instant::now());
        requests.failures.increment(["a\"b\n"]);
        assert_eq!(scrape(&requests, Some(before)), [r#"failures_total{repo="a\"b\n"} 0"#]);
        for previous in [Some(Instant::now() + Duration::from_secs(1)), None] {
            assert_eq!(scrape(&requests, previous), [r#"failures_total{repo="a\"b\n"} 1"#]);
        }
    }

    #[test]
    fn relabelled_histograms_are_added_up() {
        let requests = requests();
        for (repo, seconds) in [("a", 1), ("b", 2), ("b", 3), ("deleted", 1)] {
            requests.durations.observe([repo], Duration::from_secs(seconds));
        }
        let lines = scrape(&requests, None);
        let values: Vec<f64> = lines.iter().map(|line| line.rsplit(' ').next().unwrap().parse().unwrap()).collect();
        assert_eq!(values, [1.0, 2.0, 3.0, 6.0, 3.0], "three buckets, the sum and the count: {lines:?}");
    }

    #[test]
    fn a_metric_never_exceeds_the_limit_of_series() {
        let counters = Counters::<1>::default();
        (0..=SERIES_MAX).for_each(|number| counters.increment([&number.to_string()]));
        assert_eq!(counters.0.snapshot().len(), 1);
    }

    #[test]
    fn a_peak_expires_after_one_to_two_periods() {
        let (mut peak, start) = (PeakPeriods::default(), Instant::now());
        let mut record = |value: u32, minutes: u64| peak.record(value, start + Duration::from_secs(minutes * 60));
        assert_eq!([record(9, 0), record(5, 61), record(1, 119), record(0, 120), record(0, 400)], [9, 9, 9, 5, 0]);
    }
}
