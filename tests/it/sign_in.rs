//! Tests login to real hubs by SSO, password, token and client certificate, from a browser, `windlass` and kubectl.

mod argocd_name;
mod dex;
mod providers;
mod site;
mod tenant;

use std::{fs, path::PathBuf, process::Stdio};

use anyhow::{Context as _, Result, ensure};
use base64::{Engine as _, engine::general_purpose::URL_SAFE_NO_PAD};
use reqwest::{Client, Method, RequestBuilder, Response, header, redirect::Policy};
use ring::hmac;
use serde_json::{Value, json};
use tokio::io::{AsyncBufReadExt as _, BufReader};
use windlass_chaos::cluster::group::Group;
use windlass_formats::{json, yaml};
use windlass_tests::{Binaries, IdentityProvider, Kubectl, scenario};

use crate::{
    backup::{CommandOutput, run},
    fleet::group,
};

#[test]
fn users_sign_in_and_out_at_any_hub() -> Result<()> {
    scenario(async {
        let mut world = Fixture::start().await?;
        world.by_browser().await.context("by browser")?;
        world.by_id_token().await.context("by ID token")?;
        world.by_command_line().await.context("by login --sso")?;
        world.by_password().await.context("by password")?;
        world.by_token().await.context("by token")?;
        world.by_certificate().await.context("by certificate")?;
        for hub in 0..2 {
            let log = world.group.log(hub)?;
            ensure!(
                !["web secret", "first-password", "wls_", "wlt_", "eyJ"].iter().any(|it| log.contains(it)),
                "{log}"
            );
        }
        Ok(())
    })
}

struct Fixture {
    provider: IdentityProvider,
    group: Group,
    browser: Client,
    /// The kubeconfig of the user who signs in.
    kubeconfig: PathBuf,
}

impl Fixture {
    async fn start() -> Result<Self> {
        let group = group(2).await?;
        let url = format!("https://{}", group.agents()[0]);
        let provider = IdentityProvider::start(&group.folder().join("idp"), &format!("{url}/auth/callback")).await?;
        let browser = Client::builder().tls_danger_accept_invalid_certs(true).redirect(Policy::none()).build()?;
        let oidc = json!({
            "name": "Corp", "issuer": provider.issuer, "rootCA": provider.root, "clientID": "web",
            "clientSecret": "$oidc.clientSecret", "cliClientID": "cli", "allowedAudiences": ["web", "pipelines"],
        });
        let world = Self { kubeconfig: group.folder().join("person/config"), provider, group, browser };
        let hash = world.admin("account bcrypt --password first-password")?;
        let settings = json!({"url": url, "oidc.config": oidc.to_string(), "accounts.alice": "login, apiKey"});
        let secrets = json!({"oidc.clientSecret": "web secret", "accounts.alice.password": hash});
        for (kind, name, field, data) in [
            ("ConfigMap", "argocd-cm", "data", settings),
            ("ConfigMap", "argocd-rbac-cm", "data", json!({"scopes": "[groups, email]"})),
            ("Secret", "argocd-secret", "stringData", secrets),
        ] {
            let object = json!({"apiVersion": "v1", "kind": kind, "metadata": {"name": name}, field: data});
            let path = format!("/api/v1/namespaces/argocd/{}s", kind.to_lowercase());
            world.group.request_until_accepted(Method::POST, &path, Some(&object)).await?;
        }
        world.settle().await?;
        Ok(world)
    }

    async fn by_browser(&self) -> Result<()> {
        let get = |hub, path: &str, cookie: &str| self.at(hub, Method::GET, path).header(header::COOKIE, cookie).send();
        let session = async |hub, cookie: &str| get(hub, "/auth/session", cookie).await?.json::<Value>().await;
        ensure!(session(0, "").await?["sso"] == json!({"name": "Corp"}));
        let sent = get(0, "/auth/login?return_url=/applications", "").await?;
        ensure!(sent.status() == 303, "{}", sent.text().await?);
        let back = self.provider.sign_in(sent.headers()[header::LOCATION].to_str()?).await?;
        let callback = format!("/auth/callback?{}", back.query().context("no query")?);
        for stranger in [String::new(), cookie(&get(0, "/auth/login", "").await?)?] {
            ensure!(get(1, &callback, &stranger).await?.status() == 401, "another browser completed the login");
        }
        let arrived = get(1, &callback, &cookie(&sent)?).await?;
        ensure!(arrived.status() == 303, "{}", arrived.text().await?);
        ensure!(arrived.headers()[header::LOCATION] == "/applications");
        ensure!(get(1, &callback, &cookie(&sent)?).await?.status() == 401, "the authorization code was accepted twice");

        // Refresh concurrently on both hubs, because the provider accepts each refresh token only once.
        let own = cookie(&arrived)?;
        for shown in futures::future::try_join_all([0, 1, 0, 1].map(|hub| session(hub, &own))).await? {
            ensure!(shown["groups"] == json!(["developers", IdentityProvider::EMAIL]), "{shown}");
        }
        self.settle().await?;
        self.provider.set_groups(&json!(["platform"])).await?;
        let shown = session(0, &own).await?;
        ensure!(shown["groups"][0] == "platform" && shown["username"] == IdentityProvider::EMAIL, "{shown}");

        let leave = self.at(1, Method::DELETE, "/auth/session").header(header::COOKIE, &own);
        let left: Value = leave.header("X-CSRF-Token", json::text(&shown, &["csrfToken"])).send().await?.json().await?;
        let url = json::text(&left, &["logoutURL"]);
        ensure!(self.provider.visit(url).await?.path() == "/logged-out");
        self.settle().await?;
        ensure!(get(0, "/apis", &own).await?.status() == 401);
        self.refuses(url.split_once("id_token_hint=").context("no hint")?.1).await
    }

    async fn by_id_token(&self) -> Result<()> {
        let now = std::time::UNIX_EPOCH.elapsed()?.as_secs();
        let claims = json!({
            "iss": self.provider.issuer, "aud": "pipelines", "sub": "admin", "iat": now - 900, "exp": now + 900,
            "groups": "ci", "email": "boss@example.com", "email_verified": false,
        });
        let good = self.provider.sign(&claims).await?;
        let shown = self.user_info(&good).await?;
        ensure!(
            shown == json!({"loggedIn": true, "username": "admin", "iss": claims["iss"], "groups": ["ci"]}),
            "{shown}"
        );
        let mint = self.at(0, Method::POST, "/api/v1/account/admin/token").bearer_auth(&good);
        ensure!(
            mint.send().await?.status() == 403,
            "an SSO user named admin got the built-in administrator's permissions"
        );
        for path in ["/auth/session", "/api/v1/session"] {
            let mut own = claims.clone();
            own["jti"] = json!(path);
            let token = self.provider.sign(&own).await?;
            let exchange = self.at(0, Method::POST, "/auth/token").json(&json!({"token": token}));
            let session: Value = exchange.send().await?.error_for_status()?.json().await?;
            self.at(0, Method::DELETE, path).bearer_auth(&token).send().await?.error_for_status()?;
            self.refuses(&token).await.context(path)?;
            self.refuses(json::text(&session, &["token"])).await.context("a session of the revoked token")?;
        }
        ensure!(self.user_info(&good).await?["loggedIn"] == true, "the logout revoked another token of the user");

        let other = IdentityProvider::start(&self.group.folder().join("other-idp"), "").await?;
        self.refuses(&other.sign(&claims).await?).await.context("another key")?;
        for (claim, value) in [
            ("iss", json!(other.issuer)),
            ("aud", json!(["cli", "another"])),
            ("aud", Value::Null),
            ("exp", json!(now - 1)),
            ("nbf", json!(now + 800)),
            ("sub", json!("")),
        ] {
            let mut changed = claims.clone();
            changed[claim] = value;
            self.refuses(&self.provider.sign(&changed).await?).await.context(claim)?;
        }
        let part = |value: &Value| URL_SAFE_NO_PAD.encode(value.to_string());
        let unsigned = |algorithm: &str| format!("{}.{}", part(&json!({"alg": algorithm})), part(&claims));
        self.refuses(&format!("{}.", unsigned("none"))).await.context("none")?;
        let tag = hmac::sign(&hmac::Key::new(hmac::HMAC_SHA256, b"web secret"), unsigned("HS256").as_bytes());
        self.refuses(&format!("{}.{}", unsigned("HS256"), URL_SAFE_NO_PAD.encode(tag))).await.context("HS256")?;
        let mut changed = claims.clone();
        changed["groups"] = json!("platform");
        self.refuses(&good.replace(&part(&claims), &part(&changed))).await.context("changed claims")
    }

    async fn by_command_line(&self) -> Result<()> {
        self.with_browser(&format!("{} --sso --sso-port 0", self.login())).await?;
        self.provider.set_groups(&json!(["on-call"])).await?;
        self.expire()?;
        let kubectl = Kubectl::new("the hub", &self.kubeconfig, &self.group.folder().join("cache"))?;
        ensure!(kubectl.run(&["auth", "whoami"]).await?.contains(IdentityProvider::EMAIL));
        let token = self.token()?;
        self.settle().await?;
        ensure!(self.user_info(&token).await?["groups"][0] == "on-call", "kubectl did not refresh the token");
        self.provider.set_groups(&Value::Null).await?;
        self.expire()?;
        self.person("account get-user-info")?.expect_failure(&["session has ended", "windlass relogin"])?;
        self.refuses(&token).await?;
        self.provider.set_groups(&json!([])).await?;
        self.with_browser("relogin").await?;
        ensure!(self.person("account get-user-info")?.expect_success()?.contains(&self.provider.issuer));
        Ok(())
    }

    async fn by_password(&self) -> Result<()> {
        let (login, before) = (format!("{} --username alice --password", self.login()), self.token()?);
        self.person(&format!("{login} wrong"))?.expect_failure(&["Invalid username or password"])?;
        self.person(&format!("{login} first-password"))?.expect_success()?;
        self.refuses(&before).await.context("the session that was replaced")?;
        self.person("account update-password --current-password first-password --new-password next-password")?
            .expect_success()?;
        self.person("account get")?.expect_failure(&["log in"])?;
        self.person("relogin --password next-password")?.expect_success()?;
        let token = self.token()?;
        ensure!(self.user_info(&token).await?["username"] == "alice");
        self.person("logout")?.expect_success()?;
        ensure!(self.session_file().is_err(), "the session file was not deleted");
        self.refuses(&token).await
    }

    async fn by_token(&self) -> Result<()> {
        self.admin("proj role create default ci")?;
        for (name, make, list, delete) in [
            ("alice", "account generate-token -a alice", "account get -a alice", "account delete-token -a alice"),
            (
                "proj:default:ci",
                "proj role create-token default ci -t",
                "proj role list-tokens default ci",
                "proj role delete-token default ci",
            ),
        ] {
            let (one, two) = (self.admin(&format!("{make} --id nightly -e 90d"))?, self.admin(make)?);
            ensure!(self.user_info(&one).await?["username"] == name);
            let listed = self.admin(list)?;
            ensure!(listed.contains("nightly") && listed.matches("never").count() == 1, "{listed}");
            self.admin(&format!("{delete} nightly"))?;
            self.refuses(&one).await?;
            self.person(&format!("{} --username {name} --password {two}", self.login()))?.expect_success()?;
        }
        let old = self.admin("account generate-token -a robot")?;
        let added = self.admin("account generate-token -a robot")?;
        for token in [&old, &added] {
            ensure!(self.user_info(token).await?["username"] == "robot");
        }
        let new = self.admin("account generate-token -a robot --yes")?;
        self.refuses(&old).await.context("a primary token that was replaced")?;
        ensure!(self.user_info(&new).await?["username"] == "robot");
        self.admin("account delete-token -a robot --yes")?;
        ensure!(self.admin("account list -o name")? == "admin\nalice");
        Ok(())
    }

    async fn by_certificate(&mut self) -> Result<()> {
        let (folder, login) = (self.group.folder().join("idp"), self.login());
        let login =
            |name| format!("{login} --client-crt {0}/{name}.pem --client-crt-key {0}/{name}.pem", folder.display());
        self.person(&login("carol"))?.expect_failure(&["rejected the credentials"])?;
        let (authority, config) = (folder.join("clients.pem"), self.group.config(1)?);
        fs::write(&authority, self.provider.root.clone() + &fs::read_to_string(folder.join("crl.pem"))?)?;
        fs::write(config, format!("client_ca_file = {authority:?}\n{}", fs::read_to_string(config)?))?;
        self.group.terminate(1).await?;
        self.group.restart(1)?;
        self.group.all_ready().await?;
        self.person(&login("carol"))?.expect_success()?;
        let kubectl = Kubectl::new("the hub", &self.kubeconfig, &self.group.folder().join("cache"))?;
        let shown: Value = serde_json::from_str(&kubectl.run(&["get", "--raw", "/api/v1/session/userinfo"]).await?)?;
        ensure!(shown["username"] == "carol" && shown["groups"] == json!(["on-call"]), "{shown}");
        for name in ["expired", "revoked", "stranger"] {
            self.person(&login(name))?.expect_failure(&[]).context(name)?;
        }
        self.person(&login("admin"))?.expect_success()?;
        self.person("account generate-token -a admin --id mine")?.expect_failure(&["not allowed"])
    }

    /// Runs an SSO login command and performs the browser's part of it.
    async fn with_browser(&self, line: &str) -> Result<()> {
        let mut command = tokio::process::Command::new(Binaries::locate()?.path("windlass")?);
        command.args(line.split(' ')).arg("--sso-launch-browser=false").env("WINDLASS_KUBECONFIG", &self.kubeconfig);
        let mut child = command.stdout(Stdio::null()).stderr(Stdio::piped()).kill_on_drop(true).spawn()?;
        let (mut lines, mut said) = (BufReader::new(child.stderr.take().context("no stderr")?).lines(), String::new());
        while let Some(line) = lines.next_line().await? {
            if line.starts_with(&self.provider.issuer) {
                let back = self.provider.sign_in(&line).await?;
                let stray = back.as_str().replace("state=", "state=x");
                ensure!(self.browser.get(stray).send().await?.status() == 404);
                self.browser.get(back).send().await?.error_for_status()?;
            }
            said.push_str(&line);
        }
        ensure!(child.wait().await?.success(), "{said}");
        Ok(())
    }

    fn login(&self) -> String {
        format!("login {} --insecure", self.group.agents()[1])
    }

    fn person(&self, line: &str) -> Result<CommandOutput> {
        run("windlass", &self.kubeconfig, &line.split(' ').collect::<Vec<_>>())
    }

    fn admin(&self, line: &str) -> Result<String> {
        let said = run("windlass", &self.group.data(0).join("admin.kubeconfig"), &line.split(' ').collect::<Vec<_>>())?;
        Ok(said.expect_success().with_context(|| line.to_owned())?.trim().to_owned())
    }

    fn session_file(&self) -> Result<PathBuf> {
        Ok(fs::read_dir(self.kubeconfig.with_file_name("windlass-sessions"))?.next().context("no session")??.path())
    }

    /// Returns the token in the user's session file.
    fn token(&self) -> Result<String> {
        Ok(json::text(&yaml::value(&fs::read_to_string(self.session_file()?)?)?, &["token"]).to_owned())
    }

    /// Marks the token in the user's session file as expired.
    fn expire(&self) -> Result<()> {
        let mut kept = yaml::value(&fs::read_to_string(self.session_file()?)?)?;
        (kept["expiresAt"], kept["token"]) = (json!("2020-01-01T00:00:00Z"), json!("expired"));
        Ok(fs::write(self.session_file()?, kept.to_string())?)
    }

    fn at(&self, hub: usize, method: Method, path: &str) -> RequestBuilder {
        self.browser.request(method, format!("https://{}{path}", self.group.agents()[hub]))
    }

    async fn user_info(&self, token: &str) -> Result<Value> {
        Ok(self.at(1, Method::GET, "/api/v1/session/userinfo").bearer_auth(token).send().await?.json().await?)
    }

    async fn refuses(&self, token: &str) -> Result<()> {
        self.settle().await?;
        for hub in 0..2 {
            let status = self.at(hub, Method::GET, "/apis").bearer_auth(token).send().await?.status();
            ensure!(status == 401, "hub {hub} responded with {status}");
        }
        Ok(())
    }

    /// Waits until both hubs have applied all earlier writes, by making a consistent read on each.
    async fn settle(&self) -> Result<()> {
        for hub in 0..2 {
            self.group.api().get(hub, "/api/v1/namespaces/argocd").await?;
        }
        Ok(())
    }
}

/// Returns the first cookie that a response sets, as `name=value`.
fn cookie(answer: &Response) -> Result<String> {
    let line = answer.headers().get(header::SET_COOKIE).context("no cookie")?.to_str()?;
    Ok(line.split(';').next().unwrap_or_default().to_owned())
}
