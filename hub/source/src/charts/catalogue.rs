//! Lists the charts of a Helm repository and the tags in a registry, for a user who chooses a source.

use std::{collections::BTreeMap, io::Read as _, sync::Arc};

use flate2::read::ZlibDecoder;
use tokio::time::Instant;

use super::{index, source::ChartClient};
use crate::{Chart, Repository, SourceError, Sources, credentials::repository::Remote, git::check::in_time};

impl Sources {
    /// Returns the versions of every chart in a Helm repository, by chart name.
    ///
    /// # Errors
    /// Fails as [`Self::check`] does, and for a registry, which cannot list its charts.
    pub async fn charts(&self, repository: &Repository) -> Result<BTreeMap<String, Vec<String>>, SourceError> {
        let remote = self.backend().admit(repository)?;
        let listing = async { self.backend().source(&remote, chart_of(&remote)?).await?.catalogue().await };
        in_time(&remote.label, listing).await
    }

    /// Returns the versions of the repository's chart, or the tags of an OCI artifact.
    ///
    /// # Errors
    /// Fails as [`Self::check`] does.
    pub async fn versions(&self, repository: &Repository) -> Result<Vec<String>, SourceError> {
        let remote = self.backend().admit(repository)?;
        let listing = async { self.backend().source(&remote, chart_of(&remote)?).await?.versions().await };
        in_time(&remote.label, listing).await
    }
}

fn chart_of(remote: &Remote) -> Result<&Chart, SourceError> {
    remote.chart.as_ref().ok_or_else(|| SourceError::Url {
        repository: remote.label.clone(),
        reason: "the URL of an OCI artifact must start with oci://".to_owned(),
    })
}

impl ChartClient<'_> {
    async fn catalogue(&self) -> Result<BTreeMap<String, Vec<String>>, SourceError> {
        if self.chart.is_oci {
            let reason = "an OCI registry cannot list its charts: enter the name of the chart".to_owned();
            return Err(SourceError::Url { repository: self.remote.label.clone(), reason });
        }
        self.releases(Instant::now()).await?;
        let cached = self.backend.charts().index(self.remote);
        let packed = cached.lock().await.as_ref().map(|index| Arc::clone(&index.packed)).ok_or(SourceError::Closed)?;
        let reading = tokio::task::spawn_blocking(move || {
            let mut text = Vec::new();
            ZlibDecoder::new(&*packed).read_to_end(&mut text).map_err(|error| error.to_string())?;
            index::catalogue(&text)
        });
        let read = reading.await.unwrap_or_else(|error| Err(error.to_string()));
        read.map_err(|reason| self.transfer.protocol_error(reason))
    }

    async fn versions(&self) -> Result<Vec<String>, SourceError> {
        if !self.chart.is_oci {
            let (_, releases) = self.releases(Instant::now()).await?;
            return Ok(releases.iter().flat_map(|all| all.iter()).map(|it| it.version.clone()).collect());
        }
        let _permits = self.backend.permits(self.remote).await;
        if self.chart.is_artifact() {
            // Only in a chart's tag does `_` mean `+`.
            let versions = self.registry(self.base_url.clone()).versions().await?;
            return Ok(versions.iter().map(|version| version.replace('+', "_")).collect());
        }
        // As when a version is resolved, the chart can be at the URL itself.
        if !self.chart.is_always_below(self.base_url)
            && let Ok(versions) = self.registry(self.base_url.clone()).versions().await
            && !versions.is_empty()
        {
            return Ok(versions);
        }
        self.registry(self.chart.below(self.base_url)).versions().await
    }
}
