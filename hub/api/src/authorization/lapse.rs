//! Answers without an end, such as watches and followed logs, last only as long as the credential and the rights that they began with.

use std::{sync::Arc, time::Duration};

use axum::body::{Body, HttpBody as _};
use futures::StreamExt as _;
use http::{HeaderMap, Method, Response, header};

use crate::server::{entry::ApiServer, serve::Remote};

/// For so long a credential that was revoked may still hear of changes.
const LOOK_EVERY: Duration = Duration::from_secs(3);

pub(crate) fn while_admitted(
    api: Arc<ApiServer>,
    credentials: HeaderMap,
    remote: Option<Remote>,
    response: Response<Body>,
) -> Response<Body> {
    // A download was allowed as a whole.
    if response.body().size_hint().exact().is_some() || response.headers().contains_key(header::CONTENT_DISPOSITION) {
        return response;
    }
    let lapsed = async move {
        let mut first = None;
        loop {
            // Boxed, so that an answer holds no room for it between two looks.
            match Box::pin(api.identify(&credentials, &Method::GET, remote.as_ref())).await {
                Ok(who) => {
                    let rights = api.policies.rights(&api.context.replica.state(), &who);
                    if first.replace(Arc::clone(&rights)).is_some_and(|before| !rights.are_same(&before)) {
                        // A watch ends itself meanwhile, and tells its client to list again.
                        return tokio::time::sleep(LOOK_EVERY).await;
                    }
                }
                Err(error) if error.code.is_client_error() => return,
                Err(_) => {}
            }
            tokio::time::sleep(LOOK_EVERY).await;
        }
    };
    response.map(|body| Body::from_stream(body.into_data_stream().take_until(lapsed)))
}
