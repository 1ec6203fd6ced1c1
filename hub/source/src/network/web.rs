//! Downloads single files from web servers, for remote Kustomize resources.

use windlass_model::repository_url::is_signed_url;
use windlass_outgoing::{Cause, Failure, FailureKind, Request, StatusCode, TimeLimit};

use super::http::failure_error;
use crate::{
    Repository, SourceError,
    credentials::repository::{RepositoryLocation, SIGNED_URL},
    git::backend::Backend,
};

impl Backend {
    /// Downloads the file at a URL. Returns `None` if the server has no such file or returns an HTML page.
    ///
    /// Credentials are sent only to the server in the URL. The size limit is the same as for a file in a repository.
    pub(crate) async fn read_file(&self, address: &Repository) -> Result<Option<Vec<u8>>, SourceError> {
        // A file URL may have a query but a repository URL may not, so remove the query for parsing.
        let (base, query) =
            address.url.split_once('?').map_or((address.url.as_str(), None), |(base, query)| (base, Some(query)));
        let remote = self.admit(&Repository { url: base.to_owned(), ..address.clone() })?;
        let RepositoryLocation::Http(origin) = &remote.location else { return Ok(None) };
        let mut origin = origin.clone();
        origin.set_query(query);
        let _permits = self.permits(&remote).await;
        let (client, config) = (self.client().of(&remote)?, self.config());
        let error = |failure: Failure| {
            let repository = remote.label.clone();
            match failure.cause {
                Cause::Timeout => SourceError::TimedOut { repository, seconds: config.stall_window.as_secs() },
                Cause::TooLarge => {
                    SourceError::TooLarge { repository, limit: "source_file_bytes", allowed: config.max_file_bytes }
                }
                _ => failure_error(&repository, None, &failure),
            }
        };
        let has_only_signature = remote.credentials.is_none() && is_signed_url(&address.url);
        for authorization in remote.authorizations(remote.credentials.as_ref()) {
            let request = Request::get(origin.clone()).authorization(authorization.as_deref());
            let request = request.time(TimeLimit::Total(config.stall_window));
            match Box::pin(client.fetch(request, config.max_file_bytes)).await {
                // No manifest starts with `<`, so that is an HTML page, such as a repository's home page.
                Ok(reply) => return Ok(Some(reply.body).filter(|body| body.trim_ascii_start().first() != Some(&b'<'))),
                Err(failure) if has_only_signature && failure.kind == FailureKind::Refused => {
                    return Err(failure_error(&remote.label, Some(SIGNED_URL), &failure));
                }
                Err(Failure { status: Some(StatusCode::UNAUTHORIZED), .. }) => {}
                Err(failure) if !failure.is_transient() && matches!(failure.cause, Cause::Status | Cause::Redirect) => {
                    break;
                }
                Err(failure) => return Err(error(failure)),
            }
        }
        Ok(None)
    }
}
