//! Measures a scrape of the leader over loopback, from the request to the last byte:
//!
//! ```text
//! cargo bench -p windlass-hub-metrics --bench scrape
//! cargo bench -p windlass-hub-metrics --bench scrape -- 1000     clusters
//! ```
//!
//! Each cluster has ten Applications, and every ApplicationSet is in the first step of a rollout. The budget is 1 s for 100,000
//! Applications. The first scrape also parses every Application, as after a leader change.

#![allow(clippy::unwrap_used, clippy::print_stdout, reason = "a benchmark prints, and stops where it fails")]

#[path = "../src/tests/fleet.rs"]
mod fleet;

use std::{
    fs,
    io::{self, Write as _},
    net::{SocketAddr, TcpStream},
    sync::Arc,
    time::{Duration, Instant},
};

use windlass_hub_metrics::{FleetSettings, SyncHistory, write_fleet};
use windlass_metrics::MetricsListener;

use self::fleet::{Fleet, Leader};

const CLUSTERS: usize = 10_000;
const SETS: usize = 10;
/// The number of scrapes of each kind from which the median is taken.
const SCRAPES: usize = 5;

fn main() {
    let clusters = std::env::args().find_map(|argument| argument.parse().ok()).unwrap_or(CLUSTERS);
    let mut fleet = Fleet::new(clusters);
    for set in (0..SETS).map(|number| format!("service-{number}")) {
        fleet.deploy(&set);
        fleet.commit(&set, "v2");
    }
    let (state, runtime) = (Arc::new(fleet.state.clone()), tokio::runtime::Runtime::new().unwrap());
    let _inside = runtime.enter();
    let serve = |aggregates_only| {
        let listener = MetricsListener::bind(([127, 0, 0, 1], 0).into()).unwrap();
        let (address, settings) = (listener.address(), FleetSettings { aggregates_only, ..FleetSettings::default() });
        runtime.spawn(listener.serve(Leader(Arc::clone(&state), settings)));
        address
    };
    let (full, aggregates) = (serve(false), serve(true));
    println!("{} Applications on {clusters} clusters; {}", clusters * SETS, memory());
    for (what, address, encoding, scrapes) in [
        ("first scrape, gzip", full, "gzip", 1),
        ("later scrapes, gzip", full, "gzip", SCRAPES),
        ("later scrapes, uncompressed", full, "identity", SCRAPES),
        ("aggregates only, gzip", aggregates, "gzip", SCRAPES),
    ] {
        let mut results: Vec<_> = (0..scrapes).map(|_| scrape(address, encoding)).collect();
        results.sort();
        let (time, bytes) = results.swap_remove(scrapes / 2);
        println!("  {what:<30}{:>8} ms{:>10} KB", time.as_millis(), bytes / 1_000);
    }
    println!("after the scrapes: {}", memory());
}

/// Returns the duration of one scrape and the size of its response.
fn scrape(address: SocketAddr, encoding: &str) -> (Duration, u64) {
    let (started, mut stream) = (Instant::now(), TcpStream::connect(address).unwrap());
    let headers = format!("Accept-Encoding: {encoding}\r\nX-Prometheus-Scrape-Timeout-Seconds: 10\r\nHost: hub");
    stream.write_all(format!("GET /metrics HTTP/1.1\r\n{headers}\r\n\r\n").as_bytes()).unwrap();
    let bytes = io::copy(&mut stream, &mut io::sink()).unwrap();
    (started.elapsed(), bytes)
}

/// Returns the current and the highest resident memory, on Linux.
fn memory() -> String {
    let status = fs::read_to_string("/proc/self/status").unwrap_or_default();
    let lines = status.lines().filter(|line| line.starts_with("VmRSS") || line.starts_with("VmHWM"));
    lines.flat_map(str::split_whitespace).collect::<Vec<_>>().join(" ")
}
