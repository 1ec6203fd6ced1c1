//! Fetches the remote resources and charts that a render needs, with the credentials that the project permits.

use std::{collections::BTreeSet, sync::Arc};

use tokio::time::Instant;
use windlass_decide::{access::without_password, planner::RenderableApplication};
use windlass_hub_state::repositories::Repositories;
use windlass_render::{ChartDependency, ChartOrigin, GitDirectory, MountedTree};
use windlass_source::{CommitId, FetchedChart, RemoteVersion, SourceError};

use super::{NotRendered, Renderer};

/// The maximum number of charts that one render may fetch. The largest umbrella charts have about thirty.
const CHARTS_MAX: usize = 256;

/// The chart dependencies that have been fetched for one render.
#[derive(Debug, Default)]
pub(super) struct FetchedCharts {
    /// The index of the source whose dependencies are being fetched. `known` covers only this source.
    source: usize,
    known: BTreeSet<ChartDependency>,
    /// The memory use of the fetched charts of all sources.
    bytes: u64,
}

impl FetchedCharts {
    /// Switches to the dependencies of `source`. This clears `known`, because two sources can need the same chart at
    /// the same path. Sources are processed in order.
    pub(super) fn begin(&mut self, source: usize) {
        if self.source < source {
            self.source = source;
            self.known.clear();
        }
    }
}

impl Renderer {
    /// Makes the next render of a remote file use a download that started at or after `since`.
    pub(crate) fn expire_remote_file(&self, url: &str, since: Instant) {
        self.remotes.expire_file(url, since.into_std());
    }

    /// Fetches and mounts the remote resources of a kustomization, within one render timeout in total. A slower clone
    /// continues in the background, and a later pass uses its result.
    pub(super) async fn fetch(
        &self,
        application: &RenderableApplication,
        urls: &[String],
        repositories: &Repositories,
        mounted: &mut MountedTree,
    ) -> Result<Vec<RemoteVersion>, NotRendered> {
        let repository = |url: &str| repositories.repository(url, &application.rules);
        let (until, mut versions) = (Instant::now() + self.timeouts.whole(), Vec::new());
        for url in urls {
            let (origin, path) =
                GitDirectory::parse(url).map_or_else(|| (url.clone(), String::new()), |it| (it.repository, it.path));
            self.check_reach(application, &path, || repository(&origin))?;
            let fetched = tokio::time::timeout_at(until, self.remotes.mount(url, &repository, mounted)).await;
            let (reason, is_transient) = match fetched {
                Ok(Ok(version)) => {
                    if let Some(version) = &version {
                        Box::pin(self.verify_remote(application, (url, version), repositories)).await?;
                    }
                    self.mount_change(url, mounted)?;
                    versions.extend(version);
                    continue;
                }
                Ok(Err(error)) => (error.to_string(), error.is_transient()),
                Err(_) => ("the download is still in progress".to_owned(), true),
            };
            let problem = format!("failed to fetch the remote resource \"{url}\": {reason}");
            return Err(NotRendered::new(vec![problem], is_transient));
        }
        Ok(versions)
    }

    /// Fails unless a remote resource meets the project's requirement for signed commits. A full commit ID needs no signature,
    /// because the commit that names it is signed.
    async fn verify_remote(
        &self,
        application: &RenderableApplication,
        (url, version): (&str, &RemoteVersion),
        repositories: &Repositories,
    ) -> Result<(), NotRendered> {
        let rules = &application.rules;
        let problem = match version {
            _ if !rules.requires_signed_commits() => return Ok(()),
            RemoteVersion::File { .. } if matches!(rules.signature_requirement(url), Ok(None)) => return Ok(()),
            RemoteVersion::File { .. } => "a file has no signature. Copy it into the repository".to_owned(),
            RemoteVersion::Reference { reference, .. } if CommitId::parse(reference).is_some() => return Ok(()),
            RemoteVersion::Reference { origin, reference, commit } => {
                let reader = repositories.reader(self.remotes.sources(), rules);
                match reader.tree(&repositories.repository(&origin.url, rules), reference, commit).await {
                    Ok(_) => return Ok(()),
                    Err(error @ SourceError::Unverified { .. }) => format!("{error}. Pin it with ?ref=FULL_COMMIT_ID"),
                    Err(error) => return Err(NotRendered::new(vec![error.to_string()], error.is_transient())),
                }
            }
        };
        let problem = format!(
            "the project requires signed commits, and the remote resource \"{url}\" is not verified: {problem}, or exclude its \
             URL from the project's sourceIntegrity"
        );
        Err(NotRendered { is_unverified: true, ..vec![problem].into() })
    }

    /// Fetches charts and mounts them where the parent chart or kustomization expects them, like `helm dependency
    /// build` and `helm pull`.
    pub(super) async fn fetch_charts(
        &self,
        application: &RenderableApplication,
        wanted: Vec<ChartDependency>,
        repositories: &Repositories,
        charts: &mut FetchedCharts,
        mounted: &mut MountedTree,
    ) -> Result<Vec<RemoteVersion>, NotRendered> {
        if let Some(other) = wanted.iter().find(|wanted| charts.known.contains(*wanted)) {
            return Err(vec![format!(
                "the chart that was fetched for dependency {} has a different name in its Chart.yaml",
                other.name
            )]
            .into());
        }
        if charts.known.len() + wanted.len() > CHARTS_MAX {
            return Err(vec![format!("rendering would have to fetch more than {CHARTS_MAX} charts")].into());
        }
        let (until, mut versions) = (Instant::now() + self.timeouts.whole(), Vec::new());
        for chart in wanted {
            let place = |name: &str| match chart.directory.as_str() {
                "" => name.to_owned(),
                directory => format!("{directory}/{name}"),
            };
            match &chart.from {
                ChartOrigin::Directory(source) => mounted.insert_copy(&place(&chart.name), source),
                ChartOrigin::Repository { url, version } => {
                    let fetched = self.chart(application, &chart, url, version, repositories, until).await?;
                    charts.bytes = charts.bytes.saturating_add(fetched.bytes);
                    if charts.bytes > self.limits.render_bytes {
                        let limit = self.limits.render_bytes;
                        return Err(vec![format!("the fetched charts exceed limits.render_bytes = {limit}")].into());
                    }
                    versions.push(fetched.version);
                    if chart.is_unpacked {
                        mounted.insert_tree(&place(&chart.name), fetched.files);
                    } else {
                        mounted.insert_file(&place(&format!("{}-{version}.tgz", chart.name)), fetched.archive);
                    }
                }
            }
            charts.known.insert(chart);
        }
        Ok(versions)
    }

    async fn chart(
        &self,
        application: &RenderableApplication,
        chart: &ChartDependency,
        written: &str,
        version: &str,
        repositories: &Repositories,
        until: Instant,
    ) -> Result<FetchedChart, NotRendered> {
        let name = &chart.name;
        let refuse = |reason: String, is_transient| {
            let kind = if chart.is_unpacked { "the kustomization's Helm chart" } else { "the chart dependency" };
            let shown = without_password(written);
            let problem = format!("failed to fetch {kind} {name} {version} from {shown:?}: {reason}");
            NotRendered::new(vec![problem], is_transient)
        };
        let unnamed = || refuse("no Helm repository of that name is registered".to_owned(), false);
        let url = repositories.url(written, &application.rules).ok_or_else(unnamed)?;
        let repository = repositories.dependency(&url, name, &application.rules);
        self.check_reach(application, name, || repository.clone())?;
        let trust = repositories.chart_trust(&application.rules);
        let fetched = tokio::time::timeout_at(until, self.remotes.chart(&repository, version, trust.as_ref())).await;
        let fetched = fetched.map_err(|_| refuse("the download is still in progress".to_owned(), true))?;
        fetched.map_err(|error| match error {
            // Below state version 8, the start of this message is the only mark of a failed verification.
            SourceError::Unverified { .. } => NotRendered { is_unverified: true, ..vec![error.to_string()].into() },
            _ => refuse(error.to_string(), error.is_transient()),
        })
    }
}

/// Fails if a project that requires signed charts would download one into a render with a plugin's output. Such a render is
/// recorded and reused, so the chart would not be verified again when a key is removed.
pub(super) fn check_verifiable(
    application: &RenderableApplication,
    wanted: &[ChartDependency],
    outputs: &[Option<Arc<[String]>>],
) -> Result<(), NotRendered> {
    let is_recorded = application.rules.charts.is_some() && outputs.iter().any(Option::is_some);
    match wanted.iter().find(|chart| is_recorded && matches!(chart.from, ChartOrigin::Repository { .. })) {
        Some(chart) => Err(vec![format!(
            "the project requires signed charts, so an Application that uses a plugin cannot download the chart {}: \
             make the chart a source of its own, or commit it",
            chart.name
        )]
        .into()),
        None => Ok(()),
    }
}
