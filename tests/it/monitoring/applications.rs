//! Causes faults of Applications, rollouts and clusters, and checks the alerts, the dashboards and the logs.
//!
//! Most faults are left in place, so that the dashboards' lists of problems have data at the end. The alert rules of
//! the showcase repository run in the same Prometheus, with their own expressions and `for` periods.

use std::fs;

use anyhow::{Context as _, Result, ensure};
use serde_json::{Value, json};
use windlass_formats::yaml;
use windlass_tests::{GitRepo, WAIT_DEADLINE, Workdir, scenario, skip, wait_until};

use super::{
    dashboards,
    installation::{HUBS, Installation, WINDLASS},
    items,
    prometheus::{Programs, Prometheus},
};

const ARGO: &str = "/apis/argoproj.io/v1alpha1/namespaces/argocd";
/// The value of `limits.bundle_resources` on the hubs.
const RESOURCES_MAX: usize = 10;

/// The alerts for a stopped agent.
const DISCONNECTED: [&str; 2] = ["WindlassClusterDisconnected", "WindlassAgentDown"];

/// The findings of `promtool check metrics` that are caused by a name that Argo CD has chosen.
const ARGO_FINDINGS: [&str; 1] = [r#"argocd_repo_pending_request_total non-counter metrics should not have "_total""#];

struct Fixture {
    prometheus: Prometheus,
    installation: Installation,
    repository: GitRepo,
    has_showcase: bool,
}

#[test]
fn faults_of_applications_fire_their_alerts_and_fill_the_dashboards() -> Result<()> {
    let Some(programs) = Programs::locate() else { return Ok(()) };
    scenario(async {
        let mut fixture = Fixture::start(&programs).await?;
        fixture.stop_agent().await?;
        fixture.installation.agents[1].restart()?;
        fixture.expect(&[], &DISCONNECTED).await?;
        fixture.break_rollouts().await?;
        fixture.break_applications().await?;
        fixture.forget_application().await?;
        fixture.break_sets().await?;
        fixture.stop_agent().await?;
        fixture.check_logs()?;
        fixture.break_notifications().await?;
        dashboards::check(&fixture.prometheus).await?;
        fixture.lint_metrics(&programs).await
    })
}

impl Fixture {
    /// Deploys the ApplicationSet `shop` to two clusters, and checks that no alert is active.
    async fn start(programs: &Programs) -> Result<Self> {
        let mut installation = Installation::start(&["east", "west"]).await?;
        let (directory, table) = installation.backups();
        fs::create_dir(directory)?;
        installation.restart_hubs(&format!("{table}[limits]\nbundle_resources = {RESOURCES_MAX}\n")).await?;
        let mut showcase = Vec::new();
        if let Some(folder) = skip::shared("showcase") {
            let rules = yaml::value(&fs::read_to_string(folder.join("monitoring/prometheus-rules.yaml"))?)?;
            // Only the evaluation interval is left out.
            let groups = items(&rules["spec"]["groups"]).iter();
            showcase.extend(groups.map(|group| json!({"name": group["name"], "rules": group["rules"]})));
        }
        let (hubs, agents, has_showcase) =
            (&installation.hub_targets, &installation.agent_targets, !showcase.is_empty());
        let repository = GitRepo::init("unused", String::new())?;
        let prometheus = Prometheus::start(programs, hubs, agents, showcase).await?;
        let mut fixture = Self { prometheus, installation, repository, has_showcase };
        fixture.commit("shop", &deployment("1"))?;
        let clusters = json!([{"name": "east"}, {"name": "west"}]);
        fixture.create_set("shop", &json!({"list": {"elements": clusters}})).await?;
        fixture.prometheus.until(r#"sum(argocd_app_info{sync_status="Synced", health_status="Healthy"}) == 2"#).await?;
        fixture.expect(&[], &[]).await?;
        Ok(fixture)
    }

    /// Stops the agent of `west`. Its Applications become Unknown, which must not fire an alert of its own.
    async fn stop_agent(&mut self) -> Result<()> {
        self.installation.agents[1].terminate().await?;
        self.prometheus.until(r#"windlass_applications{sync_status="Unknown", held="disconnected"} > 0"#).await?;
        self.expect(&DISCONNECTED, &[]).await
    }

    async fn break_rollouts(&mut self) -> Result<()> {
        let steps = json!([{"name": "canary", "take": 1, "soak": "1s"}, {"name": "fleet", "approval": true}]);
        for (name, spec) in [("careful", json!({"steps": steps})), ("slow", json!({"soak": "24h"}))] {
            let policy = json!({
                "apiVersion": "windlass.io/v1alpha1", "kind": "RolloutPolicy", "metadata": {"name": name}, "spec": spec,
            });
            self.installation.create(&format!("{WINDLASS}/namespaces/argocd/rolloutpolicies"), &policy).await?;
        }
        let attach = |set: &mut Value| set["metadata"]["annotations"]["windlass.io/rollout-policy"] = json!("careful");
        self.installation.update(&format!("{ARGO}/applicationsets/shop"), "", attach).await?;
        self.commit("shop", &deployment("2"))?;
        // Only the showcase's rule, which does not use the label `held`, fires for the Application that waits.
        self.expect(&["WindlassRolloutAwaitingApproval", "ArgoCDAppOutOfSync"], &[]).await?;

        let slow = |it: &mut Value| it["metadata"]["annotations"] = json!({"windlass.io/rollout-policy": "slow"});
        self.create_application("soaking", &config_maps(["soaking"]), slow).await?;
        self.prometheus.until(r#"windlass_rollout_info{owner=~".*soaking", waiting_for="Soak"}"#).await?;
        self.expect(&["WindlassRolloutSlow"], &[]).await
    }

    async fn break_applications(&mut self) -> Result<()> {
        self.create_application("manual", &config_maps(["manual"]), |it| it["spec"]["syncPolicy"] = json!({})).await?;
        self.expect(&["WindlassApplicationsOutOfSync"], &[]).await?;

        let no_retry = |it: &mut Value| it["spec"]["syncPolicy"]["retry"] = json!({"limit": 0});
        self.create_application("refused", &config_maps(["Not_A_Name"]), no_retry).await?;
        self.expect(&["WindlassSyncFailed", "ArgoCDSyncFailed", "WindlassRolloutFailed"], &[]).await?;

        self.create_application("crashing", &deployment("bad"), |_| ()).await?;
        self.expect(&["WindlassApplicationsDegraded", "ArgoCDAppHealthDegraded"], &[]).await?;

        self.create_application("unparsable", "kind: [", |_| ()).await?;
        self.expect(&["WindlassApplicationsUnknown"], &[]).await?;

        let missing = format!("file://{}/missing", self.installation.group.folder().display());
        self.create_application("moved", "", |it| it["spec"]["source"]["repoURL"] = json!(missing)).await?;
        self.expect(&["WindlassGitFetchFailing"], &[]).await?;

        let names = (1..RESOURCES_MAX).map(|number| format!("map-{number}"));
        self.create_application("large", &config_maps(names), |_| ()).await?;
        self.expect(&["WindlassLimitNearlyReached"], &[]).await
    }

    /// Checks the showcase's alert for an Application that has not been reconciled for a day.
    async fn forget_application(&mut self) -> Result<()> {
        if !self.has_showcase {
            return Ok(());
        }
        let pause =
            |it: &mut Value| it["metadata"]["annotations"] = json!({"argocd.argoproj.io/skip-reconcile": "true"});
        self.create_application("forgotten", &config_maps(["forgotten"]), pause).await?;
        let path = format!("{ARGO}/applications/forgotten");
        // The write is repeated, because the hub may still write the first status of the new Application.
        wait_until(WAIT_DEADLINE, "the alert ArgoCDAppNotSynced", async || {
            let backdate = |it: &mut Value| it["status"] = json!({"reconciledAt": "2020-01-01T00:00:00Z"});
            self.installation.update(&path, "/status", backdate).await?;
            Ok(self.prometheus.has_data(r#"ALERTS{alertname="ArgoCDAppNotSynced"}"#).await?.then_some(()))
        })
        .await?;
        self.installation.update(&path, "", |it| it["metadata"]["annotations"] = json!({})).await?;
        self.expect(&[], &["ArgoCDAppNotSynced"]).await
    }

    async fn break_sets(&mut self) -> Result<()> {
        self.commit("cart", &config_maps(["cart"]))?;
        self.create_set("cart", &json!({"list": {"elements": [{"name": "east"}, {"name": "west"}]}})).await?;
        self.prometheus.until(r#"argocd_appset_owned_applications{name="cart"} == 2"#).await?;
        let rename = |set: &mut Value| set["spec"]["template"]["metadata"]["name"] = json!("basket-{{name}}");
        self.installation.update(&format!("{ARGO}/applicationsets/cart"), "", rename).await?;
        self.expect(&["WindlassDeletionsAwaitingApproval"], &[]).await?;

        self.create_set("duplicate", &json!({"list": {"elements": [{"name": "east"}, {"name": "east"}]}})).await?;
        self.expect(&["WindlassApplicationSetError"], &[]).await
    }

    /// Sends the notifications of all Applications to a path that the test's Prometheus does not serve.
    async fn break_notifications(&mut self) -> Result<()> {
        let settings = json!({
            "apiVersion": "v1", "kind": "ConfigMap", "metadata": {"name": "argocd-notifications-cm"},
            "data": {
                "service.webhook.broken": format!("url: {}/missing", self.prometheus.url),
                "template.hello": "webhook: {broken: {method: POST, body: hello}}",
                "trigger.on-marked": "[{when: \"app.metadata.labels?.marked == 'yes'\", send: [hello]}]",
                "subscriptions": "[{recipients: [broken], triggers: [on-marked]}]",
            },
        });
        self.installation.create("/api/v1/namespaces/argocd/configmaps", &settings).await?;
        for name in ["manual", "refused", "large"] {
            let mark = |it: &mut Value| it["metadata"]["labels"] = json!({"marked": "yes"});
            self.installation.update(&format!("{ARGO}/applications/{name}"), "", mark).await?;
        }
        self.expect(&["WindlassNotificationsFailing"], &[]).await
    }

    async fn lint_metrics(&self, programs: &Programs) -> Result<()> {
        let dir = Workdir::new("promtool")?;
        for target in self.installation.hub_targets.iter().chain(&self.installation.agent_targets[..1]) {
            let scrape = dir.write("scrape.txt", self.prometheus.scrape(target).await?)?;
            let (_, output) = programs.promtool(&dir, &["check", "metrics"], Some(&scrape))?;
            let is_known = |line: &str| ARGO_FINDINGS.iter().any(|known| line.starts_with(known));
            ensure!(output.lines().all(is_known), "promtool check metrics: {output}");
        }
        Ok(())
    }

    fn check_logs(&mut self) -> Result<()> {
        let hubs: String = (0..HUBS).map(|hub| self.installation.group.log(hub)).collect::<Result<_>>()?;
        let agent = self.installation.agents[0].log()?;
        for (log, fields) in [
            (&hubs, json!({"application": "argocd/refused", "level": "WARN"})),
            (&hubs, json!({"applicationset": "argocd/duplicate"})),
            (&hubs, json!({"cluster": "west"})),
            (&agent, json!({"application": "argocd/refused", "cluster": "east"})),
        ] {
            let fields = fields.as_object().context("the fields are not an object")?;
            let has_fields = |line: &Value| fields.iter().all(|(name, value)| line[name] == *value);
            ensure!(json_lines(log).any(|line| has_fields(&line)), "no log line has {fields:?}");
        }
        let is_of_shop = |line: Value| line["rollout"].as_str().is_some_and(|name| name.starts_with("argocd/shop"));
        ensure!(json_lines(&hubs).any(is_of_shop), "no log line names the rollout");
        ensure!(json_lines(&agent).count() == agent.lines().count(), "a line of the agent's log is not JSON");
        Ok(())
    }

    async fn expect(&mut self, fired: &[&'static str], resolved: &[&'static str]) -> Result<()> {
        let is_loaded = |name: &&str| self.has_showcase || name.starts_with("Windlass");
        let fired: Vec<&str> = fired.iter().copied().filter(is_loaded).collect();
        self.prometheus.expect(&fired, resolved).await
    }

    fn commit(&self, path: &str, manifests: &str) -> Result<()> {
        self.repository.write(&format!("{path}/all.yaml"), manifests)?;
        self.repository.commit(path).map(drop)
    }

    /// Returns the spec of an Application that deploys `path` to a namespace of the same name.
    fn spec(&self, path: &str, cluster: &str) -> Value {
        let url = format!("file://{}", self.repository.path().display());
        json!({
            "project": "default", "source": {"repoURL": url, "path": path, "targetRevision": "main"},
            "destination": {"name": cluster, "namespace": path},
            "syncPolicy": {"automated": {}, "syncOptions": ["CreateNamespace=true"]},
        })
    }

    async fn create_application(&self, name: &str, manifests: &str, change: impl FnOnce(&mut Value)) -> Result<()> {
        self.commit(name, manifests)?;
        let mut application = json!({
            "apiVersion": "argoproj.io/v1alpha1", "kind": "Application", "metadata": {"name": name},
            "spec": self.spec(name, "east"),
        });
        change(&mut application);
        self.installation.create(&format!("{ARGO}/applications"), &application).await.map(drop)
    }

    async fn create_set(&self, name: &str, generator: &Value) -> Result<()> {
        let template =
            json!({"metadata": {"name": format!("{name}-{{{{name}}}}")}, "spec": self.spec(name, "{{name}}")});
        let set = json!({
            "apiVersion": "argoproj.io/v1alpha1", "kind": "ApplicationSet", "metadata": {"name": name},
            "spec": {"generators": [generator], "template": template},
        });
        self.installation.create(&format!("{ARGO}/applicationsets"), &set).await.map(drop)
    }
}

/// Returns the lines of a log that are JSON objects with a message.
fn json_lines(log: &str) -> impl Iterator<Item = Value> {
    log.lines().filter_map(|line| serde_json::from_str(line).ok()).filter(|line: &Value| line["message"].is_string())
}

/// Returns a Deployment. In an embedded cluster, Pods with the image tag `bad` never start.
fn deployment(tag: &str) -> String {
    let labels = json!({"app": "web"});
    let containers = json!([{"name": "web", "image": format!("registry.example.com/web:{tag}")}]);
    let deployment = json!({
        "apiVersion": "apps/v1", "kind": "Deployment", "metadata": {"name": "web"},
        "spec": {
            "progressDeadlineSeconds": if tag == "bad" { 2 } else { 600 }, "selector": {"matchLabels": labels},
            "template": {"metadata": {"labels": labels}, "spec": {"containers": containers}},
        },
    });
    deployment.to_string()
}

fn config_maps(names: impl IntoIterator<Item = impl AsRef<str>>) -> String {
    let map = |name: &str| format!("---\napiVersion: v1\nkind: ConfigMap\nmetadata: {{name: {name}}}\n");
    names.into_iter().map(|name| map(name.as_ref())).collect()
}
