//! Tests that the hub mirrors the repository and cluster Secrets of one namespace, and only the other Secrets that are listed.

use anyhow::{Result, ensure};
use serde_json::{Value, json};
use windlass_tests::scenario;

use crate::fleet::{Fleet, same};

fn secret(namespace: &str, name: &str, kind: &str, data: &Value) -> Value {
    let labels = json!({"argocd.argoproj.io/secret-type": kind, "env": "mirrored"});
    let metadata = json!({"name": name, "namespace": namespace, "labels": labels});
    json!({"apiVersion": "v1", "kind": "Secret", "metadata": metadata, "stringData": data})
}

#[test]
fn mirrored_secrets_follow_their_source_and_replace_nothing_else() -> Result<()> {
    scenario(async {
        let fleet = Fleet::start(["east"]).await?;
        let (hub, plane) = (&fleet.hub, &fleet.first()?.plane);
        let (east, own) =
            (hub.look.get("clusters", "", "east").await?, hub.look.get("secrets", "argocd", "git-host").await?);
        let repository = |password: &str| json!({"url": "http://127.0.0.1:1/shop.git", "password": password});
        let mut relabelling = secret("default", "east", "cluster", &json!({"name": "east", "server": plane.url()}));
        relabelling["metadata"]["annotations"] = json!({"windlass.io/cluster": east["metadata"]["uid"]});
        let metadata = json!({"name": "argocd-secret", "namespace": "default"});
        let values = json!({"webhook.github.secret": "one", "accounts.ci.tokens": "[]"});
        let secrets = [
            json!({"apiVersion": "v1", "kind": "Secret", "metadata": metadata, "stringData": values}),
            relabelling,
            secret("default", "west", "cluster", &json!({"name": "west", "server": "https://127.0.0.1:1"})),
            secret("default", "shop", "repository", &repository("one")),
            secret("default", "git-host", "repo-creds", &repository("one")),
            secret("default", "unrelated", "other", &repository("one")),
            secret("kube-public", "elsewhere", "repository", &repository("one")),
        ];
        plane.apply(&json!({"apiVersion": "v1", "kind": "List", "items": secrets}).to_string()).await?;
        let (metadata, data) = (
            json!({"name": "argocd-cm", "namespace": "argocd"}),
            json!({"windlass.mirrorSecrets": "east/default", "windlass.mirrorSecretNames": "argocd-secret"}),
        );
        hub.apply(&json!({"apiVersion": "v1", "kind": "ConfigMap", "metadata": metadata, "data": data})).await?;
        hub.look.until("secrets", "argocd", "shop", |copy| same(copy, "/data/password", "b25l")).await?;
        let has_webhook = |copy: &Value| same(copy, "/data/webhook.github.secret", "b25l");
        hub.look.until("secrets", "argocd", "argocd-secret", has_webhook).await?;
        let listed = hub.look.get("secrets", "argocd", "argocd-secret").await?;
        ensure!(listed.pointer("/data/accounts.ci.tokens").is_none(), "an account's tokens were mirrored");
        hub.look.until("clusters", "", "west", |west| same(west, "/metadata/labels/env", "mirrored")).await?;

        plane.apply(&secret("default", "shop", "repository", &repository("two")).to_string()).await?;
        plane.kubectl(&["delete", "secret", "-n", "default", "west"]).await?;
        hub.look.until("secrets", "argocd", "shop", |copy| same(copy, "/data/password", "dHdv")).await?;
        hub.look.until_gone("secrets", "argocd", "west").await?;

        same(&hub.look.get("clusters", "", "east").await?, "/metadata/labels", east["metadata"]["labels"].clone())?;
        ensure!(hub.look.get("secrets", "argocd", "git-host").await? == own, "the hub's own Secret was replaced");
        for name in ["unrelated", "elsewhere"] {
            ensure!(hub.look.find("secrets", "argocd", name).await?.is_none(), "the Secret {name} was mirrored");
        }
        Ok(())
    })
}
