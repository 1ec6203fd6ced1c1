//! Checks that `app sync --dry-run` equals what then happens. A dry run that writes breaks the promises about gates.

use super::{Promise, Record, Timing, Violation};
use crate::{
    history::{Event, Request},
    views::{items, text},
};
use serde_json::Value;

pub(super) const PROMISE: Promise = Promise {
    name: "dry-run",
    rule: "a sync changes only the resources that its dry run has announced",
    timing: Timing::Always,
    check,
    #[cfg(test)]
    example,
};

fn check(record: &Record<'_>) -> Option<Violation> {
    let history = record.history;
    history.commands.windows(2).find_map(|pair| {
        let [dry, real] = pair else { return None };
        let Request::Sync(tenant) = &real.request else { return None };
        let is_interrupted = history.between(dry.began, real.began).any(|event| {
            matches!(event, Event::Action(_)) || matches!(event, Event::Wrote { slot, .. } if slot.tenant == *tenant)
        });
        if dry.request != Request::DryRun(tenant.clone()) || !dry.has_succeeded() || is_interrupted {
            return None;
        }
        let application: Value = serde_json::from_str(&dry.output).ok()?;
        // The sync of a rollout can have replaced the dry run in the status that the command prints.
        let is_dry_run =
            application.pointer("/status/operationState/operation/sync/dryRun") == Some(&Value::Bool(true));
        let result = application.pointer("/status/operationState/syncResult").filter(|_| is_dry_run)?;
        let (_, version) = history.versions.get(history.version_at(dry.began))?;
        // The hub may not have noticed the newest version before the dry run.
        let side = text(result, "/source/helm/valuesObject/side");
        if text(result, "/revision") != version.commit || side != version.blueprint.spec.side {
            return None;
        }
        let found = record.moves.iter().find(|it| {
            let is_announced = |resource: &Value| {
                text(resource, "/name") == it.slot.field.object()
                    && text(resource, "/status") != "PruneSkipped"
                    && !text(resource, "/message").contains("unchanged")
            };
            (real.began..real.ended).contains(&it.moment)
                && it.slot.tenant == *tenant
                && it.to.is_some()
                && it.to == version.blueprint.wanted(&it.slot)
                && it.from.is_some()
                && it.slot.field != crate::blueprint::Field::Own
                && !items(result, "/resources").iter().any(is_announced)
        })?;
        let announced =
            items(result, "/resources").iter().map(|it| format!("{}: {}", text(it, "/name"), text(it, "/message")));
        Some(found.violation(history, &format!("although the dry run announced {:?}", Vec::from_iter(announced))))
    })
}

#[cfg(test)]
fn example(story: &mut super::example::Example, is_planted: bool) {
    let resources =
        serde_json::json!([{"name": "web", "message": if is_planted { "unchanged" } else { "configured" }}]);
    let source = serde_json::json!({"helm": {"valuesObject": {"side": "side:0"}}});
    let result = serde_json::json!({"revision": "1", "source": source, "resources": resources});
    story.commit(|next| next.web = "web:1".to_owned());
    story.run(
        Request::DryRun("east".to_owned()),
        &serde_json::json!({"status": {"operationState": {"operation": {"sync": {"dryRun": true}}, "syncResult": result}}}).to_string(),
    );
    story.begin(Request::Sync("east".to_owned())).deploy("east", "web:1").end(0, "");
}
