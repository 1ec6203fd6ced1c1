//! The metrics of the hubs' problems.

use std::fmt;

use windlass_decide::hubs::fitness::{HubFacts, ProblemReason};
use windlass_hub_core::State;
use windlass_metrics::Exposition;

pub(super) fn write(out: &mut Exposition<'_>, state: &State, facts: &HubFacts) -> fmt::Result {
    let problems = facts.problems();
    let mut samples =
        out.gauges("windlass_hub_problem", "Whether `windlass hub status` lists this problem of a hub.")?;
    let others = state.hubs().map(|(node, _)| node).filter(|node| *node != facts.node);
    for node in others.chain([facts.node]) {
        for reason in ProblemReason::ALL {
            let is_listed = problems.iter().any(|problem| problem.node == node && problem.reason == reason);
            samples.add(&[("node", &node.to_string()), ("reason", &reason.name())], is_listed)?;
        }
    }
    let help = "The free disk space of this hub, without the reserve of the Raft log.";
    let mut samples = out.gauges("windlass_hub_disk_available_bytes", help)?;
    facts.local.disk_available.map_or(Ok(()), |bytes| samples.add(&[], bytes))
}
