//! Tests each lint rule against its own repository in `tests/rules/TOPIC/NAME`. `expected.txt` has the findings, and
//! `fixed/` has the files after automatic fixes. `WINDLASS_BLESS=1` regenerates both.

#![allow(clippy::unwrap_used, clippy::indexing_slicing, reason = "a test fails by panicking")]

use std::{
    collections::BTreeMap,
    fmt::Write as _,
    fs,
    path::{Path, PathBuf},
};

use windlass_lint::{Finding, Limits, Severity, apply_fixes, lint, rules};
use windlass_render::MemoryTree;

use crate::clock;

type Files = BTreeMap<String, String>;

fn files(root: &Path, directory: &Path, found: &mut Files) {
    for entry in fs::read_dir(directory).unwrap() {
        let path = entry.unwrap().path();
        if path.is_dir() {
            files(root, &path, found);
        } else {
            let name = path.strip_prefix(root).unwrap().to_str().unwrap().to_owned();
            found.insert(name, fs::read_to_string(path).unwrap());
        }
    }
}

fn findings_for(files: &Files, rule: &str) -> Vec<Finding> {
    let report = lint(
        &MemoryTree::new(files.iter().map(|(name, text)| (name, text.as_str()))),
        &Limits::default(),
        clock::moment(),
    );
    assert_eq!(report.notes, Vec::<String>::new());
    report.findings.into_iter().filter(|finding| finding.rule.id == rule).collect()
}

fn format_findings(findings: &[Finding]) -> String {
    let mut text = String::new();
    for Finding { severity, file, place, message, help, fix, .. } in findings {
        writeln!(text, "{file}:{}:{}: {severity}: {message}", place.line, place.column).unwrap();
        if !help.is_empty() {
            writeln!(text, "  help: {help}").unwrap();
        }
        if let Some(fix) = fix {
            writeln!(text, "  {}: {}", if fix.safe { "fix" } else { "unsafe fix" }, fix.title).unwrap();
        }
    }
    text
}

/// Applies fixes until none is left, and returns the files that changed.
fn fixed(mut files: Files, rule: &str) -> Files {
    let mut changed = Files::new();
    for _ in 0..20 {
        let findings = findings_for(&files, rule);
        let mut again = false;
        for group in findings.chunk_by(|one, other| one.file == other.file) {
            let name = &group[0].file;
            if let Some((new, _)) = apply_fixes(&files[name], group, true) {
                files.insert(name.clone(), new.clone());
                changed.insert(name.clone(), new);
                again = true;
            }
        }
        if !again {
            return changed;
        }
    }
    panic!("{rule}: the fixes do not converge");
}

#[test]
fn each_rule_reports_and_fixes_its_example() {
    let bless = std::env::var_os("WINDLASS_BLESS").is_some();
    let root = PathBuf::from(env!("CARGO_MANIFEST_DIR")).join("tests/rules");
    for rule in rules() {
        let folder = root.join(rule.id);
        assert!(folder.is_dir(), "{}: the example repository {folder:?} is missing", rule.id);
        let (mut repository, mut wanted) = (Files::new(), Files::new());
        files(&folder, &folder, &mut repository);
        let expected = repository.remove("expected.txt").unwrap_or_default();
        repository.retain(|name, text| match name.strip_prefix("fixed/") {
            Some(name) => {
                wanted.insert(name.to_owned(), std::mem::take(text));
                false
            }
            None => true,
        });
        let (found, fixed) = (format_findings(&findings_for(&repository, rule.id)), fixed(repository, rule.id));
        assert!(!found.is_empty(), "{}: the rule reports no findings", rule.id);
        if bless {
            fs::write(folder.join("expected.txt"), &found).unwrap();
            for (name, text) in &fixed {
                let path = folder.join("fixed").join(name);
                fs::create_dir_all(path.parent().unwrap()).unwrap();
                fs::write(path, text).unwrap();
            }
            continue;
        }
        assert_eq!(found, expected, "{}", rule.id);
        assert_eq!(fixed, wanted, "{}", rule.id);
    }
}

/// Lints `tests/data/bakery`, which triggers several rules at once. The expected findings are in `tests/bakery.txt`.
#[test]
fn whole_repository_has_the_expected_findings() {
    let crate_folder = Path::new(env!("CARGO_MANIFEST_DIR"));
    let (root, mut repository) = (crate_folder.join("../../tests/data/bakery"), Files::new());
    files(&root, &root, &mut repository);
    let tree = MemoryTree::new(repository.iter().map(|(name, text)| (name, text.as_str())));
    let report = lint(&tree, &Limits::default(), clock::moment());
    let mut found = String::new();
    for finding in &report.findings {
        write!(found, "{} {}", finding.rule.id, format_findings(std::slice::from_ref(finding))).unwrap();
    }
    let expected = crate_folder.join("tests/bakery.txt");
    if std::env::var_os("WINDLASS_BLESS").is_some() {
        fs::write(&expected, &found).unwrap();
    }
    assert_eq!(found, fs::read_to_string(expected).unwrap());
    assert_eq!(report.notes, Vec::<String>::new());
}

#[test]
fn ignore_comments_suppress_a_line_or_file() {
    let check = |comment: &str, line: &str, expect: usize| {
        let text = format!(
            "{comment}kind: Secret\napiVersion: v1\nmetadata: {{name: key}}\n{line}stringData: {{key: hunter2}}{}\n",
            if line.is_empty() { " # windlass:ignore secrets/plain" } else { "" }
        );
        let report = lint(&MemoryTree::new([("a.yaml", text.as_str())]), &Limits::default(), clock::moment());
        assert_eq!(report.findings.len(), expect, "{text}");
    };
    check("", "", 0);
    check("", "# windlass:ignore secrets/plain, yaml/syntax\n", 0);
    check("", "# windlass:ignore\n", 0);
    check("", "# windlass:ignore yaml/syntax\n", 1);
    check("# windlass:ignore secrets/plain\n", "# A key.\n", 1);
    check("# windlass:ignore-file secrets/plain\n", "# A key.\n", 0);
}

#[test]
fn value_files_are_resolved_through_their_ref() {
    let found = |file: &str, rule: &str| {
        let sources =
            format!("[{{repoURL: r, ref: values}}, {{repoURL: r, path: chart, helm: {{valueFiles: [{file}]}}}}]");
        let application = format!(
            "apiVersion: argoproj.io/v1alpha1\nkind: Application\nmetadata: {{name: a}}\nspec: {{sources: {sources}}}"
        );
        let files = [
            ("a.yaml", &*application),
            ("chart/Chart.yaml", "{apiVersion: v2, name: a, version: 1.0.0}"),
            ("env/a.yaml", "a: 1"),
        ];
        findings_for(&files.map(|(name, text)| (format!("inner/{name}"), text.to_owned())).into(), rule).len()
    };
    assert_eq!(
        ["$values/env/a.yaml", "$values/env/b.yaml"].map(|file| found(file, "kustomize/does-not-build")),
        [0, 1]
    );
    assert_eq!(["$values/env/a.yaml", "$vaules/env/a.yaml"].map(|file| found(file, "project/source")), [0, 1]);
}

/// Returns the first policy's description of the counted Applications, and each step's size and worst-case impact.
fn reached(files: &[(&str, String)]) -> (String, Vec<String>) {
    let tree = MemoryTree::new(files.iter().map(|(name, text)| (*name, text.as_str())));
    let report = lint(&tree, &Limits { applications: 1, ..Limits::default() }, clock::moment());
    let policy = &report.policies[0];
    let steps = policy.steps.iter().map(|step| format!("{} {}", step.members, step.healthy_at_first));
    (policy.among.clone(), steps.collect())
}

#[test]
fn policy_impact_counts_a_canary_for_each_shared_source() {
    let policy = "{apiVersion: windlass.io/v1alpha1, kind: RolloutPolicy, metadata: {name: careful}, spec: {steps: [{take: 1, soak: 1m}]}}";
    let set = "{apiVersion: argoproj.io/v1alpha1, kind: ApplicationSet, \
        metadata: {name: addons, annotations: {windlass.io/rollout-policy: careful}}, \
        spec: {generators: [{matrix: {generators: [{list: {elements: [{addon: dns}, {addon: ingress}]}}, \
        {list: {elements: [{site: a}, {site: b}, {site: c}]}}]}}], template: {metadata: {name: '{{addon}}-{{site}}'}, \
        spec: {project: default, source: {repoURL: r, path: '{{addon}}'}, destination: {name: '{{site}}'}}}}}";
    let (_, steps) = reached(&[("policy.yaml", policy.to_owned()), ("set.yaml", set.to_owned())]);
    assert_eq!(steps, ["2 2", "4 4"]);
}

#[test]
fn policy_impact_counts_the_applications_that_use_it() {
    let object = |kind: &str, metadata: &str, spec: &str| {
        let group = if matches!(kind, "Cluster" | "RolloutPolicy") { "windlass.io" } else { "argoproj.io" };
        format!("---\napiVersion: {group}/v1alpha1\nkind: {kind}\nmetadata: {{{metadata}}}\nspec: {{{spec}}}\n")
    };
    let steps = "steps: [{clusters: {matchLabels: {ring: dev}}}, {name: fleet, take: 50%, soak: 1h}]";
    let policy = ("policy.yaml", object("RolloutPolicy", "name: careful", steps));
    let ring = |index: usize| if index < 2 { "dev" } else { "prod" };
    let cluster = |index: usize| object("Cluster", &format!("name: c{index}, labels: {{ring: {}}}", ring(index)), "");
    let clusters = ("clusters.yaml", (0..10).map(cluster).collect::<String>());
    let follows = "annotations: {windlass.io/rollout-policy: careful}";
    let template = "metadata: {name: 'shop-{{name}}'}, spec: {project: shop, source: {repoURL: r, path: p}, \
                    destination: {name: '{{name}}'}}";
    let set = |annotations: &str| {
        let spec = format!("generators: [{{clusters: {{}}}}], template: {{{template}}}");
        ("set.yaml", object("ApplicationSet", &format!("name: shop, {annotations}"), &spec))
    };
    let project = ("project.yaml", object("AppProject", &format!("name: shop, {follows}"), "sourceRepos: ['*']"));
    let check = |files: &[&(&str, String)], among: &str, steps: &[&str]| {
        let files: Vec<_> = files.iter().map(|file| (*file).clone()).collect();
        assert_eq!(reached(&files), (among.to_owned(), steps.iter().map(|step| (*step).to_owned()).collect()));
    };
    let counted = ["2 7", "5 5", "3 3"];
    check(&[&policy, &clusters, &set(follows)], "ApplicationSet argocd/shop", &counted);
    check(&[&policy, &clusters, &set("labels: {}"), &project], "ApplicationSet argocd/shop", &counted);
    check(&[&policy, &clusters], "an Application on each Cluster", &counted);
    let unknown = ["100 % of step 1 50 % + 100 % of step 1", "50 % 50 %", "100 % of step rest 100 % of step rest"];
    check(&[&policy], "", &unknown);
    // A standalone Application whose cluster is not defined in this repository.
    let spec = "project: shop, source: {repoURL: r, path: p}, destination: {name: c99}";
    let written = ("app.yaml", object("Application", &format!("name: a, {follows}"), spec));
    check(&[&policy, &clusters, &written], "", &unknown);
    let simple = ("policy.yaml", object("RolloutPolicy", "name: careful", "soak: 1h"));
    check(&[&simple, &written], "Application argocd/a", &["1 1"]);
    check(&[&simple, &written, &project], "AppProject shop", &["1 1"]);
    let strategy = "strategy: {type: RollingSync, rollingSync: {steps: [{maxUpdate: 10%}]}}, generators";
    let rolling = ("set.yaml", set(follows).1.replace("generators", strategy));
    check(&[&simple, &clusters, &rolling], "ApplicationSet argocd/shop", &["10 10"]);
    check(&[&policy, &clusters, &rolling], "", &unknown);
}

#[test]
fn truncated_files_cause_no_panic() {
    let root = PathBuf::from(env!("CARGO_MANIFEST_DIR")).join("tests/rules");
    for rule in rules() {
        let mut repository = Files::new();
        let folder = root.join(rule.id);
        files(&folder, &folder, &mut repository);
        for (name, text) in &repository {
            for part in [text.len() / 3, text.len() * 2 / 3] {
                let cut = text.char_indices().take_while(|(index, _)| *index < part).map(|(_, letter)| letter);
                let mut broken = repository.clone();
                broken.insert(name.clone(), cut.collect());
                for finding in lint(
                    &MemoryTree::new(broken.iter().map(|(name, text)| (name, text.as_str()))),
                    &Limits::default(),
                    clock::moment(),
                )
                .findings
                {
                    assert!(finding.place.line > 0 && finding.place.column > 0, "{finding:?}");
                }
            }
        }
    }
}

#[test]
fn a_good_repository_has_no_findings() {
    let (root, mut repository) = (PathBuf::from(env!("CARGO_MANIFEST_DIR")).join("tests/good"), Files::new());
    files(&root, &root, &mut repository);
    let tree = MemoryTree::new(repository.iter().map(|(name, text)| (name, text.as_str())));
    let report = lint(&tree, &Limits::default(), clock::moment());
    assert_eq!(format_findings(&report.findings), "");
    assert_eq!(report.files, 6);
}

fn errors(files: &[(&str, &str)]) -> Vec<String> {
    let report = lint(&MemoryTree::new(files.iter().copied()), &Limits::default(), clock::moment());
    let errors = report.findings.into_iter().filter(|finding| finding.severity == Severity::Error);
    errors.map(|finding| format!("{}: {}", finding.file, finding.message)).collect()
}

#[test]
fn a_file_that_is_too_large_for_the_hub_is_an_error() {
    let found = errors(&[("all.yaml", &"#".repeat((16 << 20) + 1))]);
    assert_eq!(found, ["all.yaml: the file exceeds the hub's limit `source_file_bytes` of 16777216"]);
}

fn application(spec: &str) -> String {
    format!(
        "apiVersion: argoproj.io/v1alpha1\nkind: Application\nmetadata: {{name: web}}\nspec: {{project: p, {spec}}}\n"
    )
}

const CHART: &str = "source: {repoURL: 'https://charts.example.com', chart: web, targetRevision: 1.0.0}";

#[test]
fn patches_and_their_bases_are_validated_as_built() {
    let lint_with_patch = |patch: &str| {
        errors(&[
            ("base/kustomization.yaml", "resources: [web.yaml]\n"),
            ("base/web.yaml", &application(CHART)),
            ("east/kustomization.yaml", "resources: [../base]\npatches: [{path: ./patch.yaml}]\n"),
            ("east/patch.yaml", &application(patch)),
        ])
    };
    assert_eq!(lint_with_patch("destination: {name: east}"), Vec::<String>::new());
    assert_eq!(
        lint_with_patch("source: {targetRevision: 2.0.0}"),
        ["east/kustomization.yaml: the built Application 'web' is invalid: `spec.destination`: Required value"]
    );
}

#[test]
fn an_application_that_cannot_be_deployed_is_an_error() {
    for (spec, expected) in [
        (format!("{CHART}, destination: {{namespace: web}}"), "Destination server missing"),
        (format!("{CHART}, destination: {{name: a, server: 'https://a'}}"), "both name and server"),
        ("source: {repoURL: r}, destination: {name: a}".to_owned(), "spec.source.path or spec.source.chart"),
        ("source: {repoURL: r, chart: c}, destination: {name: a}".to_owned(), "targetRevision is required"),
    ] {
        let found = errors(&[("web.yaml", &application(&spec))]);
        assert!(found.iter().any(|error| error.contains(expected)), "{spec}: {found:?}");
    }
}

#[test]
fn an_undefined_cluster_may_have_the_url_that_its_project_lists() {
    for (server, severity) in
        [("https://east.example.com", Severity::Info), ("https://kubernetes.default.svc", Severity::Error)]
    {
        let text = format!(
            "{{apiVersion: argoproj.io/v1alpha1, kind: AppProject, metadata: {{name: shop}}, \
             spec: {{sourceRepos: ['*'], destinations: [{{server: '{server}', namespace: web}}]}}}}\n---\n\
             {{apiVersion: argoproj.io/v1alpha1, kind: Application, metadata: {{name: web}}, \
             spec: {{project: shop, source: {{repoURL: r, path: web}}, destination: {{name: east, namespace: web}}}}}}"
        );
        let found = findings_for(&[("a.yaml".to_owned(), text)].into(), "project/destination");
        assert_eq!(found.iter().map(|finding| finding.severity).collect::<Vec<_>>(), [severity]);
    }
}

#[test]
fn a_root_that_contains_itself_needs_trust() {
    let root = "{apiVersion: argoproj.io/v1alpha1, kind: Application, metadata: {name: root}, spec: {project: default, \
        source: {repoURL: r, path: apps}, destination: {name: in-cluster, namespace: argocd}}}";
    let found = |files: &[(&str, &str)]| {
        let files: Files = files.iter().map(|(name, text)| ((*name).to_owned(), (*text).to_owned())).collect();
        findings_for(&files, "application/needs-trust").len()
    };
    let trust =
        "{apiVersion: v1, kind: ConfigMap, metadata: {name: argocd-cm}, data: {windlass.trustedProjects: default}}";
    let child = root.replace("name: root", "name: child").replace("path: apps", "path: web");
    assert_eq!(found(&[("root.yaml", root), ("apps/child.yaml", &child)]), 0);
    assert_eq!(found(&[("apps/root.yaml", root)]), 1);
    assert_eq!(found(&[("apps/root.yaml", root), ("settings.yaml", trust)]), 0);
}

#[test]
fn projects_and_applications_are_checked_as_they_are_built() {
    let object = |kind: &str, name: &str, spec: &str| {
        format!("{{apiVersion: argoproj.io/v1alpha1, kind: {kind}, metadata: {{name: {name}}}, spec: {spec}}}\n---\n")
    };
    let project = |namespace: &str| {
        object(
            "AppProject",
            "team",
            &format!("{{sourceRepos: ['*'], destinations: [{{name: '*', namespace: {namespace}}}]}}"),
        )
    };
    let application = |name: &str, path: &str, namespace: &str| {
        let destination = format!("{{name: in-cluster, namespace: {namespace}}}");
        object(
            "Application",
            name,
            &format!("{{project: team, source: {{repoURL: r, path: {path}}}, destination: {destination}}}"),
        )
    };
    let both = |permitted: &str, used: &str| project(permitted) + &application("web", "absent", used);
    let overlay = |kind: &str, path: &str| {
        format!(
            "resources: [../base]\npatches: [{{target: {{kind: {kind}}}, patch: '- {{op: replace, path: {path}, value: prod}}'}}]"
        )
    };
    let base =
        |text: String| vec![("base/all.yaml", text), ("base/kustomization.yaml", "resources: [all.yaml]".to_owned())];
    let chart = |text: String| {
        let root = project("argocd") + &application("root", "apps", "argocd");
        let chart = "{apiVersion: v2, name: apps, version: 1.0.0}".to_owned();
        vec![("root.yaml", root), ("apps/Chart.yaml", chart), ("apps/templates/all.yaml", text)]
    };
    let patch = vec![("prod/kustomization.yaml", overlay("Application", "/spec/destination/namespace"))];
    for (files, count) in [
        (vec![("dev/all.yaml", both("dev", "dev")), ("prod/all.yaml", both("prod", "prod"))], 0),
        ([base(both("dev", "dev")), patch.clone()].concat(), 1),
        ([base(both("prod", "dev")), patch].concat(), 0),
        (chart(application("web", "absent", "other")), 1),
        (chart(application("web", "absent", "argocd")), 0),
    ] {
        let files: Files = files.into_iter().map(|(name, text)| (name.to_owned(), text)).collect();
        assert_eq!(findings_for(&files, "project/destination").len(), count, "{files:?}");
    }
}

#[test]
fn the_control_namespace_follows_from_the_applications_if_no_project_names_it() {
    let object = |kind: &str, metadata: &str, spec: &str| {
        format!("---\n{{apiVersion: argoproj.io/v1alpha1, kind: {kind}, metadata: {{{metadata}}}, spec: {{{spec}}}}}\n")
    };
    let spec = "project: team, source: {repoURL: r, path: absent}, destination: {name: in-cluster, namespace: web}";
    let mut text =
        object("AppProject", "name: team", "sourceRepos: ['*'], destinations: [{name: '*', namespace: '*'}]");
    for (metadata, count) in
        [("name: a, namespace: gitops", 0), ("name: b, namespace: gitops", 0), ("name: c, namespace: apps", 1)]
    {
        text += &object("Application", metadata, spec);
        let files = Files::from([("all.yaml".to_owned(), text.clone())]);
        assert_eq!(findings_for(&files, "project/destination").len(), count, "{metadata}");
    }
}
