//! Sends the same REST requests to the real Argo CD and to a hub, and compares status codes and fields.

use anyhow::{Context as _, Result, ensure};
use base64::{Engine as _, engine::general_purpose::STANDARD};
use serde_json::{Value, json};
use windlass_tests::{ControlPlane, GitRepo, GitServer, WAIT_DEADLINE, Workdir, scenario, wait_until};

use super::{CLUSTER, argocd::ArgoCd, commit_price, is_deployed, succeed};
use crate::fleet::{AgentOptions, Hub, Join, ObjectReader, Site, same};

/// An Ed25519 host key in base64, as the API takes it.
const HOST_KEY: &str = "QUFBQUMzTnphQzFsWkRJMU5URTVBQUFBSU9NcXFua1Z6cm0wU2RHNlVPb3FLTHNhYmdINUM5b2tXaTBkaDJsOUdLSmw=";

/// A request, its body, the expected status, and the fields that both responses must have with equal values.
type Case<'a> = (&'a str, Value, u16, &'a [&'a str]);

/// The address of a REST API, and an administrator's token.
struct Server {
    url: String,
    token: String,
}

impl Server {
    fn of(hub: &Hub) -> Result<Self> {
        let kubeconfig = windlass_formats::yaml::value(&std::fs::read_to_string(&hub.kubeconfig)?)?;
        let text = |pointer: &str| kubeconfig.pointer(pointer).and_then(Value::as_str).map(str::to_owned);
        let (url, token) = text("/clusters/0/cluster/server").zip(text("/users/0/user/token")).context("no token")?;
        Ok(Self { url, token })
    }

    async fn send(&self, request: &str, body: &Value) -> Result<(u16, Value)> {
        let (method, path) = request.split_once(' ').context("a request is a method and a path")?;
        let mut curl = tokio::process::Command::new("curl");
        curl.args([
            "--silent",
            "--show-error",
            "--insecure",
            "--noproxy",
            "*",
            "--max-time",
            "60",
            "--request",
            method,
        ]);
        curl.args(["--header", "content-type: application/json", "--write-out", "\n%{http_code}"]);
        curl.args(["--header", &format!("authorization: Bearer {}", self.token)]);
        if !body.is_null() {
            // A string is sent as it is.
            curl.args(["--data-binary", &body.as_str().map_or_else(|| body.to_string(), str::to_owned)]);
        }
        let output = curl.arg(format!("{}/api/v1/{path}", self.url)).kill_on_drop(true).output().await?;
        ensure!(output.status.success(), "{request}: {}", String::from_utf8_lossy(&output.stderr));
        let text = String::from_utf8(output.stdout)?;
        let (body, code) = text.rsplit_once('\n').context("no status code")?;
        Ok((code.parse()?, serde_json::from_str(body).unwrap_or_else(|_| json!(body))))
    }

    async fn until(&self, path: &str, check: impl Fn(&Value) -> Result<()>) -> Result<()> {
        let request = format!("GET {path}");
        let look = async || check(&self.send(&request, &Value::Null).await?.1).map(Some);
        wait_until(WAIT_DEADLINE, &format!("{path} of {}", self.url), look).await
    }
}

/// Both servers, and the differences between their responses so far.
struct Comparison {
    servers: [Server; 2],
    differences: Vec<String>,
}

impl Comparison {
    async fn run(&mut self, cases: &[Case<'_>]) -> Result<()> {
        for (request, body, status, pointers) in cases {
            let [argo, hub] = &self.servers;
            let (theirs, ours) = (argo.send(request, body).await?, hub.send(request, body).await?);
            if (theirs.0, ours.0) != (*status, *status) {
                self.differences.push(format!("{request}: expected {status}\n  Argo CD: {theirs:?}\n  hub: {ours:?}"));
                continue;
            }
            for pointer in *pointers {
                let (theirs, ours) = (theirs.1.pointer(pointer), ours.1.pointer(pointer));
                if theirs.is_none() || theirs != ours {
                    self.differences.push(format!("{request} {pointer}: Argo CD {theirs:?}, hub {ours:?}"));
                }
            }
        }
        Ok(())
    }

    async fn until(&self, path: &str, check: impl Fn(&Value) -> Result<()>) -> Result<()> {
        for server in &self.servers {
            server.until(path, &check).await?;
        }
        Ok(())
    }
}

#[test]
fn the_rest_api_answers_like_argo_cd() -> Result<()> {
    scenario(async {
        let (theirs, ours, hub) =
            tokio::join!(ControlPlane::start("argo"), ControlPlane::start(CLUSTER), Box::pin(Hub::start()));
        let (theirs, ours, hub) = (theirs?, ours?, hub?);
        let Some(argo) = Box::pin(ArgoCd::start(&theirs)).await? else { return Ok(()) };
        let readers = [ObjectReader::new(theirs.client()), ObjectReader::new(ours.client())];
        let _site = Box::pin(start_agent(&hub, ours)).await?;
        let git = GitServer::temporary().await?;
        let repository = git.create("fleet")?;
        let servers = [Server { url: argo.url.clone(), token: argo.token.clone() }, Server::of(&hub)?];
        let mut comparison = Comparison { servers, differences: Vec::new() };
        Box::pin(settings(&mut comparison, &repository)).await?;
        Box::pin(applications(&mut comparison, &repository)).await?;
        Box::pin(sets(&mut comparison, &repository)).await?;
        Box::pin(diffs(&comparison.servers[1], &repository)).await?;
        Box::pin(projects(&mut comparison)).await?;
        ensure!(comparison.differences.is_empty(), "{}", comparison.differences.join("\n"));

        for reader in &readers {
            reader.get("configmaps", "default", "prices").await?;
        }
        for (server, reader) in comparison.servers.iter().zip(&readers) {
            ensure!(server.send("DELETE applications/shop", &Value::Null).await?.0 == 200);
            server.until("applications/shop?project=team", |answer| same(answer, "/code", 5)).await?;
            ensure!(reader.get("configmaps", "default", "prices").await.is_err(), "{} did not cascade", server.url);
        }
        Ok(())
    })
}

async fn start_agent(hub: &Hub, plane: ControlPlane) -> Result<Site> {
    succeed(hub, &["cluster", "add", CLUSTER]).await?;
    let token: Value = serde_json::from_str(&succeed(hub, &["cluster", "token", CLUSTER, "-o", "json"]).await?)?;
    Site::start(&Join::from_response(&token)?, plane, &AgentOptions::default())
}

fn project(labels: &Value, windows: &Value) -> Value {
    let everywhere = json!([{"server": "*", "namespace": "*"}]);
    let spec = json!({"sourceRepos": ["*"], "destinations": everywhere, "syncWindows": windows});
    json!({"project": {"metadata": {"name": "team", "labels": labels}, "spec": spec}})
}

async fn settings(comparison: &mut Comparison, repository: &GitRepo) -> Result<()> {
    commit_price(repository, "1")?;
    let key =
        json!({"serverName": "git.example", "certType": "ssh", "certSubType": "ssh-ed25519", "certData": HOST_KEY});
    let shown = ["/items/0/serverName", "/items/0/certType", "/items/0/certSubType"];
    let list = "certificates?hostNamePattern=git.*";
    comparison.run(&[("POST certificates", json!({"items": [key]}), 200, &shown)]).await?;
    comparison.until(list, |answer| same(answer, "/items/0/serverName", "git.example")).await?;
    comparison
        .run(&[
            (&format!("GET {list}"), Value::Null, 200, &["/items/0/certInfo"]),
            (&format!("DELETE {list}"), Value::Null, 200, &shown),
            ("GET gpgkeys", Value::Null, 200, &[]),
            ("GET settings", Value::Null, 200, &["/controllerNamespace", "/appLabelKey"]),
            ("POST repositories", json!({"repo": repository.url()}), 200, &["/repo"]),
            ("POST projects", project(&json!({"old": "label"}), &json!([])), 200, &["/metadata/labels"]),
        ])
        .await?;
    comparison
        .until(list, |answer| if answer["items"][0].is_null() { Ok(()) } else { anyhow::bail!("{answer}") })
        .await?;
    comparison.until("repositories", |answer| same(answer, "/items/0/connectionState/status", "Successful")).await
}

async fn applications(comparison: &mut Comparison, repository: &GitRepo) -> Result<()> {
    let container = json!({"name": "web", "image": "shop/web:1"});
    let template = json!({"metadata": {"labels": {"app": "web"}}, "spec": {"containers": [container]}});
    let spec = json!({"replicas": 0, "selector": {"matchLabels": {"app": "web"}}, "template": template});
    let web = json!({"apiVersion": "apps/v1", "kind": "Deployment", "metadata": {"name": "web"}, "spec": spec});
    repository.write("prices/web.yaml", &web.to_string())?;
    repository.commit_and_push("web")?;
    let application = |name: &str, project: &str| {
        let source = json!({"repoURL": repository.url(), "path": "prices", "targetRevision": "main"});
        let destination = json!({"server": "https://kubernetes.default.svc", "namespace": "default"});
        json!({"metadata": {"name": name}, "spec": {"project": project, "source": source, "destination": destination}})
    };
    // Argo CD caches the head of a branch, so the first attempts may not see the last commit.
    let head = repository.head()?;
    comparison.run(&[("POST applications", application("shop", "team"), 200, &["/spec/source"])]).await?;
    comparison.until("applications/shop", |answer| same(answer, "/status/sync/revision", head.as_str())).await?;
    let (sync, patch) = ("POST applications/shop/sync", json!({"spec": {"source": {"path": "absent"}}}).to_string());
    comparison
        .run(&[
            ("POST applications", application("other", "absent"), 400, &["/code"]),
            ("GET applications/shop?project=default", Value::Null, 404, &["/code", "/message"]),
            ("PATCH applications/shop", json!({"patchType": "merge", "patch": patch}), 400, &["/code"]),
            (sync, json!({"revision": "no-such-branch"}), 400, &["/code"]),
            (sync, json!({"project": "default"}), 404, &["/code"]),
            ("POST applications/shop/rollback", json!({"id": 7}), 400, &["/code"]),
            ("DELETE applications/shop?cascade=false&propagationPolicy=foreground", Value::Null, 400, &["/message"]),
            (sync, json!({}), 200, &["/operation/sync/revision", "/operation/sync/source"]),
        ])
        .await?;
    let images = "/status/operationState/syncResult/resources/1/images";
    let is_reported =
        |answer: &Value| is_deployed(answer).and_then(|()| same(answer, &format!("{images}/0"), "shop/web:1"));
    comparison.until("applications/shop", is_reported).await?;
    let fields = [
        "/status/controllerNamespace",
        "/status/operationState/operation/sync/revision",
        "/status/operationState/operation/sync/source",
        images,
    ];
    comparison.run(&[("GET applications/shop", Value::Null, 200, &fields)]).await?;
    repository.write("README", "no manifest")?;
    let head = repository.commit_and_push("unrelated")?;
    comparison.until("applications/shop", |answer| same(answer, "/status/sync/revision", head.as_str())).await
}

async fn sets(comparison: &mut Comparison, repository: &GitRepo) -> Result<()> {
    let destination = json!({"server": "https://kubernetes.default.svc", "namespace": "{{site}}"});
    let spec = json!({"project": "default", "source": {"repoURL": repository.url(), "path": "prices"}, "destination": destination});
    let template = json!({"metadata": {"name": "prices-{{site}}"}, "spec": spec});
    let generators = json!([{"list": {"elements": [{"site": "north"}]}}]);
    let set = json!({"metadata": {"name": "prices"}, "spec": {"generators": generators, "template": template}});
    comparison.run(&[("POST applicationsets", set, 200, &["/metadata/name"])]).await?;
    comparison.until("applicationsets/prices", |answer| same(answer, "/status/health/status", "Healthy")).await?;
    comparison
        .run(&[
            ("GET applicationsets/prices/events", Value::Null, 200, &[]),
            ("GET notifications/services", Value::Null, 200, &[]),
            ("GET notifications/triggers", Value::Null, 200, &[]),
            ("GET notifications/templates", Value::Null, 200, &[]),
        ])
        .await
}

/// Checks the two diff operations on the hub only, because Argo CD serves them usefully only over gRPC.
async fn diffs(hub: &Server, repository: &GitRepo) -> Result<()> {
    let (_, managed) = hub.send("GET applications/shop/managed-resources", &Value::Null).await?;
    let (resource, diff) = (&managed["items"][0], "GET applications/shop/server-side-diff");
    let request = |target: &Value| json!({"liveResources": [resource], "targetManifests": [target]});
    same(&hub.send(diff, &request(&resource["targetState"])).await?.1, "/modified", false)?;
    ensure!(hub.send(diff, &request(&json!("{}"))).await?.0 == 400);
    let mut invalid: Value = serde_json::from_str(resource["targetState"].as_str().context("no manifest")?)?;
    invalid["metadata"]["labels"]["team"] = json!("not a label");
    let (code, answer) = hub.send(diff, &request(&json!(invalid.to_string()))).await?;
    ensure!(code == 400 && answer.to_string().contains("not a label"), "{code} {answer}");

    repository.write("prices/local.yaml", "{apiVersion: v1, kind: ConfigMap, metadata: {name: only-local}}")?;
    repository.commit("not pushed")?;
    let folder = Workdir::new("upload")?;
    let file = folder.join("files.tar.gz");
    repository.git(&["archive", "--output", &file.display().to_string(), "HEAD"])?;
    let sum = String::from_utf8(std::process::Command::new("sha256sum").arg(&file).output()?.stdout)?;
    let chunk = json!({"chunk": {"chunk": STANDARD.encode(std::fs::read(&file)?)}});
    let upload = |sum: &str| json!(format!("{}{chunk}", json!({"query": {"name": "shop", "checksum": sum}})));
    let (_, rendered) = hub.send("POST applications/manifestsWithFiles", &upload(&sum[..64])).await?;
    ensure!(rendered["manifests"].to_string().contains("only-local"), "{rendered}");
    ensure!(hub.send("POST applications/manifestsWithFiles", &upload(&"0".repeat(64))).await?.0 == 400);
    Ok(())
}

async fn projects(comparison: &mut Comparison) -> Result<()> {
    let window = |schedule: &str, duration: &str, application: &str| json!({"kind": "deny", "schedule": schedule, "duration": duration, "applications": [application]});
    let windows = json!([window("0 0 29 2 *", "1s", "other"), window("* * * * *", "1h", "*")]);
    for server in &comparison.servers {
        let (_, stored) = server.send("GET projects/team", &Value::Null).await?;
        let mut update = project(&json!({"new": "label"}), &windows);
        update["project"]["metadata"]["resourceVersion"] = stored["metadata"]["resourceVersion"].clone();
        let answer = server.send("PUT projects/team", &update).await?;
        ensure!(answer.0 == 200, "{answer:?}");
    }
    comparison.until("applications/shop/syncwindows", |answer| same(answer, "/canSync", false)).await?;
    comparison
        .run(&[
            ("GET projects/team", Value::Null, 200, &["/metadata/labels"]),
            ("GET projects/team/syncwindows", Value::Null, 200, &["/windows/0/schedule"]),
            ("POST applications/shop/sync", json!({}), 403, &["/code"]),
            ("DELETE projects/team", Value::Null, 400, &["/message"]),
        ])
        .await
}
