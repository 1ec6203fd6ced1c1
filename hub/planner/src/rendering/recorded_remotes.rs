//! Compares the recorded run of a plugin with the remote inputs of the Application's other sources.
//!
//! A run records the manifests of all sources. Invariant: it is the target only while their remote inputs have the
//! recorded versions. A new version runs the plugin again, as a commit to one of those sources does.

use std::{collections::BTreeSet, sync::Arc};

use windlass_decide::planner::RenderableApplication;
use windlass_engine::neighbours::may_own_data;
use windlass_hub_core::feature::Feature;
use windlass_hub_state::repositories::Repositories;
use windlass_model::{ids::Digest, manifest::ResourceKey, sources};
use windlass_render::SourceType;
use windlass_source::RemoteVersion;

use super::{NotRendered, OpenedSource, Renderer, Rendering};

pub(super) enum RecordedOutput {
    Current(Box<Rendering>),
    /// The remote inputs now have this fingerprint.
    Outdated(Digest),
}

/// Returns the fingerprint of the versions of remote inputs, if there are any. It is stored, so it must not change
/// between Windlass versions.
pub(super) fn fingerprint(remotes: &[RemoteVersion]) -> Option<Digest> {
    let describe = |remote: &RemoteVersion| match remote {
        RemoteVersion::Reference { origin, reference, commit } => format!("{} {reference} {commit}", origin.url),
        RemoteVersion::File { url, content, .. } => format!("{url} {content}"),
    };
    let mut lines: Vec<String> = remotes.iter().map(describe).collect();
    lines.sort_unstable();
    (!lines.is_empty()).then(|| Digest::of(lines.join("\n").as_bytes()))
}

/// Determines whether a recorded rendering, whose remote inputs had the fingerprint `known`, is still the target.
pub(super) async fn check(
    renderer: &Renderer,
    (application, opened): (&RenderableApplication, &[OpenedSource]),
    repositories: &Repositories,
    (recorded, known): (Rendering, Option<Digest>),
) -> Result<RecordedOutput, NotRendered> {
    let tools = sources::split(&recorded.observed.source_type);
    if !tools.iter().any(|tool| [SourceType::Helm.name(), SourceType::Kustomize.name()].contains(tool)) {
        return Ok(RecordedOutput::Current(Box::new(recorded)));
    }
    let without_plugins: Vec<Option<Arc<[String]>>> =
        tools.iter().map(|tool| (*tool == SourceType::Plugin.name()).then(Arc::default)).collect();
    let others = renderer.render_sources(application, opened, repositories, &without_plugins).await?;
    let Some(current) = fingerprint(&others.remotes) else { return Ok(RecordedOutput::Current(Box::new(recorded))) };
    if !Feature::PluginRemotes.is_in(application.state_version) {
        check_data(renderer, &recorded, &others).await?;
    } else if known != Some(current) {
        return Ok(RecordedOutput::Outdated(current));
    }
    // Rollouts recognise a change by its new inputs.
    let inputs: BTreeSet<_> = recorded.inputs.iter().chain(others.inputs.iter()).copied().collect();
    let (remotes, inputs) = (others.remotes, inputs.into_iter().collect());
    Ok(RecordedOutput::Current(Box::new(Rendering { remotes, inputs, ..recorded })))
}

/// Fails if the other sources contain data that the recorded manifests lack, so that its old Application does not prune
/// it. This applies during an upgrade, while no fingerprint can be stored.
async fn check_data(renderer: &Renderer, recorded: &Rendering, others: &Rendering) -> Result<(), NotRendered> {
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
    Ok(())
}
