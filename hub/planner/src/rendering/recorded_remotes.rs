//! Compares the recorded run of a plugin with the remote inputs of the Application's other sources.
//!
//! A run records the manifests of all sources, and a remote input can change afterwards. Data that has moved into that
//! input must not be pruned from its old Application while the recorded manifests lack it.

use std::{collections::BTreeSet, sync::Arc};

use windlass_decide::planner::RenderableApplication;
use windlass_engine::neighbours::may_own_data;
use windlass_hub_state::repositories::Repositories;
use windlass_model::{manifest::ResourceKey, sources};
use windlass_render::SourceType;

use super::{NotRendered, OpenedSource, Renderer, Rendering};

/// Returns `recorded` with the current versions of its remote inputs. Fails if they contain data that it lacks.
pub(super) async fn check(
    renderer: &Renderer,
    (application, opened): (&RenderableApplication, &[OpenedSource]),
    repositories: &Repositories,
    recorded: Rendering,
) -> Result<Rendering, NotRendered> {
    let tools = sources::split(&recorded.observed.source_type);
    if !tools.iter().any(|tool| [SourceType::Helm.name(), SourceType::Kustomize.name()].contains(tool)) {
        return Ok(recorded);
    }
    let without_plugins: Vec<Option<Arc<[String]>>> =
        tools.iter().map(|tool| (*tool == SourceType::Plugin.name()).then(Arc::default)).collect();
    let others = renderer.render_sources(application, opened, repositories, &without_plugins).await?;
    if others.remotes.is_empty() {
        return Ok(recorded);
    }
    let indexes = renderer.indexes(vec![recorded.observed.bundle.digest, others.observed.bundle.digest]).await;
    let Some([known, current]) = indexes.as_deref() else {
        return Err(NotRendered::new(vec!["the hub cannot read the recorded output of the plugin".to_owned()], true));
    };
    let known: BTreeSet<&ResourceKey> = known.iter().map(|it| &it.key).collect();
    if let Some(key) = current.iter().map(|it| &it.key).find(|key| may_own_data(key) && !known.contains(key)) {
        let problem = format!(
            "a remote base or chart dependency has added {key} since the plugin ran. Request a hard refresh to render \
             all sources again"
        );
        // The remote input can also change back.
        return Err(NotRendered::new(vec![problem], true));
    }
    Ok(Rendering { remotes: others.remotes, ..recorded })
}
