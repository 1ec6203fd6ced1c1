//! Tests of `helm template` with the flags that pipelines pass, and of local chart rendering for Applications.

use std::fs;

use serde_json::{Value, json};

use super::{
    api::Hub,
    commands::{APPS, CommandResult, app, idle, run, run_words},
    render::{files, text},
};

const ABOUT: &str = "apiVersion: v2\nname: shop\nversion: 1.0.0\n";
const MAP: &str =
    "kind: ConfigMap\nname: {{ .Release.Name }}\n---\nkind: Secret\nnamespace: {{ .Release.Namespace }}\n";
const PRINTED: &str = "---\n# Source: shop/templates/a.yaml\nkind: Secret\nnamespace: default\n\n---\n\
                       # Source: shop/templates/a.yaml\nkind: ConfigMap\nname: web\n";

async fn template(words: &[&str]) -> CommandResult {
    let fixed = ["windlass", "--kubeconfig=/nonexistent/config", "helm", "template"];
    run_words(fixed.iter().chain(words).map(|word| (*word).to_owned()).collect()).await
}

#[tokio::test]
async fn flags_that_do_not_affect_a_local_chart_are_accepted() {
    let (_folder, root) = files(&[("Chart.yaml", ABOUT), ("templates/a.yaml", MAP)]);
    let chart = text(&root);
    for options in [
        "--dependency-update --devel --atomic --rollback-on-failure --wait --wait-for-jobs --hide-notes --enable-dns",
        "--replace --force --force-conflicts --create-namespace --take-ownership --server-side --skip-crds --debug",
        "--disable-openapi-validation --pass-credentials --plain-http --insecure-skip-tls-verify --render-subchart-notes",
        "--version 9 --version 10 --wait=legacy --timeout 5m --description -x --labels a=b,c=d -l e=f --username u --password -p",
        "--ca-file x --cert-file x --key-file x --keyring x --registry-config x --repository-cache x --repository-config x",
        "--kube-context x --kube-apiserver x --kube-token x --kube-as-user x --kube-as-group x --kube-ca-file x --qps 3",
        "--dry-run --no-hooks --no-hooks --burst-limit 4 --color never --content-cache x --post-renderer-args x",
    ] {
        let words: Vec<&str> = ["web", chart].into_iter().chain(options.split(' ')).collect();
        let ended = template(&words).await;
        assert_eq!((ended.code, ended.stdout.as_str(), ended.stderr.as_str()), (0, PRINTED, ""), "{options}");
    }
    // Scripts pass empty values when their variables are unset.
    let empty = ["-f", "", "--name-template", "", "--output-dir", "", "--repo", "", "--post-renderer", "", "--set", ""];
    let ended = template(&[&["web", chart][..], &empty].concat()).await;
    assert_eq!((ended.code, ended.stdout.as_str()), (0, PRINTED), "{ended:?}");
}

#[tokio::test]
async fn unsupported_flags_are_rejected_with_an_alternative() {
    let (_folder, root) = files(&[("Chart.yaml", ABOUT), ("templates/a.yaml", MAP)]);
    for (options, expected) in [
        ("--validate", "kubectl apply --dry-run=server"),
        ("--dry-run=server", "kubectl apply --dry-run=server"),
        ("--dry-run=none", "invalid dry-run value"),
        ("--post-renderer x", "--post-renderer is not supported"),
        ("--repo https://charts.example", "helm pull"),
        ("--verify", "helm verify"),
        ("--name-template x", "cannot set --name-template and also specify a name"),
        ("--generate-name", "cannot set --generate-name and also specify a name"),
        ("--show-only templates/b.yaml", "could not find template templates/b.yaml in chart"),
    ] {
        let words: Vec<&str> = ["web", text(&root)].into_iter().chain(options.split(' ')).collect();
        let ended = template(&words).await;
        assert_eq!((ended.code, ended.stdout.as_str()), (1, ""), "{options}: {ended:?}");
        assert!(ended.stderr.starts_with("Error: ") && ended.stderr.contains(expected), "{options}: {}", ended.stderr);
    }
}

#[tokio::test]
async fn output_files_are_overwritten_and_can_be_nested_by_release() {
    let (_folder, root) = files(&[("chart/Chart.yaml", ABOUT), ("chart/templates/a.yaml", MAP)]);
    let (chart, out) = (root.join("chart"), root.join("out"));
    for below in ["out/shop/templates/a.yaml", "out/web/shop/templates/a.yaml"] {
        let file = root.join(below);
        for _ in 0..2 {
            let mut words = vec!["web", text(&chart), "--output-dir", text(&out)];
            words.extend(below.contains("web").then_some("--release-name"));
            let ended = template(&words).await;
            let line = format!("wrote {}\n", file.display());
            assert_eq!((ended.code, ended.stdout, ended.stderr), (0, format!("{line}{line}\n"), String::new()));
            assert_eq!(fs::read_to_string(&file).unwrap(), format!("{PRINTED}\n"));
        }
    }
}

#[tokio::test]
async fn a_warning_explains_why_a_subchart_is_enabled() {
    let about = format!("{ABOUT}dependencies: [{{name: db, version: 1.0.0, condition: db.on}}]\n");
    let (_folder, root) = files(&[
        ("Chart.yaml", &about),
        ("charts/db/Chart.yaml", "apiVersion: v2\nname: db\nversion: 1.0.0\n"),
        ("charts/db/templates/a.yaml", "kind: Pod\n"),
    ]);
    let ended = template(&["web", text(&root), "--set-string", "db.on=false"]).await;
    assert!(ended.stdout.contains("kind: Pod"), "{ended:?}");
    assert_eq!(ended.stderr, "Warning: returned non-bool value path=db.on chart=db\n");
}

#[tokio::test]
async fn values_files_are_found_from_the_root_of_the_repository() {
    let (_folder, root) = files(&[
        ("charts/shop/Chart.yaml", ABOUT),
        ("charts/shop/templates/a.yaml", "apiVersion: v1\nkind: ConfigMap\nmetadata: {name: '{{ .Values.name }}'}\n"),
        ("charts/shop/values.yaml", "name: default\n"),
        ("common/all.yaml", "name: common\n"),
    ]);
    let hub = Hub::start(idle).await;
    let mut object = app("web", "Synced", "Healthy");
    object["spec"]["source"]["helm"] = json!({"valueFiles": ["/common/all.yaml"], "ignoreMissingValueFiles": true});
    hub.put(&format!("{APPS}/web"), object);
    let line = format!("app manifests web -o json --local {}", root.join("charts/shop").display());
    let name = async |line: &str| {
        let ended = run(&hub, line).await;
        let list: Value = serde_json::from_str(&ended.stdout).unwrap_or_else(|_| panic!("{ended:?}"));
        list["items"][0]["metadata"]["name"].as_str().unwrap().to_owned()
    };
    assert_eq!(name(&format!("{line} --local-repo-root {}", root.display())).await, "common");
    // Without the flag, the repository root is found from `.git`.
    fs::create_dir(root.join(".git")).unwrap();
    assert_eq!(name(&line).await, "common");
}
