//! `/apis/windlass.io/v1alpha1/watches?path=...&path=...`: several watches in one answer, and in one place of `limits.watches`.
//!
//! Each path is an ordinary watch, sent through the same door as a client's, so nothing here knows who may see what. Its events get its
//! number as `watch`. One that is forbidden says so and leaves the others running; when any other ends, all do.
//! With `hubProblems=true`, the problems of the hubs follow as one more watch.

use std::{convert::Infallible, sync::Arc, time::Duration};

use axum::body::Body;
use bytes::Bytes;
use futures::{
    FutureExt as _,
    stream::{self, BoxStream, FusedStream, StreamExt as _},
};
use http::{HeaderValue, Method, Response, StatusCode, Uri, request::Parts};
use serde_json::json;

use crate::server::{
    concurrency::Permit,
    entry::{ApiServer, Asked, require_method},
    error::ApiError,
    response,
    route::Route,
};

pub(crate) const PATH: &str = "/apis/windlass.io/v1alpha1/watches";
/// Watches in one place: each kind once.
const PATHS_MAX: usize = 10;
/// Within this time, watches that one tick has woken have had their turn.
const SAME_MOMENT: Duration = Duration::from_millis(10);

/// Pieces of one watch, with its number; `None` ends all.
type Pieces = BoxStream<'static, Option<(usize, Bytes)>>;

impl ApiServer {
    /// The answer, and the account that asked.
    pub(crate) async fn answer_watches(&self, parts: Parts) -> (Result<Response<Body>, ApiError>, String) {
        match self.asked(parts.clone()).await {
            Ok(asked) => (self.watch_several(&asked, parts).await, asked.account),
            Err(error) => (Err(error), String::new()),
        }
    }

    /// A place among `limits.watches`, unless the request has come with one.
    pub(crate) fn place_of_watch(&self, asked: &Asked) -> Result<Arc<Permit>, ApiError> {
        let (all, own) = (self.context.limits.watches, self.context.limits.watches_per_account);
        asked.permit.clone().or_else(|| self.watches.take(&asked.account)).ok_or_else(|| {
            ApiError::too_many_requests(format!(
                "too many watches (limits.watches = {all}, {own} of one account), try again later"
            ))
        })
    }

    async fn watch_several(&self, asked: &Asked, mut parts: Parts) -> Result<Response<Body>, ApiError> {
        require_method(asked, &Method::GET)?;
        let addresses = asked.query.all("path").map(address).collect::<Result<Vec<_>, _>>()?;
        let (paths, with_problems) = (addresses.len(), asked.query.flag("hubProblems"));
        if paths > PATHS_MAX || paths == 0 && !with_problems {
            return Err(ApiError::bad_request(format!("path: name 1 to {PATHS_MAX} collections to watch")));
        }
        let place = self.place_of_watch(asked)?;
        parts.extensions.insert(Arc::clone(&place));
        let mut watches: Vec<Pieces> = Vec::new();
        for (number, uri) in addresses.into_iter().enumerate() {
            parts.uri = uri;
            watches.push(match Box::pin(self.answer(parts.clone(), Body::empty())).await.0 {
                Ok(response) => {
                    let pieces = response.into_body().into_data_stream();
                    pieces.map(move |piece| Some((number, piece.ok()?))).chain(stream::iter([None])).boxed()
                }
                Err(error) if error.code == StatusCode::FORBIDDEN => {
                    let event = json!({"type": "ERROR", "object": error.status()});
                    stream::iter([Some((number, format!("{event}\n").into()))]).boxed()
                }
                Err(error) => return Err(error),
            });
        }
        if with_problems {
            // They end with the server, and keep the place even if there is no other watch.
            let events = self.context.clone().follow_problems().take_until(asked.stopping.clone().cancelled_owned());
            let events = events.map(move |event| {
                let _place = &place;
                Some((paths, event))
            });
            watches.push(events.chain(stream::iter([None])).boxed());
        }
        let all = stream::select_all(watches).scan((), |(), piece| std::future::ready(piece)).fuse();
        let all = stream::unfold(all, async |mut all| Some((Ok::<_, Infallible>(together(&mut all).await?), all)));
        let response = response::typed(StatusCode::OK, HeaderValue::from_static("application/json"), Bytes::new());
        Ok(response.map(|_| Body::from_stream(all)))
    }
}

/// The address of the watch of a collection or an object, with the parameters that it came with.
fn address(given: &str) -> Result<Uri, ApiError> {
    let (path, query) = given.split_once('?').unwrap_or((given, ""));
    let uri = format!("{path}?watch=1&{query}").parse::<Uri>().ok();
    uri.filter(|uri| uri.path() == path && matches!(Route::of(path), Some(Route::Resource(_)))).ok_or_else(|| {
        ApiError::bad_request(format!("path: {given:?} is nothing to watch, as /api/v1/configmaps would be"))
    })
}

/// The next piece with those that others have made at the same moment: one write instead of several.
async fn together(all: &mut (impl FusedStream<Item = (usize, Bytes)> + Unpin)) -> Option<Bytes> {
    let first = all.next().await?;
    tokio::time::sleep(SAME_MOMENT).await;
    let others = std::iter::from_fn(|| all.next().now_or_never().flatten());
    let mut lines = Vec::new();
    for (number, piece) in std::iter::once(first).chain(others).take(PATHS_MAX) {
        add_numbered(&mut lines, number, &piece);
    }
    Some(lines.into())
}

/// A piece of a watch is whole lines, each a JSON object: the number goes in without reading them.
fn add_numbered(lines: &mut Vec<u8>, number: usize, piece: &[u8]) {
    let opening = format!("{{\"watch\":{number},");
    lines.reserve(piece.len() + opening.len());
    for rest in piece.split_inclusive(|byte| *byte == b'\n').filter_map(|line| line.strip_prefix(b"{")) {
        lines.extend_from_slice(opening.as_bytes());
        lines.extend_from_slice(rest);
    }
}
