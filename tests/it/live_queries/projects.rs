//! Tests on a real API server that live queries respect a project's namespaces and service account, and hide Secret
//! values.

use anyhow::{Context as _, Result, ensure};
use serde_json::{Value, json};
use windlass_agent::{
    cluster::{KubernetesCluster, SecretStore},
    limits::Limits,
};
use windlass_tests::{WAIT_DEADLINE, scenario, wait_until};

use crate::fleet::{Fleet, automated};

/// The objects in the cluster. The service account may read ConfigMaps in `shop`, and nothing else.
const CLUSTER: &str = r"
{apiVersion: v1, kind: Namespace, metadata: {name: shop}}
---
{apiVersion: v1, kind: Namespace, metadata: {name: bank}}
---
{apiVersion: v1, kind: ConfigMap, metadata: {name: settings, namespace: bank}, data: {url: for-the-bank}}
---
{apiVersion: v1, kind: Event, metadata: {name: e, namespace: bank}, message: for-the-bank,
 involvedObject: {apiVersion: v1, kind: ConfigMap, namespace: bank, name: settings}}
---
{apiVersion: v1, kind: ConfigMap, metadata: {name: settings, namespace: shop}, data: {url: for-the-shop}}
---
{apiVersion: v1, kind: ServiceAccount, metadata: {name: deployer, namespace: shop, labels: {note: for-the-agent}}}
---
{apiVersion: rbac.authorization.k8s.io/v1, kind: Role, metadata: {name: read, namespace: shop},
 rules: [{apiGroups: [''], resources: [configmaps], verbs: [get]}]}
---
{apiVersion: rbac.authorization.k8s.io/v1, kind: RoleBinding, metadata: {name: read, namespace: shop},
 roleRef: {apiGroup: rbac.authorization.k8s.io, kind: Role, name: read},
 subjects: [{kind: ServiceAccount, name: deployer, namespace: shop}]}
";
const STUBS: &str = r"
{apiVersion: v1, kind: ConfigMap, metadata: {name: settings, namespace: bank}}
---
{apiVersion: v1, kind: ConfigMap, metadata: {name: settings, namespace: shop}}
---
{apiVersion: v1, kind: ServiceAccount, metadata: {name: deployer, namespace: shop}}
";
const SECRET: &str = "{apiVersion: v1, kind: Secret, metadata: {name: login, annotations: {api-key: hunter2}}, \
                      stringData: {password: hunter2, pin: PIN}}";

#[test]
fn a_project_limits_reads() -> Result<()> {
    scenario(async {
        let fleet = Fleet::start(["limited"]).await?;
        fleet.first()?.plane.apply(CLUSTER).await?;
        let account = json!({"server": "*", "namespace": "*", "defaultServiceAccount": "deployer"});
        let destinations =
            json!([{"name": "limited", "namespace": "shop"}, {"name": "in-cluster", "namespace": "argocd"}]);
        let project = json!({
            "apiVersion": "argoproj.io/v1alpha1", "kind": "AppProject", "metadata": {"name": "shop", "namespace": "argocd"},
            "spec": {"sourceRepos": ["*"], "destinations": destinations, "destinationServiceAccounts": [account]},
        });
        fleet.hub.apply(&project).await?;
        configure(
            &fleet,
            json!({"resource.sensitive.mask.annotations": "other, api-key", "url": "https://for-admins"}),
        )
        .await?;
        denied_namespace(&fleet).await.context("a denied namespace")?;
        hub_objects(&fleet).await.context("objects of the hub")?;
        secrets(&fleet).await.context("Secrets")?;
        checkpoint_key(&fleet).await.context("the checkpoint key")?;
        impersonation(&fleet).await.context("impersonation")
    })
}

async fn configure(fleet: &Fleet, data: Value) -> Result<()> {
    let metadata = json!({"name": "argocd-cm", "namespace": "argocd"});
    fleet.hub.apply(&json!({"apiVersion": "v1", "kind": "ConfigMap", "metadata": metadata, "data": data})).await
}

async fn create(fleet: &Fleet, name: &str, manifests: &str, destination: [&str; 2], policy: Value) -> Result<()> {
    let repository = fleet.repository(name)?;
    repository.write("all.yaml", manifests)?;
    repository.commit_and_push("first")?;
    let mut application = fleet.application(name, &repository, ".", policy)?;
    let [cluster, namespace] = destination;
    application["spec"]["project"] = json!("shop");
    application["spec"]["destination"] = json!({"name": cluster, "namespace": namespace});
    fleet.hub.apply(&application).await
}

/// Returns the response to a request for an Application or one of its subresources, or the error message.
async fn response(fleet: &Fleet, verb: &str, path: &str) -> String {
    let path = format!("/apis/argoproj.io/v1alpha1/namespaces/argocd/applications/{path}");
    fleet.hub.kubectl.run(&[verb, "--raw", &path]).await.unwrap_or_else(|error| format!("{error:#}"))
}

async fn until_contains(fleet: &Fleet, path: &str, expected: &str) -> Result<String> {
    wait_until(WAIT_DEADLINE, expected, async || {
        let text = response(fleet, "get", path).await;
        ensure!(text.contains(expected), "{text}");
        Ok(Some(text))
    })
    .await
}

async fn denied_namespace(fleet: &Fleet) -> Result<()> {
    create(fleet, "stubs", STUBS, ["limited", "shop"], json!({})).await?;
    until_contains(fleet, "stubs/managedresources", "for-the-shop").await?;
    let all = until_contains(fleet, "stubs/managedresources", "for-the-agent").await?;
    let denial = "namespace bank is not permitted in project 'shop'";
    ensure!(!all.contains("for-the-bank") && all.contains(denial), "{all}");
    let object = "kind=ConfigMap&namespace=bank&resourceNamespace=bank&name=settings&resourceName=settings";
    for (verb, part) in [
        ("get", "managedresources"),
        ("get", "events"),
        ("get", "actions"),
        ("get", "logs"),
        ("delete", "managedresources"),
    ] {
        let text = response(fleet, verb, &format!("stubs/{part}?{object}")).await;
        ensure!(text.contains(denial), "{verb} {part}: {text}");
    }
    let in_any_namespace = response(fleet, "get", "stubs/events?resourceName=settings").await;
    ensure!(!in_any_namespace.contains("for-the-bank"), "{in_any_namespace}");
    Ok(())
}

async fn hub_objects(fleet: &Fleet) -> Result<()> {
    let stub = "{apiVersion: v1, kind: ConfigMap, metadata: {name: argocd-cm}, data: {url: guess}}";
    create(fleet, "parent", stub, ["in-cluster", "argocd"], json!({})).await?;
    let diff = until_contains(fleet, "parent/managedresources", "windlass.io/hub-objects").await?;
    ensure!(!diff.contains("for-admins"), "{diff}");
    let status = until_contains(fleet, "parent", "windlass.io/hub-objects").await?;
    ensure!(!status.contains("differs:"), "{status}");
    Ok(())
}

async fn secrets(fleet: &Fleet) -> Result<()> {
    create(fleet, "login", &SECRET.replace("PIN", "'1'"), ["limited", "shop"], automated(true, false)).await?;
    let numeric = SECRET.replace("PIN", "90731155").replace("login", "numeric").replace("stringData", "data");
    create(fleet, "numeric", &numeric, ["limited", "shop"], automated(true, false)).await?;
    let live = until_contains(fleet, "login/managedresources", "managedFields").await?;
    let desired = until_contains(fleet, "login/manifests", "api-key").await?;
    let refused = until_contains(fleet, "numeric", "expected string").await?;
    let patch = ["app", "patch-resource", "login", "--kind", "Secret", "--resource-name", "login", "--patch"];
    let mut command = tokio::process::Command::new(windlass_tests::Binaries::locate()?.path("windlass")?);
    command.args(patch).arg(r#"{"data":{"pin":7}}"#).env("WINDLASS_KUBECONFIG", &fleet.hub.kubeconfig);
    let patched = String::from_utf8(command.output().await?.stderr)?;
    ensure!(patched.contains("cannot unmarshal"), "{patched}");
    for text in [live, desired, refused, patched] {
        ensure!(["hunter2", "aHVudGVyMg", "90731155"].iter().all(|value| !text.contains(value)), "{text}");
    }
    Ok(())
}

async fn impersonation(fleet: &Fleet) -> Result<()> {
    configure(fleet, json!({"application.sync.impersonation.enabled": "true"})).await?;
    let account = "system:serviceaccount:shop:deployer";
    let all = response(fleet, "get", "stubs/managedresources").await;
    ensure!(all.contains("for-the-shop") && !all.contains("for-the-agent") && all.contains(account), "{all}");
    for (verb, path) in [
        ("get", "stubs/events?kind=ConfigMap&resourceNamespace=shop&resourceName=settings"),
        ("delete", "login/managedresources?kind=Secret&namespace=shop&resourceName=login"),
    ] {
        let text = response(fleet, verb, path).await;
        ensure!(text.contains(account) && text.contains("forbidden"), "{verb} {path}: {text}");
    }
    Ok(())
}

/// Checks that the checkpoint key, the local hold and the agent identity, which share one Secret, do not overwrite each
/// other.
async fn checkpoint_key(fleet: &Fleet) -> Result<()> {
    for (namespace, has_identity) in [("shop", false), ("bank", true)] {
        let cluster = KubernetesCluster::new(fleet.first()?.plane.client(), &Limits::default());
        let store = SecretStore::new(cluster, namespace.to_owned());
        if has_identity {
            store.write(b"first", None).await?;
        }
        ensure!(store.checkpoint_key(&[1; 32]).await? == [1; 32]);
        let (identity, version) = store.read().await?;
        ensure!(identity.is_some() == has_identity, "{namespace}: {identity:?}");
        store.write(b"second", version).await?;
        store.write_hold(Some(b"hold")).await?;
        store.write(b"third", store.read().await?.1).await?;
        ensure!(store.read_hold().await?.is_some_and(|hold| hold == b"hold"), "{namespace}: the hold was lost");
        store.write_hold(None).await?;
        ensure!(store.read_hold().await?.is_none(), "{namespace}: the hold was not removed");
        ensure!(store.checkpoint_key(&[2; 32]).await? == [1; 32], "{namespace}: the key was replaced");
    }
    Ok(())
}
