//! Tests on a real API server that trees, logs and Events reach the Pods of operators, and what that search costs.

use anyhow::{Context as _, Result, ensure};
use serde_json::{Value, json};
use windlass_formats::json::text;
use windlass_tests::{Binaries, ControlPlane, WAIT_DEADLINE, scenario, wait_until};

use crate::fleet::{AgentOptions, Fleet, Site, automated, same};

/// The agent's account, whose requests the audit log records, and a project's account that may not read Shards.
const ACCOUNTS: &str = r"
{apiVersion: v1, kind: Namespace, metadata: {name: windlass-system}}
---
{apiVersion: v1, kind: Namespace, metadata: {name: shop}}
---
{apiVersion: v1, kind: Namespace, metadata: {name: store}}
---
{apiVersion: v1, kind: Namespace, metadata: {name: bank}}
---
{apiVersion: v1, kind: ServiceAccount, metadata: {name: windlass-agent, namespace: windlass-system}}
---
{apiVersion: rbac.authorization.k8s.io/v1, kind: ClusterRoleBinding, metadata: {name: agent},
 roleRef: {apiGroup: rbac.authorization.k8s.io, kind: ClusterRole, name: cluster-admin},
 subjects: [{kind: ServiceAccount, name: windlass-agent, namespace: windlass-system}]}
---
{apiVersion: rbac.authorization.k8s.io/v1, kind: Role, metadata: {name: read, namespace: shop},
 rules: [{apiGroups: ['', apps], resources: ['*'], verbs: [get, list]},
         {apiGroups: [shop.invalid], resources: [databases], verbs: [get, list]}]}
---
{apiVersion: rbac.authorization.k8s.io/v1, kind: RoleBinding, metadata: {name: read, namespace: shop},
 roleRef: {apiGroup: rbac.authorization.k8s.io, kind: Role, name: read},
 subjects: [{kind: ServiceAccount, name: deployer, namespace: shop}]}
";
const MANIFESTS: &str = r"
{apiVersion: shop.invalid/v1, kind: Database, metadata: {name: main}}
---
{apiVersion: shop.invalid/v1, kind: Region, metadata: {name: west}}
";
const APPLICATION: &str = "/apis/argoproj.io/v1alpha1/namespaces/argocd/applications/shop";
const UNUSED_KINDS: usize = 20;

#[test]
fn the_tree_follows_owners_through_any_kind() -> Result<()> {
    scenario(async {
        let mut fleet = start().await?;
        operate(&fleet.first()?.plane).await?;
        ensure!(unused_lists(&fleet)? == 0, "the agent has searched for dependents without a request");
        tree(&fleet).await.context("the tree")?;
        cost(&fleet).await.context("the cost")?;
        owned_objects(&fleet).await.context("owned objects")?;
        commands(&fleet).await.context("commands")?;
        exclusions(&fleet).await.context("exclusions")?;
        impersonation(&fleet).await.context("impersonation")?;
        stopped_agent(&mut fleet).await.context("a stopped agent")
    })
}

fn definition(kind: &str, scope: &str) -> Value {
    let plural = format!("{}s", kind.to_lowercase());
    let schema = json!({"openAPIV3Schema": {"type": "object", "x-kubernetes-preserve-unknown-fields": true}});
    json!({
        "apiVersion": "apiextensions.k8s.io/v1", "kind": "CustomResourceDefinition",
        "metadata": {"name": format!("{plural}.shop.invalid")},
        "spec": {"group": "shop.invalid", "scope": scope, "names": {"kind": kind, "plural": plural},
                 "versions": [{"name": "v1", "served": true, "storage": true, "schema": schema}]},
    })
}

async fn start() -> Result<Fleet> {
    let (fleet, plane) = tokio::join!(Fleet::start([]), ControlPlane::start("operated"));
    let (mut fleet, plane) = (fleet?, plane?);
    let mut items = vec![definition("Database", "Namespaced"), definition("Shard", "Namespaced")];
    items.push(definition("Region", "Cluster"));
    items.extend((0..UNUSED_KINDS).map(|number| definition(&format!("Unused{number}"), "Namespaced")));
    plane.apply(&json!({"apiVersion": "v1", "kind": "List", "items": items}).to_string()).await?;
    plane.kubectl(&["wait", "--for=condition=Established", "crd", "--all"]).await?;
    plane.apply(ACCOUNTS).await?;
    let kubeconfig = Some(plane.service_account_kubeconfig("windlass-system", "windlass-agent").await?);
    let site = Site::join(&fleet.hub, plane, &AgentOptions { kubeconfig, ..AgentOptions::default() }).await?;
    fleet.sites.push(site);

    let destinations = ["shop", "store"].map(|namespace| json!({"name": "operated", "namespace": namespace}));
    let account = json!({"server": "*", "namespace": "*", "defaultServiceAccount": "deployer"});
    let project = json!({
        "apiVersion": "argoproj.io/v1alpha1", "kind": "AppProject", "metadata": {"name": "shop", "namespace": "argocd"},
        "spec": {"sourceRepos": ["*"], "destinations": destinations, "destinationServiceAccounts": [account],
                 "clusterResourceWhitelist": [{"group": "shop.invalid", "kind": "*"}],
                 "namespaceResourceBlacklist": [{"group": "", "kind": "ConfigMap"}]},
    });
    fleet.hub.apply(&project).await?;
    let repository = fleet.repository("shop")?;
    repository.write("all.yaml", MANIFESTS)?;
    let commit = repository.commit_and_push("first")?;
    let mut application = fleet.application("shop", &repository, ".", automated(true, false))?;
    application["spec"]["project"] = json!("shop");
    fleet.hub.apply(&application).await?;
    fleet.hub.settled("shop", &commit).await?;
    Ok(fleet)
}

/// Creates an object with these owners, and returns it.
async fn create(plane: &ControlPlane, id: [&str; 4], owners: &[&Value], mut object: Value) -> Result<Value> {
    let [api_version, kind, namespace, name] = id;
    let reference = |owner: &&Value| {
        json!({"apiVersion": owner["apiVersion"], "kind": owner["kind"],
               "name": owner["metadata"]["name"], "uid": owner["metadata"]["uid"]})
    };
    let references: Vec<Value> = owners.iter().map(reference).collect();
    (object["apiVersion"], object["kind"]) = (json!(api_version), json!(kind));
    object["metadata"] = json!({"namespace": namespace, "name": name, "ownerReferences": references});
    Ok(serde_json::from_str(&plane.kubectl_with_input(&["create", "-ojson", "-f-"], &object.to_string()).await?)?)
}

/// Plays the operators of the Database and the Region.
async fn operate(plane: &ControlPlane) -> Result<()> {
    let read = async |name| -> Result<Value> {
        Ok(serde_json::from_str(&plane.kubectl(&["get", "-nshop", "-ojson", name]).await?)?)
    };
    let (database, region) = (read("database/main").await?, read("region/west").await?);
    let workload = |name: &str| {
        let containers = json!([{"name": "main", "image": "registry.invalid/database:1"}]);
        let template = json!({"metadata": {"labels": {"app": name}}, "spec": {"containers": containers}});
        json!({"spec": {"serviceName": name, "selector": {"matchLabels": {"app": name}}, "template": template}})
    };
    let shard = create(plane, ["shop.invalid/v1", "Shard", "shop", "first"], &[&database], json!({})).await?;
    let other = create(plane, ["v1", "ServiceAccount", "shop", "other"], &[], json!({})).await?;
    let claim = json!({"accessModes": ["ReadWriteOnce"], "resources": {"requests": {"storage": "1Gi"}}});
    create(plane, ["v1", "PersistentVolumeClaim", "shop", "data-idle-0"], &[], json!({"spec": claim})).await?;
    create(plane, ["v1", "PersistentVolumeClaim", "shop", "data-stranger-0"], &[], json!({"spec": claim})).await?;
    create(plane, ["apps/v1", "StatefulSet", "shop", "main"], &[&other, &shard], workload("main")).await?;
    let mut idle = workload("idle");
    idle["spec"]["replicas"] = json!(0);
    idle["spec"]["volumeClaimTemplates"] = json!([{"metadata": {"name": "data"}, "spec": claim}]);
    create(plane, ["apps/v1", "StatefulSet", "shop", "idle"], &[&shard], idle).await?;
    create(plane, ["apps/v1", "StatefulSet", "shop", "stranger"], &[&other], workload("stranger")).await?;
    create(plane, ["apps/v1", "StatefulSet", "store", "west"], &[&region], workload("west")).await?;
    create(plane, ["apps/v1", "StatefulSet", "bank", "denied"], &[&region], workload("denied")).await?;
    create(plane, ["shop.invalid/v1", "Region", "", "coast"], &[&region], json!({"spec": "by-the-sea"})).await?;
    create(plane, ["v1", "ConfigMap", "shop", "denied"], &[&database], json!({})).await?;
    create(plane, ["v1", "Secret", "shop", "login"], &[&database], json!({"stringData": {"a": "hunter2"}})).await?;
    for (namespace, pod) in [("shop", "main-0"), ("shop", "stranger-0"), ("store", "west-0"), ("bank", "denied-0")] {
        let is_running = async || {
            let phase = plane.kubectl(&["get", "pod", pod, "-n", namespace, "-ojsonpath={.status.phase}"]).await?;
            Ok((phase == "Running").then_some(()))
        };
        wait_until(WAIT_DEADLINE, pod, is_running).await?;
    }
    Ok(())
}

/// Returns the response of Argo CD's API, or its error.
async fn response(fleet: &Fleet, path: &str) -> String {
    let path = format!("/api/v1/applications/shop/{path}");
    fleet.hub.kubectl.run(&["get", "--raw", &path]).await.unwrap_or_else(|error| format!("{error:#}"))
}

/// Waits for a tree that has exactly these nodes apart from ControllerRevisions, each as `PARENT_KIND>KIND/NAME`.
async fn until_tree(fleet: &Fleet, expected: &[&str], is_complete: bool) -> Result<Value> {
    wait_until(WAIT_DEADLINE, "the tree", async || {
        let tree: Value = serde_json::from_str(&response(fleet, "resource-tree").await)?;
        let nodes = tree["nodes"].as_array().context("no nodes")?.iter();
        let describe = |node: &Value| {
            format!("{}>{}/{}", text(&node["parentRefs"][0], &["kind"]), text(node, &["kind"]), text(node, &["name"]))
        };
        let mut found: Vec<String> = nodes.filter(|node| node["kind"] != "ControllerRevision").map(describe).collect();
        found.sort();
        ensure!(found == expected && tree["warnings"].is_null() == is_complete, "{found:?} {}", tree["warnings"]);
        Ok(Some(tree))
    })
    .await
}

async fn tree(fleet: &Fleet) -> Result<()> {
    let expected = [
        ">Database/main",
        ">Region/west",
        "Database>Secret/login",
        "Database>Shard/first",
        "Region>Region/coast",
        "Region>StatefulSet/west",
        "Shard>StatefulSet/idle",
        "Shard>StatefulSet/main",
        "StatefulSet>PersistentVolumeClaim/data-idle-0",
        "StatefulSet>Pod/main-0",
        "StatefulSet>Pod/west-0",
    ];
    let tree = until_tree(fleet, &expected, true).await?;
    let pod = tree["nodes"].as_array().into_iter().flatten().find(|node| node["name"] == "west-0").context("no Pod")?;
    same(pod, "/health/status", "Healthy")?;
    for command in ["get", "resources"] {
        let (code, printed) = fleet.hub.windlass(&["app", command, "shop", "-o", "tree"]).await?;
        ensure!(code == 0 && printed.contains("main-0") && printed.contains("west-0"), "{printed}");
    }
    Ok(())
}

/// Returns the number of lists without a selector for the kinds that have no objects. Other searches select by label.
fn unused_lists(fleet: &Fleet) -> Result<usize> {
    let is_survey = |request: &&Value| {
        let uri = text(request, &["requestURI"]);
        request["verb"] == "list" && uri.contains("/unused") && !uri.contains("labelSelector")
    };
    Ok(fleet.first()?.plane.agent_requests()?.iter().filter(is_survey).count())
}

async fn cost(fleet: &Fleet) -> Result<()> {
    let before = unused_lists(fleet)?;
    for _ in 0..5 {
        response(fleet, "resource-tree").await;
    }
    // On a slow machine, the first survey can expire in between.
    let added = unused_lists(fleet)? - before;
    ensure!(before >= UNUSED_KINDS && added <= UNUSED_KINDS, "{before} lists, and then {added} more");
    Ok(())
}

/// Returns the Pods whose logs the agent has requested. There is no kubelet to serve them.
fn logged_pods(fleet: &Fleet) -> Result<Vec<String>> {
    let requests = fleet.first()?.plane.agent_requests()?;
    let logs = requests.iter().filter(|request| request["objectRef"]["subresource"] == "log");
    Ok(logs.map(|request| text(request, &["objectRef", "name"]).to_owned()).collect())
}

async fn owned_objects(fleet: &Fleet) -> Result<()> {
    let selections: [(&[&str], _); 9] = [
        (&["--kind", "Pod", "--name", "main-0"], "main-0"),
        (&["--name", "west-0"], "west-0"),
        (&["--kind", "StatefulSet", "--name", "main"], "main-0"),
        (&["--kind", "StatefulSet", "--name", "west", "--resource-namespace", "store"], "west-0"),
        (&["--kind", "Shard"], "main-0"),
        (&[], "main-0"),
        (&["--kind", "Database", "--name", "main"], "main-0"),
        (&["--kind", "Region"], "west-0"),
        (&["--kind", "Region", "--name", "west"], "west-0"),
    ];
    for (selection, pod) in selections {
        let before = logged_pods(fleet)?.len();
        fleet.hub.windlass(&[&["app", "logs", "shop"], selection].concat()).await?;
        let is_requested = async || Ok(logged_pods(fleet)?.get(before).is_some_and(|it| it == pod).then_some(()));
        wait_until(WAIT_DEADLINE, format!("the log of {pod} for {selection:?}"), is_requested).await?;
    }
    for name in ["stranger-0", "denied-0"] {
        let found = response(fleet, &format!("logs?kind=Pod&resourceName={name}")).await;
        ensure!(found.contains("(NotFound)"), "{name}: {found}");
    }
    let event = json!({"message": "about-the-pod",
        "involvedObject": {"apiVersion": "v1", "kind": "Pod", "namespace": "shop", "name": "main-0"}});
    create(&fleet.first()?.plane, ["v1", "Event", "shop", "event"], &[], event).await?;
    for (path, expected) in [
        ("events?resourceNamespace=shop&resourceName=main-0", "about-the-pod"),
        ("resource?group=shop.invalid&kind=Region&resourceName=coast", "by-the-sea"),
        ("resource?kind=PersistentVolumeClaim&namespace=shop&resourceName=data-idle-0", "ReadWriteOnce"),
        ("resource?kind=Pod&namespace=store&resourceName=west-0", "registry.invalid"),
        ("resource?group=apps&kind=StatefulSet&namespace=shop&resourceName=main", "registry.invalid"),
    ] {
        let found = response(fleet, path).await;
        ensure!(found.contains(expected), "{path}: {found}");
    }
    for (kind, namespace, name, refusal) in [
        ("Secret", "shop", "login", "is not shown"),
        ("Pod", "shop", "stranger-0", "does not belong"),
        ("PersistentVolumeClaim", "shop", "data-stranger-0", "does not belong"),
        ("Pod", "bank", "denied-0", "is not permitted"),
    ] {
        let path = format!("{APPLICATION}/managedresources?kind={kind}&namespace={namespace}&name={name}");
        let found = fleet.hub.kubectl.run(&["get", "--raw", &path]).await.unwrap_or_else(|error| format!("{error:#}"));
        ensure!(found.contains(refusal), "{name}: {found}");
    }
    Ok(())
}

async fn commands(fleet: &Fleet) -> Result<()> {
    for (line, expected) in [
        ("get-resource shop --kind Pod --resource-name main-0", "main-0"),
        ("get-resource shop --kind Pod", "west-0"),
        ("get-resource shop --kind StatefulSet --resource-name main --resource-namespace shop", "registry.invalid"),
        ("actions list shop --kind StatefulSet --resource-name idle", "restart"),
        ("actions run shop restart --kind StatefulSet --resource-name idle", ""),
    ] {
        let (code, printed) = fleet.hub.windlass(&Vec::from_iter(["app"].into_iter().chain(line.split(' ')))).await?;
        ensure!(code == 0 && printed.contains(expected), "{line}: {printed}");
    }
    let path =
        format!("{APPLICATION}/managedresources?kind=PersistentVolumeClaim&namespace=shop&resourceName=data-idle-0");
    let refused = fleet.hub.kubectl.run(&["delete", "--raw", &path]).await.unwrap_or_else(|error| format!("{error:#}"));
    ensure!(refused.contains("is read-only"), "{refused}");
    Ok(())
}

async fn configure(fleet: &Fleet, data: Value) -> Result<()> {
    let metadata = json!({"name": "argocd-cm", "namespace": "argocd"});
    fleet.hub.apply(&json!({"apiVersion": "v1", "kind": "ConfigMap", "metadata": metadata, "data": data})).await
}

async fn exclusions(fleet: &Fleet) -> Result<()> {
    configure(fleet, json!({"resource.exclusions": "[{apiGroups: [apps], kinds: [StatefulSet], clusters: ['*']}]"}))
        .await?;
    let expected =
        [">Database/main", ">Region/west", "Database>Secret/login", "Database>Shard/first", "Region>Region/coast"];
    until_tree(fleet, &expected, true).await.map(drop)
}

/// Checks that the project's account sees nothing through the survey that the agent has made with its own rights.
async fn impersonation(fleet: &Fleet) -> Result<()> {
    configure(fleet, json!({"application.sync.impersonation.enabled": "true"})).await?;
    let tree = until_tree(fleet, &[">Database/main", ">Region/west", "Database>Secret/login"], false).await?;
    let is_named = |kind: &str| tree["unlistedKinds"].as_array().into_iter().flatten().any(|it| it["kind"] == kind);
    ensure!(is_named("Shard") && !is_named("ConfigMap"), "{tree}");
    // The account may not read the Region, and a StatefulSet names a Shard as its owner.
    let is_first = async || {
        let tree = response(fleet, "resource-tree").await;
        Ok(tree.contains("failed to list Region.shop.invalid, Shard.shop.invalid, ").then_some(()))
    };
    wait_until(WAIT_DEADLINE, "a warning that starts with the relevant kinds", is_first).await?;
    let mut command = tokio::process::Command::new(Binaries::locate()?.path("windlass")?);
    command.args(["app", "resources", "shop", "-o", "tree"]).env("WINDLASS_KUBECONFIG", &fleet.hub.kubeconfig);
    let output = command.output().await?;
    let warnings = String::from_utf8_lossy(&output.stderr);
    ensure!(output.status.success() && warnings.contains("the tree may be incomplete: failed to list"), "{warnings}");
    Ok(())
}

async fn stopped_agent(fleet: &mut Fleet) -> Result<()> {
    fleet.sites.first_mut().context("no site")?.agent.terminate().await?;
    let tree = until_tree(fleet, &[">Database/main", ">Region/west"], false).await?;
    ensure!(tree["warnings"].to_string().contains("failed to read Pods and other dependents"), "{tree}");
    Ok(())
}
