//! Checks that a request takes its slot before its body is read.

use std::task::Poll;

use axum::body::Body;
use bytes::Bytes;
use http::{Request, header};
use tokio::sync::oneshot;

use super::fixture::*;
use crate::ApiLimits;

/// Returns a request whose body never arrives, and a signal that the hub has started to read it.
fn stalled(path: &str, media: &str) -> (Request<Body>, oneshot::Receiver<()>) {
    let (sender, receiver) = oneshot::channel();
    let mut sender = Some(sender);
    let body = futures::stream::poll_fn(move |_| {
        if let Some(sender) = sender.take() {
            let _ = sender.send(());
        }
        Poll::<Option<Result<Bytes, !>>>::Pending
    });
    let request = Request::post(path).header(header::AUTHORIZATION, "Bearer admin-token");
    (request.header(header::CONTENT_TYPE, media).body(Body::from_stream(body)).unwrap(), receiver)
}

#[tokio::test]
async fn no_route_reads_a_body_without_a_slot() {
    let hub = Hub::with_limits(ApiLimits { in_flight: 1, in_flight_per_account: 1, ..ApiLimits::default() }).await;
    let (json, grpc) = ("application/json", "application/grpc");
    for (path, media, is_anonymous) in [
        (APPLICATIONS, json, false),
        ("/api/v1/applications", json, false),
        ("/api/v1/applications/manifestsWithFiles", json, false),
        ("/application.ApplicationService/GetManifestsWithFiles", grpc, false),
        ("/auth/token", json, true),
        ("/api/v1/session", json, true),
        ("/session.SessionService/Create", grpc, true),
    ] {
        let (request, is_read) = stalled(path, media);
        let mut first = Box::pin(hub.send(request));
        tokio::select! {
            response = &mut first => panic!("{path}: {}", response.status()),
            read = is_read => read.unwrap(),
        }
        let (request, is_read) = stalled(path, media);
        let refused = Box::pin(hub.send(request)).await;
        assert!(refused.status() == 429 || refused.headers()["grpc-status"] == "8", "{path}: {refused:?}");
        assert!(is_read.await.is_err(), "{path} read the body of a refused request");
        // The internal requests of a REST request need no second slot.
        let other = hub.get("/api/v1/projects/default").await;
        assert_eq!(other.code, if is_anonymous { 200 } else { 429 }, "{path}");
    }
}
