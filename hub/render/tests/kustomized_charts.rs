//! Tests `helmCharts` in an Application: enabling by build options, cluster capabilities, stable random values and
//! fetching of missing charts. `cases` compares the output with the real `kustomize`.

use std::sync::Arc;

use serde_json::{Value, json};
use windlass_render::{
    BuildEnvironment, ChartDependency, ChartOrigin, KustomizeFlags, KustomizeHelm, Limits, MemoryTree, MountedTree,
    Randomness, RenderError, RenderedSource, Request, TimeAndSeed, Tree, kustomize_build, render,
};

const CHART: [(&str, &str); 3] = [
    ("Chart.yaml", "apiVersion: v2\nname: web\nversion: 1.2.3\n"),
    ("values.yaml", "length: 8\n"),
    (
        "templates/web.yaml",
        "apiVersion: v1\nkind: Secret\nmetadata: {name: '{{ .Release.Name }}'}\nstringData:\n  \
         password: {{ randAlphaNum (int .Values.length) | quote }}\n  kube: {{ .Capabilities.KubeVersion }}\n  \
         served: '{{ .Capabilities.APIVersions.Has \"example.com/v1\" }}'\n",
    ),
];

fn chart(place: &str) -> Vec<(String, String)> {
    CHART.iter().map(|(path, text)| (format!("{place}{path}"), (*text).to_owned())).collect()
}

fn tree(kustomization: &str, charts: &[&str]) -> Arc<dyn Tree> {
    let charts = charts.iter().flat_map(|place| chart(place));
    Arc::new(MemoryTree::new(charts.chain([("app/kustomization.yaml".to_owned(), kustomization.to_owned())])))
}

fn run(tree: &dyn Tree, hub: &str, kustomize: Value) -> Result<RenderedSource, RenderError> {
    let environment = BuildEnvironment {
        kustomize_build_options: hub.to_owned(),
        capabilities: windlass_render::ClusterCapabilities::new("v1.33.4", &["example.com/v1"]),
        chance: Randomness::Kept(TimeAndSeed { now_millis: 1_700_000_000_000, seed: [1; 32] }),
        ..BuildEnvironment::default()
    };
    let source = serde_json::from_value(json!({"path": "app", "kustomize": kustomize})).expect("a source");
    render(&Request { tree, source: &source, environment: &environment, limits: &Limits::default() })
}

fn refused(tree: &dyn Tree, hub: &str) -> String {
    run(tree, hub, json!({})).expect_err("refused").to_string()
}

#[test]
fn helm_charts_require_enable_helm() {
    let tree = tree("helmCharts: [{name: web, releaseName: shop}]\n", &["app/charts/web/"]);
    for options in ["", "--enable-helm=false"] {
        let error = refused(tree.as_ref(), options);
        assert!(error.contains("must specify --enable-helm") && error.contains("argocd-cm"), "{error}");
    }
    let by_hub = run(tree.as_ref(), "--enable-helm", json!({})).expect("allowed by the hub");
    let by_source = run(tree.as_ref(), "", json!({"buildOptions": "--enable-helm"})).expect("allowed by the source");
    assert_eq!(by_hub.manifests, by_source.manifests);
    assert!(by_hub.has_charts && by_hub.warnings.is_empty(), "{:?}", by_hub.warnings);
}

#[test]
fn charts_see_the_cluster_and_keep_their_passwords() {
    let text = "namePrefix: x-\nhelmCharts: [{name: web, releaseName: shop}]\n";
    let data = |text: &str, kustomize: Value| {
        let tree = tree(text, &["app/charts/web/"]);
        let rendered = run(tree.as_ref(), "--enable-helm", kustomize).expect("rendered");
        rendered.manifests[0]["stringData"].clone()
    };
    let first = data(text, json!({}));
    assert_eq!((&first["kube"], &first["served"]), (&json!("v1.33.4"), &json!("true")));
    assert_eq!(first["password"].as_str().map(str::len), Some(8));
    // A different name prefix and cluster do not change the password.
    let again = data(&text.replace("x-", "y-"), json!({"kubeVersion": "1.30", "apiVersions": ["b/v1"]}));
    assert_eq!((&again["kube"], &again["served"]), (&json!("v1.30"), &json!("false")));
    assert_eq!(again["password"], first["password"]);
}

#[test]
fn missing_charts_are_requested_together_and_found_once_mounted() {
    let text = "helmCharts:\n\
                - {name: web, releaseName: a, repo: 'https://charts.example/stable/', version: 1.x}\n\
                - {name: web, releaseName: b, repo: 'oci://registry.example/charts', devel: true}\n\
                - {name: web, releaseName: c, repo: 'https://charts.example/other'}\n";
    let tree = tree(text, &[]);
    let missing = run(tree.as_ref(), "--enable-helm", json!({})).expect_err("nothing is fetched yet");
    let wanted = |directory: &str, url: &str, version: &str| ChartDependency {
        name: "web".to_owned(),
        directory: directory.to_owned(),
        is_unpacked: true,
        from: ChartOrigin::Repository { url: url.to_owned(), version: version.to_owned() },
    };
    // The third entry uses the chart that is fetched for the second.
    let expected = [
        wanted("app/charts/web-1.x", "https://charts.example/stable", "1.x"),
        wanted("app/charts", "oci://registry.example/charts", ">0.0.0-0"),
    ];
    assert_eq!(missing.dependencies(), expected.iter().collect::<Vec<_>>(), "{missing}");
    let how = "`helm pull web --repo https://charts.example/stable --version 1.x --untar --untardir charts/web-1.x`";
    assert!(missing.to_string().contains(how), "{missing}");

    let mut mounted = MountedTree::new(tree);
    for place in ["app/charts/web-1.x/web", "app/charts/web"] {
        mounted.insert_tree(place, Arc::new(MemoryTree::new(chart(""))));
    }
    let rendered = run(&mounted, "--enable-helm", json!({})).expect("all is there");
    let names: Vec<&str> = rendered.manifests.iter().filter_map(|one| one["metadata"]["name"].as_str()).collect();
    assert_eq!(names, ["a", "b", "c"]);
    assert!(rendered.read.contains_key("app/charts/web-1.x/web/Chart.yaml"));
}

#[test]
fn remote_base_cannot_use_charts_outside_its_repository() {
    const BASE: &str = "https://git.example/o/r/base?ref=v1";
    let directory = windlass_render::GitDirectory::parse(BASE).expect("a repository");
    for (home, is_own) in [("../charts", true), ("../../../../../app/charts", false)] {
        let base =
            format!("helmGlobals: {{chartHome: {home}}}\nhelmCharts: [{{name: web, valuesFile: values.yaml}}]\n");
        let files = chart("charts/web/")
            .into_iter()
            .chain([("base/kustomization.yaml".to_owned(), base), ("base/values.yaml".to_owned(), "{}".to_owned())]);
        let mut mounted = MountedTree::new(tree(&format!("resources: ['{BASE}']\n"), &["app/charts/web/"]));
        mounted.add_repository(&directory, Arc::new(MemoryTree::new(files)));
        mounted.refer(BASE, &directory);
        let rendered = run(&mounted, "--enable-helm", json!({}));
        match is_own {
            true => assert_eq!(rendered.expect("its own chart").manifests.len(), 1),
            false => {
                let error = rendered.expect_err("a chart of another repository").to_string();
                assert!(error.contains("is outside"), "{error}");
            }
        }
    }
}

#[test]
fn charts_share_the_limits_of_their_build() {
    let charts: String = (0..20).map(|number| format!("- {{name: web, releaseName: r{number}}}\n")).collect();
    let tree = tree(&format!("helmCharts:\n{charts}"), &["app/charts/web/"]);
    let build = |limits: &Limits| {
        let helm = KustomizeHelm {
            chance: Randomness::Fresh(TimeAndSeed { now_millis: 0, seed: [2; 32] }),
            ..KustomizeHelm::default()
        };
        let flags = KustomizeFlags { helm: Some(helm), ..KustomizeFlags::default() };
        kustomize_build(tree.as_ref(), "app", &flags, limits)
    };
    assert_eq!(build(&Limits::default()).expect("within all limits").manifests.len(), 20);
    for (limits, name) in [
        (Limits { steps: 1_200, ..Limits::default() }, "steps"),
        (Limits { render_bytes: 5_000, ..Limits::default() }, "render_bytes"),
        (Limits { bundle_resources: 10, ..Limits::default() }, "bundle_resources"),
    ] {
        let error = build(&limits).expect_err(name).to_string();
        assert!(error.contains(name), "{name}: {error}");
    }
}

#[test]
fn the_hint_for_a_missing_chart_shows_no_credentials() {
    let text = "helmCharts:\n- {name: web, repo: 'https://ci:hunter2@charts.example/a?sig=hunter2'}\n";
    let message = refused(tree(text, &[]).as_ref(), "--enable-helm");
    assert!(message.contains("--repo 'https://charts.example/a?***' ") && !message.contains("hunter2"), "{message}");
}
