//! Writes metrics in Prometheus' text format.

use std::{
    fmt,
    sync::{Arc, Mutex, PoisonError},
    time::{Duration, Instant},
};

use prometheus_client::{
    collector::Collector,
    encoding::{DescriptorEncoder, MetricEncoder, NoLabelSet, prometheus_text},
    metrics::MetricType,
    registry::Registry,
};

/// The source of a process's metrics.
pub trait Exporter: Send + Sync + 'static {
    /// The data that is kept between two scrapes of one Prometheus server. Other clients always get the default.
    type Memory: Clone + Default + Send + 'static;

    /// Writes all metrics. It runs on a thread that may block. A write blocks while the client is slow, so do not hold a lock.
    ///
    /// # Errors
    /// Fails if the client has disconnected.
    fn write(&self, out: &mut Exposition<'_>, memory: &mut Self::Memory) -> fmt::Result;
}

/// The value of one sample.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Value {
    Count(u64),
    /// A duration, which is written in seconds.
    Seconds(Duration),
}

impl From<u64> for Value {
    fn from(count: u64) -> Self {
        Self::Count(count)
    }
}

impl From<usize> for Value {
    fn from(count: usize) -> Self {
        Self::Count(u64::try_from(count).unwrap_or(u64::MAX))
    }
}

impl From<bool> for Value {
    fn from(is_true: bool) -> Self {
        Self::Count(is_true.into())
    }
}

impl From<Duration> for Value {
    fn from(duration: Duration) -> Self {
        Self::Seconds(duration)
    }
}

/// A limit and its use, in the same unit.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct LimitUse {
    name: &'static str,
    used: Value,
    limit: Value,
}

impl LimitUse {
    #[must_use]
    pub fn new(name: &'static str, used: impl Into<Value>, limit: impl Into<Value>) -> Self {
        Self { name, used: used.into(), limit: limit.into() }
    }
}

/// The output of one scrape.
#[derive(Debug)]
pub struct Exposition<'a> {
    encoder: DescriptorEncoder<'a>,
    /// The start of this Prometheus server's previous scrape.
    pub(crate) previous_scrape: Option<Instant>,
}

/// The output for the samples of one metric.
#[derive(Debug)]
pub struct Samples<'a> {
    encoder: MetricEncoder<'a>,
    is_counter: bool,
}

#[allow(clippy::missing_errors_doc, reason = "every method fails only if the client has disconnected")]
impl Exposition<'_> {
    /// Starts a gauge that has labels.
    pub fn gauges(&mut self, name: &'static str, help: &str) -> Result<Samples<'_>, fmt::Error> {
        self.start(name, help, MetricType::Gauge)
    }

    /// Starts a counter. `name` includes the suffix `_total`.
    pub fn counters(&mut self, name: &'static str, help: &str) -> Result<Samples<'_>, fmt::Error> {
        self.start(name.strip_suffix("_total").unwrap_or(name), help, MetricType::Counter)
    }

    /// Writes a gauge without labels.
    pub fn gauge(&mut self, name: &'static str, help: &str, value: impl Into<Value>) -> fmt::Result {
        self.gauges(name, help)?.add(&[], value)
    }

    /// Writes `windlass_limit` and `windlass_limit_used`.
    pub fn limits(&mut self, limits: &[LimitUse]) -> fmt::Result {
        let mut samples = self.gauges("windlass_limit", "The value of a limit.")?;
        limits.iter().try_for_each(|it| samples.add(&[("limit", it.name)], it.limit))?;
        let mut samples = self.gauges("windlass_limit_used", "The current usage, in the same unit as the limit.")?;
        limits.iter().try_for_each(|it| samples.add(&[("limit", it.name)], it.used))
    }

    /// Writes the expiry of each named certificate that exists, in Unix seconds.
    pub fn certificates(&mut self, expiries: &[(&str, Option<u64>)]) -> fmt::Result {
        let name = "windlass_certificate_expiry_timestamp_seconds";
        let mut samples = self.gauges(name, "The Unix time at which a certificate expires.")?;
        let mut known = expiries.iter().filter_map(|(name, expiry)| Some((*name, (*expiry)?)));
        known.try_for_each(|(name, expiry)| samples.add(&[("certificate", name)], expiry))
    }

    pub(crate) fn start(
        &mut self,
        name: &'static str,
        help: &str,
        kind: MetricType,
    ) -> Result<Samples<'_>, fmt::Error> {
        let is_counter = matches!(kind, MetricType::Counter);
        Ok(Samples { encoder: self.encoder.encode_descriptor(name, help, None, kind)?, is_counter })
    }
}

impl Samples<'_> {
    /// Writes one sample. Label values may contain any character.
    ///
    /// # Errors
    /// Fails if the client has disconnected.
    pub fn add(&mut self, labels: &[(&str, &str)], value: impl Into<Value>) -> fmt::Result {
        let mut sample = self.encoder.encode_family(&labels)?;
        match (value.into(), self.is_counter) {
            (Value::Count(count), false) => sample.encode_gauge(&count),
            (Value::Seconds(time), false) => sample.encode_gauge(&time.as_secs_f64()),
            (Value::Count(count), true) => sample.encode_counter::<NoLabelSet, _, u64>(&count, None),
            (Value::Seconds(time), true) => sample.encode_counter::<NoLabelSet, _, u64>(&time.as_secs_f64(), None),
        }
    }

    /// Writes one histogram. `buckets` has each upper bound with the number of observations since the previous bound.
    pub(crate) fn add_histogram(
        &mut self,
        labels: &[(&str, &str)],
        (sum, count): (Duration, u64),
        buckets: &[(f64, u64)],
    ) -> fmt::Result {
        self.encoder.encode_family(&labels)?.encode_histogram::<NoLabelSet>(sum.as_secs_f64(), count, buckets, None)
    }
}

/// Runs one scrape into `sink`, and returns the memory for the client's next scrape.
///
/// # Errors
/// Fails if `sink` fails.
pub fn encode<E: Exporter>(
    exporter: &Arc<E>,
    previous: Option<(Instant, E::Memory)>,
    sink: &mut impl fmt::Write,
) -> Result<E::Memory, fmt::Error> {
    let (previous_scrape, memory) = previous.unzip();
    let memory = Mutex::new(memory.unwrap_or_default());
    let scrape = Arc::new(Scrape { exporter: Arc::clone(exporter), previous_scrape, memory });
    let mut registry = Registry::default();
    registry.register_collector(Box::new(Arc::clone(&scrape)));
    prometheus_text::encode(sink, &registry)?;
    Ok(std::mem::take(&mut *scrape.memory.lock().unwrap_or_else(PoisonError::into_inner)))
}

/// The adapter from an [`Exporter`] to a collector of `prometheus-client`.
struct Scrape<E: Exporter> {
    exporter: Arc<E>,
    previous_scrape: Option<Instant>,
    memory: Mutex<E::Memory>,
}

impl<E: Exporter> fmt::Debug for Scrape<E> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Scrape").finish_non_exhaustive()
    }
}

impl<E: Exporter> Collector for Scrape<E> {
    fn encode(&self, encoder: DescriptorEncoder<'_>) -> fmt::Result {
        let mut out = Exposition { encoder, previous_scrape: self.previous_scrape };
        self.exporter.write(&mut out, &mut self.memory.lock().unwrap_or_else(PoisonError::into_inner))
    }
}
