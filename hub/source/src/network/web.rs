//! Downloads single files from web servers, for remote Kustomize resources.

use http::{StatusCode, header};
use reqwest::Url;

use super::http::describe_send_error;
use crate::{
    Repository, SourceError,
    credentials::repository::{Remote, RepositoryLocation},
    describe,
    git::backend::Backend,
};

/// The maximum number of redirects to follow. Git requests have the same limit.
const REDIRECTS_MAX: usize = 5;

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
        let _permits = self.permits(&remote).await?;
        let credentials = remote.authorizations(remote.credentials.as_ref());
        let reading = self.follow(&remote, &origin, &credentials);
        let seconds = self.config().stall_window.as_secs();
        let late = |_| SourceError::TimedOut { repository: remote.label.clone(), seconds };
        tokio::time::timeout(self.config().stall_window, reading).await.map_err(late)?
    }

    async fn follow(
        &self,
        remote: &Remote,
        origin: &Url,
        credentials: &[Option<String>],
    ) -> Result<Option<Vec<u8>>, SourceError> {
        let label = remote.label.as_str();
        let unreachable = |error: &reqwest::Error| SourceError::Unreachable {
            repository: label.to_owned(),
            reason: describe_send_error(error),
        };
        let (mut url, mut redirects, mut attempt) = (origin.clone(), 0, 0);
        loop {
            let refused = |reason| SourceError::Unreachable { repository: label.to_owned(), reason };
            self.client().addresses.check_host(&url).map_err(refused)?;
            let mut request = self.client().to(&url, remote)?.get(url.clone());
            if let Some(Some(credentials)) = credentials.get(attempt).filter(|_| url.origin() == origin.origin()) {
                request = request.header(header::AUTHORIZATION, credentials);
            }
            let response = request.send().await.map_err(|error| unreachable(&error))?;
            let status = response.status();
            let target = response.headers().get(header::LOCATION).and_then(|target| target.to_str().ok());
            if status.is_redirection() && redirects < REDIRECTS_MAX {
                let Some(next) = target.and_then(|target| url.join(target).ok()) else { return Ok(None) };
                let is_weaker = url.scheme() == "https" && next.scheme() != "https";
                if is_weaker || !matches!(next.scheme(), "http" | "https") {
                    return Ok(None);
                }
                redirects += 1;
                url = next;
            } else if status == StatusCode::UNAUTHORIZED && attempt + 1 < credentials.len() {
                attempt += 1;
            } else if status.is_success() {
                return self.receive(label, response).await;
            } else if status.is_server_error() {
                let reason = format!("the server returned HTTP {status}");
                return Err(SourceError::Unreachable { repository: label.to_owned(), reason });
            } else {
                return Ok(None);
            }
        }
    }

    async fn receive(&self, label: &str, mut response: reqwest::Response) -> Result<Option<Vec<u8>>, SourceError> {
        let allowed = self.config().max_file_bytes;
        let mut content = Vec::new();
        loop {
            let chunk = response.chunk().await;
            let chunk = chunk
                .map_err(|error| SourceError::Unreachable { repository: label.to_owned(), reason: describe(&error) })?;
            let Some(chunk) = chunk else { break };
            content.extend_from_slice(&chunk);
            if u64::try_from(content.len()).unwrap_or(u64::MAX) > allowed {
                return Err(SourceError::TooLarge {
                    repository: label.to_owned(),
                    limit: "source_file_bytes",
                    allowed,
                });
            }
        }
        // No manifest starts with `<`, so this is an HTML page, such as a repository's home page.
        let is_page = content.trim_ascii_start().first() == Some(&b'<');
        Ok((!is_page).then_some(content))
    }
}
