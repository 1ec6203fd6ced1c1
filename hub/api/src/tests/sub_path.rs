//! Tests of serving below `server.rootpath` or `server.basehref`.

use axum::body::Body;
use http::{Request, header};
use serde_json::json;
use windlass_grpc::frame;

use super::fixture::*;

async fn hub_below(key: &str) -> Hub {
    let hub = Hub::start().await;
    let mut parameters = config_map("argocd-cmd-params-cm");
    parameters["data"] = json!({key: "/tools/cd/"});
    let created = hub.post("/api/v1/namespaces/argocd/configmaps", &parameters).await;
    assert_eq!((created.code, created.headers.get(header::WARNING)), (201, None));
    hub
}

#[tokio::test]
async fn routes_work_below_the_sub_path_and_at_the_root() {
    for key in ["server.rootpath", "server.basehref"] {
        let hub = hub_below(key).await;
        hub.create(&format!("/tools/cd{APPLICATIONS}"), &application("a")).await;
        for root in ["/tools/cd", ""] {
            for (name, count) in [("a", 1), ("b", 0)] {
                let list = hub.get(&format!("{root}{APPLICATIONS}?fieldSelector=metadata.name={name}")).await.body;
                assert_eq!(list["items"].as_array().unwrap().len(), count, "{key} {root}");
            }
            for path in ["/api/v1/applications/a", "/auth/session", "/healthz", "/ui/main.js"] {
                assert_eq!(hub.get(&format!("{root}{path}")).await.code, 200, "{key} {root}{path}");
            }
            let call = Request::post(format!("{root}/version.VersionService/Version"))
                .header(header::CONTENT_TYPE, "application/grpc-web+proto")
                .body(Body::from(frame::encode(&[])));
            assert_eq!(read(hub.send(call.unwrap()).await).await.headers.get("grpc-status"), None, "{key} {root}");
        }
        let without_token = Request::get(format!("/tools/cd{APPLICATIONS}")).body(Body::empty());
        assert_eq!(hub.send(without_token.unwrap()).await.status(), 401);
    }
}

#[tokio::test]
async fn a_browser_stays_below_the_sub_path() {
    let hub = hub_below("server.basehref").await;
    for path in ["/tools/cd", "/tools/cd/applications/a", "/"] {
        let page = hub.get(path).await.body;
        let page = page.as_str().unwrap();
        assert!(page.contains(r#"src="/tools/cd/ui/start.js""#) && !page.contains(r#""/ui/"#), "{path}: {page}");
    }
    let failed = hub.get_as("/tools/cd/auth/login", "text/html").await;
    assert_eq!(failed.headers[header::LOCATION], "/tools/cd/login");
}
