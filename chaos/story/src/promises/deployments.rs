//! Checks that the history of an Application describes what was deployed.

use super::{Promise, Record, Timing, Violation};
use crate::{blueprint::tenant_of, history::Event};

pub(super) const PROMISE: Promise = Promise {
    name: "deployments",
    rule: "an entry of `status.history` has only Helm values that the Application has run",
    timing: Timing::Always,
    check,
    #[cfg(test)]
    example,
};

fn check(record: &Record<'_>) -> Option<Violation> {
    let history = record.history;
    history.before(history.now()).find_map(|(moment, event)| {
        let Event::Application(name, Some(view)) = event else { return None };
        let (tenant, side) = tenant_of(name).zip(view.deployed_side.as_ref())?;
        let has_run = history.between(0, moment).any(
            |event| matches!(event, Event::Wrote { slot, value, .. } if slot.tenant == tenant && value.as_ref() == Some(side)),
        );
        (!has_run).then(|| Violation::of_tenant(tenant, format!("the history of {name} has {side}, which it has never run")))
    })
}

#[cfg(test)]
fn example(story: &mut super::example::Example, is_planted: bool) {
    let deployed_side = Some(if is_planted { "side:1" } else { "side:0" }.to_owned());
    story.commit(|next| next.spec.side = "side:1".to_owned());
    let view = crate::views::ApplicationView { deployed_side, ..Default::default() };
    story.push(Event::Application("shop-east".to_owned(), Some(view)));
}
