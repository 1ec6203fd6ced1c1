//! Checks the cluster values that Applications have deployed.

use super::{Promise, Record, Timing, Violation};
use crate::history::Request;

pub(super) const PROMISE: Promise = Promise {
    name: "cluster-values",
    rule: "a cluster gets only valid values that it has published itself",
    timing: Timing::Always,
    check,
    #[cfg(test)]
    example,
};

fn check(record: &Record<'_>) -> Option<Violation> {
    record.history.commands.iter().find_map(|command| {
        let Request::ClusterValue(cluster) = &command.request else { return None };
        let is_own = command.output.rsplit_once('-').is_some_and(|(owner, _)| owner == cluster.as_str());
        (!is_own).then(|| Violation::of_all(format!("{cluster} was given the value {:?}", command.output)))
    })
}

#[cfg(test)]
fn example(story: &mut super::example::Example, is_planted: bool) {
    story.run(Request::ClusterValue("east".to_owned()), if is_planted { "west-1" } else { "east-1" });
}
