//! The results of a comparison, and their Markdown tables.

use std::{fmt, time::Duration};

/// The cost of one step.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Cost {
    /// The time until the last object was applied.
    pub(crate) time: Duration,
    /// The time until the product showed the affected Applications as Synced and Healthy.
    pub(crate) status: Duration,
    /// The CPU time of the product.
    pub(crate) cpu: Duration,
    /// The CPU time of the two control planes during `time`.
    pub(crate) kubernetes_cpu: Duration,
}

impl Cost {
    pub(crate) fn mean(costs: &[Self]) -> Self {
        let mean = |field: fn(&Self) -> Duration| {
            let total: Duration = costs.iter().map(field).sum();
            u32::try_from(costs.len()).ok().and_then(|count| total.checked_div(count)).unwrap_or_default()
        };
        Self {
            time: mean(|cost| cost.time),
            status: mean(|cost| cost.status),
            cpu: mean(|cost| cost.cpu),
            kubernetes_cpu: mean(|cost| cost.kubernetes_cpu),
        }
    }
}

/// The costs of the steps that kubectl can perform.
#[derive(Debug, Default)]
pub(crate) struct BaselineCosts {
    pub(crate) creation: Cost,
    pub(crate) base: Cost,
    pub(crate) overlay: Cost,
}

/// The costs of one product's turn.
#[derive(Debug, Default)]
pub(crate) struct ProductCosts {
    pub(crate) creation: Cost,
    pub(crate) base: Cost,
    pub(crate) overlay: Cost,
    pub(crate) edits: usize,
    pub(crate) healing: Cost,
    pub(crate) idle: Duration,
    pub(crate) idle_cpu: Duration,
    pub(crate) memory_kib: u64,
    pub(crate) anonymous_kib: u64,
}

/// The results of all turns.
#[derive(Debug, Default)]
pub(crate) struct Report {
    /// The version of Argo CD.
    pub(crate) version: String,
    pub(crate) applications: usize,
    pub(crate) kubectl: BaselineCosts,
    pub(crate) argocd: ProductCosts,
    pub(crate) flux: Option<ProductCosts>,
    pub(crate) windlass: ProductCosts,
}

impl fmt::Display for Report {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { version, applications, kubectl, argocd, flux, windlass } = self;
        writeln!(out, "Argo CD {version} and Windlass, with {applications} Applications on two clusters\n")?;
        write_products(out, "Argo CD", argocd, windlass)?;
        if let Some(flux) = flux {
            writeln!(out, "\nFlux and Windlass, with the same workload\n")?;
            write_products(out, "Flux", flux, windlass)?;
        }
        writeln!(
            out,
            "\nkubectl apply --server-side of the changed objects, and the CPU time of Kubernetes meanwhile\n"
        )?;
        writeln!(out, "| step | measurement | kubectl | Windlass | ratio |\n|---|---|--:|--:|--:|")?;
        for ((name, ours), theirs) in
            windlass.steps().into_iter().zip([kubectl.creation, kubectl.base, kubectl.overlay])
        {
            writeln!(out, "| {name} | time | {} |", compare(theirs.time, ours.time))?;
            let cpu = compare(theirs.kubernetes_cpu, ours.kubernetes_cpu);
            writeln!(out, "| {name} | CPU time of Kubernetes | {cpu} |")?;
        }
        Ok(())
    }
}

impl ProductCosts {
    fn steps(&self) -> [(String, Cost); 4] {
        [
            ("new ApplicationSet".to_owned(), self.creation),
            ("shared base changed".to_owned(), self.base),
            ("one overlay changed".to_owned(), self.overlay),
            (format!("{} manual edits healed", self.edits), self.healing),
        ]
    }
}

fn write_products(
    out: &mut fmt::Formatter<'_>,
    name: &str,
    peer: &ProductCosts,
    windlass: &ProductCosts,
) -> fmt::Result {
    writeln!(out, "| step | measurement | {name} | Windlass | ratio |\n|---|---|--:|--:|--:|")?;
    for ((step, theirs), (_, ours)) in peer.steps().into_iter().zip(windlass.steps()) {
        writeln!(out, "| {step} | time | {} |", compare(theirs.time, ours.time))?;
        writeln!(out, "| {step} | time until the status | {} |", compare(theirs.status, ours.status))?;
        writeln!(out, "| {step} | CPU time | {} |", compare(theirs.cpu, ours.cpu))?;
    }
    writeln!(out, "| idle for {} s | CPU time | {} |", peer.idle.as_secs(), compare(peer.idle_cpu, windlass.idle_cpu))?;
    writeln!(out, "| at the end | resident memory | {} |", compare_memory(peer.memory_kib, windlass.memory_kib))?;
    writeln!(out, "| at the end | anonymous memory | {} |", compare_memory(peer.anonymous_kib, windlass.anonymous_kib))
}

/// Returns three table cells: both sizes, which are given in KiB, and their ratio.
pub(crate) fn compare_memory(theirs: u64, ours: u64) -> String {
    let [theirs, ours] = [theirs, ours].map(|kib| f64::from(u32::try_from(kib).unwrap_or(u32::MAX)) / 1024.0);
    format!("{theirs:.0} MiB | {ours:.0} MiB | {}", ratio(theirs, ours))
}

/// Returns three table cells: both durations and their ratio.
pub(crate) fn compare(theirs: Duration, ours: Duration) -> String {
    format!("{} | {} | {}", seconds(theirs), seconds(ours), ratio(theirs.as_secs_f64(), ours.as_secs_f64()))
}

/// Returns a duration in seconds, with one more decimal if it is shorter than a second.
pub(crate) fn seconds(duration: Duration) -> String {
    let decimals = if duration.as_secs() == 0 { 3 } else { 2 };
    format!("{:.decimals$} s", duration.as_secs_f64())
}

fn ratio(theirs: f64, ours: f64) -> String {
    if theirs > 0.0 && ours > 0.0 { format!("{:.1}", theirs / ours) } else { "too small to measure".to_owned() }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn cost(milliseconds: u64, cpu_milliseconds: u64) -> Cost {
        Cost {
            time: Duration::from_millis(milliseconds),
            status: Duration::from_millis(milliseconds + 2_000),
            cpu: Duration::from_millis(cpu_milliseconds),
            ..Cost::default()
        }
    }

    #[test]
    fn ratios_divide_the_peer_by_windlass() {
        let report = Report {
            kubectl: BaselineCosts { base: cost(1_000, 0), ..BaselineCosts::default() },
            argocd: ProductCosts {
                base: cost(30_000, 9_000),
                memory_kib: 512 << 10,
                anonymous_kib: 256 << 10,
                ..ProductCosts::default()
            },
            windlass: ProductCosts {
                base: Cost::mean(&[cost(1_000, 200), cost(3_000, 400)]),
                memory_kib: 64 << 10,
                anonymous_kib: 16 << 10,
                ..ProductCosts::default()
            },
            ..Report::default()
        };
        let report = report.to_string();
        for row in [
            "| shared base changed | time | 30.00 s | 2.00 s | 15.0 |",
            "| shared base changed | CPU time | 9.00 s | 0.300 s | 30.0 |",
            "| shared base changed | time until the status | 32.00 s | 4.00 s | 8.0 |",
            "| shared base changed | time | 1.00 s | 2.00 s | 0.5 |",
            "| at the end | resident memory | 512 MiB | 64 MiB | 8.0 |",
            "| at the end | anonymous memory | 256 MiB | 16 MiB | 16.0 |",
        ] {
            assert!(report.lines().any(|line| line == row), "{row} is not in\n{report}");
        }
    }

    #[test]
    fn a_value_below_the_resolution_has_no_ratio() {
        assert_eq!(compare(Duration::from_secs(1), Duration::ZERO), "1.00 s | 0.000 s | too small to measure");
    }
}
