//! Tests a custom certificate for the API in a directory that is updated like a Secret volume.

use anyhow::{Result, ensure};
use windlass_tests::scenario;

use super::{AUTHORITY, Shell};

const ADMIN: &str = "--kubeconfig data/admin.kubeconfig";
const SERIAL: &str = "openssl s_client -connect 127.0.0.1:$API -servername localhost -CAfile ca.crt -verify_return_error \
                      | openssl x509 -noout -serial";
const METRICS: &str = "curl -sS http://127.0.0.1:$EXTRA/metrics";
const STATUS: &str = "kubectl --kubeconfig data/admin.kubeconfig get --raw /hub/status";

/// Returns the script with which the kubelet publishes a new version of the Secret.
fn publish(version: &str) -> String {
    format!("ln -s {version} secret/..data_tmp; mv -T secret/..data_tmp secret/..data")
}

/// Checks that the expiry metric has the expiry of the certificate in the volume.
async fn check_expiry(shell: &Shell) -> Result<()> {
    let expiry = shell.run("date +%s -d \"$(openssl x509 -in secret/tls.crt -noout -enddate | cut -d= -f2)\"").await?;
    shell.eventually(METRICS, &format!("timestamp_seconds{{certificate=\"api\"}} {}", expiry.trim())).await
}

async fn clients_of_the_root_still_work(shell: &Shell) -> Result<()> {
    shell.expect("curl -sS --cacert data/trust/root.pem https://127.0.0.1:$API/readyz", "ok").await?;
    shell.expect(&format!("windlass {ADMIN} account get-user-info"), "admin").await?;
    shell.expect("windlass-hub token", "wlh_").await?;
    let login = "windlass login localhost:$API --root-pin $(sed -n 's/^root pin *//p' init.out) \
                 --token $(sed -n 's/^admin token *//p' init.out); kubectl get namespaces";
    shell.expect(login, "argocd").await
}

#[test]
fn the_certificate_follows_its_files_and_pinned_clients_keep_working() -> Result<()> {
    scenario(async {
        let mut shell = Shell::new()?;
        shell.set("WINDLASS_HUB_ADVERTISE_API", format!("localhost:{}", shell.get("API")));
        shell.set("WINDLASS_HUB_LISTEN_METRICS", format!("127.0.0.1:{}", shell.get("EXTRA")));
        // The certificate is added to an existing hub, and covers the name in its kubeconfig.
        shell.run("windlass-hub init >init.out").await?;
        shell.set("WINDLASS_HUB_TLS_CERTIFICATE_FILE", "secret/tls.crt");
        shell.set("WINDLASS_HUB_TLS_KEY_FILE", "secret/tls.key");
        let versions = "issue secret/one 1 30; issue secret/two 2 60; ln -s ..data/tls.crt ..data/tls.key secret/
            cp -r secret/two secret/mixed; cp secret/one/tls.key secret/mixed/
            cp -r secret/two secret/half; truncate -s 200 secret/half/tls.crt";
        shell.run(&format!("{AUTHORITY}{versions}; {}", publish("mixed"))).await?;
        shell.expect("! windlass-hub serve", "tls_key_file secret/tls.key: the key does not belong").await?;

        shell.run(&publish("one")).await?;
        let hub = shell.serve().await?;
        shell.expect(SERIAL, "serial=01").await?;
        shell.expect("curl -sS --cacert ca.crt https://localhost:$API/readyz", "ok").await?;
        check_expiry(&shell).await?;
        clients_of_the_root_still_work(&shell).await?;

        for (version, problem) in [("half", "the certificate file is incomplete"), ("mixed", "the key does not belong")]
        {
            shell.run(&publish(version)).await?;
            shell.eventually(STATUS, problem).await?;
            shell.expect(METRICS, "\nwindlass_tls_certificate_files_ok 0").await?;
            shell.expect(SERIAL, "serial=01").await?;
            let is_report = |line: &&str| line.contains("needs attention") && line.contains(problem);
            ensure!(hub.log()?.lines().filter(is_report).count() == 1, "{}", hub.tail());
        }

        shell.run(&publish("two")).await?;
        shell.eventually(SERIAL, "serial=02").await?;
        shell.eventually(METRICS, "\nwindlass_tls_certificate_files_ok 1").await?;
        shell.eventually(STATUS, "\"problems\":[]").await?;
        check_expiry(&shell).await
    })
}
