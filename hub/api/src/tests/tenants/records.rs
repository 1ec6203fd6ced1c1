//! Tests of the audit records that requests produce.

use windlass_hub_core::audit::input;
use windlass_model::audit::{Link, Verifier};

use super::*;

const RECORDS: &str = "/apis/windlass.io/v1alpha1/auditrecords";

#[tokio::test(flavor = "multi_thread")]
async fn writes_refusals_and_reads_of_secrets_are_chained_records_without_secret_values() {
    let hub = Hub::shared(OWNER).await;
    let source = json!({"targetRevision": "v2", "helm": {"values": "password: hunter2"}, "repoURL": "https://me:hunter2@git.example/r"});
    hub.allows("PATCH", SHOP, &json!({"spec": {"source": source}})).await;
    hub.allows("PATCH", &format!("{SHOP}?dryRun=All"), &json!({"spec": {"source": {"path": "dry"}}})).await;
    hub.allows("POST", "/api/v1/applications/shop/sync", &json!({"prune": true})).await;
    hub.refuses("DELETE", BANK, &Value::Null, "denied").await;
    hub.sees("/api/v1/secrets").await;
    hub.allows("PATCH", "/api/v1/namespaces/shop/secrets/token", &json!({"stringData": {"token": "hunter22"}})).await;

    let links = async |query: &str| -> Vec<Link> {
        serde_json::from_value(hub.get(&format!("{RECORDS}?{query}")).await.body["items"].clone()).unwrap()
    };
    let said = |Link { decision, .. }: &Link| {
        let [verb, object, changed] = ["verb", "object", "changed"].map(|name| input(decision, name));
        format!("{} {verb} {object}: {changed}{}", decision.verdict, decision.reason)
    };
    let expected = [
        "allowed update Application shop/web: spec.source.helm; spec.source.repoURL; spec.source.targetRevision: null -> \"v2\"",
        "allowed sync Application argocd/shop: operation prune=true",
        "denied delete Application bank/web: applications, delete, bank/bank/web",
        "allowed list Secret */*: ",
        "allowed get Secret shop/token: ",
        "allowed update Secret shop/token: data",
    ];
    assert_eq!(links("subject=guest").await.iter().map(said).collect::<Vec<_>>(), expected);
    assert!(said(&links("object=argocd-rbac-cm&last=1").await[0]).contains("+[p, guest, namespaces, *, shop, allow]"));
    let found = links("subject=GUEST&verb=Sync&object=application+ARGOCD").await;
    assert_eq!(found.iter().map(said).collect::<Vec<_>>(), [expected[1]]);
    let at = found[0].decision.at.0;
    for (until, count) in [(at, 0), (at + 1, 1)] {
        assert_eq!(links(&format!("verb=sync&since={at}&until={until}")).await.len(), count);
    }
    let (all, mut verifier) = (links("").await, Verifier::default());
    all.iter().for_each(|link| verifier.check(link).unwrap());
    let text = json!(all).to_string();
    assert!(!text.contains("hunter") && !text.contains("aHVudGVy"), "{text}");
}

#[tokio::test(flavor = "multi_thread")]
async fn audit_records_show_changes_to_access() {
    let hub = Hub::shared(&[]).await;
    hub.create(SETTINGS, &json!({"metadata": {"name": "argocd-cm"}, "data": {"accounts.bob.enabled": "false"}})).await;
    let all = hub.get(RECORDS).await.body.to_string().replace('\\', "");
    for said in ["spec.sourceNamespaces: +[bank]", "spec.project: null -> \"bank\"", "bob.enabled: null -> \"false\""] {
        assert!(all.contains(said), "{said}: {all}");
    }
}
