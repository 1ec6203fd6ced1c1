//! What a rendering needs from elsewhere, fetched with the credentials of repositories that the project permits.

use std::collections::BTreeSet;

use tokio::time::Instant;
use windlass_hub_core::planner::ToRender;
use windlass_hub_state::repositories::Repositories;
use windlass_render::{ChartDependency, ChartOrigin, Mounted};
use windlass_source::{FetchedChart, Origin};

use super::{NotRendered, Renderer};

/// Charts from elsewhere in one rendering: the largest umbrella charts have some thirty.
const CHARTS_MAX: usize = 256;

/// Charts that one rendering has asked for.
#[derive(Debug, Default)]
pub(super) struct FetchedCharts {
    /// Index of the source that asks now; `known` is of it alone.
    source: usize,
    known: BTreeSet<ChartDependency>,
    /// What they take in memory.
    bytes: u64,
}

impl FetchedCharts {
    /// Sources ask in their order, and two may want the same chart at the same path.
    pub(super) fn begin(&mut self, source: usize) {
        if self.source < source {
            self.source = source;
            self.known.clear();
        }
    }
}

impl Renderer {
    /// Fetches what a rendering needs, all of it within the time of one rendering. A clone that takes longer goes on by
    /// itself, and a later look finds it.
    pub(super) async fn fetch(
        &self,
        application: &ToRender,
        urls: &[String],
        repositories: &Repositories,
        mounted: &mut Mounted,
    ) -> Result<(), NotRendered> {
        let repository = |url: &str| repositories.repository(url, &application.rules);
        let until = Instant::now() + self.patience.whole();
        for url in urls {
            let fetched = tokio::time::timeout_at(until, self.remotes.mount(url, &repository, mounted)).await;
            let (reason, is_transient) = match fetched {
                Ok(Ok(())) => continue,
                Ok(Err(error)) => (error.to_string(), error.is_transient()),
                Err(_) => ("it is still being fetched".to_owned(), true),
            };
            return Err(NotRendered {
                problems: vec![format!("a kustomization names {url:?}: {reason}")],
                is_transient,
            });
        }
        Ok(())
    }

    /// Puts charts where another one or a kustomization looks for them, as `helm dependency build` and `helm pull` do.
    pub(super) async fn bring(
        &self,
        application: &ToRender,
        wanted: Vec<ChartDependency>,
        repositories: &Repositories,
        charts: &mut FetchedCharts,
        mounted: &mut Mounted,
    ) -> Result<(), NotRendered> {
        if let Some(other) = wanted.iter().find(|wanted| charts.known.contains(*wanted)) {
            return Err(vec![format!("the dependency {} is a chart of another name", other.name)].into());
        }
        if charts.known.len() + wanted.len() > CHARTS_MAX {
            return Err(vec![format!("more than {CHARTS_MAX} charts would have to be fetched for it")].into());
        }
        let until = Instant::now() + self.patience.whole();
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
                        return Err(vec![format!("its charts exceed the limit `render_bytes` of {limit}")].into());
                    }
                    if chart.is_unpacked {
                        mounted.insert_tree(&place(&chart.name), fetched.files);
                    } else {
                        mounted.insert_file(&place(&format!("{}-{version}.tgz", chart.name)), fetched.archive);
                    }
                }
            }
            charts.known.insert(chart);
        }
        Ok(())
    }

    async fn chart(
        &self,
        application: &ToRender,
        chart: &ChartDependency,
        written: &str,
        version: &str,
        repositories: &Repositories,
        until: Instant,
    ) -> Result<FetchedChart, NotRendered> {
        let name = &chart.name;
        let refuse = |reason: String, is_transient| {
            let who = if chart.is_unpacked { "a kustomization names the chart" } else { "the chart depends on" };
            NotRendered { problems: vec![format!("{who} {name} {version} from {written:?}: {reason}")], is_transient }
        };
        let unnamed = || refuse("no Helm repository of that name is registered".to_owned(), false);
        let url = repositories.url(written, &application.project).ok_or_else(unnamed)?;
        let origin = Origin { url: url.to_owned(), chart: name.clone(), ..Origin::default() };
        let repository = repositories.for_project(origin, &application.rules);
        let fetched = tokio::time::timeout_at(until, self.remotes.chart(&repository, version)).await;
        let fetched = fetched.map_err(|_| refuse("it is still being fetched".to_owned(), true))?;
        fetched.map_err(|error| refuse(error.to_string(), error.is_transient()))
    }
}
