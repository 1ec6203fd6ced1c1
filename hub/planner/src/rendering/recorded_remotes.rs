//! Compares the recorded run of a plugin with the remote inputs of the Application's other sources.
//!
//! A run records the manifests of all sources. Invariant: it is the target only while their remote inputs have the
//! recorded versions. A new version runs the plugin again, as a commit to one of those sources does.

use std::{collections::BTreeSet, sync::Arc};

use windlass_decide::planner::RenderableApplication;
use windlass_hub_state::repositories::Repositories;
use windlass_model::{ids::Digest, sources};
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
    if known != Some(current) {
        return Ok(RecordedOutput::Outdated(current));
    }
    // Rollouts recognise a change by its new inputs.
    let inputs: BTreeSet<_> = recorded.inputs.iter().chain(others.inputs.iter()).copied().collect();
    let (remotes, inputs) = (others.remotes, inputs.into_iter().collect());
    Ok(RecordedOutput::Current(Box::new(Rendering { remotes, inputs, ..recorded })))
}
