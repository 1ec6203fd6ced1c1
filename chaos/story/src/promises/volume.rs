//! Checks that data survives a move. Every version has the volume in one of the stores.

use super::{Promise, Record, Timing, Violation};
use crate::{blueprint::Field, history::Event};

pub(super) const PROMISE: Promise = Promise {
    name: "volume",
    rule: "a volume that moves to another Application, or with its Application to another ApplicationSet, is never deleted",
    timing: Timing::Always,
    check,
    #[cfg(test)]
    example,
};

fn check(record: &Record<'_>) -> Option<Violation> {
    let history = record.history;
    let is_loss =
        |event: &Event| matches!(event, Event::Wrote { slot, value: None, .. } if slot.field == Field::Volume);
    let (moment, _) = history.before(history.now()).find(|(_, event)| is_loss(event))?;
    Some(Violation::of_all(format!("at {:.1} s, the volume was deleted", history.time(moment).as_secs_f64())))
}

#[cfg(test)]
fn example(story: &mut super::example::Example, is_planted: bool) {
    story.commit(|next| next.volume_owner.group = 1).write("east", Field::Volume, (!is_planted).then_some("present"));
}
