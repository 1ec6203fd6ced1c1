//! Supplies the rollout rules of a forecast with comparisons, and with the renders of Applications that join a step.

use std::sync::Arc;

use futures::{StreamExt as _, stream};
use windlass_decide::{
    change_plan::{Rehearsal, RolloutNeeds},
    planner::joins::PreparedJoin,
    rollouts::JoinWork,
};
use windlass_hub_core::State;
use windlass_hub_state::calendar::CronCalendar;
use windlass_model::ids::NamespacedName;
use windlass_rollout::{FINISHED_MAX, JoinRender, KeptFields, Recipe, WAITING_MAX};

use super::{SOURCE_TIMEOUT, renders::ActionRenderer};
use crate::{
    change_plan::{CANDIDATES_MAX, COMPARISON_ROUNDS_MAX, IN_FLIGHT, PlanError, PlanServices},
    joins::JoinSources,
};

/// The rules request the renders of a new Application for one rollout after the other.
const JOIN_ROUNDS_MAX: usize = WAITING_MAX + FINISHED_MAX;

/// Runs the rules until they wait for agents or users.
pub(super) async fn advance(rehearsal: &mut Rehearsal, renderer: &ActionRenderer) -> Result<(), PlanError> {
    let mut comparison_rounds = 0;
    for _ in 0..=COMPARISON_ROUNDS_MAX + JOIN_ROUNDS_MAX {
        let RolloutNeeds { comparisons, joins } = rehearsal.advance_rollouts(&CronCalendar);
        comparison_rounds += usize::from(!comparisons.is_empty());
        if (comparisons.is_empty() && joins.is_empty()) || comparison_rounds > COMPARISON_ROUNDS_MAX {
            break;
        }
        for comparison in comparisons.into_iter().take(CANDIDATES_MAX) {
            let result = renderer.services.compare(comparison, &renderer.candidates(&comparison)).await?;
            rehearsal.remember(comparison, result.unwrap_or_else(KeptFields::unknown));
        }
        for (branch, work) in joins {
            let state = Arc::new(rehearsal.state(branch).clone());
            let results = Box::pin(render_joins(renderer, &state, &work)).await;
            rehearsal.joined(branch, &work, results);
        }
    }
    Ok(())
}

/// Returns the renders that have succeeded. As on the leader, the rules treat the others as failed.
async fn render_joins(
    renderer: &ActionRenderer,
    state: &Arc<State>,
    work: &JoinWork,
) -> Vec<(NamespacedName, JoinRender)> {
    let PlanServices { sources, providers, previews, .. } = &*renderer.services;
    let sources = JoinSources { sources, providers, repositories: &renderer.repositories, limits: previews.limits };
    let names: Vec<NamespacedName> = work.applications.keys().cloned().collect();
    let preparing = Box::pin(sources.prepare(state, (&work.set, &work.recipe), &names));
    let Ok(Ok(prepared)) = tokio::time::timeout(SOURCE_TIMEOUT, preparing).await else { return Vec::new() };
    let rendering = prepared.into_iter().map(|join| Box::pin(render_join(renderer, sources, join, &work.recipe)));
    let results: Vec<Option<JoinRender>> = stream::iter(rendering).buffered(IN_FLIGHT).collect().await;
    names.into_iter().zip(results).filter_map(|(name, result)| Some((name, result?))).collect()
}

async fn render_join(
    renderer: &ActionRenderer,
    sources: JoinSources<'_>,
    prepared: PreparedJoin,
    recipe: &Recipe,
) -> Option<JoinRender> {
    let opening = tokio::time::timeout(SOURCE_TIMEOUT, Box::pin(sources.open(prepared, recipe)));
    let Some(opened) = opening.await.ok()?.ok()? else { return Some(JoinRender::Absent) };
    let rendering = Box::pin(renderer.render_opened(&opened.join.render, &opened.sources)).await.ok()?.ok()?;
    opened.join.finish(rendering.observed, &rendering.inputs).ok()
}
