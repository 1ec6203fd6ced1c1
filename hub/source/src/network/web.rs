//! Single files of web servers.

use http::{StatusCode, header};
use reqwest::Url;

use super::http::describe;
use crate::{
    Credentials, Repository, SourceError,
    credentials::repository::{Place, Remote},
    git::backend::Backend,
};

/// Redirects that are followed, as for repositories.
const REDIRECTS_MAX: usize = 5;

impl Backend {
    /// The file at a URL; `None` when the server has none there, or a page for people.
    ///
    /// Credentials go only to the server that the URL names; a file is no larger than one of a repository.
    pub(crate) async fn read_file(&self, address: &Repository) -> Result<Option<Vec<u8>>, SourceError> {
        // Its query is a file's own, and none of a repository.
        let (base, query) =
            address.url.split_once('?').map_or((address.url.as_str(), None), |(base, query)| (base, Some(query)));
        let remote = self.admit(&Repository { url: base.to_owned(), ..address.clone() })?;
        let Place::Http(origin) = &remote.place else { return Ok(None) };
        let mut origin = origin.clone();
        origin.set_query(query);
        let _permits = self.permits(&remote).await?;
        let credentials: Vec<String> = remote.credentials.iter().flat_map(Credentials::authorizations).collect();
        let reading = self.follow(&remote, &origin, &credentials);
        let seconds = self.config().stall_window.as_secs();
        let late = |_| SourceError::TimedOut { repository: remote.label.clone(), seconds };
        tokio::time::timeout(self.config().stall_window, reading).await.map_err(late)?
    }

    async fn follow(
        &self,
        remote: &Remote,
        origin: &Url,
        credentials: &[String],
    ) -> Result<Option<Vec<u8>>, SourceError> {
        let label = remote.label.as_str();
        let unreachable =
            |error: &reqwest::Error| SourceError::Unreachable { repository: label.to_owned(), reason: describe(error) };
        let (mut url, mut redirects, mut attempt) = (origin.clone(), 0, 0);
        loop {
            let refused = |reason| SourceError::Unreachable { repository: label.to_owned(), reason };
            self.client().addresses.check_host(&url).map_err(refused)?;
            let mut request = self.client().to(&url, remote)?.get(url.clone());
            if let Some(credentials) = credentials.get(attempt).filter(|_| url.origin() == origin.origin()) {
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
                let reason = format!("the server answered {status}");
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
        // A repository's page: no manifest starts so.
        let is_page = content.trim_ascii_start().first() == Some(&b'<');
        Ok((!is_page).then_some(content))
    }
}
