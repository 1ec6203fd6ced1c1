//! Benchmarks the in-process Kustomize engine against the `kustomize` binary and the Kustomize Go library.
//!
//! `cargo bench -p windlass-render --bench kustomize` repeatedly builds a production overlay (Deployment, Service,
//! Ingress and autoscaler, with generators, patches, labels and images), each time with a different image tag. Timing
//! starts with the files in memory, or with process start for the binary, and stops when the YAML is complete. Nothing
//! is cached between rounds, and both sides must produce the same bytes. CPU time is printed too, because other load
//! inflates long rounds more than short ones. The benchmark then builds 10,000 variants of the overlay on all cores,
//! and overlays of increasing size on one core.
//!
//! `tests/tools/kustomize/build` builds the Go binaries, which takes a minute the first time. To measure another
//! overlay, set `WINDLASS_BENCH_OVERLAY` to its directory, `WINDLASS_BENCH_REPOSITORY` to its repository, and
//! `WINDLASS_BENCH_TEXT` to the text in its kustomization that each round replaces with a number.

#![allow(
    clippy::unwrap_used,
    clippy::indexing_slicing,
    clippy::print_stdout,
    reason = "a benchmark prints its results and panics on failure"
)]

use std::{
    fs,
    path::{Path, PathBuf},
    process::{Command, Stdio},
    sync::atomic::{AtomicUsize, Ordering},
    time::{Duration, Instant},
};

use windlass_render::{KustomizeFlags, Limits, MemoryTree, kustomize_build};

const ROUNDS: usize = 5_000;
const PROCESS_ROUNDS: usize = 60;
const LIBRARY_ROUNDS: usize = 500;
const VARIANTS: usize = 10_000;

type Files = Vec<(String, Vec<u8>)>;

fn main() {
    let overlay = Overlay::chosen();
    println!(
        "{}: {} files, {} bytes of YAML",
        overlay.target,
        overlay.files.len(),
        build(&overlay.round(1), &overlay.target).len()
    );
    let ours = in_process(&overlay);
    ours.print("in process", None);
    println!("{:24} peak RSS {} MiB, including all build output", "", memory_mib("self"));
    match tools() {
        None => println!("SKIPPED: the comparison with kustomize needs Go"),
        Some(tools) => {
            program(&overlay, &tools).print("kustomize build", Some(&ours));
            library(&overlay, &tools).print("kustomize as a library", Some(&ours));
        }
    }
    variants();
    resources();
}

/// The benchmark input: the files, the directory to build, and the text in its kustomization that changes each round.
struct Overlay {
    files: Files,
    target: String,
    text: String,
}

impl Overlay {
    fn chosen() -> Self {
        let variable = |name: &str| std::env::var(name).ok();
        let own = Path::new(env!("CARGO_MANIFEST_DIR")).join("benches/shop");
        let root = variable("WINDLASS_BENCH_REPOSITORY").map_or(own, PathBuf::from);
        Self {
            files: read(&root),
            target: variable("WINDLASS_BENCH_OVERLAY").unwrap_or_else(|| "production".to_owned()),
            text: variable("WINDLASS_BENCH_TEXT").unwrap_or_else(|| "1.0.0".to_owned()),
        }
    }

    fn varied(&self) -> String {
        format!("{}/kustomization.yaml", self.target)
    }

    /// Returns the files for round `number`.
    fn round(&self, number: usize) -> Files {
        let mut files = self.files.clone();
        let (_, content) = files.iter_mut().find(|(name, _)| *name == self.varied()).unwrap();
        *content = String::from_utf8_lossy(content).replace(&self.text, &number.to_string()).into_bytes();
        files
    }
}

fn read(root: &Path) -> Files {
    let (mut files, mut open) = (Vec::new(), vec![root.to_owned()]);
    while let Some(directory) = open.pop() {
        for entry in fs::read_dir(directory).unwrap() {
            let path = entry.unwrap().path();
            if path.is_dir() {
                open.push(path);
            } else {
                files.push((path.strip_prefix(root).unwrap().display().to_string(), fs::read(path).unwrap()));
            }
        }
    }
    files
}

fn build(files: &Files, target: &str) -> String {
    let tree = MemoryTree::new(files.iter().map(|(name, content)| (name, content.as_slice())));
    kustomize_build(&tree, target, &KustomizeFlags::default(), &Limits::default()).unwrap().to_yaml()
}

fn in_process(overlay: &Overlay) -> Times {
    let mut cpu = Duration::ZERO;
    let mut round = |number| {
        let files = overlay.round(number);
        let before = cpu_of_thread();
        let began = Instant::now();
        let built = build(&files, &overlay.target);
        let took = began.elapsed();
        cpu += cpu_of_thread() - before;
        assert!(!built.is_empty());
        took
    };
    let times = (0..ROUNDS).map(&mut round).collect();
    Times::new(times, cpu)
}

/// Measures the `kustomize` binary, started once per round on a directory in which one file has changed.
fn program(overlay: &Overlay, tools: &Path) -> Times {
    let folder = tempfile::tempdir().unwrap();
    write(&overlay.files, folder.path());
    let (mut times, before) = (Vec::new(), cpu("children"));
    for number in 0..PROCESS_ROUNDS {
        let files = overlay.round(number);
        let (name, content) = files.iter().find(|(name, _)| *name == overlay.varied()).unwrap();
        fs::write(folder.path().join(name), content).unwrap();
        let mut command = Command::new(tools.join("kustomize"));
        command.arg("build").arg(folder.path().join(&overlay.target)).stderr(Stdio::null());
        let began = Instant::now();
        let output = command.output().unwrap();
        times.push(began.elapsed());
        assert_eq!(String::from_utf8_lossy(&output.stdout), build(&files, &overlay.target), "the bytes differ");
    }
    let spent = cpu("children") - before;
    println!("{:24} peak RSS {} MiB", "", peak_of(tools, &folder.path().join(&overlay.target)));
    Times::new(times, spent)
}

/// Returns the peak memory of the `kustomize` binary in MiB, sampled during five runs.
fn peak_of(tools: &Path, target: &Path) -> u64 {
    let run = |_| {
        let mut command = Command::new(tools.join("kustomize"));
        let mut child = command.arg("build").arg(target).stdout(Stdio::null()).stderr(Stdio::null()).spawn().unwrap();
        let mut peak = 0;
        while child.try_wait().unwrap().is_none() {
            peak = peak.max(memory_mib(&child.id().to_string()));
        }
        peak
    };
    (0..5).map(run).max().unwrap_or_default()
}

fn library(overlay: &Overlay, tools: &Path) -> Times {
    let folder = tempfile::tempdir().unwrap();
    write(&overlay.files, folder.path());
    let mut command = Command::new(tools.join("library"));
    command
        .arg(folder.path())
        .args([&overlay.target, &overlay.varied(), &overlay.text])
        .arg(LIBRARY_ROUNDS.to_string());
    let before = cpu("children");
    let output = command.stderr(Stdio::null()).output().unwrap();
    assert!(output.status.success());
    let text = String::from_utf8(output.stdout).unwrap();
    let times = text.lines().map(|line| Duration::from_nanos(line.parse().unwrap())).collect();
    Times::new(times, cpu("children") - before)
}

fn write(files: &Files, folder: &Path) {
    for (name, content) in files {
        let path = folder.join(name);
        fs::create_dir_all(path.parent().unwrap()).unwrap();
        fs::write(path, content).unwrap();
    }
}

/// Measures many overlays of one base, each with its own replicas, labels and patch, as in a fleet of clusters.
fn variants() {
    let base = read(&Path::new(env!("CARGO_MANIFEST_DIR")).join("benches/shop"));
    let cores = std::thread::available_parallelism().unwrap().get();
    for count in [VARIANTS / 100, VARIANTS / 10, VARIANTS] {
        let (next, bytes) = (AtomicUsize::new(0), AtomicUsize::new(0));
        let (began, before) = (Instant::now(), cpu("self"));
        std::thread::scope(|scope| {
            for _ in 0..cores {
                scope.spawn(|| {
                    loop {
                        let number = next.fetch_add(1, Ordering::Relaxed);
                        if number >= count {
                            return;
                        }
                        let mut files = base.clone();
                        files.push(("cluster/kustomization.yaml".to_owned(), variant(number).into_bytes()));
                        bytes.fetch_add(build(&files, "cluster").len(), Ordering::Relaxed);
                    }
                });
            }
        });
        let (took, spent) = (began.elapsed(), cpu("self") - before);
        let (each, mib) = (spent / u32::try_from(count).unwrap(), bytes.into_inner() >> 20);
        let peak = memory_mib("self");
        println!(
            "{count:6} variants, {cores} cores: {took:8.2?}, CPU {each:7.1?} each, {mib} MiB of YAML, peak RSS {peak} MiB"
        );
    }
}

fn variant(number: usize) -> String {
    format!(
        "resources: [../production]
namespace: shop-{number}
replicas: [{{name: shop, count: {replicas}}}]
labels: [{{pairs: {{cluster: cluster-{number}}}, includeTemplates: true}}]
patches:
- target: {{kind: Ingress}}
  patch: '- {{op: replace, path: /spec/rules/0/host, value: shop-{number}.example.com}}'
",
        replicas = 1 + number % 20
    )
}

/// Measures overlays with increasing numbers of Deployments and Services.
fn resources() {
    for count in [10, 100, 1_000] {
        let mut files = Files::new();
        let mut list = String::new();
        for number in 0..count / 2 {
            list.push_str(&format!("- app-{number}.yaml\n"));
            files.push((format!("app-{number}.yaml"), application(number).into_bytes()));
        }
        let kustomization = format!(
            "resources:\n{list}namespace: many\nnamePrefix: a-\ncommonLabels: {{team: b}}\nimages: [{{name: web, newTag: '2'}}]\n"
        );
        files.push(("kustomization.yaml".to_owned(), kustomization.into_bytes()));
        let rounds = 2_000 / count;
        let times = (0..rounds.max(5)).map(|_| {
            let before = cpu_of_thread();
            build(&files, ".");
            cpu_of_thread() - before
        });
        let median = Times::new(times.collect(), Duration::ZERO).at(50);
        println!("{count:6} resources: CPU median {median:8.2?}, {:7.1?} each", median / u32::try_from(count).unwrap());
    }
}

fn application(number: usize) -> String {
    format!(
        "apiVersion: apps/v1
kind: Deployment
metadata: {{name: app-{number}}}
spec:
  selector: {{matchLabels: {{app: app-{number}}}}}
  template:
    metadata: {{labels: {{app: app-{number}}}}}
    spec:
      containers:
      - {{name: web, image: web, ports: [{{containerPort: 80}}], env: [{{name: A, value: b}}]}}
---
apiVersion: v1
kind: Service
metadata: {{name: app-{number}}}
spec:
  selector: {{app: app-{number}}}
  ports: [{{port: 80}}]
"
    )
}

/// The sorted durations of all rounds, and the mean CPU time per round.
struct Times {
    sorted: Vec<Duration>,
    cpu: Duration,
}

impl Times {
    fn new(mut times: Vec<Duration>, cpu: Duration) -> Self {
        times.sort_unstable();
        Self { cpu: cpu / u32::try_from(times.len()).unwrap(), sorted: times }
    }

    fn at(&self, percent: usize) -> Duration {
        self.sorted[(self.sorted.len() * percent / 100).min(self.sorted.len() - 1)]
    }

    fn print(&self, name: &str, ours: Option<&Self>) {
        let (median, high, cpu) = (self.at(50), self.at(99), self.cpu);
        let ratio = |ours: &Self| {
            let times = |theirs: Duration, own: Duration| theirs.as_secs_f64() / own.as_secs_f64();
            format!("; {:.0} times the median, {:.0} times the CPU", times(median, ours.at(50)), times(cpu, ours.cpu))
        };
        let ratio = ours.map(ratio).unwrap_or_default();
        println!("{name:24} median {median:.2?}, p99 {high:.2?}, CPU {cpu:.2?} of {}{ratio}", self.sorted.len());
    }
}

/// Returns the CPU time of this thread.
fn cpu_of_thread() -> Duration {
    let text = fs::read_to_string("/proc/thread-self/schedstat").unwrap_or_default();
    Duration::from_nanos(text.split_whitespace().next().and_then(|first| first.parse().ok()).unwrap_or_default())
}

/// Returns the CPU time of this process, or of its finished children if `whose` is "children", with 10 ms resolution.
fn cpu(whose: &str) -> Duration {
    let text = fs::read_to_string("/proc/self/stat").unwrap_or_default();
    // After the name in parentheses come the state, ten more fields, and the user and system times of the process and
    // its children.
    let fields = text.rsplit_once(')').map_or("", |(_, fields)| fields).split_whitespace();
    let ticks =
        fields.skip(if whose == "children" { 13 } else { 11 }).take(2).filter_map(|field| field.parse::<u64>().ok());
    Duration::from_millis(ticks.sum::<u64>() * 10)
}

fn tools() -> Option<PathBuf> {
    let script = Path::new(env!("CARGO_MANIFEST_DIR")).join("../../tests/tools/kustomize/build");
    let output = Command::new(script).stderr(Stdio::inherit()).output().ok()?;
    output.status.success().then(|| PathBuf::from(String::from_utf8_lossy(&output.stdout).trim()))
}

/// Returns the peak resident memory of a process, in MiB.
fn memory_mib(process: &str) -> u64 {
    let status = fs::read_to_string(format!("/proc/{process}/status")).unwrap_or_default();
    let line = status.lines().find_map(|line| line.strip_prefix("VmHWM:"));
    line.and_then(|line| line.split_whitespace().next()?.parse::<u64>().ok()).unwrap_or_default() >> 10
}
