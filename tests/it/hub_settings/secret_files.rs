//! Tests credentials in files with the modes that the kubelet sets, and that no credential reaches a log.

use anyhow::{Result, ensure};
use windlass_tests::{scenario, skip};

use super::Shell;

const LOGIN: &str = "windlass login 127.0.0.1:$API --ca-file data/trust/root.pem --username admin --password";
/// Runs a command as the first process of a container.
const CONTAINER: &str = "unshare --map-root-user --pid --mount-proc --kill-child";

#[test]
fn a_hub_restarts_under_fs_group_and_logs_no_credential() -> Result<()> {
    scenario(async {
        let mut shell = Shell::new()?;
        shell.set("WINDLASS_HUB_INITIAL_ADMIN_PASSWORD_FILE", "password");
        shell.set("RUST_LOG", "windlass=trace");
        let short = "echo short >password; ! windlass-hub init; test ! -e data";
        shell.expect(short, "initial_admin_password_file password: the password must be 8 to 72 bytes").await?;
        let init = "windlass account bcrypt --password first-password >password; chmod 644 password
            windlass-hub init >init.out; stat -c 'mode %a' password; chmod -R g+rwX data";
        shell.expect(init, "mode 640").await?;
        let mut hub = shell.serve().await?;
        shell.expect("stat -c 'mode %a' data", "mode 700").await?;
        shell.run(&format!("{LOGIN} first-password")).await?;
        shell.expect("kubectl get --raw /hub/status", "\"problems\":[]").await?;

        // The file sets only the initial password.
        shell
            .run("windlass account update-password --current-password first-password --new-password second-password")
            .await?;
        hub.terminate().await?;
        let mut log = hub.log()?;
        shell.run("chmod -R g+rwX data").await?;
        let hub = shell.serve().await?;
        shell.run(&format!("{LOGIN} second-password")).await?;
        log.push_str(&hub.log()?);
        let secrets = shell.run("cat password data/operator.key; sed -n 's/^admin token *//p' init.out").await?;
        for secret in secrets.split_whitespace().chain(["first-password", "second-password"]) {
            ensure!(!log.contains(secret), "the log contains {secret}");
        }
        Ok(())
    })
}

#[test]
fn a_container_reads_a_secret_volume_and_prints_no_token() -> Result<()> {
    scenario(async {
        let shell = Shell::new()?;
        if shell.run(&format!("mkdir secret; {CONTAINER} mount -t tmpfs secret secret")).await.is_err() {
            skip::skipped("this machine does not allow user namespaces");
            return Ok(());
        }
        let script = "mount -t tmpfs secret secret; openssl rand -hex 32 >secret/key; chmod 644 secret/key
            mount -o remount,bind,ro secret; exec windlass-hub init --operator-key-file secret/key";
        let log = shell.run(&format!("{CONTAINER} sh -ec '{script}'")).await?;
        ensure!(log.contains("root pin") && !log.contains("wla_") && !log.contains("all users"), "{log}");
        shell.expect("cat data/admin.kubeconfig", "wla_").await
    })
}
