//! Lists the Helm values of one source of an Application, with the same inputs as a render. Nothing is stored or decrypted.

use std::sync::{Arc, atomic::AtomicBool};

use windlass_decide::planner::RenderableApplication;
use windlass_hub_state::repositories::Repositories;
use windlass_render::{EffectiveValue, Request};

use super::{
    AttemptError, NotRendered, OpenedSource, Renderer,
    fetching::FetchedCharts,
    timeouts::{CancelOnDrop, CancellableTree},
    work::SourceInput,
};

impl Renderer {
    /// Returns the values of the source with this index, or `None` if Helm does not render that source.
    ///
    /// # Errors
    /// The chart or its values are invalid or cannot be fetched, or no worker finishes within the render timeout.
    pub async fn helm_values(
        &self,
        application: &RenderableApplication,
        opened: &[OpenedSource],
        repositories: &Repositories,
        index: usize,
    ) -> Result<Option<Vec<EffectiveValue>>, NotRendered> {
        let parts = SourceInput::all(application, opened, &self.surroundings.of(application, &self.bundles));
        let Some(mut part) = parts.into_iter().nth(index) else {
            return Err(vec![format!("spec.sources[{index}] does not exist")].into());
        };
        let mut charts = FetchedCharts::default();
        // The loop terminates: each round mounts the missing inputs, and their number is limited.
        loop {
            let reading = self.read_values(&application.project, part.clone(), index);
            let Ok(read) = tokio::time::timeout(self.timeouts.whole(), reading).await else {
                return Err(NotRendered::new(vec!["timed out reading the Helm values".to_owned()], true));
            };
            match read {
                Ok(values) => return Ok(values),
                Err(AttemptError::Remotes(_, urls)) => {
                    self.fetch(application, &urls, repositories, &mut part.tree).await?;
                }
                Err(AttemptError::Dependencies(_, wanted)) => {
                    self.fetch_charts(application, wanted, repositories, &mut charts, &mut part.tree).await?;
                }
                Err(AttemptError::Problems(problems)) => {
                    return Err(problems.into());
                }
                Err(AttemptError::Hub(problem) | AttemptError::Interrupted(problem)) => {
                    return Err(NotRendered::new(vec![problem], true));
                }
                Err(AttemptError::Postponed(postponement)) => {
                    return Err(NotRendered::new(vec![postponement.cause], true));
                }
            }
        }
    }

    /// Reads the values on one of the project's render workers.
    async fn read_values(
        &self,
        project: &str,
        SourceInput { source, environment, tree }: SourceInput,
        index: usize,
    ) -> Result<Option<Vec<EffectiveValue>>, AttemptError> {
        let given_up = Arc::new(AtomicBool::new(false));
        let _waiter = CancelOnDrop(Arc::clone(&given_up));
        let (permit, renderer) = (self.workers.acquire(project).await, self.clone());
        let reading = tokio::task::spawn_blocking(move || {
            let (_permit, tree) = (permit, CancellableTree { tree: Arc::new(tree), given_up });
            let request = Request { tree: &tree, source: &source, environment: &environment, limits: &renderer.limits };
            windlass_render::effective_values(&request).map_err(|error| AttemptError::of(index, &error))
        });
        reading.await.unwrap_or_else(|error| Err(AttemptError::Hub(error.to_string())))
    }
}
