//! The credential of an agent outside its cluster: its expiry, and the ServiceAccount that has none.

use std::time::Duration;

use anyhow::{Context as _, Result, ensure};
use base64::{
    Engine as _,
    engine::general_purpose::{STANDARD, URL_SAFE_NO_PAD},
};
use k8s_openapi::api::core::v1::ServiceAccount;
use kube::{Api, api::PostParams};
use serde_json::{Value, json};
use tokio::time::sleep;
use windlass_formats::{json, time::Millis};
use windlass_model::manifest;
use windlass_transport::subjects::earliest_expiry;

use super::{KubernetesCluster, connection::from_file};
use crate::{
    cluster::{ClusterPort as _, Freshness, Target, Write, WriteOptions},
    config::ClusterConfig,
};

/// The namespace and the name of the ServiceAccount. Kubernetes never deletes that namespace.
pub(crate) const SERVICE_ACCOUNT: (&str, &str) = ("kube-system", "windlass-agent-host");
/// How often, and at which interval, the Secret is read until the token controller has filled it.
const TOKEN_READS_MAX: usize = 25;
const TOKEN_POLL: Duration = Duration::from_millis(200);
/// The lifetime of a token in a cluster without that controller: 100 years, which is close to the API's maximum.
const TOKEN_SECONDS: u64 = 100 * 365 * 86_400;

/// Returns when the client certificate or the token in a kubeconfig expires, if it states that.
pub(crate) async fn credential_expiry(cluster: &ClusterConfig) -> Option<Millis> {
    let ClusterConfig::Kubeconfig { path, context } = cluster else { return None };
    expiry_of(&serde_json::to_value(from_file(path.as_ref(), context.clone()).await.ok()?.auth_info).ok()?)
}

fn expiry_of(user: &Value) -> Option<Millis> {
    let inline = STANDARD.decode(json::text(user, &["client-certificate-data"])).ok().filter(|pem| !pem.is_empty());
    let pem = inline.or_else(|| std::fs::read(user.get("client-certificate")?.as_str()?).ok());
    let of_token = || {
        let claims = URL_SAFE_NO_PAD.decode(json::text(user, &["token"]).split('.').nth(1)?).ok()?;
        serde_json::from_slice::<Value>(&claims).ok()?.get("exp")?.as_u64()
    };
    pem.and_then(|pem| earliest_expiry(&String::from_utf8_lossy(&pem))).or_else(of_token).map(Millis::from_secs)
}

impl KubernetesCluster {
    /// Creates the ServiceAccount with the role cluster-admin, and returns its token. It can be repeated.
    pub(crate) async fn create_service_account(&self) -> Result<String> {
        let ((namespace, name), rbac) = (SERVICE_ACCOUNT, "rbac.authorization.k8s.io");
        let account = json!({"kind": "ServiceAccount", "metadata": {"namespace": namespace}});
        let binding = json!({
            "kind": "ClusterRoleBinding", "roleRef": {"apiGroup": rbac, "kind": "ClusterRole", "name": "cluster-admin"},
            "subjects": [{"kind": "ServiceAccount", "namespace": namespace, "name": name}],
        });
        let secret = json!({
            "kind": "Secret", "type": "kubernetes.io/service-account-token",
            "metadata": {"namespace": namespace, "annotations": {"kubernetes.io/service-account.name": name}},
        });
        self.apply_account_object("", account).await?;
        self.apply_account_object(rbac, binding).await?;
        let secret = self.apply_account_object("", secret).await?;
        for _ in 0..TOKEN_READS_MAX {
            match json::text(&self.get(&secret).await?.unwrap_or_default(), &["data", "token"]) {
                "" => sleep(TOKEN_POLL).await,
                token => return Ok(String::from_utf8(STANDARD.decode(token)?)?),
            }
        }
        let accounts = Api::<ServiceAccount>::namespaced(self.client.clone(), namespace);
        let (request, params) = (json!({"spec": {"expirationSeconds": TOKEN_SECONDS}}), PostParams::default());
        let issued: Value = self.bounded(accounts.create_subresource("token", name, &params, &request)).await?;
        ensure!(
            json::at(&issued, &["spec", "expirationSeconds"]) == Some(&json!(TOKEN_SECONDS)),
            "kube-controller-manager has put no token in the Secret {namespace}/{name}; check that it is running"
        );
        Ok(json::text(&issued, &["status", "token"]).to_owned())
    }

    async fn apply_account_object(&self, group: &str, mut object: Value) -> Result<Target> {
        let resource = self.discovery(Freshness::Cached).await?.find(group, manifest::kind(&object), None)?.clone();
        let (namespace, name) = (manifest::namespace(&object).to_owned(), SERVICE_ACCOUNT.1);
        json::set(&mut object, &["apiVersion"], resource.api_version().into());
        json::set(&mut object, &["metadata", "name"], name.into());
        let target = Target { resource, namespace, name: name.to_owned() };
        let written = self.write(&target, Write::Apply(&object), WriteOptions::default()).await;
        written.map(|_| target).with_context(|| format!("cannot create the {} {name}", manifest::kind(&object)))
    }
}

#[cfg(test)]
mod tests {
    use proptest::{prelude::*, test_runner::RngSeed};

    use super::*;

    proptest! {
        #![proptest_config(ProptestConfig { rng_seed: RngSeed::Fixed(7), ..ProptestConfig::default() })]
        #[test]
        fn only_a_token_with_the_claim_has_an_expiry(seconds: u32, noise in "[a-z.=]{0,20}") {
            let token = format!("a.{}.{noise}", URL_SAFE_NO_PAD.encode(json!({"exp": seconds}).to_string()));
            let users = [json!({"token": token}), json!({"token": noise, "client-certificate-data": noise})];
            prop_assert_eq!(users.each_ref().map(expiry_of), [Some(Millis::from_secs(seconds.into())), None]);
        }
    }
}
