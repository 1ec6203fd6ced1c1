//! The metrics of freezes.

use std::fmt;

use windlass_decide::rollouts::freezes::{self, FreezeView};
use windlass_hub_core::State;
use windlass_metrics::Exposition;

pub(crate) fn write(out: &mut Exposition<'_>, state: &State) -> fmt::Result {
    let views = freezes::views(state, |_| true);
    let count = |number: usize| u64::try_from(number).unwrap_or(u64::MAX);
    let mut samples = out.gauges("windlass_freeze_applications", "The number of Applications that a freeze covers.")?;
    for FreezeView { id, by, reason, application_count, .. } in &views {
        samples
            .add(&[("id", id.as_str()), ("by", by.as_str()), ("reason", reason.as_str())], count(*application_count))?;
    }
    let help = "The number of agents that have not confirmed a freeze.";
    let mut samples = out.gauges("windlass_freeze_unconfirmed_agents", help)?;
    views.iter().try_for_each(|view| samples.add(&[("id", view.id.as_str())], count(view.unconfirmed.len())))
}
