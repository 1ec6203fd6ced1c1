//! Follows a tenant from `windlass proj create --tenant`. Only that command and the set-up of single sign-on use the
//! administrator's credentials.

use std::{path::PathBuf, process::Stdio};

use anyhow::{Context as _, Result, ensure};
use axum::Router;
use serde_json::{Value, json};
use tokio::{
    io::{AsyncBufReadExt as _, BufReader},
    sync::mpsc,
};
use windlass_chaos::cluster::agent::Join;
use windlass_tests::{
    Access, Binaries, ControlPlane, GitRepo, GitServer, IdentityProvider, WAIT_DEADLINE, Workdir, scenario, wait_until,
};

use crate::{
    backup::{CommandOutput, run, text},
    fleet::{AgentOptions, Fleet, Hub, Site, same},
};

struct Tenant {
    fleet: Fleet,
    git: GitServer,
    folder: Workdir,
    kubeconfig: PathBuf,
    provider: IdentityProvider,
}

fn application(name: &str, source: &Value, [cluster, namespace]: [&str; 2]) -> Value {
    let policy = json!({"automated": {"prune": true}, "syncOptions": ["CreateNamespace=true"]});
    json!({
        "apiVersion": "argoproj.io/v1alpha1", "kind": "Application", "metadata": {"name": name, "namespace": "shop"},
        "spec": {"project": "shop", "source": source, "destination": {"name": cluster, "namespace": namespace},
            "syncPolicy": policy},
    })
}

fn source(repository: &GitRepo, path: &str) -> Value {
    json!({"repoURL": repository.url(), "path": path, "targetRevision": "main"})
}

fn settings(color: &str) -> String {
    json!({"apiVersion": "v1", "kind": "ConfigMap", "metadata": {"name": "settings"}, "data": {"color": color}})
        .to_string()
}

fn policy(checks: &Value) -> String {
    let steps =
        json!([{"name": "canary", "take": 1, "soak": "1s", "checks": checks}, {"name": "rest", "approval": true}]);
    json!({"apiVersion": "windlass.io/v1alpha1", "kind": "RolloutPolicy", "metadata": {"name": "careful"},
        "spec": {"minReady": "0s", "steps": steps}})
    .to_string()
}

impl Tenant {
    async fn start() -> Result<Self> {
        let (fleet, folder) = (Box::pin(Fleet::start(["shared"])).await?, Workdir::new("tenant")?);
        let url = format!("https://{}", fleet.hub.address);
        let provider = IdentityProvider::start(&folder.join("idp"), &format!("{url}/auth/callback")).await?;
        let oidc = json!({"issuer": provider.issuer, "rootCA": provider.root, "clientID": "web", "cliClientID": "cli"});
        let data = json!({"url": url, "oidc.config": oidc.to_string()});
        let metadata = json!({"name": "argocd-cm", "namespace": "argocd"});
        fleet.hub.apply(&json!({"apiVersion": "v1", "kind": "ConfigMap", "metadata": metadata, "data": data})).await?;
        let access = Access::Basic { user: "shop".to_owned(), password: "secret".to_owned() };
        let git = GitServer::temporary_with(access).await?;
        Ok(Self { fleet, git, kubeconfig: folder.join("config"), folder, provider })
    }

    fn run(&self, line: &str) -> Result<CommandOutput> {
        run("windlass", &self.kubeconfig, &line.split(' ').collect::<Vec<_>>())
    }

    fn succeed(&self, line: &str) -> Result<String> {
        self.run(line)?.expect_success().with_context(|| line.to_owned())
    }

    fn apply(&self, object: &Value) -> Result<CommandOutput> {
        self.run(&format!("apply -f {}", text(&self.folder.write("object.json", object.to_string())?)?))
    }

    async fn until_printed(&self, line: &str, words: &str) -> Result<()> {
        wait_until(WAIT_DEADLINE, words, async || {
            let printed = self.succeed(line)?;
            ensure!(printed.contains(words), "{printed}");
            Ok(Some(()))
        })
        .await
    }

    async fn log_in(&self) -> Result<()> {
        let mut command = tokio::process::Command::new(Binaries::locate()?.path("windlass")?);
        command.args(["login", &self.fleet.hub.address, "--insecure", "--sso", "--sso-port", "0"]);
        command.arg("--sso-launch-browser=false").env("WINDLASS_KUBECONFIG", &self.kubeconfig);
        let mut child = command.stdout(Stdio::null()).stderr(Stdio::piped()).kill_on_drop(true).spawn()?;
        let mut lines = BufReader::new(child.stderr.take().context("no stderr")?).lines();
        while let Some(line) = lines.next_line().await? {
            if line.starts_with(&self.provider.issuer) {
                let browser = reqwest::Client::builder().no_proxy().build()?;
                browser.get(self.provider.sign_in(&line).await?).send().await?.error_for_status()?;
            }
        }
        ensure!(child.wait().await?.success(), "the login failed");
        Ok(())
    }

    async fn add_cluster_and_repository(&self) -> Result<(Site, GitRepo)> {
        let token: Value = serde_json::from_str(&self.succeed("cluster add own -o json")?)?;
        let [plane] = ControlPlane::start_all(["own"]).await?;
        let site = Site::start(&Join::from_response(&token)?, plane, &AgentOptions::default())?;
        let repository = self.git.create("shop")?;
        repository.write("web/settings.json", &settings("red"))?;
        repository.commit_and_push("first")?;
        let template = format!("repocreds add {} --username shop --password secret", self.git.url());
        self.succeed(&template)?;
        self.succeed(&format!("repo add {}", repository.url()))?;
        let url = repository.url();
        self.succeed(&format!("app create first --repo {url} --path web --dest-name own --dest-namespace first"))?;
        ensure!(self.succeed("app list")?.contains("shop/first"));
        Ok((site, repository))
    }

    /// Subscribes to approvals with the tenant's own service. Returns the bodies that it receives.
    async fn subscribe(&self) -> Result<mpsc::UnboundedReceiver<String>> {
        let (sender, received) = mpsc::unbounded_channel();
        let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await?;
        let data = json!({
            "service.webhook.chat": format!("url: http://{}", listener.local_addr()?),
            "subscriptions": "[{recipients: [chat], triggers: [on-approval-needed]}]",
        });
        let router = Router::new().fallback(async move |body: String| drop(sender.send(body)));
        tokio::spawn(axum::serve(listener, router).into_future());
        let metadata = json!({"name": "argocd-notifications-cm", "namespace": "shop"});
        self.apply(&json!({"apiVersion": "v1", "kind": "ConfigMap", "metadata": metadata, "data": data}))?
            .expect_success()?;
        Ok(received)
    }

    async fn roll_out_through_a_parent(&self, own: &Site, repository: &GitRepo) -> Result<()> {
        let mut notifications = self.subscribe().await?;
        let mut template = application("web-{{name}}", &source(repository, "web"), ["{{name}}", "shop-web"]);
        template = json!({"metadata": {"name": "web-{{name}}"}, "spec": template["spec"].take()});
        let set = json!({
            "apiVersion": "argoproj.io/v1alpha1", "kind": "ApplicationSet",
            "metadata": {"name": "web", "annotations": {"windlass.io/rollout-policy": "careful"}},
            "spec": {"generators": [{"clusters": {}}], "template": template},
        });
        repository.write("root/set.json", &set.to_string())?;
        repository.write("root/policy.json", &policy(&json!([])))?;
        repository.commit_and_push("add the root")?;
        self.apply(&application("root", &source(repository, "root"), ["in-cluster", "shop"]))?.expect_success()?;
        for color in ["red", "green"] {
            wait_until(WAIT_DEADLINE, color, async || {
                // The first deployment may or may not need the approval.
                self.run("rollout approve web -n shop")?;
                for site in [own, self.fleet.first()?] {
                    same(&site.look.get("configmaps", "shop-web", "settings").await?, "/data/color", color)?;
                }
                Ok(Some(()))
            })
            .await?;
            if color == "red" {
                while notifications.try_recv().is_ok() {}
                repository.write("web/settings.json", &settings("green"))?;
                repository.commit_and_push("green")?;
                tokio::time::timeout(WAIT_DEADLINE, notifications.recv()).await.context("no notification")?;
            }
        }
        repository.write("root/policy.json", &policy(&json!([{"name": "errors", "query": "up", "max": 1}])))?;
        let commit = repository.commit_and_push("query the shared Prometheus")?;
        let is_applied = |root: &Value| same(root, "/status/operationState/syncResult/revision", commit.as_str());
        self.fleet.hub.look.until("applications", "shop", "root", is_applied).await?;
        self.succeed("app wait shop/root --operation")?;
        repository.write("web/settings.json", &settings("blue"))?;
        repository.commit_and_push("blue")?;
        self.until_printed("app get shop/web-shared", "windlass.io/check-endpoints").await
    }

    async fn select_the_shared_cluster(&self, repository: &GitRepo) -> Result<()> {
        self.fleet.hub.kubectl.run(&["label", "cluster", "shared", "env=prod", "--overwrite"]).await?;
        for (selection, has_own) in [("", true), (" shared", false), (" -l env=prod", false)] {
            let rules = self.succeed(&format!("cluster recipients{selection}"))?;
            ensure!(rules.contains("cluster:shared") && rules.contains("cluster:own") == has_own, "{rules}");
        }
        for (env, warns) in [("prod", false), ("prdo", true)] {
            let spec = application("", &source(repository, "web"), ["{{name}}", "shop-web"])["spec"].take();
            let set = json!({
                "apiVersion": "argoproj.io/v1alpha1", "kind": "ApplicationSet", "metadata": {"name": "new"},
                "spec": {"generators": [{"clusters": {"selector": {"matchLabels": {"env": env}}}}],
                    "template": {"metadata": {"name": "new"}, "spec": spec}},
            });
            let ended = self
                .run(&format!("appset generate -n shop {}", text(&self.folder.write("set.json", set.to_string())?)?))?;
            ensure!(ended.code == 0 && ended.err.contains("matches no cluster") == warns, "{env}: {}", ended.err);
        }
        Ok(())
    }

    async fn limit_only_its_own_cluster(&self, own: &Site, repository: &GitRepo) -> Result<()> {
        repository
            .write("quota/all.json", r#"{"apiVersion": "v1", "kind": "ResourceQuota", "metadata": {"name": "all"}}"#)?;
        repository.commit_and_push("add a quota")?;
        for cluster in ["own", "shared"] {
            self.apply(&application(cluster, &source(repository, "quota"), [cluster, "shop-quota"]))?
                .expect_success()?;
        }
        own.look.until("resourcequotas", "shop-quota", "all", |_| Ok(())).await?;
        self.until_printed("app get shop/shared", "ResourceQuota is not permitted").await
    }

    fn edit_windows_and_tokens(&self) -> Result<()> {
        let window = ["--kind", "deny", "--schedule", "0 0 1 7 *", "--duration", "1m", "--applications", "none"];
        run("windlass", &self.kubeconfig, &[&["proj", "windows", "add", "shop"], &window[..]].concat())?
            .expect_success()?;
        let token = self.succeed("proj role create-token shop ci --token-only -n shop")?;
        self.succeed(&format!("rollout get web -n shop --token {}", token.trim()))?;
        ensure!(self.succeed("proj list -n shop")?.contains("shop"));
        self.succeed(&format!("app sync shop/root --token {}", token.trim()))?;
        for line in [
            "proj role create-token shop owner",
            "proj add-destination shop shared bank --name",
            "proj role add-group shop ci others",
        ] {
            self.run(line)?.expect_failure(&["permission denied"]).with_context(|| line.to_owned())?;
        }
        Ok(())
    }

    async fn stay_inside(&self, repository: &GitRepo) -> Result<()> {
        repository
            .write("foreign/bank.json", r#"{"apiVersion": "v1", "kind": "Namespace", "metadata": {"name": "bank"}}"#)?;
        repository.write("hub/child.json", &{
            let mut child = application("child", &source(repository, "web"), ["own", "child"]);
            child["metadata"]["namespace"] = json!("argocd");
            child.to_string()
        })?;
        let mut child = application("cycle", &source(repository, "cycle"), ["in-cluster", "shop"]);
        repository.write("cycle/child.json", &child.to_string())?;
        child["spec"]["project"] = json!("default");
        child["metadata"]["name"] = json!("child");
        repository.write("project/child.json", &child.to_string())?;
        repository.commit_and_push("try to leave")?;
        for (name, path, destination, words) in [
            ("foreign", "foreign", ["shared", "shop-web"], "allow-cluster-resource shop '' Namespace bank"),
            ("neighbour", "web", ["shared", "bank"], "add-destination shop shared bank --name"),
            ("control", "hub", ["in-cluster", "argocd"], "must have the destination namespace shop"),
            ("escape", "hub", ["in-cluster", "shop"], "namespace argocd is not permitted"),
            ("settings", "web", ["in-cluster", "shop"], "windlass apply -n shop"),
            ("cycle", "cycle", ["in-cluster", "shop"], "remove its manifest from the source"),
            ("project", "project", ["in-cluster", "shop"], "outside the tenant"),
        ] {
            self.apply(&application(name, &source(repository, path), destination))?.expect_success()?;
            self.until_printed(&format!("app get shop/{name}"), words).await?;
        }
        ensure!(self.fleet.first()?.look.find("namespaces", "", "bank").await?.is_none());
        ensure!(self.fleet.hub.look.find("applications", "argocd", "child").await?.is_none());
        let mut misplaced = application("misplaced", &source(repository, "web"), ["own", "web"]);
        misplaced["metadata"]["namespace"] = json!("argocd");
        self.apply(&misplaced)?.expect_failure(&["the manifest names the namespace argocd", "metadata.namespace"])?;
        self.run("app sync web-own -n argocd")?.expect_failure(&["belong in the namespace shop"])?;

        let edit =
            r#"app patch-resource shop/web-own --kind ConfigMap --resource-name settings --patch {"data":{"a":"b"}}"#;
        self.succeed(edit)?;
        self.succeed(&format!("repo rm {} --project shop --yes", repository.url()))?;
        self.run(edit)?.expect_failure(&["is not permitted in project"])
    }
}

#[test]
fn a_tenant_needs_one_command_of_the_administrator() -> Result<()> {
    scenario(async {
        let tenant = Box::pin(Tenant::start()).await?;
        let administrator =
            |line: &str| run("windlass", &tenant.fleet.hub.kubeconfig, &line.split(' ').collect::<Vec<_>>());
        let create = "proj create shop --tenant --group developers --dest shared,shop-* --private-host 127.0.0.0/8";
        let printed = administrator(&format!("{create} --dry-run -o yaml"))?.expect_success()?;
        ensure!(
            ["kind: Namespace", "sops-shared-keys: cluster", "own-*"].iter().all(|it| printed.contains(it))
                && tenant.fleet.hub.look.find("namespaces", "", "shop").await?.is_none()
        );
        let created = administrator(create)?;
        ensure!(created.code == 0 && !created.err.contains("warning"), "{}", created.err);
        ensure!(administrator(create)?.expect_success()?.contains("unchanged"));
        let lint = administrator("proj lint shop")?;
        ensure!(lint.code == 0 && !lint.err.contains("warning"), "{}{}", lint.out, lint.err);

        tenant.log_in().await?;
        let (own, repository) = Box::pin(tenant.add_cluster_and_repository()).await?;
        Box::pin(tenant.roll_out_through_a_parent(&own, &repository)).await.context("the rollout")?;
        tenant.edit_windows_and_tokens()?;
        Box::pin(tenant.select_the_shared_cluster(&repository)).await?;
        Box::pin(tenant.limit_only_its_own_cluster(&own, &repository)).await?;
        Box::pin(tenant.stay_inside(&repository)).await?;

        let quota = json!({"data": {"windlass.project-quotas": "shop: {clusters: 3}"}}).to_string();
        tenant.fleet.hub.kubectl.run(&["patch", "configmap", "argocd-cm", "--type=merge", "-p", &quota]).await?;
        administrator(&format!("{create} --group testers --upsert"))?.expect_success()?;
        tenant.until_printed("proj get shop", "deny 0 0 1 7 *").await?;
        tenant.until_printed("proj get shop -n shop", "clusters: 1 of 3").await
    })
}

#[test]
fn the_administrator_learns_of_overlaps_and_of_the_remains_of_a_tenant() -> Result<()> {
    scenario(async {
        let hub = Box::pin(Hub::start()).await?;
        let warnings = |line: &str| {
            let ended = run("windlass", &hub.kubeconfig, &line.split(' ').collect::<Vec<_>>())?;
            ensure!(ended.code == 0, "{line}: {}{}", ended.out, ended.err);
            Ok(ended.err)
        };
        let (metadata, data) =
            (json!({"name": "argocd-rbac-cm", "namespace": "argocd"}), json!({"policy.matchMode": "regex"}));
        hub.apply(&json!({"apiVersion": "v1", "kind": "ConfigMap", "metadata": metadata, "data": data})).await?;
        warnings("proj create shop --tenant --group developers --dest eu,shop-*")?;
        warnings("proj create outlet --dest eu,shop-outlet")?;
        ensure!(warnings("proj lint shop")?.contains("overlaps project outlet"));
        ensure!(warnings("proj delete outlet --yes")?.is_empty());

        warnings("repocreds add https://git.invalid --username shop --password secret --project shop")?;
        let printed = warnings("proj delete shop --yes")?;
        for command in printed.lines().filter_map(|line| line.strip_prefix("  kubectl ")) {
            hub.kubectl.run(&command.split(' ').collect::<Vec<_>>()).await?;
        }
        ensure!(hub.look.find("namespaces", "", "shop").await?.is_none(), "{printed}");
        ensure!(!hub.windlass(&["repocreds", "list"]).await?.1.contains("git.invalid"), "{printed}");
        Ok(())
    })
}

#[test]
fn the_administrator_makes_the_clusters_of_an_existing_tenant_private() -> Result<()> {
    scenario(async {
        let hub = Box::pin(Hub::start()).await?;
        let start = |line: &str| run("windlass", &hub.kubeconfig, &line.split(' ').collect::<Vec<_>>());
        let printed = |line: &str| {
            let ended = start(line)?;
            ensure!(ended.code == 0, "{line}: {}{}", ended.out, ended.err);
            Ok(ended.out + &ended.err)
        };
        let create = "proj create shop --tenant --group developers";
        printed(&format!("{create} --private-clusters=false"))?;
        ensure!(printed(&format!("{create} --upsert"))?.contains("unchanged"));
        printed("cluster add kiosk --project shop")?;
        let spec = application("", &json!({"repoURL": "file:///missing", "path": "base"}), ["{{name}}", "base"]);
        let mut template = json!({"metadata": {"name": "base-{{name}}"}, "spec": spec["spec"]});
        template["spec"]["project"] = json!("default");
        hub.apply(&json!({
            "apiVersion": "argoproj.io/v1alpha1", "kind": "ApplicationSet", "metadata": {"name": "base", "namespace": "argocd"},
            "spec": {"generators": [{"clusters": {}}], "template": template},
        }))
        .await?;
        hub.look.until("applications", "argocd", "base-kiosk", |_| Ok(())).await?;
        let remedy = "proj set shop --private-clusters";
        for project in ["shop", "default"] {
            ensure!(printed(&format!("proj lint {project}"))?.contains(remedy), "{project}");
        }

        start(remedy)?.expect_failure(&["argocd/base-kiosk", "--yes"])?;
        printed(&format!("{remedy} --yes"))?;
        let is_denied = |app: &Value| {
            ensure!(app["status"]["conditions"].to_string().contains("private cluster"), "{app}");
            Ok(())
        };
        hub.look.until("applications", "argocd", "base-kiosk", is_denied).await?;
        let shown = printed("cluster get kiosk")?;
        ensure!(shown.contains("--tenant-clusters shop") && shown.contains("argocd/base-kiosk"), "{shown}");
        printed("cluster add till --project shop")?;
        printed("cluster add west")?;
        hub.look.until("applications", "argocd", "base-west", |_| Ok(())).await?;
        ensure!(hub.look.find("applications", "argocd", "base-till").await?.is_none());

        printed("proj set default --tenant-clusters shop")?;
        hub.look.until("applications", "argocd", "base-till", |_| Ok(())).await?;
        let warned = printed("proj set default --dest till,* --yes")?;
        ensure!(warned.contains("argocd/base-west") && !warned.contains("base-till"), "{warned}");
        let warned = printed("proj create default --upsert --src * --dest west,* --yes")?;
        ensure!(warned.contains("argocd/base-till") && !warned.contains("base-west"), "{warned}");

        ensure!(printed("proj delete shop --yes")?.contains("cluster rm kiosk"));
        ensure!(printed("cluster get kiosk")?.contains("--annotation windlass.io/former-tenant="));
        start(create)?.expect_failure(&["kiosk", "--inherit"])?;
        printed(&format!("{create} --inherit"))?;
        Ok(())
    })
}
