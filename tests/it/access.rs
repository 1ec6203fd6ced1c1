//! Tests tenant isolation with a real hub, kubectl, a password-protected Git server and a real cluster.

mod casbin;

use anyhow::{Context as _, Result, ensure};
use serde_json::{Value, json};
use windlass_tests::{Access, GitServer, Workdir, scenario};

use crate::fleet::{Fleet, Hub, automated, same};

const MAP: &str = "apiVersion: v1\nkind: ConfigMap\nmetadata: {name: web}\n";

/// An account that has the role `owner` in the AppProject of the same name.
struct Tenant<'a> {
    hub: &'a Hub,
    name: &'static str,
    token: String,
}

impl<'a> Tenant<'a> {
    async fn new(hub: &'a Hub, name: &'static str, repositories: &[&str]) -> Result<Self> {
        hub.kubectl.run(&["create", "namespace", name]).await?;
        let policies = [
            format!("p, proj:{name}:owner, *, *, {name}/*, allow"),
            format!("p, proj:{name}:owner, *, override, *, deny"),
        ];
        hub.apply(&json!({
            "apiVersion": "argoproj.io/v1alpha1", "kind": "AppProject", "metadata": {"name": name, "namespace": "argocd"},
            "spec": {
                "sourceNamespaces": [name], "sourceRepos": repositories, "destinations": [{"name": "east", "namespace": "default"}],
                "roles": [{"name": "owner", "groups": [name], "policies": policies}],
            },
        }))
        .await?;
        let (code, token) = hub.windlass(&["account", "generate-token", "--account", name]).await?;
        ensure!(code == 0, "no token for {name}");
        Ok(Self { hub, name, token: token.trim().to_owned() })
    }

    async fn kubectl(&self, line: &str, input: &str) -> Result<String> {
        let arguments: Vec<&str> =
            ["--token", &self.token, "-n", self.name].into_iter().chain(line.split(' ')).collect();
        self.hub.kubectl.run_with_input(&arguments, input).await
    }

    async fn windlass(&self, line: &str) -> Result<(i32, String)> {
        self.hub.windlass(&line.split(' ').chain(["--auth-token", &self.token]).collect::<Vec<_>>()).await
    }

    async fn deploy(&self, name: &str, url: &str, revision: &str) -> Result<()> {
        let application = json!({
            "apiVersion": "argoproj.io/v1alpha1", "kind": "Application", "metadata": {"name": name},
            "spec": {
                "project": self.name, "source": {"repoURL": url, "path": "web", "targetRevision": revision},
                "destination": {"name": "east", "namespace": "default"}, "syncPolicy": automated(false, false),
            },
        });
        self.kubectl("apply -f -", &application.to_string()).await.map(drop)
    }

    async fn until(&self, name: &str, pointer: &str, expected: &str) -> Result<Value> {
        self.hub.look.until("applications", self.name, name, |application| same(application, pointer, expected)).await
    }
}

#[test]
fn tenants_on_one_hub_are_isolated() -> Result<()> {
    scenario(async {
        let (fleet, dir) = (Fleet::start(["east"]).await?, Workdir::new("tenants")?);
        let git = GitServer::start_with(
            dir.path(),
            Access::Basic { user: "shop".to_owned(), password: "hunter2".to_owned() },
        )
        .await?;
        let (private, common) = (git.create("shop")?, fleet.repository("platform")?);
        private.write("web/map.yaml", MAP)?;
        common.write("web/map.yaml", MAP)?;
        let (commit, _) = (private.commit_and_push("first")?, common.commit_and_push("first")?);
        let (hub, url) = (&fleet.hub, private.url());
        let (shop, bank) = (Tenant::new(hub, "shop", &[]).await?, Tenant::new(hub, "bank", &["*"]).await?);

        ensure!(
            shop.windlass(&format!("repo add {url} --project shop --username shop --password hunter2")).await?.0 == 0
        );
        shop.deploy("web", url, "main").await?;
        shop.until("web", "/status/sync/status", "Synced").await?;
        // Another project can use neither the password nor the commits that were fetched with it.
        for (name, revision) in [("branch", "main"), ("commit", commit.as_str())] {
            bank.deploy(name, url, revision).await?;
            bank.until(name, "/status/conditions/0/type", "ComparisonError").await?;
        }
        // Registering a repository for a project does not give the project the hub's global credentials.
        let secret = json!({
            "apiVersion": "v1", "kind": "Secret", "stringData": {"url": common.url(), "project": "shop"},
            "metadata": {"name": "claimed", "labels": {"argocd.argoproj.io/secret-type": "repository"}},
        });
        shop.kubectl("apply -n argocd -f -", &secret.to_string()).await?;
        shop.deploy("claimed", common.url(), "main").await?;
        shop.until("claimed", "/status/conditions/0/type", "ComparisonError").await?;

        let names = "-A -o jsonpath={.items[*].metadata.name}";
        ensure!(shop.kubectl(&format!("get app {names}"), "").await? == "claimed web");
        ensure!(bank.kubectl(&format!("get rollouts,secrets {names}"), "").await?.is_empty());
        let rollout = shop.kubectl(&format!("get rollouts {names}"), "").await?;
        let refused = shop.kubectl(&format!("annotate rollout {rollout} windlass.io/decision=approve"), "").await;
        ensure!(
            refused
                .err()
                .context("a tenant approved a rollout without the override permission")?
                .to_string()
                .contains("applications, override, shop/shop/web")
        );
        for (question, may) in
            [("delete app/web", true), ("list app -n bank", false), ("get secrets", false), ("* *", false)]
        {
            ensure!(shop.kubectl(&format!("auth can-i {question}"), "").await.is_ok() == may, "{question}");
        }
        ensure!(shop.kubectl("auth can-i --list", "").await?.contains("sync rollback]"));
        ensure!(shop.windlass("account can-i sync applications shop/shop/web").await?.1 == "yes\n");
        ensure!(
            (shop.windlass("app sync shop/web").await?.0, bank.windlass("app sync shop/web").await?.0 == 0)
                == (0, false)
        );
        afterwards(hub, &dir).await
    })
}

async fn afterwards(hub: &Hub, dir: &Workdir) -> Result<()> {
    let run = async |line: &str| hub.windlass(&line.split(' ').collect::<Vec<_>>()).await;
    ensure!(run("admin settings rbac can bank get app shop/shop/web").await? == (1, "No\n".to_owned()));
    ensure!(run("admin settings rbac validate").await?.0 == 0 && run("proj lint shop").await?.0 == 0);
    let narrow = dir
        .write("bank.yaml", "apiVersion: argoproj.io/v1alpha1\nkind: AppProject\nmetadata: {name: bank}\nspec: {}\n")?;
    let (code, denials) = run(&format!("proj lint -f {}", narrow.display())).await?;
    ensure!(code == 1 && denials.matches("bank/branch").count() == 3, "{denials}");

    let (_, denied) = run("audit list --subject bank --verdict denied").await?;
    ensure!(denied.contains("127.0.0.1") && denied.contains("Application shop/web"), "{denied}");
    let (_, lines) = run("audit export").await?;
    ensure!(lines.contains("\"verb\":\"sync\"") && !lines.contains("hunter2"), "{lines}");
    for (text, code) in [(lines.clone(), 0), (lines.replace("\"bank\"", "\"shop\""), 1)] {
        ensure!(run(&format!("audit verify -f {}", dir.write("audit.jsonl", text)?.display())).await?.0 == code);
    }
    Ok(())
}
