//! Tests of the gRPC API: both protocols, and the sequences of calls that Argo CD's Terraform provider makes.

use axum::body::Body;
use http::{Request, header};
use http_body_util::BodyExt as _;
use serde_json::{Value, json};
use windlass_grpc::{Method, frame};

use super::fixture::Hub;

const NATIVE: &str = "application/grpc";
const WEB: &str = "application/grpc-web+proto";
const INVALID_ARGUMENT: u8 = 3;
const NOT_FOUND: u8 = 5;
const PERMISSION_DENIED: u8 = 7;
const UNAUTHENTICATED: u8 = 16;

/// Calls a unary method. Returns its response, or the status code of its failure.
async fn call_as(hub: &Hub, media: &str, token: &str, name: &str, input: Value) -> Result<Value, u8> {
    let path = format!("/{name}");
    let method = Method::at(&path).unwrap();
    let body = Body::from(frame::encode(&method.encode_input(&input).unwrap()));
    let request = Request::post(path).header(header::CONTENT_TYPE, media).header("token", token).body(body).unwrap();
    let (head, body) = Box::pin(hub.send(request)).await.into_parts();
    assert_eq!((head.status.as_u16(), head.headers[header::CONTENT_TYPE].to_str().unwrap()), (200, media));
    if let Some(code) = head.headers.get("grpc-status") {
        println!("{name}: {:?}", head.headers["grpc-message"]);
        return Err(code.to_str().unwrap().parse().unwrap());
    }
    let body = body.collect().await.unwrap();
    assert_eq!(body.trailers().is_some_and(|trailers| trailers["grpc-status"] == "0"), media == NATIVE);
    let bytes = body.to_bytes();
    assert_eq!(bytes.ends_with(&frame::encode_trailers("grpc-status: 0\r\ngrpc-message: \r\n")), media == WEB);
    let mut decoder = frame::Decoder::new(bytes.len());
    decoder.push(&bytes);
    Ok(method.decode_output(&decoder.next_message().unwrap().unwrap()).unwrap())
}

async fn call(hub: &Hub, name: &str, input: Value) -> Result<Value, u8> {
    call_as(hub, NATIVE, "admin-token", name, input).await
}

#[tokio::test]
async fn every_caller_is_authenticated_in_both_protocols() {
    let hub = Hub::start().await;
    for media in [NATIVE, WEB] {
        assert!(call_as(&hub, media, "", "version.VersionService/Version", json!({})).await.is_ok());
        assert!(call_as(&hub, media, "admin-token", "cluster.SettingsService/Get", json!({})).await.is_ok());
        for token in ["", "wrong"] {
            let listed = call_as(&hub, media, token, "application.ApplicationService/List", json!({})).await;
            assert_eq!(listed, Err(UNAUTHENTICATED));
        }
    }
}

#[tokio::test]
async fn a_cluster_is_registered_without_its_credentials() {
    let hub = Hub::start().await;
    let service = |method: &str| format!("cluster.ClusterService/{method}");
    let server = "https://east.example:6443";
    let cluster = json!({
        "server": server, "name": "east", "labels": {"tier": "one"}, "namespaces": ["shop"],
        "config": {"bearerToken": "hunter2"},
    });
    for _ in 0..2 {
        let created = call(&hub, &service("Create"), json!({"cluster": cluster})).await.unwrap();
        assert_eq!((&created["labels"], &created["namespaces"]), (&cluster["labels"], &cluster["namespaces"]));
    }
    let stored = hub.get("/apis/windlass.io/v1alpha1/clusters/east").await.body;
    assert!(stored["status"]["phase"] == "Pending" && !stored.to_string().contains("hunter2"), "{stored}");

    let bare = json!({"cluster": {"server": server, "name": "east"}});
    assert_eq!(call(&hub, &service("Create"), bare.clone()).await, Err(INVALID_ARGUMENT));
    call(&hub, &service("Update"), bare).await.unwrap();
    let query = json!({"server": server, "name": "east"});
    let read = call(&hub, &service("Get"), query.clone()).await.unwrap();
    assert_eq!((read.get("labels"), read.get("namespaces")), (None, None));
    call(&hub, &service("Delete"), query.clone()).await.unwrap();
    assert_eq!(call(&hub, &service("Get"), query).await, Err(NOT_FOUND));
}

#[tokio::test]
async fn a_project_token_is_listed_limited_and_revoked() {
    let hub = Hub::start().await;
    let service = |method: &str| format!("project.ProjectService/{method}");
    let project = json!({"metadata": {"name": "shop"}, "spec": {"roles": [{"name": "ci"}]}});
    call(&hub, &service("Create"), json!({"project": project})).await.unwrap();
    let issued = call(&hub, &service("CreateToken"), json!({"project": "shop", "role": "ci"})).await.unwrap();
    let token = issued["token"].as_str().unwrap();
    let project = call(&hub, &service("Get"), json!({"name": "shop"})).await.unwrap();
    let listed = project["spec"]["roles"][0]["jwtTokens"][0].clone();
    call(&hub, &service("Update"), json!({"project": project})).await.unwrap();

    let other = json!({"project": {"metadata": {"name": "other"}}});
    assert_eq!(call_as(&hub, NATIVE, token, &service("Create"), other).await, Err(PERMISSION_DENIED));
    let revoked = json!({"project": "shop", "role": "ci", "iat": listed["iat"], "id": listed["id"]});
    call(&hub, &service("DeleteToken"), revoked).await.unwrap();
    assert_eq!(call_as(&hub, NATIVE, token, &service("List"), json!({})).await, Err(UNAUTHENTICATED));
}

#[tokio::test]
async fn an_update_keeps_the_field_that_protobuf_lacks() {
    let hub = Hub::start().await;
    let options = json!({"buildOptions": "--enable-helm"});
    let source = json!({"repoURL": "https://127.0.0.1:1/x.git", "path": "a", "kustomize": options});
    let spec = json!({"project": "", "source": source, "destination": {"name": "east"}});
    hub.post("/api/v1/applications?validate=false", &json!({"metadata": {"name": "web"}, "spec": spec})).await;
    let mut application = call(&hub, "application.ApplicationService/Get", json!({"name": "web"})).await.unwrap();
    application["spec"]["source"]["path"] = json!("b");
    let update = json!({"name": "web", "spec": application["spec"], "validate": false});
    call(&hub, "application.ApplicationService/UpdateSpec", update).await.unwrap();
    let spec = hub.get("/api/v1/applications/web").await.body["spec"].clone();
    assert_eq!((&spec["source"]["path"], &spec["source"]["kustomize"]), (&json!("b"), &options));
    assert_eq!(spec["project"], "default");
}

#[tokio::test]
async fn custom_resource_definitions_have_inlined_schemas() {
    let hub = Hub::start().await;
    let path = "/apis/apiextensions.k8s.io/v1/customresourcedefinitions";
    let one = hub.get(&format!("{path}/applications.argoproj.io")).await.body;
    let schema = &one["spec"]["versions"][0]["schema"]["openAPIV3Schema"];
    assert_eq!(schema["properties"]["spec"]["properties"]["project"], json!({"type": "string"}));
    assert!(hub.get(path).await.body["items"].as_array().unwrap().contains(&one));
    assert_eq!(hub.post(path, &one).await.body["code"], 405);
}
