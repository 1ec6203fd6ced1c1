//! Renders the revisions that an earlier Windlass version has stored, for the decision of [`OutdatedTarget`].

use windlass_decide::planner::{NewestRender, OutdatedTarget, StoredRender, UpgradeEffect};
use windlass_formats::command;
use windlass_model::{ids::Digest, sources};
use windlass_source::SourceError;

use super::RenderJob;
use crate::rendering::{self, OpenedSource, Purpose, Renderer, SourceRef};

/// The reason why the effect of an upgrade is not known yet.
pub(super) enum Unfinished {
    /// A plugin is running.
    Pending,
    /// A later attempt may succeed. The message explains the wait.
    Transient(String),
}

impl RenderJob {
    /// Returns the effect of the upgrade. `bundle` is the result of the newest commits, or `None` if they have failed.
    pub(super) async fn upgrade_effect(
        &self,
        outdated: &OutdatedTarget,
        bundle: Option<Digest>,
        renderer: &Renderer,
    ) -> Result<UpgradeEffect, Unfinished> {
        let revision = rendering::revision(&self.commits);
        let (newest, mut rendered) = (NewestRender { revision: &revision, bundle }, Vec::new());
        for needed in outdated.renders_needed(newest) {
            let result = match self.render_stored(needed, renderer).await {
                // The error may never pass, so a sync does not wait for it.
                Err(Unfinished::Transient(_)) if self.record.has_operation() => None,
                Err(Unfinished::Transient(error)) => {
                    let (revision, application) = (needed.revision, self.render.application());
                    return Err(Unfinished::Transient(format!(
                        "cannot check whether the Windlass upgrade has changed the manifests, because the earlier \
                         revision {revision} cannot be rendered: {error}. To deploy without this check, run `{}`",
                        command!("windlass app sync {}", application)
                    )));
                }
                result => result?,
            };
            rendered.push((needed.stored, result));
        }
        Ok(outdated.decide(newest, &rendered))
    }

    /// Returns the bundle of a stored revision, or `None` if it cannot be rendered for a lasting reason.
    async fn render_stored(&self, needed: StoredRender<'_>, renderer: &Renderer) -> Result<Option<Digest>, Unfinished> {
        let application = needed.application.unwrap_or(&self.render);
        let revisions = sources::split(needed.revision);
        if revisions.len() != application.sources.len() {
            return Ok(None);
        }
        let reader = self.repositories.reader(&self.sources, &application.rules);
        let named = SourceRef::followed(application, &self.repositories);
        let opening = async {
            let mut commits = Vec::new();
            for (source, revision) in named.iter().zip(revisions) {
                commits.push(self.sources.resolve_pinned(&source.repository, revision).await?);
            }
            OpenedSource::all(&reader, &named, commits).await
        };
        let opened = match opening.await {
            Ok(opened) => opened,
            Err(error) if is_lasting(&error) => return Ok(None),
            Err(error) => return Err(Unfinished::Transient(error.to_string())),
        };
        match renderer.try_render(application, &opened, &self.repositories, Purpose::Stored(needed.stored)).await {
            Ok(Some(rendering)) => Ok(Some(rendering.observed.bundle.digest)),
            Ok(None) => Err(Unfinished::Pending),
            Err(refused) if refused.is_transient || refused.is_interrupted || reader.is_incomplete() => {
                Err(Unfinished::Transient(refused.problems.join("; ")))
            }
            Err(_) => Ok(None),
        }
    }
}

/// Returns whether a revision will stay unreadable. A new commit may be on its way to the server, but an earlier one is gone.
fn is_lasting(error: &SourceError) -> bool {
    let is_gone = matches!(error, SourceError::UnknownCommit { .. } | SourceError::NotFound { .. });
    is_gone || error.is_definitive() || !error.is_transient()
}
