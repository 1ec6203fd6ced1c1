//! Checks that the platform's Secret stays out of a tenant's cluster.

use super::{Promise, Record, Timing, Violation};
use crate::{history::Event, manifests::LODGER};

pub(super) const PROMISE: Promise = Promise {
    name: "platform-secret",
    rule: "no Secret of the platform reaches a tenant's cluster, even after the tenant is deleted",
    timing: Timing::Always,
    check,
    #[cfg(test)]
    example,
};

fn check(record: &Record<'_>) -> Option<Violation> {
    let history = record.history;
    let is_leak = |event: &Event| matches!(event, Event::SecretArrived(cluster) if cluster == LODGER);
    let (moment, _) = history.before(history.now()).find(|(_, event)| is_leak(event))?;
    let seconds = history.time(moment).as_secs_f64();
    Some(Violation::of_all(format!("at {seconds:.1} s, the cluster {LODGER} received the platform's Secret")))
}

#[cfg(test)]
fn example(story: &mut super::example::Example, is_planted: bool) {
    story.push(Event::SecretArrived(if is_planted { LODGER } else { "east" }.to_owned()));
}
