//! Handles clusters that join while the newest commit is still being rolled out or is blocked. Their Applications are
//! rendered at the revision that the rest of the ApplicationSet has completed.

use futures::{StreamExt as _, stream::FuturesUnordered};
use windlass_decide::{
    planner::{Applications, PreparedApplication},
    status::event_messages::EventContent,
};
use windlass_hub_core::{
    Command, ObjectKey, State,
    command::{ENVELOPE_OBJECTS_MAX, InitialBundle},
    state::NewApplication,
};
use windlass_hub_state::repositories::Repositories;
use windlass_model::{ids::NamespacedName, sources};
use windlass_protocol::message::BundleRef;

use super::{super::events, Planner};
use crate::rendering::SourceRef;

impl Planner {
    /// Gives Applications that have no manifests yet the revision that the rest of their ApplicationSet has completed.
    /// Checks the Applications in `changed`, or all of them if it is `None`.
    pub(super) async fn catch_up(&mut self, changed: Option<Vec<NamespacedName>>, repositories: &Repositories) {
        let state = self.replica.state();
        let newcomers = match &changed {
            Some(names) => state.newcomers(names.iter()),
            None => state.newcomers(state.assignments().map(|(name, _)| name)),
        };
        let is_new = |newcomer: &NewApplication| self.unrendered.get(&newcomer.application) != Some(&newcomer.revision);
        let newcomers: Vec<NewApplication> = newcomers.into_iter().filter(is_new).take(ENVELOPE_OBJECTS_MAX).collect();
        if newcomers.is_empty() {
            return;
        }
        let applications = repositories.applications(&state);
        let rendering = newcomers.iter().map(|newcomer| self.completed(&state, &applications, newcomer, repositories));
        let mut rendering: FuturesUnordered<_> = rendering.collect();
        let (mut joined, mut unrendered) = (Vec::new(), Vec::new());
        while let Some((newcomer, rendered)) = rendering.next().await {
            let NewApplication { application, revision, .. } = newcomer;
            match rendered {
                // A plugin or a slow render is running. A later pass finds its result.
                Ok((_, None)) => {}
                Ok((uid, Some(bundle))) => joined.push(InitialBundle { application: application.clone(), uid, bundle }),
                Err(reason) => unrendered.push((application.clone(), revision.clone(), reason)),
            }
        }
        drop(rendering);
        for (application, revision, reason) in unrendered {
            tracing::info!(
                %application, revision, reason,
                "failed to render the last rolled-out revision for a new Application; the Application waits for the \
                 rollout of the newest commit"
            );
            events::write_event(
                &self.replica,
                &ObjectKey::application(&application),
                EventContent::earlier_revision_failed(&revision, &reason),
            )
            .await;
            self.unrendered.insert(application, revision);
        }
        if !joined.is_empty() {
            self.propose("join", Command::Join { joined }).await;
        }
    }

    async fn completed<'a>(
        &self,
        state: &State,
        applications: &Applications,
        newcomer: &'a NewApplication,
        repositories: &Repositories,
    ) -> (&'a NewApplication, Result<(String, Option<BundleRef>), String>) {
        let rendered = async {
            let name = &newcomer.application;
            let record = state.object(&ObjectKey::application(name)).ok_or("the Application no longer exists")?;
            let PreparedApplication::Render(render) = applications.prepare(name, record) else {
                return Err("the Application's spec is invalid or not permitted by its project".to_owned());
            };
            let revisions = sources::requested_revisions(render.sources.len(), &newcomer.revision, &[]);
            let revisions = revisions.map_err(
                |_| "the rolled-out revision does not list one revision for each of the Application's sources",
            )?;
            let mut commits = Vec::new();
            let named = SourceRef::with_revisions(&render, &revisions, repositories);
            for (one, revision) in named.iter().zip(revisions) {
                let commit = self.sources.resolve_pinned(&one.repository, revision).await;
                commits.push(commit.map_err(|error| error.to_string())?);
            }
            Ok((record.uid.clone(), self.bundle_at(&render, &named, commits, repositories).await?))
        };
        (newcomer, rendered.await)
    }
}
