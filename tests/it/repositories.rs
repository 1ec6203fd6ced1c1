//! Tests repository access over SSH and with TLS client certificates, and commit signature checks on every deployment
//! path.

use std::process::Stdio;

use anyhow::{Context as _, Result, ensure};
use serde_json::{Value, json};
use tokio::io::{AsyncBufReadExt as _, BufReader};
use windlass_formats::percent;
use windlass_tests::{
    GitRepo, WAIT_DEADLINE, Workdir,
    keys::{Gpg, Sshd},
    require_programs, scenario, skip, wait_until, workspace_root,
};

use crate::{
    backup::{CommandOutput, run},
    charts::certified,
    fleet::{Fleet, automated, same},
};

struct Fixture {
    fleet: Fleet,
    folder: Workdir,
}

impl Fixture {
    fn windlass(&self, line: &str) -> Result<CommandOutput> {
        let words = shlex::split(line).context("unbalanced quotes in the command")?;
        tokio::task::block_in_place(|| {
            run("windlass", &self.fleet.hub.kubeconfig, &words.iter().map(String::as_str).collect::<Vec<_>>())
        })
    }

    fn file(&self, name: &str, content: &str) -> Result<String> {
        Ok(self.folder.write(name, content)?.display().to_string())
    }

    async fn shows(&self, line: &str, words: &str) -> Result<()> {
        wait_until(WAIT_DEADLINE, words, async || {
            let shown = self.windlass(line)?.expect_success()?;
            ensure!(shown.contains(words), "{shown}");
            Ok(Some(()))
        })
        .await
    }

    async fn runs(&self, namespace: &str, color: &str) -> Result<()> {
        same(&self.fleet.first()?.look.get("configmaps", namespace, "settings").await?, "/data/color", color)
    }
}

fn paint(repository: &GitRepo, color: &str, key: Option<&str>) -> Result<String> {
    let manifest = format!("apiVersion: v1\nkind: ConfigMap\nmetadata: {{name: settings}}\ndata: {{color: {color}}}\n");
    repository.write("app/settings.yaml", &manifest)?;
    repository.commit(color)?;
    if let Some(key) = key {
        repository.git(&["commit", "--amend", "--no-edit", &format!("-S{key}")])?;
    }
    repository.push()?;
    repository.head()
}

#[test]
fn keys_and_certificates_decide_what_is_deployed() -> Result<()> {
    scenario(async {
        let desk = Fixture { fleet: Fleet::start(["east"]).await?, folder: Workdir::new("repositories")? };
        over_ssh_with_a_submodule(&desk).await?;
        with_certificates(&desk).await?;
        signed(&desk).await
    })
}

async fn over_ssh_with_a_submodule(desk: &Fixture) -> Result<()> {
    let Some(program) = skip::peer("WINDLASS_SSHD") else { return Ok(()) };
    if !skip::has_program("ssh-keygen") {
        return Ok(());
    }
    let sshd = Sshd::start(program, "AcceptEnv GIT_PROTOCOL").await?;
    let (outer, inner) = (desk.fleet.repository("outer")?, desk.fleet.repository("inner")?);
    paint(&inner, "blue", None)?;
    outer.git(&["clone", "-q", inner.remote(), "lib"])?;
    outer.write(".gitmodules", &format!("[submodule \"lib\"]\npath = lib\nurl = {}\n", sshd.url(inner.path())))?;
    outer.write("kustomization.yaml", "resources: [lib/app/settings.yaml]\n")?;
    let commit = outer.commit("first")?;
    let (url, key) = (sshd.url(outer.path()), desk.file("key", &sshd.admit("-t ed25519")?)?);
    desk.windlass(&format!("repo add {url} --ssh-private-key-path {key}"))?.expect_failure(&["cert add-ssh"])?;
    desk.windlass(&format!("repocreds add {} --ssh-private-key-path {key}", sshd.url("/".as_ref())))?
        .expect_success()?;
    let mut application = desk.fleet.application("outer", &outer, ".", automated(true, true))?;
    application["spec"]["source"]["repoURL"] = json!(url);
    desk.fleet.hub.apply(&application).await?;

    let add =
        |text: &str, flag: &str| desk.windlass(&format!("cert add-ssh {flag} --from {}", desk.file("hosts", text)?));
    add("# comment\nnonsense\n", "--batch")?.expect_failure(&["hosts:2"])?;
    add(&sshd.known("user")?, "--batch")?.expect_success()?;
    desk.shows("app get outer", "differs from").await?;
    add(&sshd.known("ed25519")?, "--batch")?.expect_failure(&["--upsert"])?;
    add(&sshd.known("ed25519")?, "--upsert")?.expect_success()?;
    desk.fleet.hub.settled("outer", &commit).await?;
    desk.runs("outer", "blue").await?;
    desk.shows("cert list --cert-type ssh", "ssh-ed25519  SHA256:").await?;
    desk.windlass("cert rm [127.0.0.1]:*")?.expect_success()?;
    desk.shows("app get outer", "is not in argocd-ssh-known-hosts-cm").await?;

    let own =
        format!("--ssh-private-key-path {key} --ssh-known-hosts-path {}", desk.file("hosts", &sshd.known("ed25519")?)?);
    desk.windlass("proj create team")?.expect_success()?;
    desk.windlass(&format!("repo add {url} --project team {own}"))?.expect_success()?;
    desk.shows(&format!("repo get {url} --project team"), "Successful").await?;
    desk.windlass(&format!("repo add {url}"))?.expect_failure(&["cert add-ssh"])
}

async fn with_certificates(desk: &Fixture) -> Result<()> {
    let (own, repository) = (certified()?, desk.fleet.repository("mutual")?);
    paint(&repository, "green", None)?;
    let (root, identity) =
        (desk.file("root", &own.root)?, desk.file("identity", &format!("{}{}", own.certificate, own.key))?);
    let plain = reqwest::Url::parse(repository.remote())?;
    require_programs(&["python3"])?;
    let mut front = tokio::process::Command::new("python3");
    front.arg(workspace_root().join("tests/tools/tlsfront.py")).args([
        &identity,
        &root,
        &plain.port().context("a port")?.to_string(),
    ]);
    let mut front = front.stdout(Stdio::piped()).kill_on_drop(true).spawn()?;
    let port = BufReader::new(front.stdout.take().context("a pipe")?).lines().next_line().await?.context("a port")?;
    let url = format!("https://127.0.0.1:{port}{}", plain.path());
    let (certificate, key) = (desk.file("certificate", &own.certificate)?, desk.file("key", &own.key)?);
    let login = format!(
        "--username {} --password '{}'",
        plain.username(),
        percent::decode(plain.password().context("a password")?)
    );
    let add = format!("repo add {url} {login} --tls-client-cert-path {certificate} --tls-client-cert-key-path {key}");
    desk.windlass(&add)?.expect_failure(&["UnknownIssuer"])?;
    desk.windlass(&format!("cert add-tls 127.0.0.1 --from {identity}"))?.expect_failure(&["no private keys"])?;
    desk.windlass(&format!("cert add-tls 127.0.0.1 --from {root}"))?.expect_success()?;
    desk.windlass(&format!("repo add {url}"))?.expect_failure(&["cannot be reached"])?;
    desk.windlass(&format!("{add} --project default"))?.expect_success()?;
    desk.windlass(&format!("app create mutual --repo {url} --path app --dest-name east --dest-namespace a"))?
        .expect_success()?;
    desk.shows("app manifests mutual", "green").await?;

    // Another project can use neither this project's credentials nor the mirror that was fetched with them.
    desk.windlass("proj create other --src * --dest *,*")?.expect_success()?;
    let create =
        format!("app create theirs --project other --repo {url} --path app --dest-name east --dest-namespace b");
    desk.windlass(&create)?.expect_failure(&["cannot be reached"])?;
    desk.windlass(&format!("{create} --validate=false"))?.expect_success()?;
    desk.shows("app get theirs", "cannot be reached").await?;
    paint(&repository, "olive", None)?;
    desk.shows("app manifests mutual", "olive").await?;
    desk.shows("repo list", "Successful").await
}

async fn signed(desk: &Fixture) -> Result<()> {
    require_programs(&["gpg"])?;
    let (gpg, repository, hub) = (Gpg::new()?, desk.fleet.repository("signed")?, &desk.fleet.hub);
    repository.git(&["config", "gpg.program", &gpg.program()?])?;
    let ann = gpg.key("ann", "ed25519")?;
    let unsigned = paint(&repository, "red", None)?;
    let application =
        desk.fleet.application("signed", &repository, "app", json!({"syncOptions": ["CreateNamespace=true"]}))?;
    hub.apply(&application).await?;
    desk.windlass("app sync signed")?.expect_success()?;
    paint(&repository, "pink", None)?;
    desk.shows("app manifests signed", "pink").await?;

    // Manifests that were rendered before the project required signatures must not be deployed.
    desk.windlass(&format!("proj add-signature-key default {}", &ann[24..]))?.expect_success()?;
    desk.windlass("app sync signed")?.expect_failure(&["is not signed"])?;
    desk.windlass("app set signed --sync-policy automated --validate=false")?.expect_success()?;
    hub.apply(&generator(&application)).await?;
    desk.shows("appset get made -o json", "is not signed").await?;
    let good = paint(&repository, "blue", Some(&ann))?;
    desk.shows("app get signed", "is not in argocd-gpg-keys-cm").await?;
    desk.runs("signed", "red").await?;

    desk.windlass(&format!("gpg add --from {}", desk.file("ann", &gpg.run("--armor --export")?)?))?.expect_success()?;
    keys_through_rest(desk, &ann[24..]).await?;
    desk.shows("gpg list", &format!("{}  eddsa  ann", &ann[24..])).await?;
    desk.shows(&format!("gpg get {ann}"), "BEGIN PGP PUBLIC KEY").await?;
    let history = hub.settled("signed", &good).await?["status"]["history"].take();
    desk.shows("app list", "made-app").await?;
    with_a_remote_base(desk, (&gpg, &ann)).await?;
    desk.windlass(&format!("app sync signed --revision {unsigned}"))?.expect_failure(&["is not signed"])?;
    desk.windlass(&format!("app rollback signed {}", history[0]["id"]))?.expect_failure(&["is not signed"])?;
    paint(&repository, "grey", None)?;
    desk.shows("app get signed", "is not signed").await?;
    desk.windlass(&format!("app sync signed --revision {good}"))?.expect_success()?;

    // A commit that is waiting for a sync window must not be deployed after its signing key is removed.
    desk.windlass("proj windows add default --kind deny --schedule '* * * * *' --duration 1h --applications signed")?
        .expect_success()?;
    paint(&repository, "black", Some(&ann))?;
    desk.shows("app get signed", "SyncPending").await?;
    desk.windlass(&format!("gpg rm {ann}"))?.expect_success()?;
    desk.shows("app get signed", "is not in argocd-gpg-keys-cm").await?;
    desk.windlass("proj windows delete default 0 --yes")?.expect_success()?;
    desk.shows("app get signed -o json", "nothing new is applied").await?;
    desk.windlass(&format!("app sync signed --revision {good}"))?.expect_failure(&["is not in argocd-gpg-keys-cm"])?;
    desk.runs("signed", "blue").await?;
    desk.windlass(&format!("proj remove-signature-key default {}", &ann[24..]))?.expect_success()?;
    desk.windlass("app sync signed")?.expect_success()?;
    desk.runs("signed", "black").await
}

/// Checks that a signed commit vouches for a pinned remote base, but not for the unsigned head of a branch.
async fn with_a_remote_base(desk: &Fixture, (gpg, key): (&Gpg, &str)) -> Result<()> {
    let (base, overlay) = (desk.fleet.repository("base")?, desk.fleet.repository("overlay")?);
    overlay.git(&["config", "gpg.program", &gpg.program()?])?;
    base.write("app/kustomization.yaml", "resources: [settings.yaml]")?;
    let unsigned = paint(&base, "amber", None)?;
    let include = |reference: &str| {
        overlay.write("overlay/kustomization.yaml", &format!("resources: ['{}//app?ref={reference}']", base.url()))?;
        paint(&overlay, "unused", Some(key))
    };
    include("main")?;
    desk.fleet.hub.apply(&desk.fleet.application("based", &overlay, "overlay", json!({}))?).await?;
    desk.shows("app get based", "Pin it with").await?;
    include(&unsigned)?;
    desk.shows("app manifests based", "amber").await
}

/// Removes a GPG key through Argo CD's REST API, and adds it again.
async fn keys_through_rest(desk: &Fixture, id: &str) -> Result<()> {
    let kubectl = &desk.fleet.hub.kubectl;
    let key: Value = serde_json::from_str(&kubectl.run(&["get", "--raw", &format!("/api/v1/gpgkeys/{id}")]).await?)?;
    kubectl.run(&["delete", "--raw", &format!("/api/v1/gpgkeys?keyID={id}")]).await?;
    ensure!(!kubectl.run(&["get", "--raw", "/api/v1/gpgkeys"]).await?.contains(id));
    let file = desk.file("key.json", &json!({"keyData": key["keyData"]}).to_string())?;
    for pointer in ["/created/items/0/keyID", "/skipped/0"] {
        let answer = kubectl.run(&["create", "--raw", "/api/v1/gpgkeys", "-f", &file]).await?;
        same(&serde_json::from_str(&answer)?, pointer, id)?;
    }
    Ok(())
}

fn generator(application: &Value) -> Value {
    let mut spec = application["spec"].clone();
    spec["destination"]["namespace"] = json!("made");
    let git = json!({"repoURL": spec["source"]["repoURL"], "revision": "HEAD", "directories": [{"path": "*"}]});
    json!({
        "apiVersion": "argoproj.io/v1alpha1", "kind": "ApplicationSet", "metadata": {"name": "made", "namespace": "argocd"},
        "spec": {"generators": [{"git": git}], "template": {"metadata": {"name": "made-{{path}}"}, "spec": spec}},
    })
}
