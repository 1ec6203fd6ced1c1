//! One hub, and a browser that completes its single sign-on flows.

use std::{fs, path::Path, process::Stdio};

use anyhow::{Context as _, Result, bail, ensure};
use reqwest::{Client, Method, Url, header, redirect::Policy};
use serde_json::{Value, json};
use tokio::{
    io::{AsyncBufReadExt as _, BufReader},
    process::Command,
    time::timeout,
};
use windlass_chaos::cluster::group::Group;
use windlass_tests::{Binaries, WAIT_DEADLINE, wait_until};

use crate::{backup::run, fleet::FleetBuilder};

const REDIRECTS_MAX: usize = 10;

pub(super) struct SignInFixture {
    pub(super) group: Group,
    pub(super) url: String,
    pub(super) browser: Client,
}

impl SignInFixture {
    /// Starts a hub with further lines in its configuration file, and further environment variables.
    pub(super) async fn start(lines: &str, environment: &[(&str, &Path)]) -> Result<Self> {
        let lines = format!("{lines}\n");
        let mut builder = FleetBuilder::new().hub_config(move |config| Ok(format!("{lines}{config}")));
        for (name, value) in environment {
            builder = builder.hub_env(name, value);
        }
        let group = builder.start_group(1).await?;
        let browser = Client::builder().tls_danger_accept_invalid_certs(true).redirect(Policy::none());
        let browser = browser.no_proxy().timeout(WAIT_DEADLINE).build()?;
        Ok(Self { url: format!("https://{}", group.agents()[0]), group, browser })
    }

    pub(super) fn configure(&self, name: &str, data: &Value) -> Result<()> {
        let object = json!({"apiVersion": "v1", "kind": "ConfigMap", "metadata": {"name": name}, "data": data});
        let file = self.group.folder().join("settings.json");
        fs::write(&file, object.to_string())?;
        let kubeconfig = self.group.data(0).join("admin.kubeconfig");
        run("windlass", &kubeconfig, &["apply", "-f", crate::backup::text(&file)?])?.expect_success().map(drop)
    }

    /// Follows redirects from `url` and fills in Dex's password form. Returns the callback URL without requesting it.
    async fn visit(&self, url: &str) -> Result<Url> {
        let mut url = Url::parse(url)?;
        for _ in 0..REDIRECTS_MAX {
            if url.path() == "/auth/callback" {
                return Ok(url);
            }
            let mut response = self.browser.get(url.clone()).send().await?;
            if response.status() == 200 {
                let form = self.browser.post(url.clone()).body("login=ann&password=dex-password");
                response = form.header(header::CONTENT_TYPE, "application/x-www-form-urlencoded").send().await?;
            }
            let Some(next) = response.headers().get(header::LOCATION) else {
                bail!("{url}: {} {}", response.status(), response.text().await?);
            };
            url = url.join(next.to_str()?)?;
        }
        bail!("too many redirects, the last to {url}")
    }

    /// Signs in to the web UI. Returns the session cookie.
    pub(super) async fn sign_in_with_browser(&self) -> Result<String> {
        let mut response = self.browser.get(format!("{}/auth/login", self.url)).send().await?;
        for _ in 0..REDIRECTS_MAX {
            ensure!(response.status() == 303, "{}", response.text().await?);
            let (next, cookie) = (response.headers()[header::LOCATION].to_str()?, super::cookie(&response)?);
            if next == "/" {
                return Ok(cookie);
            }
            response = self.browser.get(self.visit(next).await?).header(header::COOKIE, cookie).send().await?;
        }
        bail!("the hub keeps redirecting to the provider")
    }

    pub(super) async fn get(&self, path: &str, cookie: &str) -> Result<Value> {
        let request = self.browser.request(Method::GET, format!("{}{path}", self.url));
        Ok(request.header(header::COOKIE, cookie).send().await?.json().await?)
    }

    /// Runs `windlass login --sso`, and returns the output of `windlass account get-user-info`.
    pub(super) async fn sign_in_with_cli(&self) -> Result<String> {
        let kubeconfig = self.group.folder().join("user/config");
        let mut command = Command::new(Binaries::locate()?.path("windlass")?);
        command.args(["login", &self.group.agents()[0], "--insecure", "--sso", "--sso-port", "0"]);
        command.env("WINDLASS_KUBECONFIG", &kubeconfig);
        self.complete_login(command).await?;
        run("windlass", &kubeconfig, &["account", "get-user-info"])?.expect_success()
    }

    /// Runs a login command, and opens each URL with a `client_id` that it prints.
    pub(super) async fn complete_login(&self, mut command: Command) -> Result<()> {
        let (reader, writer) = std::io::pipe()?;
        command.arg("--sso-launch-browser=false").stdin(Stdio::null()).stdout(writer.try_clone()?).stderr(writer);
        let mut child = command.kill_on_drop(true).spawn()?;
        // The command keeps the pipe's writing end open.
        drop(command);
        let reader = tokio::net::unix::pipe::Receiver::from_owned_fd(reader.into())?;
        let (mut lines, mut output, mut opened) = (BufReader::new(reader).lines(), String::new(), String::new());
        while let Some(line) = timeout(WAIT_DEADLINE, lines.next_line()).await.with_context(|| output.clone())?? {
            output.push_str(&line);
            if let Some(url) = line.split(' ').find(|word| word.contains("client_id=") && !opened.contains(word)) {
                let callback = self.visit(url).await?;
                // `argocd` prints the URL before it listens.
                let deliver = async || Ok(Some(self.browser.get(callback.clone()).send().await?));
                wait_until(WAIT_DEADLINE, "the CLI's callback", deliver).await?;
                opened.push_str(url);
            }
        }
        ensure!(child.wait().await?.success(), "{output}");
        Ok(())
    }
}
