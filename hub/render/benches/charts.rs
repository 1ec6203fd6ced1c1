//! Benchmarks in-process rendering of public charts against the real `helm template`.
//!
//! `cargo bench -p windlass-render --bench charts` renders ten charts from `$WINDLASS_TEST_INPUTS/conformance/helm`,
//! if that directory exists. Each round goes from file contents to printed output without caching, and
//! both implementations must produce the same bytes. `tests/tools/helm/build` builds `helm`, which needs Go and takes a
//! few minutes the first time.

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
    time::Duration,
};

use serde_json::Value;
use windlass_render::{ChartLocation, HelmOptions, HelmValues, Limits, MemoryTree, helm_template, helm_text};

const ROUNDS: u32 = 30;
const PROGRAM_ROUNDS: u32 = 5;

const CHARTS: [&str; 10] = [
    "argoproj__argo-workflows",
    "bitnami__nginx",
    "bitnami__wordpress",
    "cert-manager__cert-manager",
    "dexidp__dex",
    "external-secrets__external-secrets",
    "falcosecurity__falco",
    "kedacore__keda",
    "prometheus-community__kube-prometheus-stack",
    "vmware-tanzu__velero",
];

fn main() {
    let root = std::env::var_os("WINDLASS_TEST_INPUTS").map(|inputs| Path::new(&inputs).join("conformance/helm"));
    let Some(root) = root.filter(|root| root.is_dir()) else {
        println!("SKIPPED: WINDLASS_TEST_INPUTS does not name a directory that contains conformance/helm");
        return;
    };
    let Some(program) = program() else {
        println!("SKIPPED: the comparison with helm needs Go");
        return;
    };
    let (mut ours, mut theirs) = (Duration::ZERO, Duration::ZERO);
    for name in CHARTS {
        let folder = root.join(name);
        let cases: Value = serde_json::from_slice(&fs::read(folder.join("cases.json")).unwrap()).unwrap();
        let arguments = cases["cases"][0]["args"].as_array().unwrap();
        let arguments: Vec<&str> = arguments.iter().filter_map(Value::as_str).collect();
        let mut tree = MemoryTree::default();
        gather(&folder.join("chart"), "chart", &mut tree);
        let values = values(&folder, &arguments);
        let (text, own) = in_process(&tree, &values);
        let (printed, other) = beside(&program, &folder, &arguments);
        assert!(printed == text, "{name}: the output differs from helm's");
        println!("{name:44} {own:8.2?} of CPU, helm {other:8.2?}: {:.0} times", ratio(other, own));
        ours += own;
        theirs += other;
    }
    println!("{:44} {ours:8.2?} of CPU, helm {theirs:8.2?}: {:.0} times", "all", ratio(theirs, ours));
    println!("{:44} {} MiB, including all input files", "peak memory", memory_mib());
}

fn ratio(theirs: Duration, ours: Duration) -> f64 {
    theirs.as_secs_f64() / ours.as_secs_f64()
}

fn in_process(tree: &MemoryTree, values: &HelmValues) -> (Vec<u8>, Duration) {
    let options = HelmOptions {
        release: "rel".to_owned(),
        namespace: "ns".to_owned(),
        kube_version: "1.34".to_owned(),
        include_crds: true,
        ..HelmOptions::default()
    };
    let read = |name: &str| Err(format!("no {name}"));
    let render = || {
        let documents =
            helm_template(ChartLocation::Directory(tree, "chart"), values, &read, &options, &Limits::default());
        helm_text(&documents.unwrap())
    };
    let text = render();
    let before = cpu_of_thread();
    (0..ROUNDS).for_each(|_| assert_eq!(render().len(), text.len()));
    (text, (cpu_of_thread() - before) / ROUNDS)
}

fn beside(program: &Path, folder: &Path, arguments: &[&str]) -> (Vec<u8>, Duration) {
    let run = || {
        let mut command = Command::new(program);
        command.args(["template", "chart", "--name-template", "rel", "--namespace", "ns", "--kube-version", "1.34"]);
        command.arg("--include-crds").args(arguments).current_dir(folder).stderr(Stdio::null());
        command.output().unwrap().stdout
    };
    let text = run();
    let before = cpu_of_children();
    (0..PROGRAM_ROUNDS).for_each(|_| drop(run()));
    (text, (cpu_of_children() - before) / PROGRAM_ROUNDS)
}

fn values(folder: &Path, arguments: &[&str]) -> HelmValues {
    let mut values = HelmValues::default();
    for pair in arguments.chunks(2) {
        let [option, value] = pair else { panic!("an option without a value: {pair:?}") };
        match *option {
            "--values" => values.files.push(((*value).to_owned(), fs::read(folder.join(value)).unwrap().into())),
            "--set" => values.typed.push((*value).to_owned()),
            "--set-json" => values.json.push((*value).to_owned()),
            other => panic!("unsupported option in the benchmark: {other}"),
        }
    }
    values
}

fn gather(directory: &Path, name: &str, tree: &mut MemoryTree) {
    for entry in fs::read_dir(directory).unwrap() {
        let path = entry.unwrap().path();
        let name = format!("{name}/{}", path.file_name().unwrap().to_str().unwrap());
        if path.is_dir() { gather(&path, &name, tree) } else { tree.insert(&name, fs::read(&path).unwrap()) }
    }
}

fn program() -> Option<PathBuf> {
    let script = Path::new(env!("CARGO_MANIFEST_DIR")).join("../../tests/tools/helm/build");
    let output = Command::new(script).stderr(Stdio::inherit()).output().ok()?;
    output.status.success().then(|| PathBuf::from(String::from_utf8_lossy(&output.stdout).trim()).join("helm"))
}

fn cpu_of_thread() -> Duration {
    let text = fs::read_to_string("/proc/thread-self/schedstat").unwrap_or_default();
    Duration::from_nanos(text.split_whitespace().next().and_then(|first| first.parse().ok()).unwrap_or_default())
}

/// Returns the CPU time of finished child processes, with 10 ms resolution.
fn cpu_of_children() -> Duration {
    let text = fs::read_to_string("/proc/self/stat").unwrap_or_default();
    let fields = text.rsplit_once(')').map_or("", |(_, fields)| fields).split_whitespace();
    let ticks: u64 = fields.skip(13).take(2).filter_map(|field| field.parse::<u64>().ok()).sum();
    Duration::from_millis(ticks * 10)
}

fn memory_mib() -> u64 {
    let status = fs::read_to_string("/proc/self/status").unwrap_or_default();
    let line = status.lines().find_map(|line| line.strip_prefix("VmHWM:"));
    line.and_then(|line| line.split_whitespace().next()?.parse::<u64>().ok()).unwrap_or_default() >> 10
}
