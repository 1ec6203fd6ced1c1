//! Tests common kubectl workflows against three hubs, for each kind that users apply.

mod files;

use anyhow::{Context as _, Result, ensure};
use serde_json::{Value, json};
use windlass_tests::{Kubectl, scenario};

use super::clients::BalancedHubs;

/// A sample object of one kind, and a merge patch that changes it.
struct Subject {
    resource: &'static str,
    object: Value,
    change: Value,
    /// The JSONPath of the field that the patch changes, and its new value.
    changed: (&'static str, &'static str),
}

fn subjects() -> Vec<Subject> {
    let argo = |kind: &str, name: &str, spec: Value| {
        json!({"apiVersion": "argoproj.io/v1alpha1", "kind": kind,
            "metadata": {"name": name, "namespace": "argocd"}, "spec": spec})
    };
    let source = json!({"repoURL": "https://127.0.0.1:1/none.git", "path": "web", "targetRevision": "main"});
    let destination = json!({"name": "nowhere", "namespace": "web"});
    let application = json!({"project": "default", "source": source, "destination": destination});
    let template = json!({"metadata": {"name": "{{name}}"}, "spec": application});
    let generators = json!([{"list": {"elements": [{"name": "one"}]}}]);
    let core = |kind: &str, name: &str, field: &str, content: Value| json!({"apiVersion": "v1", "kind": kind, "metadata": {"name": name, "namespace": "argocd"}, field: content});
    let subject = |resource, object, change, changed| Subject { resource, object, change, changed };
    vec![
        subject(
            "applications.argoproj.io",
            argo("Application", "web", application),
            json!({"spec": {"source": {"targetRevision": "v2"}}}),
            ("{.spec.source.targetRevision}", "v2"),
        ),
        subject(
            "applicationsets.argoproj.io",
            argo("ApplicationSet", "webs", json!({"generators": generators, "template": template})),
            json!({"spec": {"syncPolicy": {"applicationsSync": "create-only"}}}),
            ("{.spec.syncPolicy.applicationsSync}", "create-only"),
        ),
        subject(
            "appprojects.argoproj.io",
            argo(
                "AppProject",
                "team",
                json!({"sourceRepos": ["*"], "destinations": [{"server": "*", "namespace": "*"}]}),
            ),
            json!({"spec": {"description": "ours"}}),
            ("{.spec.description}", "ours"),
        ),
        subject(
            "clusters.windlass.io",
            json!({"apiVersion": "windlass.io/v1alpha1", "kind": "Cluster", "metadata": {"name": "edge"}, "spec": {}}),
            json!({"metadata": {"labels": {"env": "prod"}}}),
            ("{.metadata.labels.env}", "prod"),
        ),
        subject(
            "configmaps",
            core("ConfigMap", "settings", "data", json!({"a": "1", "b": "2"})),
            json!({"data": {"a": "3"}}),
            ("{.data.a}", "3"),
        ),
        subject(
            "secrets",
            core("Secret", "hidden", "data", json!({"a": "b25l"})),
            json!({"data": {"b": "dHdv"}}),
            ("{.data.b}", "dHdv"),
        ),
        subject(
            "namespaces",
            json!({"apiVersion": "v1", "kind": "Namespace", "metadata": {"name": "team-a"}}),
            json!({"metadata": {"labels": {"team": "a"}}}),
            ("{.metadata.labels.team}", "a"),
        ),
    ]
}

#[test]
fn common_kubectl_workflows_work() -> Result<()> {
    scenario(async {
        let place = BalancedHubs::start().await?;
        let kubectl = Kubectl::new("three hubs", &place.kubeconfig, &place.group.folder().join("cache"))?;
        for subject in subjects() {
            check_lifecycle(&kubectl, &subject).await.with_context(|| subject.resource.to_owned())?;
        }
        ask(&kubectl).await?;
        conflicts(&kubectl).await?;
        finalizers(&kubectl).await?;
        cascades(&kubectl).await?;
        files::apply_bakery(&kubectl, &place.kubeconfig).await
    })
}

/// Applies, reads, patches and deletes one object with kubectl.
async fn check_lifecycle(kubectl: &Kubectl, subject: &Subject) -> Result<()> {
    let name = subject.object.pointer("/metadata/name").and_then(Value::as_str).context("a name")?;
    let (resource, path) = (subject.resource, format!("jsonpath={}", subject.changed.0));
    let mut run_in = vec!["-n", "argocd"];
    run_in.extend([resource, name]);
    let in_argocd = |verb: &'static str| {
        let mut arguments = vec![verb];
        arguments.extend(run_in.iter().copied());
        arguments
    };
    let says = |said: &str, word: &str| ensure_contains(said, word);
    let text = subject.object.to_string();

    let dry = ["apply", "--dry-run=server", "-f", "-"];
    says(&kubectl.run_with_input(&dry, &text).await?, "created (server dry run)")?;
    says(&kubectl.apply(&text).await?, "created")?;
    says(&kubectl.apply(&text).await?, "unchanged")?;
    let mut changed = subject.object.clone();
    merge(&mut changed, &subject.change);
    let diff = kubectl.run_with_input(&["diff", "-f", "-"], &changed.to_string()).await;
    ensure!(diff.is_err(), "kubectl diff found no difference");
    says(&kubectl.apply(&changed.to_string()).await?, "configured")?;
    let now = kubectl.run(&[&in_argocd("get")[..], &["-o", &path]].concat()).await?;
    ensure!(now == subject.changed.1, "{now:?} after the apply");

    for output in ["json", "yaml", "name", "wide", "custom-columns=N:.metadata.name", "go-template={{.metadata.name}}"]
    {
        let printed = kubectl.run(&[&in_argocd("get")[..], &["-o", output]].concat()).await?;
        says(&printed, name)?;
    }
    says(&kubectl.run(&in_argocd("describe")).await?, name)?;

    // On a switch to server-side apply, kubectl migrates the fields that its client-side apply owned.
    let server_side = ["apply", "--server-side", "-f", "-"];
    says(&kubectl.run_with_input(&server_side, &changed.to_string()).await?, "serverside-applied")?;
    let before = revision(kubectl, &in_argocd("get")).await?;
    kubectl.run_with_input(&server_side, &changed.to_string()).await?;
    ensure!(before == revision(kubectl, &in_argocd("get")).await?, "an identical apply changed the resourceVersion");
    let shown = kubectl.run(&[&in_argocd("get")[..], &["-o", "yaml", "--show-managed-fields"]].concat()).await?;
    says(&shown, "operation: Apply")?;

    says(&kubectl.run(&[&in_argocd("label")[..], &["l=v"]].concat()).await?, "labeled")?;
    says(&kubectl.run(&[&in_argocd("annotate")[..], &["a=v"]].concat()).await?, "annotated")?;
    let json_patch = r#"[{"op":"replace","path":"/metadata/labels/l","value":"w"}]"#;
    kubectl.run(&[&in_argocd("patch")[..], &["--type=json", "-p", json_patch]].concat()).await?;
    let merge_patch = r#"{"metadata":{"labels":{"m":"x"}}}"#;
    kubectl.run(&[&in_argocd("patch")[..], &["--type=merge", "-p", merge_patch]].concat()).await?;
    let strategic = kubectl.run(&[&in_argocd("patch")[..], &["--type=strategic", "-p", merge_patch]].concat()).await;
    ensure!(
        strategic.is_ok() != resource.contains(".io"),
        "strategic merge patch must work only for core kinds: {strategic:?}"
    );
    let both = ["-o", "jsonpath={.metadata.labels.l}{.metadata.labels.m}"];
    let labels = kubectl.run(&[&in_argocd("get")[..], &both].concat()).await?;
    ensure!(labels == "wx", "labels: {labels}");

    let wait = format!("--for={}={}", path, subject.changed.1);
    kubectl.run(&[&in_argocd("wait")[..], &[&wait, "--timeout=10s"]].concat()).await?;
    says(&kubectl.run(&[&in_argocd("delete")[..], &["--wait", "--timeout=30s"]].concat()).await?, "deleted")?;
    let gone = kubectl.run(&in_argocd("get")).await.err().context("the object still exists")?.to_string();
    says(&gone, "NotFound")
}

async fn revision(kubectl: &Kubectl, get: &[&str]) -> Result<String> {
    kubectl.run(&[get, &["-o", "jsonpath={.metadata.resourceVersion}"]].concat()).await
}

fn merge(target: &mut Value, patch: &Value) {
    match (target, patch) {
        (Value::Object(target), Value::Object(patch)) => {
            for (key, value) in patch {
                merge(target.entry(key.clone()).or_insert(Value::Null), value);
            }
        }
        (target, patch) => *target = patch.clone(),
    }
}

fn ensure_contains(said: &str, word: &str) -> Result<()> {
    ensure!(said.contains(word), "{word:?} is not in {said:?}");
    Ok(())
}

/// Checks read-only commands (explain, discovery, auth) and strict field validation.
async fn ask(kubectl: &Kubectl) -> Result<()> {
    for (arguments, answer) in [
        (&["explain", "application.spec.source.kustomize.images"][..], "DESCRIPTION"),
        (&["explain", "app", "--recursive"], "targetRevision"),
        (&["explain", "rollout.status"], "FIELD"),
        (&["api-resources"], "appsets"),
        (&["api-versions"], "windlass.io/v1alpha1"),
        (&["auth", "can-i", "delete", "applications.argoproj.io"], "yes"),
        (&["auth", "can-i", "--list"], "*.*"),
        (&["auth", "whoami"], "admin"),
        (&["get", "app,appset,appproj", "-A"], "default"),
        (&["version"], "windlass"),
        (&["get", "--raw", "/readyz"], "ok"),
    ] {
        let said = kubectl.run(arguments).await?;
        ensure_contains(&said, answer).with_context(|| arguments.join(" "))?;
    }
    let strict = r#"{"apiVersion":"argoproj.io/v1alpha1","kind":"AppProject","metadata":{"name":"bad","namespace":"argocd"},"spec":{"sourceRepo":["*"]}}"#;
    let refused = kubectl.apply(strict).await.err().context("an unknown field was accepted")?.to_string();
    ensure_contains(&refused, "unknown field \"spec.sourceRepo\"")
}

/// Checks that server-side apply reports a conflict between two field managers, and that `--force-conflicts` resolves
/// it.
async fn conflicts(kubectl: &Kubectl) -> Result<()> {
    let map = |value: &str| {
        json!({"apiVersion": "v1", "kind": "ConfigMap", "metadata": {"name": "shared"}, "data": {"x": value}})
            .to_string()
    };
    let apply = async |manager: &str, value: &str, more: &[&str]| {
        let manager = format!("--field-manager={manager}");
        let arguments = [&["apply", "--server-side", "-f", "-", &manager][..], more].concat();
        kubectl.run_with_input(&arguments, &map(value)).await
    };
    apply("one", "1", &[]).await?;
    let refused = apply("two", "2", &[]).await.err().context("no conflict")?.to_string();
    ensure_contains(&refused, "conflict with \"one\": .data.x")?;
    apply("two", "2", &["--force-conflicts"]).await?;
    let now = kubectl.run(&["get", "configmap", "shared", "-o", "jsonpath={.data.x}"]).await?;
    ensure!(now == "2", "{now}");
    kubectl.run(&["delete", "configmap", "shared"]).await.map(drop)
}

/// Checks that a deleted object remains until its finalizer is removed.
async fn finalizers(kubectl: &Kubectl) -> Result<()> {
    let map = json!({"apiVersion": "v1", "kind": "ConfigMap",
        "metadata": {"name": "held", "finalizers": ["tests.windlass.io/hold"]}});
    kubectl.apply(&map.to_string()).await?;
    kubectl.run(&["delete", "configmap", "held", "--wait=false"]).await?;
    let since = kubectl.run(&["get", "configmap", "held", "-o", "jsonpath={.metadata.deletionTimestamp}"]).await?;
    ensure!(!since.is_empty(), "the object has no deletionTimestamp");
    let free = r#"{"metadata":{"finalizers":null}}"#;
    kubectl.run(&["patch", "configmap", "held", "--type=merge", "-p", free]).await?;
    kubectl.run(&["wait", "--for=delete", "configmap/held", "--timeout=20s"]).await.map(drop)
}

/// Checks garbage collection of owned objects for each `--cascade` mode.
async fn cascades(kubectl: &Kubectl) -> Result<()> {
    for cascade in ["background", "foreground", "orphan"] {
        let map = |name: &str, owners: Value| {
            json!({"apiVersion": "v1", "kind": "ConfigMap", "metadata": {"name": name, "ownerReferences": owners}})
                .to_string()
        };
        kubectl.apply(&map("owner", json!([]))).await?;
        let uid = kubectl.run(&["get", "configmap", "owner", "-o", "jsonpath={.metadata.uid}"]).await?;
        let owner =
            json!([{"apiVersion": "v1", "kind": "ConfigMap", "name": "owner", "uid": uid, "blockOwnerDeletion": true}]);
        kubectl.apply(&map("owned", owner)).await?;
        let how = format!("--cascade={cascade}");
        kubectl.run(&["delete", "configmap", "owner", &how, "--timeout=30s"]).await?;
        if cascade == "orphan" {
            let owners =
                kubectl.run(&["get", "configmap", "owned", "-o", "jsonpath={.metadata.ownerReferences}"]).await?;
            ensure!(owners.is_empty(), "the orphan still has {owners}");
            kubectl.run(&["delete", "configmap", "owned"]).await?;
        } else {
            let wait = ["wait", "--for=delete", "configmap/owned", "--timeout=20s"];
            kubectl.run(&wait).await.with_context(|| format!("cascade {cascade}"))?;
        }
    }
    Ok(())
}
