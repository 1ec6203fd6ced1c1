//! Tests Sealed Secrets with the real `kubeseal`, controller and API server.

use std::{fs, path::Path, process::Command};

use anyhow::{Context as _, Result, ensure};
use base64::{Engine as _, engine::general_purpose::STANDARD};
use serde_json::{Value, json};
use windlass_tests::{ControlPlane, Process, START_DEADLINE, Workdir, scenario, skip, wait_until};

use crate::fleet::{Fleet, automated, same};

/// The controller reads its credentials only from the path that a Pod has, so it gets a mount namespace.
const AS_IN_A_POD: &str = "mount -t tmpfs tmpfs /var/run && mkdir -p /var/run/secrets/kubernetes.io/serviceaccount && \
                           cp token ca.crt /var/run/secrets/kubernetes.io/serviceaccount && exec \"$@\"";

async fn start_controller(programs: &Path, plane: &ControlPlane, home: &Workdir) -> Result<Process> {
    let definition = json!({
        "apiVersion": "apiextensions.k8s.io/v1", "kind": "CustomResourceDefinition",
        "metadata": {"name": "sealedsecrets.bitnami.com"},
        "spec": {
            "group": "bitnami.com", "scope": "Namespaced", "names": {"kind": "SealedSecret", "plural": "sealedsecrets"},
            "versions": [{
                "name": "v1alpha1", "served": true, "storage": true, "subresources": {"status": {}},
                "schema": {"openAPIV3Schema": {"type": "object", "x-kubernetes-preserve-unknown-fields": true}},
            }],
        },
    });
    plane.apply(&definition.to_string()).await?;
    let kubeconfig: Value = serde_json::from_slice(&fs::read(plane.kubeconfig())?)?;
    let text = |pointer: &str| kubeconfig.pointer(pointer).and_then(Value::as_str).context("an incomplete kubeconfig");
    home.write("token", text("/users/0/user/token")?)?;
    home.write("ca.crt", STANDARD.decode(text("/clusters/0/cluster/certificate-authority-data")?)?)?;
    let (host, port) = plane.url().trim_start_matches("https://").rsplit_once(':').context("the API server's URL")?;
    let mut command = Command::new("unshare");
    command.args(["--map-root-user", "--mount", "sh", "-c", AS_IN_A_POD, "sh"]).arg(programs.join("controller"));
    command.args(["--key-size=2048", "--listen-addr=127.0.0.1:0", "--listen-metrics-addr=127.0.0.1:0"]);
    command.env("KUBERNETES_SERVICE_HOST", host).env("KUBERNETES_SERVICE_PORT", port).env("POD_NAMESPACE", "default");
    command.current_dir(home.path());
    Ok(Process::start("sealed-secrets", home.path(), command)?.into_peer())
}

/// Returns the SealedSecret `shop/database`, encrypted for the certificate in the file `certificate`.
fn seal(programs: &Path, home: &Workdir, certificate: &str, password: &str) -> Result<String> {
    let secret = json!({
        "apiVersion": "v1", "kind": "Secret", "metadata": {"name": "database", "namespace": "shop"},
        "data": {"password": STANDARD.encode(password)},
    });
    home.write("secret.json", secret.to_string())?;
    let mut kubeseal = Command::new(programs.join("kubeseal"));
    kubeseal.args(["--cert", certificate, "--secret-file", "secret.json", "--format", "yaml"]);
    let output = kubeseal.env_clear().env("HOME", home.path()).current_dir(home.path()).output()?;
    ensure!(output.status.success(), "kubeseal: {}", String::from_utf8_lossy(&output.stderr));
    Ok(String::from_utf8(output.stdout)?)
}

#[test]
fn a_sealed_secret_is_healthy_only_if_the_controller_can_decrypt_it() -> Result<()> {
    if !skip::has_program("openssl") {
        return Ok(());
    }
    let Some(programs) = skip::peer("WINDLASS_SEALED_SECRETS") else { return Ok(()) };
    if !Command::new("unshare").args(["--map-root-user", "--mount", "true"]).status().is_ok_and(|it| it.success()) {
        skip::skipped("this machine does not allow a mount namespace");
        return Ok(());
    }
    scenario(async {
        let (fleet, home) = (Fleet::start(["east"]).await?, Workdir::new("sealed-secrets")?);
        let site = fleet.first()?;
        let mut controller = start_controller(&programs, &site.plane, &home).await?;
        let certificate = wait_until(START_DEADLINE, "the controller's key", async || {
            controller.ensure_running()?;
            let secrets = site.look.list("secrets", "default").await?;
            Ok(secrets.iter().find_map(|secret| secret["data"]["tls.crt"].as_str().map(str::to_owned)))
        });
        home.write("right.pem", STANDARD.decode(certificate.await?)?)?;
        let other_key = "req -x509 -newkey rsa:2048 -nodes -subj /CN=other -keyout wrong.key -out wrong.pem";
        ensure!(Command::new("openssl").args(other_key.split(' ')).current_dir(home.path()).output()?.status.success());

        let repository = fleet.repository("shop")?;
        for (certificate, password, health, deployed) in [
            ("right.pem", "first", "Healthy", "first"),
            ("wrong.pem", "second", "Degraded", "first"),
            ("right.pem", "third", "Healthy", "third"),
        ] {
            repository.write("shop/database.yaml", &seal(&programs, &home, certificate, password)?)?;
            let commit = repository.commit_and_push(password)?;
            fleet.hub.apply(&fleet.application("shop", &repository, "shop", automated(true, true))?).await?;
            let has_settled = |application: &Value| {
                same(application, "/status/sync/revision", commit.as_str())?;
                same(application, "/status/sync/status", "Synced")?;
                same(application, "/status/health/status", health)
            };
            fleet.hub.until("shop", has_settled).await?;
            let is_deployed = |secret: &Value| same(secret, "/data/password", STANDARD.encode(deployed));
            site.look.until("secrets", "shop", "database", is_deployed).await?;
        }
        Ok(())
    })
}
