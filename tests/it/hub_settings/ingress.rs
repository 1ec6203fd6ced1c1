//! Tests the plain HTTP listener behind nginx, which terminates TLS like an Ingress controller.

use anyhow::{Result, ensure};
use serde_json::json;
use windlass_tests::{IdentityProvider, Process, built, free_port, scenario};

use super::{AUTHORITY, Shell};

/// A request through the proxy, which connects to the hub from 127.0.0.2.
const CURL: &str = "curl -sS -4 --cacert ca.crt -H Content-Type:application/json";
const AUDIT: &str = "kubectl --kubeconfig data/admin.kubeconfig get --raw /apis/windlass.io/v1alpha1/auditrecords";

/// Starts nginx. It replaces `Host`, so that the hub depends on `X-Forwarded-Host`.
///
/// A single process never switches to `user`, but that user and group must exist.
fn start_proxy(shell: &Shell) -> Result<Process> {
    let (dir, front, back) = (shell.dir.path().display(), shell.get("FRONT"), shell.get("EXTRA"));
    let temporary = ["client_body", "proxy", "fastcgi", "uwsgi", "scgi"].map(|kind| format!("{kind}_temp_path {dir};"));
    let config = format!(
        "daemon off; master_process off; user root root; pid {dir}/nginx.pid; error_log stderr; events {{}}
         http {{ access_log off; {}
           server {{ listen 127.0.0.1:{front} ssl; ssl_certificate {dir}/front/tls.crt; ssl_certificate_key {dir}/front/tls.key;
             location / {{ proxy_pass http://127.0.0.1:{back}; proxy_bind 127.0.0.2; proxy_http_version 1.1; proxy_buffering off;
               proxy_set_header X-Forwarded-For $proxy_add_x_forwarded_for; proxy_set_header X-Forwarded-Host $http_host; }} }} }}",
        temporary.join(" ")
    );
    shell.dir.write("nginx.conf", config)?;
    let program = built("nginx", "nginx")?;
    Ok(shell.start("nginx", &format!("'{}' -e stderr -c '{dir}/nginx.conf'", program.display()))?.into_peer())
}

async fn cli_and_kubectl(shell: &Shell) -> Result<()> {
    // `SSL_CERT_FILE` makes the CA a public one for both clients.
    let login = "export SSL_CERT_FILE=ca.crt; windlass login $URL --username admin --password 'first password'
        windlass proj create shop; kubectl get appprojects; ! grep certificate-authority user.kubeconfig";
    shell.expect(login, "\nshop").await?;
    let watch = "SSL_CERT_FILE=ca.crt kubectl get --raw '/api/v1/namespaces?watch=1&timeoutSeconds=1'";
    shell.expect(watch, "ADDED").await?;
    let pinned = "! windlass login $URL --token x --root-pin $(sed -n 's/^root pin *//p' init.out)";
    shell.expect(pinned, "omit this flag").await
}

async fn cookies_and_origins(shell: &Shell) -> Result<()> {
    let body = r#"-d '{"username":"admin","password":"first password"}'"#;
    shell.expect(&format!("{CURL} -i -c jar -H Origin:$URL {body} $URL/auth/session"), "HttpOnly; Secure").await?;
    shell.expect(&format!("{CURL} -f -b jar $URL/api/v1/namespaces"), "argocd").await?;
    let foreign = format!("{CURL} -H Origin:https://other.example {body} $URL/auth/session");
    shell.expect(&foreign, "cross-site requests are not allowed").await?;
    let direct = format!("{CURL} -H Origin:http://127.0.0.1:$EXTRA {body} http://127.0.0.1:$EXTRA/auth/session");
    shell.expect(&direct, "the web UI needs HTTPS").await
}

async fn single_sign_on(shell: &Shell) -> Result<()> {
    let callback = format!("{}/auth/callback", shell.get("URL"));
    let provider = IdentityProvider::start(&shell.dir.join("provider"), &callback).await?;
    let oidc =
        json!({"issuer": provider.issuer, "clientID": "web", "clientSecret": "web secret", "rootCA": provider.root});
    shell.dir.write("oidc.config", oidc.to_string())?;
    shell.run("kubectl --kubeconfig data/admin.kubeconfig create configmap argocd-cm --from-file oidc.config").await?;
    let sent = shell.run(&format!("{CURL} -f -c sso -o /dev/null -w '%{{redirect_url}}' $URL/auth/login")).await?;
    let back = provider.sign_in(&sent).await?;
    ensure!(back.as_str().starts_with(&callback), "{back}");
    let session = format!("{CURL} -b sso -c sso '{back}'; {CURL} -b sso $URL/auth/session");
    shell.expect(&session, "\"csrfToken\"").await
}

async fn client_addresses(shell: &Shell) -> Result<()> {
    let create = |name: &str, how: &str| {
        format!(
            "{CURL} -f -H \"Authorization: Bearer $(sed -n 's/^admin token *//p' init.out)\" -H X-Forwarded-For:192.0.2.7 \
             -d '{{\"metadata\":{{\"name\":\"{name}\"}}}}' {how}/apis/windlass.io/v1alpha1/clusters"
        )
    };
    shell.run(&create("proxied", "--interface 127.0.0.3 $URL")).await?;
    shell.run(&create("direct", "--interface 127.0.0.4 http://127.0.0.1:$EXTRA")).await?;
    let audit = shell.run(AUDIT).await?;
    for (address, is_expected) in [("127.0.0.3", true), ("127.0.0.4", true), ("127.0.0.2", false), ("192.0.2.7", false)]
    {
        ensure!(audit.contains(&format!("\"{address}\"")) == is_expected, "{address}: {audit}");
    }
    let wrong = format!("{CURL} -o /dev/null -w '%{{http_code}} ' -H 'Authorization: Bearer wrong' --interface");
    shell.expect(&format!("{wrong} 127.0.0.5 \"$URL/api?try=[1-130]\""), "429").await?;
    shell.expect(&format!("{wrong} 127.0.0.6 $URL/api"), "401").await
}

#[test]
fn users_work_through_a_proxy_that_terminates_tls() -> Result<()> {
    scenario(async {
        let mut shell = Shell::new()?;
        shell.set("FRONT", free_port()?.to_string());
        shell.set("URL", format!("https://localhost:{}", shell.get("FRONT")));
        shell.set("WINDLASS_HUB_LISTEN_HTTP", format!("127.0.0.1:{}", shell.get("EXTRA")));
        shell.set("WINDLASS_HUB_TRUSTED_PROXIES", "127.0.0.2,fd00::/64");
        shell.set("WINDLASS_HUB_INITIAL_ADMIN_PASSWORD_FILE", "password");
        let prepare = "issue front 1 30; echo 'first password' >password; windlass-hub init >init.out";
        shell.run(&format!("{AUTHORITY}{prepare}")).await?;
        let (_hub, _proxy) = (shell.serve().await?, start_proxy(&shell)?);
        shell.eventually(&format!("{CURL} -f $URL/readyz"), "ok").await?;
        cli_and_kubectl(&shell).await?;
        cookies_and_origins(&shell).await?;
        single_sign_on(&shell).await?;
        client_addresses(&shell).await
    })
}
