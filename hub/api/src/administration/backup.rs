//! A backup of the group as a download.

use axum::body::Body;
use http::{HeaderValue, Method, Response, header};

use crate::server::{
    entry::{ApiServer, Asked, require_method},
    error::ApiError,
};

impl ApiServer {
    /// `GET /apis/windlass.io/v1alpha1/hubbackup`
    pub(crate) async fn hub_backup(&self, asked: &Asked) -> Result<Response<Body>, ApiError> {
        require_method(asked, &Method::GET)?;
        // Everything acknowledged before the request is in it, or the answer says that it may not be.
        let (_, freshness) = self.read_state(None).await?;
        self.read_key_file();
        let backup = self.context.backend.backup().await?;
        tracing::info!(account = asked.account, source = asked.source, name = backup.name, "backup taken");
        let mut response = Response::new(Body::from_stream(backup.pieces));
        let headers = response.headers_mut();
        headers.insert(header::CONTENT_TYPE, HeaderValue::from_static("application/octet-stream"));
        if let Ok(name) = HeaderValue::from_str(&format!("attachment; filename=\"{}\"", backup.name)) {
            headers.insert(header::CONTENT_DISPOSITION, name);
        }
        freshness.label(&mut response);
        Ok(response)
    }
}
