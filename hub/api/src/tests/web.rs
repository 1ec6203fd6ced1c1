//! Tests of the endpoints for the web UI: static files, summaries, multiplexed watches and badges.

use std::{fs, path::Path};

use axum::body::Body;
use http::{Request, header};
use serde_json::json;

use super::{fixture::*, watches::Lines};
use crate::{ApiLimits, kubernetes::multiplex::PATH, web::FILES};

async fn get_unauthenticated(hub: &Hub, path: &str) -> TestResponse {
    read(hub.send(Request::get(path).body(Body::empty()).unwrap()).await).await
}

#[test]
fn all_files_are_embedded_and_within_the_budget() {
    let root = Path::new(env!("CARGO_MANIFEST_DIR")).join("../ui");
    let mut open = vec![root.clone()];
    while let Some(path) = open.pop() {
        let name = path.strip_prefix(&root).unwrap().to_str().unwrap();
        if path.is_dir() {
            open.extend(fs::read_dir(&path).unwrap().map(|entry| entry.unwrap().path()));
        } else if !name.ends_with(".d.ts") {
            assert!(FILES.iter().any(|(known, _)| *known == name), "{name} is missing from FILES in web.rs");
        }
    }
    assert!(FILES.iter().map(|(_, text)| text.len()).sum::<usize>() <= 540_000);
}

#[tokio::test]
async fn unauthenticated_clients_get_only_the_web_ui_files() {
    let hub = Hub::start().await;
    for path in ["/", "/applications/shop", "/applications/argocd/shop?view=tree"] {
        let page = get_unauthenticated(&hub, path).await;
        assert!(page.body.as_str().unwrap().starts_with("<!doctype html>"), "{path}");
        assert!(page.headers[header::CONTENT_SECURITY_POLICY].to_str().unwrap().starts_with("default-src 'none'"));
    }
    let script = get_unauthenticated(&hub, "/ui/main.js").await;
    for (path, code) in [("/ui/main.js", 304), ("/", 200)] {
        let again = Request::get(path).header(header::IF_NONE_MATCH, &script.headers[header::ETAG]);
        assert_eq!(hub.send(again.body(Body::empty()).unwrap()).await.status(), code);
    }
    for path in ["/ui/../Cargo.toml", "//api/v1/secrets", &format!("{PATH}?path={CLUSTERS}")] {
        assert_eq!(get_unauthenticated(&hub, path).await.code, 401, "{path}");
    }
}

#[tokio::test]
async fn the_cli_is_served_once_it_is_installed() {
    let hub = Hub::start().await;
    let path = |binary: &str| format!("/download/{binary}-{}", crate::server::download::platform());
    assert!(get_unauthenticated(&hub, &path("windlass")).await.failure().contains("install windlass"));
    let content = "several chunks ".repeat(20_000);
    fs::write(hub.context.cli_file.as_ref().unwrap(), &content).unwrap();
    for binary in ["windlass", "argocd"] {
        let download = get_unauthenticated(&hub, &path(binary)).await;
        assert!(download.body == content && download.headers[header::CONTENT_LENGTH] == content.len().to_string());
    }
    for other in ["/download/argocd-windows-amd64.exe", &path("windlass-hub")] {
        assert_eq!(get_unauthenticated(&hub, other).await.code, 404, "{other}");
    }
}

#[tokio::test]
async fn a_summary_contains_only_overview_fields() {
    let hub = Hub::start().await;
    hub.create(APPLICATIONS, &application("a")).await;
    let table = "application/json;as=Table;g=meta.k8s.io;v=v1";
    let cell = async |name: &str| {
        let table = hub.get_as(&format!("{APPLICATIONS}?includeObject=Summary"), table).await.body;
        let (columns, cells) = (table["columnDefinitions"].as_array().unwrap(), &table["rows"][0]["cells"]);
        assert_eq!(columns.len(), cells.as_array().unwrap().len());
        cells[columns.iter().position(|column| column["name"] == name).unwrap()].clone()
    };
    assert_eq!((cell("Destination").await, cell("Labels").await), (json!("c"), json!(null)));
    hub.merge(&format!("{APPLICATIONS}/a"), &json!({"metadata": {"labels": {"ring": "1"}}})).await;
    assert_eq!(cell("Labels").await, json!({"ring": "1"}));
    let cluster =
        json!({"apiVersion": "windlass.io/v1alpha1", "kind": "Cluster", "metadata": {"name": "c"}, "spec": {}});
    hub.create(CLUSTERS, &cluster).await;
    let row = &hub.get_as(&format!("{CLUSTERS}?includeObject=Summary"), table).await.body["rows"][0];
    assert_eq!((&row["cells"], &row["object"]["metadata"]["name"]), (&json!(["c"]), &json!("c")));
    assert_eq!(row["object"]["metadata"].get("managedFields"), None);
}

#[tokio::test]
async fn a_summary_has_the_deployed_revision_and_the_blockers_unless_it_is_synced() {
    let (hub, table) = (Hub::start().await, "application/json;as=Table;g=meta.k8s.io;v=v1");
    hub.create(APPLICATIONS, &application("a")).await;
    let history = json!([{"id": 0, "revision": "old", "deployedAt": "2026-01-01T00:00:00Z"}]);
    let broken = json!({"deployedRevisions": ["old"], "blockers": [{"reason": "ComparisonFailed", "error": true}]});
    for (sync, conditions, expected) in [
        ("Synced", json!([]), json!(null)),
        ("OutOfSync", json!([]), json!({"deployedRevisions": ["old"], "blockers": []})),
        ("Unknown", json!([{"type": "ComparisonError", "message": "no kustomization"}]), broken),
    ] {
        let status = json!({"sync": {"status": sync, "revision": "new"}, "history": history, "conditions": conditions});
        assert_eq!(hub.merge(&format!("{APPLICATIONS}/a/status"), &json!({"status": status})).await.code, 200);
        let list = hub.get_as(&format!("{APPLICATIONS}?includeObject=Summary"), table).await.body;
        assert_eq!(list["rows"][0]["cells"].as_array().unwrap().last(), Some(&expected), "{sync}");
    }
}

#[tokio::test]
async fn a_summary_shows_that_a_synced_application_is_paused() {
    let (hub, table) = (Hub::start().await, "application/json;as=Table;g=meta.k8s.io;v=v1");
    hub.create(APPLICATIONS, &application("a")).await;
    let status = json!({"status": {"sync": {"status": "Synced", "revision": "new"}}});
    assert_eq!(hub.merge(&format!("{APPLICATIONS}/a/status"), &status).await.code, 200);
    for (value, expected) in [("true", json!("Paused")), ("false", json!(null))] {
        let patch = json!({"metadata": {"annotations": {"argocd.argoproj.io/skip-reconcile": value}}});
        assert_eq!(hub.merge(&format!("{APPLICATIONS}/a"), &patch).await.code, 200);
        let list = hub.get_as(&format!("{APPLICATIONS}?includeObject=Summary"), table).await.body;
        assert_eq!(list["rows"][0]["cells"].as_array().unwrap().last(), Some(&expected), "{value}");
    }
}

#[tokio::test]
async fn a_remedy_has_the_action_of_its_command() {
    let (hub, mut paused) = (Hub::start().await, application("a"));
    paused["metadata"]["annotations"] = json!({"argocd.argoproj.io/skip-reconcile": "true"});
    hub.create(APPLICATIONS, &paused).await;
    let blocker = &hub.get(&format!("{APPLICATIONS}/a")).await.body["status"]["blockers"][0];
    let action = json!({"type": "UnpauseApplication", "application": {"namespace": "argocd", "name": "a"}});
    assert_eq!(blocker["remedy"]["action"], action, "{blocker}");
}

#[tokio::test]
async fn the_inventory_lists_sources_and_deployed_versions() {
    let hub = Hub::start().await;
    let table = "application/json;as=Table;g=meta.k8s.io;v=v1";
    let mut application = application("a");
    application["spec"]["sources"] = json!([
        {"repoURL": "https://kim:hunter2@git.example/r", "path": "base"},
        {"repoURL": "https://charts.example", "chart": "shop", "targetRevision": "2.0.0"},
    ]);
    hub.create(APPLICATIONS, &application).await;
    let deployment = json!({"id": 0, "revisions": ["old", "1.0.0"], "deployedAt": "2026-01-01T00:00:00Z"});
    for (sync, deployed) in [("OutOfSync", ["old", "1.0.0"]), ("Synced", ["new", "2.0.0"])] {
        let status = json!({
            "sync": {"status": sync, "revisions": ["new", "2.0.0"]}, "history": [deployment], "summary": {"images": ["shop:1"]},
        });
        assert_eq!(hub.merge(&format!("{APPLICATIONS}/a/status"), &json!({"status": status})).await.code, 200);
        let list = hub.get_as(&format!("{APPLICATIONS}?includeObject=Inventory"), table).await.body;
        let repositories = ["https://git.example/r", "https://charts.example"];
        let cells = json!(["a", "argocd", repositories, ["base", "shop"], ["shop:1"], deployed, null, null]);
        assert_eq!(list["rows"][0]["cells"], cells);
        assert_eq!(list["columnDefinitions"].as_array().unwrap().len(), cells.as_array().unwrap().len());
    }
    assert_eq!(hub.get_as(&format!("{CLUSTERS}?includeObject=Inventory"), table).await.code, 400);
}

#[tokio::test]
async fn a_batching_watch_loses_no_events() {
    let hub = Hub::start().await;
    let mut lines = Lines::open(&hub, &format!("{CONFIG_MAPS}?watch=1&gatherMilliseconds=250")).await;
    let names: Vec<String> = (0..120).map(|number| format!("m-{number}")).collect();
    for name in &names {
        hub.create(CONFIG_MAPS, &config_map(name)).await;
    }
    for name in &names {
        lines.expect("ADDED", name, "").await;
    }
    for wrong in ["0", "2001", "1s"] {
        assert_eq!(hub.get(&format!("{CONFIG_MAPS}?watch=1&gatherMilliseconds={wrong}")).await.code, 400, "{wrong}");
    }
}

#[tokio::test]
async fn multiplexed_watches_share_one_slot() {
    let hub = Hub::with_limits(ApiLimits { watches: 1, ..ApiLimits::default() }).await;
    let both = format!("{PATH}?path={APPLICATIONS}&path={CONFIG_MAPS}");
    let mut lines = Lines::open(&hub, &both).await;
    for (number, path, object) in [(1, CONFIG_MAPS, config_map("m")), (0, APPLICATIONS, application("a"))] {
        hub.create(path, &object).await;
        let event = lines.next().await.unwrap();
        assert_eq!((&event["watch"], &event["object"]["kind"]), (&json!(number), &object["kind"]));
    }
    assert_eq!(hub.get(&both).await.code, 429);
}

#[tokio::test]
async fn multiplexed_watches_end_together_and_are_authorized_separately() {
    let hub = Hub::start().await;
    let brief = format!("{PATH}?path={APPLICATIONS}&path={CONFIG_MAPS}%3FtimeoutSeconds=1");
    assert_eq!(Lines::open(&hub, &brief).await.next().await, None);
    let guest = Request::get(format!("{PATH}?path={SECRETS}")).header(header::AUTHORIZATION, "Bearer guest-token");
    let refused = read(hub.send(guest.body(Body::empty()).unwrap()).await).await;
    assert_eq!((refused.code, &refused.body["watch"], &refused.body["object"]["code"]), (200, &json!(0), &json!(403)));
    let many = format!("path={SECRETS}&").repeat(11);
    for query in ["", "path=/version", &format!("path={PATH}"), &format!("path={SECRETS}/a%23"), &many] {
        assert_eq!(hub.get(&format!("{PATH}?{query}")).await.code, 400, "{query}");
    }
}

#[tokio::test]
async fn badges_show_unknown_until_they_are_enabled() {
    let hub = Hub::start().await;
    hub.create(APPLICATIONS, &application("a")).await;
    let title = async |query: &str| {
        let badge = get_unauthenticated(&hub, &format!("/api/badge?{query}")).await.body;
        badge.as_str().unwrap().split("title>").nth(1).unwrap().trim_end_matches("</").to_owned()
    };
    let enabled = [
        ("name=a&showAppName=true", "a, Unknown, Unknown"),
        ("name=b", "Not Found"),
        ("project=default", "Degraded, OutOfSync"),
        ("project=other", "Unknown, Unknown"),
    ];
    for (query, _) in enabled {
        assert_eq!(title(query).await, "Unknown, Unknown");
    }
    let mut settings = config_map("argocd-cm");
    settings["data"] = json!({"statusbadge.enabled": "true"});
    hub.create("/api/v1/namespaces/argocd/configmaps", &settings).await;
    for (query, words) in enabled {
        assert_eq!(title(query).await, words);
    }
}

#[tokio::test]
async fn a_revision_is_looked_up_in_the_source_that_had_it() {
    let hub = Hub::start().await;
    hub.create(APPLICATIONS, &application("a")).await;
    let source = |name: &str| json!({"repoURL": format!("https://git.example.com/{name}")});
    let at = "2026-01-01T00:00:00Z";
    let history = json!([
        {"id": 1, "deployedAt": at, "revision": "r1", "source": source("away")},
        {"id": 2, "deployedAt": at, "revisions": ["r2", "r3"], "sources": [source("one"), source("two")]},
    ]);
    let sync =
        json!({"status": "Synced", "revision": "r4", "comparedTo": {"source": source("new"), "destination": {}}});
    let written =
        hub.merge(&format!("{APPLICATIONS}/a/status"), &json!({"status": {"history": history, "sync": sync}})).await;
    assert_eq!(written.code, 200, "{}", written.body);
    let ask = async |revision: &str| hub.get(&format!("/api/v1/applications/a/revisions/{revision}/metadata")).await;
    for (revision, name) in [("r2", "one"), ("r3", "two"), ("r4", "new")] {
        assert_eq!(ask(revision).await.body["message"], source(name)["repoURL"]);
    }
    let unread = ask("r1").await;
    assert_eq!((&unread.body["message"], &unread.body["date"]), (&json!(""), &json!(at)));
    let warning = unread.headers[header::WARNING].to_str().unwrap();
    assert!(warning.contains("commit") && warning.contains("away"), "{warning}");
    assert_eq!(ask("r5").await.code, 404);
}
