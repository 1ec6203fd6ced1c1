//! Tests resolving and deploying Helm charts from a real OCI registry.

use std::{
    fs,
    path::Path,
    process::{Command, Stdio},
    time::{SystemTime, UNIX_EPOCH},
};

use anyhow::{Context as _, Result, ensure};
use serde_json::{Value, json};
use tokio::io::{AsyncBufReadExt as _, BufReader};
use windlass_source::{Chart, Credentials, Repository, SourceConfig, SourceError, Sources, TlsOptions};
use windlass_tests::{
    OciRegistry, TlsIdentity, WAIT_DEADLINE, Workdir, require_programs, scenario, wait_until, workspace_root,
};
use windlass_transport::identity::{HubNames, IssuingAuthority, KeyMaterial, TrustDomain, TrustDomainName, Validity};

use crate::{
    backup::run,
    fleet::{Fleet, automated, group, same},
};

/// Returns a packaged chart named `web` with the given version.
fn archive(folder: &Path, version: &str) -> Result<Vec<u8>> {
    let chart = folder.join("web");
    fs::create_dir_all(chart.join("templates"))?;
    fs::write(chart.join("Chart.yaml"), format!("apiVersion: v2\nname: web\nversion: {version}\n"))?;
    fs::write(chart.join("values.yaml"), "{}\n")?;
    fs::write(
        chart.join("templates/version.yaml"),
        "apiVersion: v1\nkind: ConfigMap\nmetadata:\n  name: web-{{ .Chart.Version }}\n",
    )?;
    output(folder, "tar", &["-cz", "web"])
}

pub(crate) fn output(folder: &Path, program: &str, arguments: &[&str]) -> Result<Vec<u8>> {
    let output = Command::new(program).args(arguments).current_dir(folder).output();
    let output = output.with_context(|| format!("run {program}"))?;
    ensure!(output.status.success(), "{program} {arguments:?}: {}", String::from_utf8_lossy(&output.stderr));
    Ok(output.stdout)
}

#[test]
fn charts_come_from_a_registry_with_a_password() -> Result<()> {
    scenario(async {
        let folder = Workdir::new("charts")?;
        let registry = OciRegistry::start(&folder.path().join("registry")).await?;
        for version in ["1.2.0", "1.10.0+build.7", "2.0.0-rc.1"] {
            let archive = archive(folder.path(), version)?;
            registry.push_chart("charts/web", &version.replace('+', "_"), &archive).await?;
        }
        let sources = Sources::start(SourceConfig::new(folder.path()));
        let chart = |name: &str| Chart { name: name.to_owned(), is_plain: true, ..Chart::default() };
        let repository = Repository::new(format!("{}/charts", registry.address())).with_chart(chart("web"));
        let refused = sources.resolve(&repository, "1.2.0").await;
        ensure!(matches!(refused, Err(SourceError::Unauthorized { .. })), "{refused:?}");
        // A registry may refuse its root and still serve public charts, so only credentials can fail the check.
        sources.check(&repository).await?;
        let wrong = Credentials::Basic { username: "ann".to_owned(), password: "wrong".to_owned() };
        let refused = sources.check(&repository.clone().with_credentials(wrong)).await;
        ensure!(refused.is_err(), "the registry check passed with a wrong password");

        let (username, password) = registry.credentials();
        let (username, password) = (username.to_owned(), password.to_owned());
        let credentials = Credentials::Basic { username, password };
        let repository = repository.with_credentials(credentials.clone());
        sources.check(&repository).await?;
        let found = [("1.2.0", "1.2.0"), ("1.x", "1.10.0+build.7"), (">=2.0.0-0", "2.0.0-rc.1"), ("1.2", "1.2.0")];
        for (revision, expect) in found {
            let version = sources.resolve(&repository, revision).await?;
            ensure!(version.as_str() == expect, "{revision}: {version}");
            let tree = sources.tree(&repository, &version).await?;
            let metadata = tree.read("Chart.yaml")?.context("the chart has no Chart.yaml")?;
            ensure!(
                String::from_utf8_lossy(&metadata).contains(expect),
                "{revision}: got the files of another version"
            );
        }
        let absent = sources.resolve(&repository, "3.x").await;
        ensure!(matches!(absent, Err(SourceError::UnknownVersion { .. })), "{absent:?}");
        let absent = sources.resolve(&repository.clone().with_chart(chart("other")), "1.x").await;
        ensure!(absent.is_err(), "a chart that does not exist was resolved");

        // A URL with Helm's `oci://` scheme refers to the same registry.
        let url = format!("oci://{}/charts/", registry.address());
        let same = Repository::new(url).with_chart(chart("web")).with_credentials(credentials);
        ensure!(sources.resolve(&same, "1.2.0").await.is_ok(), "{same:?}");
        Ok(())
    })
}

pub(crate) fn certified() -> Result<TlsIdentity> {
    let now = SystemTime::now().duration_since(UNIX_EPOCH)?.as_secs();
    let validity = Validity::new(now - 3600, now + 86_400)?;
    let root = TrustDomain::create(&TrustDomainName::new("test.windlass")?, KeyMaterial::generate()?, 1, validity)?;
    let key = KeyMaterial::generate()?;
    let issuer = IssuingAuthority::from_pem(&root.sign_issuer(&key.public(), "n1", 2, validity)?, key)?;
    let key = KeyMaterial::generate()?;
    let certificate = issuer.issue_hub(&key.public(), "n1", &HubNames::new(&["127.0.0.1"])?, 3, validity)?;
    Ok(TlsIdentity { certificate, key: key.expose_pem(), root: root.certificate_pem().to_owned() })
}

#[test]
fn charts_come_from_a_registry_that_requires_a_client_certificate() -> Result<()> {
    scenario(async {
        let folder = Workdir::new("charts")?;
        let own = certified()?;
        let registry = OciRegistry::start_for(&folder.path().join("registry"), &own).await?;
        registry.push_chart("charts/web", "1.2.0", &archive(folder.path(), "1.2.0")?).await?;
        let sources = Sources::start(SourceConfig::new(folder.path()));
        let (username, password) = registry.credentials();
        let credentials = Credentials::Basic { username: username.to_owned(), password: password.to_owned() };
        let asked = async |certificate: Option<&TlsIdentity>| {
            let certificate = certificate.map(|own| (own.certificate.clone(), own.key.clone()));
            let tls = TlsOptions { certificate, is_unverified: true };
            let chart = Chart { name: "web".to_owned(), is_oci: true, tls, ..Chart::default() };
            let repository = Repository::new(format!("{}/charts", registry.address())).with_chart(chart);
            let repository = repository.with_credentials(credentials.clone());
            let version = sources.resolve(&repository, "1.x").await?;
            sources.tree(&repository, &version).await.map(|_| version)
        };
        ensure!(asked(Some(&own)).await?.as_str() == "1.2.0");
        for other in [None, Some(&certified()?)] {
            let refused = asked(other).await;
            ensure!(refused.is_err(), "{refused:?}");
        }
        Ok(())
    })
}

#[test]
fn charts_and_their_dependencies_render_through_the_cli() -> Result<()> {
    scenario(async {
        let folder = Workdir::new("charts")?;
        let registry = OciRegistry::start(&folder.path().join("registry")).await?;
        registry.push_chart("charts/web", "1.2.0", &archive(folder.path(), "1.2.0")?).await?;
        let place = format!("{}/charts", registry.address());

        let group = group(1).await?;
        let kubeconfig = group.data(0).join("admin.kubeconfig");
        let windlass = |words: &str| run("windlass", &kubeconfig, &words.split(' ').collect::<Vec<_>>());
        windlass("cluster add east")?.expect_success()?;
        let (username, password) = registry.credentials();
        let add = format!("repo add {place} --type helm --name own --enable-oci --insecure-oci-force-http");
        windlass(&format!("{add} --username {username} --password wrong"))?
            .expect_failure(&["refuses the credentials"])?;
        windlass(&format!("{add} --username {username} --password {password}"))?.expect_success()?;
        let listed = windlass("repo list")?.expect_success()?;
        ensure!(listed.contains("helm  own") && listed.contains("Successful"), "{listed}");

        let create = |name: &str| format!("app create {name} --dest-name east --dest-namespace web");
        let source = format!("--repo {place} --helm-chart web --revision");
        windlass(&format!("{} {source} 2.x", create("web")))?.expect_failure(&["has no version \"2.x\""])?;
        windlass(&format!("{} {source} 1.x", create("web")))?.expect_success()?;
        let has = async |application: &str, part: &str| {
            wait_until(WAIT_DEADLINE, "the manifests", async || {
                let manifests = windlass(&format!("app manifests {application}"))?.expect_success()?;
                ensure!(manifests.contains(part), "{manifests}");
                Ok(Some(()))
            })
            .await
        };
        has("web", "web-1.2.0").await?;
        let shown = windlass("app get web -o json")?.expect_success()?;
        ensure!(shown.contains("\"revision\": \"1.2.0\""), "{shown}");

        // Use the same chart as a dependency of a chart in Git, referring to the repository by name.
        let repository = folder.path().join("shop");
        fs::create_dir_all(repository.join("shop"))?;
        let chart = "apiVersion: v2\nname: shop\nversion: 0.1.0\ndependencies:\n- {name: web, version: 1.x, repository: '@own'}\n";
        fs::write(repository.join("shop/Chart.yaml"), chart)?;
        output(&repository, "git", &["init", "-q", "-b", "main"])?;
        output(&repository, "git", &["add", "-A"])?;
        let author = ["-c", "user.name=tests", "-c", "user.email=tests@windlass.invalid"];
        output(&repository, "git", &[&author[..], &["commit", "-q", "-m", "shop"]].concat())?;
        let source = format!("--repo file://{} --path shop", repository.display());
        windlass(&format!("{} {source}", create("shop")))?.expect_success()?;
        has("shop", "web-1.2.0").await?;

        // Use it in a kustomization, which requires `--enable-helm`.
        let kustomization =
            format!("namePrefix: x-\nhelmCharts:\n- {{name: web, repo: 'oci://{place}', version: 1.x}}\n");
        fs::create_dir_all(repository.join("kustomized"))?;
        fs::write(repository.join("kustomized/kustomization.yaml"), kustomization)?;
        output(&repository, "git", &["add", "-A"])?;
        output(&repository, "git", &[&author[..], &["commit", "-q", "-m", "kustomized"]].concat())?;
        let source = format!("--repo file://{} --path kustomized", repository.display());
        windlass(&format!("{} {source}", create("kustomized")))?.expect_failure(&["must specify --enable-helm"])?;
        let settings = folder.path().join("argocd-cm.yaml");
        fs::write(
            &settings,
            "apiVersion: v1\nkind: ConfigMap\nmetadata: {name: argocd-cm, namespace: argocd}\n\
             data: {kustomize.buildOptions: --enable-helm}\n",
        )?;
        windlass(&format!("apply -f {}", settings.display()))?.expect_success()?;
        windlass(&format!("{} {source}", create("kustomized")))?.expect_success()?;
        has("kustomized", "x-web-1.2.0").await
    })
}

#[test]
fn an_added_ca_covers_the_token_service_and_a_registry_serves_provenance() -> Result<()> {
    scenario(async {
        let (fleet, folder) = (Fleet::start(["east"]).await?, Workdir::new("charts")?);
        require_programs(&["python3"])?;
        let (own, recording) = (certified()?, workspace_root().join("hub/source/src/tests/data/signed_charts.json"));
        let mut registry = tokio::process::Command::new("python3");
        registry.arg(workspace_root().join("tests/tools/tokenregistry.py"));
        registry.arg(folder.write("identity", own.certificate + &own.key)?).arg(&recording);
        let mut registry = registry.stdout(Stdio::piped()).kill_on_drop(true).spawn()?;
        let ports = BufReader::new(registry.stdout.take().context("a pipe")?).lines().next_line().await?;
        let (public, protected) = ports.as_deref().and_then(|it| it.split_once(' ')).context("two ports")?;
        let recorded: Value = serde_json::from_slice(&fs::read(recording)?)?;
        let key = folder.write("key", recorded["keys"]["pgp"].as_str().context("a key")?)?;
        for command in [
            format!("cert add-tls 127.0.0.1 --from {}", folder.write("root", own.root)?.display()),
            format!("gpg add --from {}", key.display()),
        ] {
            let (code, printed) = fleet.hub.windlass(&command.split(' ').collect::<Vec<_>>()).await?;
            ensure!(code == 0, "{command}: {printed}");
        }
        let rules = json!([{"repos": ["*"], "provenanceKeys": ["9596343EEBFEA9EE"]}]).to_string();
        let project = json!({
            "apiVersion": "argoproj.io/v1alpha1", "kind": "AppProject",
            "metadata": {"name": "signed", "namespace": "argocd", "annotations": {"windlass.io/chart-signatures": rules}},
            "spec": {
                "sourceRepos": ["*"], "destinations": [{"server": "*", "namespace": "*"}],
                "clusterResourceWhitelist": [{"group": "*", "kind": "*"}],
            },
        });
        fleet.hub.apply(&project).await?;
        let unused = fleet.repository("unused")?;
        for (name, port, project) in [("token", protected, "default"), ("provenance", public, "signed")] {
            let mut application = fleet.application(name, &unused, ".", automated(true, true))?;
            application["spec"]["project"] = json!(project);
            application["spec"]["source"] =
                json!({"repoURL": format!("127.0.0.1:{port}/charts"), "chart": "web", "targetRevision": "1.0.0"});
            fleet.hub.apply(&application).await?;
            fleet.hub.until(name, |it| same(it, "/status/sync/status", "Synced")).await?;
        }
        Ok(())
    })
}
