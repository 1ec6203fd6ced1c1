//! Tests of `render` on directories, repositories and Applications, without a hub.

use std::{
    fs,
    path::{Path, PathBuf},
    process::Command,
};

use super::commands::{CommandResult, run_words};

const CONFIG_MAP: &str = "apiVersion: v1\nkind: ConfigMap\nmetadata:\n  name: a\n";

/// Creates a temporary directory with the given file names and contents.
pub(super) fn files(files: &[(&str, &str)]) -> (tempfile::TempDir, PathBuf) {
    let folder = tempfile::tempdir().unwrap();
    for (name, content) in files {
        let path = folder.path().join(name);
        fs::create_dir_all(path.parent().unwrap()).unwrap();
        fs::write(path, content).unwrap();
    }
    let root = folder.path().to_owned();
    (folder, root)
}

async fn render(arguments: &[&str]) -> CommandResult {
    run_words(["windlass", "render"].iter().chain(arguments).map(|word| (*word).to_owned()).collect()).await
}

pub(super) fn text(path: &Path) -> &str {
    path.to_str().unwrap()
}

#[tokio::test]
async fn a_directory_is_built() {
    let (_folder, root) = files(&[
        ("base/kustomization.yaml", "resources: [a.yaml]\n"),
        ("base/a.yaml", CONFIG_MAP),
        ("over/kustomization.yaml", "namePrefix: x-\nresources: [../base]\n"),
    ]);
    let ended = render(&[text(&root.join("over"))]).await;
    assert_eq!(
        (ended.code, ended.stdout.as_str()),
        (0, "apiVersion: v1\nkind: ConfigMap\nmetadata:\n  name: x-a\n"),
        "{ended:?}"
    );
    assert_eq!(render(&[text(&root)]).await.code, 1);
    assert_eq!(render(&["-"]).await.code, 1);
}

#[tokio::test]
async fn kustomize_flags_are_accepted_or_rejected() {
    let (_folder, root) = files(&[("kustomization.yaml", "resources: [a.yaml]\n"), ("a.yaml", CONFIG_MAP)]);
    let root = text(&root);
    let harmless = [
        "--load-restrictor",
        "LoadRestrictionsNone",
        "--reorder=none",
        "--enable-alpha-plugins=false",
        "-e",
        "A=B",
        "--env=C",
        "--network",
        "--helm-command",
        "helm3",
        "--stack-trace",
    ];
    let ended = render(&[&[root][..], &harmless].concat()).await;
    assert_eq!((ended.code, ended.stdout.as_str()), (0, CONFIG_MAP), "{ended:?}");
    assert!(ended.stderr.contains("--reorder has been deprecated"), "{ended:?}");
    for flag in ["--enable-alpha-plugins", "--enable-exec=true"] {
        let ended = render(&[root, flag]).await;
        assert!(ended.code == 1 && ended.error.starts_with(flag.trim_end_matches("=true")), "{ended:?}");
    }
    let ended = render(&[root, "--enable-managedby-label"]).await;
    assert!(ended.stdout.contains("app.kubernetes.io/managed-by: kustomize-v5"), "{ended:?}");
}

#[tokio::test]
async fn charts_of_the_directory_are_rendered() {
    let chart = "apiVersion: v1\nkind: ConfigMap\nmetadata: {name: '{{ .Release.Name }}-{{ .Capabilities.KubeVersion.Minor }}'}\n\
                 data: {has: '{{ .Capabilities.APIVersions.Has \"a/v1\" }}', drawn: '{{ randAlpha 5 | len }}'}\n";
    let application =
        "apiVersion: argoproj.io/v1alpha1\nkind: Application\nmetadata: {name: a}\nspec: {source: {path: .}}\n";
    let (_folder, root) = files(&[
        ("kustomization.yaml", "helmCharts: [{name: web, releaseName: shop}]\n"),
        ("charts/web/Chart.yaml", "apiVersion: v2\nname: web\nversion: 1.0.0\n"),
        ("charts/web/values.yaml", "{}\n"),
        ("charts/web/templates/a.yaml", chart),
        ("remote/kustomization.yaml", "helmCharts: [{name: web, repo: 'https://charts.example', version: 1.0.0}]\n"),
        ("application.yaml", application),
    ]);
    let ended = render(&[text(&root)]).await;
    assert!(ended.code == 1 && ended.error.contains("must specify --enable-helm"), "{ended:?}");
    let flags = ["--enable-helm", "--helm-command=helm", "--helm-kube-version", "1.31", "--helm-api-versions", "a/v1"];
    let expected =
        "apiVersion: v1\ndata:\n  drawn: \"5\"\n  has: \"true\"\nkind: ConfigMap\nmetadata:\n  name: shop-31\n";
    let ended = render(&[&[text(&root)][..], &flags].concat()).await;
    assert_eq!((ended.code, ended.stdout.as_str()), (0, expected), "{ended:?}");
    let file = root.join("application.yaml");
    let ended = render(&[&["--app", text(&file), "--repo", text(&root)][..], &flags].concat()).await;
    assert_eq!((ended.code, ended.stdout.as_str()), (0, expected), "{ended:?}");
    // Charts from remote repositories are not downloaded.
    let ended = render(&[text(&root.join("remote")), "--enable-helm"]).await;
    assert!(ended.code == 1 && ended.error.contains("`helm pull web --repo https://charts.example"), "{ended:?}");
}

#[tokio::test]
async fn an_output_directory_gets_one_file_for_each_manifest() {
    let all = "apiVersion: v1\nkind: Namespace\nmetadata: {name: N}\n---\napiVersion: apps/v1\nkind: Deployment\nmetadata: {name: web, namespace: N}\n---\napiVersion: v1\nkind: Service\nmetadata: {name: web}\n";
    let (_folder, root) =
        files(&[("kustomization.yaml", "resources: [all.yaml]\n"), ("all.yaml", all), ("out/keep", "")]);
    let out = root.join("out");
    let ended = render(&[text(&root), "-o", text(&out)]).await;
    assert_eq!((ended.code, ended.stdout.as_str()), (0, ""), "{ended:?}");
    let mut names: Vec<String> =
        fs::read_dir(&out).unwrap().map(|entry| entry.unwrap().file_name().into_string().unwrap()).collect();
    names.sort();
    assert_eq!(names, ["default_v1_service_web.yaml", "keep", "n_apps_v1_deployment_web.yaml", "v1_namespace_n.yaml"]);
    let file = root.join("all-of-it");
    assert_eq!(render(&[text(&root), "-o", text(&file)]).await.code, 0);
    assert_eq!(fs::read_to_string(file).unwrap().matches("---").count(), 2);
}

#[tokio::test]
async fn an_application_is_rendered_as_the_hub_would() {
    let application = "apiVersion: argoproj.io/v1alpha1\nkind: Application\nmetadata: {name: shop}\nspec:\n  source:\n    repoURL: https://git.example/x\n    path: app\n    kustomize:\n      nameSuffix: -z\n      commonLabels: {app: $ARGOCD_APP_NAME}\n  destination: {namespace: prod}\n";
    let (_folder, root) = files(&[
        ("application.yaml", application),
        ("repository/app/kustomization.yaml", "resources: [a.yaml]\n"),
        ("repository/app/a.yaml", CONFIG_MAP),
        ("repository/app/.argocd-source-shop.yaml", "kustomize: {namePrefix: p-}\n"),
    ]);
    let (file, repository) = (root.join("application.yaml"), root.join("repository"));
    let ended = render(&["--app", text(&file), "--repo", text(&repository)]).await;
    let expected = "apiVersion: v1\nkind: ConfigMap\nmetadata:\n  labels:\n    app: shop\n  name: p-a-z\n";
    assert_eq!((ended.code, ended.stdout.as_str()), (0, expected), "{ended:?}");
}

#[tokio::test]
async fn remote_repositories_and_files_are_fetched() {
    let (_folder, root) = files(&[
        ("kustomization.yaml", "resources: [base]\nnamePrefix: r-\n"),
        ("base/kustomization.yaml", "resources: [a.yaml]\n"),
        ("base/a.yaml", CONFIG_MAP),
    ]);
    for step in ["init -q -b main", "add -A", "-c user.name=t -c user.email=t@localhost commit -q -m one", "tag v1"] {
        let status = Command::new("git").args(step.split(' ')).current_dir(&root).status().expect("git is installed");
        assert!(status.success(), "git {step}");
    }
    let repository = format!("file://{}", root.display());
    let ended = render(&[&format!("{repository}?ref=v1")]).await;
    assert_eq!(
        (ended.code, ended.stdout.as_str()),
        (0, "apiVersion: v1\nkind: ConfigMap\nmetadata:\n  name: r-a\n"),
        "{ended:?}"
    );
    let ended = render(&[&format!("{repository}?ref=--upload-pack=false")]).await;
    assert!(ended.code == 1 && ended.error.contains("cannot fetch"), "{ended:?}");

    let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
    let server = format!("http://{}", listener.local_addr().unwrap());
    let there = axum::Router::new()
        .route("/b.yaml", axum::routing::get(|| async { CONFIG_MAP.replace(": a", ": b") }))
        .route("/moved.yaml", axum::routing::get(|| async { axum::response::Redirect::temporary("/b.yaml?x=1") }));
    let serving = tokio::spawn(async move { axum::serve(listener, there).await.unwrap() });
    let kustomization = format!("resources: ['{repository}//base?ref=main', '{server}/moved.yaml']\n");
    let (_folder, root) = files(&[("kustomization.yaml", &kustomization)]);
    let ended = render(&[text(&root)]).await;
    assert_eq!((ended.code, ended.stdout.matches("name: ").count()), (0, 2), "{ended:?}");
    fs::write(root.join("kustomization.yaml"), format!("resources: ['{server}/absent.yaml']\n")).unwrap();
    let ended = render(&[text(&root)]).await;
    assert!(ended.code == 1 && ended.error.contains("404"), "{ended:?}");
    serving.abort();
}

#[tokio::test]
async fn helm_template_prints_output_and_errors_like_helm() {
    let (_folder, root) = files(&[
        ("shop/Chart.yaml", "apiVersion: v2\nname: shop\nversion: 1.0.0\n"),
        ("shop/templates/a.yaml", "kind: {{ required \"name a kind\" .Values.kind }}\nname: {{ .Release.Name }}\n"),
    ]);
    let template = async |more: &[&str]| {
        let chart = root.join("shop");
        let words = ["windlass", "helm", "template", "web", text(&chart)];
        run_words(words.iter().chain(more).map(|word| (*word).to_owned()).collect()).await
    };
    let ended = template(&["--set", "kind=Pod"]).await;
    let expected = "---\n# Source: shop/templates/a.yaml\nkind: Pod\nname: web\n";
    assert_eq!((ended.code, ended.stdout.as_str()), (0, expected), "{ended:?}");
    let refused = template(&[]).await;
    assert_eq!((refused.code, refused.stdout.as_str()), (1, ""), "{refused:?}");
    assert!(refused.stderr.starts_with("Error: execution error at (shop/templates/a.yaml:1:"), "{refused:?}");
}

#[tokio::test]
async fn chart_dependencies_in_the_checkout_are_rendered() {
    let chart = |name: &str, dependency: &str| {
        let entry = format!("{{name: {dependency}, version: 1.0.0, repository: 'file://../{dependency}'}}");
        format!("apiVersion: v2\nname: {name}\nversion: 1.0.0\ndependencies: [{entry}]\n")
    };
    let application = "apiVersion: argoproj.io/v1alpha1\nkind: Application\nmetadata: {name: web}\n\
        spec: {source: {repoURL: r, path: web}, destination: {name: c, namespace: n1}}\n";
    let (_folder, root) = files(&[
        ("app.yaml", application),
        ("web/Chart.yaml", &chart("web", "common")),
        ("common/Chart.yaml", "apiVersion: v2\nname: common\nversion: 1.0.0\n"),
        ("common/templates/a.yaml", CONFIG_MAP),
    ]);
    let ended = render(&["--app", text(&root.join("app.yaml")), "--repo", text(&root)]).await;
    assert!(ended.code == 0 && ended.stdout.contains("kind: ConfigMap"), "{ended:?}");
}
