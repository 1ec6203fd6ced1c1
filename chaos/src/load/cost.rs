//! Measures the CPU time and the counts of a change, without what the same processes use when idle.

use std::time::{Duration, Instant};

use anyhow::Result;
use tokio::time::sleep;

use super::{
    benchmark::{Benchmark, to_f64},
    fixture::LoadFixture,
    fleet::Fleet,
    usage::{cpu_time, ensure_hubs_respond},
};

/// The name of each count, and the start of its series in the hubs' metrics.
const COUNTS: [(&str, &str); 7] = [
    ("renders", "windlass_renders_total{result=\"rendered\"}"),
    ("rules documents", "windlass_rules_documents_total"),
    ("JSON parses", "windlass_object_parses_total"),
    ("statuses rebuilt", "windlass_status_rebuilds_total"),
    ("log fsyncs", "windlass_log_fsyncs_total"),
    ("blob fsyncs", "windlass_blob_fsyncs_total"),
    ("blob reads", "windlass_blob_reads_total"),
];

/// The sum of each of [`COUNTS`] over all hubs, or `None` if no hub reports it.
type Counts = [Option<f64>; COUNTS.len()];

/// The totals of the hubs and the agent processes at one time, or their increase in a period. Times are in seconds.
#[derive(Clone, Copy, Debug)]
struct Usage {
    time: f64,
    hub_cpu: f64,
    agent_cpu: f64,
    counts: Counts,
}

/// The start of a measurement.
#[derive(Debug)]
pub(super) struct Measurement {
    begun: Instant,
    before: Usage,
    /// The counts that reading the metrics causes.
    own_counts: Counts,
}

impl Measurement {
    pub(super) async fn start(fixture: &LoadFixture, fleet: &Fleet) -> Result<Self> {
        let (earlier, counts) = (read_counts(fixture).await?, read_counts(fixture).await?);
        let (hub_cpu, agent_cpu) = read_cpu(fixture, fleet)?;
        let before = Usage { time: 0.0, hub_cpu, agent_cpu, counts };
        Ok(Self { begun: Instant::now(), before, own_counts: subtract(counts, &earlier, 1.0) })
    }

    async fn finish(self, fixture: &LoadFixture, fleet: &Fleet) -> Result<Usage> {
        let (time, (hub_cpu, agent_cpu)) = (self.begun.elapsed().as_secs_f64(), read_cpu(fixture, fleet)?);
        let counts = subtract(read_counts(fixture).await?, &self.own_counts, 1.0);
        Ok(Usage { time, hub_cpu, agent_cpu, counts }.minus(&self.before, 1.0))
    }
}

impl Usage {
    /// Returns the CPU times and counts without `factor` times those of `other`.
    fn minus(self, other: &Self, factor: f64) -> Self {
        Self {
            time: self.time,
            hub_cpu: self.hub_cpu - other.hub_cpu * factor,
            agent_cpu: self.agent_cpu - other.agent_cpu * factor,
            counts: subtract(self.counts, &other.counts, factor),
        }
    }
}

/// The usage of idle hubs and agents, with the clients that the benchmark runs throughout.
#[derive(Debug)]
pub(super) struct IdleUsage(Usage);

impl IdleUsage {
    /// Measures for the benchmark's idle period, and records the result.
    pub(super) async fn measure(fixture: &LoadFixture, fleet: &Fleet, benchmark: &mut Benchmark<'_>) -> Result<Self> {
        let measurement = Measurement::start(fixture, fleet).await?;
        sleep(benchmark.idle_period.max(Duration::from_millis(1))).await;
        let idle = measurement.finish(fixture, fleet).await?;
        ensure_hubs_respond(&fixture.group).await?;
        let rate = idle.hub_cpu / idle.time * 1e3;
        benchmark.print(format!("idle: the hubs use {rate:.1} ms of CPU time per second"));
        benchmark.record("idle CPU time of the hubs, ms per second", rate);
        if !fleet.processes.is_empty() {
            let rate = idle.agent_cpu / idle.time * 1e3 / to_f64(fleet.processes.len());
            benchmark.record("idle CPU time of an agent, ms per second", rate);
        }
        Ok(Self(idle))
    }

    /// Ends a measurement that covered `deliveries` commits to clusters, and records the cost of one. Returns a
    /// description of the CPU time.
    pub(super) async fn record_cost(
        &self,
        measurement: Measurement,
        (fixture, fleet): (&LoadFixture, &Fleet),
        deliveries: usize,
        benchmark: &mut Benchmark<'_>,
    ) -> Result<String> {
        let total = measurement.finish(fixture, fleet).await?;
        let (cost, deliveries) = (total.minus(&self.0, total.time / self.0.time), to_f64(deliveries.max(1)));
        let each = |seconds: f64| seconds * 1e3 / deliveries;
        let (hubs, idle) = (each(cost.hub_cpu), each(total.hub_cpu - cost.hub_cpu));
        benchmark.record("hub CPU time per cluster and commit, ms", hubs);
        benchmark.record("idle hub CPU time subtracted from that, ms", idle);
        let mut text = format!("hub CPU time {hubs:.2} ms, plus {idle:.2} ms idle");
        if !fleet.processes.is_empty() {
            let (agent, idle) = (each(cost.agent_cpu), each(total.agent_cpu - cost.agent_cpu));
            benchmark.record("agent CPU time per commit, ms", agent);
            text += &format!(", agent CPU time {agent:.2} ms, plus {idle:.2} ms idle");
        }
        for ((name, _), count) in COUNTS.into_iter().zip(cost.counts) {
            benchmark.record(&format!("{name} per cluster and commit"), count.map(|it| it.max(0.0) / deliveries));
        }
        Ok(text)
    }
}

fn subtract(mut counts: Counts, other: &Counts, factor: f64) -> Counts {
    for (count, other) in counts.iter_mut().zip(other) {
        // A series with labels appears only once it has been counted.
        *count = count.map(|count| count - other.unwrap_or_default() * factor);
    }
    counts
}

fn read_cpu(fixture: &LoadFixture, fleet: &Fleet) -> Result<(f64, f64)> {
    Ok((cpu_time(fixture.group.processes())?.as_secs_f64(), cpu_time(&fleet.processes)?.as_secs_f64()))
}

async fn read_counts(fixture: &LoadFixture) -> Result<Counts> {
    Ok(parse_counts(&fixture.metrics().await?))
}

/// Returns the counts in the concatenated metrics of all hubs.
fn parse_counts(metrics: &str) -> Counts {
    COUNTS.map(|(_, series)| {
        let values =
            metrics.lines().filter_map(|line| line.strip_prefix(series)?.strip_prefix(' ')?.parse::<f64>().ok());
        values.reduce(|sum, value| sum + value)
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn counts_are_summed_over_the_hubs_and_idle_usage_is_subtracted() {
        let hub = "windlass_renders_total{result=\"cached\"} 9\nwindlass_renders_total{result=\"rendered\"} 5\n";
        let total = Usage { time: 4.0, hub_cpu: 3.0, agent_cpu: 0.0, counts: parse_counts(&hub.repeat(3)) };
        let idle = Usage { time: 2.0, hub_cpu: 0.5, agent_cpu: 0.0, counts: parse_counts(hub) };
        let cost = total.minus(&idle, total.time / idle.time);
        assert_eq!((cost.hub_cpu, cost.counts), (2.0, [Some(5.0), None, None, None, None, None, None]));
    }
}
