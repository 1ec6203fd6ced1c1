//! Checks that `recovery review` equals what `recovery resume` then does.

use serde_json::Value;

use super::{Promise, Record, Timing, Violation, held_tenants};
use crate::{
    blueprint::{Field, tenant_of},
    history::{Command, Request, Verb},
    views::{items, text},
};

pub(super) const PROMISE: Promise = Promise {
    name: "review",
    rule: "the review lists every held Application, and shows each change and deletion that resuming it causes",
    timing: Timing::Always,
    check,
    #[cfg(test)]
    example,
};

fn check(record: &Record<'_>) -> Option<Violation> {
    let history = record.history;
    let mut reviews = history.commands.iter().enumerate().filter(|(_, it)| it.request == Request::Review);
    reviews.find_map(|(index, review)| {
        let shown = applications(review)?;
        let is_missing = |tenant: &String| shown.iter().all(|(listed, _)| listed != tenant);
        if let Some(tenant) = held_tenants(history, review.began).into_iter().find(is_missing) {
            return Some(Violation::of_tenant(&tenant, format!("the review does not list {tenant}")));
        }
        let resume = history.commands.get(index + 1).filter(|it| it.request == Request::Resume)?;
        let resumed = applications(resume)?;
        shown.iter().find_map(|(tenant, item)| {
            resumed.iter().find(|(it, result)| it == tenant && result.get("resumed") == Some(&Value::Bool(true)))?;
            item.get("obstacle").is_none_or(Value::is_null).then_some(())?;
            hidden_change(record, review, tenant, text(item, "/effect"))
        })
    })
}

/// Returns the items of the shop's Applications in the output of a review or a resumption, with their tenants.
fn applications(command: &Command) -> Option<Vec<(String, Value)>> {
    let output: Value = serde_json::from_str(&command.output).ok()?;
    let listed = items(&output, "/status/items").iter();
    Some(listed.filter_map(|item| Some((tenant_of(text(item, "/name"))?.to_owned(), item.clone()))).collect())
}

/// Finds a move from the reviewed state to the reviewed version that `effect` does not announce.
fn hidden_change(record: &Record<'_>, review: &Command, tenant: &str, effect: &str) -> Option<Violation> {
    let history = record.history;
    let version = history.version_at(review.began);
    let is_intervention = |it: &&Command| match it.request {
        Request::Decide(verb, _) => verb == Verb::Rollback,
        _ => matches!(it.request, Request::Sync(_) | Request::RollBack(_) | Request::Delete(_)),
    };
    let intervention = history.commands_between(review.began, usize::MAX).find(is_intervention);
    let end = history.published(version + 1).min(intervention.map_or(usize::MAX, |it| it.began));
    let blueprint = history.blueprint(version)?;
    let found = record.moves.iter().find(|it| {
        let is_announced = match effect {
            "None" => false,
            "Change" | "Downgrade" => it.to.is_some(),
            "Prune" => it.to.is_some() || it.slot.field != Field::Claim,
            _ => true,
        };
        it.slot.tenant == tenant
            && (review.ended..end).contains(&it.moment)
            // The number of replicas can also have drifted.
            && it.slot.field != Field::Replicas
            && history.value(&it.slot, review.began) == it.from.as_deref()
            && blueprint.wanted(&it.slot) == it.to
            && !is_announced
    })?;
    Some(found.violation(history, &format!("although the review showed the effect {effect}")))
}

#[cfg(test)]
fn example(story: &mut super::example::Example, is_planted: bool) {
    let effect = if is_planted { "Prune" } else { "Deletion" };
    let item = serde_json::json!({"name": "argocd/shop-east", "effect": effect, "resumed": true});
    let output = serde_json::json!({"status": {"items": [item]}}).to_string();
    story.commit(|next| next.has_claim = false).run(Request::Review, &output).run(Request::Resume, &output);
    story.write("east", Field::Claim, None);
}
