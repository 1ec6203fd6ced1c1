//! Checks that `windlass plan` equals what then happens.

use super::{Promise, Record, Timing, Violation, is_converged};
use crate::{
    blueprint::{Field, Slot, tenant_of},
    history::{Command, History, Request},
    views::{items, text},
};
use serde_json::Value;

pub(super) const PROMISE: Promise = Promise {
    name: "plan",
    rule: "a plan lists exactly the resources that its commit changes, and shows the images that the clusters run",
    timing: Timing::Always,
    check,
    #[cfg(test)]
    example,
};

fn check(record: &Record<'_>) -> Option<Violation> {
    let history = record.history;
    history.commands.iter().filter(|command| command.request == Request::Plan).find_map(|command| {
        let plan: Value = serde_json::from_str(&command.output).ok()?;
        let is_complete = items(&plan, "/status/problems").iter().all(|problem| text(problem, "/type") == "Warning");
        let changes = is_complete.then_some(planned_changes(&plan))?;
        if is_converged(history, command.began) {
            missing_change(record, command, &changes).or_else(|| false_change(history, command, &changes))
        } else {
            hidden_image(history, command, &changes)
        }
    })
}

/// Returns the action of the plan for each slot.
fn planned_changes(plan: &Value) -> Vec<(Slot, &str)> {
    let mut changes = Vec::new();
    for application in items(plan, "/status/applications").iter().filter(|it| tenant_of(text(it, "/name")).is_some()) {
        for resource in items(application, "/resources") {
            let fields = Field::OF_SHOP.into_iter().filter(|field| field.object() == text(resource, "/name"));
            let slots = fields
                .filter_map(|field| Slot::within(text(application, "/cluster"), text(resource, "/namespace"), field));
            changes.extend(slots.map(|slot| (slot, text(resource, "/action"))));
        }
    }
    changes
}

/// Finds a move that the planned version has caused, and that the plan does not list.
fn missing_change(record: &Record<'_>, command: &Command, changes: &[(Slot, &str)]) -> Option<Violation> {
    let history = record.history;
    let planned = history.version_at(command.began) + 1;
    let blueprint = history.blueprint(planned)?;
    let (found, _) = record.gated_moves().find(|(it, version)| {
        let expected: &[&str] = if it.to.is_some() { &["Create", "Update"] } else { &["Delete"] };
        *version == planned
            && blueprint.wanted(&it.slot) == it.to
            && history.value(&it.slot, command.began) == it.from.as_deref()
            && !changes.iter().any(|(slot, action)| *slot == it.slot && expected.contains(action))
    })?;
    Some(found.violation(
        history,
        &format!("although the plan at {:.1} s did not list it", history.time(command.began).as_secs_f64()),
    ))
}

/// Finds a listed change that the planned version does not contain.
fn false_change(history: &History, command: &Command, changes: &[(Slot, &str)]) -> Option<Violation> {
    let planned = history.version_at(command.began) + 1;
    let (before, after) = (history.blueprint(planned - 1)?, history.blueprint(planned)?);
    let (slot, action) = changes.iter().find(|(slot, action)| {
        let fields = Field::OF_SHOP.into_iter().filter(|field| field.object() == slot.field.object());
        let is_changed = fields.map(|field| slot.with(field)).any(|slot| before.wanted(&slot) != after.wanted(&slot));
        match *action {
            "Create" | "Update" => !is_changed,
            "Delete" => after.wanted(slot).is_some(),
            _ => false,
        }
    })?;
    Some(Violation::of_tenant(&slot.tenant, format!("a plan lists {action} for {slot}, which its commit does not do")))
}

/// Finds an updated Deployment whose image differs from the base branch after a rollback, and that the plan omits.
fn hidden_image(history: &History, command: &Command, changes: &[(Slot, &str)]) -> Option<Violation> {
    let rollouts = history.rollouts(command.began);
    let is_at_rest = rollouts.values().all(|it| it.is_finished()) && history.rollouts(command.ended) == rollouts;
    let head = &history.versions.get(history.version_at(command.began))?.1.commit;
    changes.iter().filter(|(slot, action)| is_at_rest && slot.field == Field::Web && *action == "Update").find_map(
        |(slot, _)| {
            let image =
                history.value(slot, command.began).filter(|image| history.value(slot, command.ended) == Some(image))?;
            let is_rolled_back = rollouts
                .values()
                .any(|it| it.phase == "RolledBack" && it.commit == *head && it.members.contains(&slot.tenant));
            let is_shown = command.output.contains(&format!("{image:?}"));
            (is_rolled_back
                && !is_shown
                && !history.was_out_of_service(&slot.cluster, history.last_converged(command.began)?, command.ended))
            .then(|| {
                Violation::of_tenant(
                    &slot.tenant,
                    format!("a plan updates {slot}, but does not show that it runs {image}"),
                )
            })
        },
    )
}

#[cfg(test)]
fn example(story: &mut super::example::Example, is_planted: bool) {
    let resources = serde_json::json!([{"name": if is_planted { "side" } else { "web" }, "namespace": "east-0", "action": "Update"}]);
    let applications = serde_json::json!([{"name": "argocd/shop-east", "cluster": "east", "resources": resources}]);
    story.run(Request::Plan, &serde_json::json!({"status": {"applications": applications}}).to_string());
    story.commit(|next| next.web = "web:1".to_owned()).deploy("east", "web:1");
}
