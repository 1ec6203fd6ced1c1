//! Benchmarks rendering an ApplicationSet template for many clusters, compared with Go:
//!
//! ```text
//! WINDLASS_GOTEMPLATE=$(tests/tools/gotemplate/build)/gotemplate cargo bench -p windlass-template
//! WINDLASS_GOTEMPLATE=$(tests/tools/gotemplate/build)/gotemplate cargo bench -p windlass-template -- 50000     elements
//! ```
//!
//! The template has a realistic size and uses common functions. Argo CD parses every string again for each element,
//! while Windlass parses once, so Go is measured both ways (the slower way on a twentieth of the elements). Both sides
//! use one core, and JSON I/O is not timed. The Windlass time does include converting JSON to template values.

#![allow(
    clippy::unwrap_used,
    clippy::indexing_slicing,
    clippy::print_stdout,
    missing_docs,
    reason = "a benchmark prints, and stops where it fails"
)]

use std::{
    process::{Command, Stdio},
    time::{Duration, Instant},
};

use serde_json::{Value, json};
use windlass_template::{GoTemplate, Limits};

/// The number of rounds on each side. The fastest round is reported.
const ROUNDS: usize = 3;

fn main() {
    let count = std::env::args().find_map(|argument| argument.parse().ok()).unwrap_or(10_000);
    let template = template();
    let elements: Vec<Value> = (0..count).map(element).collect();

    let mut own = Duration::MAX;
    let mut texts = 0;
    for _ in 0..ROUNDS {
        let started = Instant::now();
        let parsed = GoTemplate::parse(&template, &[]).unwrap();
        let limits = Limits::default();
        texts = elements.iter().map(|element| bytes(&parsed.render(element, &limits).unwrap())).sum();
        own = own.min(started.elapsed());
    }
    println!("{count} elements, {texts} bytes of text");
    println!("here                       {own:>10.1?}");

    let Some(program) = std::env::var_os("WINDLASS_GOTEMPLATE") else {
        println!("SKIPPED: set WINDLASS_GOTEMPLATE to compare with Go");
        return;
    };
    let mut program = Command::new(program);
    let mut program = program.arg("measure").stdin(Stdio::piped()).stdout(Stdio::piped()).spawn().unwrap();
    let input = program.stdin.take().unwrap();
    serde_json::to_writer(std::io::BufWriter::new(input), &json!({"template": template, "data": elements})).unwrap();
    let answer: Value = serde_json::from_slice(&program.wait_with_output().unwrap().stdout).unwrap();
    assert_eq!(answer["bytes"], texts, "both render the same");
    for (name, key) in [("Go as Argo CD uses it", "parsing_each_time"), ("Go, parsed once", "parsed_once")] {
        let time = Duration::from_nanos(answer[key].as_u64().unwrap());
        println!("{name:<26} {time:>10.1?}   {:.1} times as long", time.as_secs_f64() / own.as_secs_f64());
    }
}

/// Returns the total length of all strings and keys in `value`.
fn bytes(value: &Value) -> usize {
    match value {
        Value::String(text) => text.len(),
        Value::Array(items) => items.iter().map(bytes).sum(),
        Value::Object(map) => map.iter().map(|(key, value)| key.len() + bytes(value)).sum(),
        _ => 0,
    }
}

fn element(index: usize) -> Value {
    let region = ["eu-west-1", "us-east-1", "ap-south-1"][index % 3];
    json!({
        "name": format!("cluster-{index:05}"),
        "nameNormalized": format!("cluster-{index:05}"),
        "server": format!("https://cluster-{index:05}.{region}.example.com:6443"),
        "metadata": {
            "labels": {"env": if index.is_multiple_of(5) { "production" } else { "staging" }, "region": region, "tier": "web"},
            "annotations": {"contact": "platform@example.com"},
        },
        "values": {"replicas": index % 7 + 1, "domain": format!("{region}.example.com"), "features": ["search", "export"]},
        "path": {"path": "apps/web/overlays/production", "basename": "production", "segments": ["apps", "web", "overlays"]},
    })
}

fn template() -> Value {
    let values = "replicaCount: {{ .values.replicas }}\n\
                  ingress:\n  host: web.{{ .values.domain }}\n\
                  {{- if eq .metadata.labels.env \"production\" }}\n\
                  resources:\n  requests:\n    cpu: 500m\n    memory: 1Gi\n\
                  {{- else }}\nresources: {}\n{{- end }}\n\
                  features:\n{{- range $i, $name := .values.features }}\n  - name: {{ $name | upper | quote }}\n    order: {{ add1 $i }}\n\
                  {{- end }}\n\
                  labels:\n{{ toYaml .metadata.labels | indent 2 }}\n";
    json!({
        "metadata": {
            "name": "web-{{ .nameNormalized | trunc 40 | trimSuffix \"-\" }}",
            "namespace": "argocd",
            "labels": {
                "env": "{{ .metadata.labels.env }}",
                "region": "{{ index .metadata.labels \"region\" }}",
                "team": "{{ .metadata.labels.team | default \"platform\" }}",
            },
            "annotations": {"contact": "{{ get .metadata.annotations \"contact\" }}"},
        },
        "spec": {
            "project": "{{ if eq .metadata.labels.env \"production\" }}production{{ else }}default{{ end }}",
            "source": {
                "repoURL": "https://git.example.com/platform/apps.git",
                "targetRevision": "HEAD",
                "path": "{{ .path.path }}",
                "helm": {"releaseName": "web-{{ .name }}", "values": values},
            },
            "destination": {"server": "{{ .server }}", "namespace": "{{ printf \"%s-%s\" .path.basename .metadata.labels.tier }}"},
            "syncPolicy": {"automated": {"prune": true, "selfHeal": true}, "syncOptions": ["CreateNamespace=true"]},
        },
    })
}
